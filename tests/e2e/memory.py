"""The memory budget under heavy loads, and long reads beside other clients.

With `limited`, each node runs in a control group of 1 GiB, which needs root. Without it the loads are small, and so is the budget.
"""

import collections
import multiprocessing
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from .harness import proc
from .harness.confined import Confined
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent, ReplyError, ask, encode

MIB = 1 << 20
LIMIT_BYTES = 1024 * MIB
REPLY_SECONDS = 180.0
BATCH = 5_000


@dataclass
class Size:
    """How heavy the loads are."""

    members: int
    keys: int
    value_bytes: int
    slow_seconds: float


FULL = Size(members=1_000_000, keys=2_000_000, value_bytes=32 * MIB, slow_seconds=10.0)
SMALL = Size(members=50_000, keys=50_000, value_bytes=2 * MIB, slow_seconds=1.0)
# The gate judges outcomes and not times, so its requests have no deadline to speak of.
SMALL_SETTINGS = {"limits.memory.total": "256MiB", "timeouts.request": "60s"}


class LimitedNodes(Confined):
    """Nodes that the kernel kills when they exceed `LIMIT_BYTES`. They are told nothing of the limit."""

    def __init__(self):
        super().__init__({})
        v1 = {"memory.limit_in_bytes": LIMIT_BYTES, "memory.swappiness": 0}
        self.confine("memory", v1, {"memory.max": LIMIT_BYTES, "memory.swap.max": 0})


def small_client(port, stop, results):
    """Writes and reads one small key until it is stopped. It is a process, so that the heavy clients' threads do not delay it."""
    outcomes, longest = collections.Counter(), 0.0
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        while not outcomes or not stop.wait(0.02):
            began, value = time.monotonic(), os.urandom(8)
            try:
                connection.call("SET", "small", value)
                outcomes["served" if connection.call("GET", "small") == value else "wrong"] += 1
            except ReplyError as error:
                outcomes[error.code] += 1
            except Lost:
                outcomes["lost"] += 1
            longest = max(longest, time.monotonic() - began)
    results.put((outcomes, longest))


def fill(port, count, words_of):
    """Sends `words_of(names)` for `count` names, in batches."""
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        for first in range(0, count, BATCH):
            connection.call(*words_of([b"name:%015d" % number for number in range(first, first + BATCH)]))


def skim(connection):
    """Reads a bulk string or an array of them without parsing it, up to the reply of a PING behind it. Returns its first line."""
    first, tail = b"", b""
    while not tail.endswith(b"+PONG\r\n"):
        part = connection.sock.recv(MIB)
        if not part:
            raise Lost("closed by the peer")
        first = first or part[:100].split(b"\r\n")[0]
        tail = (tail + part[-8:])[-8:]
    return first.decode().split(" ")[0]


def read_set(port, size, _):
    """One client reads the large set."""
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        connection.send(encode("SMEMBERS", "set") + encode("PING"))
        first = skim(connection)
        return ["served" if first == f"*{size.members}" else first[1:]]


def write_values(port, size, number):
    """One client writes a large value twice."""
    request = encode("SET", f"large:{number}", os.urandom(size.value_bytes))
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        replies = []
        for _ in range(2):
            connection.send(request)
            replies.append(connection.read(raise_errors=False))
        return ["served" if reply == "OK" else reply.code for reply in replies]


def read_slowly(port, size, _):
    """One client asks for a large value four times, and reads nothing for a while."""
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        connection.send(encode("GET", "large") * 4)
        time.sleep(size.slow_seconds)
        replies = (connection.read(raise_errors=False) for _ in range(4))
        return [
            reply.code if isinstance(reply, ReplyError) else "served" if len(reply) == size.value_bytes else "wrong"
            for reply in replies
        ]


def read_and_leave(port, size, _):
    """One client asks for the large set and the large value, and leaves without reading."""
    with Connection(port) as connection:
        connection.send(encode("SMEMBERS", "set") + encode("GET", "large") * 4)
        time.sleep(size.slow_seconds / 5)
        return ["served"]


def transact(port, size, number):
    """One client writes as much as the large value in a transaction of 16 commands."""
    value = os.urandom(size.value_bytes // 16)
    with Connection(port, timeout=REPLY_SECONDS) as connection:
        replies = connection.pipeline(
            [("MULTI",), *(("SET", f"part:{number}:{n}", value) for n in range(16)), ("EXEC",)]
        )
        refusals = [reply.code for reply in replies if isinstance(reply, ReplyError)]
        return refusals[:1] or ["served" if replies[-1] == ["OK"] * 16 else "wrong"]


LOADS = ((read_set, 20), (transact, 20), (read_slowly, 50), (read_and_leave, 50), (write_values, 30))


def metric(system, index, name):
    """The value of a metric without labels."""
    lines = system.get(index, "/metrics")[1].decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


def on_all_nodes(system, name):
    """The values of a metric."""
    return [metric(system, index, name) for index in range(system.count)]


def under_load(report, system, size, where, load, clients):
    """Runs one load on the leader or a follower, beside a small client of the same node."""
    index = (system.wait_leader() + (where == "a follower")) % system.count
    name, port = f"{load.__name__.replace('_', ' ')} on {where}", system.nodes[index].redis

    def client(number):
        try:
            return load(port, size, number)
        except (Lost, NotSent, OSError) as error:
            return ["closed" if load is read_slowly else f"lost: {error}"]

    evictions = partial(metric, system, index, "polder_slow_clients_closed_total")
    evicted_before = evictions()
    stop, results, began = multiprocessing.Event(), multiprocessing.Queue(), time.monotonic()
    small = multiprocessing.Process(target=small_client, args=(port, stop, results), daemon=True)
    small.start()
    with ThreadPoolExecutor(clients) as pool:
        outcomes = collections.Counter(outcome for some in pool.map(client, range(clients)) for outcome in some)
    stop.set()
    small_outcomes, longest = results.get(timeout=REPLY_SECONDS)
    small.join()
    seconds = time.monotonic() - began
    if not report.equal(f"{name}: no node dies", system.dead(), {}):
        raise RuntimeError("a node has died")
    report.check(
        f"{name}: each request is served or told BUSY, unless its client was closed for not reading",
        "served" in outcomes
        and set(outcomes) <= {"served", "BUSY", "closed"}
        and outcomes["closed"] <= evictions() - evicted_before,
        outcomes,
    )
    report.check(f"{name}: a small client is served meanwhile", set(small_outcomes) == {"served"}, small_outcomes)
    for gauge in ("polder_long_reads", "polder_memory_requests_bytes"):
        held = partial(on_all_nodes, system, gauge)
        report.becomes(f"{name}: {gauge} returns to 0", held, [0] * system.count)
    peaks = [proc.peak_rss_bytes(pid) // MIB for pid in system.pids()]
    report.note(f"{name}: {dict(outcomes)} in {seconds:.0f} s; small client at most {longest:.2f} s; peaks {peaks} MiB")


def long_read_holds_up_nobody(report, system, size):
    """Scans of all keys run from snapshots, while the same node serves etcd."""
    index = system.wait_leader()
    node = system.nodes[index]
    fill(node.redis, size.keys, lambda names: ["MSET", *(word for name in names for word in (name, "v" * 20))])
    before, longest = metric(system, index, "polder_long_range_duration_seconds_count"), 0.0
    with ThreadPoolExecutor(1) as pool:
        scans = pool.submit(lambda: [ask(node.redis, "KEYS", "nomatch*", timeout=REPLY_SECONDS) for _ in range(3)])
        while not longest or not scans.done():
            began = time.monotonic()
            subprocess.run(
                ["etcdctl", f"--endpoints=127.0.0.1:{node.etcd}", "put", "k", "v"], check=True, capture_output=True
            )
            longest = max(longest, time.monotonic() - began)
    report.equal("KEYS finds nothing", scans.result(), [[]] * 3)
    report.equal(
        "each KEYS ran as a long read", metric(system, index, "polder_long_range_duration_seconds_count") - before, 3
    )
    report.note(f"etcdctl put beside KEYS over {size.keys:,} keys: at most {longest:.2f} s")


def body(report):
    """All loads on one cluster, and long reads on another."""
    is_limited = sys.argv[1:] == ["limited"]
    size = FULL if is_limited else SMALL
    new_cluster = LimitedNodes if is_limited else partial(Nodes, SMALL_SETTINGS)
    with new_cluster() as system:
        system.start().settle()
        if is_limited:
            budget = metric(system, 0, "polder_memory_budget_bytes")
            report.equal("the budget follows the limit", budget, LIMIT_BYTES // 10 * 7)
        port = system.nodes[system.wait_leader()].redis
        fill(port, size.members, lambda names: ["SADD", "set", *names])
        ask(port, "SET", "large", os.urandom(size.value_bytes), timeout=REPLY_SECONDS)
        for load, clients in LOADS:
            for where in ("the leader", "a follower"):
                under_load(report, system, size, where, load, clients)
    with new_cluster() as system:
        system.start().settle()
        long_read_holds_up_nobody(report, system, size)


if __name__ == "__main__":
    main("memory", body)
