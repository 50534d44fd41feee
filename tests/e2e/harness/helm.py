"""A release of Polder's chart in the test Kubernetes (`kube`), and clients that write to it."""

import base64
import json
import ssl
import subprocess
import threading
import time
from typing import Any, Self

from . import conda, proc
from .cluster import ROOT
from .kube import DEADLINE_SECONDS, POLL_SECONDS, Kubernetes, Object
from .resp import Connection, Lost, NotSent, ReplyError

CHART = ROOT / "deploy/helm/polder"
HELM_3, HELM_4 = "helm-3.19", "helm-4.2"
# Requests that fit any machine, and short pauses.
SMALL = {
    "nodes.resources.requests": {"cpu": "10m", "memory": "128Mi"},
    "gateways.resources.requests": {"cpu": "10m", "memory": "64Mi"},
    "settings.namespaces.cluster.shards": 3,
    "upgrade.minReady": "2s",
    "shutdownDelay": "2s",
}
WRITE_PAUSE_SECONDS = 0.05
COMMAND_SECONDS = 30
KEYS_PER_READ = 500


def set_flags(values: dict[str, Any]) -> list[str]:
    """Helm's flags for values by their dotted names."""
    return [f"--set-json={name}={json.dumps(value)}" for name, value in values.items()]


class Release:
    """A release named `polder` in a namespace of its own. `values` accumulate over upgrades."""

    name = "polder"

    def __init__(self, kube: Kubernetes, helm: str = HELM_4) -> None:
        self.kube = kube
        self.namespace = kube.create_namespace("polder")
        self.host = f"{self.name}.{self.namespace}.svc.cluster.local"
        self.values: dict[str, Any] = dict(SMALL)
        self._helm = conda.program(helm, "helm")
        # The chart's pods must meet the strictest Pod Security Standard; a test's own hostPath volume only warns.
        kube.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/warn=restricted")

    def helm(self, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.kube.run(
            [self._helm, "--namespace", self.namespace, *words], check=check, seconds=2 * DEADLINE_SECONDS
        )

    def kubectl(self, *words: str) -> str:
        return self.kube.kubectl("--namespace", self.namespace, *words)

    def apply(self, values: dict[str, Any], wait: bool = True) -> subprocess.CompletedProcess[str]:
        """Installs or upgrades. With `wait`, Helm returns once the cluster has reached the values."""
        self.values |= values
        waiting = ["--wait", "--timeout", "9m"] if wait else []
        return self.helm("upgrade", "--install", self.name, str(CHART), *waiting, *set_flags(self.values))

    def revision(self) -> str:
        """Helm's number of the latest revision."""
        return str(json.loads(self.helm("history", self.name, "--output", "json").stdout)[-1]["revision"])

    def get(self, path: str) -> Object:
        """A core object or list of the namespace, such as `secrets/polder-tls`."""
        return self.kube.get(f"/api/v1/namespaces/{self.namespace}/{path}")

    def secret(self, suffix: str, key: str) -> str:
        return base64.b64decode(self.get(f"secrets/{self.name}-{suffix}")["data"][key]).decode()

    def pods(self, component: str = "node") -> dict[str, Object]:
        return self.kube.pods(self.namespace, f"app.kubernetes.io/component={component}")

    def claims(self) -> dict[str, str]:
        """The UIDs of the claims, by name."""
        return {c["metadata"]["name"]: c["metadata"]["uid"] for c in self.get("persistentvolumeclaims")["items"]}

    def status(self) -> dict[str, str]:
        return self.get(f"configmaps/{self.name}-status")["data"]

    def wait_status(self, **wanted: str) -> dict[str, str]:
        """Waits until the controller's status, for the latest values, has these entries."""

        def matching() -> dict[str, str] | None:
            desired = json.loads(self.get(f"configmaps/{self.name}-controller")["data"]["desired.json"])
            status = self.status()
            return status if (wanted | {"checksum": desired["checksum"]}).items() <= status.items() else None

        return proc.wait_for(f"the status {wanted}", matching, DEADLINE_SECONDS, POLL_SECONDS)

    def events(self, reason: str = "") -> list[Object]:
        """The controller's events, oldest first."""
        found = self.get("events?fieldSelector=source=polder-controller")["items"]
        found.sort(key=lambda event: int(event["metadata"]["resourceVersion"]))
        return [event for event in found if reason in ("", event["reason"])]

    def wait_event(self, reason: str) -> Object:
        return proc.wait_for(f"an event {reason}", lambda: self.events(reason), DEADLINE_SECONDS, POLL_SECONDS)[-1]

    def polder(self, *words: str, pod: int = 0) -> Any:
        """The JSON output of a `polder` command in a node's pod."""
        return json.loads(self.kubectl("exec", f"{self.name}-{pod}", "--", "polder", *words, "--json"))

    def members(self) -> dict[int, Object]:
        """The nodes that hold data, by ID."""
        return {node["id"]: node for node in self.polder("status")["nodes"] if node["role"] != "gateway"}


class Load:
    """Clients that write distinct keys through the Service, with TLS and root's password, during a `with` block.

    They never repeat a write, so every error and every closed connection is in `errors`."""

    def __init__(self, release: Release, clients: int = 2) -> None:
        self._host = release.host
        self._tls = ssl.create_default_context(cadata=release.secret("tls", "ca.crt"))
        self._password = release.secret("root", "password")
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=(n,), daemon=True) for n in range(clients)]
        self.acknowledged: list[str] = []
        self.errors: list[str] = []
        self.longest_wait = 0.0

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def wait_for_writes(self, count: int = 20) -> None:
        """Waits until so many more writes are acknowledged."""
        wanted = len(self.acknowledged) + count
        proc.wait_for(f"{count} writes", lambda: len(self.acknowledged) >= wanted, DEADLINE_SECONDS)

    def missing(self) -> list[str]:
        """The acknowledged keys that do not hold their value."""
        keys, values = list(self.acknowledged), []
        with self._connect() as connection:
            for start in range(0, len(keys), KEYS_PER_READ):
                values += connection.call("MGET", *keys[start : start + KEYS_PER_READ])
        return [key for key, value in zip(keys, values, strict=True) if value != key.encode()]

    def _connect(self) -> Connection:
        connection = Connection(6379, self._host, COMMAND_SECONDS, tls=self._tls)
        connection.call("AUTH", "root", self._password)
        return connection

    def _write(self, client: int) -> None:
        while not self._stop.is_set():
            try:
                with self._connect() as connection:
                    while not self._stop.wait(WRITE_PAUSE_SECONDS):
                        key, began = f"load:{client}:{time.time_ns()}", time.monotonic()
                        connection.call("SET", key, key)
                        self.longest_wait = max(self.longest_wait, time.monotonic() - began)
                        self.acknowledged.append(key)
            except (Lost, NotSent, ReplyError) as error:
                self.errors.append(f"{type(error).__name__}: {error}")
                self._stop.wait(POLL_SECONDS)
