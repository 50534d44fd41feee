"""Polder's ZooKeeper port beside three ZooKeeper servers: the same requests from the same generator."""

import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from e2e.harness import proc, zookeeper
from e2e.harness.zookeeper_wire import HOST, four_letters

from . import generators
from .endpoint import System
from .results import Bench, Result, rates

SECONDS = 5
CLIENTS = 64
SERVERS = 3
# Java compiles its hot code during the first runs.
WARMING_SECONDS = 10
ZNODES = 1_000_000
SESSIONS = 10_000
WATCHES = 100_000
# Longer than the pause between two pings.
IDLE_SECONDS = 12
# Work whose cost must not grow with the tree, and the generator's job for it.
LEVEL_WORK = {"getChildren of 100": "zookeeper-list", "setData and its event": "zookeeper-watch"}


class Servers(System):
    """Three processes. Clients connect to the leader, and idle sessions to all."""

    def __init__(self, name: str, ports: list[int], processes: list[int]) -> None:
        self.name, self.ports, self.processes = name, ports, processes

    @property
    def port(self) -> int:
        """The leader's port."""
        return int(proc.wait_for("a leader", lambda: next(filter(_leads, self.ports), None)))

    def pids(self) -> list[int]:
        """The processes that serve."""
        return self.processes

    def memory_mib(self) -> float:
        """The resident size of the largest process."""
        return float(max(map(proc.rss_bytes, self.processes)) / (1 << 20))


def _leads(port: int) -> bool:
    try:
        return "Mode: leader" in four_letters(port, "srvr")
    except OSError:
        return False


@contextmanager
def polder() -> Iterator[Servers]:
    """Three nodes that read at ZooKeeper's own consistency."""
    # With few open files, the default would leave most of them to the Redis port.
    with zookeeper.ZooKeeperNodes({"limits.max_clients": SESSIONS // 2}).start() as nodes:
        nodes.tree_leader()
        code, said = nodes.admin(0, "namespace", "set", zookeeper.NAMESPACE, "--consistency", "session")
        if code:
            raise RuntimeError(said)
        yield Servers("Polder", nodes.zookeeper, nodes.pids())


@contextmanager
def ensemble() -> Iterator[Servers]:
    """Three servers that sync their logs, with the heap that zkServer.sh gives them."""
    base = proc.free_base_port(range(3 * SERVERS))
    members = {f"server.{n + 1}": f"{HOST}:{base + SERVERS + n}:{base + 2 * SERVERS + n}" for n in range(SERVERS)}
    settings = {**zookeeper.REFERENCE_SETTINGS, "forceSync": "yes", "initLimit": 30, "syncLimit": 30, **members}
    java = ["java", "-Xmx1000m", "-cp", zookeeper.classpath(*zookeeper.SERVER_JARS, "netty-*")]
    with ExitStack() as stack:
        pids = []
        for n in range(SERVERS):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="polder-bench-zookeeper-")))
            lines = {**settings, "clientPort": base + n, "dataDir": folder}
            (folder / "myid").write_text(str(n + 1))
            (folder / "zoo.cfg").write_text("".join(f"{key}={value}\n" for key, value in lines.items()))
            command = [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(folder / "zoo.cfg")]
            server = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            stack.callback(server.kill)
            pids.append(server.pid)
        yield Servers("ZooKeeper", [base + n for n in range(SERVERS)], pids)


@contextmanager
def idle(servers: Servers, sessions: int, watches: int) -> Iterator[None]:
    """Holds sessions that only ping, with so many watches together."""
    options = ("--clients", sessions, "--watches", watches // sessions)
    words = generators.load_command("zookeeper-idle", servers.ports, *options)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as load:
        if not (load.stdout and load.stdout.readline()):
            raise RuntimeError(f"{servers.name} did not take the sessions")
        yield
        load.communicate()
    if load.returncode:
        raise RuntimeError(f"{servers.name} lost a session")


def rows(bench: Bench) -> Iterator[Result]:
    """The rates of writes and reads."""
    seconds, keys = max(1, round(SECONDS * bench.scale)), bench.size(generators.KEYS)
    with polder() as ours, ensemble() as theirs:
        for servers in (ours, theirs):
            generators.fill(servers.port, "zookeeper-fill", keys)
        for work, job, least in (("setData", "set", 1.5), ("getData", "get", 1), ("sequential create", "append", 1.5)):
            load = partial(generators.load, job=f"zookeeper-{job}", clients=CLIENTS, keys=keys)
            load(theirs, seconds=max(1, round(WARMING_SECONDS * bench.scale)))
            theirs.settle()
            pair = bench.alternate(ours, theirs, partial(load, seconds=seconds))
            yield rates(f"{work}, {CLIENTS} clients", pair, least)


def growth(bench: Bench) -> Iterator[Result]:
    """Memory, and the CPU time of a listing and of an event, at two sizes. One system runs at a time."""
    figures: dict[str, list[str]] = {}
    memory = []
    for start in (polder, ensemble):
        with start() as servers:
            for share in (10, 1):
                znodes, sessions, watches = (bench.size(count) // share for count in (ZNODES, SESSIONS, WATCHES))
                generators.fill(servers.port, "zookeeper-fill", znodes)
                with idle(servers, sessions, watches):
                    servers.settle()
                    for work, job in LEVEL_WORK.items():
                        sample = generators.load(servers, job, 2, 16)
                        name = f"{work}, beside {znodes:,} znodes and {watches:,} watches"
                        figures.setdefault(name, []).append(f"{sample.cpu:.1f} µs CPU")
                    time.sleep(IDLE_SECONDS * (share == 1))
                    resident_mib = servers.memory_mib()
            memory.append(resident_mib)
    for work, (ours, theirs) in sorted(figures.items()):
        yield Result(work, ours, theirs, "", "", None)
    ratio, work = memory[0] / memory[1], f"memory with {znodes:,} znodes, {sessions:,} sessions and {watches:,} watches"
    yield Result(work, f"{memory[0]:.0f} MiB", f"{memory[1]:.0f} MiB", f"{ratio:.2f} ×", "≤ 0.5 ×", ratio <= 0.5)
