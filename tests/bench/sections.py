"""Which rows are published on docs/reference/benchmarks.md, in which section, and with which setup."""

import os
import platform
import re
from pathlib import Path

from e2e.harness import consul
from e2e.harness.cluster import BINARY

from . import chart, page
from .page import HEADINGS
from .results import Bench, Result
from .speed import report, table
from .systems import version
from .valkey import valkey_program

# The sections after those of the speed table.
SECTIONS = [
    page.Section("throttled", ("get-throttled",), HEADINGS),
    page.Section(
        "discovery", ("registry-writes", "registry-reads", "registry-blocking", "registry-checks", "sessions"), HEADINGS
    ),
    page.Section("zookeeper", ("zookeeper", "zookeeper-growth"), HEADINGS),
    page.Section("moving", ("scaling", "replica"), HEADINGS),
    page.Section("backups", ("backups", "standby"), HEADINGS),
    page.Section("grown", ("grown", "grown-nodes", "resize"), HEADINGS),
    page.Section("sites", ("sites", "sites-catch-up", "sites-absent"), HEADINGS),
    page.Section("patterns", ("patterns",), HEADINGS),
    page.Section("large", ("cold", "large-values", "reclaim"), HEADINGS),
    page.Section("data", ("memory", "idle", "reopen", "structures", "depth", "delete", "coordination"), HEADINGS),
]
# The speed table has the page's only rates of SET, GET and put. By row, how the results begin that would repeat them.
SUPERSEDED = {"coordination": ("put, 64 clients",), "backups": ("SET ", "GET ", "the restorable time")}
# These rows ignore the number of runs.
MEASURED_ONCE: tuple[str, ...] = ("memory", "idle", "reopen", "delete", "backups", "standby", "registry-checks")
MEASURED_ONCE += ("patterns", "cold", "reclaim", "resize", "scaling", "zookeeper-growth")
# The programs that each row compares with.
PEERS = {
    "Valkey": (*table.ROWS, "get-throttled"),
    "redis-server": ("memory", "reopen", "structures", "depth", "delete"),
    "etcd": (*table.ROWS, "reopen", "coordination", "scaling"),
    "Consul": ("registry-writes", "registry-reads", "registry-blocking", "registry-checks", "scaling"),
}


def machine() -> str:
    """The hardware and the kernel."""
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / (1 << 30)
    kernel = platform.release().split("-")[0]
    return f"{os.cpu_count()} cores ({model[1] if model else '?'}), {memory_gib:.0f} GiB, Linux {kernel}"


def peer(name: str) -> str:
    """The name and version of one of `PEERS`."""
    if name == "Consul":
        printed = version([consul.program(), "version"])
    else:
        printed = version([valkey_program("server") if name == "Valkey" else name, "--version"])
    number = re.search(r"\d+\.\d+\.\d+", printed)
    return f"{name} {number[0] if number else printed}"


def setup(row: str, bench: Bench) -> str:
    """The conditions of a row's measurement, in one line."""
    peers = [peer(name) for name, rows in PEERS.items() if row in rows]
    repeats = "one run" if bench.runs == 1 or row in MEASURED_ONCE else f"medians of {bench.runs} runs"
    timing = [f"timed runs last {bench.seconds} s"] if row in table.ROWS else []
    return "; ".join([f"Profile `{BINARY.parent.name}`", machine(), *peers, repeats, *timing]) + "."


def entry(row: str, results: list[Result], bench: Bench) -> page.Entry:
    """A row's exact figures, in the tables of `report.HEADINGS`."""
    usage = [list(result.usage) for result in results if result.usage]
    return page.Entry([[result.cells() for result in results], usage], setup(row, bench))


def publish(row: str, measured: page.Entry, bench: Bench) -> None:
    """Writes a row into its section, if it has one."""
    speed = table.SECURE if bench.is_secure else table.PGO if BINARY.parent.name == "pgo" else table.PLAIN
    section = next((section for section in (speed, *SECTIONS) if row in section.rows), None)
    if section is None:
        return
    lines, usage = measured.tables
    current = [line for line in lines if not line[0].startswith(SUPERSEDED.get(row, ()))]
    page.update(section, row, page.excerpt(section, report.HEADINGS, page.Entry([current, usage], measured.setup)))
    if section is table.PLAIN:
        chart.FILE.write_text(chart.draw(page.published(section)), encoding="utf-8")
    print(f"  written to {page.PAGE}", flush=True)
