"""The growth row: what ten times the keys, more than the caches hold, do to a SET's CPU time and to memory."""

from collections.abc import Iterator
from dataclasses import replace

from ..endpoint import System
from ..generators import redis_benchmark
from ..meter import MIB, Sample, alternate, peaks_mib
from ..results import Bench, Result
from ..systems import Polder
from ..valkey import valkey_program
from .bulk import CLIENTS, PIPELINE, fill, warm_caches
from .report import Target, judged

SMALL_KEYS, LARGE_KEYS = 1_000_000, 10_000_000
# The caches get at most half: room for the small data set, and for less than half of the large one's values.
BUDGET = {"POLDER_LIMITS_MEMORY_TOTAL": "1GiB"}
# A count instead of a duration: both sizes write the same bytes, enough for several flushes and their compaction.
REQUESTS = 1_000_000
CPU_RATIO_MAX = 1.5


def grow_and_measure(bench: Bench, polder: Polder, added: range) -> Sample:
    """Adds keys, then overwrites random ones. The peak memory includes the loading."""
    # The CPU of all nodes is summed, so this row does not depend on which of them leads.
    endpoint = polder.endpoint(may_change_leader=True)
    fill(endpoint, added)
    # The small data set is measured from the caches; at the large size they hold the same keys.
    warm_caches(endpoint, bench.size(SMALL_KEYS))
    endpoint.settle()
    loading_mib = peaks_mib(endpoint)

    def overwrite(at: System) -> Sample:
        requests, program = bench.size(REQUESTS), [valkey_program("benchmark")]
        return redis_benchmark(at, "set", CLIENTS, requests, PIPELINE, keys=added.stop, program=program)

    [run] = alternate(bench.runs, [endpoint], overwrite, until_idle=True)
    return replace(run, peak_mib=list(map(max, run.peak_mib, loading_mib)))


def row(bench: Bench) -> Iterator[Result]:
    """One cluster at both sizes. Its bounds have no tolerance."""
    small_keys, large_keys = bench.size(SMALL_KEYS), bench.size(LARGE_KEYS)
    with Polder(bench.is_secure, environment=BUDGET) as polder:
        small = grow_and_measure(bench, polder, range(small_keys))
        large = grow_and_measure(bench, polder, range(small_keys, large_keys))
        budget_mib = polder.memory_budget() / MIB
    ours, theirs = (
        [f"{sum(run.process_cpu):.1f} µs at {run.rate:,.0f}/s", f"peak {max(run.peak_mib):,.0f} MiB"]
        for run in (large, small)
    )
    targets = [
        Target(sum(large.process_cpu) / sum(small.process_cpu), CPU_RATIO_MAX, is_maximum=True, tolerance=0),
        Target(max(*large.peak_mib, *small.peak_mib), budget_mib, is_maximum=True, unit="MiB", tolerance=0),
    ]
    work = f"CPU per SET with {large_keys:,} keys, beside Polder with {small_keys:,}; memory against the budget"
    yield judged(work, ours, theirs, targets, [large], [small])
