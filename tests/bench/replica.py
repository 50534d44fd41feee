"""What a Redis replica costs: SET while one follows, beside SET without one, and how long a write takes to reach it."""

import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from e2e.harness import proc
from e2e.harness.replicas import following
from e2e.harness.resp import Connection

from .endpoint import Endpoint
from .generators import redis_benchmark
from .meter import Sample
from .results import Bench, Result, rates
from .systems import Polder

CLIENTS = 64
# Few keys, so that each run's snapshot is short.
KEYS = 100_000
PROBE_SECONDS = 0.05
LAG_MS_MOST = 100


class Side(Endpoint):
    """One cluster, with or without a replica during each run."""

    def __init__(self, system: Polder, name: str, is_followed: bool) -> None:
        super().__init__(name, system.port, system.pids)
        self.system, self.is_followed = system, is_followed
        self.lags_ms: list[float] = []

    def measure(self, requests: int, pipeline: int) -> Sample:
        """Runs SETs. Meanwhile it times writes of its own from their reply until the replica has them."""
        if not self.is_followed:
            return redis_benchmark(self.system, "set", CLIENTS, requests, pipeline, keys=KEYS)
        with (
            tempfile.TemporaryDirectory() as folder,
            following("valkey-9.1", self.system.port, Path(folder)) as replica,
        ):
            proc.wait_for("the replica to follow", replica.is_up)
            with (
                ThreadPoolExecutor(1) as pool,
                Connection(self.system.port) as ours,
                Connection(replica.port) as theirs,
            ):
                load = pool.submit(redis_benchmark, self.system, "set", CLIENTS, requests, pipeline, keys=KEYS)
                while not load.done():
                    value, began = b"%d" % ours.call("INCR", "probe"), time.monotonic()
                    while theirs.call("GET", "probe") != value:
                        time.sleep(0.002)
                    self.lags_ms.append((time.monotonic() - began) * 1000)
                    time.sleep(PROBE_SECONDS)
            if replica.snapshots() != 1:
                raise RuntimeError("the replica fell behind, and loaded another snapshot")
            return load.result()


def rows(bench: Bench) -> Iterator[Result]:
    """With and without pipelining."""
    with Polder() as system:
        for pipeline, requests in ((1, bench.size(200_000)), (16, bench.size(1_000_000))):
            followed, alone = Side(system, "with a replica", True), Side(system, "without", False)
            pair = bench.alternate(followed, alone, lambda side, n=requests, p=pipeline: side.measure(n, p))
            yield rates(f"SET, pipeline {pipeline}, with a Valkey replica, beside none", pair, 0.85)
            percentiles = statistics.quantiles(followed.lags_ms, n=100)
            lag = f"p50 {percentiles[49]:.0f} ms, p99 {percentiles[98]:.0f} ms"
            yield Result("its lag", lag, "", "", f"p99 ≤ {LAG_MS_MOST} ms", percentiles[98] <= LAG_MS_MOST)
