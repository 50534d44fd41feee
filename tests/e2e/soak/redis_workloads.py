"""Workloads on the Redis ports, besides the counters."""

import itertools
import os
import random
import time

from e2e.harness.resp import Connection, ReplyError

from .clients import Redis, is_temporary, log_in
from .cluster import AVAILABLE, GROWN, LIMITED, PASSWORD, SINGLE, STORAGE_QUOTA_BYTES, USER, Cluster
from .load import PAUSE_SECONDS, Load, Steps

MEMBERS = 300
TTL_MS_MAX = 5000
QUOTA_VALUE_BYTES = 10_000


def collections(cluster: Cluster, namespace: str) -> Steps:
    """Keys that expire, and collections of bounded size. Names of expiring keys never repeat."""
    with Redis(cluster, namespace) as client:
        while True:
            member, text = random.randrange(MEMBERS), os.urandom(100).hex()
            client.call("SET", f"expiring:{text[:16]}", text, "PX", random.randint(1, TTL_MS_MAX))
            commands = [
                ("HSET", "hash", member, text),
                ("HDEL", "hash", member),
                ("ZINCRBY", "ranking", 1, member),
                ("ZRANGE", "ranking", 0, 20),
                ("XADD", "stream", "MAXLEN", MEMBERS, "*", "text", text),
                ("EVAL", "return redis.call('SADD', KEYS[1], ARGV[1])", 1, "set", member),
                ("SPOP", "set"),
            ]
            client.call(*random.choice(commands))
            yield


def short_connections(cluster: Cluster) -> Steps:
    """Logs in by password, and disconnects while it is subscribed, tracking, in a transaction or blocked."""
    while True:
        name = f"abandoned:{os.urandom(8).hex()}"
        with cluster.connect(random.randrange(cluster.count), user=None) as connection:
            connection.call("HELLO", 3, "AUTH", f"{random.choice((SINGLE, GROWN))}/{USER}", PASSWORD)
            states = [
                [("SUBSCRIBE", name), ("PUBLISH", name, "message")],
                [("CLIENT", "TRACKING", "ON"), ("GET", "tracked")],
                [("WATCH", name), ("MULTI",), ("SET", name, "never")],
                [],
            ]
            state = random.choice(states)
            for command in state:
                connection.call(*command)
            if not state:
                connection.send(f"BLPOP {name} 0\r\n".encode())
            time.sleep(PAUSE_SECONDS)
        yield


class Queue:
    """Jobs through a blocking move between two lists of the grown namespace."""

    def __init__(self) -> None:
        self.acknowledged: set[int] = set()
        self.received: set[int] = set()
        self._numbers = itertools.count()

    def produce(self, cluster: Cluster) -> Steps:
        with Redis(cluster, GROWN) as client:
            for number in self._numbers:
                client.call("RPUSH", "jobs", number)
                self.acknowledged.add(number)
                yield
                # At half the consumer's pace, so that the consumer blocks.
                yield

    def consume(self, cluster: Cluster) -> Steps:
        with Redis(cluster, GROWN) as client:
            while True:
                client.call("BLMOVE", "jobs", "taken", "LEFT", "RIGHT", 1)
                for job in client.call("LRANGE", "taken", 0, -1):
                    self.received.add(int(job))
                    assert client.call("LREM", "taken", 0, job) <= 1, f"job {job} was there twice"
                yield

    def lost(self, cluster: Cluster) -> set[int]:
        with Redis(cluster, GROWN) as client:
            waiting = {int(job) for key in ("jobs", "taken") for job in client.call("LRANGE", key, 0, -1)}
        return self.acknowledged - self.received - waiting


class SiteWriter:
    """Writes the same keys as the other sites do, and counts its increments of `visits`."""

    def __init__(self, zone: str) -> None:
        self.namespace, self.sent, self.acknowledged = f"{AVAILABLE}@{zone}", 0, 0

    def run(self, cluster: Cluster) -> Steps:
        with Redis(cluster, self.namespace) as client:
            while True:
                member = random.randrange(20)
                commands = [
                    ("SET", f"string:{member}", self.namespace),
                    ("DEL", f"string:{member}"),
                    ("SADD", "set", member),
                    ("SREM", "set", member),
                    ("HSET", "hash", member, self.namespace),
                    ("SET", f"expiring:{os.urandom(8).hex()}", "value", "PX", TTL_MS_MAX),
                ]
                client.call(*random.choice(commands))
                self.sent += 1
                client.call("INCR", "visits")
                self.acknowledged += 1
                yield


class QuotaFiller:
    """Tries to store three times the storage quota, and deletes a key when it is refused."""

    def __init__(self) -> None:
        self.refusals = 0

    def run(self, cluster: Cluster) -> Steps:
        fitting = STORAGE_QUOTA_BYTES // QUOTA_VALUE_BYTES
        with Redis(cluster, LIMITED) as client:
            while True:
                try:
                    client.call("SET", random.randrange(3 * fitting), bytes(QUOTA_VALUE_BYTES))
                except ReplyError as error:
                    if "storage quota" not in error.text:
                        raise
                    self.refusals += 1
                    client.call("DEL", client.call("RANDOMKEY"))
                # The write that crosses the quota is accepted.
                assert client.call("DBSIZE") <= fitting + 1
                yield


def connect_for_transfers(cluster: Cluster, load: Load) -> Connection:
    """A connection for `Transfers`, which by itself runs at full speed and accepts any error during faults."""
    connection = log_in(cluster, random.choice(cluster.nodes).redis, GROWN)
    call = connection.call

    def paced_call(*words: object) -> object:
        time.sleep(PAUSE_SECONDS)
        try:
            return call(*words)
        except ReplyError as error:
            if not is_temporary(error):
                load.failures.append(f"transfers: {error}")
            raise

    connection.call = paced_call
    return connection
