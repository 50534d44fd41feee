"""What it takes to make a replica of a gibibyte anew on another node, and what clients notice of it."""

import json
import os
import socket
import statistics
import threading
import time

from e2e.harness.resp import Connection

from . import generators

VALUE_BYTES = 4096
KEYS = (1 << 30) // VALUE_BYTES
NODES = 4
# What is measured is the copy, not its limit.
UNLIMITED = {"POLDER_PLACEMENT_BANDWIDTH": "4GiB"}
# Clients of the light load, and the pause of each between two requests.
CLIENTS = 2
PAUSE_SECONDS = 0.004
MOVE_SECONDS = 600
BLOCK_BYTES = 1 << 20


class Light:
    """A few clients that write and read a key in turn, now and then, and note how long each request took, in ms."""

    def __init__(self, port, tls=None):
        self.port = port
        self.tls = tls
        self.stopping = threading.Event()
        self.times = []
        self.threads = [threading.Thread(target=self._run, args=(number,)) for number in range(CLIENTS)]

    def _run(self, number):
        with Connection(self.port, tls=self.tls) as connection:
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
