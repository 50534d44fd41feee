"""The training load of `cargo xtask pgo`: runs an instrumented binary, whose nodes write their profiles into a folder.

The compiler optimises code that never runs here for size, so every protocol and data type gets some load.
"""

import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from e2e.harness import proc
from e2e.harness.cluster import BINARY, DevCluster
from e2e.harness.resp import Connection, ReplyError

from . import discovery, generators

NODES = 3
# Small enough that the load causes flushes, compaction and reads from table files.
MEMORY_BUDGET = "512MiB"
TIMEOUT_SECONDS = 600
ROUNDS = 10_000
ROUNDS_PER_PIPELINE = 5
VALUE = "v" * generators.VALUE_BYTES
SCRIPT = """
local id = redis.call('INCR', KEYS[1])
redis.call('HSET', KEYS[2], 'id', id, 'data', cjson.encode({ARGV[1]}))
return redis.call('HGETALL', KEYS[2])
"""
# One round. `{n}` is a random number, and `{i}` the number of the round.
COMMANDS = """
SET string:{n} {value} EX 600; GET string:{n}; TTL string:{n}; EXISTS string:{i}; MSET a:{n} 1 b:{n} 2; MGET a:{n} b:{i}
SET lock:{n} 1 NX PX 500; INCR counter:{n}; PEXPIRE counter:{n} 1000; DEL a:{n}; SETBIT bits {n} 1; PFADD visitors {n}
HSET hash:{n} a {value} b 1; HINCRBY hash:{n} b 1; HGET hash:{n} a; HGETALL hash:{n}; HDEL hash:{n} a
RPUSH list {value} {n} {i}; LPUSH list {n}; LPOP list; BRPOP list 1; LRANGE list 0 9; LLEN list
LMOVE list active LEFT RIGHT; RPOP active; RPUSH active {n}; LREM active 1 {n}
SADD set {n}; SISMEMBER set {i}; SREM set {i}; SADD tags:{n} a b c; SMEMBERS tags:{n}
ZADD zset {n} {i} {i} m{n}; ZSCORE zset {i}; ZRANK zset {i}; ZRANGE zset {n} +inf BYSCORE LIMIT 0 10
ZRANGE zset 50 59 WITHSCORES; ZPOPMIN zset
XADD stream MAXLEN ~ 1000 {i}-1 field {value}; XREADGROUP GROUP group reader COUNT 1 STREAMS stream >
XACK stream group {i}-1; XREVRANGE stream + - COUNT 5
MULTI; INCR total; SET last {n}; EXEC; EVALSHA {script} 2 ids job:{n} {value}; PUBLISH channel {n}; SCAN 0; PING
"""
BENCH_LOADS = (
    "--workload set --clients 1",
    "--workload mixed",
    "--workload mixed --protocol redis-cluster",
    "--workload mixed --protocol redis-cluster --pipeline 16",
    "--workload mixed --protocol etcd",
    "--workload mixed --pipeline 16 --keys 300k",
)


def polder(cluster: DevCluster, *words: str) -> None:
    """Runs a subcommand against the cluster."""
    command = [BINARY, *words, "--http", f"127.0.0.1:{cluster.nodes[0].http}"]
    if "--secure" in cluster.arguments:
        command += ["--profile", cluster.data / "data/certs"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"polder {' '.join(words)} exited with {done.returncode}:\n{done.stdout}{done.stderr}")


def bench(cluster: DevCluster, options: str) -> None:
    polder(cluster, "bench", "--duration", "2s", "--warmup", "100ms", "--timeout", "60s", *options.split())


def load(port: int, job: str, *options: str, keys: int = discovery.INSTANCES) -> None:
    generators.run_job(job, [port], "--keys", keys, "--seconds", 1, *options)


def strings(cluster: DevCluster) -> None:
    """Reads and writes through all nodes, on the Redis, Redis Cluster and etcd ports."""
    for options in BENCH_LOADS:
        bench(cluster, options)
    for node in cluster.nodes:
        for workload in ("set", "get"):
            bench(cluster, f"--workload {workload} --pipeline 16 --to 127.0.0.1:{node.redis}")


def structures(cluster: DevCluster) -> None:
    """The other data types, expiry, transactions, scripts and pub/sub."""
    templates = COMMANDS.strip().replace("\n", ";").split(";")
    numbers = random.Random(1)
    leader = cluster.wait_leader()
    with (
        closing(Connection(cluster.nodes[leader].redis)) as direct,
        closing(Connection(cluster.nodes[leader - 1].redis)) as forwarded,
        closing(Connection(cluster.nodes[leader].redis)) as subscriber,
    ):
        subscriber.call("SUBSCRIBE", "channel")
        direct.call("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
        script = direct.call("SCRIPT", "LOAD", SCRIPT).decode()
        for first in range(0, ROUNDS, ROUNDS_PER_PIPELINE):
            rounds = [(i, numbers.randrange(ROUNDS)) for i in range(first, first + ROUNDS_PER_PIPELINE)]
            commands = [t.format(i=i, n=n, value=VALUE, script=script).split() for i, n in rounds for t in templates]
            replies = numbers.choice((direct, direct, forwarded)).pipeline(commands)
            if errors := {c[0]: r.text for c, r in zip(commands, replies, strict=True) if isinstance(r, ReplyError)}:
                raise RuntimeError(f"commands failed: {errors}")
            for _ in rounds:
                subscriber.read()


def coordination(cluster: DevCluster) -> None:
    port = cluster.nodes[cluster.wait_leader("coordination")].etcd
    generators.fill(port, "etcd-fill", discovery.INSTANCES)
    for job in ("etcd-put", "etcd-txn", "etcd-get"):
        load(port, job, "--connections", "16")
    load(port, "etcd-watch", "--connections", "16", "--clients", "500", "--puts", "50")


def registry(cluster: DevCluster) -> None:
    registration = discovery.put("/v1/catalog/register", discovery.CATALOG_REGISTRATION)
    services = discovery.INSTANCES // discovery.INSTANCES_PER_SERVICE
    discovery.register([cluster.nodes[0].consul], discovery.INSTANCES, registration)
    node = cluster.nodes[cluster.wait_leader("registry")]
    load(node.consul, "http", *registration)
    load(node.consul, "http", *discovery.put("/v1/kv/key{n}", "{value}"))
    load(node.consul, "http", "--path", "/v1/health/service/s{n}?passing", keys=services)
    question = ("--name", "s{n}.service.consul", "--answers", str(discovery.INSTANCES_PER_SERVICE))
    for kind in (discovery.AAAA, discovery.SRV):
        load(node.dns, "dns", *question, "--type", str(kind), keys=services)


def http_apis(cluster: DevCluster) -> None:
    post = ("--method", "POST", "--header", "Content-Type: application/json")
    bodies = {"data/redis": '{"commands": [["GET", "string:{n}"]]}', "sessions": '{"user": "user{serial}"}'}
    for path, body in bodies.items():
        load(cluster.nodes[0].http, "http", *post, "--path", f"/api/v1/{path}", "--body", body)


@contextmanager
def profiled(folder: Path, *arguments: str) -> Iterator[DevCluster]:
    """A cluster that is stopped cleanly, because a process writes its profile when it exits."""
    environment = {"LLVM_PROFILE_FILE": str(folder / "%p.profraw"), "POLDER_LIMITS_MEMORY_TOTAL": MEMORY_BUDGET}
    with DevCluster(NODES, arguments=arguments, environment=environment).start(ready=False) as cluster:
        proc.wait_for("the cluster", lambda: "Ready after" in (cluster.data / "output.log").read_text())
        profiles = [folder / f"{pid}.profraw" for pid in cluster.pids()]
        yield cluster
        cluster.stop()
        if sum(path.exists() and path.stat().st_size > 0 for path in profiles) != NODES:
            raise RuntimeError("a node wrote no profile: it crashed, or the binary is not instrumented")


def main() -> None:
    folder = Path(sys.argv[1]).resolve()
    with profiled(folder) as cluster:
        for step in (strings, structures, coordination, registry, http_apis):
            print(f"   training: {step.__name__}", flush=True)
            step(cluster)
    with profiled(folder, "--secure") as cluster:
        print("   training: TLS and encryption", flush=True)
        strings(cluster)


if __name__ == "__main__":
    main()
