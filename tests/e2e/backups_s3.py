"""A schedule on MinIO under load, while leaders are killed, a shard splits and the store fails. Then FLUSHALL, and restores to before it."""

import base64
import itertools
import json
import random
import threading
import time
from datetime import UTC, datetime

from .harness import contents, proc
from .harness.client import Client
from .harness.contents import Etcd, connect, differing
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.restores import polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job, settled_second
from .harness.stores import FaultyProxy, Minio

BUILT_IN = ("default", "cluster", "coordination")
SETTINGS = {"namespaces.cluster.shards": 4}
# Longer than a minute, so that every request of the job times out or fails several times.
AWAY_SECONDS = 120


class Load:
    """Writers of every type, and one that numbers its writes across all three namespaces, each after the previous is acknowledged."""

    def __init__(self, system):
        self.system, self.stopped, self.errors, self.writes = system, threading.Event(), [], 0
        self.threads = [
            threading.Thread(target=self._guarded, args=job)
            for job in ((self._mixed, 0), (self._mixed, 1), (self._chain,))
        ]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def _guarded(self, work, *args):
        try:
            work(*args)
        except Exception as error:  # noqa: BLE001 - reported as a failed check
            self.errors.append(repr(error))

    def _clients(self):
        return [Client([getattr(node, port) for node in self.system.nodes]) for port in ("redis", "cluster")]

    def _mixed(self, which):
        client, rng = self._clients()[which], random.Random(which)
        while not self.stopped.is_set():
            n, word = rng.randrange(40), rng.randbytes(rng.randrange(1, 200)).hex()
            commands = [
                ("SET", f"string:{n}", word, "EX", contents.LATER),
                ("HSET", f"hash:{n}", word[:3], word),
                ("SADD", f"set:{n}", word[:4]),
                ("ZADD", f"zset:{n}", n, word[:4]),
                ("RPUSH", f"list:{n}", word),
                ("LPOP", f"list:{n}"),
                ("XADD", f"stream:{n}", "MAXLEN", 50, "*", "word", word),
                ("DEL", f"hash:{rng.randrange(400)}"),
            ]
            client.patiently(*rng.choice(commands), seconds=60)
            self.writes += 1

    def _chain(self):
        clients = self._clients()
        for n in itertools.takewhile(lambda _: not self.stopped.is_set(), itertools.count()):
            if n % 4 < 3:
                clients[min(n % 4, 1)].patiently("SET", f"chain:{n % 400}", n, seconds=60)
            else:
                proc.wait_for("a put", lambda n=n: self._put(n), 60)

    def _put(self, n):
        try:
            return Etcd(random.choice(self.system.nodes)).put(f"chain:{n % 400}", str(n))
        except (OSError, KeyError):
            return None


def dumps(system, names):
    # A cluster client scans node by node, and would miss a shard whose leader changes meanwhile.
    system.settle()
    node, (single, sharded, etcd) = system.nodes[0], names
    return [
        contents.dump(connect(node, single)),
        contents.dump(connect(node, sharded, sharded=True)),
        Etcd(node, etcd).dump(),
    ]


def restore_as(node, url, at, suffix):
    names = [f"{name}-{suffix}" for name in BUILT_IN]
    words = [word for old, new in zip(BUILT_IN, names, strict=True) for word in ("--namespace", old, "--as", new)]
    succeeds(node, "restore", "--from", url, "--at", at, *words)
    return names


def chain_of(node, names):
    """The numbers in the chain's keys."""
    single, sharded = connect(node, names[0]), connect(node, names[1], sharded=True)
    values = [(sharded if n % 4 else single).get(f"chain:{n}") for n in range(400) if n % 4 < 3]
    values = [value for value in values if value is not None]
    pairs = Etcd(node, names[2]).call("kv/range", key="chain:", range_end="chain;").get("kvs", [])
    return sorted(map(int, values + [base64.b64decode(pair["value"]) for pair in pairs]))


def refusals(report, node, store):
    wrong = store.credentials.with_name("wrong")
    wrong.write_text(store.credentials.read_text().replace("-secret", "-wrong"))
    for url, hint in [
        (store.url("x", bucket="missing"), "does not exist"),
        (store.url("x", credentials=wrong), "secret key is wrong"),
    ]:
        code, output = polder(node, "backup", "create", "--to", url)
        report.check(f"refused at once: {hint}", code == 2 and hint in output["error"]["message"], output)


def disturb(report, system, proxy, load):
    """Kills leaders, splits a shard and breaks the store. Returns times at which the load ran."""
    times = []
    for namespace in ("system", "default", "cluster", "coordination"):
        victim = proc.wait_for("a leader", lambda name=namespace: {system.leader(name)} - {None}).pop()
        if namespace == "cluster":
            shard = system.shards("cluster")[0]["id"]
            report.equal("a split begins", order(system, victim - 1, "split", str(shard))[0], 0)
        system.kill_node(victim)
        times.append(archived(system, index=victim - 1))
        system.start_node(victim)
        system.wait_ready()
    report.becomes("the shard has split", lambda: len(system.shards("cluster")), 5, ARCHIVE_SECONDS)
    for mode, seconds in [("slow", 6), ("busy", 6), ("full", 6), ("mute", 6), ("away", AWAY_SECONDS)]:
        faults, writes, proxy.mode = proxy.faults, load.writes, mode
        time.sleep(seconds)
        problem, proxy.mode = job(system)["problem"], None
        times.append(time.time() - seconds / 2)
        is_reported = mode in ("slow", "mute") or problem is not None
        report.check(
            f"store {mode}: clients go on; {problem}", proxy.faults > faults and load.writes > writes and is_reported
        )
        archived(system)
    return times


def body(report):
    with Minio() as store, FaultyProxy(store) as proxy, Nodes(SETTINGS).start() as system:
        node, url = system.nodes[0], store.url("prod")
        refusals(report, node, store)
        contents.fill(connect(node), "before:")
        contents.fill(connect(node, sharded=True), "before:")
        Etcd(node).fill("before/")
        with Load(system) as load:
            succeeds(node, "backup", "schedule", "--to", store.url("prod", proxy.port), "--full-every", "20s")
            times = disturb(report, system, proxy, load)
            contents.fill(connect(node), "after:")
            contents.fill(connect(node, sharded=True), "after:")
            Etcd(node).fill("after/")
        report.equal(f"the writers had no lasting error in {load.writes} writes", load.errors, [])
        expected, second = dumps(system, BUILT_IN), settled_second(system)
        connect(node).flushall()
        connect(node, sharded=True).flushall()
        Etcd(node).call("kv/deleterange", key=b"\0", range_end=b"\0")
        report.equal("FLUSHALL has emptied the cluster", [len(found) for found in dumps(system, BUILT_IN)], [1, 1, 1])
        archived(system)
        listed = succeeds(node, "backup", "list", "--from", url)
        report.equal("the archive has one timeline and no gap", (len(listed["timelines"]), listed["gaps"]), (1, []))

        at = datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
        found = dumps(system, restore_as(node, url, at, "rescued"))
        report.equal("new namespaces equal the second before", list(map(differing, expected, found)), [[], [], []])
        for number, moment in enumerate(times):
            chain = chain_of(node, restore_as(node, url, f"{moment:.3f}", number))
            is_prefix = chain == list(range(max(0, chain[-1] - 399), chain[-1] + 1))
            report.check(f"a restore under load has every write before its last, number {chain[-1]}", is_prefix, chain)
        succeeds(node, "backup", "stop")
        system.stop()
        with Nodes({}, nodes=5).start() as other:
            verified = succeeds(other.nodes[0], "backup", "verify", "--from", url)
            report.check(f"verify passes: {json.dumps(verified['timelines'])}", verified["ok"])
            succeeds(other.nodes[0], "restore", "--from", url, "--at", at)
            found = dumps(other, BUILT_IN)
            report.equal(
                "a new cluster of five equals the second before", list(map(differing, expected, found)), [[], [], []]
            )


if __name__ == "__main__":
    main("backups-s3", body)
