"""Machines of their own on one network: each is a network namespace, on a bridge in the one that the test has to itself (`namespace.enter`).
Nothing of them outlives the test. Needs root."""

import os
import subprocess
from contextlib import contextmanager

from . import proc
from .nodes import Nodes

NETWORK = "10.84.0"
BRIDGE = "machines"
# The test's own address on that network.
TEST = f"{NETWORK}.254"


def _ip(line):
    subprocess.run(["ip", *line.split()], check=True)


class Machines:
    """So many machines, with the addresses `NETWORK`.1 and up."""

    def __init__(self, count):
        self.addresses = [f"{NETWORK}.{number + 1}" for number in range(count)]
        self.holders = []

    def __enter__(self):
        _ip(f"link add {BRIDGE} type bridge forward_delay 0 mcast_snooping 0")
        _ip(f"addr add {TEST}/24 dev {BRIDGE}")
        _ip(f"link set {BRIDGE} up")
        for machine, address in enumerate(self.addresses):
            # A namespace lives as long as a process in it, and this one as long as the test.
            sleeper = subprocess.Popen(["unshare", "--net", "setpriv", "--pdeathsig", "KILL", "sleep", "infinity"])
            self.holders.append(sleeper)
            own = os.readlink("/proc/thread-self/ns/net")
            proc.wait_for("a namespace", lambda s=sleeper: os.readlink(f"/proc/{s.pid}/ns/net") != own, 5)
            _ip(f"link add port{machine} type veth peer name eth0 netns {sleeper.pid}")
            _ip(f"link set port{machine} master {BRIDGE} up")
            for line in ("link set lo up", f"addr add {address}/24 dev eth0", "link set eth0 up"):
                subprocess.run([*self.inside(machine), "ip", *line.split()], check=True)
        return self

    def __exit__(self, *_):
        for holder in self.holders:
            holder.kill()
            holder.wait()
        _ip(f"link delete {BRIDGE}")

    def inside(self, machine):
        """The words that run a command on a machine; the process is the command's own."""
        return ["nsenter", f"--net=/proc/{self.holders[machine].pid}/ns/net"]

    @contextmanager
    def cut_off(self, machine):
        """Nobody reaches the machine, and it reaches nobody but itself."""
        _ip(f"link set port{machine} down")
        try:
            yield
        finally:
            _ip(f"link set port{machine} up")


class NodesOnMachines(Nodes):
    """A node on each machine."""

    def __init__(self, machines, settings=None):
        # The network is the test's own, so nothing has to be protected from it.
        super().__init__({"protected_mode": "false", **(settings or {})}, nodes=len(machines.addresses))
        self.machines = machines
        for node, address in zip(self.nodes, machines.addresses):
            node.host = address

    def launcher(self, index):
        """The words that start the program on a node's machine."""
        return [*self.machines.inside(index), *self.command]
