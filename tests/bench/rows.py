"""The rows of the table: what runs, beside what, and what should be reached."""

import re
import subprocess
import time

from e2e.harness import cluster, proc

from . import audit, backups, cold, coordination, discovery, encryption, generators, grown, hot, large, patterns, privacy, reads, replica, scaling, sessions, sites, structures, telemetry, tenant_cost, tenants, throttled, tls, zookeeper
from .cpu import cpu_share
from .generators import redis_benchmark
from .results import Result, rates, rate
from .systems import Etcd, Polder, serving
from .valkey import Redis

MIB = 1 << 20
MEMORY_KEYS = 1_000_000
REOPEN_KEYS = 5_000_000
# Written again before the kill, so that there is a log to replay.
REPLAYED_KEYS = 100_000
LOAD_SECONDS = 5
IDLE_SECONDS = 10
IDLE_SHARDS = 1_000
# What planning may take, in milliseconds.
PLAN_MS = 100
# A group without traffic for ten seconds sleeps.
HIBERNATION_SECONDS = 15


def plain(bench):
    """SET and GET over 50 connections, with and without pipelining, and one connection, on three nodes."""
    with Polder() as ours, Redis() as theirs:

        def compare(test, clients, requests, pipeline=1):
            return bench.alternate(
                ours, theirs, lambda s: redis_benchmark(s, test, clients, bench.size(requests), pipeline)
            )

        # One unmeasured run each, so that the key space is there.
        for system in (ours, theirs):
            redis_benchmark(system, "set", 50, bench.size(300_000), 16)
            system.settle()
        yield rates("SET, 50 connections, three nodes", compare("set", 50, 200_000), 0.40, 45)
        yield rates("SET, 50 connections, pipeline 16, three nodes", compare("set", 50, 1_000_000, 16), 0.40, 12)
        for system in (ours, theirs):
            system.settle()
        yield rates("GET, linearizable, 50 connections", compare("get", 50, 400_000), 1.0, 8)
        yield rates("GET, linearizable, pipeline 16", compare("get", 50, 2_000_000, 16), 0.7)
        mine, other = compare("set", 1, 10_000)
        factor = mine.p50 / other.p50
        yield Result("SET, one connection: p50", rate(mine), rate(other), f"{factor:.2f} × the p50", "≤ 2.5 ×", factor <= 2.5)


def one(bench):
    """SET over 50 connections on one node."""
    with Polder(nodes=1) as ours, Redis() as theirs:
        pair = bench.alternate(ours, theirs, lambda s: redis_benchmark(s, "set", 50, bench.size(200_000)))
        yield rates("SET, 50 connections, one node", pair, 0.9)


def sharded(bench):
    """SET and GET over the sharded ports, beside Redis Cluster."""
    with Polder() as polder, Redis(is_sharded=True) as theirs:
        ours = polder.sharded_endpoint()
        # redis-benchmark ends within a quarter of a second of the last reply in this mode: runs have to be long.
        for test, requests, least in (("set", 300_000, 0.5), ("get", 800_000, 1.0)):
            for system in (ours, theirs):
                system.settle()
            pair = bench.alternate(
                ours, theirs, lambda s, t=test, n=requests: redis_benchmark(s, t, 64, bench.size(n))
            )
            yield rates(f"{test.upper()}, 64 clients, sharded port", pair, least)


def etcd(bench):
    """SET beside etcd's put, 64 clients, three nodes each."""
    with Polder() as ours, Etcd() as theirs:
        jobs = {ours: "redis-set", theirs: "etcd-put"}
        pair = bench.alternate(ours, theirs, lambda s: generators.load(s, jobs[s], LOAD_SECONDS))
        row = rates("SET beside etcd put, 64 clients, three nodes", pair, 4)
        share = pair[0].cpu / pair[1].cpu
        row.least += ", ≤ 0.25 × its CPU"
        row.ratio += f", {share:.2f} × CPU"
        row.reached = row.reached and share <= 0.25
        yield row


def memory(bench):
    """What a million keys cost."""
    keys = bench.size(MEMORY_KEYS)
    costs = []
    for system in (Polder(), Redis(fsync="everysec")):
        with system:
            generators.fill(system.port, "redis-fill", keys)
            system.settle()
            costs.append((max(map(proc.rss_bytes, system.pids())) / MIB, system.disk() / MIB))
            print(f"    {system.name}: {costs[-1][0]:.0f} MiB RSS, {costs[-1][1]:.0f} MiB disk", flush=True)
    (rss, disk), (their_rss, their_disk) = costs
    texts = [f"{r:.0f} MiB RSS, {d:.0f} MiB disk" for r, d in costs]
    ratio = f"{rss / their_rss:.2f} × RSS, {disk / their_disk:.2f} × disk"
    reached = rss <= 0.5 * their_rss and disk <= 2 * their_disk
    yield Result(f"{keys:,} keys of 128 bytes, per replica", *texts, ratio, "≤ 0.5 × RSS, ≤ 2 × disk", reached)


def idle(_bench):
    """What a cluster costs that nobody uses: as it is by default, and with many shards."""
    with Polder() as ours:
        rss, share, shown = _idle(ours)
        yield Result("Idle, three nodes", shown, "", "", "≤ 150 MiB", rss <= 150)
    with Polder(shards=IDLE_SHARDS) as ours:
        rss, share, shown = _idle(ours)
        yield Result(f"Idle, three nodes, {IDLE_SHARDS:,} shards", shown, "", "", "≤ 3 % of a core", share <= 3)


def _idle(system):
    """RSS in MiB of the largest node and the share of a core per node in percent, also as text."""
    time.sleep(HIBERNATION_SECONDS)
    pids = system.pids()
    rss = max(map(proc.rss_bytes, pids)) / MIB
    share = cpu_share(system.pids, IDLE_SECONDS) / len(pids) * 100
    return rss, share, f"{rss:.0f} MiB RSS, {share:.1f} % of a core per node"


def reopen(bench):
    """From the start of a process to its first answer, with five million keys."""
    keys = bench.size(REOPEN_KEYS)
    probe = f"key:{keys - 1:012}"
    ours = _reopen_polder(keys, probe)
    with Redis(fsync="everysec") as redis:
        generators.fill(redis.port, "redis-fill", keys)
        redis.stop()
        began = time.monotonic()
        redis.start()
        proc.wait_for("redis-server", lambda: serving(redis.port, probe), 600, every=0.005)
        theirs = time.monotonic() - began
    with Etcd(members=1) as etcd_server:
        generators.fill(etcd_server.port, "etcd-fill", keys)
        for process in etcd_server.processes:
            process.terminate()
            process.wait()
        began = time.monotonic()
        etcd_server.start()
        etcds = time.monotonic() - began
    shown = ", ".join(f"{how} {took:.2f} s" for how, took in ours.items())
    beside = f"redis-server {theirs:.2f} s, etcd {etcds:.2f} s"
    yield Result(f"Reopen a node with {keys:,} keys", shown, beside, "", "≤ 1 s", max(ours.values()) <= 1.0)


def plan(_bench):
    """How long it takes to say where the replicas of many shards should be."""
    words = ["cargo", "run", "--quiet", "--release", "--package", "cluster", "--example", "plan"]
    done = subprocess.run(words, capture_output=True, text=True, check=True, timeout=1800)
    for event, changes, took in re.findall(r"(.+): (.+) in ([\d.]+) ms", done.stdout):
        yield Result(f"Plan for nine nodes, {event}: {changes}", f"{took} ms", "", "", f"≤ {PLAN_MS} ms", float(took) <= PLAN_MS)


def _reopen_polder(keys, probe):
    """One node: filled and stopped, then started again, killed with something to replay, and started again."""
    with cluster.DevCluster(nodes=1) as dev:
        dev.start()
        port = dev.nodes[0].redis
        generators.fill(port, "redis-fill", keys)
        dev.stop()
        command = [str(cluster.BINARY), "start", "--config", str(dev.folder(0) / "polder.toml")]

        def open_again():
            began = time.monotonic()
            node = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            proc.wait_for("the node", lambda: serving(port, probe), 600, every=0.005)
            return node, time.monotonic() - began

        node, after_stop = open_again()
        generators.fill(port, "redis-fill", min(keys, REPLAYED_KEYS))
        node.kill()
        node.wait()
        node, after_kill = open_again()
        node.kill()
        node.wait()
    return {"after a clean stop": after_stop, "after kill -9": after_kill}


ROWS = {
    "plain": plain,
    "reads": reads.rows,
    "audit": audit.rows,
    "one": one,
    "sharded": sharded,
    "structures": structures.work,
    "patterns": patterns.rows,
    "cold": cold.rows,
    "large-values": large.writes,
    "reclaim": large.reclaim,
    "depth": structures.depth,
    "bitmap": structures.bitmap,
    "delete": structures.delete,
    "etcd": etcd,
    "memory": memory,
    "idle": idle,
    "reopen": reopen,
    "hot": hot.rows,
    "get-throttled": throttled.rows,
    "grown": grown.requests,
    "grown-nodes": grown.scaling,
    "resize": grown.growing,
    "sites": sites.requests,
    "sites-catch-up": sites.catching_up,
    "sites-absent": sites.absence,
    "plan": plan,
    "coordination": coordination.rows,
    "registry-writes": discovery.writes,
    "registry-reads": discovery.reads,
    "registry-blocking": discovery.blocking,
    "registry-checks": discovery.checks,
    "sessions": sessions.rows,
    "tls": tls.rows,
    "encryption": encryption.rows,
    "backups": backups.rows,
    "standby": backups.standby_rows,
    "telemetry": telemetry.rows,
    "tenants": tenants.rows,
    "tenant-cost": tenant_cost.rows,
    "privacy": privacy.rows,
    "replica": replica.rows,
    "scaling": scaling.rows,
    "zookeeper": zookeeper.rows,
    "zookeeper-growth": zookeeper.growth,
}
