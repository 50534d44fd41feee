"""Samples of resource use, and the check that it levels off."""

import os
import statistics
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from e2e.harness import proc

MIB = 1 << 20
# The run is cut into equal windows. The first two are the warm-up, and the last is compared with the third.
WINDOWS, WARM_UP_WINDOWS = 6, 2


class Bound(NamedTuple):
    """The allowed growth: a share of the earlier value, plus an amount."""

    share: float = 0
    amount: float = 0


BOUNDS = {
    # The allocator keeps freed pages for a while, and the history of metrics fills for a day. In a run of an hour, a
    # tenth is what a leak of about 100 bytes for each request adds.
    "RSS MiB": Bound(share=0.1),
    # Threads for long reads, backups and purges come and go. A leak of one for each resize or erasure is more.
    "threads": Bound(amount=2),
    # Clients choose nodes at random, and the number of tables and log segments follows compaction. A leak of one for
    # each fault of any one kind is more.
    "open files": Bound(amount=10),
    # Logs, tables and backups grow and are cut in cycles that do not line up with the windows. If nothing were freed,
    # the size would double between the two.
    "disk MiB": Bound(share=0.25),
}


def medians(series: Sequence[float]) -> list[float]:
    """The median of each window. It ignores the peaks of faults, backups and compactions."""
    edges = [len(series) * window // WINDOWS for window in range(WINDOWS + 1)]
    return [statistics.median(series[edges[window] : edges[window + 1]]) for window in range(WINDOWS)]


def levels_off(series: Sequence[float], bound: Bound) -> bool:
    windows = medians(series)
    return windows[-1] <= windows[WARM_UP_WINDOWS] * (1 + bound.share) + bound.amount


class Resources:
    """Series of samples, by owner and resource."""

    def __init__(self, processes: dict[str, int], folders: dict[str, Path]) -> None:
        self.processes, self.folders = processes, folders
        self.series: dict[tuple[str, str], list[float]] = defaultdict(list)

    def sample(self) -> None:
        for name, pid in self.processes.items():
            assert proc.alive(pid), f"{name} has ended"
            self.series[name, "RSS MiB"].append(proc.rss_bytes(pid) / MIB)
            self.series[name, "threads"].append(len(os.listdir(f"/proc/{pid}/task")))
            self.series[name, "open files"].append(len(os.listdir(f"/proc/{pid}/fd")))
        for name, folder in self.folders.items():
            self.series[name, "disk MiB"].append(proc.disk_bytes(folder) / MIB)

    def rows(self, only_growing: bool = False) -> list[str]:
        """For each series, the medians of its windows."""
        return [
            f"{name:10} {resource:10}" + "".join(f"{median:8.1f}" for median in medians(series))
            for (name, resource), series in sorted(self.series.items())
            if not (only_growing and levels_off(series, BOUNDS[resource]))
        ]
