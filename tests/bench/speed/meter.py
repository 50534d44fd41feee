"""CPU time and peak memory of each server process during a run."""

import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from e2e.harness import proc

from .deployments import Endpoint

MIB = 1 << 20
# Written to /proc/PID/clear_refs, this resets VmHWM to the current resident size (proc(5)).
RESET_PEAK_RSS = "5"


@dataclass(frozen=True)
class Load:
    """What the clients saw: their operations, the time that these took, and latencies where they are known."""

    operations: float
    seconds: float
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    max_ms: float = 0.0


@dataclass(frozen=True)
class Run:
    """The figures of one system. The lists have one item for each process, in the order of `Endpoint.pids`."""

    rate: float
    seconds: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    # For each operation.
    cpu_us: list[float]
    peak_mib: list[float]


def measure(endpoint: Endpoint, body: Callable[[Endpoint], Load]) -> Run:
    """Runs a load. CPU and memory count until the system is idle again, so they include the flushes that it caused."""
    for pid in endpoint.pids:
        Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK_RSS)
    before = [proc.cpu_seconds(pid) for pid in endpoint.pids]
    load = body(endpoint)
    endpoint.settle()
    used = [proc.cpu_seconds(pid) - start for pid, start in zip(endpoint.pids, before, strict=True)]
    rate, cpu_us = load.operations / load.seconds, [seconds / load.operations * 1e6 for seconds in used]
    print(f"    {endpoint.name}: {rate:,.0f}/s for {load.seconds:.1f} s, {sum(cpu_us):.1f} µs CPU", flush=True)
    return Run(rate, load.seconds, load.p50_ms, load.p99_ms, load.max_ms, cpu_us, peaks_mib(endpoint))


def peaks_mib(endpoint: Endpoint) -> list[float]:
    """Each process's peak resident size since the last `measure` began."""
    return [proc.peak_rss_bytes(pid) / MIB for pid in endpoint.pids]


def summarize(runs: Sequence[Run]) -> Run:
    """The median of each figure, but the maximum of peaks."""
    return Run(
        rate=statistics.median(run.rate for run in runs),
        seconds=statistics.median(run.seconds for run in runs),
        p50_ms=statistics.median(run.p50_ms for run in runs),
        p99_ms=statistics.median(run.p99_ms for run in runs),
        max_ms=max(run.max_ms for run in runs),
        cpu_us=[statistics.median(node) for node in zip(*(run.cpu_us for run in runs), strict=True)],
        peak_mib=[max(node) for node in zip(*(run.peak_mib for run in runs), strict=True)],
    )


def alternate(runs: int, ours: Endpoint, theirs: Endpoint, body: Callable[[Endpoint], Load]) -> tuple[Run, Run]:
    """Measures two systems in turn."""
    pairs = [(measure(ours, body), measure(theirs, body)) for _ in range(runs)]
    return summarize([pair[0] for pair in pairs]), summarize([pair[1] for pair in pairs])
