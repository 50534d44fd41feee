"""Watching a backup schedule."""

import json
import time

from . import proc

# Generous, for a loaded machine. How far the archive really trails is a benchmark.
ARCHIVE_SECONDS = 60


def job(system, index=0):
    """The newest job as a node reports it."""
    return json.loads(system.get(index, "/api/v1/backups")[1])["jobs"][-1]


def archived(system, moment=None, index=0):
    """Waits until a time in Unix seconds, by default the present, is restorable. Returns that time."""
    moment = moment or time.time()
    proc.wait_for(
        "the archive", lambda: (job(system, index)["restorable_until_ms"] or 0) >= moment * 1000, ARCHIVE_SECONDS
    )
    return moment


def settled_second(system):
    """A whole second that has passed, and whose restore point is later than this call."""
    moment = archived(system)
    second = job(system)["restorable_until_ms"] // 1000 + 1
    time.sleep(max(0, second - time.time()))
    assert second > moment
    return second


def metric(system, name, index=0):
    lines = system.get(index, "/metrics")[1].decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(name))
