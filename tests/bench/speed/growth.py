"""The growth row: what ten times the keys, more than the caches hold, do to a SET's CPU time and to memory."""

from dataclasses import replace

from .clients import PIPELINE, benchmark, fill, warm_caches
from .deployments import Polder
from .meter import MIB, Run, measure, peaks_mib, summarize
from .options import Options
from .report import Row, Target

SMALL_KEYS, LARGE_KEYS = 1_000_000, 10_000_000
# The caches get at most half: room for the small data set, and for less than half of the large one's values.
BUDGET = {"POLDER_LIMITS_MEMORY_TOTAL": "1GiB"}
# A count instead of a duration: both sizes write the same bytes, enough for several flushes and their compaction.
REQUESTS = 1_000_000
CPU_RATIO_MAX = 1.5


def grow_and_measure(options: Options, polder: Polder, added: range) -> Run:
    """Adds keys, then overwrites random ones. The peak memory includes the loading."""
    # The CPU of all nodes is summed, so this row does not depend on which of them leads.
    endpoint = replace(polder.endpoint(), settle=polder.settle)
    fill(endpoint, added)
    # The small data set is measured from the caches; at the large size they hold the same keys.
    warm_caches(endpoint, options.size(SMALL_KEYS))
    endpoint.settle()
    loading_mib = peaks_mib(endpoint)
    requests = ("-n", str(options.size(REQUESTS)))
    runs = [
        measure(endpoint, lambda at: benchmark(at, "set", *requests, pipeline=PIPELINE, keys=added.stop))
        for _ in range(options.runs)
    ]
    run = summarize(runs)
    return replace(run, peak_mib=list(map(max, run.peak_mib, loading_mib)))


def row(options: Options) -> Row:
    """One cluster at both sizes. Its bounds have no tolerance."""
    small_keys, large_keys = options.size(SMALL_KEYS), options.size(LARGE_KEYS)
    with Polder(options.is_secure, environment=BUDGET) as polder:
        small = grow_and_measure(options, polder, range(small_keys))
        large = grow_and_measure(options, polder, range(small_keys, large_keys))
        budget_mib = polder.memory_budget() / MIB
    cells = (
        [f"{sum(run.cpu_us):.1f} µs at {run.rate:,.0f}/s", f"peak {max(run.peak_mib):,.0f} MiB"]
        for run in (large, small)
    )
    targets = [
        Target(sum(large.cpu_us) / sum(small.cpu_us), CPU_RATIO_MAX, is_maximum=True, tolerance=0),
        Target(max(*large.peak_mib, *small.peak_mib), budget_mib, is_maximum=True, unit="MiB", tolerance=0),
    ]
    work = f"CPU per SET with {large_keys:,} keys, beside Polder with {small_keys:,}; memory against the budget"
    return Row(work, *cells, targets, [large], [small])
