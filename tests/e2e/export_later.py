"""Exports load in Redis 7.2, Redis 8.8 and Valkey 9.1 with equal contents. Also large values, splits and merges, and a lost node."""

import signal
import threading

import redis

from .export import DATABASES, GATEWAY, at_port, create_namespace, fill, in_namespace, start
from .harness import conda, proc
from .harness.exports import SlowReader, export, export_threads, exported, fetch, loaded
from .harness.report import main
from .harness.resp import ask
from .import_later import SERVERS, contents, differing
from .import_redis import LATER, WAIT_SECONDS, batches, connected
from .splits import FIRST_SHARD, able, reshape

# The lease of a session, and the interval at which it is checked, with room to spare.
LEASE_SECONDS = 60
# The lengths of stream values that Redis 8.8 and Valkey 9.1 encode differently from earlier releases.
AMBIGUOUS = (16_378, 2_097_146)
STRING_BYTES = 512 << 20


def program(name, kind):
    """The server or the CLI of one of `SERVERS`."""
    environment, prefix = SERVERS[name]
    return conda.program(environment, f"{prefix}-{kind}")


def consumer_times(port):
    """The times of a stream's pending entries and consumers, to the millisecond."""
    pairs = lambda words: dict(zip(words[::2], words[1::2], strict=True))
    times = []
    for group in map(pairs, pairs(ask(port, "XINFO", "STREAM", "large:stream", "FULL", "COUNT", 0))[b"groups"]):
        times += group[b"pending"]
        times += [(c[b"name"], c[b"seen-time"], c[b"active-time"]) for c in map(pairs, group[b"consumers"])]
    return times


def one_file_for_all(report, system):
    """Without hash fields that expire."""
    port, gateway, path = system.nodes[0].redis, system.nodes[GATEWAY].redis, system.data / "all.rdb"
    fill(port)
    # Values around the sizes at which a listpack's length fields grow.
    for size in (*range(120, 130), *range(4090, 4100), *(size + by for size in AMBIGUOUS for by in (-1, 1))):
        connected(port).xadd("sizes", {"value": "x" * size})
    expected = at_port(port)
    servers = {name: program(name, "server") for name in SERVERS} | {
        "Redis 7.2": conda.program("redis-7.2", "redis-server")
    }
    for target in ("any", "any-7.2"):
        exported(gateway, path, "--target", target)
        for name, server in servers.items():
            with loaded(server, path) as copy:
                report.equal(f"{name}, --target {target}: every key", differing(expected, at_port(copy)), [])
                report.equal(f"{name}, --target {target}: the function", connected(copy).fcall("double", 0, 21), 42)
                if target != "any":
                    report.equal(f"{name}: the times of consumers", consumer_times(copy), consumer_times(port))
    for name in SERVERS:
        code, _ = fetch(program(name, "cli"), gateway, path)
        with loaded(program(name, "server"), path) as copy:
            report.equal(f"{name}, its CLI's --rdb: every key", (code, differing(expected, at_port(copy))), (0, []))
        code, _ = fetch(program(name, "cli"), gateway, path, "--functions-rdb")
        with loaded(program(name, "server"), path) as copy:
            got = (code, connected(copy).fcall("double", 0, 21), connected(copy).dbsize())
            report.equal(f"{name}, its CLI's --functions-rdb", got, (0, 42, 0))


def ambiguous_lengths(report, system):
    """A stream value of certain lengths needs the release of the server."""
    gateway, path, source = system.nodes[GATEWAY].redis, system.data / "lengths.rdb", ["--namespace", "lengths"]
    create_namespace(system, "lengths")
    client = in_namespace(gateway, "lengths", 1)
    for size in AMBIGUOUS:
        client.xadd("events", {"value": "x" * size, "next": 1})
    expected = client.xrange("events")
    done = export("--from", f"127.0.0.1:{gateway}", "--rdb", path, *source, "--target", "valkey")
    report.check("without a release the stream is named", done.returncode == 2 and b"'events'" in done.stderr, done)
    for target, server in (
        ("redis-7.0", "redis-server"),
        ("redis-7.2", conda.program("redis-7.2", "redis-server")),
        *((SERVERS[name][0], program(name, "server")) for name in SERVERS),
    ):
        exported(gateway, path, *source, "--target", target)
        with loaded(server, path) as copy:
            report.check(f"{target} has the values", connected(copy, 1).xrange("events") == expected)
            client.restore("restored", 0, connected(copy, 1).dump("events"), replace=True)
        report.check("and Polder reads its encoding", client.xrange("restored") == expected)
    client.xadd("events", {"value": "short"})
    client.xtrim("events", maxlen=1, approximate=False)
    client.delete("restored")
    report.equal("deleted values need no release", exported(gateway, path, *source)["keys"], 1)


def one_file_for_each(report, system):
    """With hash fields that expire, beside more expiring keys than are looked up one by one."""
    port, gateway, path = system.nodes[0].redis, system.nodes[GATEWAY].redis, system.data / "each.rdb"
    client = connected(port)
    for numbers in batches(range(10_100)):
        with client.pipeline(transaction=False) as pipe:
            for n in numbers:
                pipe.set(f"expiring:{n}", n, ex=LATER // 2)
            pipe.execute()
    report.check("expiring keys need no target", exported(gateway, path)["keys"] > 10_100)
    client.hexpire("large:hash", LATER, *range(0, 2000, 2))
    client.hset("all fields", mapping={"a": 1, "b": 2})
    client.hpexpireat("all fields", 2**46 - 1, "a")
    client.hexpire("all fields", LATER, "b")
    report.equal("expiring fields do", export("--from", f"127.0.0.1:{gateway}", "--rdb", "-").returncode, 2)
    of_port = lambda port: contents({db: connected(port, db) for db in DATABASES})
    expected = of_port(port)
    for name, (target, _) in SERVERS.items():
        exported(gateway, path, "--target", target)
        with loaded(program(name, "server"), path) as copy:
            report.equal(f"{name}, --target {target}: every key and field", differing(expected, of_port(copy)), [])
            report.equal(f"{name}: the times of consumers", consumer_times(copy), consumer_times(port))
        (other,) = set(SERVERS) - {name}
        with loaded(program(other, "server"), path) as copy:
            report.equal(f"{other} refuses that file", copy, None)


def while_shards_change(report, system):
    """Exports run back to back while shards are split and merged. Each follows a write to a slot that moves."""
    gateway, path = system.nodes[GATEWAY].redis, system.data / "changing.rdb"
    client = redis.RedisCluster("127.0.0.1", system.nodes[0].cluster, socket_timeout=WAIT_SECONDS)
    keys = {f"key:{n}".encode() for n in range(3000)}
    client.mset_nonatomic(dict.fromkeys(keys, "x" * 200))
    proc.wait_for("every node to be able to split", lambda: able(system))

    def change():
        for _ in range(3):
            shards = reshape(report, system, "a split", "split", str(FIRST_SHARD + 1), among=range(3))
            reshape(report, system, "a merge", "merge", str(max(shards)), among=range(3))

    changing = threading.Thread(target=report.run, args=("splits and merges", change))
    changing.start()
    wrong, number = [], 0
    while changing.is_alive():
        number += 1
        # Slot 9191 is in the half that moves.
        client.mset({"{t9}a": number, "{t9}b": number})
        exported(gateway, path, "--namespace", "cluster")
        # Redis does not start with a file that has a key twice.
        with loaded("redis-server", path) as copy:
            found = set(connected(copy).keys("key:*")), connected(copy).mget("{t9}a", "{t9}b")
        wrong += [number] if found != (keys, [b"%d" % number] * 2) else []
    report.equal(f"each of {number} exports has every key and the latest write", wrong, [])


def large_values(report, system):
    """Memory does not grow with a value, and a lost node ends the exports that it takes part in."""
    gateway, path, login = system.nodes[GATEWAY].redis, system.data / "large.rdb", ("large/default", "any")
    create_namespace(system, "large")
    in_namespace(gateway, "large").setbit("longest", 8 * STRING_BYTES - 1, 1)
    before = {pid: proc.peak_rss_bytes(pid) for pid in system.pids()}
    summary = exported(gateway, path, "--namespace", "large")
    growth = max(proc.peak_rss_bytes(pid) - peak for pid, peak in before.items())
    report.check("a string of 512 MiB takes no node an eighth of that", growth < STRING_BYTES / 8, growth)
    with loaded(program("Valkey 9.1", "server"), path) as copy:
        got = (summary["keys"], ask(copy, "STRLEN", "longest"), ask(copy, "BITPOS", "longest", 1))
        report.equal("Valkey 9.1 has all of it", got, (1, STRING_BYTES, 8 * STRING_BYTES - 1))
    path.unlink()

    holders = lambda: [index for index, process in system.processes.items() if export_threads(process.pid)]
    report.becomes("no session is left", holders, [])
    with SlowReader(gateway, login) as reader:
        (holder,) = holders()
        system.kill_node(holder)
        report.equal("an export ends without its mark when its replica is lost", reader.finish(), None)
    with SlowReader(gateway, login):
        report.equal("the next one reads another replica", len(holders()), 1)
        system.processes[GATEWAY].send_signal(signal.SIGKILL)
        report.becomes("its snapshots are released when the client's node is lost", holders, [], LEASE_SECONDS)


def body(report):
    """The part."""
    with start() as system:
        for case in (one_file_for_all, ambiguous_lengths, one_file_for_each, while_shards_change, large_values):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("export-later", body)
