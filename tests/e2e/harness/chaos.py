"""Runs of `polder chaos`, and the fault files that they read."""

import json
import os
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Self

from . import proc
from .cluster import BINARY

# Ends a run that hangs. The longest here takes under a minute.
RUN_SECONDS = 300
PASSED, USAGE, FAILED, UNDECIDED, INTERRUPTED = 0, 2, 10, 11, 130


class Chaos:
    """One `polder chaos` in the background, in a process group and a temporary folder of its own."""

    def __init__(self, *words: object, stdin: int = subprocess.DEVNULL, **variables: str) -> None:
        self.temporary = tempfile.TemporaryDirectory(prefix="polder-e2e-chaos-")
        self.folder = Path(self.temporary.name)
        self.tmp = self.folder / "tmp"
        self.tmp.mkdir()
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("POLDER_", "XDG_"))}
        with open(self.folder / "out", "wb") as out, open(self.folder / "err", "wb") as err:
            self.process = subprocess.Popen(
                [BINARY.resolve(), "chaos", *map(str, words)],
                cwd=self.folder,
                env={**inherited, "HOME": str(self.folder), "TMPDIR": str(self.tmp), **variables},
                stdin=stdin,
                stdout=out,
                stderr=err,
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self.temporary.cleanup()

    def wait(self) -> int:
        """Its exit code."""
        return self.process.wait(RUN_SECONDS)

    def wait_for(self, text: str) -> None:
        """Waits until it has said `text` on standard error."""
        proc.wait_for(repr(text), lambda: text in self.errors() or self.process.poll() is not None, RUN_SECONDS)
        assert text in self.errors(), self.errors()

    def press_ctrl_c(self) -> None:
        """Signals its whole process group, as a terminal does."""
        os.killpg(self.process.pid, signal.SIGINT)

    def output(self) -> str:
        """Its standard output."""
        return (self.folder / "out").read_text()

    def errors(self) -> str:
        """Its standard error so far."""
        return (self.folder / "err").read_text(errors="replace")

    def result(self) -> tuple[int, dict]:
        """The exit code and the report of a run with `--json`."""
        code, report = self.wait(), json.loads(self.output())
        assert "verdict" in report, self.errors()
        return code, report


def run(*words: object, **variables: str) -> tuple[int, dict]:
    """A whole run that asks nothing: its exit code and its report."""
    with Chaos(*words, "--yes", "--json", **variables) as chaos:
        return chaos.result()


def findings(report: dict) -> str:
    """Why a run did not pass."""
    return f"{report['undecided']} {report['left_behind']} {report['violations']}"


def fault_file(path: Path, *faults: dict) -> Path:
    """Writes a file for `--commands`."""
    tables = ("".join(f"{key} = {json.dumps(value)}\n" for key, value in fault.items()) for fault in faults)
    path.write_text("".join(f"[[fault]]\n{table}" for table in tables))
    return path


def pause(folder: Path) -> dict:
    """A fault that stops the process whose ID is in `folder/pid-NODE`."""
    pid = f"$(cat {folder}/pid-$CHAOS_NODE)"
    return {"name": "pause", "inject": f"kill -STOP {pid}", "undo": f"kill -CONT {pid}"}
