"""The rows of the speed table, and the loop that measures and publishes them."""

import time
import traceback
from collections.abc import Callable, Collection
from functools import partial

from e2e.harness.cluster import BINARY

from .. import chart, page, sections
from . import failover, growth, move, queues, rates
from .deployments import valkey_program
from .options import Options
from .rates import Strings
from .report import HEADINGS, Row

# These share one Polder cluster, one Valkey and their keys, and run in this order.
SHARED: dict[str, Callable[[Strings], Row]] = {
    "set": Strings.set,
    "set-pipelined": Strings.set_pipelined,
    "leader-cpu": Strings.leader_cpu,
    "set-one-client": Strings.set_one_client,
    "set-follower": Strings.set_follower,
    "get": Strings.get,
    "get-follower": Strings.get_follower,
    "mixed": Strings.mixed,
    "get-loaded": Strings.get_loaded,
    "get-million": Strings.get_million,
}
# These start their own systems.
SEPARATE: dict[str, Callable[[Options], Row]] = {
    "set-durable": rates.durable_set,
    "set-sharded": rates.sharded_set,
    "set-many-shards": rates.many_shards_set,
    "etcd-put": rates.etcd_put,
    "failover": failover.row,
    "queue": queues.row,
    "move": move.row,
    "growth": growth.row,
}
ROWS = [*SHARED, *SEPARATE]
TERMINAL = page.Section("terminal", ROWS, HEADINGS)
# `leader-cpu` repeats figures of the second table.
PLAIN = page.Section("speed", [row for row in ROWS if row != "leader-cpu"], [*sections.HEADINGS, HEADINGS[1]])
# Rates of separate runs cannot be compared, so the variants publish only their ratios to the peer.
SECURE = page.Section("speed, secure", list(chart.LABELS), [("work", "ratio")])
PGO = page.Section("speed, pgo", list(chart.LABELS), [("work", "ratio")])


class Table:
    """One run of some rows. Each is published as soon as it is measured, and one that fails does not stop the others."""

    def __init__(self, options: Options, writes_page: bool) -> None:
        self.options, self.writes_page = options, writes_page
        plain = PGO if BINARY.parent.name == "pgo" else PLAIN
        self.section = SECURE if options.is_secure else plain
        self.entries: dict[str, page.Entry] = {}
        self.failed: list[str] = []
        peers = [
            sections.peer("Valkey", valkey_program("server"), "--version"),
            sections.peer("etcd", "etcd", "--version"),
        ]
        self.setup = f"{sections.setup(peers, options.runs)}; timed runs last {options.seconds} s."

    def run(self, names: Collection[str]) -> None:
        """Measures the named rows, and prints their table."""
        if shared := [name for name in SHARED if name in names]:
            with rates.strings(self.options) as strings:
                for name in shared:
                    self._measure(name, partial(SHARED[name], strings))
        for name, row in SEPARATE.items():
            if name in names:
                self._measure(name, partial(row, self.options))
        if self.entries:
            print(f"\n{page.render(TERMINAL, self.entries)}", flush=True)
            if self.writes_page:
                print(f"\nwritten to {page.PAGE}", flush=True)

    def _measure(self, name: str, row: Callable[[], Row]) -> None:
        print(f"── {name}", flush=True)
        began = time.monotonic()
        try:
            tables = row().tables()
        except Exception:  # noqa: BLE001 - it is reported, and fails the program after the other rows
            traceback.print_exc()
            self.failed.append(name)
            return
        print(f"  {'  |  '.join(tables[0][0])}  ({time.monotonic() - began:.0f} s)", flush=True)
        self.entries[name] = page.Entry(tables, self.setup)
        if self.writes_page:
            page.update(self.section, name, page.excerpt(self.section, HEADINGS, self.entries[name]))
            chart.FILE.write_text(chart.draw(page.published(PLAIN)), encoding="utf-8")
