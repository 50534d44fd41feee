"""Clusters in three regions, and clients of an available namespace's sites."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from . import proc
from .cluster import BINARY, KINDS, PEER_OFFSET, DevCluster, Node
from .resp import Connection
from .restores import succeeds

REGIONS = ("eu", "us", "ap")
BEHIND_PROXY_OFFSET = PEER_OFFSET + 50


class Regions(DevCluster):
    """`polder dev --regions`: the nodes are in eu, us and ap in turn."""

    def __init__(self, nodes: int = 3, environment: dict[str, str] | None = None) -> None:
        offsets = [kind + index for kind in (*KINDS, BEHIND_PROXY_OFFSET) for index in range(nodes)]
        arguments = ["--shards", "1", "--regions", ",".join(REGIONS)]
        super().__init__(nodes, arguments=arguments, environment=environment, base=proc.free_base_port(offsets))

    def link(self, *words: str) -> None:
        subprocess.run(
            [BINARY, "dev", "link", *words, "--data-dir", self.data / "data"], check=True, capture_output=True
        )

    @contextmanager
    def cut(self, *regions: str) -> Iterator[None]:
        self.link("cut", *regions)
        try:
            yield
        finally:
            self.link("heal")


def create(
    node: Node,
    name: str,
    *flags: object,
    sites: tuple[str, ...] = REGIONS[:2],
    layout: str = "single",
    replicas: int = 1,
) -> None:
    places = [word for site in sites for word in ("--site", site)]
    succeeds(node, "namespace", "create", name, "--layout", layout, "--replicas", replicas, *places, *flags)


def log_in(node: Node, namespace: str) -> Connection:
    connection = Connection(node.redis)
    connection.call("AUTH", f"{namespace}/default", "any")
    return connection


def synchronize(*connections: Connection) -> None:
    """Waits until the sites of these connections, which are all sites, have each other's writes."""
    others = len(connections) - 1
    for connection in connections:
        assert connection.call("POLDER", "WAITSITES", others, 0) == others


def describe(node: Node, name: str) -> list[dict]:
    return succeeds(node, "namespace", "show", name)["sites"]


def wait_for_states(node: Node, name: str, *expected: str) -> None:
    """Waits for sites such as "eu serving", oldest first."""
    proc.wait_for(
        str(expected),
        lambda: tuple(f"{site['name']} {site['state']}" for site in describe(node, name)) == expected,
        every=0.2,
    )


def wait_for_collection(node: Node, name: str) -> None:
    proc.wait_for(
        "the tombstones to go", lambda: all(site["tombstones"] == 0 for site in describe(node, name)), every=0.2
    )
