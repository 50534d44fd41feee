"""A quiet tenant beside noisy ones, throughput past capacity, and the accuracy of a rate quota."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

from e2e.harness import proc
from e2e.harness.nodes import Nodes
from e2e.harness.tenants import ENDLESS, VALUE, Flood, Offer, Quiet, add_user, counting_script, log_in, polder

from .results import Bench, Result

RATE_KEPT_MIN, P99_RATIO_MAX, LEVEL_MIN, QUOTA_ERROR_MAX = 0.9, 5, 0.8, 0.1
KEYS = 100_000
# A request that overload has failed counts as an error, and its client goes on.
SETTINGS = {"when_unavailable": "error", "limits.script.time": "1s"}
# The phases of a run, in seconds. The onset of the noise counts only for the longest wait.
ALONE, ONSET, FAIR, UNFAIR = 8, 3, 8, 3


def sets(connections: int, value: str = VALUE) -> list[tuple]:
    """A SET for each connection."""
    return [("SET", f"noisy:{number}", value) for number in range(connections)]


# The noise, its namespace and its offer. Large values come last, because their compactions outlast them.
NOISES = [
    ("pipelined SETs in another namespace", "other", Offer(sets(18), 512)),
    ("pipelined SETs", "default", Offer(sets(18), 512)),
    ("pipelined GETs", "default", Offer([("GET", "missing")] * 18, 512)),
    ("KEYS", "default", Offer([("KEYS", "*missing*")] * 24)),
    ("scripts of 5,000,000 iterations", "default", Offer([counting_script(5_000_000)] * 10)),
    ("endless scripts", "default", Offer([("EVAL", ENDLESS, 0)] * 10)),
    ("SETs of 1 MiB", "default", Offer(sets(24, "v" * (1 << 20)))),
]


@dataclass
class Service:
    """What the quiet tenant got: successes per second, and latencies in milliseconds."""

    rate: float
    p99: float
    get_p99: float
    longest: float

    def __str__(self) -> str:
        return f"{self.rate:.0f}/s · p99 {self.p99:,.1f} ms"


def service(quiet: Quiet, start: float, seconds: float) -> Service:
    """The latencies are those of all requests that were in flight during the period."""
    end = start + seconds
    requests = [request for request in quiet.requests if request.answered >= start and request.sent < end]
    rate = sum(request.succeeded and request.answered < end for request in requests) / seconds
    times = sorted((request.answered - request.sent) * 1000 for request in requests)
    gets = sorted((request.answered - request.sent) * 1000 for request in requests if not request.is_write)
    return Service(rate, times[len(times) * 99 // 100], gets[len(gets) * 99 // 100] if gets else 0, times[-1])


def drain(system: Nodes, user: str) -> None:
    """Waits for what a flood has left in the queues."""
    with log_in(system, 0, user) as connection:
        proc.wait_for("a write", lambda: connection.pipeline([("SET", "drained", 1)]) == ["OK"])


def beside(system: Nodes, alone: Service, number: int) -> Result:
    """One noise, first with fair shares and then without."""
    (what, namespace, offer), user = NOISES[number], f"noisy{number}"
    add_user(system, user, namespace)
    with Quiet(system, "quiet") as quiet:
        time.sleep(1)
        with Flood(system, user, offer) as flood:
            onset = time.monotonic()
            time.sleep(ONSET)
            fair_from, (paced, _) = time.monotonic(), flood.rates(FAIR)
            polder(system, "quota", "fair-shares", "off")
            time.sleep(1)
            unfair_from, (unpaced, _) = time.monotonic(), flood.rates(UNFAIR)
    drain(system, user)
    polder(system, "quota", "fair-shares", "on")
    fair, unfair = service(quiet, fair_from, FAIR), service(quiet, unfair_from, UNFAIR)
    kept, slower = fair.rate / alone.rate, fair.p99 / alone.p99
    longest = service(quiet, onset, ONSET).longest
    return Result(
        f"Quiet tenant beside {what}",
        f"{fair} (GET {fair.get_p99:.1f}) · onset {longest:,.0f} ms · noisy {paced:,.1f}/s",
        f"without fair shares: {unfair} · noisy {unpaced:,.1f}/s",
        f"{kept:.0%} of its rate, {slower:.1f} × its p99",
        f"{RATE_KEPT_MIN:.0%}, ≤ {P99_RATIO_MAX} ×",
        kept >= RATE_KEPT_MIN and slower <= P99_RATIO_MAX,
    )


def neighbours(bench: Bench) -> Iterator[Result]:
    """The quiet tenant alone, and beside each noise."""
    with Nodes(SETTINGS).start() as system:
        polder(system, "namespace", "create", "other", "--layout", "single")
        add_user(system, "quiet")
        with log_in(system, 0, "quiet") as connection:
            for first in range(0, bench.size(KEYS), 1000):
                connection.call("MSET", *[word for key in range(first, first + 1000) for word in (f"key:{key}", 1)])
        system.settle()
        with Quiet(system, "quiet") as quiet:
            start = time.monotonic() + 1
            time.sleep(1 + ALONE)
        alone = service(quiet, start, ALONE)
        yield Result("Quiet tenant alone", f"{alone} (GET {alone.get_p99:.1f})", "", "", "", None)
        for number in range(len(NOISES)):
            yield beside(system, alone, number)


def served(system: Nodes, offer: Offer, warmup: float = 1) -> float:
    """The successes per second of one tenant."""
    with Flood(system, "busy", offer) as flood:
        time.sleep(warmup)
        rate, _ = flood.rates(3)
    drain(system, "busy")
    return rate


def limits(bench: Bench) -> Iterator[Result]:
    """One tenant that offers more than the cluster can serve, and more than its quota."""
    with Nodes(SETTINGS).start() as system:
        add_user(system, "busy")
        capacity = served(system, Offer(sets(12), 256))
        for times in (1, 2, 5, 10):
            rate = served(system, Offer(sets(12 * times), 256, capacity * times))
            work = f"SETs offered at {times} × the capacity, by {12 * times} connections"
            figures = f"{rate:,.0f}/s", f"capacity: {capacity:,.0f}/s", f"{rate / capacity:.2f} ×", f"{LEVEL_MIN} ×"
            yield Result(work, *figures, rate >= LEVEL_MIN * capacity)
        for quota, connections, nodes in (
            (1000, 12, "three nodes"),
            (1000, 1, "one node"),
            (bench.size(20_000), 12, "three nodes"),
        ):
            polder(system, "quota", "set", "user", "busy", "--rate", str(quota))
            rate = served(system, Offer(sets(connections), 256, 10 * quota), warmup=2)
            work = f"SETs offered at 10 × a rate quota, through {nodes}"
            figures = f"{rate:,.0f}/s", f"quota: {quota:,}/s", f"{rate / quota:.3f} ×", f"within {QUOTA_ERROR_MAX:.0%}"
            yield Result(work, *figures, abs(rate / quota - 1) <= QUOTA_ERROR_MAX)


def rows(bench: Bench) -> Iterator[Result]:
    """Each row is measured once."""
    yield from neighbours(bench)
    yield from limits(bench)
