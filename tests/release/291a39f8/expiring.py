"""Sessions and usage records, which last at most 400 and 1,100 days.

So that they do not age, a second node of the release creates them with its clock in 2150, and the first batch copies
their stored keys through the etcd port. Only that batch needs libfaketime.
"""

import base64
import subprocess

from e2e.harness.proc import wait_for

from ..c818b2e.etcd_data import Keyspace
from ..clients import api, columns, fetch, redis_writes
from ..fixture import Cluster
from . import privacy, tenants

MONTH = "2150-01"
# Each batch revokes the sessions of one of these users.
LEAVING = ("first", "second", "third")
USERS = ("ann", privacy.ERASED, *LEAVING)
IDLE_SECONDS = 7200
REQUESTS = 25


def _future_node(binary):
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()
    future = Cluster(binary)
    future.environment |= {
        "LD_PRELOAD": library,
        "FAKETIME": f"@{MONTH}-15 12:00:00",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    return future.start()


def _stored(node, namespace, prefix):
    start, end = (base64.b64encode(f"\0{prefix}{last}".encode()).decode() for last in "/0")
    return Keyspace(node, namespace).call("kv/range", key=start, range_end=end).get("kvs", [])


def _requests(node):
    report = api(node, "POST", "cost/report/query", {"month": MONTH, "namespace": "default"})
    return report["usage"]["requests"]


def _create(source, target):
    api(source, "PATCH", "cost", {"enabled": True})
    for user in USERS:
        session = {"user": user, "label": f"laptop of {user}", "idle_timeout_seconds": IDLE_SECONDS}
        secret = api(source, "POST", "sessions", session)["id"]
        api(source, "POST", "sessions/update", {"id": secret, "data": {"cart": [user]}})
        tenants.remember(target, f"sessions/{user}", secret)
    wait_for("metering to begin", lambda: _stored(source, "metering", "metering/writer"))
    redis_writes(source.redis, [("INCR", "metered")] * REQUESTS)
    wait_for("the usage record", lambda: _requests(source) == REQUESTS)
    wait_for("the journal to be folded", lambda: not _stored(source, "metering", "metering/journal"))
    api(target, "POST", "namespaces", {"name": "sessions", "layout": "coordination"})
    for namespace, prefix in [("sessions", "sessions"), ("metering", "metering/day"), ("metering", "metering/hour")]:
        for pair in _stored(source, namespace, prefix):
            Keyspace(target, namespace).call("kv/put", key=pair["key"], value=pair.get("value", ""))


def write(system, batches):
    """Writes the last batch."""
    if len(batches) == 1:
        with _future_node(system.command[0]) as future:
            _create(future.nodes[0], system.nodes[0])
    api(system.nodes[0], "POST", "sessions/revoke-all", {"user": LEAVING[len(batches) - 1]})


def read(system, batches):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    for user in USERS:
        query = {"id": tenants.recall(node, f"sessions/{user}"), "touch": False}
        if user in (privacy.ERASED, *LEAVING[: len(batches)]):
            yield f"the ended session of {user}", fetch(node.http, "/api/v1/sessions/read", query)[0], 404
            continue
        yield f"session data of {user}", api(node, "POST", "sessions/read", query)["data"], {"cart": [user]}
        sessions = api(node, "POST", "sessions/query", {"user": user})["sessions"]
        wanted = [(f"laptop of {user}", 2, IDLE_SECONDS)]
        yield f"sessions of {user}", columns(sessions, "label", "version", "idle_timeout_seconds"), wanted
    yield "metered requests", _requests(node), REQUESTS
