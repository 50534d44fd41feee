"""Targets, verdicts and the cells of the speed table."""

from collections.abc import Sequence
from dataclasses import dataclass

from ..page import Lines
from .meter import Run

# Runs of the same build differ by more than this, so a smaller miss counts as reached.
TOLERANCE = 0.10
HEADINGS = [
    ("work", "Polder", "peer", "ratio", "target", "verdict"),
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
        return "**falls short**"
    return "reached" if all(target.miss <= 0 for target in targets) else f"reached, within {TOLERANCE * 100:.0f} %"


@dataclass(frozen=True)
class Row:
    """A measured row. Where it has several workloads, each list has an item for each."""

    work: str
    ours: list[str]
    theirs: list[str]
    targets: list[Target]
    our_runs: list[Run]
    their_runs: list[Run]

    def tables(self) -> list[Lines]:
        """Its line in each of the tables of `HEADINGS`."""
        ratios = [f"{target.value:.2f} ×" for target in self.targets if target.unit == "×"]
        cells = ["; ".join(map(str, items)) for items in (self.ours, self.theirs, ratios, self.targets)]
        usage = [[*_usage(self.our_runs), *_usage(self.their_runs)]] if self.our_runs else []
        return [[[self.work, *cells, verdict(self.targets)]], usage]


def _usage(runs: list[Run]) -> list[str]:
    cpu = "; ".join(" / ".join(f"{us:.1f}" for us in run.cpu_us) for run in runs)
    memory = "; ".join(" / ".join(f"{mib:,.0f}" for mib in run.peak_mib) for run in runs)
    return [cpu, memory]


def rate_row(work: str, *comparisons: tuple[tuple[Run, Run], float]) -> Row:
    """A row that compares throughput. Each comparison is the runs of Polder and its peer, and the minimum ratio."""
    ours, theirs = ([pair[side] for pair, _ in comparisons] for side in (0, 1))
    targets = [Target(mine.rate / other.rate, minimum) for (mine, other), minimum in comparisons]
    return Row(work, list(map(_rate, ours)), list(map(_rate, theirs)), targets, ours, theirs)


def _rate(run: Run) -> str:
    return f"{run.rate:,.0f}/s · p50 {run.p50_ms:.2f} · p99 {run.p99_ms:.2f} ms"
