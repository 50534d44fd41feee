"""The verdicts of the speed table, and the updates of docs/reference/benchmarks.md. No benchmark runs."""

import tempfile
from pathlib import Path

from bench import chart, page, sections
from bench.speed import table
from bench.speed.report import HEADINGS, Target, verdict

from .harness.report import Report, main

REACHED, NEARLY, SHORT = "reached", "reached, within 10 %", "**falls short**"
VERDICTS = [
    ("a minimum that is met", [Target(0.7, 0.7)], REACHED),
    ("a minimum missed by 9 %", [Target(0.91, 1)], NEARLY),
    ("a minimum missed by 11 %", [Target(0.89, 1)], SHORT),
    ("a maximum that is met", [Target(1, 2, is_maximum=True)], REACHED),
    ("a maximum missed by 8 %", [Target(270, 250, is_maximum=True)], NEARLY),
    ("a maximum missed by 12 %", [Target(280, 250, is_maximum=True)], SHORT),
    ("a bound without tolerance", [Target(1.51, 1.5, is_maximum=True, tolerance=0)], SHORT),
    ("one of two targets missed", [Target(2, 1), Target(0.5, 1)], SHORT),
]


def partial_updates(report: Report) -> None:
    """A row replaces its own lines and setup, and nothing else."""
    section = page.Section("test", ("a", "b"), [("rate",), ("memory",)])
    first, second = page.Entry([[["1"], ["2"]], [["3"]]], "Old."), page.Entry([[["4"]], [[""]]], "Old.")
    newer = page.Entry([[["5"]], [["6"]]], "New.")
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "page.md"
        path.write_text(f"before\n{section.begin}\n{page.END}\nafter\n{page.END}\n")
        for row, entry in (("b", second), ("a", first), ("a", newer)):
            page.update(section, row, entry, path)
        entries = page.parse(section, path.read_text())
        report.equal("rows keep their order, figures and setups", list(entries.items()), [("a", newer), ("b", second)])
        page.update(section, "b", newer, path)
        text = path.read_text()
    report.check("a setup without rows is removed", "Old." not in text, text)
    is_kept = text.startswith("before\n") and text.endswith(f"\nafter\n{page.END}\n")
    report.check("the text around the section stays", is_kept, text)


def published_sections(report: Report) -> None:
    """The page has every section, in a form from which an update loses no row."""
    text = page.PAGE.read_text(encoding="utf-8")
    for section in (table.PLAIN, table.PGO, table.SECURE, *sections.SECTIONS):
        if report.equal(f"the page has the section `{section.name}` once", text.count(section.begin), 1):
            written = f"{section.begin}\n\n{page.render(section, page.published(section))}\n\n{page.END}"
            report.check(f"`{section.name}` is as a run writes it", written in text, written)
    drawn = chart.draw(page.published(table.PLAIN))
    report.equal("the chart shows the table", chart.FILE.read_text(encoding="utf-8"), drawn)


def excerpts(report: Report) -> None:
    """The page gets rounded figures, and neither targets nor verdicts."""
    line = ["SET of 128 bytes", "1,234,567/s · p99 5.18 ms", "996/s", "0.48 ×; 3.13 ×", "≥ 0.7 ×", SHORT]
    measured = page.Entry([[line], []], "Setup.")
    expected = ["SET of 128 bytes", "1,200,000/s · p99 5.2 ms", "1,000/s", "0.5 ×; 3.1 ×"]
    report.equal("a published row", page.excerpt(table.PLAIN, HEADINGS, measured).tables, [[expected], []])
    ratios = page.excerpt(table.SECURE, HEADINGS, measured).tables
    report.equal("a variant has only ratios", ratios, [[[expected[0], expected[-1]]]])


def body(report: Report) -> None:
    """The part."""
    for name, targets, expected in VERDICTS:
        report.equal(name, verdict(targets), expected)
    partial_updates(report)
    excerpts(report)
    published_sections(report)


if __name__ == "__main__":
    main("bench-report", body)
