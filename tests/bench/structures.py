"""Lists, sets, sorted sets, hashes, streams and a script: their rates, and what the size of a key does to them."""

import threading
import time

from e2e.harness.resp import Connection

from .generators import redis_benchmark
from .results import Result, rates
from .systems import Polder, Redis

CLIENTS = 50
LARGE = 1_000_000
SMALL = 1_000
FIELDS = 10_000
DOOMED = 10_000_000
# Members that one command of a preparation adds.
BATCH = 1_000
# A walk that grew with the key would be a thousand times slower.
SLOPE_MOST = 2.0
# Nobody else's request may wait for a deletion.
STALL_MS_MOST = 100

RANDOM = "__rand_int__"
SCRIPT = "local n = redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[2], n) return n"

WRITES = {
    "RPUSH and LPOP of a queue": [["RPUSH", "queue", "element"], ["LPOP", "queue"]],
    "SADD": [["SADD", "set", RANDOM]],
    "ZADD": [["ZADD", "board", RANDOM, f"member:{RANDOM}"]],
    "HSET": [["HSET", "hash", f"field:{RANDOM}", "value"]],
    "XADD": [["XADD", "events", "*", "field", "value"]],
    "EVAL, a script that writes two keys": [["EVAL", SCRIPT, "2", "{script}1", "{script}2"]],
}


def _reads(large):
    """Commands that read a little of a key, by how large it is."""
    middle = large // 2
    return {
        "ZRANGE by score, ten members": ["ZRANGE", f"z:{large}", str(middle), "+inf", "BYSCORE", "LIMIT", "0", "10"],
        "ZRANGE by rank, ten members": ["ZRANGE", f"z:{large}", str(middle), str(middle + 9)],
        "LRANGE from the middle, ten elements": ["LRANGE", f"l:{large}", str(middle), str(middle + 9)],
        "XREADGROUP, one entry": ["XREADGROUP", "GROUP", "g", "c", "COUNT", "1", "NOACK", "STREAMS", f"x:{large}", ">"],
    }


def work(bench):
    """Writes of each kind over 50 connections, three nodes."""
    with Polder() as ours, Redis() as theirs:
        for name, commands in WRITES.items():
            for system in (ours, theirs):
                system.settle()
            requests = bench.size(100_000)
            for command in commands:
                pair = bench.alternate(ours, theirs, lambda s, c=command: redis_benchmark(s, c, CLIENTS, requests))
                yield rates(name if len(commands) == 1 else f"{command[0]}: {name}", pair, 0.35)


def depth(bench):
    """Reads of keys with a million members, and the same of keys with a thousand."""
    large = bench.size(LARGE)
    with Polder() as ours, Redis() as theirs:
        for system in (ours, theirs):
            with Connection(system.port, timeout=60) as connection:
                for members in (SMALL, large):
                    _prepare(connection, members)
                fields = [word for n in range(FIELDS) for word in (f"field:{n}", "value")]
                connection.call("HSET", "fields", *fields)
            system.settle()
        requests = bench.size(100_000)
        for name, command in _reads(large).items():
            # A read of a group moves its position: that is a write.
            least = 0.35 if command[0] == "XREADGROUP" else 0.8
            n = min(requests, large // (2 * bench.runs)) if command[0] == "XREADGROUP" else requests
            mine, beside = bench.alternate(ours, theirs, lambda s, c=command, n=n: redis_benchmark(s, c, CLIENTS, n))
            few = min(n, SMALL // 2) if command[0] == "XREADGROUP" else n
            small = redis_benchmark(ours, _reads(SMALL)[name], CLIENTS, few)
            row = rates(f"{name}, of {large:,}", (mine, beside), least)
            if few == n:
                slope = mine.cpu / small.cpu
                row.ratio += f", {slope:.2f} × the CPU of {SMALL:,}"
                row.least += f", ≤ {SLOPE_MOST:g} × the CPU of {SMALL:,}"
                row.reached = row.reached and slope <= SLOPE_MOST
            yield row
        pair = bench.alternate(ours, theirs, lambda s: redis_benchmark(s, ["HGETALL", "fields"], CLIENTS, bench.size(5_000)))
        yield rates(f"HGETALL of {FIELDS:,} fields", pair, 0.8)
        added = ["ZADD", f"z:{large}", RANDOM, f"member:{RANDOM}"]
        pair = bench.alternate(ours, theirs, lambda s: redis_benchmark(s, added, CLIENTS, requests))
        yield rates(f"ZADD to {large:,}", pair, 0.35)


def _prepare(connection, members):
    """A sorted set, a list and a stream with a group, each with so many members."""
    for first in range(0, members, BATCH):
        numbers = range(first, first + BATCH)
        connection.call("ZADD", f"z:{members}", *[word for n in numbers for word in (n, f"member:{n}")])
        connection.call("RPUSH", f"l:{members}", *[f"element:{n}" for n in numbers])
        added = connection.pipeline([("XADD", f"x:{members}", "*", "n", n) for n in numbers])
        assert all(isinstance(answer, bytes) for answer in added), added[:3]
    connection.call("XGROUP", "CREATE", f"x:{members}", "g", "0")


def delete(bench):
    """What others wait while a key with ten million members is deleted."""
    members = bench.size(DOOMED)
    shown = []
    for system in (Polder(), Redis(fsync="everysec")):
        with system:
            with Connection(system.port, timeout=60) as connection:
                for first in range(0, members, BATCH):
                    connection.call("SADD", "doomed", *range(first, first + BATCH))
            system.settle()
            shown.append(_deletion(system))
            print(f"    {system.name}: DEL {shown[-1][0]:.1f} ms, others waited {shown[-1][1]:.1f} ms", flush=True)
    mine, theirs = [f"DEL {took:.1f} ms, others waited {waited:.1f} ms at most" for took, waited in shown]
    reached = max(shown[0]) <= STALL_MS_MOST
    yield Result(f"DEL of a set of {members:,}", mine, theirs, "", f"≤ {STALL_MS_MOST} ms", reached)


def _deletion(system):
    """Milliseconds that DEL took, and that the slowest GET took beside it and in the five seconds after it."""
    slowest, done = [0.0], threading.Event()

    def others():
        with Connection(system.port, timeout=60) as connection:
            while not done.is_set():
                began = time.monotonic()
                connection.call("GET", "other")
                slowest[0] = max(slowest[0], time.monotonic() - began)

    thread = threading.Thread(target=others)
    thread.start()
    with Connection(system.port, timeout=60) as connection:
        time.sleep(0.5)
        began = time.monotonic()
        connection.call("DEL", "doomed")
        took = time.monotonic() - began
    time.sleep(5)
    done.set()
    thread.join()
    return took * 1000, slowest[0] * 1000
