"""Patroni on the Consul port, for the part `consul-consumers`: never two primaries, and the registry names the current one."""

import time
from contextlib import ExitStack
from typing import Any

import yaml

from . import patroni
from .harness import proc
from .harness.consul import LOOPBACK, Client
from .harness.consumers import BEHIND_BALANCER, balancer, documented
from .harness.nodes import Nodes
from .harness.primaries import TABLE, Primaries, connect
from .harness.reigns import at_once, reigns
from .harness.report import Report

# Patroni asks for a session of half its TTL, since Consul doubles it. A new leader of Polder starts that time again.
EXPIRY_SECONDS = 2 * patroni.TTL


class Hosts:
    """Loopback addresses in place of machines. Each has a balancer of its own, which is its only way to Polder."""

    def __init__(self, system: Nodes) -> None:
        self.system = system
        self.addresses = [f"127.0.0.{11 + machine}" for machine in range(patroni.MACHINES)]
        self.balancers = [ExitStack() for _ in self.addresses]

    def inside(self, _: int) -> list[str]:
        """No words are needed to run a command on a host."""
        return []

    def connect(self, machine: int) -> None:
        """Starts a host's balancer."""
        self.balancers[machine].enter_context(balancer(self.system.data, self.system.nodes, self.addresses[machine]))

    def disconnect(self, machine: int) -> None:
        """Kills a host's balancer."""
        self.balancers[machine].close()


class Postgres(patroni.Postgres):
    """Patroni with Consul as its store."""

    def settings(self, machine: int) -> dict[str, Any]:
        """The configuration of one Patroni."""
        settings = super().settings(machine)
        del settings["etcd3"]
        settings["postgresql"]["pg_hba"] += [f"host {what} all 127.0.0.0/8 trust" for what in ("all", "replication")]
        consul = documented("patroni.yml", []).replace(LOOPBACK, self.machines.addresses[machine])
        return settings | yaml.safe_load(consul)


def registry_agrees(report: Report, postgres: Postgres, client: Client, when: str) -> None:
    """The healthy instances by tag are the primary and the replicas."""
    primary = postgres.wait_whole()
    names = [f"shop/pg{machine + 1}" for machine in range(patroni.MACHINES)]
    wanted = [[names.pop(primary)], names]

    def tagged() -> list[list[str]]:
        return [client.passing("shop", tag=tag) for tag in ("primary", "replica")]

    report.becomes(f"{when}: the registry names the primary and the replicas", tagged, wanted)


def leader_killed(report: Report, postgres: Postgres, primaries: Primaries, system: Nodes) -> None:
    """The leader stays down for longer than a session lasts, and PostgreSQL does not notice."""
    primary, victim, began = postgres.wait_whole(), system.wait_leader("registry"), time.monotonic()
    with patroni.killed(system, victim):
        time.sleep(patroni.TTL)
    system.wait_ready()
    writers = {write.server for write in primaries.accepted if write.began > began}
    report.equal("Polder's leader is killed: the primary stays", writers, {primary})
    pause = primaries.longest_pause(began)
    report.within("Polder's leader is killed: writes go on", pause, patroni.UNDISTURBED_SECONDS)


def both_killed(report: Report, postgres: Postgres, primaries: Primaries, system: Nodes) -> None:
    """The primary and Polder's leader die at the same moment."""
    primary, victim, began = postgres.wait_whole(), system.wait_leader("registry"), time.monotonic()
    postgres.kill(primary)
    with patroni.killed(system, victim):
        patroni.taken_over(report, "the primary and Polder's leader are killed", primaries, began, primary)
    system.wait_ready()


def primary_disconnected(report: Report, postgres: Postgres, primaries: Primaries, hosts: Hosts) -> None:
    """The primary keeps running but cannot renew its session. The lock must outlast its demotion, and then be released."""
    primary, began = postgres.wait_whole(), time.monotonic()
    hosts.disconnect(primary)
    try:
        found = patroni.taken_over(report, "the primary loses Polder", primaries, began, primary, EXPIRY_SECONDS)
        last = primaries.last(primary)
        report.check("it gave up before another one began", last.began < found.ended, last.began - found.ended)
    finally:
        hosts.connect(primary)
    report.check("it follows once it is back", postgres.wait_whole() != primary)


def faults(report: Report, postgres: Postgres, system: Nodes, hosts: Hosts, client: Client) -> None:
    """Runs every fault while each server is asked to accept writes."""
    with connect(postgres.folders[postgres.wait_whole()]) as connection:
        connection.execute(TABLE)
    registry_agrees(report, postgres, client, "after the bootstrap")
    cases = [
        ("a switchover", patroni.switchover),
        ("a kill of Polder's leader", leader_killed, system),
        ("a kill of the primary", patroni.primary_killed),
        ("a kill of both", both_killed, system),
        ("an expired session", primary_disconnected, hosts),
    ]
    with Primaries(postgres.folders) as primaries:
        proc.wait_for("the first write", lambda: primaries.accepted)
        for name, case, *more in cases:
            report.run(name, case, report, postgres, primaries, *more)
            registry_agrees(report, postgres, client, f"after {name}")
    report.equal("never two primaries at once", at_once(primaries.accepted), [])
    # Every case but one promotes a replica.
    report.check("the primary changed", len(reigns(primaries.accepted)) >= len(cases), reigns(primaries.accepted))
    report.note(f"{len(primaries.accepted)} writes on {len(reigns(primaries.accepted))} timelines")


def run(report: Report) -> None:
    """Three Patronis on three nodes."""
    with (
        Nodes({"namespaces.cluster.shards": 3, **BEHIND_BALANCER}, discovery=True).start() as system,
        ExitStack() as stack,
    ):
        client = stack.enter_context(balancer(system.data, system.nodes))
        hosts = Hosts(system)
        for machine in range(patroni.MACHINES):
            hosts.connect(machine)
            stack.callback(hosts.disconnect, machine)
        with Postgres(hosts, system, {}) as postgres:
            faults(report, postgres, system, hosts, client)
