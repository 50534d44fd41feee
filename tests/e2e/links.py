"""Peer links when packets are dropped: a node changes its address under the same name, and a paused node keeps its links.

The part runs in user, network and mount namespaces of its own, with a private /etc/hosts. It needs `unshare`, `nsenter`,
`setpriv`, `ip`, `tc` and `nft`, but no root. Healing times are printed, not judged.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from .harness import namespace, proc, report
from .harness.cluster import BINARY
from .harness.machines import NETWORK, Machines
from .harness.resp import Connection, Lost, NotSent, ReplyError

DEADLINE_SECONDS = 60
# Longer than a peer's host may be unreachable (3 s), shorter than a link may deliver nothing (15 s).
PAUSE_SECONDS = 7
# Enough to grow a link's send buffer so far that heartbeats alone need minutes to fill it.
LOAD_MIB = 32
LARGE_MIB = 60
SLOW_LINK = "rate 400mbit burst 256kb latency 20ms"
NODES = (1, 2, 3)
PORTS = {"redis": 6379, "redis_cluster": 7379, "peer": 8379, "http": 9379, "etcd": 2379}
DROP_ALL = """
add table ip cut
add chain ip cut input { type filter hook input priority 0; policy drop; }
add chain ip cut output { type filter hook output priority 0; policy drop; }
"""


class Cluster:
    """Three nodes that know each other as node1 to node3, on four machines."""

    def __init__(self, machines, hosts, folder):
        self.machines = machines
        self.hosts = hosts
        self.folder = folder
        self.addresses = {node: [machines.addresses[node - 1]] for node in NODES}
        self.processes = {}
        self.is_patient = False

    def on(self, machine, *words):
        """Runs a command on a machine."""
        subprocess.run([*self.machines.inside(machine), *words], check=True)

    def resolve(self, node, *addresses):
        """Makes the name of a node resolve to these addresses. The node is at the last one."""
        self.addresses[node] = addresses
        lines = [f"{address} node{node}\n" for node in NODES for address in self.addresses[node]]
        self.hosts.write_text("".join(lines))

    def start(self, node, machine):
        """Starts a node without waiting for it."""
        lines = [f"node = {node}", f'data_dir = "{self.folder}/n{node}"', "protected_mode = false"]
        lines += [f'timeouts.request = "{DEADLINE_SECONDS}s"'] if self.is_patient else []
        lines += ["[listen]"]
        lines += [f'{name} = "0.0.0.0:{port}"' for name, port in PORTS.items()]
        lines += [f'[peers.{peer}]\nhost = "node{peer}"' for peer in NODES]
        config = self.folder / f"n{node}.toml"
        config.write_text("\n".join(lines))
        with open(self.folder / f"n{node}.log", "ab") as log:
            words = [*self.machines.inside(machine), BINARY, "start", "--config", config]
            self.processes[node] = subprocess.Popen(words, stdout=log, stderr=log)

    def start_all(self):
        """Starts each node on the machine of its number, and sends load over the links."""
        self.resolve(3, self.machines.addresses[2])
        for node in NODES:
            self.start(node, node - 1)
        self.wait_healed()
        for node in NODES:
            self.load(node)

    def kill(self, node):
        """kill -9 of a node."""
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def log(self, node):
        """All that a node has logged."""
        return (self.folder / f"n{node}.log").read_text()

    def connect(self, node):
        """A Redis connection to a node."""
        return Connection(PORTS["redis"], self.addresses[node][-1], timeout=DEADLINE_SECONDS)

    def load(self, node, *command):
        """Sends large values through a node, by default as writes. A write may fail: only the traffic matters."""
        with self.connect(node) as connection:
            for _ in range(LOAD_MIB):
                connection.pipeline([(*(command or ("SET", "load")), os.urandom(1 << 20))])

    def status(self, node):
        """What `polder status` gets from a node by its name; empty if that fails."""
        words = [BINARY, "status", "--json", "--http", f"node{node}:{PORTS['http']}"]
        done = subprocess.run(words, capture_output=True, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else {}

    def hears(self, node):
        """The nodes that a node is linked with and hears, itself included."""
        return {peer["id"] for peer in self.status(node).get("nodes", []) if peer["alive"]}

    def has_preferred_leaders(self):
        """Whether the leadership transfers that follow a start are over."""
        shards = self.status(1).get("shards")
        return bool(shards) and all(shard["leader"] == shard["replicas"][0] for shard in shards)

    def takes_write(self, node):
        """Whether a write through a node is acknowledged."""
        try:
            with self.connect(node) as connection:
                return connection.call("SET", "probe", node) == "OK"
        except (NotSent, Lost, ReplyError):
            return False

    def wait_healed(self):
        """Waits until every node hears all others and takes a write; returns the seconds that took."""
        began = time.monotonic()
        proc.wait_for(
            "every node to hear all others and to take a write",
            lambda: all(self.hears(node) == set(NODES) for node in NODES) and all(map(self.takes_write, NODES)),
            DEADLINE_SECONDS,
        )
        return time.monotonic() - began


def restarts_at_another_address(cluster):
    """The old address drops all packets, so the others never see its connections close."""
    cluster.start_all()
    cluster.on(2, "nft", DROP_ALL)
    cluster.kill(3)
    cluster.resolve(3, cluster.machines.addresses[3])
    mark = len(cluster.log(3))
    cluster.start(3, 3)
    proc.wait_for("node 3 to open its data", lambda: '"listening"' in cluster.log(3)[mark:], DEADLINE_SECONDS)
    return cluster.wait_healed()


def changes_address_while_running(cluster):
    """No new incarnation announces itself, so only the timeouts can find the dead links."""
    cluster.start_all()
    old, new = cluster.machines.addresses[2], f"{NETWORK}.100"
    cluster.on(2, "ip", "addr", "del", f"{old}/24", "dev", "eth0")
    cluster.on(2, "ip", "addr", "add", f"{new}/24", "dev", "eth0")
    cluster.resolve(3, new)
    began = time.monotonic()
    # Until its peers miss it, the node looks healed already.
    proc.wait_for("node 1 to miss node 3", lambda: 3 not in cluster.hears(1), DEADLINE_SECONDS)
    cluster.wait_healed()
    return time.monotonic() - began


def first_address_drops_packets(cluster):
    """Bootstrap, links and `polder status` all have to reach node 3 at the second address of its name."""
    cluster.on(2, "nft", DROP_ALL)
    cluster.resolve(3, *cluster.machines.addresses[2:])
    for node, machine in zip(NODES, (0, 1, 3), strict=True):
        cluster.start(node, machine)
    return cluster.wait_healed()


def pauses_with_a_full_receive_window(cluster):
    """A stopped process reads nothing, but its host answers: no link may break."""
    cluster.start_all()
    marks = {node: len(cluster.log(node)) for node in NODES}
    # Messages go to a node with a subscriber, whoever leads.
    with cluster.connect(3) as subscriber:
        subscriber.call("SUBSCRIBE", "load")
        cluster.processes[3].send_signal(signal.SIGSTOP)
        cluster.load(1, "PUBLISH", "load")
        time.sleep(PAUSE_SECONDS)
    cluster.processes[3].send_signal(signal.SIGCONT)
    seconds = cluster.wait_healed()
    broken = [line for node in NODES for line in cluster.log(node)[marks[node] :].splitlines() if "link down" in line]
    if broken:
        raise AssertionError(f"links broke: {broken}")
    return seconds


def large_write_keeps_the_leader(cluster):
    """The entry takes several election timeouts to reach the followers, so heartbeats have to pass it."""
    cluster.is_patient = True
    cluster.start_all()
    proc.wait_for("the preferred leaders", cluster.has_preferred_leaders, DEADLINE_SECONDS)
    for machine in range(len(NODES)):
        cluster.on(machine, "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", *SLOW_LINK.split())
    shard = lambda: next(shard for shard in cluster.status(1)["shards"] if shard["namespace"] == "default")
    before = shard()
    with cluster.connect(before["leader"]) as connection:
        connection.call("SET", "large", os.urandom(LARGE_MIB << 20))
    if shard()["term"] != before["term"]:
        raise AssertionError("there was an election")
    return cluster.wait_healed()


def run_case(results, case, hosts):
    """Runs a case on fresh machines."""
    name = case.__name__.replace("_", " ")
    with tempfile.TemporaryDirectory() as folder, Machines(4) as machines:
        cluster = Cluster(machines, hosts, Path(folder))
        try:
            seconds = results.run(name, case, cluster)
        finally:
            for node in list(cluster.processes):
                cluster.kill(node)
            # Lingering sockets keep a machine's namespace, and with it the name of its port.
            for machine in range(len(machines.addresses)):
                cluster.on(machine, "ip", "link", "delete", "eth0")
        if seconds is None:
            print(*(cluster.log(node)[-2000:] for node in NODES), sep="\n")
        else:
            results.count(1, name)
            results.note(f"{name}: all links up after {seconds:.1f} s")


def body(results):
    """All cases, in the namespaces."""
    namespace.prepare()
    # Lets /etc/hosts give a name several addresses.
    os.environ["RESOLV_MULTI"] = "on"
    with tempfile.NamedTemporaryFile() as hosts:
        subprocess.run(["mount", "--bind", hosts.name, "/etc/hosts"], check=True)
        for case in (
            restarts_at_another_address,
            changes_address_while_running,
            first_address_drops_packets,
            pauses_with_a_full_receive_window,
            large_write_keeps_the_leader,
        ):
            run_case(results, case, Path(hosts.name))


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        own_namespaces = ["unshare", "--net", "--mount", "--map-root-user"]
        os.execvp("unshare", [*own_namespaces, sys.executable, "-m", __spec__.name, "--inside"])
    report.main("links", body)
