"""The systems of the speed table, plain or with TLS, and the endpoints that clients connect to."""

import http.client
import json
import re
import ssl
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from e2e.harness import cluster, conda, proc
from e2e.harness.resp import Connection
from e2e.harness.secure import Authority, client_context

from .. import systems

# Longer than the rewrite of any append-only file that a row produces.
REWRITE_SECONDS = 300


def valkey_program(name: str) -> str:
    """The path of one of Valkey's programs."""
    return conda.program("valkey-9.1", f"valkey-{name}")


@dataclass(frozen=True)
class Credentials:
    """The files of a TLS client."""

    ca: Path
    cert: Path
    key: Path

    @property
    def flags(self) -> list[str]:
        """The options that polder, valkey-cli and valkey-benchmark have in common."""
        return ["--cacert", str(self.ca), "--cert", str(self.cert), "--key", str(self.key)]

    @cached_property
    def context(self) -> ssl.SSLContext:
        """The same for Python's clients."""
        return client_context(self.ca, (self.cert, self.key))


@dataclass(frozen=True)
class Endpoint:
    """A client port, and the system behind it."""

    name: str
    port: int
    # With a leader, its process comes first.
    pids: list[int]
    # Returns when the system's background work is over.
    settle: Callable[[], None]
    credentials: Credentials | None = None
    # A write is on a majority of disks only once WAITAOF has returned.
    needs_waitaof: bool = False

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The context for Python's clients."""
        return self.credentials and self.credentials.context

    @property
    def flags(self) -> list[str]:
        """The options with which Valkey's tools connect."""
        return ["-p", str(self.port), *(["--tls", *self.credentials.flags] if self.credentials else [])]

    def call(self, *words: str | int) -> Any:
        """The reply to one command."""
        with Connection(self.port, tls=self.tls) as connection:
            return connection.call(*words)


class SecureDevCluster(cluster.DevCluster):
    """`polder dev --secure`: TLS, logins, encryption at rest and the audit log. Requests log in as root."""

    def __init__(self, nodes: int, environment: dict[str, str]) -> None:
        super().__init__(nodes=nodes, arguments=["--secure"], environment=environment)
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
        return super().admin(index, *words, *self.credentials.flags)


class Polder(systems.Polder):
    """A development cluster whose leaders have settled."""

    def __init__(self, is_secure: bool, nodes: int = 3, environment: dict[str, str] | None = None) -> None:
        kind = SecureDevCluster if is_secure else cluster.DevCluster
        self.cluster = kind(nodes=nodes, environment=environment or {})
        self.credentials = self.cluster.credentials if is_secure else None

    def __enter__(self) -> Self:
        self.cluster.start()
        with ExitStack() as on_failure:
            on_failure.callback(self.cluster.destroy)
            self.cluster.settle()
            if self.credentials:
                self._check_security()
            on_failure.pop_all()
        return self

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
        return output

    def endpoint(self, namespace: str = "default", port: str = "redis", on_follower: bool = False) -> Endpoint:
        """A port of the leader or of a follower of a namespace with one shard. Its `settle` fails if the leader changed."""
        leader, count = self.cluster.wait_leader(namespace), self.cluster.count
        order = [(leader + step) % count for step in range(count)]

        def settle() -> None:
            self.settle()
            if self.cluster.wait_leader(namespace) != leader:
                raise RuntimeError(f"the leader of `{namespace}` changed during the run")

        node = self.cluster.nodes[order[1 if on_follower else 0]]
        return Endpoint("Polder", getattr(node, port), list(map(self.cluster.pid, order)), settle, self.credentials)

    def sharded_endpoint(self) -> Endpoint:
        """A port for cluster clients."""
        pids = [self.cluster.pid(node.index) for node in self.cluster.nodes]
        return Endpoint("Polder", self.cluster_port, pids, self.settle, self.credentials)

    def memory_budget(self) -> int:
        """A node's memory budget in bytes, as the node reports it."""
        metrics = self.cluster.get(0, "/metrics")[1].decode()
        return int(float(re.findall(r"^polder_memory_budget_bytes (\S+)$", metrics, re.MULTILINE)[0]))


class Valkey:
    """One server and its replicas with `appendfsync always`, or a cluster of three primaries and three replicas with `everysec`.

    With TLS it demands client certificates, and also encrypts replication and the cluster bus.
    """

    def __init__(self, is_secure: bool, is_cluster: bool = False, replicas: int = 0) -> None:
        self.is_secure, self.is_cluster, self.replicas = is_secure, is_cluster, replicas
        self.count = 6 if is_cluster else 1 + replicas
        # The ports of the cluster bus follow those of the clients.
        self.base = proc.free_base_port(range(2 * self.count))
        self.credentials: Credentials | None = None
        self.processes: list[subprocess.Popen] = []

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="polder-bench-valkey-")))
            stack.callback(self._kill)
            tls = self._issue_certificates(folder) if self.is_secure else []
            for index in range(self.count):
                self._spawn(index, folder / str(index), tls)
            for index in range(self.count):
                proc.wait_for("valkey-server", lambda index=index: proc.listening_inodes(self.base + index))
            if self.is_cluster:
                self._form_cluster()
            elif self.replicas:
                self._attach_replicas()
            self.cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def _issue_certificates(self, folder: Path) -> list[str]:
        authority = Authority(folder / "ca")
        self.credentials = Credentials(authority.ca, *authority.client("root"))
        cert, key = authority.node()
        files = ["--tls-ca-cert-file", str(authority.ca), "--tls-cert-file", str(cert), "--tls-key-file", str(key)]
        return [*files, "--tls-cluster", "yes", "--tls-replication", "yes"]

    def _spawn(self, index: int, folder: Path, tls: list[str]) -> None:
        folder.mkdir()
        port = str(self.base + index)
        words = ["--port", "0", "--tls-port", port, *tls] if tls else ["--port", port]
        words += ["--bind", "127.0.0.1", "--dir", str(folder), "--save", "", "--appendonly", "yes"]
        words += ["--appendfsync", "everysec" if self.is_cluster else "always"]
        if self.is_cluster:
            words += ["--cluster-enabled", "yes", "--cluster-port", str(self.base + self.count + index)]
        # By default the first synchronisation waits five seconds for further replicas.
        words += ["--repl-diskless-sync-delay", "0"]
        self.processes.append(subprocess.Popen([valkey_program("server"), *words], stdout=subprocess.DEVNULL))

    def _attach_replicas(self) -> None:
        for index in range(1, self.count):
            self.endpoint(index).call("REPLICAOF", "127.0.0.1", self.base)
        primary = self.endpoint()
        proc.wait_for("Valkey's replicas", lambda: primary.call("INFO").count(b"state=online") == self.replicas)

    def _form_cluster(self) -> None:
        servers = [self.endpoint(index) for index in range(self.count)]
        create = ["--cluster", "create", *(f"127.0.0.1:{server.port}" for server in servers)]
        words = [valkey_program("cli"), *servers[0].flags, *create, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL, timeout=proc.DEADLINE_SECONDS)

        def is_ready() -> bool:
            replicas = sum(b"master_link_status:up" in server.call("INFO", "replication") for server in servers)
            is_up = all(b"cluster_state:ok" in server.call("CLUSTER", "INFO") for server in servers)
            return is_up and replicas == self.count // 2

        proc.wait_for("the Valkey Cluster and its replicas", is_ready, every=0.2)

    def _kill(self) -> None:
        for process in self.processes:
            # SIGKILL would leave a child behind that rewrites the append-only file.
            process.terminate()
        for process in self.processes:
            try:
                process.wait(cluster.STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def pids(self) -> list[int]:
        """The servers' processes, primaries first."""
        return [process.pid for process in self.processes]

    def settle(self) -> None:
        """Waits until the servers are idle and no child process rewrites an append-only file."""
        systems.quiet(self.pids)
        proc.wait_for("Valkey's rewrites", lambda: not any(map(proc.children, self.pids())), REWRITE_SECONDS)

    def endpoint(self, index: int = 0) -> Endpoint:
        """One server's port."""
        name = "Valkey Cluster" if self.is_cluster else "Valkey"
        return Endpoint(name, self.base + index, self.pids(), self.settle, self.credentials, self.replicas > 0)


def etcd_endpoint(etcd: systems.Etcd) -> Endpoint:
    """The client port of etcd's leader."""
    port, pids = etcd.port, etcd.pids()
    leader = port - etcd.base
    return Endpoint("etcd", port, pids[leader:] + pids[:leader], etcd.settle)
