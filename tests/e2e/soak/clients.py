"""TLS clients that log in as the application's user at a random node, and never retry."""

import base64
import http.client
import json
import random
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any, Self

from e2e.harness import client, proc, resp, zookeeper_wire

from .cluster import SHARDED, USER, Cluster

# The codes that a fault may cause; docs/reference/errors.md.
TEMPORARY_CODES = {"CLUSTERDOWN", "TRYAGAIN", "BUSY", "LOADING", "UNBLOCKED", client.UNKNOWN}
TEMPORARY_STATUSES = {HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT}


class UnavailableError(Exception):
    """An answer that a fault may cause."""


def is_temporary(error: Exception) -> bool:
    """Whether a fault explains an error."""
    if isinstance(error, resp.ReplyError):
        return error.code in TEMPORARY_CODES
    return isinstance(error, UnavailableError | OSError | http.client.HTTPException | resp.Lost | resp.NotSent)


def _is_temporary_answer(status: int, text: str) -> bool:
    """The same errors over HTTP. The Consul port sends them with 500, and etcd's name for `BUSY` comes with 429."""
    if status == HTTPStatus.INTERNAL_SERVER_ERROR:
        return text.removeprefix("the outcome is unknown: ").startswith(("No cluster leader", *TEMPORARY_CODES))
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        return "etcdserver: too many requests" in text
    return status in TEMPORARY_STATUSES


def log_in(cluster: Cluster, port: int, namespace: str) -> resp.Connection:
    """A Redis connection that has logged in by certificate."""
    connection = resp.Connection(port, tls=cluster.context(USER))
    try:
        connection.call("AUTH", f"{namespace}/{USER}", "")
    except Exception:
        connection.close()
        raise
    return connection


class Redis(client.Client):
    """Follows redirects on the cluster port. `namespace` may name a site, as in `carts@a`."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        ports = [node.cluster if namespace == SHARDED else node.redis for node in cluster.nodes]
        super().__init__(ports, home=random.randrange(len(ports)))
        self.cluster, self.namespace = cluster, namespace

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _connection(self) -> resp.Connection:
        if self.port not in self.connections:
            self.connections[self.port] = log_in(self.cluster, self.port, self.namespace)
        return self.connections[self.port]


class Https:
    """A keep-alive connection to the port `http`, `etcd` or `consul`."""

    def __init__(self, cluster: Cluster, port: str) -> None:
        node = random.choice(cluster.nodes)
        self.connection = http.client.HTTPSConnection(
            node.host, getattr(node, port), timeout=proc.DEADLINE_SECONDS, context=cluster.context(USER)
        )
        self.headers = http.client.HTTPMessage()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The JSON of the answer, or `None` if that is empty. A body other than bytes is sent as JSON."""
        payload = body if body is None or isinstance(body, bytes) else json.dumps(body)
        self.connection.request(method, path, payload, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        answer, self.headers = response.read(), response.headers
        if _is_temporary_answer(response.status, answer.decode(errors="replace")):
            raise UnavailableError(f"{response.status} {answer[:200]!r}")
        is_absent = response.status == HTTPStatus.NOT_FOUND and not answer
        assert response.status == HTTPStatus.OK or is_absent, f"{method} {path}: {response.status} {answer!r}"
        return json.loads(answer or "null")


def encoded(text: str) -> str:
    """A key or value as etcd's JSON API takes it."""
    return base64.b64encode(text.encode()).decode()


@contextmanager
def zookeeper(cluster: Cluster) -> Iterator[zookeeper_wire.Client]:
    """A session. Half of them are closed at the end, and the others are left to expire."""
    with zookeeper_wire.Client(random.choice(cluster.zookeeper), tls=cluster.context(USER)) as session:
        try:
            yield session
        finally:
            if random.getrandbits(1):
                with suppress(OSError):
                    session.send(zookeeper_wire.CLOSE_SESSION)
