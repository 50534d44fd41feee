"""Three nodes and a gateway, with helpers for tests that create namespaces."""

import subprocess

from . import proc
from .nodes import Nodes

STORAGE = (0, 1, 2)
GATEWAY = 3
EVERY = (*STORAGE, GATEWAY)


class WithGateway(Nodes):
    """The fourth node is a gateway."""

    def __init__(self, settings=None):
        super().__init__({"namespaces.cluster.shards": 1, **(settings or {})}, later=1)
        self.count = len(EVERY)

    def options(self, index):
        if index != GATEWAY:
            return []
        return ["--set", "role=gateway", "--set", f"join.address=127.0.0.1:{self.nodes[0].peer}"]

    def wait_replicated(self):
        """Waits until every replica has applied all acknowledged writes."""
        proc.wait_for("the replicas to agree", lambda: len({str(self.applied(index)) for index in STORAGE}) == 1)

    def namespace(self, line):
        """Runs `polder namespace LINE`, which must succeed."""
        code, said = self.admin(0, "namespace", *line.split())
        if code != 0:
            raise RuntimeError(f"polder namespace {line}: {said}")


def own_ports():
    """The first of as many free ports as there are nodes."""
    return proc.free_base_port(EVERY)


def etcdctl_command(port, line):
    """The words of an etcdctl command."""
    patience = f"{proc.DEADLINE_SECONDS:g}s"
    options = [f"--endpoints=127.0.0.1:{port}", f"--command-timeout={patience}", f"--dial-timeout={patience}"]
    return ["etcdctl", *options, *line.split()]


def etcdctl(port, line):
    """The output of an etcdctl command, or its last error line if it fails."""
    done = subprocess.run(etcdctl_command(port, line), capture_output=True, text=True, check=False)
    return done.stdout.strip() if done.returncode == 0 else done.stderr.strip().splitlines()[-1]
