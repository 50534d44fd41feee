"""A workload that finds lost writes and stale reads in one store."""

import os
from collections import deque

from e2e.harness import history

from .cluster import Cluster
from .load import Steps
from .stores import Connect

# One pass over the keys takes longer than a fault, so writes from before a fault are read after it.
KEYS = 50
# Incompressible, so that logs and tables fill and are replaced many times.
PADDING_BYTES = 2000


class Counters:
    """Raises counters in turn. Each is read before it is overwritten, so a later write cannot hide a lost one."""

    def __init__(self, name: str, connect: Connect) -> None:
        self.name, self.connect, self.history = name, connect, history.History()
        self._live = deque(self._open() for _ in range(KEYS))

    def run(self, cluster: Cluster) -> Steps:
        with self.connect(cluster) as store:
            while True:
                counter = self._live[0]
                self.history.end_read(counter, self.history.begin_read(counter), _number(store.read(counter.key)))
                try:
                    store.write(counter.key, f"{self.history.begin_write(counter)} {os.urandom(PADDING_BYTES).hex()}")
                except Exception:
                    self.history.give_up(counter)
                    self._live[0] = self._open()
                    raise
                self.history.acknowledge(counter)
                self._live.rotate()
                yield

    def values(self, cluster: Cluster) -> dict[str, int]:
        """The value of every counter in a cluster."""
        with self.connect(cluster) as store:
            return {key: _number(store.read(key)) for key in self.history.counters}

    def violations(self, cluster: Cluster) -> list[str]:
        return self.history.stale + self.history.invented + self.history.lost(self.values(cluster))

    def _open(self) -> history.Counter:
        return self.history.open(f"counter-{self.name}-{len(self.history.counters)}")


def _number(value: bytes | None) -> int:
    return int(value.split()[0]) if value else 0
