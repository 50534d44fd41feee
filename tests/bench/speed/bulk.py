"""Loads keys and warms caches, also over TLS, which the project's load generator lacks."""

import os
import re
from concurrent.futures import ThreadPoolExecutor

from e2e.harness.resp import Connection, Lost, ReplyError, encode

from ..endpoint import System
from ..generators import VALUE_BYTES, redis_benchmark
from ..valkey import valkey_program

CLIENTS = 64
PIPELINE = 16
FILL_CLIENTS = 4
# The values of one pipeline.
FILL_BATCH_BYTES = 48 << 10
SET = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%s\r\n"
PING, PONG = encode("PING"), b"+PONG\r\n"


class Pipeline(Connection):
    """Sends encoded commands and returns their replies unparsed, so that the client costs little beside the servers."""

    def exchange(self, commands: bytes) -> bytes:
        """The replies to all commands; raises the first error reply. No value in them may begin with `-`."""
        # The reply to a final PING marks the end of the others.
        self.send(commands + PING)
        replies = bytearray()
        while not replies.endswith(PONG):
            received = self.sock.recv(1 << 16)
            if not received:
                raise Lost("closed by the server")
            replies += received
        if replies.startswith(b"-") or b"\n-" in replies:
            raise ReplyError(re.findall(rb"^-(.*)\r", replies, re.MULTILINE)[0].decode())
        return bytes(replies[: -len(PONG)])


def fill(endpoint: System, numbers: range, value_bytes: int = VALUE_BYTES) -> None:
    """Extends the keys that valkey-benchmark draws from to `numbers.stop`. The values do not compress."""
    batch = max(1, FILL_BATCH_BYTES // value_bytes)

    def write(client: int) -> None:
        with Pipeline(endpoint.port, tls=endpoint.tls) as connection:
            for first in numbers[client * batch :: FILL_CLIENTS * batch]:
                values = os.urandom(batch * value_bytes)
                keys = zip(range(first, numbers.stop), range(0, len(values), value_bytes), strict=False)
                connection.exchange(b"".join(SET % (n, value_bytes, values[at : at + value_bytes]) for n, at in keys))

    with ThreadPoolExecutor(FILL_CLIENTS) as pool:
        list(pool.map(write, range(FILL_CLIENTS)))
    if (stored := endpoint.call("DBSIZE")) != numbers.stop:
        raise RuntimeError(f"{endpoint.name} holds {stored} keys instead of {numbers.stop}")


def warm_caches(endpoint: System, keys: int) -> None:
    """Reads the first `keys` keys once: caches fill with what is read."""
    program = [valkey_program("benchmark"), "--sequential"]
    redis_benchmark(endpoint, "get", CLIENTS, keys, PIPELINE, keys=keys, program=program)
