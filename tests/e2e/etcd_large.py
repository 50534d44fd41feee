"""A coordination keyspace that is several times as large as the memory that its nodes take: loaded, counted and compacted while it is written to,
started again, and streamed. `E2E_LARGE_MIB` says how large; the disk needs room for five times as much."""

import base64
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from bench.generators import LOAD

from .etcd import ask, b64, leader_of
from .etcd_bad_input import stream
from .harness import cluster, proc
from .harness.report import main

MIB = int(os.environ.get("E2E_LARGE_MIB", "4096"))
VALUE_BYTES = 1024
KEYS = MIB * 2**20 // VALUE_BYTES
ALL = {"key": b64("key:"), "range_end": b64("key;")}
# What a node may take, however much it holds.
MEMORY_MIB = 512
# How long a write may take while all keys are counted, or history is deleted.
WRITE_SECONDS = 1.0
# How long it may take to pass all keys once.
PASS_SECONDS = 60 + MIB / 5


def fill(endpoint, keys):
    """Writes the first so many keys; the seconds that it took."""
    began = time.monotonic()
    words = [LOAD, "etcd-fill", "--ports", endpoint.rsplit(":", 1)[1], "--keys", str(keys), "--value", str(VALUE_BYTES)]
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


def beside_writes(report, name, endpoint, work):
    """What `work` gives; one write follows the other while it lasts."""
    began, times = time.monotonic(), []
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        while not times or not working.done():
            sent = time.monotonic()
            written = ask(endpoint, "/v3/kv/put", {"key": b64("beside")})
            times.append(time.monotonic() - sent if written else float("inf"))
    report.note(f"{name}: {time.monotonic() - began:.1f} s, beside {len(times):,} writes of at most {max(times) * 1000:.0f} ms")
    report.within(f"{name}: every write is acknowledged", max(times), WRITE_SECONDS)
    return working.result()


def counted(report, leader):
    """The first page of a list, which says how many keys there are."""
    first = lambda: ask(leader, "/v3/kv/range", {**ALL, "limit": 1}, PASS_SECONDS)
    report.equal("all keys are counted", int(beside_writes(report, "counting", leader, first)["count"]), KEYS)


def compacted(report, leader):
    """A tenth of the keys is written again, and what they held before is given back."""
    status = lambda: ask(leader, "/v3/maintenance/status", {})
    fill(leader, KEYS // 10)
    before = status()
    wanted = int(before["dbSize"]) - KEYS // 10 * VALUE_BYTES

    def compact():
        ask(leader, "/v3/kv/compaction", {"revision": before["header"]["revision"]})
        proc.wait_for("the history to be gone", lambda: int(status()["dbSize"]) <= wanted, PASS_SECONDS, every=0.2)

    beside_writes(report, "compaction", leader, compact)


def streamed(report, endpoint):
    """Every key once, in order and whole."""
    began, count, wrong = time.monotonic(), 0, 0
    with stream(endpoint, "kv/range/stream", ALL) as messages:
        for message in messages:
            for kv in message["result"]["range_response"]["kvs"]:
                wrong += kv["key"] != b64(f"key:{count:012}") or len(base64.b64decode(kv["value"])) != VALUE_BYTES
                count += 1
    report.note(f"streamed as JSON in {time.monotonic() - began:.0f} s")
    report.equal("all keys are streamed, none of them wrong", (count, wrong), (KEYS, 0))


def memory(report, when, system):
    """The most that any node has taken since it began."""
    peak = max(map(proc.peak_rss_bytes, system.pids())) / 2**20
    report.note(f"{when}: at most {peak:.0f} MiB of memory on a node that holds {MIB:,} MiB")
    report.check(f"{when}: no node has taken {MEMORY_MIB} MiB", peak < MEMORY_MIB, f"{peak:.0f} MiB")


def run(report):
    """The part."""
    if cluster.against_redis():
        return report.skip("etcd-large", "there is nothing of it in Redis")
    with cluster.DevCluster(environment={"POLDER_LIMITS_MEMORY_TOTAL": f"{MEMORY_MIB * 7 // 10}MiB"}).start() as system:
        system.settle()
        endpoints = [f"http://127.0.0.1:{node.etcd}" for node in system.nodes]
        leader = lambda: endpoints[leader_of(endpoints[0]) - 1]
        report.note(f"{KEYS:,} keys loaded in {fill(leader(), KEYS):.0f} s")
        report.run("counting", counted, report, leader())
        report.run("compaction", compacted, report, leader())
        revision = ask(leader(), "/v3/kv/put", {"key": b64("last")})["header"]["revision"]
        hashed = lambda endpoint: (ask(endpoint, "/v3/maintenance/hashkv", {"revision": revision}, PASS_SECONDS) or {}).get("hash")
        before = proc.wait_for("a hash", lambda: hashed(leader()), PASS_SECONDS)
        memory(report, "loaded, counted and compacted", system)
        system.kill_everything()
        began = time.monotonic()
        system.start()
        report.note(f"ready {time.monotonic() - began:.1f} s after kill -9 of all nodes")
        for node, endpoint in enumerate(endpoints, 1):
            report.becomes(f"n{node} holds what was there before", lambda e=endpoint: hashed(e), before)
        report.run("streaming", streamed, report, leader())
        memory(report, "started again and streamed", system)


if __name__ == "__main__":
    main("etcd-large", run)
