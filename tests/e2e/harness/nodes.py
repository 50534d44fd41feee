"""A cluster whose nodes are processes of their own, so that one can stay down while its files are changed."""

import os
import signal
import subprocess
from contextlib import contextmanager

from . import proc
from .cluster import READY_SECONDS, STOP_SECONDS, DevCluster
from .resp import Lost, NotSent, ReplyError, ask

# The first of the groups that nodes run in.
GROUPS = 20_000

# How long a node may take to be whole again.
REBUILD_SECONDS = 60.0
# How long a node may take to lead what it is preferred for: it is offered that after 5 s, and after twice as long each time that this
# came to nothing.
LEAD_SECONDS = 40.0


def order(system, index, *words):
    """`polder cluster …`, asked of one node: exit code and what it says."""
    return system.admin(index, "cluster", *words)


class Nodes(DevCluster):
    """Nodes with given settings, each a process of its own that stays down once it is killed.

    `discovery` turns on the ports `node.consul` and `node.dns`. A subclass or a test may also set the attribute before the start.
    """

    discovery = False

    def __init__(self, settings, disks=None, nodes=3, later=0, base=None, zones=None, discovery=False):
        super().__init__(nodes + later, base=base)
        self.founders = self.count = nodes
        self.settings = settings
        self.disks = disks
        self.zones = zones
        self.discovery = self.discovery or discovery
        self.processes = {}

    def data_of(self, index):
        """The data directory of one node."""
        return (self.disks[index] if self.disks else self.folder(index)) / "data"

    def start(self, ready=True):
        """Starts all nodes."""
        try:
            for index in range(self.count):
                self.start_node(index)
            if ready:
                self.wait_ready()
                self.grow_if_asked()
        except BaseException:
            self.show_log()
            self.destroy()
            raise
        return self

    def join_node(self):
        """Starts one more node, which knows the founders and is known to nobody; its index."""
        self.count += 1
        self.start_node(self.count - 1)
        return self.count - 1

    def start_node(self, index):
        """Starts one node and does not wait for it."""
        self.folder(index).mkdir(parents=True, exist_ok=True)
        config = self.folder(index) / "polder.toml"
        config.write_text(self._config(index), encoding="utf-8")
        words = [word for key, value in self.settings.items() for word in ("--set", f"{key}={value}")]
        with open(self.folder(index) / "log.txt", "ab") as log:
            self.processes[index] = subprocess.Popen(
                [*self.launcher(index), "start", "--config", str(config), *words, *self.options(index)],
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                env=self.environment,
                group=self.group(index) if os.geteuid() == 0 else None,
            )

    def launcher(self, index):
        """The words that start the program as one of the nodes."""
        return self.command

    def options(self, index):
        """Further words for the program as one of the nodes."""
        return []

    @staticmethod
    def group(index):
        """The group that a node's process runs in, by which its packets are told from others'."""
        return GROUPS + index

    def _config(self, index):
        lines = [f"node = {index + 1}", 'cluster = "disks"', f'data_dir = "{self.data_of(index)}"', "workers = 1"]
        own = self.nodes[index]
        lines += ["[listen]", *self._endpoints(own)]
        lines += [f'consul = "{own.host}:{own.consul}"', f'dns = "{own.host}:{own.dns}"'] if self.discovery else []
        for node in {*range(self.founders), index}:
            node = self.nodes[node]
            lines += [f"[peers.{node.index + 1}]", *self._endpoints(node)]
            lines += [f'zone = "{self.zones[node.index]}"'] if self.zones else []
        return "\n".join(lines) + "\n"

    @staticmethod
    def _endpoints(node):
        ports = {
            "redis": node.redis,
            "redis_cluster": node.cluster,
            "peer": node.peer,
            "http": node.http,
            "etcd": node.etcd,
        }
        return [f'{name} = "{node.host}:{port}"' for name, port in ports.items()]

    def stop_node(self, index):
        """SIGTERM to one node, which stays down; its exit code."""
        process = self.processes.pop(index)
        process.send_signal(signal.SIGTERM)
        return process.wait(STOP_SECONDS)

    def kill_node(self, index):
        """kill -9 of one node, which stays down."""
        self.kill_nodes([index])

    def kill_nodes(self, indices):
        """kill -9 of some nodes at once, which stay down."""
        for index in indices:
            self.processes[index].kill()
        for index in indices:
            self.processes.pop(index).wait()

    @contextmanager
    def frozen(self, *indices):
        """SIGSTOP of some nodes, and SIGCONT at the end. The body begins when all their threads have stopped."""
        processes = [self.processes[index] for index in indices]
        try:
            for process in processes:
                process.send_signal(signal.SIGSTOP)
            for process in processes:
                os.waitid(os.P_PID, process.pid, os.WSTOPPED)
            yield
        finally:
            for process in processes:
                process.send_signal(signal.SIGCONT)

    def kill_everything(self):
        """kill -9 of all nodes; the data stays."""
        self.kill_nodes(list(self.processes))

    def stop(self, how=signal.SIGTERM):
        """A signal to every node; returns the highest exit code."""
        for process in self.processes.values():
            process.send_signal(how)
        code = max(process.wait(STOP_SECONDS) for process in self.processes.values())
        self.processes.clear()
        return code

    def pids(self):
        """The node processes."""
        return [process.pid for process in self.processes.values()]

    def dead(self):
        """Nodes that ended without being told to."""
        return {index: process.poll() for index, process in self.processes.items() if process.poll() is not None}

    def wait_ready(self, seconds=READY_SECONDS):
        """Waits until every node is ready, knows all of its peers alive, and every shard has a leader."""

        def settled():
            if self.dead():
                raise RuntimeError(f"nodes ended, with their exit codes: {self.dead()}")
            return all(map(self._settled, range(self.count)))

        proc.wait_for("every node to be ready", settled, seconds)

    def wait_led_by(self, index):
        """Waits until the node that is preferred for the co-located shard leads it. Somebody writes meanwhile: where nobody does, a shard
        may sleep under any leader."""

        def leads():
            try:
                ask(self.nodes[index].redis, "SET", "awake", "yes")
            except (NotSent, Lost, ReplyError):
                pass
            return self.leader() == index

        proc.wait_for(f"node {index + 1} to lead", leads, LEAD_SECONDS, every=0.5)

    def mark(self, index):
        """How much one node has logged so far."""
        return len(self.log(index))

    def applied(self, index):
        """What each shard's replica on one node has applied."""
        status = self.status(index)
        return {shard["id"]: shard["applied"] for shard in status["shards"]} if status else None

    def wait_caught_up(self, index, seconds=REBUILD_SECONDS):
        """Waits until one node is ready and has applied what the others have."""
        others = [other for other in range(self.count) if other != index]

        def caught_up():
            if self.dead():
                raise RuntimeError(f"nodes ended, with their exit codes: {self.dead()}")
            mine = self.applied(index)
            return self.ready(index) and mine and all(self.applied(other) == mine for other in others)

        proc.wait_for(f"node {index + 1} to have applied what the others have", caught_up, seconds, every=0.1)
