"""Single GETs from servers that have less CPU time than the load generator, and so set the rate. It needs root."""

import os
from collections.abc import Iterator
from contextlib import ExitStack

from e2e.harness import cgroups

from . import generators
from .endpoint import System
from .generators import KEYS
from .meter import Sample
from .results import Bench, Result
from .speed.bulk import CLIENTS, fill, warm_caches
from .systems import Polder
from .valkey import Valkey

# Each server process has 0.4 of a core. The generator needs less than a server for a request, and has a whole core.
CPU_QUOTA_US, CPU_PERIOD_US = 8_000, 20_000
SECONDS = 4
RATIO_MIN = 0.95


def _throttle(pid: int, stack: ExitStack) -> None:
    """Gives a process the quota. It must have ended when `stack` closes."""
    group = cgroups.create("cpu", f"{os.getpid()}-{pid}", *cgroups.cpu_quota(CPU_QUOTA_US, CPU_PERIOD_US))
    stack.callback(group.rmdir)
    (group / "cgroup.procs").write_text(str(pid))


def rows(bench: Bench) -> Iterator[Result]:
    """Without latencies, which would only show the quota's period."""
    keys = bench.size(KEYS)

    def gets(system: System) -> Sample:
        return generators.load(system, "redis-get", SECONDS, CLIENTS, keys=keys, warmup=0)

    with ExitStack() as groups, Polder() as polder, Valkey() as valkey:
        leader = polder.endpoint()
        for system in (leader, valkey):
            fill(system, range(keys))
            system.settle()
            warm_caches(system, keys)
        for pid in (*polder.pids(), *valkey.pids()):
            _throttle(pid, groups)
        ours, theirs = bench.alternate(leader, valkey, gets)
    mine, other = (f"{run.rate:,.0f}/s · {run.process_cpu[0]:.1f} µs CPU" for run in (ours, theirs))
    ratio = ours.rate / theirs.rate
    yield Result("Linearizable GET", mine, other, f"{ratio:.2f} ×", f"{RATIO_MIN} ×", ratio >= RATIO_MIN)
