"""10,000 watchers and 100,000 leases on one node: what they cost it, beside an etcd that has as many."""

import json
import subprocess
import time

from bench.generators import LOAD
from bench.systems import Coordination, Etcd

from .harness import cluster, proc
from .harness.report import main

CONNECTIONS = 16
WATCHERS = 10_000
# A client that watches many keys has them on one stream; some have a stream for each.
STREAMS = (WATCHERS, CONNECTIONS)
IDLE_MIB = 200
# Streams of the watchers that are told something, and for how many seconds there is a put in each.
TOLD_STREAMS = 100
TOLD_SECONDS = 10
LEASES = 100_000
TTL_SECONDS = 60
RENEWED_SECONDS = 20
# Each lease is renewed this often while it is measured; before that, what was written for granting them settles.
ROUNDS = 2
SETTLE_SECONDS = 15
CORE_SHARE = 0.20


class Load:
    """The load generator while it runs. It says a line when it has prepared everything, and one at its end, which the end of its input may
    bring about."""

    def __init__(self, port, job, clients, *options):
        words = [LOAD, job, "--ports", str(port), "--connections", str(CONNECTIONS), "--clients", str(clients), *options]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            self.process.kill()
        self.process.stdin.close()
        self.process.wait()
        self.process.stdout.close()

    def line(self):
        """What it says next."""
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError("the load generator has failed, and says above why")
        return json.loads(line)


def serving(system):
    """The port where clients reach the leader, and its process."""
    port = system.port
    return port, proc.listener(port, system.pids())


def idle_mib(system, streams):
    """MiB that watchers of keys that nobody writes add to the memory of their node."""
    port, node = serving(system)
    system.settle()
    before = proc.rss_bytes(node)
    with Load(port, "etcd-idle", WATCHERS, "--streams", str(streams)) as load:
        load.line()
        system.settle()
        return (proc.rss_bytes(node) - before) / 2**20


def idle(report, ours, theirs):
    """Watchers that have nothing to hear."""
    for streams in STREAMS:
        name = f"{WATCHERS:,} idle watchers on {streams:,} streams"
        mib, other = idle_mib(ours, streams), idle_mib(theirs, streams)
        report.note(f"{name}: {mib:.0f} MiB; etcd: {other:.0f} MiB")
        report.check(f"{name} take less than {IDLE_MIB} MiB", mib < IDLE_MIB, f"{mib:.0f} MiB")


def told(report, ours, theirs):
    """Watchers of one key hear of every put. The generator fails when one of them does not hear of the last."""
    options = ("--streams", str(TOLD_STREAMS), "--puts", "1", "--seconds", str(TOLD_SECONDS))
    found = []
    for system in (ours, theirs):
        with Load(serving(system)[0], "etcd-watch", WATCHERS, *options) as load:
            found.append(load.line())
    name = f"from a put to {WATCHERS:,} watchers of its key"
    mine, other = (f"p50 {figures['p50_ms']:.0f}, p99 {figures['p99_ms']:.0f}, last {figures['max_ms']:.0f} ms" for figures in found)
    report.note(f"{name}: {mine}; etcd: {other}")
    # A put at either end may be on its way when the time begins or is over.
    events, wanted = found[0]["requests"], WATCHERS * (TOLD_SECONDS - 2)
    report.check("all of them get every event", events >= wanted, f"{events:,} events, wanted {wanted:,}")


def lease_share(system):
    """The share of a core that the leader needs for leases that are kept alive, and the 99th percentile of a renewal in milliseconds."""
    port, node = serving(system)
    options = ("--ttl", str(TTL_SECONDS), "--every", str(RENEWED_SECONDS))
    seconds = ("--warmup", str(SETTLE_SECONDS), "--seconds", str(ROUNDS * RENEWED_SECONDS))
    with Load(port, "etcd-leases", LEASES, *options, *seconds) as load:
        load.line()
        time.sleep(SETTLE_SECONDS)
        began, before = time.monotonic(), proc.cpu_seconds(node)
        figures = load.line()
        return (proc.cpu_seconds(node) - before) / (time.monotonic() - began), figures["p99_ms"]


def leases(report, ours, theirs):
    """Leases of which none ends: the generator fails when one does."""
    name = f"{LEASES:,} leases, each renewed every {RENEWED_SECONDS} s"
    share, p99 = lease_share(ours)
    report.check(f"{name}, take less than {CORE_SHARE:.0%} of a core", share < CORE_SHARE, f"{share:.1%}")
    other, other_p99 = lease_share(theirs)
    report.note(f"{name}: {share:.1%} of a core, p99 {p99:.1f} ms; etcd: {other:.1%}, p99 {other_p99:.1f} ms")


def body(report):
    """The part."""
    if cluster.against_redis():
        return report.skip("etcd-many", "there is nothing of it in Redis")
    with Coordination() as ours, Etcd() as theirs:
        report.run("idle watchers", idle, report, ours, theirs)
        report.run("watchers of one key", told, report, ours, theirs)
        report.run("leases", leases, report, ours, theirs)


if __name__ == "__main__":
    main("etcd-many", body)
