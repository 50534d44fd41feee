"""Leaders that die, or that their peers cannot hear, while a test goes on."""

import signal
import subprocess
import threading
from contextlib import contextmanager

# Where clients speak from, to be told from nodes, which speak from 127.0.0.1.
CLIENTS = "127.0.0.9"


class Faults:
    """Hits the leader of one shard after the other, every so many seconds, but not before the cluster is whole again."""

    def __init__(self, system, fault, every_seconds, namespace="default"):
        self.system = system
        self.fault = fault
        self.every = every_seconds
        self.namespace = namespace
        self.count = 0
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.thread.join()

    def _run(self):
        while not self.ended.wait(self.every):
            try:
                whole = all(self.system.ready(node.index) for node in self.system.nodes)
                shards = len(self.system.shards(self.namespace)) if whole else 0
                victim = self.system.leader(self.namespace, self.count % shards) if shards else None
            except (OSError, TimeoutError):
                # Nobody answers just now.
                continue
            if victim is not None:
                with self.fault(self.system, victim):
                    self.count += 1
                    self.ended.wait(self.every)


@contextmanager
def killed(system, victim):
    """kill -9 of a node, which stays down for as long as this lasts."""
    system.kill_node(victim)
    try:
        yield
    finally:
        system.start_node(victim)


@contextmanager
def crashed(system, victim):
    """kill -9 of a node of a development cluster, which starts it again by itself."""
    system.signal(victim, signal.SIGKILL)
    yield


@contextmanager
def cut_off(system, victim):
    """The node hears the others and is not heard by them; clients at `CLIENTS` go on speaking to it. Needs a network namespace of one's
    own, and nodes that run in groups of their own."""
    rule = f"meta skgid {system.group(victim)} ip daddr 127.0.0.1 drop"
    _nft(f"add table ip cut; add chain ip cut out {{ type filter hook output priority 0; }}; add rule ip cut out {rule}")
    try:
        yield
    finally:
        _nft("delete table ip cut")


def _nft(rules):
    subprocess.run(["nft", rules], check=True)
