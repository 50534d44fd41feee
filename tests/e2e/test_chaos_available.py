"""`polder chaos --local --available`: three regions are cut apart and restarted, and converge."""

from pathlib import Path

import pytest

from .harness import chaos

CHECKS = ["availability", "convergence", "counters", "values", "deletions", "tombstones"]


def test_sites_take_writes_in_a_partition_and_converge(tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    code, report = chaos.run("--local", "--available", "--duration", "1s", "--fault-duration", "3s", "--html", page)
    assert code == chaos.PASSED, f"{report['undecided']} {[check['examples'] for check in report['checks']]}"
    assert [check["name"] for check in report["checks"] if check["checked"]] == CHECKS
    assert [site["name"] for site in report["sites"] if site["while_cut"]] == ["eu", "us", "ap"]
    assert "6 of 6 checks passed, under 1 partition" in page.read_text()


def test_an_interrupted_run_is_undecided_and_leaves_nothing() -> None:
    with chaos.Chaos("--local", "--available") as run:
        run.wait_for("the regions are cut apart")
        run.press_ctrl_c()
        assert run.wait() == chaos.INTERRUPTED, run.output()
        assert "UNDECIDED" in run.output()
        assert not list(run.tmp.iterdir())


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--commands faults.toml", "need --local"),
        ("--local --nodes 5", "3 or 9 nodes"),
        ("--local --faults kill", "cannot be used with"),
        ("--local --workloads queue", "cannot be used with"),
    ],
)
def test_flags_that_do_not_fit_are_refused(flags: str, message: str) -> None:
    with chaos.Chaos("--available", *flags.split()) as run:
        assert run.wait() == chaos.USAGE
        assert message in run.errors()
