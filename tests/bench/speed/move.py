"""The move row: a replica is rebuilt on another node under light load, beside a synced copy of as many bytes."""

import statistics
import time
from dataclasses import replace

from e2e.harness import proc

from ..moves import KEYS, MOVE_SECONDS, NODES, UNLIMITED, VALUE_BYTES, Light, copy_rate, placed, rested
from .clients import fill
from .deployments import Endpoint, Polder
from .meter import Load, Run, measure, summarize
from .options import Options
from .report import Row, Target

RATIO_MIN = 0.4
# An idle node flushes after 30 s, and compacts 10 s later. Until then it looks settled.
DEFERRED_WORK_SECONDS = 42


def move(polder: Polder, victim: int, keys: int, seconds: int) -> tuple[Run, float]:
    """Drains a follower. Returns the run, and the clients' p99 in ms during the seconds before it."""
    endpoint = polder.endpoint()
    with Light(endpoint.port, endpoint.tls) as light:
        time.sleep(seconds)
        p99_before_ms = light.p99()

    def drain(_: Endpoint) -> Load:
        with Light(endpoint.port, endpoint.tls) as light:
            began = time.monotonic()
            polder.admin("cluster", "drain", str(victim))
            proc.wait_for("the replica to move", lambda: victim not in (placed(polder) or [victim]), MOVE_SECONDS)
            return Load(keys, time.monotonic() - began, p99_ms=light.p99())

    # A drain may move the leadership too, which does not spoil this row.
    return measure(replace(endpoint, settle=polder.settle), drain), p99_before_ms


def undrain(polder: Polder, victim: int) -> None:
    """Returns the node to the cluster, and waits until the replicas are balanced."""
    proc.wait_for("the node to be drained", lambda: rested(polder), MOVE_SECONDS, every=0.5)
    polder.admin("cluster", "keep", str(victim))
    proc.wait_for("the node to get a replica", lambda: any(victim in s["replicas"] for s in polder.cluster.shards()))
    proc.wait_for("the replicas to be balanced", lambda: rested(polder), MOVE_SECONDS, every=0.5)
    polder.settle()


def row(options: Options) -> Row:
    """One shard holds all the data."""
    keys = options.size(KEYS)
    size = keys * VALUE_BYTES
    copies, runs, p99s_before = [], [], []
    with Polder(options.is_secure, nodes=NODES, environment=UNLIMITED) as polder:
        fill(polder.endpoint(), range(keys), VALUE_BYTES)
        time.sleep(DEFERRED_WORK_SECONDS)
        polder.settle()
        for remaining in reversed(range(options.runs)):
            copies.append(copy_rate(polder.cluster.data, size))
            shard = polder.cluster.shards("default")[0]
            victim = next(node for node in reversed(shard["replicas"]) if node != shard["leader"])
            run, p99_before_ms = move(polder, victim, keys, options.seconds)
            runs.append(run)
            p99s_before.append(p99_before_ms)
            if remaining:
                undrain(polder, victim)
    ours, copied = summarize(runs), statistics.median(copies)
    moved = size / ours.seconds
    return Row(
        f"Moving a replica of {size / (1 << 30):.2g} GiB, beside a synced copy",
        [f"{moved / 1e6:.0f} MB/s · clients' p99 {statistics.median(p99s_before):.1f} → {ours.p99_ms:.1f} ms"],
        [f"{copied / 1e6:.0f} MB/s"],
        [Target(moved / copied, RATIO_MIN)],
        [ours],
        [],
    )
