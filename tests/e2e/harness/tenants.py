"""The clients of a noisy and of a quiet tenant."""

import multiprocessing
import selectors
import socket
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Self

from .nodes import Nodes
from .resp import Connection, ReplyError, ask, encode

PASSWORD = "secret"
VALUE = "v" * 128
ENDLESS = "while true do end"


def polder(system: Nodes, *words: str) -> str:
    """The output of an admin command that has to succeed."""
    code, said = system.admin(0, *words)
    if code != 0:
        raise RuntimeError(f"polder {words}: {said}")
    return said


def add_user(system: Nodes, name: str, namespace: str = "default") -> None:
    """Creates a user through every node, so that each knows it on return."""
    for node in system.nodes:
        ask(node.redis, "ACL", "SETUSER", name, "on", f">{PASSWORD}", "~*", "&*", "+@all", f"home={namespace}")


def log_in(system: Nodes, index: int, user: str) -> Connection:
    """A connection of a user. Indexes wrap around."""
    connection = Connection(system.nodes[index % len(system.nodes)].redis)
    connection.call("AUTH", user, PASSWORD)
    return connection


def counting_script(steps: int) -> tuple:
    """A script that only takes time."""
    return "EVAL", f"local n = 0 for i = 1, {steps} do n = n + i end return 1", 0


@dataclass(frozen=True)
class Offer:
    """Commands whose replies are one line each. Connection `n` repeats command `n`, with up to `depth` unanswered.

    `rate` is in requests per second for all connections. Without it, the offer is unlimited.
    """

    commands: list[tuple]
    depth: int = 1
    rate: float | None = None


class Stream:
    """One connection of a flood."""

    def __init__(self, connection: Connection, command: tuple) -> None:
        self.sock, self.request = connection.sock, encode(*command)
        self.sock.setblocking(False)
        # A reset discards what the server has not read yet.
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.unsent, self.partial, self.sent, self.answered = memoryview(b""), b"", 0, 0

    def send(self, total: int) -> None:
        """Sends as much as the socket takes, until `total` requests have been sent."""
        if not self.unsent and total > self.sent:
            self.unsent, self.sent = memoryview(self.request * (total - self.sent)), total
        if self.unsent:
            try:
                self.unsent = self.unsent[self.sock.send(self.unsent) :]
            except BlockingIOError:
                return

    def receive(self) -> tuple[int, int]:
        """The numbers of successes and of errors that have arrived."""
        if not (data := self.sock.recv(1 << 18)):
            raise ConnectionError("the server closed a connection")
        lines, end, self.partial = (self.partial + data).rpartition(b"\n")
        replies, errors = lines.count(b"\n") + len(end), lines.count(b"\n-") + lines.startswith(b"-")
        self.answered += replies
        return replies - errors, errors


def _flood(ports: list[int], user: str, offer: Offer, counts, began) -> None:
    selector, streams = selectors.DefaultSelector(), []
    for number, command in enumerate(offer.commands):
        connection = Connection(ports[number % len(ports)])
        connection.call("AUTH", user, PASSWORD)
        streams.append(Stream(connection, command))
        selector.register(connection.sock, selectors.EVENT_READ, streams[-1])
    began.set()
    start = time.monotonic()
    while True:
        due = (time.monotonic() - start) * offer.rate / len(streams) if offer.rate else float("inf")
        for stream in streams:
            stream.send(int(min(due, stream.answered + offer.depth)))
        # Working in rounds leaves the cores to the servers.
        time.sleep(0.002)
        for key, _ in selector.select(0):
            served, failed = key.data.receive()
            counts[0] += served
            counts[1] += failed


class Flood:
    """Sends an offer through all nodes, from a process of its own, and ignores refusals."""

    def __init__(self, system: Nodes, user: str, offer: Offer) -> None:
        context = multiprocessing.get_context("spawn")
        self.counts, self.began = context.RawArray("q", 2), context.Event()
        ports = [node.redis for node in system.nodes]
        self.process = context.Process(target=_flood, args=(ports, user, offer, self.counts, self.began), daemon=True)

    def __enter__(self) -> Self:
        self.process.start()
        while self.process.is_alive() and not self.began.wait(0.1):
            pass
        return self

    def __exit__(self, *_: object) -> None:
        was_alive = self.process.is_alive()
        self.process.kill()
        self.process.join()
        if not was_alive:
            raise RuntimeError("the flood ended early")

    def rates(self, seconds: float) -> tuple[float, float]:
        """Waits, and returns the successes and the errors per second meanwhile."""
        (served, failed), start = self.counts, time.monotonic()
        time.sleep(seconds)
        elapsed = time.monotonic() - start
        return (self.counts[0] - served) / elapsed, (self.counts[1] - failed) / elapsed


@dataclass(frozen=True)
class Request:
    """One request of the quiet tenant, with times of `time.monotonic`."""

    sent: float
    answered: float
    is_write: bool
    succeeded: bool


class Quiet:
    """Connections to all nodes that alternate SET and GET on a schedule.

    A request that is due while its connection waits is left out, so a stall lowers the rate.
    """

    CONNECTIONS, PERIOD = 6, 0.02

    def __init__(self, system: Nodes, user: str) -> None:
        self.system, self.user = system, user
        self.requests: list[Request] = []
        self.stop, self.pool = threading.Event(), ThreadPoolExecutor(self.CONNECTIONS)

    def __enter__(self) -> Self:
        self.clients = [self.pool.submit(self._run, number) for number in range(self.CONNECTIONS)]
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.pool.shutdown()
        for client in self.clients:
            client.result()

    def _run(self, number: int) -> None:
        phase, key, is_write = self.PERIOD * number / self.CONNECTIONS, f"quiet:{number}", number % 2 == 0
        with log_in(self.system, number, self.user) as connection:
            while not self.stop.wait((phase - time.monotonic()) % self.PERIOD):
                sent = time.monotonic()
                (reply,) = connection.pipeline([("SET", key, VALUE) if is_write else ("GET", key)])
                self.requests.append(Request(sent, time.monotonic(), is_write, not isinstance(reply, ReplyError)))
                is_write = not is_write
