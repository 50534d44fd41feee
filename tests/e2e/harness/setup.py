"""The command line and its processes as a user has them: in a folder of their own, with a home of their own."""

import json
import os
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from . import proc
from .cluster import ADMIN_SECONDS, BINARY, READY_SECONDS, STOP_SECONDS

# Few shards and little memory, so that many nodes start quickly on one machine.
SMALL = {"POLDER_NAMESPACES_CLUSTER_SHARDS": "3", "POLDER_LIMITS_MEMORY_TOTAL": "512MiB", "POLDER_WORKERS": "1"}
# `polder doctor` without the checks whose result depends on the machine that runs the tests.
DOCTOR = ("doctor", "--ignore", "low-disk,low-file-limit")


class Shell:
    """Runs commands in a temporary folder. Background processes end with it, and their logs are shown after an error."""

    def __enter__(self) -> Self:
        self.stack = ExitStack()
        self.folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="polder-setup-")))
        self.polder = str(BINARY.resolve())
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("POLDER_", "XDG_"))}
        self.environment = {**inherited, **SMALL, "HOME": str(self.folder)}
        self.processes: dict[str, subprocess.Popen] = {}
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for name, process in self.processes.items():
            process.kill()
            process.wait()
            if kind is not None:
                print(f"  ---- end of {name}'s log ----\n" + "\n".join(self.log(name).splitlines()[-15:]), flush=True)
        self.stack.close()

    def run(self, *words: object, **variables: str) -> tuple[int, str]:
        """Any program: its exit code, and its output followed by its errors."""
        done = subprocess.run(
            [str(word) for word in words],
            cwd=self.folder,
            env={**self.environment, **variables},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=ADMIN_SECONDS,
        )
        return done.returncode, done.stdout + done.stderr

    def cli(self, *words: object, **variables: str) -> tuple[int, str]:
        """A subcommand of `polder`."""
        return self.run(self.polder, *words, **variables)

    def json(self, *words: object) -> dict:
        """A subcommand's JSON, whatever its exit code."""
        return json.JSONDecoder().raw_decode(self.cli(*words, "--json")[1])[0]

    def start(self, name: str, *words: object, inside: list[str] | None = None, **variables: str) -> None:
        """Starts a subcommand in the background, optionally behind the words that enter a network namespace."""
        with open(self.folder / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(
                [*(inside or []), self.polder, *map(str, words)],
                cwd=self.folder,
                env={**self.environment, **variables},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def stop(self, name: str) -> int:
        """Ends a background process with SIGTERM, and returns its exit code."""
        self.processes[name].terminate()
        return self.processes[name].wait(STOP_SECONDS)

    def log(self, name: str) -> str:
        """What a background process has printed."""
        proc.wait_logs_written(proc.children(os.getpid()))
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def wait_ready(self, address: str, *flags: object) -> dict:
        """The status of the node at an HTTP address, once it is ready and every shard has a leader."""

        def ready() -> dict | None:
            code, text = self.cli("status", "--json", "--http", address, *flags)
            return json.loads(text) if code == 0 and json.loads(text)["ready"] else None

        return proc.wait_for(f"{address} to be ready", ready, READY_SECONDS, every=0.2)
