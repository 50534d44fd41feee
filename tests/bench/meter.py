"""The figures of a run, and how runs are measured and combined."""

import statistics
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from e2e.harness import proc

from .cpu import cpu_seconds
from .endpoint import System

MIB = 1 << 20
# Written to /proc/PID/clear_refs, this resets VmHWM to the current resident size (proc(5)).
RESET_PEAK_RSS = "5"

Side = TypeVar("Side", bound=System)


@dataclass(frozen=True)
class Sample:
    """One run against one system. Latencies are in milliseconds, and 0 where they are unknown."""

    # Requests per second.
    rate: float
    requests: float
    p50: float = 0.0
    p99: float = 0.0
    longest: float = 0.0
    # Microseconds per request, of all processes together.
    cpu: float = 0.0
    # These have an item for each process, in the order of `System.pids`.
    process_cpu: Sequence[float] = ()
    peak_mib: Sequence[float] = ()

    @property
    def seconds(self) -> float:
        """The length of the run."""
        return self.requests / self.rate


def measure(system: System, run: Callable[[], Sample]) -> Sample:
    """Adds the servers' CPU time during `run` to its sample."""
    with cpu_seconds(system.pids()) as used:
        sample = run()
    each = [seconds / sample.requests * 1e6 for seconds in used]
    return replace(sample, cpu=sum(each), process_cpu=each)


def alternate(
    runs: int, systems: Sequence[Side], load: Callable[[Side], Sample], until_idle: bool = False
) -> list[Sample]:
    """Runs a load against the systems in turn, and returns the median of each.

    With `until_idle`, the samples have peak memory, and their CPU time includes the flushes that the load caused.
    """
    rounds = [[_run(system, load, until_idle) for system in systems] for _ in range(runs)]
    return [median(samples) for samples in zip(*rounds, strict=True)]


def _run(system: Side, load: Callable[[Side], Sample], until_idle: bool) -> Sample:
    def settled() -> Sample:
        sample = load(system)
        # Its background work must not take the cores from the next run.
        system.settle()
        return sample

    if until_idle:
        for pid in system.pids():
            Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK_RSS)
        sample = replace(measure(system, settled), peak_mib=peaks_mib(system))
    else:
        sample = settled()
    figures = f"{sample.rate:,.0f}/s for {sample.seconds:.1f} s, p50 {sample.p50:.2f} ms, {sample.cpu:.1f} µs CPU"
    print(f"    {system.name}: {figures}", flush=True)
    return sample


def peaks_mib(system: System) -> list[float]:
    """Each process's peak resident size since it was last reset."""
    return [proc.peak_rss_bytes(pid) / MIB for pid in system.pids()]


def median(samples: Sequence[Sample]) -> Sample:
    """The median of each figure, but the maximum of peaks."""
    return _combine(samples, statistics.median)


def mean(samples: Sequence[Sample]) -> Sample:
    """The same with means: for runs that are too short for the steps in which CPU time is counted."""
    return _combine(samples, statistics.mean)


def _combine(samples: Sequence[Sample], average: Callable[[Iterable[float]], float]) -> Sample:
    return Sample(
        rate=average(sample.rate for sample in samples),
        requests=average(sample.requests for sample in samples),
        p50=average(sample.p50 for sample in samples),
        p99=average(sample.p99 for sample in samples),
        longest=max(sample.longest for sample in samples),
        cpu=average(sample.cpu for sample in samples),
        process_cpu=[average(process) for process in zip(*(sample.process_cpu for sample in samples), strict=True)],
        peak_mib=[max(process) for process in zip(*(sample.peak_mib for sample in samples), strict=True)],
    )
