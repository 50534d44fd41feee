"""The move row: a replica is rebuilt on another node under light load, beside a synced copy of as many bytes."""

import statistics
import time
from collections.abc import Iterator

from e2e.harness import proc

from ..endpoint import System
from ..meter import Sample, alternate, median
from ..moves import KEYS, MOVE_SECONDS, NODES, UNLIMITED, VALUE_BYTES, Light, copy_rate, placed, rested
from ..results import Bench, Result
from ..systems import Polder
from .bulk import fill
from .report import Target, judged

RATIO_MIN = 0.4
# An idle node flushes after 30 s, and compacts 10 s later. Until then it looks settled.
DEFERRED_WORK_SECONDS = 42


def move(polder: Polder, victim: int, keys: int, seconds: int) -> tuple[Sample, float]:
    """Drains a follower. Returns the run, and the clients' p99 in ms during the seconds before it."""
    # A drain may move the leadership too, which does not spoil this row.
    endpoint = polder.endpoint(may_change_leader=True)
    with Light(endpoint.port, endpoint.tls) as light:
        time.sleep(seconds)
        p99_before_ms = light.p99()

    def drain(_: System) -> Sample:
        with Light(endpoint.port, endpoint.tls) as light:
            began = time.monotonic()
            polder.admin("cluster", "drain", str(victim))
            proc.wait_for("the replica to move", lambda: victim not in (placed(polder) or [victim]), MOVE_SECONDS)
            return Sample(keys / (time.monotonic() - began), keys, p99=light.p99())

    [run] = alternate(1, [endpoint], drain, until_idle=True)
    return run, p99_before_ms


def undrain(polder: Polder, victim: int) -> None:
    """Returns the node to the cluster, and waits until the replicas are balanced."""
    proc.wait_for("the node to be drained", lambda: rested(polder), MOVE_SECONDS, every=0.5)
    polder.admin("cluster", "keep", str(victim))
    proc.wait_for("the node to get a replica", lambda: any(victim in s["replicas"] for s in polder.cluster.shards()))
    proc.wait_for("the replicas to be balanced", lambda: rested(polder), MOVE_SECONDS, every=0.5)
    polder.settle()


def row(bench: Bench) -> Iterator[Result]:
    """One shard holds all the data."""
    keys = bench.size(KEYS)
    size = keys * VALUE_BYTES
    copies, runs, p99s_before = [], [], []
    with Polder(bench.is_secure, nodes=NODES, environment=UNLIMITED) as polder:
        fill(polder.endpoint(), range(keys), VALUE_BYTES)
        time.sleep(DEFERRED_WORK_SECONDS)
        polder.settle()
        for remaining in reversed(range(bench.runs)):
            copies.append(copy_rate(polder.cluster.data, size))
            shard = polder.cluster.shards("default")[0]
            victim = next(node for node in reversed(shard["replicas"]) if node != shard["leader"])
            run, p99_before_ms = move(polder, victim, keys, bench.seconds)
            runs.append(run)
            p99s_before.append(p99_before_ms)
            if remaining:
                undrain(polder, victim)
    ours, copied = median(runs), statistics.median(copies)
    moved = size / statistics.median(run.seconds for run in runs)
    yield judged(
        f"Moving a replica of {size / (1 << 30):.2g} GiB, beside a synced copy",
        [f"{moved / 1e6:.0f} MB/s · clients' p99 {statistics.median(p99s_before):.1f} → {ours.p99:.1f} ms"],
        [f"{copied / 1e6:.0f} MB/s"],
        [Target(moved / copied, RATIO_MIN)],
        [ours],
    )
