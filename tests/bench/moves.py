"""What it takes to make a replica of a gibibyte anew on another node, and what clients notice of it."""

import json
import os
import socket
import statistics
import subprocess
import threading
import time

from e2e.harness import proc
from e2e.harness.cluster import BINARY
from e2e.harness.resp import Connection

from . import generators
from .results import Result
from .systems import Polder

VALUE_BYTES = 4096
KEYS = (1 << 30) // VALUE_BYTES
NODES = 4
# What is measured is the copy, not its limit.
UNLIMITED = {"POLDER_PLACEMENT_BANDWIDTH": "4GiB"}
# Clients of the light load, and the pause of each between two requests.
CLIENTS = 2
PAUSE_SECONDS = 0.004
BEFORE_SECONDS = 8
MOVE_SECONDS = 600
BLOCK_BYTES = 1 << 20
# Of what the disk behind a connection takes, and how many times the p99 of before.
SHARE_LEAST = 0.6
P99_MOST = 2


class Light:
    """A few clients that write and read a key in turn, now and then, and note how long each request took, in ms."""

    def __init__(self, port):
        self.port = port
        self.stopping = threading.Event()
        self.times = []
        self.threads = [threading.Thread(target=self._run, args=(number,)) for number in range(CLIENTS)]

    def _run(self, number):
        with Connection(self.port) as connection:
            while not self.stopping.wait(PAUSE_SECONDS):
                for words in (("SET", f"light:{number}", "x" * generators.VALUE_BYTES), ("GET", f"light:{number}")):
                    began = time.perf_counter()
                    connection.call(*words)
                    self.times.append((time.perf_counter() - began) * 1e3)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def p99(self):
        """Of the requests since the last call."""
        times, self.times = self.times, []
        return statistics.quantiles(times, n=100)[98]


def copy_rate(folder, size):
    """Bytes per second that come over a connection on loopback into a file, the last ones synced."""
    block = os.urandom(BLOCK_BYTES)
    path = folder / "copy"
    with socket.create_server(("127.0.0.1", 0)) as server:

        def send():
            with socket.create_connection(server.getsockname()) as sender:
                for _ in range(size // BLOCK_BYTES):
                    sender.sendall(block)

        thread = threading.Thread(target=send)
        began = time.monotonic()
        thread.start()
        connection, _ = server.accept()
        with connection, open(path, "wb") as file:
            while received := connection.recv(BLOCK_BYTES):
                file.write(received)
            file.flush()
            os.fsync(file.fileno())
        took = time.monotonic() - began
        thread.join()
    path.unlink()
    return size / took


def order(system, *words):
    """`polder cluster …`, asked of the first node."""
    http = f"127.0.0.1:{system.cluster.nodes[0].http}"
    subprocess.run([str(BINARY), "cluster", *words, "--http", http], check=True, stdout=subprocess.DEVNULL, timeout=30)


def placed(system):
    """The replicas of the co-located shard, once they are in their place; `None` until then."""
    shard = system.cluster.shards("default")[0]
    code, body = system.cluster.get(0, "/cluster/plan")
    moving = json.loads(body)["moving"] if code == 200 else {str(shard["id"]): []}
    return None if str(shard["id"]) in moving else shard["replicas"]


def rested(system):
    """Whether nothing moves, and nothing is to."""
    code, body = system.cluster.get(0, "/cluster/plan")
    plan = json.loads(body) if code == 200 else None
    return plan is not None and not plan["moving"] and not plan["next"]


def move(system, size):
    """Drains a node that follows the shard: bytes per second of the move, the p99 before and meanwhile, and that of a plain copy."""
    copied = copy_rate(system.cluster.data, size)
    system.settle()
    shard = system.cluster.shards("default")[0]
    victim = next(node for node in reversed(shard["replicas"]) if node != shard["leader"])
    with Light(system.port) as light:
        time.sleep(BEFORE_SECONDS)
        before = light.p99()
        began = time.monotonic()
        order(system, "drain", str(victim))
        proc.wait_for("the replica to be elsewhere", lambda: victim not in (placed(system) or [victim]), MOVE_SECONDS)
        took = time.monotonic() - began
        meanwhile = light.p99()
    proc.wait_for("the node to be drained", lambda: rested(system), MOVE_SECONDS, every=0.5)
    order(system, "keep", str(victim))
    time.sleep(2)
    proc.wait_for("everything to be even", lambda: rested(system), MOVE_SECONDS, every=0.5)
    print(f"    {size / took / 1e6:.0f} MB/s, p99 {before:.1f} → {meanwhile:.1f} ms; copy {copied / 1e6:.0f} MB/s", flush=True)
    return size / took, before, meanwhile, copied


def rows(bench):
    """One shard, so that nothing else is measured than a replica on its way."""
    keys = bench.size(KEYS)
    size = keys * VALUE_BYTES
    with Polder(nodes=NODES, environment=UNLIMITED) as system:
        generators.fill(system.port, "redis-fill", keys, VALUE_BYTES)
        system.settle()
        runs = [move(system, size) for _ in range(bench.runs)]
    moved, before, meanwhile, copied = map(statistics.median, zip(*runs, strict=True))
    share, factor = moved / copied, meanwhile / before
    yield Result(
        f"Move a replica of {size / (1 << 30):.2g} GiB to another node, under light load",
        f"{moved / 1e6:.0f} MB/s, clients' p99 {before:.1f} → {meanwhile:.1f} ms",
        f"copy over loopback, synced: {copied / 1e6:.0f} MB/s",
        f"{share:.2f} ×, {factor:.1f} × the p99",
        f"{SHARE_LEAST} ×, ≤ {P99_MOST} × the p99",
        share >= SHARE_LEAST and factor <= P99_MOST,
    )
