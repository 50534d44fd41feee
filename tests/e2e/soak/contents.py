"""Everything that a cluster holds, in a form that its copies must share."""

from collections.abc import Iterable
from contextlib import closing
from typing import Any

import redis

from e2e.harness import contents, proc

from .clients import Https, encoded
from .cluster import AVAILABLE, GROWN, LIMITED, SHARDED, SINGLE, Cluster
from .counters import Counters

REDIS_NAMESPACES = (SINGLE, GROWN, SHARDED, AVAILABLE, LIMITED)


def _connect(cluster: Cluster, namespace: str) -> redis.Redis | redis.RedisCluster:
    node, (cert, key) = cluster.nodes[0], cluster.authority.client("root")
    options = {"ssl": True, "ssl_ca_certs": cluster.trusted, "ssl_certfile": cert, "ssl_keyfile": key}
    options |= {"username": f"{namespace}/root", "password": "", "socket_timeout": proc.DEADLINE_SECONDS}
    if namespace == SHARDED:
        return redis.RedisCluster(node.host, node.cluster, **options)
    return redis.Redis(node.host, node.redis, **options)


def redis_keys(cluster: Cluster, namespace: str) -> dict:
    with closing(_connect(cluster, namespace)) as client:
        return contents.dump(client)


def etcd_keys(cluster: Cluster) -> dict[str, Any]:
    with Https(cluster, "etcd") as client:
        found = client.call("POST", "/v3/kv/range", {"key": encoded("a"), "range_end": encoded("z")})
    return {kv["key"]: kv for kv in found["kvs"]}


def has_expiring_keys(cluster: Cluster) -> bool:
    dumps = [redis_keys(cluster, namespace) for namespace in REDIS_NAMESPACES]
    is_leased = any("lease" in kv for kv in etcd_keys(cluster).values())
    return is_leased or any(key.startswith(b"expiring:") for dump in dumps for key in dump if key)


def dump(cluster: Cluster, counters: Iterable[Counters]) -> dict[str, dict]:
    """All Redis and etcd keys, and the counters as each port shows them."""
    found = {namespace: redis_keys(cluster, namespace) for namespace in REDIS_NAMESPACES}
    return found | {"etcd": etcd_keys(cluster)} | {f"{each.name} counters": each.values(cluster) for each in counters}


def differences(expected: dict[str, dict], found: dict[str, dict]) -> list[tuple[str, str]]:
    return [(name, key) for name in expected for key in contents.differing(expected[name], found[name])]
