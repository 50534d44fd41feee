"""What a row is made of, and how both sides are run in turn."""

from collections.abc import Sequence
from dataclasses import dataclass

from . import meter

COLUMNS = ("work", "Polder", "peer", "ratio", "target", "verdict")
VERDICTS = {True: "reached", False: "**falls short**", None: ""}


@dataclass
class Result:
    """One line of the table. `reached` compares with the least that is wanted; `None` where there is none."""

    work: str
    ours: str
    beside: str
    ratio: str
    least: str
    reached: bool | None
    # Replaces the plain wording of `reached`.
    verdict: str = ""
    # The cells of its line in the table of CPU and memory, if it has one.
    usage: Sequence[str] = ()

    def cells(self) -> list[str]:
        """A cell for each of `COLUMNS`."""
        return [self.work, self.ours, self.beside, self.ratio, self.least, self.verdict or VERDICTS[self.reached]]


class Bench:
    """How often and how much."""

    def __init__(self, runs: int, scale: float, seconds: int, queue_elements: int, is_secure: bool) -> None:
        self.runs = runs
        self.scale = scale
        # Only the speed table uses these.
        self.seconds = max(1, round(seconds * scale))
        self.queue_elements = self.size(queue_elements)
        self.is_secure = is_secure

    def size(self, number):
        """A number of requests or keys, scaled."""
        return max(1000, int(number * self.scale))

    def alternate(self, ours, beside, body):
        """Runs both sides in turn; the medians of each."""
        return meter.alternate(self.runs, (ours, beside), body)


def rate(sample):
    """A sample as the table shows it."""
    return f"{sample.rate:,.0f}/s · p50 {sample.p50:.2f} · p99 {sample.p99:.2f} ms · {sample.cpu:.1f} µs CPU"


def rates(work, pair, least, cpu_most=None):
    """A row that compares rates, and CPU per request with a bound."""
    mine, theirs = pair
    ratio = mine.rate / theirs.rate
    reached = ratio >= least and (cpu_most is None or mine.cpu <= cpu_most)
    wanted = f"{least:g} ×" + (f", ≤ {cpu_most:g} µs CPU" if cpu_most else "")
    return Result(work, rate(mine), rate(theirs), f"{ratio:.2f} ×", wanted, reached)
