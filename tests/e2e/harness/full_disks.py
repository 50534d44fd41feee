"""What the tests of full disks share: the error, and a client for the admin, etcd and HTTP ports."""

import json
import subprocess
import urllib.error
import urllib.request

from . import proc
from .nodes import Nodes

MIB = 1 << 20
FULL = "OOM the disk of a majority of replicas is full"


def run(system: Nodes, *words: str) -> str:
    """The output of an admin command that must succeed."""
    code, said = system.admin(0, *words)
    assert code == 0, said
    return str(said)


def etcdctl(system: Nodes, *words: str) -> str:
    """The output of an etcdctl command that must succeed."""
    command = ["etcdctl", f"--endpoints=127.0.0.1:{system.nodes[0].etcd}", *words]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def send(method: str, port: int, path: str, body: object) -> tuple[int, str]:
    """The status and body of a response."""
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}{path}", json.dumps(body).encode(), headers, method=method
    )
    try:
        response = urllib.request.urlopen(request, timeout=proc.DEADLINE_SECONDS)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()
