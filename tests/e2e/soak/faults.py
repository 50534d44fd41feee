"""The sequence of faults, resizes and erasures, for the fault loop of the harness."""

import itertools
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from e2e.harness.faults import killed

from . import erasures
from .cluster import GROWN, GROWN_SHARDS, STEADY, Cluster
from .load import Load

# Longer than an election and a request's timeout, and shorter than `placement.repair_after`.
OUTAGE_SECONDS = 6
# These periods, in faults, share no factor with the number of kinds. So each kind hits resizes and erasures.
RESIZE_EVERY, ERASE_EVERY = 5, 7


@contextmanager
def _stopped(cluster: Cluster, victim: int) -> Iterator[None]:
    code = cluster.stop_node(victim)
    try:
        assert code == 0, f"node {victim + 1} stopped with exit code {code}"
        yield
    finally:
        cluster.start_node(victim)


def _paused(cluster: Cluster, victim: int) -> AbstractContextManager[None]:
    return cluster.frozen(victim)


KINDS = {"kill": killed, "pause": _paused, "restart": _stopped}


class Schedule:
    """`counts` has how often each kind of fault, and a resize, has happened."""

    def __init__(self, load: Load, erased: erasures.Erasures) -> None:
        self.load, self.erased = load, erased
        self.counts: Counter[str] = Counter()
        self._turns = enumerate(itertools.cycle(KINDS))
        self._shards = itertools.cycle((GROWN_SHARDS // 2, GROWN_SHARDS))

    @contextmanager
    def fault(self, cluster: Cluster, _leader: int) -> Iterator[None]:
        """One outage and the recovery from it. Nodes take turns, because each leads some shards."""
        number, kind = next(self._turns)
        victims = [node.index for node in cluster.nodes if kind == "pause" or node.index != STEADY]
        victim = victims[self.counts[kind] % len(victims)]
        print(f"{time.strftime('%T')} fault {number + 1}: {kind} of node {victim + 1}", flush=True)
        with self.load.recording(f"before fault {number + 1}"):
            self._begin_jobs(cluster, number)
        with self.load.recording(f"fault {number + 1}"):
            with KINDS[kind](cluster, victim):
                self.counts[kind] += 1
                time.sleep(OUTAGE_SECONDS)
            cluster.wait_ready()
            self.load.wait_for_progress()
        yield

    def _begin_jobs(self, cluster: Cluster, number: int) -> None:
        if number % RESIZE_EVERY == 0:
            cluster.run("namespace", "set", GROWN, "--shards", next(self._shards), "--no-wait")
            self.counts["resize"] += 1
        if number % ERASE_EVERY == 1:
            self.erased.wait_for_certificates()
            self.erased.check(cluster)
            subject = f"subject-{number}"
            erasures.write(cluster, subject)
            self.erased.begin(subject)
