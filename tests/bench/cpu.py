"""The CPU time of server processes, and the wait until they are idle."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from e2e.harness import proc

Pids = Callable[[], list[int]]


@contextmanager
def cpu_seconds(pids: list[int]) -> Iterator[list[float]]:
    """Yields a list that holds, after the block, the CPU time that each process used during it."""
    used: list[float] = []
    before = list(map(proc.cpu_seconds, pids))
    yield used
    used.extend(proc.cpu_seconds(pid) - start for pid, start in zip(pids, before, strict=True))


def cpu_share(pids: Pids, seconds: float) -> float:
    """The share of a core that the processes use together in the next seconds."""
    with cpu_seconds(pids()) as used:
        time.sleep(seconds)
    return sum(used) / seconds


def quiet(pids: Pids, share: float = 0.10, seconds: float = 90) -> bool:
    """Waits until the processes together use less than `share` of a core for a second. False after `seconds`."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if cpu_share(pids, 1) < share:
            return True
    return False
