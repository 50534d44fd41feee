"""Running a standby's follower, and watching the standby."""

import json
import subprocess
import time

from . import proc
from .cluster import BINARY
from .schedules import ARCHIVE_SECONDS


def restores(system) -> list[dict]:
    """The running restores; none while the cluster cannot tell."""
    return json.loads(system.get(0, "/api/v1/restores", timeout=ARCHIVE_SECONDS)[1]).get("restores", [])


class Follower:
    """`polder restore --follow` against a cluster's first node; use it with `with`."""

    def __init__(self, system, *words):
        self.system, self.path = system, system.data / f"follower-{time.monotonic_ns()}.txt"
        command = [BINARY, "restore", "--follow", *map(str, words), "--http", f"127.0.0.1:{system.nodes[0].http}"]
        with open(self.path, "wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.process.kill()
        self.process.wait()
        if kind:
            print(self.output())

    def output(self) -> str:
        return self.path.read_text()

    def reloads(self) -> int:
        return self.output().count("Loading all data again")

    def wait(self, what: str, condition, seconds: float = ARCHIVE_SECONDS) -> dict:
        """Waits until the standby is loaded and its restore meets a condition. Returns the restore."""

        def met():
            assert self.process.poll() is None, "the follower has ended"
            loaded = [one for one in restores(self.system) if one["standby"]["lag_ms"] is not None]
            return next(filter(condition, loaded), None)

        return proc.wait_for(what, met, seconds, every=0.2)

    def catch_up(self, seconds: float = ARCHIVE_SECONDS) -> dict:
        """Waits until the standby has everything that was written before this call."""
        now_ms = time.time() * 1000
        return self.wait("the standby to catch up", lambda restore: restore["time_ms"] > now_ms, seconds)

    def exit_code(self) -> int:
        return self.process.wait(ARCHIVE_SECONDS)
