"""A failover is a pause. Clients that never retry run through leader kills, and count every write exactly once.

`failover quick` kills four leaders, and `failover` twenty.
"""

import json
import re
import sys
import threading
import time

from .gateways import GATEWAYS, STORAGE, Cluster, EtcdWriter, encoded
from .harness import proc
from .harness.logins import outcome
from .harness.report import main
from .harness.resp import Connection, encode

GATEWAY, ERRING_GATEWAY = GATEWAYS[:2]
# The rounds that every client completes between two kills.
ROUNDS = 20
LARGE = b"x" * 1_000_000
COUNT = "return redis.call('INCR', KEYS[1])"
READ = "return redis.call('GET', KEYS[1])"


def expect(got, wanted):
    """Ends a client whose reply is not the one that running each request once gives."""
    if got != wanted:
        raise AssertionError(f"got {got!r:.200}, wanted {wanted!r:.200}")


class Client:
    """One connection. `round(n)` adds one to a counter that stands at `n`, and `count()` reads it."""

    def __init__(self, node, key):
        self.connection = Connection(node.redis)
        self.key = key

    def count(self):
        """The counter."""
        return int(self.connection.call("GET", self.key) or 0)


class Incr(Client):
    """INCR."""

    def round(self, n):
        """One request."""
        expect(self.connection.call("INCR", self.key), n + 1)


class Script(Client):
    """A script that writes, and one that only reads."""

    def round(self, n):
        """Two requests."""
        expect(self.connection.call("EVAL", COUNT, 1, self.key), n + 1)
        expect(self.connection.call("EVAL", READ, 1, self.key), b"%d" % (n + 1))


class Multi(Client):
    """A transaction."""

    def round(self, n):
        """One request."""
        replies = self.connection.pipeline([("MULTI",), ("INCRBY", self.key, 3), ("DECRBY", self.key, 2), ("EXEC",)])
        expect(replies[-1], [n + 3, n + 1])


class Pipeline(Client):
    """Reads and writes without effects between writes, whose replies would change if they ran again."""

    def round(self, n):
        """Six requests at once."""
        lock = self.key + ":lock"
        commands = [("INCRBY", self.key, 2), ("GET", self.key), ("SETNX", lock, 1), ("SETNX", lock, 2), ("DEL", lock)]
        expect(self.connection.pipeline([*commands, ("DECR", self.key)]), [n + 2, b"%d" % (n + 2), 1, 0, 1, n + 1])


class Blmove(Client):
    """A consumer that blocks before its producer pushes."""

    def __init__(self, node, key):
        super().__init__(node, key)
        self.producer = Connection(node.redis)

    def round(self, n):
        """Two requests on two connections."""
        self.connection.send(encode("BLMOVE", self.key + ":queue", self.key, "LEFT", "RIGHT", 0))
        expect(self.producer.call("RPUSH", self.key + ":queue", n), 1)
        expect(self.connection.read(), b"%d" % n)

    def count(self):
        """The elements that were moved, and any that were pushed twice."""
        return self.connection.call("LLEN", self.key) + self.connection.call("LLEN", self.key + ":queue")


class LargeGet(Incr):
    """A read whose reply takes long to send."""

    def round(self, n):
        """Two requests."""
        super().round(n)
        expect(self.connection.call("GET", "large"), LARGE)


class EtcdTxn(EtcdWriter):
    """A compare-and-swap, which fails if it runs a second time."""

    def __init__(self, node, key):
        super().__init__(node)
        self.key = encoded(key)

    def round(self, n):
        """One request."""
        compare = {"key": self.key, "target": "VERSION", "version": n}
        status, body = self._post("/v3/kv/txn", {"compare": [compare], "success": [{"request_put": {"key": self.key}}]})
        expect((status, body.get("succeeded") or json.dumps(body)), (200, True))

    def count(self):
        """The version of the key."""
        return int(self._post("/v3/kv/range", {"key": self.key})[1]["kvs"][0]["version"])


class Load:
    """One client of each kind on each of some nodes."""

    def __init__(self, system, indices, prefix):
        kinds = (Incr, Script, Multi, Pipeline, Blmove, LargeGet, EtcdTxn)
        names = {f"{prefix}{kind.__name__}@{index}": (kind, index) for kind in kinds for index in indices}
        self.clients = {name: kind(system.nodes[index], name) for name, (kind, index) in names.items()}
        self.acknowledged = dict.fromkeys(self.clients, 0)
        self.errors = {}
        self.longest = 0.0
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self._run, args=[name], daemon=True) for name in self.clients]
        for thread in self.threads:
            thread.start()

    def _run(self, name):
        try:
            while not self.over.is_set():
                began = time.monotonic()
                self.clients[name].round(self.acknowledged[name])
                self.acknowledged[name] += 1
                self.longest = max(self.longest, time.monotonic() - began)
        except Exception as error:  # noqa: BLE001 - any way to fail is the finding
            self.errors[name] = repr(error)

    def wait_for_progress(self):
        """Waits until every client that has not failed has completed more rounds."""
        before = dict(self.acknowledged)

        def progressed():
            return all(name in self.errors or self.acknowledged[name] >= n + ROUNDS for name, n in before.items())

        proc.wait_for("every client to go on", progressed)

    def judge(self, report, who):
        """Stops the clients, and checks what they saw and left."""
        self.over.set()
        for thread in self.threads:
            thread.join()
        if report.equal(f"{who}: no error reply and no closed connection", self.errors, {}):
            counts = {name: client.count() for name, client in self.clients.items()}
            report.equal(f"{who}: the counters equal the acknowledgements", counts, self.acknowledged)


def metric(system, index, name):
    """The value of one series on a node."""
    return int(re.search(rf"^{name} (\d+)$", system.get(index, "/metrics")[1].decode(), re.MULTILINE)[1])


def start():
    """Three running nodes, which gateways can join."""
    system = Cluster(dict.fromkeys(STORAGE, "all"), founders=len(STORAGE))
    # A killed node comes back, so its replicas stay.
    system.settings = {**system.settings, "placement.repair_after": "10m"}
    return system.start()


def leader_of(system, namespace):
    """The index of the node that leads a namespace."""
    return proc.wait_for("a leader", lambda: [index] if (index := system.leader(namespace)) is not None else None)[0]


def restart(system, index):
    """Starts a killed node, and waits until it can vote for and follow the next leader."""
    system.start_node(index)
    system.wait_ready()


def through_a_gateway(report, system, kills):
    """The leaders of the Redis and the etcd namespace are killed in turn."""
    load = Load(system, [GATEWAY], "")
    for kill in range(kills):
        load.wait_for_progress()
        victim = leader_of(system, ("default", "coordination")[kill % 2])
        system.kill_node(victim)
        load.wait_for_progress()
        restart(system, victim)
    load.judge(report, f"a gateway's clients, {kills} leader kills")
    resends = metric(system, GATEWAY, "polder_requests_resent_total")
    report.check("requests were in flight at the kills", resends >= kills, resends)
    report.note(f"{sum(load.acknowledged.values())} rounds, {resends} resends, longest pause {load.longest:.2f} s")


def through_the_followers(report, system):
    """One of the two followers becomes the leader, and resends to itself."""
    victim = leader_of(system, "default")
    followers = [index for index in STORAGE if index != victim]
    load = Load(system, followers, "follower:")
    waiting = [Connection(system.nodes[index].redis) for index in followers]
    for connection in waiting:
        connection.send(encode("BRPOP", "late", 0))
    load.wait_for_progress()
    system.kill_node(victim)
    load.wait_for_progress()
    load.judge(report, "the followers' clients")
    with Connection(system.nodes[GATEWAY].redis) as connection:
        connection.call("LPUSH", "late", "a", "b", "c")
        popped = sorted(blocked.read()[1] for blocked in waiting)
        report.equal("BRPOP waits through the failover", (popped, connection.call("LLEN", "late")), ([b"a", b"b"], 1))
    restart(system, victim)


def without_a_majority(report, system):
    """Standalone clients are disconnected, unless a setting says otherwise. Cluster clients get their codes."""
    system.add_gateway(ERRING_GATEWAY, "when_unavailable=error")
    gateway, erring = system.nodes[GATEWAY], system.nodes[ERRING_GATEWAY]
    plain, told, sharded = Connection(gateway.redis), Connection(erring.redis), Connection(gateway.cluster)
    system.kill_nodes(STORAGE)

    def has_leaders(index):
        return any(shard["leader"] for shard in system.status(index)["shards"])

    proc.wait_for("the gateways to miss the leaders", lambda: not any(map(has_leaders, (GATEWAY, ERRING_GATEWAY))))
    plain.send(encode("ECHO", "before") + encode("INCR", "n") + encode("ECHO", "after"))
    report.equal("earlier replies arrive, then the end", [outcome(plain), outcome(plain)], ["before", "closed"])
    report.equal("the close is counted", metric(system, GATEWAY, "polder_unavailable_closes_total"), 1)
    report.check("and logged with its cause", "the shard has no leader" in system.log(GATEWAY))
    report.equal("when_unavailable=error keeps the code", outcome(told, "INCR", "n"), "CLUSTERDOWN")
    report.equal("so do cluster clients", outcome(sharded, "INCR", "n"), "CLUSTERDOWN")


def body(report):
    """All cases, on one cluster."""
    with start() as system:
        system.add_gateway(GATEWAY)
        with Connection(system.nodes[GATEWAY].redis) as connection:
            connection.call("SET", "large", LARGE)
        through_a_gateway(report, system, kills=4 if sys.argv[1:] == ["quick"] else 20)
        through_the_followers(report, system)
        without_a_majority(report, system)


if __name__ == "__main__":
    main("failover", body)
