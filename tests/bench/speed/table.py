"""The rows of the speed table, and its sections of the page."""

from collections.abc import Callable, Iterator

from .. import chart, page
from ..results import Bench, Result
from . import failover, growth, move, queues, rates
from .rates import Strings
from .report import HEADINGS

# These share one Polder cluster, one Valkey and their keys, and run in this order.
SHARED: dict[str, Callable[[Strings], Iterator[Result]]] = {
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
SEPARATE: dict[str, Callable[[Bench], Iterator[Result]]] = {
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
# `leader-cpu` repeats figures of the second table.
PLAIN = page.Section("speed", [row for row in ROWS if row != "leader-cpu"], [*page.HEADINGS, HEADINGS[1]])
# Rates of separate runs cannot be compared, so the variants publish only their ratios to the peer.
SECURE = page.Section("speed, secure", list(chart.LABELS), [("work", "ratio")])
PGO = page.Section("speed, pgo", list(chart.LABELS), [("work", "ratio")])
