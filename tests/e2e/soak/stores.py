"""Reading and writing one key, in the same way through every protocol."""

import base64
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, NamedTuple

from e2e.harness.resp import ReplyError
from e2e.harness.zookeeper_wire import Error, create, get_data, set_data

from .clients import Https, Redis, encoded, zookeeper
from .cluster import AVAILABLE, GROWN, SHARDED, SINGLE, Cluster


class Store(NamedTuple):
    """`read` returns nothing or empty bytes for a key that is absent."""

    read: Callable[[str], bytes | None]
    write: Callable[[str, str], object]


Connect = Callable[[Cluster], AbstractContextManager[Store]]


@contextmanager
def _redis(namespace: str, cluster: Cluster) -> Iterator[Store]:
    with Redis(cluster, namespace) as client:
        yield Store(partial(client.call, "GET"), partial(client.call, "SET"))


def _site(cluster: Cluster) -> AbstractContextManager[Store]:
    """Only the site that took a write must show it at once. The last zone's node is one that gets killed."""
    return _redis(f"{AVAILABLE}@{cluster.zones[-1]}", cluster)


@contextmanager
def _http(cluster: Cluster) -> Iterator[Store]:
    def call(*words: str) -> Any:
        [reply] = client.call("POST", "/api/v1/data/redis", {"namespace": SINGLE, "commands": [words]})["replies"]
        if isinstance(reply, dict) and "error" in reply:
            raise ReplyError(reply["error"])
        return reply

    with Https(cluster, "http") as client:
        yield Store(lambda key: (call("GET", key) or "").encode(), partial(call, "SET"))


@contextmanager
def _etcd(cluster: Cluster) -> Iterator[Store]:
    def read(key: str) -> bytes | None:
        found = client.call("POST", "/v3/kv/range", {"key": encoded(key)}).get("kvs")
        return found and base64.b64decode(found[0]["value"])

    def write(key: str, value: str) -> None:
        client.call("POST", "/v3/kv/put", {"key": encoded(key), "value": encoded(value)})

    with Https(cluster, "etcd") as client:
        yield Store(read, write)


@contextmanager
def _consul(cluster: Cluster) -> Iterator[Store]:
    def read(key: str) -> bytes | None:
        found = client.call("GET", f"/v1/kv/{key}?consistent")
        return found and base64.b64decode(found[0]["Value"])

    def write(key: str, value: str) -> None:
        assert client.call("PUT", f"/v1/kv/{key}", value.encode()) is True

    with Https(cluster, "consul") as client:
        yield Store(read, write)


@contextmanager
def _zookeeper(cluster: Cluster) -> Iterator[Store]:
    def read(key: str) -> bytes | None:
        reply = session.call(get_data(f"/{key}"))
        assert reply.error in (Error.OK, Error.NO_NODE), reply
        return reply.value and reply.value[0]

    def write(key: str, value: str) -> None:
        reply = session.call(set_data(f"/{key}", value.encode()))
        if reply.error == Error.NO_NODE:
            reply = session.call(create(f"/{key}", value.encode()))
        assert reply.error == Error.OK, reply

    with zookeeper(cluster) as session:
        yield Store(read, write)


STORES: dict[str, Connect] = {
    "single": partial(_redis, SINGLE),
    "grown": partial(_redis, GROWN),
    "sharded": partial(_redis, SHARDED),
    "available": _site,
    "http": _http,
    "etcd": _etcd,
    "consul": _consul,
    "zookeeper": _zookeeper,
}
