"""The metrics page of a node, and its reference in docs/reference/metrics.md."""

import re

from .cluster import ROOT

REFERENCE = ROOT / "docs/reference/metrics.md"
SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
ROW = re.compile(r"^\| `(\w+)` \| (counter|gauge|histogram) \|([^|]*)\|", re.MULTILINE)


class Scrape:
    """One page. `samples` holds name, labels and value; `types` has the type of each metric."""

    def __init__(self, system, index):
        status, body = system.get(index, "/metrics", timeout=60)
        if status != 200:
            raise RuntimeError(f"/metrics answers {status}")
        self.text = body.decode()
        self.types = dict(re.findall(r"^# TYPE (\w+) (\w+)$", self.text, re.MULTILINE))
        lines = (SAMPLE.fullmatch(line).groups() for line in self.text.splitlines() if not line.startswith("#"))
        self.samples = [(name, dict(LABEL.findall(labels or "")), float(value)) for name, labels, value in lines]

    def series(self, metric, **wanted):
        """The labels and value of each series that has the wanted labels."""
        return [
            (have, value) for name, have, value in self.samples if name == metric and wanted.items() <= have.items()
        ]

    def sum(self, metric, **wanted):
        """The sum of those series."""
        return sum(value for _, value in self.series(metric, **wanted))

    def labels(self):
        """The label names of each metric that has a series, without `le`."""
        found = {}
        for name, labels, _ in self.samples:
            metric = name if name in self.types else name.rsplit("_", 1)[0]
            found.setdefault(metric, set()).update(labels.keys() - {"le"})
        return found


def documented():
    """The type and the label names of each metric in the reference."""
    rows = ROW.findall(REFERENCE.read_text(encoding="utf-8"))
    return {name: (kind, set(re.findall(r"`(\w+)`", labels))) for name, kind, labels in rows}


def undocumented(scrape):
    """The metrics of a page that the reference lacks, or describes with another type or other labels."""
    reference, labels = documented(), scrape.labels()
    actual = {name: (kind, labels.get(name)) for name, kind in scrape.types.items()}
    return sorted(
        name
        for name, (kind, names) in actual.items()
        if name not in reference or reference[name][0] != kind or names not in (None, reference[name][1])
    )
