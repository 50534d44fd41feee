"""Node roles. Three storage nodes serve Redis and etcd writers through gateways that are killed, stopped, paused and added."""

import base64
import http.client
import itertools
import json
import signal
import subprocess
import threading
import time

from .harness import proc
from .harness.cluster import BINARY
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent, ReplyError, ask
from .joining import REFUSED, make_token, ports_of

STORAGE = (0, 1, 2)
CONTROL = 3
GATEWAYS = (4, 5, 6)
SETTINGS = {"placement.repair_after": "3s", "namespaces.cluster.shards": 3}
# Writes that each protocol has acknowledged through a gateway before the test goes on.
WRITES = 30
COMMAND_SECONDS = 60


class Cluster(Nodes):
    """Nodes with roles, and gateways that are given only their ports and a member's address."""

    def __init__(self, roles, founders):
        super().__init__(SETTINGS, nodes=founders, later=max(GATEWAYS) + 1 - founders)
        self.roles = roles
        self.token = ""

    def options(self, index):
        return ["--set", f"role={self.roles[index]}"]

    def start_gateway(self, index, *settings):
        """Starts a gateway in an empty working directory, which is also where its data directory would be."""
        self.workplace(index).mkdir(parents=True, exist_ok=True)
        settings = ["role=gateway", "cluster=disks", f"join.address=127.0.0.1:{self.nodes[0].peer}", *settings]
        words = [word for setting in settings for word in ("--set", setting)]
        with open(self.folder(index) / "log.txt", "ab") as log:
            self.processes[index] = subprocess.Popen(
                [BINARY.resolve(), "start", *words, *ports_of(self.nodes[index])],
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                cwd=self.workplace(index),
                env={**self.environment, "POLDER_JOIN_TOKEN": self.token},
            )

    def add_gateway(self, index, *settings):
        """Starts a gateway and waits until it is ready. Returns its node number."""
        self.start_gateway(index, *settings)
        proc.wait_for(f"gateway {index} to be ready", lambda: self.ready(index) or self.dead())
        if self.dead():
            raise RuntimeError(f"nodes ended, with their exit codes: {self.dead()}")
        return self.status(index)["node"]

    def workplace(self, index):
        """A gateway's working directory."""
        return self.folder(index) / "work"

    def map(self):
        """The cluster map of the first node."""
        return json.loads(self.get(0, "/cluster/map")[1])

    def gateways(self):
        """The numbers of the gateways in the map."""
        return {int(number) for number, node in self.map()["nodes"].items() if node.get("role") == "gateway"}

    def replicas_on(self, index):
        """The shards that a node's own status says it hosts."""
        status = self.status(index)
        return status and [shard["id"] for shard in status.get("shards", []) if shard["hosted"]]


def encoded(text):
    """Text as etcd's JSON API takes it."""
    return base64.b64encode(text.encode()).decode()


class RedisWriter:
    """One connection to a Redis port."""

    def __init__(self, node):
        self.connection = Connection(node.redis, timeout=COMMAND_SECONDS)

    def put(self, key):
        """Whether the write was acknowledged."""
        return self.connection.call("SET", key, key) == "OK"

    def missing(self, keys):
        """The keys that do not hold their value."""
        return [key for key, value in zip(keys, self.connection.call("MGET", *keys)) if value != key.encode()]


class EtcdWriter:
    """One connection to an etcd port."""

    def __init__(self, node):
        self.connection = http.client.HTTPConnection(node.host, node.etcd, timeout=COMMAND_SECONDS)

    def _post(self, path, body):
        self.connection.request("POST", path, json.dumps(body))
        answer = self.connection.getresponse()
        return answer.status, json.loads(answer.read())

    def put(self, key):
        """Whether the write was acknowledged."""
        return self._post("/v3/kv/put", {"key": encoded(key), "value": encoded(key)})[0] == 200

    def missing(self, keys):
        """The keys that do not hold their value."""
        _, body = self._post("/v3/kv/range", {"key": encoded("load/"), "range_end": encoded("load0")})
        stored = {pair["key"]: pair["value"] for pair in body["kvs"]}
        return [key for key in keys if stored.get(encoded(key)) != encoded(key)]


class Load:
    """One writer for each protocol and each gateway's address. Every write has a key of its own, and is sent once."""

    def __init__(self, system):
        self.system = system
        self.acknowledged = {(kind, index): [] for kind in (RedisWriter, EtcdWriter) for index in GATEWAYS}
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=writer, daemon=True) for writer in self.acknowledged]
        for thread in self.threads:
            thread.start()

    def _write(self, kind, index):
        writer = None
        for number in itertools.takewhile(lambda _: not self.over.is_set(), itertools.count()):
            key = f"load/{index}/{number}"
            try:
                writer = writer or kind(self.system.nodes[index])
                if writer.put(key):
                    self.acknowledged[kind, index].append(key)
            except (NotSent, Lost, ReplyError, OSError, http.client.HTTPException):
                if writer:
                    writer.connection.close()
                writer = None
                time.sleep(0.05)

    def flows_through(self, *indices):
        """Waits for further acknowledged writes of both protocols through each of these gateways."""
        goals = [(keys, len(keys) + WRITES) for (_, index), keys in self.acknowledged.items() if index in indices]
        proc.wait_for(f"writes through gateways {indices}", lambda: all(len(keys) >= goal for keys, goal in goals))

    def end(self):
        """Waits for the last writes."""
        self.over.set()
        for thread in self.threads:
            thread.join()

    def check(self, report, index, where):
        """Reads every acknowledged write back through one node."""
        for kind, protocol in ((RedisWriter, "Redis"), (EtcdWriter, "etcd")):
            keys = [key for gateway in GATEWAYS for key in self.acknowledged[kind, gateway]]
            missing = kind(self.system.nodes[index]).missing(keys)
            report.equal(f"{len(keys)} acknowledged {protocol} writes are read through {where}", missing, [])


def churn(report, system, load):
    """Gateways come and go under load, without an operator."""
    first, second, third = GATEWAYS
    numbers = {index: system.add_gateway(index) for index in (first, second)}
    load.flows_through(first, second)
    report.equal("both gateways are in the map", system.gateways(), set(numbers.values()))

    system.kill_node(first)
    report.equal("a gateway restarted at its address is the same node", system.add_gateway(first), numbers[first])
    load.flows_through(first, second)

    system.kill_node(second)
    numbers[third] = system.add_gateway(third)
    load.flows_through(first, third)
    report.becomes("a killed gateway disappears from the map", system.gateways, {numbers[first], numbers[third]})

    report.equal("a gateway stops cleanly", system.stop_node(third), 0)
    report.becomes("a stopped gateway leaves the map", system.gateways, {numbers[first]})
    removed = [step["reason"].split()[1] for step in system.map()["decided"].values() if "is removed" in step["reason"]]
    report.check("it left by itself, not by the planner", str(numbers[third]) not in removed, removed)

    system.add_gateway(second)
    system.kill_node(second)
    report.equal("another number can take a dead gateway's address", system.add_gateway(second, "node=50"), 50)

    system.processes[first].send_signal(signal.SIGSTOP)
    report.becomes("a paused gateway is removed", system.gateways, {50})
    system.processes[first].send_signal(signal.SIGCONT)
    report.becomes("it joins again by itself", system.gateways, {50, numbers[first]})
    load.flows_through(first, second)

    system.start_node(CONTROL)
    report.becomes("a control node that joins takes the system shard", lambda: system.replicas_on(CONTROL), [0])
    load.flows_through(first, second)


def serves_everything(report, system):
    """What a gateway serves besides plain reads and writes."""
    gateway, other = (system.nodes[index] for index in GATEWAYS[:2])

    def etcdctl(node, *words):
        return ["etcdctl", f"--endpoints={node.host}:{node.etcd}", "--command-timeout=15s", *words]

    def run(*words):
        done = subprocess.run(
            etcdctl(gateway, *words), capture_output=True, text=True, check=False, timeout=COMMAND_SECONDS
        )
        return done.returncode, done.stdout + done.stderr

    lease = run("lease", "grant", "600")[1].split()[1]
    revision = json.loads(run("put", "leased", "yes", f"--lease={lease}", "-w", "json")[1])["header"]["revision"]
    with subprocess.Popen(
        etcdctl(other, "watch", "leased", f"--rev={revision}"), stdout=subprocess.PIPE, text=True
    ) as watch:
        try:
            events = [watch.stdout.readline().strip() for _ in range(3)]
            report.equal("a lease is renewed", run("lease", "keep-alive", "--once", lease)[0], 0)
            run("lease", "revoke", lease)
            events += [watch.stdout.readline().strip() for _ in range(2)]
        finally:
            watch.kill()
    report.equal(
        "a watch on another gateway sees old and new events", events, ["PUT", "leased", "yes", "DELETE", "leased"]
    )
    report.equal("a lock is granted", run("lock", "door", "echo", "inside"), (0, "inside\n"))
    for question in ("health", "status", "hashkv"):
        report.equal(f"etcdctl endpoint {question}", run("endpoint", question)[0], 0)
    code, said = run("snapshot", "save", str(system.data / "snapshot.db"))
    report.check("a snapshot is refused with the reason", code != 0 and "a gateway has no disk" in said, said)

    waiting = Connection(gateway.redis, timeout=COMMAND_SECONDS)
    popped = []
    blocked = threading.Thread(target=lambda: popped.append(waiting.call("BLPOP", "jobs", 0)))
    blocked.start()
    proc.wait_for("BLPOP to block", lambda: b"blocked_clients:1" in ask(gateway.redis, "INFO", "clients"))
    ask(other.redis, "RPUSH", "jobs", "one")
    blocked.join()
    report.equal("a blocked client is served", popped, [[b"jobs", b"one"]])
    replies = waiting.pipeline([("WATCH", "n"), ("MULTI",), ("INCR", "n"), ("EXEC",)])
    report.equal("a transaction runs", replies[-1], [1])
    redirect = Connection(gateway.cluster).pipeline([("GET", "k")])[0]
    leaders = {f"{system.nodes[index].host}:{system.nodes[index].cluster}" for index in STORAGE}
    report.check(
        "cluster clients are sent to a leader", redirect.code == "MOVED" and redirect.text.split()[-1] in leaders
    )


def refusals(report, system):
    """What the cluster does not admit."""

    def is_refused(what, reason, *settings):
        index = GATEWAYS[2]
        mark = system.mark(index)
        system.start_gateway(index, *settings)
        code = system.processes[index].wait(COMMAND_SECONDS)
        del system.processes[index]
        said = system.log(index)[mark:]
        report.check(f"{what} is refused with the reason", code == REFUSED and reason in said, f"{code}: {said[-300:]}")

    is_refused("a storage node's number", "node 2 has the role storage", "node=2")
    order(system, 0, "admission", "token")
    is_refused("a gateway without a token", "polder cluster token --gateways")
    system.token = make_token(system, GATEWAYS[0], "--gateways")
    for index in GATEWAYS[:2]:
        system.stop_node(index)
    numbers = {system.add_gateway(index) for index in GATEWAYS[:2]}
    report.becomes("one token admits two gateways", system.gateways, numbers)
    make_token(system, 0, "--gateways")
    is_refused("a replaced token", "not the cluster's current join token")


def under_load(report):
    """Three storage nodes, and gateways in front of them."""
    with Cluster({**dict.fromkeys(STORAGE, "storage"), CONTROL: "control"}, founders=3) as system:
        system.start()
        load = Load(system)
        try:
            churn(report, system, load)
        finally:
            load.end()
        load.check(report, GATEWAYS[0], "a gateway")
        load.check(report, STORAGE[1], "a storage node")
        report.run("a gateway serves everything", serves_everything, report, system)
        report.run("refusals", refusals, report, system)
        files = [path for index in GATEWAYS for path in system.workplace(index).iterdir()]
        report.equal("no gateway has created a file", files, [])
        report.equal("no node has ended by itself", system.dead(), {})


def control_node_among_initial_members(report):
    """Bootstrap gives a control node data shards, and placement takes them away."""
    with Cluster({0: "control", 1: "storage", 2: "storage", 3: "storage"}, founders=4) as system:
        system.start()
        report.becomes("a control node ends up with only the system shard", lambda: system.replicas_on(0), [0])
        report.equal("it serves clients", ask(system.nodes[0].redis, "SET", "k", "v"), "OK")


def body(report):
    """All cases."""
    for case in (under_load, control_node_among_initial_members):
        report.run(case.__name__.replace("_", " "), case, report)


if __name__ == "__main__":
    main("gateways", body)
