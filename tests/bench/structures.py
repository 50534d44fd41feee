"""Lists, sets, sorted sets, hashes, streams and a script: their rates, and what the size of a key does to them."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from e2e.harness.resp import Connection, ask

from .cpu import cpu_share, quiet
from .generators import KEYS, load, redis_benchmark
from .meter import mean, median
from .results import Result, rates
from .systems import Polder
from .valkey import Redis

CLIENTS = 50
# Of one run, and of one that reads a whole key.
REQUESTS = 100_000
WHOLE_REQUESTS = 5_000
LARGE = 1_000_000
SMALL = 1_000
FIELDS = 10_000
DOOMED = 10_000_000
# Members that one command of a preparation adds.
BATCH = 1_000
# Shares of the rate of Redis.
WRITES_LEAST = 0.35
READS_LEAST = 0.8
# Bytes of the string whose bits are set, and the least share of the rate of SET on the same nodes.
BITMAP_BYTES = 100_000_000
SETBIT_LEAST = 0.7
BITMAP_SECONDS = 5
# A walk that grew with the key would be a thousand times slower.
SLOPE_MOST = 2.0
# Nobody else's request may wait for a deletion.
STALL_MS_MOST = 100
# Those who ask meanwhile pause, so that what else a system does shows in its CPU: it is quiet when that is below so many times what they
# alone cost it, and a share of a core for the steps in which CPU is counted.
PROBE_PAUSE_SECONDS = 0.01
QUIET_FACTOR = 1.25
QUIET_SHARE = 0.03
# How long it may take until all members are gone.
SWEEP_SECONDS = 900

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


def _on_keys(members):
    """Commands that touch a little of a key with so many members, each with the least share of the rate of Redis: a read of a group moves
    its position, and so is a write."""
    middle = members // 2
    return {
        "ZRANGE by score, ten members": (["ZRANGE", f"z:{members}", str(middle), "+inf", "BYSCORE", "LIMIT", "0", "10"], READS_LEAST),
        "ZRANGE by rank, ten members": (["ZRANGE", f"z:{members}", str(middle), str(middle + 9)], READS_LEAST),
        "LRANGE from the middle, ten elements": (["LRANGE", f"l:{members}", str(middle), str(middle + 9)], READS_LEAST),
        "SISMEMBER, one member": (["SISMEMBER", f"s:{members}", f"member:{RANDOM}"], READS_LEAST),
        "XREADGROUP, one entry": (["XREADGROUP", "GROUP", "g", "c", "COUNT", "1", "NOACK", "STREAMS", f"x:{members}", ">"], WRITES_LEAST),
        "ZADD, a new score for one member": (["ZADD", f"z:{members}", RANDOM, f"member:{RANDOM}"], WRITES_LEAST),
    }


def work(bench):
    """Writes of each kind over 50 connections, three nodes."""
    with Polder() as ours, Redis() as theirs:
        for name, commands in WRITES.items():
            for system in (ours, theirs):
                system.settle()
            requests = bench.size(REQUESTS)
            for command in commands:
                pair = bench.alternate(ours, theirs, lambda s, c=command: redis_benchmark(s, c, CLIENTS, requests))
                yield rates(name if len(commands) == 1 else f"{command[0]}: {name}", pair, WRITES_LEAST)


def depth(bench):
    """Commands on keys with a million members, and the same of keys with a thousand."""
    large = bench.size(LARGE)
    with Polder() as ours, Redis() as theirs:
        for system in (ours, theirs):
            with Connection(system.port, timeout=60) as connection:
                for members in (SMALL, large):
                    _prepare(connection, members)
                fields = [word for n in range(FIELDS) for word in (f"field:{n}", "value")]
                connection.call("HSET", "fields", *fields)
            system.settle()
        requests = bench.size(REQUESTS)
        for name, (command, least) in _on_keys(large).items():
            # The runs of a group, one behind the other, find entries to the last request.
            n = min(requests, large // (2 * bench.runs)) if command[0] == "XREADGROUP" else requests
            mine, beside = bench.alternate(ours, theirs, lambda s, c=command, n=n: redis_benchmark(s, c, CLIENTS, n, keys=large))
            slope = mine.cpu / _on_small_key(ours, name, n).cpu
            row = rates(f"{name}, of {large:,}", (mine, beside), least)
            row.ratio += f", {slope:.2f} × the CPU of {SMALL:,}"
            row.least += f", ≤ {SLOPE_MOST:g} × the CPU of {SMALL:,}"
            row.reached = row.reached and slope <= SLOPE_MOST
            yield row
        pair = bench.alternate(ours, theirs, lambda s: redis_benchmark(s, ["HGETALL", "fields"], CLIENTS, bench.size(WHOLE_REQUESTS)))
        yield rates(f"HGETALL of {FIELDS:,} fields", pair, READS_LEAST)


def bitmap(bench):
    """SETBIT at random offsets of a 100 MB string, beside SET on the same nodes. redis-benchmark cannot draw the offsets: it pads its
    numbers with zeros. The dense string has one bit in 256 set, so nearly every SETBIT changes it."""
    size = bench.size(BITMAP_BYTES)
    piece = bytes(1 << (byte & 7) if byte < 8 else 0 for byte in os.urandom(size // 100))
    contents = {"sparse": [("SETBIT", "bitmap", 8 * size - 1, 1)], "dense": [("APPEND", "bitmap", piece)] * 100}
    for name, commands in contents.items():
        with Polder() as ours:
            with Connection(ours.port, timeout=60) as connection:
                for command in commands:
                    connection.call(*command)
            samples = [], []
            for _ in range(bench.runs):
                for found, job, keys in zip(samples, ("redis-setbit", "redis-set"), (8 * size, KEYS), strict=True):
                    ours.settle()
                    found.append(load(ours, job, BITMAP_SECONDS, CLIENTS, keys=keys))
        yield rates(f"SETBIT on a {name} string of {size // 10**6} MB, beside Polder's SET", tuple(map(median, samples)), SETBIT_LEAST)


def _on_small_key(system, name, requests):
    """As many requests on a key with few members. A group reads its stream several times, each time from the beginning."""
    command, _ = _on_keys(SMALL)[name]
    if command[0] != "XREADGROUP":
        return redis_benchmark(system, command, CLIENTS, requests, keys=SMALL)
    samples = []
    for _ in range(requests // SMALL):
        ask(system.port, "XGROUP", "SETID", f"x:{SMALL}", "g", "0")
        samples.append(redis_benchmark(system, command, CLIENTS, SMALL))
    return mean(samples)


def _prepare(connection, members):
    """A sorted set, a list, a set and a stream with a group, each with so many members. Those are named as redis-benchmark draws them."""
    for first in range(0, members, BATCH):
        numbers = range(first, first + BATCH)
        connection.call("ZADD", f"z:{members}", *[word for n in numbers for word in (n, f"member:{n:012}")])
        connection.call("RPUSH", f"l:{members}", *[f"element:{n}" for n in numbers])
        connection.call("SADD", f"s:{members}", *[f"member:{n:012}" for n in numbers])
        added = connection.pipeline([("XADD", f"x:{members}", "*", "n", n) for n in numbers])
        assert all(isinstance(answer, bytes) for answer in added), added[:3]
    connection.call("XGROUP", "CREATE", f"x:{members}", "g", "0")


def delete(bench):
    """What others wait while a key with ten million members is deleted, and while one expires."""
    members = bench.size(DOOMED)
    for command in (["DEL", "doomed"], ["PEXPIRE", "doomed", "100"]):
        shown, waits = [], []
        for system in (Polder(), Redis(fsync="everysec")):
            with system:
                with Connection(system.port, timeout=60) as connection:
                    for first in range(0, members, BATCH):
                        connection.call("SADD", "doomed", *range(first, first + BATCH))
                system.settle()
                took, read, write, seconds = _removal(system, command)
            waits.append(max(took, read, write))
            shown.append(f"{took:.1f} ms; in the {seconds:.0f} s until it was quiet, reads waited {read:.1f} ms at most, writes {write:.1f} ms")
            print(f"    {system.name}: {shown[-1]}", flush=True)
        yield Result(f"{command[0]} of a set of {members:,}", *shown, "", f"≤ {STALL_MS_MOST} ms", waits[0] <= STALL_MS_MOST)


def _removal(system, command):
    """Milliseconds that a command took which ends a key, and the slowest read and write beside it and until the system was quiet again;
    the seconds until then."""
    port, done = system.port, threading.Event()
    with ThreadPoolExecutor() as pool, Connection(port, timeout=60) as connection:
        # Polder answers a read without its worker; a write has to pass where the members are removed.
        probes = [pool.submit(_slowest, port, words, done) for words in (["GET", "other"], ["INCR", "other"])]
        try:
            probed = cpu_share(system.pids, 3)
            began = time.monotonic()
            connection.call(*command)
            took = time.monotonic() - began
            time.sleep(1)
            if not quiet(system.pids, QUIET_FACTOR * probed + QUIET_SHARE, SWEEP_SECONDS) or connection.call("EXISTS", "doomed"):
                raise RuntimeError(f"{system.name} is not done with {command[0]} after {SWEEP_SECONDS} s")
        finally:
            done.set()
        return took * 1000, *(probe.result() * 1000 for probe in probes), time.monotonic() - began


def _slowest(port, words, done):
    """Sends a command again and again until it is done; the seconds that the slowest answer took."""
    slowest = 0.0
    with Connection(port, timeout=60) as connection:
        while not done.wait(PROBE_PAUSE_SECONDS):
            began = time.monotonic()
            connection.call(*words)
            slowest = max(slowest, time.monotonic() - began)
    return slowest
