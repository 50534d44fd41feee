"""Service registration, discovery and leader election, over the Consul port."""

import logging
import time
from collections.abc import Callable, Iterator

from cluster import HOST, Cluster, Unavailable

log = logging.getLogger(__name__)

SERVICE = "shop"
LEADER_KEY = "shop/leader"
# The shortest TTL of a lock session. After a leader's death, orders wait up to twice this long in the queue.
SESSION_TTL_SECONDS = 10
RENEW_SECONDS = 2


def register(consul: Cluster, name: str, port: int) -> None:
    """Registers an instance, with a check that Polder runs."""
    check = {"HTTP": f"http://{HOST}:{port}/health", "Interval": "1s", "DeregisterCriticalServiceAfter": "1m"}
    service = {"Name": SERVICE, "ID": name, "Address": HOST, "Port": port, "Check": check}
    consul.request("PUT", "/v1/agent/service/register", service).json()


def watch_instances(consul: Cluster) -> Iterator[list[tuple[str, int]]]:
    """Yields the addresses of the healthy instances, and again whenever they may have changed."""
    index = "0"
    while True:
        try:
            response = consul.request("GET", f"/v1/health/service/{SERVICE}?passing&index={index}&wait=10s")
        except Unavailable:
            log.warning("the registry is unavailable; keeping the known instances")
            continue
        index = response.headers["X-Consul-Index"]
        yield [(entry["Service"]["Address"], entry["Service"]["Port"]) for entry in response.json()]


def lead(consul: Cluster, name: str, step: Callable[[], None]) -> None:
    """Competes for the lock, and calls `step` again and again while holding it. Returns when its session has expired.

    A leader that stalls can lose the lock in the middle of a step, so `step` must be safe beside another leader's.
    """
    options = {"Name": name, "TTL": f"{SESSION_TTL_SECONDS}s", "LockDelay": "0s", "NodeChecks": []}
    session = consul.request("PUT", "/v1/session/create", options).json()["ID"]
    was_leader = False
    while consul.request("PUT", f"/v1/session/renew/{session}").status == 200:
        is_leader = consul.request("PUT", f"/v1/kv/{LEADER_KEY}?acquire={session}", name).json()
        if is_leader and not was_leader:
            log.info("leading")
        was_leader = is_leader
        if not is_leader:
            time.sleep(RENEW_SECONDS)
            continue
        renew_at = time.monotonic() + RENEW_SECONDS
        while time.monotonic() < renew_at:
            step()
