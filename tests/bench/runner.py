"""The loop that measures rows, prints them and publishes them."""

import time
import traceback
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from . import page, rows, sections
from .results import Bench, Result
from .speed import rates, table
from .speed.report import HEADINGS


class Runner:
    """One run of some rows. Each is published as soon as it is measured, and one that fails does not stop the others."""

    def __init__(self, bench: Bench, writes_page: bool) -> None:
        self.bench, self.writes_page = bench, writes_page
        self.entries: dict[str, page.Entry] = {}
        self.failed: list[str] = []

    def run(self, names: Sequence[str]) -> list[str]:
        """Measures the named rows, and prints their table. Returns those that failed."""
        if shared := [name for name in table.SHARED if name in names]:
            with rates.strings(self.bench) as strings:
                for name in shared:
                    self._measure(name, partial(table.SHARED[name], strings))
        separate = table.SEPARATE | rows.ROWS
        for name in dict.fromkeys(names):
            if name in separate:
                self._measure(name, partial(separate[name], self.bench))
        if self.entries:
            has_usage = any(entry.tables[1] for entry in self.entries.values())
            terminal = page.Section("terminal", list(self.entries), HEADINGS if has_usage else HEADINGS[:1])
            print(f"\n{page.render(terminal, self.entries)}", flush=True)
        return self.failed

    def _measure(self, name: str, row: Callable[[], Iterable[Result]]) -> None:
        print(f"── {name}", flush=True)
        began, results = time.monotonic(), []
        try:
            for result in row():
                print(f"  {'  |  '.join(result.cells())}  ({time.monotonic() - began:.0f} s)", flush=True)
                results.append(result)
        except Exception:  # noqa: BLE001 - it is reported, and fails the program after the other rows
            traceback.print_exc()
            self.failed.append(name)
            return
        self.entries[name] = sections.entry(name, results, self.bench)
        if self.writes_page:
            sections.publish(name, self.entries[name], self.bench)
