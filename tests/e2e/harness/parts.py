"""Runs a part that is a program, and judges the result that it writes (see report.py)."""

import json
import os
import signal
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

# At its limit a part ends itself, and names the line that it hung in. It is killed this much later.
CLEANUP_SECONDS = 120


@dataclass
class Program:
    """A part with its own process, because parts install signal handlers and need different Python environments."""

    name: str
    command: list[str]
    limit_minutes: float
    variables: dict[str, str] = field(default_factory=dict)
    may_skip: bool = False
    may_rerun: bool = False

    def run(self, result_file: Path) -> dict[str, Any]:
        """Its result, whose `failures` are empty only if it checked something, passed and exited with 0."""
        code = self._execute(result_file)
        try:
            result = json.loads(result_file.read_text(encoding="utf-8"))
        except (OSError, ValueError):
            return {"failures": [f"it wrote no result, and exited with {code}"]}
        failures = result["failures"]
        if not self.may_skip:
            failures += [f"could not run: {what}" for what in result.pop("skipped", [])]
        if not self.may_rerun:
            failures += [f"needed a rerun: {what}" for what in result.pop("reruns", [])]
        if not (failures or result["passed"] or result.get("skipped")):
            failures.append("it checked nothing")
        if code and not failures:
            failures.append(f"it exited with {code}")
        return result

    def _execute(self, result_file: Path) -> int:
        limit = 60 * self.limit_minutes
        # Some parts run other projects' pytest suites, which must not take themselves for workers of this one.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        variables |= {**self.variables, "E2E_RESULT": str(result_file), "E2E_END": str(time.time() + limit)}
        # If pytest is killed, the part still stops its clusters.
        command = ["setpriv", "--pdeathsig", "TERM", *self.command]
        # Linux shares the CPU among sessions first, so a part with many busy threads cannot starve the others.
        process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            return process.wait(limit + CLEANUP_SECONDS)
        except KeyboardInterrupt:
            # It stops its clusters before it exits.
            process.terminate()
            process.wait(CLEANUP_SECONDS)
            raise
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            return process.wait()
