"""Connects pytest to `cargo xtask test`, which names its plan in `E2E_PLAN` and reads results from `E2E_RESULTS`.

The plan lists parts in the order in which to start them. A part is a program, which becomes a case of test_parts.py,
or a file of plain cases. Without a plan, pytest runs all plain cases.
"""

import json
import os
from collections.abc import Generator
from pathlib import Path

import pytest

from .harness import proc
from .harness.parts import Program

PLAN = json.loads(Path(os.environ["E2E_PLAN"]).read_text()) if "E2E_PLAN" in os.environ else []
PROGRAMS = [Program(**part) for part in PLAN if "command" in part]
PART_OF_FILE = {part["file"]: part["name"] for part in PLAN if "file" in part}
PROGRAMS_FILE = "test_parts.py"
FAILURE_CHARACTERS_MAX = 1000
CPU_READINGS = [0.0]


@pytest.fixture(scope="module", autouse=True)
def released_ports() -> Generator[None, None, None]:
    """A worker runs many files, whose clusters would otherwise use up the ports."""
    yield
    proc.release_ports()


def part_of(nodeid: str) -> str:
    path, _, case = nodeid.partition("::")
    return PART_OF_FILE.get(Path(path).name) or case.partition("[")[2].removesuffix("]")


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if collection_path.name == PROGRAMS_FILE:
        return not PROGRAMS
    if PLAN and collection_path.match("test_*.py"):
        return collection_path.name not in PART_OF_FILE
    return None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if metafunc.definition.path.name == PROGRAMS_FILE:
        metafunc.parametrize("program", PROGRAMS, ids=lambda program: program.name)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if names := [part["name"] for part in PLAN]:
        items.sort(key=lambda item: names.index(part_of(item.nodeid)))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the CPU time since the last report. A worker runs one case at a time, so that time is the case's."""
    report = yield
    CPU_READINGS.append(sum(os.times()[:4]))
    report.cpu_seconds = CPU_READINGS[-1] - CPU_READINGS[-2]
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Writes a row for each phase of a case. A skipped case counts as failed."""
    if not PLAN or "PYTEST_XDIST_WORKER" in os.environ:
        return
    row = {"part": part_of(report.nodeid), "seconds": report.duration, "cpu_seconds": getattr(report, "cpu_seconds", 0)}
    if report.when == "call":
        row |= dict(report.user_properties).get("result", {"passed": int(report.passed)})
    if not report.passed and not row.get("failures"):
        row["failures"] = [f"{report.nodeid} {report.outcome}"]
    if report.failed:
        # At once, because a run that is ended early prints no summary.
        print(f"\n{report.nodeid}: {report.longreprtext[-FAILURE_CHARACTERS_MAX:]}", flush=True)
    with open(os.environ["E2E_RESULTS"], "a", encoding="utf-8") as results:
        print(json.dumps(row), file=results)
