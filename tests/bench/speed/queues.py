"""The queue row: millions of elements are pushed into nine queues, and then consumed.

The commands are those of tests/e2e/queues.py: lists, streams with a group, and scripts that keep jobs as BullMQ does.
No faults are injected, and the clients only search the replies for elements, to leave the cores to the servers.
"""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from e2e.harness.client import SAFE, UNKNOWN
from e2e.harness.resp import ReplyError, encode
from e2e.harness.slots import tag_for
from e2e.queues import BATCH, END, QUEUES, RETRY_SECONDS, TAKE

from ..endpoint import System
from ..meter import Sample, alternate
from ..results import Bench, Result
from ..systems import Polder
from ..valkey import Valkey
from .bulk import Pipeline
from .report import Target, judged

TIME_RATIO_MAX = 2
STALL_MS_MAX = 250
# A shard that serves no request for this long fails the row.
GIVE_UP_SECONDS = 120
# No job's lock expires during a run.
LOCK_MS = 3_600_000
# An element is `e` and its number, as a bulk string.
ELEMENT = b"$9\r\ne%08d\r\n"
ELEMENT_NUMBER = re.compile(rb"\ne(\d{8})\r")
STREAM_ID = re.compile(rb"\$\d+\r\n\d+-\d+\r\n")


def command(words: tuple[str | int, ...], encoded: list[bytes]) -> bytes:
    """A command whose last arguments are already encoded."""
    return b"*%d\r\n%s%s" % (len(words) + len(encoded), encode(*words).split(b"\r\n", 1)[1], b"".join(encoded))


class Queue:
    """The client of one queue. It follows redirects, repeats refused batches, and records its slowest batch."""

    def __init__(self, endpoint: System, port: int, tag: str, size: int) -> None:
        self.tls, self.size = endpoint.tls, size
        self.key = f"{{{tag}}}:{type(self).__name__}"
        self.connection = Pipeline(port, timeout=GIVE_UP_SECONDS, tls=self.tls)
        self.stall_seconds = 0.0

    def send(self, commands: bytes) -> bytes:
        """The replies to a batch of commands."""
        began = time.monotonic()
        while True:
            try:
                replies = self.connection.exchange(commands)
            except ReplyError as error:
                if error.code not in {*SAFE, UNKNOWN, "MOVED"} or time.monotonic() - began > GIVE_UP_SECONDS:
                    raise
                if error.code == "MOVED":
                    self.connection.close()
                    port = int(error.text.rsplit(":", 1)[1])
                    self.connection = Pipeline(port, timeout=GIVE_UP_SECONDS, tls=self.tls)
                time.sleep(RETRY_SECONDS)
            else:
                self.stall_seconds = max(self.stall_seconds, time.monotonic() - began)
                return replies

    def produce(self) -> None:
        """Pushes all elements."""
        for first in range(0, self.size, BATCH):
            self.push([ELEMENT % number for number in range(first, min(first + BATCH, self.size))])

    def consume(self) -> None:
        """Takes and acknowledges elements until the queue is empty; fails unless each one was delivered."""
        delivered = bytearray(self.size)
        while numbers := ELEMENT_NUMBER.findall(replies := self.take()):
            for number in numbers:
                delivered[int(number)] = 1
            self.acknowledge(replies, numbers)
        if missing := delivered.count(0):
            raise RuntimeError(f"{missing} of {self.size} elements of {self.key} were not delivered")

    def push(self, elements: list[bytes]) -> None:
        """Adds encoded elements."""
        raise NotImplementedError

    def take(self) -> bytes:
        """Replies that hold the next batch of elements."""
        raise NotImplementedError

    def acknowledge(self, replies: bytes, numbers: list[bytes]) -> None:
        """Completes the elements with these numbers, which `take` returned in these replies."""
        raise NotImplementedError


class List(Queue):
    """The consumer moves elements to a list of its own, and trims that when they are done."""

    def push(self, elements: list[bytes]) -> None:
        self.send(command(("RPUSH", self.key), elements))

    def take(self) -> bytes:
        self.send(encode("LMOVE", self.key, f"{self.key}:taken", "LEFT", "RIGHT") * BATCH)
        return self.send(encode("LRANGE", f"{self.key}:taken", 0, -1))

    def acknowledge(self, replies: bytes, numbers: list[bytes]) -> None:
        self.send(encode("LTRIM", f"{self.key}:taken", len(numbers), -1))


class Stream(Queue):
    """A stream with a consumer group."""

    def produce(self) -> None:
        self.send(encode("XGROUP", "CREATE", self.key, "g", "0", "MKSTREAM"))
        super().produce()

    def push(self, elements: list[bytes]) -> None:
        head = command(("XADD", self.key, "*", "id"), [b""])
        self.send(head + head.join(elements))

    def take(self) -> bytes:
        read = ("XREADGROUP", "GROUP", "g", "c", "COUNT", BATCH, "STREAMS", self.key)
        # Pending entries come first: a repeated read may have left some.
        pending = self.send(encode(*read, "0"))
        return pending if STREAM_ID.search(pending) else self.send(encode(*read, ">"))

    def acknowledge(self, replies: bytes, numbers: list[bytes]) -> None:
        self.send(command(("XACK", self.key, "g"), STREAM_ID.findall(replies)))


class Jobs(Queue):
    """Scripts keep waiting jobs in a list, and active ones in a sorted set."""

    def push(self, elements: list[bytes]) -> None:
        self.send(command(("EVAL", "return redis.call('LPUSH', KEYS[1], unpack(ARGV))", 1, self.key), elements))

    def take(self) -> bytes:
        return self.send(encode("EVAL", TAKE, 2, self.key, f"{self.key}:active", BATCH, LOCK_MS))

    def acknowledge(self, replies: bytes, numbers: list[bytes]) -> None:
        keys = (f"{self.key}:active", f"{self.key}:done")
        self.send(command(("EVAL", END, 2, *keys), [ELEMENT % int(number) for number in numbers]))


def run(endpoint: System, elements: int) -> Sample:
    """Fills and empties one queue of each kind on each of three shards, which have different leaders."""
    tags = {leader[1]: tag_for(first, last) for first, last, leader, *_ in endpoint.call("CLUSTER", "SLOTS")}
    if len(tags) != QUEUES:
        raise RuntimeError(f"{endpoint.name} has leaders on {len(tags)} nodes instead of {QUEUES}")
    places = [(kind, port, tag) for kind in (List, Stream, Jobs) for port, tag in tags.items()]
    sizes = [len(range(index, elements, len(places))) for index in range(len(places))]
    queues = [kind(endpoint, port, tag, size) for (kind, port, tag), size in zip(places, sizes, strict=True)]
    began = time.monotonic()
    try:
        with ThreadPoolExecutor(len(queues)) as pool:
            list(pool.map(lambda queue: queue.produce(), queues))
            list(pool.map(lambda queue: queue.consume(), queues))
    finally:
        for queue in queues:
            queue.connection.close()
    stall_ms = max(queue.stall_seconds for queue in queues) * 1e3
    return Sample(elements / (time.monotonic() - began), elements, longest=stall_ms)


def row(bench: Bench) -> Iterator[Result]:
    """Measured once, on fresh clusters."""
    elements = bench.queue_elements
    with Polder(bench.is_secure) as polder:
        [ours] = alternate(1, [polder.sharded_endpoint()], lambda at: run(at, elements), until_idle=True)
    with Valkey(bench.is_secure, is_sharded=True) as valkey:
        [theirs] = alternate(1, [valkey], lambda at: run(at, elements), until_idle=True)
    mine, other = ([f"{side.seconds:.1f} s", f"longest stall {side.longest:,.0f} ms"] for side in (ours, theirs))
    targets = [
        Target(ours.seconds / theirs.seconds, TIME_RATIO_MAX, is_maximum=True),
        Target(ours.longest, STALL_MS_MAX, is_maximum=True, unit="ms"),
    ]
    yield judged(f"Time for {elements:,} queue elements, beside Valkey Cluster", mine, other, targets, [ours], [theirs])
