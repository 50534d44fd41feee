"""Addresses and files of the test Kubernetes (see `kube`), and a client of its API."""

import http.client
import json
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The control plane, DNS and the test share this address, on the bridge that connects the nodes.
CONTROL_PLANE = "10.85.0.254"
API_PORT = 6443
POD_NETWORK = "10.244.0.0/16"
SERVICE_NETWORK = "10.96.0.0/16"
API_SERVICE = "10.96.0.1"
DOMAIN = "cluster.local"
ZONES = ("zone-a", "zone-b", "zone-c")
STORAGE_CLASS = "local"
# Debian's static BusyBox. It is also the sandbox ("pause") image.
BUSYBOX_IMAGE = "busybox:test"
TOKEN = "admin"
API_TIMEOUT_SECONDS = 30


@dataclass(frozen=True)
class Node:
    """A Kubernetes node, numbered from 1."""

    number: int
    folder: Path

    @property
    def name(self) -> str:
        return self.folder.name

    @property
    def zone(self) -> str:
        return ZONES[(self.number - 1) % len(ZONES)]

    @property
    def address(self) -> str:
        return f"10.85.0.{self.number}"

    @property
    def pod_network(self) -> str:
        return f"10.244.{self.number}.0/24"

    @property
    def containerd_socket(self) -> Path:
        return self.folder / "containerd.sock"


class Layout:
    """The folder that holds all state of one cluster."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.pki = folder / "pki"
        self.kubeconfig = folder / "kubeconfig"
        self.resolv_conf = folder / "resolv.conf"
        self.volumes = folder / "volumes"
        self.logs = folder / "logs"
        # Each holds a file per component: those that the test wants down, that run, and that exited by themselves.
        self.stopped = folder / "stopped"
        self.running = folder / "running"
        self.exited = folder / "exited"
        # The process whose namespaces are the cluster's.
        self.pid_file = folder / "pid"

    def create(self, nodes: int) -> None:
        """Creates the folders of a cluster with so many nodes."""
        node_folders = [self.folder / "nodes" / f"node-{number + 1}" for number in range(nodes)]
        for folder in (self.pki, self.volumes, self.logs, self.stopped, self.running, self.exited, *node_folders):
            folder.mkdir(parents=True)

    def nodes(self) -> list[Node]:
        count = len(list((self.folder / "nodes").iterdir()))
        return [Node(number, self.folder / "nodes" / f"node-{number}") for number in range(1, count + 1)]

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Status and body of an API request as the administrator. Status 0 means that there was no response.

        Much cheaper than starting kubectl, so use it for polling. PATCH is a JSON merge patch."""
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        connection = http.client.HTTPSConnection(CONTROL_PLANE, API_PORT, timeout=API_TIMEOUT_SECONDS, context=context)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
            is_json = response.headers.get_content_type() == "application/json"
            return response.status, json.loads(text) if is_json else text
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
        finally:
            connection.close()

    def items(self, path: str) -> list[dict[str, Any]]:
        """The objects of a collection, such as `/api/v1/pods`; none while the API server is unavailable."""
        status, body = self.request("GET", path)
        return body["items"] if status == 200 else []
