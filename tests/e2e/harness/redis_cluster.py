"""Redis Cluster with a replica for each of three masters, whose servers stay down once they are killed."""

import os
import subprocess

from . import proc
from .cluster import ReferenceRedis
from .nodes import GROUPS
from .resp import Lost, NotSent, ReplyError, ask

# After this long without an answer a master is replaced, in milliseconds.
NODE_TIMEOUT_MS = 2000


class RedisCluster(ReferenceRedis):
    """Six servers; a node is one of them."""

    def __init__(self):
        super().__init__(nodes=6, fsync="everysec")
        self.ports = [node.cluster for node in self.nodes]

    def start(self, ready=True):
        """Starts the servers and forms the cluster."""
        for index in range(self.count):
            self.start_node(index)
        self.wait_ready()
        endpoints = [f"127.0.0.1:{port}" for port in self.ports]
        create = ["redis-cli", "--cluster", "create", *endpoints, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL)
        proc.wait_for("the Redis Cluster", lambda: all(map(self.ready, range(self.count))), 60)
        return self

    def start_node(self, index):
        """Starts one server and does not wait for it."""
        port = self.ports[index]
        folder = self.data / str(port)
        folder.mkdir(parents=True, exist_ok=True)
        words = ["--port", str(port), "--dir", str(folder), "--save", "", "--appendonly", "yes", "--appendfsync", self.fsync]
        words += ["--cluster-enabled", "yes", "--cluster-node-timeout", str(NODE_TIMEOUT_MS), "--bind", "127.0.0.1", "--protected-mode", "no"]
        with open(self.data / "output.log", "ab") as log:
            self.servers[port] = subprocess.Popen(
                ["redis-server", *words], stdout=log, stderr=log, group=self.group(index) if os.geteuid() == 0 else None
            )

    @staticmethod
    def group(index):
        """The group that a server runs in, by which its packets are told from others'."""
        return GROUPS + index

    def kill_node(self, index):
        """kill -9 of one server, which stays down."""
        server = self.servers[self.ports[index]]
        server.kill()
        server.wait()

    def ready(self, index):
        """Whether one server says that the cluster is whole, and each master has its replica."""
        try:
            rows = ask(self.ports[index], "CLUSTER", "SLOTS")
            return b"cluster_state:ok" in ask(self.ports[index], "CLUSTER", "INFO") and all(len(row) >= 4 for row in rows)
        except (NotSent, Lost, ReplyError):
            return False

    def shards(self, namespace):
        """The masters' slot ranges, in the shape of `/status`."""
        rows = self._slots()
        return [{"namespace": namespace, "slots": [row[0], row[1]], "leader": self.ports.index(row[2][1])} for row in rows]

    def leader(self, namespace="default", shard=0):
        """The index of the server that is a shard's master."""
        return self.shards(namespace)[shard]["leader"]

    def _slots(self):
        for port in self.ports:
            try:
                return sorted(ask(port, "CLUSTER", "SLOTS"))
            except (NotSent, Lost, ReplyError):
                continue
        raise TimeoutError("no server answers")
