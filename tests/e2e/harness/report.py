"""Named checks with a verdict, printed as they happen and handed to `cargo xtask test` as JSON at the end."""

import json
import os
import signal
import sys
import time
import traceback
from pathlib import Path

from .proc import STANDSTILL_SECONDS, TIME_SCALE, seconds_left

PARTS = Path(__file__).resolve().parents[1]


class Ended(BaseException):
    """The part was told to end, or its time is up: no case may take that for a failure of its own and let the next one begin."""


class Report:
    """The checks of one part."""

    def __init__(self, part):
        self.part = part
        self.passed = 0
        self.failures = []
        self.skips = []
        self.notes = []
        self.began = time.monotonic()

    def check(self, name, holds, detail=""):
        """Records whether `name` holds and goes on either way."""
        if holds:
            self.passed += 1
            print(f"  ok    {name}", flush=True)
        else:
            self.failures.append(f"{name}: {detail}" if detail else name)
            print(f"  FAIL  {name}  {detail}", flush=True)
        return holds

    def equal(self, name, got, wanted):
        """Records whether two values are equal."""
        return self.check(name, got == wanted, f"got {_short(got)}, wanted {_short(wanted)}")

    def within(self, name, seconds, bound, standstill=STANDSTILL_SECONDS):
        """Records whether something took at most `bound` seconds, widened by `TIME_SCALE`, and by how long a shared machine may stand
        still: a median of many times needs no such allowance. What exceeds the bound as it stands is printed either way."""
        if seconds > bound:
            self.note(f"{name}: ABOVE THE BOUND, {seconds:.2f} s where {bound} s is promised")
        widened = bound * TIME_SCALE + standstill
        return self.check(f"{name} within {widened:.3g} s", seconds <= widened, f"{seconds:.2f} s")

    def becomes(self, name, value, wanted, seconds=10.0):
        """Records whether `value()` is what is wanted within so many seconds, widened by `TIME_SCALE`: for what is true only a moment
        later."""
        end = time.monotonic() + seconds * TIME_SCALE
        while True:
            over = time.monotonic() > end
            got = value()
            if got == wanted or over:
                return self.equal(name, got, wanted)
            time.sleep(0.05)

    def count(self, passed, name=""):
        """Adds checks that another runner did."""
        self.passed += passed
        if name:
            print(f"  ok    {name} ({passed})", flush=True)

    def skip(self, name, reason):
        """Says loudly that something did not run."""
        self.skips.append(f"{name}: {reason}")
        print(f"  SKIP  {name}: {reason}", flush=True)

    def note(self, text):
        """A figure worth keeping in the summary."""
        self.notes.append(text)
        print(f"        {text}", flush=True)

    def run(self, name, body, *args):
        """Runs one case; an exception is a failure of that case only."""
        try:
            return body(*args)
        except Exception as error:  # noqa: BLE001 - a case may fail in any way; the others still run
            traceback.print_exc(limit=6)
            self.check(name, False, f"{type(error).__name__}: {error}")
            return None

    def finish(self):
        """Prints the summary, writes it where `E2E_RESULT` says, and returns the exit code."""
        seconds = time.monotonic() - self.began
        line = f"{self.part}: {self.passed} passed, {len(self.failures)} failed, {len(self.skips)} skipped in {seconds:.1f} s"
        print(line, flush=True)
        path = os.environ.get("E2E_RESULT")
        if path:
            result = {
                "passed": self.passed,
                "failed": len(self.failures),
                "failures": self.failures,
                "skipped": self.skips,
                "notes": self.notes,
            }
            with open(path, "w", encoding="utf-8") as out:
                json.dump(result, out)
        return 1 if self.failures or not (self.passed or self.skips) else 0


def _short(value):
    text = repr(value)
    return text if len(text) <= 160 else text[:157] + "..."


def _end(how, frame):
    """What hangs is named: the last of the parts' own lines that the main thread was in."""
    signal.alarm(0)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    own = [at for at in traceback.extract_stack(frame) if Path(at.filename).parent == PARTS]
    where = f"{Path(own[-1].filename).name}:{own[-1].lineno}, in {own[-1].name}" if own else "no line of its own"
    raise Ended(f"{'its time was up' if how == signal.SIGALRM else 'it was told to end'} at {where}")


def main(part, body):
    """Runs `body(report)` and exits with the verdict."""
    # Both unwind as an error does, so that no cluster is left behind, and keep what was found until then.
    signal.signal(signal.SIGTERM, _end)
    signal.signal(signal.SIGALRM, _end)
    signal.alarm(round(seconds_left(0)))
    report = Report(part)
    if TIME_SCALE != 1:
        print(f"  bounds and waits are {TIME_SCALE:g} times as long as on a quiet machine", flush=True)
    try:
        body(report)
    except (Exception, Ended) as error:  # noqa: BLE001 - reported as the part's failure
        traceback.print_exc()
        report.check("the part ran to its end", False, f"{type(error).__name__}: {error}")
    sys.exit(report.finish())
