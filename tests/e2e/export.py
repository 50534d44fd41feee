"""`polder export` and `redis-cli --rdb`: Redis 7.0 and `polder import` load the files, and redis-py compares both sides."""

import os
import random
import signal
import socket
import stat
import subprocess
import threading

import redis

from .gateways import GATEWAYS, Cluster
from .harness import audit_log, proc
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.exports import SlowReader, export, export_threads, exported, fetch, loaded
from .harness.report import main
from .harness.resp import Connection, ReplyError, ask, encode
from .harness.secure import SecureNodes
from .import_later import contents, differing
from .import_redis import LATER, LIBRARY, WAIT_SECONDS, batches, connected, seen, small
from .joining import make_token
from .splits import FIRST_SHARD, able, reshape, shards_of

DATABASES = (0, 3, 15)
GATEWAY = GATEWAYS[0]
# A string of this size fills all buffers between a node and a client that does not read. It is sparse, so it is cheap to store.
STALLING_BYTES = 32 << 20


def start():
    """Three nodes, and a gateway, which has no replica."""
    system = Cluster(dict.fromkeys(range(3), "all"), founders=3)
    system.start()
    try:
        system.token = make_token(system, 0, "--gateways")
        system.add_gateway(GATEWAY)
    except BaseException:
        system.destroy()
        raise
    return system


def in_namespace(port, name, db=0):
    """A client of a namespace of one shard."""
    return redis.Redis(port=port, db=db, username=f"{name}/default", password="any", socket_timeout=WAIT_SECONDS)


def create_namespace(system, name, layout="single"):
    """Creates a namespace, and waits until the gateway serves it."""
    code, said = system.admin(0, "namespace", "create", name, "--layout", layout)
    assert code == 0, said

    def is_served():
        with Connection(system.nodes[GATEWAY].redis) as connection:
            return connection.pipeline([["AUTH", f"{name}/default", "any"]]) == ["OK"]

    proc.wait_for(f"the gateway to serve {name}", is_served)


def fill(port):
    """Every type in each form that Polder stores it in, and what is stored but no longer exists."""
    rng = random.Random(7)
    connected(port, 5).set("flushed", "x", ex=LATER)
    connected(port, 5).flushdb()
    for db in DATABASES:
        with connected(port, db).pipeline(transaction=False) as pipe:
            for n in range(10):
                small(pipe, n, rng)
            pipe.execute()
    client = connected(port)
    client.function_load(LIBRARY)
    client.mset({b"\x00binary\xff\r\n": bytes(range(256)), "": "no name", "empty": "", "k" * 70_000: -12})
    client.pfadd("hll:sparse", *range(20))
    client.pfadd("hll:dense", *range(5000))
    client.geoadd("geo", (13.361389, 38.115556, "Palermo"))
    client.zadd("scores", {"low": float("-inf"), "high": float("inf"), "third": 1 / 3, "tiny": 5e-324})
    client.set("large:string", rng.randbytes(1_500_000))
    client.setrange("large:string", 700_000, "patched")
    client.setbit("sparse", 8 * 2_000_000, 1)
    client.setbit("sparse", 8 * 2_100_000, 0)
    words = [f"{n}:{'x' * 300}" for n in range(2000)]
    client.rpush("large:list", *words)
    client.lpop("large:list", 10)
    client.sadd("large:set", *words)
    client.zadd("large:zset", {word: n / 3 for n, word in enumerate(words)})
    client.hset("hash to rename", mapping=dict(enumerate(words)))
    client.rename("hash to rename", "large:hash")
    client.expire("large:hash", LATER)
    fill_streams(client)


def fill_streams(client):
    """Streams that were trimmed and emptied, with groups in all states."""
    with client.pipeline(transaction=False) as pipe:
        for n in range(1, 4401):
            pipe.xadd("large:stream", {"n": n} if n % 7 else {"other": "x" * (n % 900), "n": n}, id=f"{n}-{n % 3}")
        pipe.execute()
    client.xtrim("large:stream", maxlen=4300, approximate=False)
    client.xgroup_create("large:stream", "readers", "0")
    client.xreadgroup("readers", "many", {"large:stream": ">"}, count=4200)
    client.xreadgroup("readers", "few", {"large:stream": ">"}, count=5)
    client.xclaim("large:stream", "readers", "few", 0, ["200-2"])
    client.xack("large:stream", "readers", "201-0")
    client.xdel("large:stream", "202-1", "4400-2")
    client.xgroup_createconsumer("large:stream", "readers", "idle")
    client.xgroup_create("large:stream", "delayed", "$")
    client.execute_command("XGROUP", "SETPOLICY", "large:stream", "delayed", "DELAY", 1000)
    client.xgroup_create("large:stream", "destroyed", "0")
    client.xreadgroup("destroyed", "gone", {"large:stream": ">"}, count=300)
    client.xgroup_destroy("large:stream", "destroyed")
    client.xgroup_create("empty:stream", "waiting", "$", mkstream=True)


def everything(client_of):
    """What redis-py sees in all databases, with the commands of Redis 7.0."""
    found = {}
    for db in range(16):
        client = client_of(db)
        for keys in batches(set(client.scan_iter(count=1000))):
            found |= {(db, key): facts for key, facts in seen(client, keys).items()}
    return found


def at_port(port):
    """`everything` of a server."""
    return everything(lambda db: connected(port, db))


def import_into(system, name, path):
    """Imports a file into a new namespace."""
    create_namespace(system, name)
    command = [BINARY, "import", path, "--namespace", name, "--to", f"127.0.0.1:{system.nodes[GATEWAY].redis}"]
    subprocess.run([*command, "--state", system.data / "state"], check=True, capture_output=True, timeout=ADMIN_SECONDS)


def every_type(report, system):
    """One namespace, through a gateway and through a node with a replica."""
    port, gateway, path = system.nodes[0].redis, system.nodes[GATEWAY].redis, system.data / "all.rdb"
    fill(port)
    expected = at_port(port)
    summary = exported(gateway, path)
    got = (summary["keys"], summary["libraries"], summary["bytes"], summary["omitted"]["group_policies"])
    report.equal("the summary is true", got, (len(expected), 1, path.stat().st_size, 1))
    report.check("it counts the consumer that was never active", summary["omitted"]["consumer_active_times"] >= 1)
    report.equal("only the owner can read the file", stat.S_IMODE(path.stat().st_mode), 0o600)
    checked = subprocess.run(["redis-check-rdb", path], capture_output=True, text=True, check=False)
    report.check("redis-check-rdb verifies the checksum", "Checksum OK" in checked.stdout, checked.stdout)
    with loaded("redis-server", path) as copy:
        report.equal("Redis 7.0 has every key", differing(expected, at_port(copy)), [])
        report.equal("and the function", connected(copy).fcall("double", 0, 21), 42)
        report.equal("and counts a HyperLogLog", ask(copy, "PFCOUNT", "hll:dense"), ask(port, "PFCOUNT", "hll:dense"))
    import_into(system, "copy", path)
    report.equal(
        "polder import has every key", differing(expected, everything(lambda db: in_namespace(port, "copy", db))), []
    )

    report.equal("redis-cli --rdb succeeds", fetch("redis-cli", system.nodes[1].redis, path)[0], 0)
    with loaded("redis-server", path) as copy:
        report.equal("its file has every key", differing(expected, at_port(copy)), [])
    for name, write in (
        ("redis-cli --functions-rdb", lambda: fetch("redis-cli", gateway, path, "--functions-rdb")),
        ("--functions-only", lambda: exported(gateway, path, "--functions-only")),
    ):
        write()
        with loaded("redis-server", path) as copy:
            got = (connected(copy).fcall("double", 0, 21), connected(copy).info("keyspace"))
            report.equal(f"{name} writes the function and no key", got, (42, {}))


def field_expiry(report, system):
    """Hash fields that expire need a target, or consent to drop their times."""
    gateway, path = system.nodes[GATEWAY].redis, system.data / "fields.rdb"
    create_namespace(system, "fields")
    client, source = in_namespace(gateway, "fields", 2), ["--namespace", "fields"]
    client.hset("session", mapping={"a": 1, "b": 2, "c": 3})
    client.hexpire("session", LATER, "a")
    client.hexpire("session", 2 * LATER, "b")
    done = export("--from", f"127.0.0.1:{gateway}", "--rdb", path, *source)
    is_named = b"'session' in database 2" in done.stderr and b"--target" in done.stderr
    report.equal("without a target the hash is named", (done.returncode, is_named, path.exists()), (2, True, False))
    login = ["--user", "fields/default", "--pass", "any"]
    code, said = fetch("redis-cli", gateway, path, "--rdb", *login)
    report.check("redis-cli is told the remedy", code != 0 and "rdb-export-target" in said, said)
    for target, magic in (("redis-8.8", b"REDIS0012"), ("valkey", b"VALKEY080")):
        exported(gateway, path, *source, "--target", target)
        import_into(system, magic.decode().lower(), path)
        copy = in_namespace(gateway, magic.decode().lower(), 2)
        got = (path.read_bytes()[:9], contents({2: copy}))
        report.equal(f"--target {target} keeps the times", got, (magic, contents({2: client})))
    ask(gateway, "CONFIG", "SET", "rdb-export-target", "valkey")
    code, _ = fetch("redis-cli", gateway, path, "--rdb", *login)
    ask(gateway, "CONFIG", "SET", "rdb-export-target", "any")
    report.equal("the parameter selects the format for redis-cli", (code, path.read_bytes()[:9]), (0, b"VALKEY080"))
    summary = exported(gateway, path, *source, "--drop-field-expiry")
    with loaded("redis-server", path) as copy:
        got = (summary["omitted"]["field_expiries"], connected(copy, 2).hgetall("session"))
        report.equal("--drop-field-expiry counts what it drops", got, (2, client.hgetall("session")))
    client.function_load("#!lua name=valkey_only\nserver.register_function('f', function() return 1 end)")
    done = export("--from", f"127.0.0.1:{gateway}", "--rdb", path, *source, "--target", "redis", "--force")
    report.equal(
        "a library that only Valkey loads is named", (done.returncode, b"name=valkey_only" in done.stderr), (2, True)
    )


def sharded(report, system):
    """All shards go into one file, as they were when the export began."""
    gateway, path = system.nodes[GATEWAY].redis, system.data / "sharded.rdb"
    client = redis.RedisCluster("127.0.0.1", system.nodes[0].cluster, socket_timeout=WAIT_SECONDS)
    expected = {f"key:{n}".encode(): str(n).encode() for n in range(1500)}
    client.mset_nonatomic(expected)
    with Connection(system.nodes[0].cluster) as connection:
        connection.call("FUNCTION", "LOAD", LIBRARY)

    def check(name):
        with loaded("redis-server", path) as copy:
            connected(copy).delete("stall{b}")
            keys = connected(copy).keys()
            got = dict(zip(keys, connected(copy).mget(keys), strict=True))
            report.equal(name, (differing(expected, got), connected(copy).fcall("double", 0, 21)), ([], 42))

    proc.wait_for("every node to be able to split", lambda: able(system))
    # Its slot, 3300, is in the first shard.
    client.setbit("stall{b}", 8 * STALLING_BYTES, 1)
    with SlowReader(gateway, ("cluster/default", "any")) as reader:
        client.mset_nonatomic(dict.fromkeys(expected, "later"))
        shards = reshape(report, system, "a split", "split", str(FIRST_SHARD + 1), among=range(3))
        path.write_bytes(reader.finish())
    check("an export shows neither later writes nor a split")
    client.delete("stall{b}")
    expected = dict.fromkeys(expected, b"later")
    exported(gateway, path, "--namespace", "cluster")
    check("after a split, every key is there once")
    reshape(report, system, "a merge", "merge", str(max(shards)), among=range(3))
    report.equal("redis-cli exports from the sharded port", fetch("redis-cli", system.nodes[2].cluster, path)[0], 0)
    check("after a merge, every key is there once")
    report.equal("there were three shards", len(shards_of(system, 0)), 3)


def error_of(call, *words):
    """The text of the error reply that a call raises."""
    try:
        call(*words)
    except ReplyError as error:
        return str(error)
    return "no error"


def limits(report, system):
    """Clients that stall, leave, are killed or lose their permission release their snapshots."""
    gateway, login = system.nodes[GATEWAY].redis, ("slow/default", "any")
    create_namespace(system, "slow")
    client = in_namespace(gateway, "slow")
    client.setbit("stall", 8 * STALLING_BYTES, 1)
    sessions = lambda: sum(map(export_threads, system.pids()))
    with SlowReader(gateway, login), SlowReader(gateway, login) as second:
        report.becomes("two stalled exports hold snapshots", sessions, 2)
        report.equal("a third is refused", error_of(SlowReader, gateway, login).split()[0], "BUSY")
        report.equal("other clients are served", (client.set("k", "v"), client.get("k")), (True, b"v"))
        client.client_kill_filter(_id=second.id)
        report.becomes("CLIENT KILL ends one", sessions, 1)
        report.equal("its file has no end", second.finish(), None)
    report.becomes("a client that leaves ends the other", sessions, 0)

    ask(gateway, "ACL", "SETUSER", "dump", "on", ">secret", "allnamespaces", "+@all", "%R~*")
    with SlowReader(gateway, ("slow/dump", "secret")) as reader:
        ask(gateway, "ACL", "SETUSER", "dump", "resetkeys", "~app:*")
        report.becomes("losing the permission ends an export", sessions, 0)
        report.equal("its file has no end", reader.finish(), None)
    refusal = error_of(SlowReader, gateway, ("slow/dump", "secret"))
    report.check("SYNC needs all keys", refusal.startswith("NOPERM") and "read all keys" in refusal, refusal)

    command = [BINARY, "export", "--from", f"127.0.0.1:{gateway}", "--namespace", "slow", "--rdb", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        report.equal("- writes to standard output", process.stdout.read(9), b"REDIS0010")
        process.send_signal(signal.SIGINT)
        report.equal("Ctrl-C ends an export whose pipe is full", process.wait(ADMIN_SECONDS), 130)
    ask(gateway, "CONFIG", "SET", "repl-timeout", 1)
    with SlowReader(gateway, login) as reader:
        report.becomes("repl-timeout ends a stalled export", sessions, 0)
        report.equal("its file has no end", reader.finish(), None)
    ask(gateway, "CONFIG", "SET", "repl-timeout", 60)


def refusals(report, system):
    """Replicas, and mistakes in the command line."""
    port, folder = system.nodes[0].redis, system.data / "out"
    with Connection(port) as connection:
        handshake = connection.call("REPLCONF", "listening-port", 6380, "capa", "psync2")
        refused = [error_of(connection.call, *words) for words in (["PSYNC", "?", "-1"], ["SYNC"])]
        got = (handshake, ["capa eof" in text for text in refused], connection.call("PING"))
        report.equal("a replica that needs the size is refused with the reason", got, ("OK", [True, True], "PONG"))
    folder.mkdir()
    path, http = folder / "dump.rdb", ["--http", f"127.0.0.1:{system.nodes[0].http}"]
    path.write_text("precious")
    for name, words, code, text in (
        ("an existing file", ["--rdb", path], 2, "--force"),
        ("a folder", ["--rdb", folder, "--force"], 2, "not a regular file"),
        ("a missing folder", ["--rdb", folder / "absent" / "dump.rdb"], 2, "cannot be written"),
        ("JSON beside the file", ["--rdb", "-", "--json"], 2, "standard output"),
        ("an unknown target", ["--rdb", "-", "--target", "redis-6"], 2, "valkey"),
        ("an unknown namespace", ["--rdb", path, "--force", "--namespace", "absent"], 2, "no namespace 'absent'"),
        ("an etcd namespace", ["--rdb", path, "--force", "--namespace", "coordination"], 2, "etcdctl snapshot save"),
    ):
        done = export(*http, *words)
        report.check(f"{name} is refused", done.returncode == code and text.encode() in done.stderr, done.stderr)
    report.equal("failures change no file", {f.name: f.read_text() for f in folder.iterdir()}, {"dump.rdb": "precious"})
    done = export(*http, "--rdb", path, "--force")
    report.check("--http finds the Redis port, and omissions are printed", b"left out: policies" in done.stdout, done)


def broken_transfers(report, system):
    """A server that cuts its file short, fails, or alters a byte."""
    folder = system.data / "broken"
    folder.mkdir()
    whole = export("--from", f"127.0.0.1:{system.nodes[0].redis}", "--functions-only", "--rdb", "-").stdout
    chunk = lambda data: b"*3\r\n:0\r\n*5\r\n" + b":0\r\n" * 5 + encode(data).removeprefix(b"*1\r\n")

    def run(answer, destination):
        with socket.create_server(("127.0.0.1", 0)) as server:

            def serve():
                with server.accept()[0] as client:
                    for reply in (b"+PONG\r\n", b"+OK\r\n", answer):
                        client.recv(4096)
                        client.sendall(reply)

            threading.Thread(target=serve, daemon=True).start()
            return export("--from", f"127.0.0.1:{server.getsockname()[1]}", "--rdb", destination)

    report.equal("an intact file is accepted", run(chunk(whole) + b"+OK\r\n", "-").stdout, whole)
    for name, answer, text in (
        ("a closed connection", chunk(whole), b"closed the connection"),
        ("a late error", chunk(whole) + b"-TRYAGAIN node 2 is lost\r\n", b"node 2 is lost"),
        ("an altered byte", chunk(whole.replace(b"double", b"triple")) + b"+OK\r\n", b"checksum"),
    ):
        done, piped = run(answer, folder / "dump.rdb"), run(answer, "-")
        got = (done.returncode, text in done.stderr, list(folder.iterdir()), len(piped.stdout) <= len(whole) - 8)
        report.equal(f"{name} leaves no file, and no checksum in a pipe", got, (1, True, [], True))


def secure(report):
    """TLS, each kind of login, and the audit log."""
    with SecureNodes({"auth.required": "true"}, nodes=1).start() as system:
        node, path = system.nodes[0], system.data / "shop.rdb"
        assert system.admin(0, "namespace", "create", "shop", "--layout", "single")[0] == 0
        with system.connect(0) as root:
            root.call("ACL", "SETUSER", "dump", "on", ">secret", "allnamespaces", "+ping", "+replconf", "+sync", "%R~*")
            root.call("ACL", "SETUSER", "app", "on", "+@all", "-@dangerous", "~*")
            root.call("AUTH", "shop/root", "")
            root.call("SET", "only in shop", "v")
            report.equal("a certificate chooses a namespace", root.call("ACL", "WHOAMI"), b"root")
            report.equal("but not another user", error_of(root.call, "AUTH", "shop/dump", "").split()[0], "WRONGPASS")
        with system.connect(0, user=None) as nobody:
            refusal = error_of(nobody.call, "AUTH", "shop/default", "")
            report.equal("without a certificate that is no login", refusal.split()[0], "WRONGPASS")
        output = ["--namespace", "shop", "--rdb", path, "--force"]
        http, direct = ["--http", f"https://{node.host}:{node.http}"], ["--from", f"{node.host}:{node.redis}"]
        environment = {**os.environ, "POLDER_PASSWORD": "secret"}
        for name, words in (
            ("a certificate", [*http, *system.flags()]),
            ("a password", [*direct, *system.flags(None), "--login", "dump"]),
        ):
            done = export(*words, *output, environment=environment)
            report.check(f"an export with {name}", done.returncode == 0 and b"only in shop" in path.read_bytes(), done)
            path.unlink()
        for name, user, code in (("no login", None, b"NOAUTH"), ("a user without @dangerous", "app", b"NOPERM")):
            done = export(*direct, *system.flags(user), "--rdb", path)
            report.check(f"{name} is refused", done.returncode == 1 and code in done.stderr, done)
        report.equal(
            "redis-cli over TLS", fetch("redis-cli", node.redis, path, "--rdb", "--tls", *system.flags())[0], 0
        )

        def recorded():
            records = audit_log.query(system, "--action", "sync")
            return sorted((r["user"], r["namespace"]) for r in records if r["outcome"] == "success")

        report.becomes("each export is audited", recorded, [("dump", "shop"), ("root", "default"), ("root", "shop")])


def body(report):
    """The part."""
    with start() as system:
        for case in (every_type, field_expiry, sharded, limits, refusals, broken_transfers):
            report.run(case.__name__, case, report, system)
        report.equal("no node has ended by itself", system.dead(), {})
    report.run("secure", secure, report)


if __name__ == "__main__":
    main("export", body)
