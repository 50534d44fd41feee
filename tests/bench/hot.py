"""A shard that is asked too much is split by itself: the same load before and after.

What a split can give on one machine is another core. So the load is a script that computes, which is evaluated on its shard's leader alone.
"""

import multiprocessing
import random
import statistics
import time

from e2e.harness import proc
from e2e.harness.client import Client
from e2e.harness.nodes import Nodes
from e2e.harness.slots import tag_for

from .results import Result

SETTINGS = {"namespaces.cluster.shards": 1, "placement.split_above_rate": 50}
# Some milliseconds.
WORK = "local n = 0 for i = 1, 300000 do n = n + i end return redis.call('INCR', KEYS[1])"
CLIENTS = 8
SECONDS = 8
# Requests are counted for a minute first.
SPLIT_SECONDS = 150


def _client(ports, keys, heavy, seconds):
    """A closed loop: how long each request took, in milliseconds."""
    client, took, end = Client(ports), [], time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        key = random.choice(keys)
        client.call(*(("EVAL", WORK, 1, key) if heavy else ("INCR", key)))
        took.append((time.monotonic() - began) * 1000)
    return took


def _around_a_split(groups):
    """The latencies of the first group of clients on one shard, and on the two that come of it. A group is its keys, and whether it computes."""
    with Nodes(SETTINGS) as system, multiprocessing.Pool(CLIENTS * len(groups)) as pool:
        system.start()
        ports = [node.cluster for node in system.nodes]

        def load(seconds):
            clients = [(ports, keys, heavy, seconds) for keys, heavy in groups for _ in range(CLIENTS)]
            return sum(pool.starmap(_client, clients, chunksize=1)[:CLIENTS], [])

        before = load(SECONDS)
        proc.wait_for("the shard to be split", lambda: load(2) and len(system.shards("cluster")) > 1, SPLIT_SECONDS)
        system.settle()
        return before, load(SECONDS)


def _told(took):
    cuts = statistics.quantiles(took, n=100)
    return f"{len(took) / SECONDS:,.0f}/s · p50 {cuts[49]:.2f} · p99 {cuts[98]:.2f} ms"


def rows(_):
    """A range of keys that are all hot, and the neighbours of a single hot key."""
    keys = [f"{{{tag_for(slot, slot + 99, 'k')}}}" for slot in range(4_000, 8_000, 100)]
    hot = [f"{{{tag_for(0, 3_999, 'hot')}}}"]
    loads = {"A hot range: scripts on 40 keys": [(keys, True)], "Beside a hot key: INCR of 40 others": [(keys, False), (hot, True)]}
    for work, groups in loads.items():
        before, after = _around_a_split(groups)
        ratio = len(after) / len(before)
        yield Result(work, f"split: {_told(after)}", f"one shard: {_told(before)}", f"{ratio:.2f} ×", "> 1 ×", ratio > 1)
