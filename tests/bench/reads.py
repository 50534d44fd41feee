"""Reads of a data set that outgrows a small cache, and reads on a follower."""

from . import generators
from .endpoint import Endpoint
from .generators import redis_benchmark
from .results import rates
from .systems import Polder
from .valkey import Redis

KEYS = 1_000_000


class Reader(Endpoint):
    """Clients of one node, whose reads have the given consistency level."""

    def __init__(self, system, index, level):
        super().__init__(f"{level} reads on node {index + 1}", system.ports[index], system.pids)
        self.system, self.index, self.level = system, index, level

    def measure(self, requests, pipeline):
        """Sets the namespace's level, and runs GETs."""
        words = ("namespace", "set", "default", "--consistency", self.level)
        code, said = self.system.cluster.admin(self.index, *words)
        if code != 0:
            raise RuntimeError(said)
        return redis_benchmark(self, "get", 50, requests, pipeline)


def rows(bench):
    """Pipelined GET over a million keys, and eventual GET on a follower beside linearizable GET on the leader."""
    keys, requests = bench.size(KEYS), bench.size(3_000_000)
    with Polder() as ours, Redis(fsync="everysec") as theirs:

        def get(system):
            return redis_benchmark(system, "get", 50, requests, 16, keys=keys)

        for system in (ours, theirs):
            generators.fill(system.port, "redis-fill", keys)
            system.settle()
            # Not measured: it fills the cache.
            get(system)
        yield rates(f"GET, pipeline 16, {keys:,} keys", bench.alternate(ours, theirs, get), 0.8)
        leader = ours.cluster.wait_leader()
        sides = Reader(ours, (leader + 1) % 3, "eventual"), Reader(ours, leader, "linearizable")
        pair = bench.alternate(*sides, lambda reader: reader.measure(bench.size(400_000), 1))
        yield rates("GET, eventual, on a follower, beside linearizable on the leader", pair, 1.0)
