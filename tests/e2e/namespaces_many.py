"""1,000 namespaces in one cluster: each is written and read, all nodes are killed and restarted, and each is deleted."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from .admin_api import call
from .consistency import etcd_read, etcd_write, redis_read, redis_write
from .harness import proc
from .harness.client import MOVED_MAX
from .harness.logins import logged_in
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ReplyError
from .harness.scrapes import Scrape

COUNT = int(sys.argv[1]) if len(sys.argv) > 1 else 1000
CLIENTS = 8
RESTART_SECONDS = 300
# The bound that docs/reference/metrics.md states for three nodes.
SERIES_MAX = 12_000


def layout_of(number):
    """One in ten is for etcd clients, and one in ten is sharded."""
    return {0: "coordination", 1: "sharded"}.get(number % 10, "single")


def on_leader(node, name, *words):
    """One command in a sharded namespace, following MOVED."""
    port = node.cluster
    for _ in range(MOVED_MAX):
        with logged_in(port, f"{name}/default") as connection:
            reply = connection.pipeline([words])[0]
        if not isinstance(reply, ReplyError):
            return reply
        if reply.code != "MOVED":
            raise reply
        port = int(reply.text.rsplit(":", 1)[1])
    raise RuntimeError(f"the redirects of {name} go in circles")


def create(node, name, layout):
    """Whether the namespace was created."""
    shards = {"shards": 2} if layout == "sharded" else {}
    return call(node, "POST", "/namespaces", {"name": name, "layout": layout, **shards})[0] == 201


def is_ready(node, name, _):
    """Waits until a node serves the namespace."""
    return proc.wait_for(f"{name} to be ready", lambda: call(node, "GET", f"/namespaces/{name}")[1].get("ready"))


def write(node, name, layout):
    """Stores the namespace's name under a key that all of them have."""
    if layout == "sharded":
        return on_leader(node, name, "SET", "k", name) == "OK"
    if layout == "coordination":
        return etcd_write(node.etcd, name, name) is not None
    return redis_write(node.redis, name, f"{name}/default") is not None


def read(node, name, layout):
    """Whether the key holds the namespace's name."""
    if layout == "sharded":
        return on_leader(node, name, "GET", "k") == name.encode()
    if layout == "coordination":
        return etcd_read(node.etcd, "linearizable", keyspace=name) == name
    return redis_read(node.redis, "linearizable", login=f"{name}/default") == name


def delete(node, name, _):
    """Whether the namespace was deleted."""
    status, answer = call(node, "DELETE", f"/namespaces/{name}")
    if status != 204:
        print(f"        deleting {name}: {status} {answer}", flush=True)
    return status == 204


@contextmanager
def measured(report, system, what):
    """Notes how long a step took, and each node's resident memory after it."""
    began = time.monotonic()
    yield
    memory = ", ".join(f"{proc.rss_bytes(pid) >> 20}" for pid in system.pids())
    report.note(f"{what}: {time.monotonic() - began:.1f} s; resident MiB of the nodes: {memory}")


def for_all(report, system, action, shift=0):
    """Runs an action for every namespace, spread over the nodes."""

    def one(number):
        return action(system.nodes[(number + shift) % system.count], f"tenant-{number}", layout_of(number))

    with measured(report, system, action.__name__), ThreadPoolExecutor(CLIENTS) as pool:
        failed = [number for number, holds in enumerate(pool.map(one, range(COUNT))) if not holds]
    report.equal(f"{action.__name__}: {COUNT} namespaces", failed, [])


def body(report):
    """All steps."""
    with Nodes({"namespaces.cluster.shards": 1}) as system:
        with measured(report, system, "start"):
            system.start()
        shards = len(system.shards())
        for action in (create, is_ready, write):
            for_all(report, system, action)
        for_all(report, system, read, shift=1)
        series = len(Scrape(system, 0).samples)
        report.check(f"a node exports at most {SERIES_MAX} series", series <= SERIES_MAX, series)
        report.note(f"{series} series")
        system.kill_everything()
        with measured(report, system, "restart after kill -9"):
            system.start(ready=False)
            system.wait_ready(RESTART_SECONDS)
        for_all(report, system, read, shift=2)
        for_all(report, system, delete)
        report.becomes("only the built-in shards are left", lambda: len(system.shards()), shards)
        report.equal("no node has ended by itself", system.dead(), {})


if __name__ == "__main__":
    main("namespaces-many", body)
