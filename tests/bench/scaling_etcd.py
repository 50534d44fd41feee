"""The part of the row `scaling` that needs gRPC. Prints a line of JSON for each load: its name, and both sides' CPU seconds."""

import json
from collections.abc import Callable
from contextlib import ExitStack

import grpc
from e2e.harness import etcd_wire as wire

from . import generators
from .scaling import cpu_seconds
from .systems import Coordination, Etcd

VALUE_BYTES = 2_000
HISTORY = 10_000
PUTS = 20_000
PAGE = 500
# The generator's keys.
FIRST, END = b"key:", b"key;"

System = Coordination | Etcd


def connect(port: int) -> grpc.Channel:
    """A connection that no other channel shares."""
    return wire.channel(f"127.0.0.1:{port}", use_local_subchannel_pool=1)


def put(channel: grpc.Channel, key: bytes, value: bytes = b"v") -> int:
    """Returns the revision."""
    return wire.decode(wire.call(channel, wire.PUT, {1: key, 2: value})[1][0])[3][0]


def resume(system: System, count: int) -> float:
    """Each connection watches a key of its own from before a long history of other keys, until it has that key's one event."""
    port, keys = system.port, [b"watched:%d" % number for number in range(count)]
    with ExitStack() as stack:
        channels = [stack.enter_context(connect(port)) for _ in keys]
        start = put(channels[0], b"start")
        for first in range(0, HISTORY, 100):
            puts = [{2: {1: b"other:%d" % number, 2: bytes(VALUE_BYTES)}} for number in range(first, first + 100)]
            wire.call(channels[0], wire.TXN, {2: puts})
        for channel, key in zip(channels, keys, strict=True):
            put(channel, key)

        def work() -> None:
            requests = ([{1: {1: key, 3: start}}] for key in keys)
            for stream in [wire.stream(c, wire.WATCH, r) for c, r in zip(channels, requests, strict=True)]:
                next(answer for answer in map(wire.decode, stream) if answer[11])
                stream.cancel()

        return cpu_seconds(system.pids(), work)


def put_beside_watchers(system: System, count: int) -> float:
    """Puts that none of the prefix watchers wants."""
    port = system.port
    with connect(port) as channel:
        stream = wire.stream(channel, wire.WATCH, ({1: {1: b"/cfg/%d/" % n, 2: b"/cfg/%d0" % n}} for n in range(count)))
        for _ in range(count):
            if not wire.decode(next(stream))[3]:
                raise RuntimeError("a watch was not created")
        return cpu_seconds(system.pids(), lambda: generators.fill(port, "etcd-fill", PUTS))


def list_pages(system: System, count: int) -> float:
    """A whole list at one revision, while another key changes."""
    port = system.port
    generators.fill(port, "etcd-fill", count, VALUE_BYTES)

    def work() -> None:
        with connect(port) as channel:
            revision, start, listed = put(channel, b"other"), FIRST, 0
            while page := wire.call(channel, wire.RANGE, {1: start, 2: END, 3: PAGE, 4: revision})[2]:
                start, listed = bytes(wire.decode(page[-1])[1][0]) + b"\0", listed + len(page)
                put(channel, b"other")
        if listed != count:
            raise RuntimeError(f"listed {listed} of {count} keys")

    return cpu_seconds(system.pids(), work)


LOADS: tuple[tuple[str, Callable[[System, int], float], int], ...] = (
    (f"{{:,}} watches resume behind {HISTORY:,} changes", resume, 200),
    (f"{PUTS:,} puts beside {{:,}} prefix watchers", put_beside_watchers, 5_000),
    (f"A list of {{:,}} keys, in pages of {PAGE}", list_pages, 20_000),
)


def main() -> None:
    """Each load gets new clusters."""
    for work, load, least in LOADS:
        for count in (least, 10 * least):
            seconds = []
            for kind in (Coordination, Etcd):
                with kind() as system:
                    seconds.append(load(system, count))
            print(json.dumps([work.format(count), *seconds]))


if __name__ == "__main__":
    main()
