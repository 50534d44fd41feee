"""A load of transactions over keys of many slots, which checks itself."""

import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from . import proc
from .resp import Connection, Lost, NotSent, ReplyError

ACCOUNTS = [f"account:{number}" for number in range(20)]
SCRIPT = "redis.call('DECR', ARGV[1]) redis.call('INCR', ARGV[2]) return redis.call('INCR', ARGV[3])"
CLIENTS = 3


class Transfers:
    """Moves units between accounts while the `with` block runs, and deletes its keys afterwards.

    Every read must find the sum 0, and every acknowledged transfer must count once. An error fails it unless `may_fail`.
    """

    def __init__(self, connect: Callable[[], Connection], may_fail: bool = False) -> None:
        self.connect, self.may_fail = connect, may_fail
        self.ended, self.pool = threading.Event(), ThreadPoolExecutor(CLIENTS)
        self.counts, self.longest_seconds = [0] * CLIENTS, 0.0
        self.clients = [self.pool.submit(self._run, number) for number in range(CLIENTS)]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                self.wait_for_progress()
        finally:
            self.ended.set()
            self.pool.shutdown()
        for client in self.clients:
            client.result()
        if kind is None:
            with self.connect() as connection:
                connection.call("DEL", *ACCOUNTS, *(f"transfers:{number}" for number in range(CLIENTS)))

    def wait_for_progress(self) -> None:
        for number, before in enumerate(list(self.counts)):
            proc.wait_for("a transfer", lambda n=number, b=before: self.counts[n] > b or self.clients[n].done())

    def _run(self, number: int) -> None:
        unknown = 0
        while not self.ended.wait(0.02):
            try:
                with self.connect() as connection:
                    while not self.ended.wait(0.005):
                        began, count = time.monotonic(), _transfer(connection, f"transfers:{number}")
                        assert 1 <= count - self.counts[number] <= 1 + unknown, "a transfer was lost or repeated"
                        self.counts[number] = count
                        assert sum(int(value or 0) for value in connection.call("MGET", *ACCOUNTS)) == 0
                        self.longest_seconds = max(self.longest_seconds, time.monotonic() - began)
            except (OSError, Lost, NotSent, ReplyError) as error:
                if not self.may_fail:
                    raise
                unknown += isinstance(error, Lost | ReplyError)


def _transfer(connection: Connection, counter: str) -> int:
    source, target = random.sample(ACCOUNTS, 2)
    if random.getrandbits(1):
        return connection.call("EVAL", SCRIPT, 0, source, target, counter)
    connection.pipeline([("MULTI",), ("DECR", source), ("INCR", target), ("INCR", counter)])
    return connection.call("EXEC")[2]
