"""What is measured: each system started the way its users start it, with the processes whose CPU and memory count."""

import http.client
import json
import re
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from e2e.harness import cluster, proc
from e2e.harness.resp import Lost, NotSent, ReplyError, ask

from .endpoint import Credentials, Endpoint, System


class SecureDevCluster(cluster.DevCluster):
    """`polder dev --secure`: TLS, logins, encryption at rest and the audit log. Requests log in as root."""

    def __init__(self, nodes: int, arguments: Sequence[str], environment: dict[str, str] | None) -> None:
        super().__init__(nodes=nodes, arguments=[*arguments, "--secure"], environment=environment)
        certs = self.data / "data/certs"
        self.credentials = Credentials(certs / "ca.crt", certs / "client.root.crt", certs / "client.root.key")

    def get(self, index: int, path: str, timeout: float = 6.0) -> tuple[int, bytes]:
        """An HTTPS GET: status code and body."""
        node = self.nodes[index]
        connection = http.client.HTTPSConnection(
            node.host, node.http, timeout=timeout, context=self.credentials.context
        )
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def admin(self, index: int, *words: str) -> tuple[int, str]:
        """A subcommand of `polder`, sent to one node: exit code and output."""
        code, output = super().admin(index, *words, *self.credentials.flags)
        return code, output


class Polder(System):
    """A development cluster. Clients connect to the node that currently leads `namespace`, at its port of `protocol`."""

    namespace, protocol = "default", "redis"

    def __init__(
        self,
        is_secure: bool = False,
        *,
        nodes: int = 3,
        shards: int | None = None,
        environment: dict[str, str] | None = None,
    ) -> None:
        self.name = f"Polder, {nodes} nodes" if nodes > 1 else "Polder, one node"
        kind = SecureDevCluster if is_secure else cluster.DevCluster
        self.cluster = kind(nodes=nodes, arguments=["--shards", str(shards)] if shards else [], environment=environment)
        if isinstance(self.cluster, SecureDevCluster):
            self.credentials = self.cluster.credentials

    def __enter__(self) -> Self:
        self.cluster.start()
        with ExitStack() as on_failure:
            on_failure.callback(self.cluster.destroy)
            # With many shards, the leaders take too long to reach their preferred nodes.
            if "--shards" not in self.cluster.arguments:
                self.cluster.settle()
            if isinstance(self.cluster, SecureDevCluster):
                self._check_security()
            self.settle()
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.cluster.destroy()

    def _check_security(self) -> None:
        proc.wait_for("the audit log", lambda: json.loads(self.admin("audit", "status", "--json"))["policy"]["enabled"])
        nodes = json.loads(self.admin("encryption", "status", "--json"))["nodes"]
        if not all(node["master_key"] for node in nodes):
            raise RuntimeError(f"a node is not encrypted: {nodes}")

    def admin(self, *words: str) -> str:
        """The output of a subcommand of `polder` that must succeed."""
        code, output = self.cluster.admin(0, *words)
        if code != 0:
            raise RuntimeError(f"polder {' '.join(words)}: {output}")
        return str(output)

    def leader(self) -> cluster.Node:
        """The node that leads `namespace`."""
        node: cluster.Node = self.cluster.nodes[self.cluster.wait_leader(self.namespace)]
        return node

    @property
    def port(self) -> int:
        """The leader's port."""
        return int(getattr(self.leader(), self.protocol))

    @property
    def ports(self) -> list[int]:
        """Those of all nodes."""
        return [getattr(node, self.protocol) for node in self.cluster.nodes]

    def endpoint(self, on_follower: bool = False, may_change_leader: bool = False) -> Endpoint:
        """The port of the leader or of a follower. Its processes begin with the leader's.

        Its `settle` fails if the leader has changed, unless that is allowed.
        """
        leader, count = self.leader().index, self.cluster.count
        order = [(leader + step) % count for step in range(count)]

        def settle() -> None:
            self.settle()
            if not may_change_leader and self.leader().index != leader:
                raise RuntimeError(f"the leader of `{self.namespace}` changed during the run")

        port, pids = self.ports[order[1 if on_follower else 0]], list(map(self.cluster.pid, order))
        return Endpoint(self.name, port, lambda: pids, settle=settle, credentials=self.credentials)

    def sharded_endpoint(self) -> Endpoint:
        """A port for cluster clients, which find the rest."""
        port, pids = self.cluster.nodes[0].cluster, [self.cluster.pid(node.index) for node in self.cluster.nodes]
        return Endpoint(self.name, port, lambda: pids, credentials=self.credentials, is_sharded=True)

    def pids(self):
        """The node processes."""
        return self.cluster.pids()

    def disk(self):
        """Bytes on disk of one replica: the largest of the nodes' data folders."""
        return max(proc.disk_bytes(self.cluster.folder(n.index) / "data") for n in self.cluster.nodes)

    def memory_budget(self) -> int:
        """A node's memory budget in bytes, as the node reports it."""
        metrics = self.cluster.get(0, "/metrics")[1].decode()
        return int(float(re.findall(r"^polder_memory_budget_bytes (\S+)$", metrics, re.MULTILINE)[0]))


class Coordination(Polder):
    """The same, for clients of etcd."""

    namespace, protocol = "coordination", "etcd"


class Etcd(System):
    """etcd, by default three members."""

    def __init__(self, members=3):
        self.folder = tempfile.TemporaryDirectory(prefix="polder-bench-etcd-")
        self.base = proc.free_base_port(range(2 * members))
        self.members = members
        self.name = f"etcd, {members} nodes" if members > 1 else "etcd, one node"
        self.processes = []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        self.folder.cleanup()

    def start(self):
        """Starts all members; returns when each answers."""
        peers = ",".join(f"m{i}=http://127.0.0.1:{self.base + self.members + i}" for i in range(self.members))
        self.processes = [self._spawn(i, peers) for i in range(self.members)]
        for i in range(self.members):
            proc.wait_for("etcd", lambda i=i: self.healthy(i), 60, every=0.01)

    def restart(self):
        """Ends all members and starts them again with their data."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.start()

    def _spawn(self, i, peers):
        client, peer = f"http://127.0.0.1:{self.base + i}", f"http://127.0.0.1:{self.base + self.members + i}"
        command = ["etcd", "--name", f"m{i}", "--data-dir", f"{self.folder.name}/m{i}", "--log-level", "error"]
        command += ["--listen-client-urls", client, "--advertise-client-urls", client]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", peers]
        # The default quota of 2 GiB is too small for five million keys.
        command += ["--quota-backend-bytes", str(8 << 30)]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def healthy(self, i=0):
        """Whether a member answers a linearizable read: /health does one."""
        done = subprocess.run(
            ["curl", "-s", "-m", "5", f"http://127.0.0.1:{self.base + i}/health"], capture_output=True, text=True, check=False
        )
        return '"true"' in done.stdout

    @property
    def port(self):
        """The client port of the leader."""
        for i in range(self.members):
            done = subprocess.run(
                ["curl", "-s", f"http://127.0.0.1:{self.base + i}/metrics"], capture_output=True, text=True, check=False
            )
            if "\netcd_server_is_leader 1" in done.stdout:
                return self.base + i
        raise RuntimeError("etcd has no leader")

    @property
    def ports(self):
        """Those of all members."""
        return range(self.base, self.base + self.members)

    def pids(self):
        """The members' processes."""
        return [process.pid for process in self.processes]

    def endpoint(self, on_follower: bool = False) -> Endpoint:
        """The port of the leader or of a follower. Its processes begin with the leader's."""
        leader, pids = self.port - self.base, self.pids()
        port = self.ports[(leader + on_follower) % self.members]
        return Endpoint(self.name, port, lambda: pids[leader:] + pids[:leader])


def serving(port, key):
    """Whether a server answers a GET of a key with a value."""
    try:
        return ask(port, "GET", key, timeout=1.0) is not None
    except (NotSent, Lost, ReplyError):
        return False


def version(command):
    """The first line that a program prints about its version."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    lines = (done.stdout + done.stderr).strip().splitlines()
    return lines[0] if lines else Path(command[0]).name
