"""Large values: the rate of writing them, and how soon their space comes back."""

import os
import time
from collections.abc import Iterator

from e2e.harness import proc
from e2e.harness.nodes import Nodes
from e2e.harness.resp import Connection

from . import generators
from .cpu import quiet
from .results import Bench, Result, rates
from .systems import Polder
from .valkey import Valkey

VALUE_BYTES = 100_000
KEYS = 2_000
WRITES = 20_000
CLIENTS = 16
SMALL_KEYS = 200_000
LARGE_KEYS = 2_000
LARGE_BYTES = 300_000
EXPIRY_SECONDS = 30
IDLE_SECONDS = 120
SPACE_RATIO_MAX = 1.3


def writes(bench: Bench) -> Iterator[Result]:
    """Three nodes beside one Valkey with `appendfsync always`."""
    # Printable, because it is an argument of redis-benchmark. LZ4 finds nothing in it.
    words = ("SET", "key:__rand_int__", os.urandom(VALUE_BYTES // 2).hex())
    with Polder() as ours, Valkey() as peer:
        pair = bench.alternate(
            ours, peer, lambda system: generators.redis_benchmark(system, words, CLIENTS, bench.size(WRITES), keys=KEYS)
        )
    yield rates(f"SET of 100 kB, {CLIENTS} clients", pair, 0.4)


def table_bytes(system: Nodes) -> int:
    return proc.disk_bytes(system.data_of(0) / "engine")


def reclaim(_: Bench) -> Iterator[Result]:
    """The engine's size after two idle minutes, beside its size before the large values were written."""
    for how, options in (("deleted", ()), ("expired", ("EX", EXPIRY_SECONDS))):
        with Nodes({}, nodes=1).start() as system:
            generators.fill(system.nodes[0].redis, "redis-fill", SMALL_KEYS)
            # A stop flushes the memtable.
            system.stop()
            live = table_bytes(system.start())
            names = [f"key:{number * SMALL_KEYS // LARGE_KEYS:012}+" for number in range(LARGE_KEYS)]
            with Connection(system.nodes[0].redis) as client:
                for name in names:
                    client.call("SET", name, os.urandom(LARGE_BYTES), *options)
                quiet(system.pids)
                if options:
                    proc.wait_for("the expiry", lambda: client.call("DBSIZE") == SMALL_KEYS, 2 * EXPIRY_SECONDS)
                else:
                    client.call("DEL", *names)
            began = time.monotonic()
            while table_bytes(system) > SPACE_RATIO_MAX * live and time.monotonic() - began < IDLE_SECONDS:
                time.sleep(1)
            left, took = table_bytes(system), time.monotonic() - began
        work = f"Disk after 600 MB of large values are {how}, beside the live data"
        cells = f"{left / 1e6:.0f} MB after {took:.0f} s", f"{live / 1e6:.0f} MB", f"{left / live:.1f} ×"
        yield Result(work, *cells, f"≤ {SPACE_RATIO_MAX} ×", left <= SPACE_RATIO_MAX * live)
