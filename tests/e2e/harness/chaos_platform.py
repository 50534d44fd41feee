"""`polder chaos` against a cluster on a container platform, and the checks that the tests of such drivers share."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from . import chaos, proc
from .chaos import PASSED, RUN_SECONDS, Chaos
from .report import Report

NOT_TESTED = 1
# A light load: these tests are about the drivers.
LIGHT = ("--clients", "1", "--workloads", "register,set,coordination")


class Operator:
    """Runs `polder chaos` as root, with variables that lead `docker` or `kubectl` to the test's platform."""

    def __init__(self, folder: Path, ca: str, password: str, **variables: str) -> None:
        (folder / "chaos-ca.crt").write_text(ca)
        login = {"POLDER_CACERT": str(folder / "chaos-ca.crt"), "POLDER_LOGIN": "root", "POLDER_PASSWORD": password}
        self.variables = variables | login

    def plan(self, *words: str) -> str:
        """All that a dry run prints."""
        with Chaos(*words, "--dry-run", **self.variables) as run:
            run.wait()
            return run.output() + run.errors()

    def refuses(self, report: Report, name: str, words: Sequence[str], code: int, text: str, **variables: str) -> None:
        with Chaos(*words, "--yes", **(self.variables | variables)) as run:
            report.check(name, run.wait() == code and text in run.errors(), f"{run.wait()}: {run.errors()}")

    def result(self, *words: str) -> tuple[int, dict]:
        """The exit code and the report of a run."""
        return chaos.run(*words, **self.variables)

    def survives(self, report: Report, faults: Sequence[str], *words: str) -> None:
        """Checks a run whose plan has each of these faults."""
        code, result = self.result(*words)
        report.check("the run passes", code == PASSED, chaos.findings(result))
        report.check("it traced writes", result["writes_traced"] > 0)
        seen = {fault["fault"] for fault in result["faults"] if fault["effect"] and fault["recovered_at"]}
        report.equal("every fault took effect, and the cluster recovered", seen, set(faults))

    @contextmanager
    def during(self, is_in_effect: Callable[[], object], *words: str) -> Iterator[Chaos]:
        """A run, from the moment at which its fault is in effect. Leaving the block kills it."""
        with Chaos(*words, *LIGHT, "--yes", **self.variables) as run:

            def has_begun() -> object:
                if run.process.poll() is not None:
                    raise RuntimeError(f"polder chaos ended with {run.wait()}: {run.errors()}")
                return is_in_effect()

            proc.wait_for("the fault", has_begun, RUN_SECONDS, every=0.5)
            yield run

    def interrupt(self, is_in_effect: Callable[[], object], *words: str) -> int:
        """Presses Ctrl-C during a long fault, and returns the exit code."""
        with self.during(is_in_effect, *words, "--fault-seconds", "20m") as run:
            run.press_ctrl_c()
            return run.wait()
