"""The rows that run a closed loop for some seconds: SET, GET, sharded SET and etcd's put."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property, partial

from .. import generators
from ..coordination import CONNECTIONS
from ..endpoint import System
from ..generators import KEYS, timed_benchmark
from ..meter import Sample, alternate
from ..results import Bench, Result
from ..systems import Coordination, Etcd, Polder
from ..valkey import Valkey
from .bulk import CLIENTS, PIPELINE, fill, warm_caches
from .report import Target, judged, rate_row

LARGE_KEYS = 1_000_000
FRESH_KEYS = 100_000_000
READ_PERCENT = 90
# The generator of the etcd row has no TLS. The other security features stay on.
PLAIN_CLIENTS = {"POLDER_TLS_CLIENTS": "allow", "POLDER_AUTH_REQUIRED": "false", "POLDER_AUDIT_ENABLED": "true"}


def in_turn(runs: int, ours: System, theirs: System, load: Callable[[System], Sample]) -> list[Sample]:
    """The medians of both sides, with CPU and memory until each is idle."""
    return alternate(runs, (ours, theirs), load, until_idle=True)


class Strings:
    """Three Polder nodes and one Valkey with the same keys, shared by the rows that are its methods."""

    def __init__(self, bench: Bench, polder: Polder, valkey: Valkey) -> None:
        self.bench, self.polder, self.valkey = bench, polder, valkey
        self.keys = 0
        self._grow(bench.size(KEYS))

    def _grow(self, keys: int) -> None:
        for endpoint in (self.polder.endpoint(), self.valkey):
            fill(endpoint, range(self.keys, keys))
            endpoint.settle()
        self.keys = keys

    def compare(self, test: str, on_follower: bool = False, clients: int = CLIENTS, pipeline: int = 1) -> list[Sample]:
        endpoints = self.polder.endpoint(on_follower=on_follower), self.valkey
        if test == "get":
            for endpoint in endpoints:
                warm_caches(endpoint, self.keys)

        def run(endpoint: System) -> Sample:
            # For single GETs, valkey-benchmark needs more CPU than a server. The project's generator has no TLS.
            if test == "get" and pipeline == 1 and not endpoint.credentials:
                return generators.load(endpoint, "redis-get", self.bench.seconds, clients, keys=self.keys, warmup=0)
            return timed_benchmark(endpoint, test, self.bench.seconds, clients, pipeline, keys=self.keys)

        return in_turn(self.bench.runs, *endpoints, run)

    @cached_property
    def _sets(self) -> list[Sample]:
        return self.compare("set")

    @cached_property
    def _pipelined_sets(self) -> list[Sample]:
        return self.compare("set", pipeline=PIPELINE)

    def set(self) -> Iterator[Result]:
        yield rate_row("SET", (self._sets, 0.7))

    def set_pipelined(self) -> Iterator[Result]:
        yield rate_row(f"SET, pipeline {PIPELINE}", (self._pipelined_sets, 0.85))

    def leader_cpu(self) -> Iterator[Result]:
        ours, theirs = map(list, zip(self._sets, self._pipelined_sets, strict=True))
        ratios = [mine.process_cpu[0] / other.process_cpu[0] for mine, other in zip(ours, theirs, strict=True)]
        our_cells, their_cells = ([f"{run.process_cpu[0]:.1f} µs" for run in runs] for runs in (ours, theirs))
        targets = [Target(ratio, bound, is_maximum=True) for ratio, bound in zip(ratios, (1.4, 1.2), strict=True)]
        yield judged(f"The leader's CPU per SET; pipeline {PIPELINE}", our_cells, their_cells, targets, ours, theirs)

    def set_one_client(self) -> Iterator[Result]:
        yield rate_row("SET, one client", (self.compare("set", clients=1), 0.55))

    def set_follower(self) -> Iterator[Result]:
        yield rate_row("SET through a follower", (self.compare("set", on_follower=True), 0.55))

    def get(self) -> Iterator[Result]:
        single, pipelined = self.compare("get"), self.compare("get", pipeline=PIPELINE)
        yield rate_row(f"Linearizable GET; pipeline {PIPELINE}", (single, 1), (pipelined, 1))

    def get_follower(self) -> Iterator[Result]:
        single, pipelined = (self.compare("get", on_follower=True, pipeline=depth) for depth in (1, PIPELINE))
        yield rate_row(f"Linearizable GET through a follower; pipeline {PIPELINE}", (single, 0.8), (pipelined, 0.7))

    def mixed(self) -> Iterator[Result]:
        """Without CPU and memory, which would include the loading of the generator's keys."""
        load = partial(
            generators.mixed_load,
            seconds=self.bench.seconds,
            clients=CLIENTS,
            read_percent=READ_PERCENT,
            keys=self.keys,
        )
        ours, theirs = in_turn(self.bench.runs, self.polder.endpoint(), self.valkey, load)
        mine, other = ([f"p99 {run.p99:.2f} ms at {run.rate:,.0f}/s"] for run in (ours, theirs))
        target = Target(ours.p99 / theirs.p99, 1.5, is_maximum=True)
        yield judged(f"Latency with {READ_PERCENT} % reads", mine, other, [target])

    def get_loaded(self) -> Iterator[Result]:
        """Adds keys, so only `get_million` follows it. It has one run, because that warms the caches."""
        for endpoint in (self.polder.endpoint(), self.valkey):
            warm_caches(endpoint, self.keys)
        self._grow(self.bench.size(LARGE_KEYS))
        load = partial(timed_benchmark, test="get", seconds=self.bench.seconds, keys=self.keys, pipeline=PIPELINE)
        pair = in_turn(1, self.polder.endpoint(), self.valkey, load)
        yield rate_row(f"GET, pipeline {PIPELINE}, right after growing tenfold to {self.keys:,} keys", (pair, 0.8))

    def get_million(self) -> Iterator[Result]:
        """Adds keys, so it runs last."""
        self._grow(self.bench.size(LARGE_KEYS))
        yield rate_row(f"GET, pipeline {PIPELINE}, {self.keys:,} keys", (self.compare("get", pipeline=PIPELINE), 1))


@contextmanager
def strings(bench: Bench) -> Iterator[Strings]:
    """Starts and fills the systems of the SET and GET rows."""
    with Polder(bench.is_secure) as polder, Valkey(bench.is_secure) as valkey:
        yield Strings(bench, polder, valkey)


def durable_set(bench: Bench) -> Iterator[Result]:
    """SET beside a peer that also syncs two of three copies before the client goes on."""
    with Polder(bench.is_secure) as polder, Valkey(bench.is_secure, replicas=2) as valkey:
        systems = Strings(bench, polder, valkey)
        comparisons = [(systems.compare("set", pipeline=depth), 1) for depth in (1, PIPELINE)]
    yield rate_row(f"SET; pipeline {PIPELINE}, beside Valkey with two replicas and `WAITAOF`", *comparisons)


def many_shards_set(bench: Bench) -> Iterator[Result]:
    """The cost of spreading the same clients over many shards. On both sides, most writes create a key."""
    with Polder(bench.is_secure) as polder:
        load = partial(timed_benchmark, test="set", seconds=bench.seconds, keys=FRESH_KEYS)
        pair = in_turn(bench.runs, polder.sharded_endpoint(), polder.endpoint(), load)
    yield rate_row("SET on 16 shards, beside Polder on one", (pair, 0.85))


def sharded_set(bench: Bench) -> Iterator[Result]:
    """SET from cluster clients."""
    with Polder(bench.is_secure) as polder, Valkey(bench.is_secure, is_sharded=True) as valkey:
        endpoints = polder.sharded_endpoint(), valkey
        pair = in_turn(bench.runs, *endpoints, lambda at: timed_benchmark(at, "set", bench.seconds))
    yield rate_row("Sharded SET, beside Valkey Cluster", (pair, 0.5))


def etcd_put(bench: Bench) -> Iterator[Result]:
    """Puts of existing keys, from clients that share a few connections."""
    keys = bench.size(KEYS)

    def put(endpoint: System) -> Sample:
        sharing = ("--connections", str(CONNECTIONS))
        return generators.load(endpoint, "etcd-put", bench.seconds, CLIENTS, *sharing, keys=keys, warmup=0)

    with Coordination(bench.is_secure, environment=PLAIN_CLIENTS if bench.is_secure else {}) as polder, Etcd() as etcd:
        endpoints = polder.endpoint(), etcd.endpoint()
        for endpoint in endpoints:
            generators.fill(endpoint.port, "etcd-fill", keys)
            endpoint.settle()
        yield rate_row("etcd put, beside three etcd members", (in_turn(bench.runs, *endpoints, put), 4))
