"""Data that is ten times a node's memory, on a disk with 1 ms a read and no page cache."""

import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness import proc
from e2e.harness.resp import Connection, ask
from e2e.harness.slow_tables import SlowNodes, slow_cluster
from e2e.memory import metric

from . import generators
from .cpu import quiet
from .endpoint import Endpoint
from .results import Bench, Result

VALUE_BYTES = 1024
KEYS = 10 << 20
# The default budget of a container with 1 GiB.
SETTINGS = {"limits.memory.total": "716MiB", "namespaces.cluster.shards": 1, "timeouts.request": "60s"}
LIMIT_MIB = 1024
DELAY_US = 1000
GETS = 100_000
TENANT_SECONDS = 10
TENANT_PAUSE = 0.002
MGET_CLIENTS = 4
MGET_KEYS = 100


def start_seconds(system: SlowNodes) -> float:
    """The time from the start of the process to its first reply, the median of three."""
    times = []
    for _ in range(3):
        system.stop_node(0)
        began = time.monotonic()
        system.start_node(0)
        proc.wait_for("the node", lambda: system.ready(0), 600, every=0.005)
        ask(system.nodes[0].redis, "GET", "key:000000000000")
        times.append(time.monotonic() - began)
    return statistics.median(times)


def load(system: SlowNodes, keys: int) -> float:
    """Fills the node at the disk's own speed, and returns the time of a start on the slow disk."""
    system.disk["delay_us"] = 0
    generators.fill(system.nodes[0].redis, "redis-fill", keys, VALUE_BYTES)
    quiet(system.pids, seconds=1800)
    system.disk["delay_us"] = DELAY_US
    return start_seconds(system)


def tenant_p99_ms(system: SlowNodes) -> float:
    """Of another namespace's client, which reads and writes one key in turn."""
    times, until = [], time.monotonic() + TENANT_SECONDS
    with Connection(system.nodes[0].cluster) as client:
        while time.monotonic() < until:
            for command in (("SET", "warm", "yes"), ("GET", "warm")):
                began = time.monotonic()
                client.call(*command)
                times.append(time.monotonic() - began)
                time.sleep(TENANT_PAUSE)
    return statistics.quantiles(times, n=100)[-1] * 1000


@contextmanager
def cold_mgets(target: Endpoint, keys: int) -> Iterator[None]:
    """Sends them without pause, from another process."""
    mget = ("MGET", *["key:__rand_int__"] * MGET_KEYS)
    words = generators.redis_benchmark_words(target, mget, MGET_CLIENTS, pipeline=1, keys=keys)
    with subprocess.Popen(["redis-benchmark", "-n", str(10**9), *words], stdout=subprocess.DEVNULL) as readers:
        try:
            yield
            if readers.poll() is not None:
                raise RuntimeError("the MGETs have failed")
        finally:
            readers.kill()


def traffic(system: SlowNodes, keys: int) -> Iterator[Result]:
    """Reads and writes of cold keys, and what they cost another tenant."""
    disk, target = system.disk, Endpoint("Polder", system.nodes[0].redis, system.pids)
    elections = metric(system, 0, "polder_elections_started_total")
    alone = tenant_p99_ms(system)
    # These bring the tables' indexes and filters into the block cache.
    generators.redis_benchmark(target, "get", 64, 3 * GETS, keys=keys)
    reads, disk["most_in_flight"] = disk["reads"], 0
    gets = generators.redis_benchmark(target, "get", 64, GETS, keys=keys)
    each, most = (disk["reads"] - reads) / GETS, disk["most_in_flight"]
    ours = f"{gets.rate:,.0f}/s · p50 {gets.p50:.1f} ms · {each:.2f} reads each · {most} in flight"
    yield Result("GET, 64 clients", ours, "", "", "≤ 1.5 reads, ≥ 32 in flight", each <= 1.5 and most >= 32)
    with cold_mgets(target, keys):
        beside = tenant_p99_ms(system)
    work, ratio = "A cached tenant's p99 beside cold MGETs, and alone", beside / alone
    yield Result(work, f"{beside:.1f} ms", f"{alone:.1f} ms", f"{ratio:.1f} ×", "≤ 3 ×", ratio <= 3)
    appends = generators.redis_benchmark(target, ("APPEND", "key:__rand_int__", "!"), 64, GETS // 2, keys=keys)
    yield Result("APPEND, 64 clients", f"{appends.rate:,.0f}/s · p50 {appends.p50:.1f} ms", "", "", "", None)
    elections = metric(system, 0, "polder_elections_started_total") - elections
    peak = proc.peak_rss_bytes(system.pids()[0]) >> 20
    is_reached = peak <= LIMIT_MIB and not elections
    yield Result("Peak memory; elections", f"{peak} MiB; {elections:.0f}", "", "", "≤ 1 GiB; 0", is_reached)


def rows(bench: Bench) -> Iterator[Result]:
    """One node, measured once. Loading it takes about ten minutes."""
    keys = bench.size(KEYS)
    with slow_cluster(SETTINGS, nodes=1) as system:
        small, large = load(system, keys // 10), load(system, keys)
        cells = f"{large:.2f} s", f"{small:.2f} s", f"{large / small:.1f} ×"
        yield Result("Start, beside a tenth of the data", *cells, "≤ 2 ×", large <= 2 * small)
        yield from traffic(system, keys)
