"""The row that measures the time from a leader's crash to the next acknowledged write."""

import signal
import statistics
import time
from collections.abc import Iterator

from e2e.harness import proc
from e2e.harness.resp import Connection

from ..results import Bench, Result
from ..systems import Polder
from .report import Target, judged

PAUSE_SECONDS_MAX = 0.25


def row(bench: Bench) -> Iterator[Result]:
    """The median of one crash for each run."""
    with Polder(bench.is_secure) as polder:
        pause = statistics.median(_crash_leader(polder) for _ in range(bench.runs))
    target = Target(pause, PAUSE_SECONDS_MAX, is_maximum=True, unit="s")
    yield judged("From a leader's crash to the next write", [f"{pause:.2f} s"], [], [target])


def _crash_leader(polder: Polder) -> float:
    """The wait of a follower's client, in seconds. Returns when the killed node is back."""
    cluster, follower = polder.cluster, polder.endpoint(on_follower=True)
    leader = cluster.wait_leader()
    with Connection(follower.port, tls=follower.tls) as connection:
        connection.call("SET", "key", "before")
        cluster.signal(leader, signal.SIGKILL)
        began = time.monotonic()
        connection.call("SET", "key", "after")
        pause = time.monotonic() - began
    proc.wait_for("the killed node", lambda: cluster.ready(leader))
    cluster.settle()
    return pause
