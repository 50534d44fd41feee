"""Polder's etcd API beside etcd: the same requests from the same generator, three nodes each."""

from . import generators
from .generators import KEYS
from .results import Result, rate
from .systems import Coordination, Etcd

SECONDS = 5
CONNECTIONS = 16
WATCHERS = 1_000
PUTS_PER_SECOND = 10
# Watchers are told of few puts: with fewer than a hundred, their p99 is the slowest one.
WATCH_LONGER = 4
# What a write may cost, in shares of etcd's: CPU per operation, and the 99th percentile of its latency.
CPU_MOST = 1 / 3
P99_MOST = 0.5

# Name, job of the generator, clients, and how many times etcd's rate is wanted.
RATES = (
    ("put, 64 clients", "etcd-put", 64, 3),
    ("put, 512 clients", "etcd-put", 512, 3),
    ("transaction (compare, put), 64 clients", "etcd-txn", 64, 3),
    ("linearizable get, 64 clients", "etcd-get", 64, 2.5),
    ("linearizable get, 512 clients", "etcd-get", 512, 2.5),
    ("serializable get, 64 clients", "etcd-get-serializable", 64, 2),
)


def _row(work, pair, bounds):
    """A row by the ratios of some figures: name of the figure, what it is called, the bound, whether it is the least or the most."""
    mine, theirs = pair
    ratios, wanted, reached = [], [], True
    for figure, name, bound, is_least in bounds:
        ratio = getattr(mine, figure) / getattr(theirs, figure)
        ratios.append(f"{ratio:.2f} × {name}")
        if bound is not None:
            wanted.append(f"{'≥' if is_least else '≤'} {bound:.2g} × {name}")
            reached = reached and (ratio >= bound if is_least else ratio <= bound)
    return Result(work, rate(mine), rate(theirs), ", ".join(ratios), ", ".join(wanted), reached)


def rows(bench):
    """Rates and latencies of each kind of request."""
    seconds = max(1, round(SECONDS * bench.scale))
    with Coordination() as ours, Etcd() as theirs:

        def compare(job, clients, *options, seconds=seconds, at=lambda system: system):
            # Each read of etcd 3.4 copies a buffer that is as large as the largest batch of writes was: an earlier row must not slow it down.
            theirs.restart()
            for system in (ours, theirs):
                system.settle()
            options = ("--connections", str(min(clients, CONNECTIONS)), *options)
            return bench.alternate(ours, theirs, lambda s: generators.load(at(s), job, seconds, clients, *options))

        for system in (ours, theirs):
            generators.fill(system.port, "etcd-fill", KEYS)
        for work, job, clients, least in RATES:
            # Cost and latency are bounded for the put that everybody compares.
            strict = work == RATES[0][0]
            cpu, p99 = (CPU_MOST, P99_MOST) if strict else (None, None)
            yield _row(work, compare(job, clients), [("rate", "rate", least, True), ("cpu", "CPU", cpu, False), ("p99", "p99", p99, False)])
        yield _row("put, one client", compare("etcd-put", 1), [("p50", "p50", 0.6, False), ("cpu", "CPU", None, False)])
        watch = ("etcd-watch", WATCHERS, "--puts", str(PUTS_PER_SECOND))
        p50, cpu = ("p50", "p50", None, False), ("cpu", "CPU", None, False)
        watched = compare(*watch, seconds=seconds * WATCH_LONGER)
        yield _row(f"from a put to {WATCHERS:,} watchers of its key", watched, [p50, ("p99", "p99", 0.5, False), cpu])
        # Followers are told late what is committed unless they ask: this row would show it.
        yield _row("the same on a follower", compare(*watch, at=lambda system: system.endpoint(on_follower=True)), [("p50", "p50", 1, False), cpu])
