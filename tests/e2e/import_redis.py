"""`polder import`: a redis-server with every type, while it is written to, and its RDB file, into a cluster of three; compared from the clients' side.

`E2E_IMPORT_MB` says how much is written into the source; that takes about four times as much memory there: 260 for 1 GB.
`E2E_IMPORT_SERVER` names the source's program, if that is another than `redis-server`: a later Redis, or Valkey.
"""

import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from itertools import islice
from pathlib import Path

import redis

from .harness import cluster, proc
from .harness.report import main

MEGABYTES = int(os.environ.get("E2E_IMPORT_MB", "12"))
SERVER = os.environ.get("E2E_IMPORT_SERVER", "redis-server")
DATABASES = (0, 3, 15)
WAIT_SECONDS = 60 + 3 * MEGABYTES
# How long a change of a large key may take to arrive, once the import has caught up: it is read on both sides to find it.
LAG_SECONDS = 10 + MEGABYTES / 4
LIBRARY = "#!lua name=imported\nredis.register_function('double', function(_, args) return args[1] * 2 end)"
# Far enough away that nothing expires while it is compared.
LATER = 3600


def connected(port, db=0):
    """A client that waits: after five seconds it would send what it sent again, and elements would be there twice."""
    return redis.Redis(port=port, db=db, socket_timeout=WAIT_SECONDS)


class Source:
    """A redis-server with its folder."""

    def __init__(self, server=SERVER, *more):
        self.folder = Path(tempfile.mkdtemp(prefix="polder-import-"))
        self.port = proc.free_base_port([0])
        options = ["--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(self.folder), "--save", "", *more]
        self.process = subprocess.Popen([server, *options], stdout=subprocess.DEVNULL)
        proc.wait_for("redis-server", lambda: not proc.port_is_free(self.port), 30)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def client(self, db=0):
        return connected(self.port, db)


def batches(items, size=500):
    items = iter(items)
    while batch := list(islice(items, size)):
        yield batch


def fill(source):
    """Every type in every encoding, a third of the megabytes in a few large keys."""
    rng = random.Random(7)
    count = MEGABYTES * 130
    for db in DATABASES:
        client = source.client(db)
        for numbers in batches(range(count)):
            with client.pipeline(transaction=False) as pipe:
                for n in numbers:
                    small(pipe, n, rng)
                pipe.execute()
        client.set("integer", -123456789)
        client.set(b"\x00binary\xff\r\n", bytes(range(256)))
        client.set("gone soon", "x", px=50)
        client.pfadd("hll", *range(2000))
        client.setbit("bits", 100_001, 1)
        client.geoadd("geo", (13.361389, 38.115556, "Palermo"))
        client.zadd(
            "scores", {"low": float("-inf"), "high": float("inf"), "third": 1 / 3, "tiny": 5e-324, "large": 1e300}
        )
    client = source.client()
    client.function_load(LIBRARY)
    elements = MEGABYTES * 1500
    for numbers in batches(range(elements), 2000):
        text = [f"{n}:{'x' * 60}" for n in numbers]
        with client.pipeline(transaction=False) as pipe:
            pipe.rpush("large:list", *text)
            pipe.sadd("large:set", *text)
            pipe.hset("large:hash", mapping=dict(zip(text, numbers, strict=True)))
            pipe.zadd("large:zset", dict(zip(text, numbers, strict=True)))
            for n, word in zip(numbers, text, strict=True):
                pipe.xadd("large:stream", {"field": word}, id=f"{n + 1}-7")
            pipe.execute()
    client.xgroup_create("large:stream", "readers", "0")
    client.xreadgroup("readers", "one", {"large:stream": ">"}, count=1000)
    client.xdel("large:stream", f"{elements}-7")
    client.set("large:string", rng.randbytes(3_000_000))
    client.expire("large:hash", LATER)


def small(pipe, n, rng):
    """One key of each type."""
    words = [f"{rng.random()}" for _ in range(rng.randrange(1, 20))]
    pipe.set(f"string:{n}", rng.randbytes(rng.randrange(1000)), ex=LATER if n % 3 == 0 else None)
    pipe.set(f"same:{n}", "abc" * 300)
    pipe.rpush(f"list:{n}", *words)
    pipe.sadd(f"set:{n}", *words)
    pipe.sadd(f"numbers:{n}", *range(n, n + 30, 3))
    pipe.hset(f"hash:{n}", mapping={word: n for word in words})
    pipe.zadd(f"zset:{n}", {word: float(word) for word in words})
    pipe.xadd(f"stream:{n}", {"a": n, "b": words[0]}, id="5-1")
    pipe.xadd(f"stream:{n}", {"c": n}, id="6-1")
    pipe.xgroup_create(f"stream:{n}", "group", "0")
    pipe.xreadgroup("group", "reader", {f"stream:{n}": ">"}, count=1)


def write(source, number, is_over, errors):
    """Changes keys of all types, makes some and removes some, until it is over."""
    rng = random.Random(number)
    client = source.client(DATABASES[number % len(DATABASES)])
    changes = [
        lambda n: client.set(f"string:{n}", rng.random()),
        lambda n: client.set(f"brief:{n}", n, px=rng.randrange(1, 1500)),
        lambda n: client.rpush(f"list:{n}", n),
        lambda n: client.lpop(f"list:{n}"),
        lambda n: client.hincrby(f"hash:{n}", "counter"),
        lambda n: client.zincrby(f"zset:{n}", 1, "member"),
        lambda n: client.xadd(f"stream:{n}", {"n": n}),
        lambda n: (
            client.xreadgroup("group", f"reader {number}", {f"stream:{n}": ">"})
            if client.exists(f"stream:{n}")
            else None
        ),
        lambda n: client.delete(f"set:{n}"),
        lambda n: client.sadd(f"new:{n}", n),
        lambda n: client.rename(f"same:{n}", f"renamed:{n}") if client.exists(f"same:{n}") else None,
        lambda n: client.rpush("large:list", n),
        lambda n: client.lpop("large:list"),
        lambda n: client.hset("large:hash", n, n),
        lambda n: client.hdel("large:hash", f"{n}:{'x' * 60}"),
    ]
    try:
        while not is_over.is_set():
            rng.choice(changes)(rng.randrange(MEGABYTES * 100))
            time.sleep(0.01)
    except redis.RedisError as error:
        errors.append(error)


def polder(source, target, state, *options):
    """A running import."""
    command = [str(cluster.BINARY), "import", source, "--to", f"127.0.0.1:{target}", "--state", str(state), *options]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def ended(importing):
    """Its exit code and what it said."""
    try:
        out, err = importing.communicate(timeout=WAIT_SECONDS)
    except subprocess.TimeoutExpired:
        importing.kill()
        raise
    return importing.returncode, out + err


READ = {
    b"string": lambda pipe, key: pipe.get(key),
    b"list": lambda pipe, key: pipe.lrange(key, 0, -1),
    b"set": lambda pipe, key: pipe.smembers(key),
    b"hash": lambda pipe, key: pipe.hgetall(key),
    b"zset": lambda pipe, key: pipe.zrange(key, 0, -1, withscores=True),
    b"stream": lambda pipe, key: pipe.xrange(key),
}


def asked(client, items, ask):
    """The answers to one command for each item, sent together."""
    with client.pipeline(transaction=False) as pipe:
        for item in items:
            ask(pipe, item)
        return dict(zip(items, pipe.execute(), strict=True))


def seen(client, keys):
    """All that a client sees of each key: type, expiry and value; of a stream also its counters, its groups, and what they have not acknowledged."""
    kinds = asked(client, keys, lambda pipe, key: pipe.type(key))
    expiries = asked(client, keys, lambda pipe, key: pipe.pexpiretime(key))
    values = asked(client, keys, lambda pipe, key: READ[kinds[key]](pipe, key))
    found = {key: [kinds[key], expiries[key], values[key]] for key in keys}
    streams = [key for key in keys if kinds[key] == b"stream"]
    for key, facts in asked(client, streams, lambda pipe, key: pipe.xinfo_stream(key)).items():
        found[key] += [facts[name] for name in ("last-generated-id", "max-deleted-entry-id", "entries-added")]
    groups = []
    for key, listed in asked(client, streams, lambda pipe, key: pipe.xinfo_groups(key)).items():
        found[key] += [
            [group[name] for name in ("name", "pending", "last-delivered-id", "entries-read")] for group in listed
        ]
        groups += [(key, group["name"]) for group in listed]
    for (key, _), pending in asked(
        client, groups, lambda pipe, group: pipe.xpending_range(*group, "-", "+", 5000)
    ).items():
        found[key] += [(entry["message_id"], entry["consumer"], entry["times_delivered"]) for entry in pending]
    return found


def differences(source, target):
    """Keys, with their databases, that clients see differently."""
    found = []
    for db in range(16):
        ours, theirs = source.client(db), connected(target, db)
        keys, others = set(ours.scan_iter(count=5000)), set(theirs.scan_iter(count=5000))
        found += [(db, key, "only on one side") for key in keys ^ others]
        for batch in batches(keys & others):
            expected, actual = seen(ours, batch), seen(theirs, batch)
            found += [(db, key, expected[key][0]) for key in batch if expected[key] != actual[key]]
    return found


def arrives(report, source, port):
    """What is written to the large keys after the import has caught up arrives, while others go on writing to them."""
    ours, theirs = source.client(), connected(port)
    began = time.monotonic()
    ours.hset("large:hash", "marker", "here")
    ours.rpush("large:list", "marker")
    report.becomes(
        "a change of a large hash arrives meanwhile", lambda: theirs.hget("large:hash", "marker"), b"here", LAG_SECONDS
    )
    report.becomes(
        "and one of a large list",
        lambda: theirs.lpos("large:list", "marker", rank=-1) is not None,
        True,
        LAG_SECONDS,
    )
    report.note(f"live: {time.monotonic() - began:.1f} s until changes of the large keys had arrived")


def live(report, source, port, state):
    """Everything, while four clients write."""
    is_over, errors = threading.Event(), []
    writers = [threading.Thread(target=write, args=(source, n, is_over, errors)) for n in range(4)]
    for writer in writers:
        writer.start()
    began = time.monotonic()
    importing = polder(f"redis://127.0.0.1:{source.port}", port, state, "--follow")
    # One that never catches up would be read from for ever.
    too_late = threading.Timer(WAIT_SECONDS, importing.kill)
    too_late.daemon = True
    too_late.start()
    try:
        said = []
        while (line := importing.stderr.readline()) and "following" not in line:
            said.append(line)
        too_late.cancel()
        report.check("it catches up while the source is written to", "following" in line, "".join(said))
        seconds = time.monotonic() - began
        report.check("it says how far it is behind", re.search(r"at most \d+ s behind", line), line)
        arrives(report, source, port)
    finally:
        is_over.set()
        for writer in writers:
            writer.join()
    time.sleep(1.6)
    report.equal("the writers met no error", errors, [])
    began = time.monotonic()
    importing.send_signal(signal.SIGINT)
    code, text = ended(importing)
    report.equal("the import ends with everything moved", (code, "differ" in text), (0, True))
    print(text)
    report.note(f"live: {seconds:.1f} s until caught up, {time.monotonic() - began:.1f} s to compare")
    report.equal("all clients see the same", differences(source, port)[:5], [])
    report.equal("functions came with it", connected(port).fcall("double", 0, 21), 42)
    report.equal(
        "the source's settings are as before",
        source.client().config_get("notify-keyspace-events"),
        {"notify-keyspace-events": ""},
    )


def file(report, source, port, state):
    """The RDB file: interrupted once, and continued."""
    client = source.client()
    client.save()
    path = str(source.folder / "dump.rdb")
    code, text = ended(polder(path, port, state))
    report.equal("a target that is in use is refused", (code, "--replace" in text), (2, True))
    connected(port).flushall()
    size = os.path.getsize(path)
    # So slow that it is not at its end however late it is interrupted.
    importing = polder(path, port, state, "--limit", str(size // 100))
    proc.wait_for("the import to begin", lambda: state.exists() or importing.poll() is not None, 30)
    time.sleep(2)
    importing.send_signal(signal.SIGINT)
    code, text = ended(importing)
    report.equal("Ctrl-C ends it", (code, state.exists()), (130, True))
    began = time.monotonic()
    code, text = ended(polder(path, port, state))
    report.equal("the same command goes on", (code, state.exists()), (0, False))
    print(text)
    report.note(f"file: {size / 1e6:.0f} MB, the rest of it in {time.monotonic() - began:.1f} s")
    report.equal("all clients see what the file holds", differences(source, port)[:5], [])


def refused(report, source, port, state):
    """What cannot be moved is named, and a damaged file ends with its place."""
    client = source.client()
    client.flushall()
    client.setrange("too long", 65 << 20, "x")
    client.set("k" * ((4 << 20) + 1), "x")
    client.set("good", "x")
    client.save()
    path = source.folder / "dump.rdb"
    connected(port).flushall()
    for name in (str(path), f"redis://127.0.0.1:{source.port}"):
        code, text = ended(polder(name, port, state, "--replace"))
        named = "too long" in text and "4 MiB at most" in text.replace("64 MiB", "")
        report.equal(f"{name.split(':')[0]}: what was not moved is named", (code, named), (4, True))
        report.equal("the rest is there", connected(port).keys(), [b"good"])
    with open(path, "r+b") as cut:
        cut.truncate(1000)
    code, text = ended(polder(str(path), port, state, "--replace"))
    report.equal("a file that was cut", (code, "damaged at byte 1000" in text), (1, True))


def body(report):
    """The part."""
    with Source() as source, cluster.start() as system:
        system.settle()
        fill(source)
        used = source.client().info("memory")["used_memory"]
        keys = sum(source.client(db).dbsize() for db in DATABASES)
        report.note(
            f"the source, of version {source.client().info('server')['redis_version']}, holds {keys} keys in {used / 1e6:.0f} MB"
        )
        ports, state = [node.redis for node in system.nodes], source.folder / "state.json"
        live(report, source, ports[0], state)
        file(report, source, ports[1], state)
        refused(report, source, ports[2], state)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("import", body)
