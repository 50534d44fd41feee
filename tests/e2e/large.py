"""Long keys and members and large strings, through a follower, before and after kill -9 of all nodes. Expected replies are Redis'."""

import base64
import json
import urllib.request

from .harness import cluster
from .harness.report import main
from .harness.resp import Connection

MIB = 1 << 20
REPLY_SECONDS = 60
JOBS = [b"j" * 70_000 + b"%02d" % n for n in range(20)]
KEY = b"k" * MIB
# More than one argument may hold.
BITMAP_BYTES = 65 * MIB
LAST_BIT = 2**32 - 1
RETRY = "return redis.call('ZADD', KEYS[2], 0, redis.call('RPOP', KEYS[1]))"


def write(report, connection):
    """Stores what `verify` reads."""
    call = connection.call
    call("RPUSH", "queue", *JOBS)
    report.equal(
        "a script moves long elements to a sorted set",
        [call("EVAL", RETRY, 2, "queue", "retry") for _ in JOBS[1:]],
        [1] * 19,
    )
    replies = connection.pipeline([["MULTI"], ["RPOP", "queue"], ["ZADD", "retry", 0, JOBS[0]], ["EXEC"]])
    report.check("so does a transaction", replies[-1] == [JOBS[0], 1])
    call("SADD", "set", *JOBS)
    call("HSET", KEY + b"hash", JOBS[0], "stays", JOBS[1], "expires")
    call("HPEXPIRE", KEY + b"hash", 1, "FIELDS", 1, JOBS[1])
    call("SET", KEY + b"old", "v", "EX", 1000)
    call("RENAME", KEY + b"old", KEY)
    report.equal(
        "SETBIT at the largest offset", [call("SETBIT", "bits", bit, 1) for bit in (LAST_BIT, 1000, 1000)], [0, 0, 1]
    )
    call("SET", "dense", b"\xff" * (3 * MIB))
    report.equal(
        "SETRANGE beyond the size of an argument", call("SETRANGE", "dense", BITMAP_BYTES - 3, "end"), BITMAP_BYTES
    )
    # These fill the memory tables, so that the rest is flushed to the engine.
    for _ in range(6):
        call("APPEND", "filler", b"f" * (4 * MIB))


def verify(report, connection, when):
    """Reads everything back."""
    call = connection.call
    report.check(f"{when}: long members are in order", call("ZRANGE", "retry", 0, -1) == JOBS)
    report.check(
        f"{when}: a lex range among them",
        call("ZREVRANGEBYLEX", "retry", b"(" + JOBS[9], b"[" + JOBS[5]) == JOBS[8:4:-1],
    )
    report.equal(f"{when}: a rank among them", call("ZRANK", "retry", JOBS[7]), 7)
    report.check(
        f"{when}: long members of a set", sorted(call("SMEMBERS", "set")) == JOBS and call("SRANDMEMBER", "set") in JOBS
    )
    report.check(f"{when}: long fields", call("HGETALL", KEY + b"hash") == [JOBS[0], b"stays"])
    report.check(f"{when}: long keys", sorted(call("KEYS", "k*")) == [KEY, KEY + b"hash"] and call("TTL", KEY) > 0)
    bitmap = [call("STRLEN", "bits"), call("BITCOUNT", "bits"), call("BITPOS", "bits", 1, 200)]
    report.equal(f"{when}: a bitmap of 512 MiB", bitmap, [512 * MIB, 2, LAST_BIT])
    dense = b"\xff" * (3 * MIB) + bytes(BITMAP_BYTES - 3 * MIB - 3) + b"end"
    report.check(f"{when}: a string of 65 MiB reads back", call("GET", "dense") == dense)


def etcd(node, method, key, **more):
    """A call of etcd's JSON gateway."""
    request = json.dumps({"key": base64.b64encode(key).decode(), **more}).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{node.etcd}/v3/kv/{method}", request, REPLY_SECONDS) as answer:
        return json.load(answer)


def follower(system):
    """A node that does not lead the default namespace."""
    system.settle()
    return system.nodes[(system.wait_leader() + 1) % len(system.nodes)]


def body(report):
    """The test."""
    with cluster.start() as system:
        node = follower(system)
        etcd(node, "put", KEY, value="dg==")
        with Connection(node.redis, timeout=REPLY_SECONDS) as connection:
            write(report, connection)
            verify(report, connection, "at first")
        system.kill_everything()
        system.start()
        node = follower(system)
        with Connection(node.redis, timeout=REPLY_SECONDS) as connection:
            verify(report, connection, "after kill -9")
        report.equal("an etcd key of 1 MiB", [pair["value"] for pair in etcd(node, "range", KEY)["kvs"]], ["dg=="])


if __name__ == "__main__":
    main("large", body)
