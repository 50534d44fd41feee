"""What a row is made of, and how both sides are run in turn."""

from dataclasses import dataclass, field

from . import generators


@dataclass
class Result:
    """One line of the table. `reached` compares with the least that is wanted; `None` where there is none."""

    work: str
    ours: str
    beside: str
    ratio: str
    least: str
    reached: bool | None
    details: list[str] = field(default_factory=list)


class Bench:
    """How often and how much."""

    def __init__(self, runs, scale=1.0):
        self.runs = runs
        self.scale = scale

    def size(self, number):
        """A number of requests or keys, scaled."""
        return max(1000, int(number * self.scale))

    def alternate(self, ours, beside, body):
        """Runs both sides in turn; the medians of each."""
        mine, theirs = [], []
        for run in range(self.runs):
            for system, samples in ((ours, mine), (beside, theirs)):
                samples.append(body(system))
                # What it has left to do must not take the cores from the other side.
                system.settle()
                s = samples[-1]
                print(f"    {run + 1} {system.name}: {s.rate:.0f}/s, p50 {s.p50:.2f} ms, {s.cpu:.1f} µs CPU", flush=True)
        return generators.median(mine), generators.median(theirs)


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
