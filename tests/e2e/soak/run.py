"""One run: a cluster, its backup schedule and its standby, under load and faults."""

import subprocess
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from e2e.harness import proc
from e2e.harness.cluster import BINARY
from e2e.harness.faults import Faults
from e2e.harness.standby import Follower
from e2e.harness.transfers import Transfers

from . import contents, erasures
from . import coordination_workloads as coordination
from . import redis_workloads as redis
from .cluster import GROWN, SHARDED, SINGLE, STEADY, ZONES, Cluster
from .counters import Counters
from .faults import Schedule
from .load import Load, Workload
from .resources import Resources
from .stores import STORES

SAMPLE_SECONDS = 2
# The fault loop waits this long before each fault, and again after it.
CALM_SECONDS = 10
# The archive reaches its full size after two full backups, which must be within the warm-up.
FULL_BACKUPS = 15


class Soak:
    """Starts everything, and leaves it to `stack` to end it."""

    def __init__(self, stack: ExitStack, folder: Path, seconds: float) -> None:
        self.seconds, self.master_key = seconds, folder / "master.key"
        subprocess.run([BINARY, "encryption", "new-key", self.master_key], check=True, capture_output=True)
        self.cluster = stack.enter_context(Cluster(self.master_key).start())
        self.cluster.configure()
        coordination.register_database(self.cluster)
        self.cluster.run("namespace", "set", "registry", "--history", "1m", "--yes")
        erasures.write(self.cluster, erasures.KEPT)

        backups, keys, period = (
            folder / "backups",
            ("--subject-keys", folder / "keys"),
            f"{seconds / FULL_BACKUPS:.0f}s",
        )
        self.cluster.run("backup", "schedule", "--to", backups, *keys, "--full-every", period, "--keep", period)
        # The flags with which a command reads the backups.
        self.archive = ("--from", backups, *keys, "--master-key", self.master_key)
        self.standby = stack.enter_context(self.empty_cluster())
        self.follower = stack.enter_context(Follower(self.standby, *self.archive, *self.standby.flags()))
        self.follower.catch_up()

        self.counters = [Counters(name, connect) for name, connect in STORES.items()]
        self.sites = [redis.SiteWriter(zone) for zone in ZONES]
        self.queue, self.quota, self.watcher = redis.Queue(), redis.QuotaFiller(), coordination.EtcdWatcher()
        self.load, self.erased = Load(self._workloads()), erasures.Erasures(self.cluster)
        self.schedule = Schedule(self.load, self.erased)
        self.resources = self._resources(backups)

    def empty_cluster(self) -> Cluster:
        """A running cluster of one node, to restore into."""
        return Cluster(self.master_key, ZONES[:1]).start()

    def run(self) -> None:
        """Returns when the load has ended and the data no longer changes."""
        connect = partial(redis.connect_for_transfers, self.cluster, self.load)
        with (
            self.load,
            self.load.recording("the run"),
            Transfers(connect, may_fail=True) as transfers,
            Faults(self.cluster, self.schedule.fault, CALM_SECONDS, SHARDED),
        ):
            end = time.monotonic() + self.seconds
            while time.monotonic() < end:
                self.resources.sample()
                time.sleep(SAMPLE_SECONDS)
        print(f"steps: {self.load.steps}", f"interruptions: {dict(self.load.interruptions)}", sep="\n")
        print(
            f"transfers: {sum(transfers.counts)}, erasures: {len(self.erased.subjects)}, {dict(self.schedule.counts)}"
        )
        print(*self.resources.rows(), sep="\n", flush=True)
        self.cluster.wait_ready()
        self.erased.wait_for_certificates()
        proc.wait_for("keys and leases to expire", lambda: not contents.has_expiring_keys(self.cluster), every=2)

    def _workloads(self) -> dict[str, Workload]:
        workloads = {
            **{f"{each.name} counters": each.run for each in self.counters},
            **{site.namespace: site.run for site in self.sites},
            **{f"{name} collections": partial(redis.collections, namespace=name) for name in (SINGLE, GROWN, SHARDED)},
            "short connections": redis.short_connections,
            "producer": self.queue.produce,
            "consumer": self.queue.consume,
            "quota": self.quota.run,
            "etcd leases": coordination.etcd_leases,
            "etcd watch": self.watcher.run,
            "consul services": coordination.consul_services,
            "dns": coordination.dns,
            "zookeeper watches": coordination.zookeeper_watches,
        }
        return {name: partial(workload, self.cluster) for name, workload in workloads.items()}

    def _resources(self, backups: Path) -> Resources:
        processes = {
            f"node {STEADY + 1}": self.cluster.processes[STEADY].pid,
            "standby": self.standby.processes[0].pid,
            "follower": self.follower.process.pid,
        }
        folders = {f"node {node.index + 1}": self.cluster.data_of(node.index) for node in self.cluster.nodes}
        return Resources(processes, folders | {"standby": self.standby.data_of(0), "backups": backups})
