"""What metrics, history and tracing cost a request, and what a scrape costs in CPU time.

A request's cost is counted in instructions, by callgrind, because time varies by more than the bound.
"""

import http.server
import os
import re
import statistics
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.harness import proc
from e2e.harness.nodes import Nodes
from e2e.harness.resp import Connection, encode
from e2e.harness.scrapes import Scrape
from e2e.metrics import use_many_commands

from .generators import VALUE_BYTES
from .results import Bench, Result

KEYS = 4096
# Command, pipeline depth and requests of each measurement. Under callgrind each takes some seconds.
WORK = [("SET", 1, 2_000), ("SET", 16, 16_000), ("GET", 1, 12_000), ("GET", 16, 72_000)]
COST_MAX = 1.03
START_SECONDS = 300
SHARDS, SCRAPES, SCRAPE_MS_MAX = 1000, 50, 100


class CountedNode(Nodes):
    """One node under callgrind. Without replication the overhead weighs the most."""

    def __init__(self, settings: dict) -> None:
        super().__init__({"namespaces.cluster.shards": 1, "io_threads": 1, **settings}, nodes=1)
        self.dumps = 0

    def launcher(self, index: int) -> list[str]:
        """Fair scheduling keeps one thread from starving the others."""
        options = ["--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={self.data}/counts"]
        return ["valgrind", *options, *self.command]

    def spent(self) -> int:
        """The instructions of all threads since the previous call."""
        subprocess.run(["vgdb", f"--pid={self.pids()[0]}", "dump"], check=True, capture_output=True)
        self.dumps += 1
        dump = self.data / f"counts.{self.dumps}"
        totals = proc.wait_for("a dump", lambda: dump.exists() and re.search(r"\ntotals: (\d+)\n", dump.read_text()))
        return int(totals[1])

    def measure(self, command: str, depth: int, requests: int) -> float:
        """The cost per request. One connection waits for each batch, so that every run has the same batches."""
        value = "v" * VALUE_BYTES
        reply = b"+OK\r\n" if command == "SET" else b"$%d\r\n%s\r\n" % (VALUE_BYTES, value.encode())
        one = [encode(command, f"key:{key:012}", *[value] * (command == "SET")) for key in range(KEYS)]
        batches = [b"".join(one[at : at + depth]) for at in range(0, KEYS, depth)]
        with Connection(self.nodes[0].redis) as connection, connection.sock.makefile("rb") as replies:

            def run(count: int) -> None:
                for number in range(count // depth):
                    connection.send(batches[number % len(batches)])
                    if (got := replies.read(len(reply) * depth)) != reply * depth:
                        raise RuntimeError(f"{command} answers {got[:80]!r}")

            run(requests // 4)
            self.spent()
            run(requests)
            return self.spent() / (requests // depth * depth)


@contextmanager
def taking_turns() -> Iterator[None]:
    """Puts this thread and the processes that it starts on one core, where a thread that wakes preempts no other.

    The node then goes to sleep after every batch. Otherwise the client's speed decides how often it does, which changes
    the cost of a GET by a tenth.
    """
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.sched_setaffinity(0, cores)


def costs(bench: Bench, settings: dict) -> list[float]:
    """The median cost per request, for each row of `WORK`."""
    with taking_turns(), CountedNode(settings) as node:
        node.start(ready=False)
        node.wait_ready(START_SECONDS)
        with Connection(node.nodes[0].redis) as connection:
            connection.pipeline([("SET", f"key:{key:012}", "v" * VALUE_BYTES) for key in range(KEYS)])
        found = []
        for command, depth, requests in WORK:
            runs = [node.measure(command, depth, int(requests * bench.scale)) for _ in range(bench.runs)]
            print(f"    {command}, pipeline {depth}: {', '.join(f'{run:,.0f}' for run in runs)}", flush=True)
            found.append(statistics.median(runs))
        return found


def compared(what: str, ours: list[float], beside: list[float]) -> Iterator[Result]:
    """A result for each row of `WORK`."""
    for (command, depth, _), mine, theirs in zip(WORK, ours, beside, strict=True):
        figures = f"{mine:,.0f} instructions", f"{theirs:,.0f}", f"{mine / theirs:.3f} ×", f"≤ {COST_MAX} ×"
        reached = mine / theirs <= COST_MAX
        yield Result(f"{command}, pipeline {depth}, {what}", *figures, reached)


@contextmanager
def collector() -> Iterator[tuple[str, list[int]]]:
    """An OTLP receiver that discards its input: its URL, and the size of each export."""
    sizes = []

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            sizes.append(len(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", sizes
        finally:
            server.shutdown()


def scrape(bench: Bench) -> Result:
    """The CPU time of a scrape of a node that leads all shards, and whose request series are at their bound."""
    shards = int(SHARDS * bench.scale)
    with Nodes({"namespaces.cluster.shards": shards}, nodes=1) as system:
        system.start(ready=False)
        system.wait_ready(START_SECONDS)
        pid = system.pids()[0]
        use_many_commands(system.nodes[0])
        before = proc.cpu_seconds(pid)
        for _ in range(SCRAPES):
            system.get(0, "/metrics", timeout=60)
        ms = (proc.cpu_seconds(pid) - before) * 1000 / SCRAPES
        work = f"A scrape with {shards:,} shards and {len(Scrape(system, 0).samples):,} series"
    return Result(work, f"{ms:.1f} ms of CPU", "", "", f"≤ {SCRAPE_MS_MAX} ms", ms <= SCRAPE_MS_MAX)


def rows(bench: Bench) -> Iterator[Result]:
    """Metrics and history beside neither, tracing beside no tracing, and a scrape."""
    off = costs(bench, {"metrics.requests": "false", "metrics.history": "false"})
    default = costs(bench, {})
    yield from compared("metrics and history beside neither", default, off)
    with collector() as (url, exports):
        traced = costs(bench, {"telemetry.otlp_endpoint": url, "telemetry.sample_ratio": 0.01})
    if not exports:
        raise RuntimeError("the traced node exported nothing")
    yield from compared("1 % traced beside no tracing", traced, default)
    yield scrape(bench)
