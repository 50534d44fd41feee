"""`polder import` from Redis 8.8 and Valkey 9.1: live, by every kind of file, by pipe and by RESTORE. redis-py compares both sides."""

import gzip
import json
import random
import subprocess

import redis

from .harness import cluster, conda, proc
from .harness.report import main
from .import_redis import LATER, LIBRARY, WAIT_SECONDS, Source, batches, connected, seen, small

SERVERS = {"Redis 8.8": ("redis-8.8", "redis"), "Valkey 9.1": ("valkey-9.1", "valkey")}
# As `openssl rand -base64` makes them.
PASSWORD = "k3/Zq+8w/A=="
DATABASES = (0, 7)
# Elements of 2 kB, so that a value of them is imported in parts.
LARGE = [f"{n}:{'x' * 2000}" for n in range(700)]
# Keys of Redis 8.8 whose types Polder does not serve.
UNSERVED = {b"array", b"vectors"}


def fill(source, is_redis):
    """Every type, in its packed and its general encoding, small and large."""
    rng = random.Random(7)
    for db in DATABASES:
        with source.client(db).pipeline(transaction=False) as pipe:
            for n in range(10):
                small(pipe, n, rng)
            pipe.execute()
    client = source.client()
    client.function_load(LIBRARY)
    client.set(b"\x00binary\xff\r\n", bytes(range(256)))
    client.pfadd("hll", *range(2000))
    client.setbit("bits", 100_001, 1)
    client.geoadd("geo", (13.361389, 38.115556, "Palermo"))
    client.set("large:string", rng.randbytes(1_500_000))
    for size, words in (("packed", ["a", "b", "7"]), ("general", LARGE[:5]), ("large", LARGE)):
        client.rpush(f"{size}:list", *words)
        client.sadd(f"{size}:set", *words)
        client.zadd(f"{size}:zset", {word: n / 3 for n, word in enumerate(words)})
        for key in (f"{size}:hash", f"{size}:expiring"):
            client.hset(key, mapping=dict(enumerate(words)))
        client.hexpire(f"{size}:expiring", LATER, *range(0, len(words), 2))
        stream = f"{size}:stream"
        for n, word in enumerate(words, 1):
            client.xadd(stream, {"word": word}, id=f"{n}-1")
        client.xgroup_create(stream, "readers", "0")
        client.xreadgroup("readers", "one", {stream: ">"}, count=3)
        if is_redis:
            client.execute_command("XNACK", stream, "readers", "FAIL", "IDS", 1, "2-1")
            client.execute_command("XADD", stream, "IDMP", "producer", "first", "*", "word", "once")
    client.execute_command("MSETEX", 2, "a", 1, "b", 2, "EX", LATER)
    client.execute_command("SET", "a", 3, "IFEQ", 1, "KEEPTTL")
    if is_redis:
        client.execute_command("XACKDEL", "packed:stream", "readers", "ACKED", "IDS", 1, "1-1")
        client.execute_command("ARSET", "array", 0, "short", 1, 3.5, "x" * 100)
        client.execute_command("VADD", "vectors", "VALUES", 2, 1, 2, "element")


def contents(clients):
    """All that redis-py sees in some databases, with the expiry times of hash fields."""
    found = {}
    for db, client in clients.items():
        for keys in batches(set(client.scan_iter(count=1000)) - UNSERVED):
            for key, facts in seen(client, keys).items():
                if facts[0] == b"hash":
                    facts.append(client.hpexpiretime(key, *sorted(facts[2])))
                if key == b"hll":
                    # Polder's PFADD stores the count in the header, and that of Redis only marks it as stale.
                    facts[2] = facts[2][:8] + facts[2][16:]
                found[db, key] = facts
    return found


def differing(expected, actual):
    """The first few keys that differ."""
    return [key for key in sorted(expected.keys() | actual.keys()) if expected.get(key) != actual.get(key)][:5]


class Trial:
    """Imports from one server into one cluster."""

    def __init__(self, report, name, source, system):
        self.report, self.name, self.source, self.system = report, name, source, system
        self.port = system.nodes[0].redis
        self.expected = contents({db: source.client(db) for db in DATABASES})
        self.unserved = sorted(f"0: {key.decode()}" for key in UNSERVED if source.client().exists(key))
        self.url = f"redis://importer:{PASSWORD}@127.0.0.1:{source.port}"

    def run(self, path, *options, stdin=None):
        """The exit code and the report of an import."""
        command = [
            cluster.BINARY,
            "import",
            path,
            "--to",
            f"127.0.0.1:{self.port}",
            "--json",
            "--state",
            self.source.folder / "state",
        ]
        done = subprocess.run([*command, *options], input=stdin, capture_output=True, timeout=WAIT_SECONDS, check=False)
        if done.returncode not in (0, 4):
            raise RuntimeError(f"the import of {path} ends with {done.returncode}: {done.stdout} {done.stderr}")
        return done.returncode, json.loads(done.stdout)

    def check(self, how, path, stdin=None):
        """An import into the empty default namespace brings everything, and its report is true."""
        target = connected(self.port)
        target.flushall()
        target.function_flush()
        code, said = self.run(path, stdin=stdin)
        name = f"{self.name}, {how}"
        self.report.equal(
            f"{name}: every key",
            differing(self.expected, contents({db: connected(self.port, db) for db in DATABASES})),
            [],
        )
        self.report.equal(f"{name}: the library", target.fcall("double", 0, 21), 42)
        named = sorted(key for keys in said["not_moved"].values() for key in keys["named"])
        got = (code, said["keys"], said["libraries"], named, said["omitted"], said["different"]["count"])
        self.report.equal(
            f"{name}: the report", got, (4 if self.unserved else 0, len(self.expected), 1, self.unserved, [], 0)
        )

    def restore(self):
        """Every key travels by DUMP and RESTORE."""
        connected(self.port).flushall()
        targets = {db: connected(self.port, db) for db in DATABASES}
        for (db, key), facts in self.expected.items():
            targets[db].restore(key, max(facts[1], 0), self.source.client(db).dump(key), absttl=True)
        self.report.equal(f"{self.name}, RESTORE: every key", differing(self.expected, contents(targets)), [])

    def namespace(self, layout, path):
        """Database 0 arrives in another namespace, and nothing in the default one."""
        name = f"{layout}-{self.source.port}"
        http = f"127.0.0.1:{self.system.nodes[0].http}"
        subprocess.run(
            [cluster.BINARY, "namespace", "create", name, "--layout", layout, "--http", http],
            check=True,
            capture_output=True,
        )
        connected(self.port).flushall()
        self.run(path, "--namespace", name)
        kind = redis.RedisCluster if layout == "sharded" else redis.Redis
        client = kind("127.0.0.1", self.port, username=f"{name}/default", password="any", socket_timeout=WAIT_SECONDS)
        expected = {place: facts for place, facts in self.expected.items() if place[0] == 0}
        self.report.equal(
            f"{self.name}, a {layout} namespace: every key", differing(expected, contents({0: client})), []
        )
        self.report.equal(f"{self.name}, a {layout} namespace: no key elsewhere", connected(self.port).dbsize(), 0)


def rewrite(client, preamble):
    """Rewrites the append-only file, with or without RDB data."""
    client.config_set("aof-use-rdb-preamble", preamble)
    client.bgrewriteaof()
    busy = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    proc.wait_for("the rewrite", lambda: not any(client.info("persistence")[name] for name in busy), WAIT_SECONDS)
    assert client.info("persistence")["aof_last_bgrewrite_status"] == "ok"


def from_server(report, system, name):
    """Every way in, from one server."""
    environment, prefix = SERVERS[name]
    with Source(
        conda.program(environment, f"{prefix}-server"), "--appendonly", "yes", "--appendfsync", "always"
    ) as source:
        fill(source, prefix == "redis")
        client, rdb, log = source.client(), source.folder / "dump.rdb", source.folder / "appendonlydir"
        client.execute_command("ACL", "SETUSER", "importer", "on", f">{PASSWORD}", "~*", "&*", "+@all")
        client.config_set("repl-diskless-sync-delay", 0)
        client.save()
        trial = Trial(report, name, source, system)
        trial.check("live", trial.url)
        trial.check("RDB file", rdb)
        trial.check("gzip on standard input", "-", gzip.compress(rdb.read_bytes(), 1))
        if prefix == "redis":
            command = [conda.program(environment, "redis-cli"), "-p", str(source.port), "--rdb", "-"]
            trial.check(
                "redis-cli --rdb in a pipe",
                "/dev/stdin",
                subprocess.run(command, capture_output=True, check=True).stdout,
            )
        trial.check("appendonlydir as logged", log)
        rewrite(client, "yes")
        trial.check("appendonlydir rewritten, RDB preamble yes", log)
        # Redis cannot rewrite a vector set as commands.
        client.delete("vectors")
        trial = Trial(report, name, source, system)
        rewrite(client, "no")
        trial.check("appendonlydir rewritten, RDB preamble no", log)
        trial.restore()
        trial.namespace("single", rdb)
        trial.namespace("sharded", trial.url)


def body(report):
    """The part."""
    with cluster.start() as system:
        system.settle()
        for name in SERVERS:
            report.run(name, from_server, report, system, name)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("import-later", body)
