"""Sites, a backup schedule and transactions across shards keep their histories at each step of an upgrade and a rollback."""

import json

from release.clients import admin, columns, run

from .harness import proc, sites
from .harness.schedules import archived, job

# The cluster version that these features need.
VERSION = 25
ZONES = ("a", "b", "c")
KEYS = [f"key:{n}" for n in range(16)]


class Histories:
    """Writes once at each step, and remembers a restorable time of each."""

    def __init__(self, report, system):
        self.report, self.system = report, system
        self.destination = str(system.data / "backups")
        self.times_ms = []
        sites.create(system.nodes[0], "carts", sites=ZONES)
        admin(system, "namespace", "create", "grown", "--layout", "single", "--shards", "3")
        admin(system, "backup", "schedule", "--to", self.destination, "--namespace", "grown", "--interval", "1s")

    def step(self, what):
        """Every site counts, and every node runs a transaction."""
        system, count = self.system, (len(self.times_ms) + 1) * len(ZONES)
        system.wait_ready()
        connections = [sites.log_in(node, f"carts@{zone}") for node, zone in zip(system.nodes, ZONES, strict=True)]
        for connection in connections:
            connection.call("INCR", "visits")
        sites.synchronize(*connections)
        visits = [int(connection.call("GET", "visits")) for connection in connections]
        for connection in connections:
            connection.call("AUTH", "grown/default", "any")
            connection.pipeline([("MULTI",), *(("INCR", key) for key in KEYS), ("EXEC",)])
            connection.close()
        states = columns(sites.describe(system.nodes[0], "carts"), "name", "state")
        wanted = [count] * len(ZONES), [(zone, "serving") for zone in ZONES], {count}
        self.report.equal(f"{what}: sites and shards count exactly", (visits, states, self._counts("grown")), wanted)
        archived(system)
        self.times_ms.append(job(system)["restorable_until_ms"])

    def _counts(self, namespace):
        with sites.log_in(self.system.nodes[0], namespace) as connection:
            return set(map(int, connection.call("MGET", *KEYS)))

    def restore(self, program, name):
        """A program verifies the archive, and restores each step so far as a copy, whose name begins with `name`."""
        self.report.equal(
            f"{name}: the first schedule runs", columns([job(self.system)], "id", "state"), [(1, "running")]
        )
        verified = json.loads(run(program, "backup", "verify", "--from", self.destination, "--json").stdout)
        self.report.equal(f"{name}: the archive verifies", (verified["ok"], verified["problems"]), (True, []))
        for number, time_ms in enumerate(self.times_ms, start=1):
            choice = ("--at", time_ms, "--namespace", "grown", "--as", f"{name}-{number}")
            address = f"127.0.0.1:{self.system.nodes[0].http}"
            done = run(program, "restore", "--from", self.destination, *choice, "--http", address)
            got = done.stderr if done.returncode else self._counts(f"{name}-{number}")
            self.report.equal(f"{name}: step {number} is restored", got, {number * len(ZONES)})
            if done.returncode == 0:
                admin(self.system, "namespace", "delete", f"{name}-{number}", "--accept-data-loss")


def upgrade_and_roll_back(report, system, old_program):
    """Restarts each node of a running cluster with the new program, the old one, and the new one again. Then finalizes."""
    histories = Histories(report, system)
    histories.step("before the upgrade")

    def restart_each(change, what):
        for index in range(system.count):
            report.equal(f"node {index + 1} stops cleanly", system.stop_node(index), 0)
            change(index)
            system.start_node(index)
            histories.step(f"node {index + 1} {what}")

    restart_each(system.new.add, "is upgraded")
    restart_each(system.new.discard, "is rolled back")
    histories.restore(old_program, "rolled-back")
    restart_each(system.new.add, "is upgraded again")
    admin(system, "cluster", "upgrade", "--finish")
    proc.wait_for("the cluster version", lambda: system.status(0)["level"] == system.status(0)["knows"])
    histories.step("after finalizing")
    histories.restore(system.command[0], "finalized")
