"""Targets, verdicts and the cells of the speed table."""

from collections.abc import Sequence
from dataclasses import dataclass

from ..meter import Sample
from ..results import COLUMNS, VERDICTS, Result

# Runs of the same build differ by more than this, so a smaller miss counts as reached.
TOLERANCE = 0.10
HEADINGS = [
    COLUMNS,
    ("Polder: CPU per operation, µs", "Polder: peak MiB", "peer: CPU per operation, µs", "peer: peak MiB"),
]


@dataclass(frozen=True)
class Target:
    """A measured value and its bound: a minimum, or with `is_maximum` a maximum."""

    value: float
    bound: float
    is_maximum: bool = False
    unit: str = "×"
    tolerance: float = TOLERANCE

    @property
    def miss(self) -> float:
        """The share of the bound by which the value misses it; not positive if it is met."""
        return (self.value - self.bound if self.is_maximum else self.bound - self.value) / self.bound

    def __str__(self) -> str:
        return f"{'≤' if self.is_maximum else '≥'} {self.bound:,g} {self.unit}"


def verdict(targets: Sequence[Target]) -> str:
    """The verdict on a row, which needs all of its targets."""
    if any(target.miss > target.tolerance for target in targets):
        return VERDICTS[False]
    return VERDICTS[True] + (f", within {TOLERANCE * 100:.0f} %" if any(target.miss > 0 for target in targets) else "")


def judged(
    work: str,
    ours: Sequence[str],
    theirs: Sequence[str],
    targets: Sequence[Target],
    our_runs: Sequence[Sample] = (),
    their_runs: Sequence[Sample] = (),
) -> Result:
    """The result of a row with these targets. Where it has several workloads, each list has an item for each."""
    ratios = [f"{target.value:.2f} ×" for target in targets if target.unit == "×"]
    mine, other, ratio, least = ("; ".join(map(str, items)) for items in (ours, theirs, ratios, targets))
    usage = [*_usage(our_runs), *_usage(their_runs)] if our_runs else []
    said = verdict(targets)
    return Result(work, mine, other, ratio, least, said != VERDICTS[False], said, usage)


def _usage(runs: Sequence[Sample]) -> list[str]:
    cpu = "; ".join(" / ".join(f"{us:.1f}" for us in run.process_cpu) for run in runs)
    memory = "; ".join(" / ".join(f"{mib:,.0f}" for mib in run.peak_mib) for run in runs)
    return [cpu, memory]


def rate_row(work: str, *comparisons: tuple[Sequence[Sample], float]) -> Result:
    """A row that compares throughput. Each comparison is the runs of Polder and its peer, and the minimum ratio."""
    ours, theirs = ([pair[side] for pair, _ in comparisons] for side in (0, 1))
    targets = [Target(mine.rate / other.rate, minimum) for (mine, other), minimum in comparisons]
    return judged(work, list(map(_rate, ours)), list(map(_rate, theirs)), targets, ours, theirs)


def _rate(run: Sample) -> str:
    return f"{run.rate:,.0f}/s · p50 {run.p50:.2f} · p99 {run.p99:.2f} ms"
