"""A secure cluster with every port and feature on."""

import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from e2e.harness.restores import succeeds
from e2e.harness.zookeeper import SecureZooKeeperNodes

USER, PASSWORD = "app", "a long password"
# Each node has a zone of its own, and each zone a site of the available namespace.
ZONES = ("a", "b", "c")
# This node is never restarted, so its leaks add up.
STEADY = 0
SINGLE, GROWN, SHARDED, AVAILABLE, LIMITED = "shop", "default", "cluster", "carts", "limited"
# An erasure compacts the history of the etcd namespaces that it touches, so subjects stay out of the watched one.
PEOPLE = "people"
GROWN_SHARDS = 4
STORAGE_QUOTA_BYTES = 500_000
# Caches, memtables and logs grow up to these sizes by design. Small ones are full before the warm-up ends.
SETTINGS = {
    "auth.required": "true",
    "audit.enabled": "true",
    "namespaces.cluster.shards": 3,
    "limits.memory.active_table": "2MiB",
    "limits.memory.cache": "4MiB",
    "limits.memory.block_cache": "2MiB",
    "limits.log.segment": "1MiB",
}
POLICIES = [
    f"namespace create {SINGLE} --layout single",
    f"namespace create {LIMITED} --layout single",
    f"namespace create {PEOPLE} --layout etcd --history 1m",
    f"namespace create {AVAILABLE} --layout single --replicas 1 --site {' --site '.join(ZONES)}",
    f"namespace set {GROWN} --shards {GROWN_SHARDS}",
    "namespace set coordination --history 2m --yes",
    "role create apps --namespace * --access write",
    f"quota set namespace {LIMITED} --storage {STORAGE_QUOTA_BYTES}",
    # The load stays far below these, unless closed connections go on being counted.
    f"quota set namespace {SINGLE} --rate 5000 --connections 100",
    f"audit rule add --writes --namespace {SINGLE} --keys counter-*",
    "audit retention --max-size 1MiB --yes",
    "cost enable",
    *(f"privacy rule add {name} user:{{subject}}:*" for name in (SINGLE, GROWN, SHARDED, AVAILABLE, PEOPLE)),
]


class Cluster(SecureZooKeeperNodes):
    """Nodes that require TLS and logins, keep an audit log, and encrypt their files with `master_key`."""

    def __init__(self, master_key: Path, zones: Sequence[str] = ZONES) -> None:
        super().__init__(SETTINGS | {"encryption.key": master_key}, nodes=len(zones), zones=zones, discovery=True)
        # Issued here, because `Authority` is not thread-safe.
        self._contexts = {user: super(Cluster, self).context(user) for user in ("root", USER, None)}

    def context(self, user: str | None = "root") -> ssl.SSLContext:
        return self._contexts[user]

    def run(self, *words: object) -> Any:
        """The JSON output of a `polder` command that must succeed, as root."""
        return succeeds(self.nodes[STEADY], *words, *self.flags())

    def configure(self) -> None:
        """Creates the namespaces, the user, and the rules for quotas, audit and privacy."""
        for line in POLICIES:
            self.run(*line.split())
        password = self.data / "password"
        password.write_text(PASSWORD)
        self.run("user", "create", USER, "--role", "apps", "--password-file", password)
