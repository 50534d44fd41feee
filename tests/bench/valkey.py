"""Valkey and Redis as peers: one server, a primary with replicas, or a cluster."""

import subprocess
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Self

from e2e.harness import cluster, conda, proc
from e2e.harness.secure import Authority

from .endpoint import Credentials, Endpoint, System

# Longer than the rewrite of any append-only file that a row produces.
REWRITE_SECONDS = 300


def valkey_program(name: str) -> str:
    """The path of one of Valkey's programs."""
    return str(conda.program("valkey-9.1", f"valkey-{name}"))


class Valkey(System):
    """One server and its replicas, or a cluster of three primaries and three replicas.

    `appendfsync` is `always` by default, and `everysec` in a cluster. With TLS the servers demand client certificates,
    and also encrypt replication and the cluster bus.
    """

    product = "Valkey"

    def __init__(
        self, is_secure: bool = False, *, is_sharded: bool = False, replicas: int = 0, fsync: str | None = None
    ) -> None:
        self.name = f"{self.product}{' Cluster' * is_sharded}{', TLS' * is_secure}"
        self.is_secure, self.is_sharded, self.needs_waitaof = is_secure, is_sharded, replicas > 0
        self.fsync = fsync or ("everysec" if is_sharded else "always")
        self.count = 6 if is_sharded else 1 + replicas
        # The ports of the cluster bus follow those of the clients.
        self.base: int = proc.free_base_port(range(2 * self.count))
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="polder-bench-valkey-")))
            stack.callback(self.stop)
            self.tls_options = self._issue_certificates() if self.is_secure else []
            self.start()
            if self.is_sharded:
                self._form_cluster()
            elif self.count > 1:
                self._attach_replicas()
            self.cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def program(self, name: str) -> str:
        """The path of `server` or `cli`."""
        return valkey_program(name)

    def start(self) -> None:
        """Starts the servers with the data that they have, and returns when they listen."""
        self.processes = []
        for index in range(self.count):
            self._spawn(index)
        for port in range(self.base, self.base + self.count):
            proc.wait_for(self.name, partial(proc.listening_inodes, port), every=0.01)

    def _issue_certificates(self) -> list[str]:
        authority = Authority(self.folder / "ca")
        self.credentials = Credentials(authority.ca, *authority.client("root"))
        cert, key = authority.node()
        files = ["--tls-ca-cert-file", str(authority.ca), "--tls-cert-file", str(cert), "--tls-key-file", str(key)]
        return [*files, "--tls-cluster", "yes", "--tls-replication", "yes"]

    def _spawn(self, index: int) -> None:
        folder, port = self.folder / str(index), str(self.base + index)
        folder.mkdir(exist_ok=True)
        words = ["--port", "0", "--tls-port", port, *self.tls_options] if self.is_secure else ["--port", port]
        words += ["--bind", "127.0.0.1", "--dir", str(folder), "--save", "", "--appendonly", "yes"]
        words += ["--appendfsync", self.fsync]
        if self.is_sharded:
            words += ["--cluster-enabled", "yes", "--cluster-port", str(self.base + self.count + index)]
        # By default the first synchronisation waits five seconds for further replicas.
        words += ["--repl-diskless-sync-delay", "0"]
        self.processes.append(subprocess.Popen([self.program("server"), *words], stdout=subprocess.DEVNULL))

    def _servers(self) -> list[Endpoint]:
        ports = range(self.base, self.base + self.count)
        return [Endpoint(self.name, port, self.pids, credentials=self.credentials) for port in ports]

    def _attach_replicas(self) -> None:
        for replica in self._servers()[1:]:
            replica.call("REPLICAOF", "127.0.0.1", self.base)
        proc.wait_for("the replicas", lambda: self.call("INFO").count(b"state=online") == self.count - 1)

    def _form_cluster(self) -> None:
        servers = self._servers()
        create = ["--cluster", "create", *(f"127.0.0.1:{server.port}" for server in servers)]
        words = [self.program("cli"), *self.flags, *create, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL, timeout=proc.DEADLINE_SECONDS)

        def is_ready() -> bool:
            replicas = sum(b"master_link_status:up" in server.call("INFO", "replication") for server in servers)
            is_up = all(b"cluster_state:ok" in server.call("CLUSTER", "INFO") for server in servers)
            return is_up and replicas == self.count // 2

        proc.wait_for("the cluster and its replicas", is_ready, every=0.2)

    def stop(self) -> None:
        """Ends the servers, and keeps their data."""
        for process in self.processes:
            # SIGKILL would leave a child behind that rewrites the append-only file.
            process.terminate()
        for process in self.processes:
            try:
                process.wait(cluster.STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    @property
    def port(self) -> int:
        """The first primary's port."""
        return self.base

    def pids(self) -> list[int]:
        """The servers' processes, primaries first."""
        return [process.pid for process in self.processes]

    def settle(self) -> None:
        """Waits until the servers are idle and no child process rewrites an append-only file."""
        super().settle()
        proc.wait_for("the rewrites", lambda: not any(map(proc.children, self.pids())), REWRITE_SECONDS)

    def disk(self) -> int:
        """Bytes on disk of the first primary."""
        return int(proc.disk_bytes(self.folder / "0"))


class Redis(Valkey):
    """The same with the system's redis-server."""

    product = "Redis"

    def program(self, name: str) -> str:
        return f"redis-{name}"
