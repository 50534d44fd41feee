"""Services, checks, KV entries and locks, through the Consul port. No check contacts an address, and none expires."""

import base64
import socket

from e2e.harness import dig
from e2e.harness.consul import Client

from ..c818b2e.redis_data import BINARY
from ..clients import columns

FLAGS = (1 << 64) - 1


def _address(number):
    return f"192.0.2.{number}"


def _instance(batch):
    weights = {"Passing": 7, "Warning": 2}
    return {"ID": batch, "Port": 8080, "Tags": [batch, "v1"], "Meta": {"batch": batch}, "Weights": weights}


def write(system, batches):
    """Writes the last batch."""
    consul, (*earlier, batch) = Client(system.nodes[0].consul), batches
    check = {"CheckID": "load", "Name": "load", "Status": "warning", "Output": batch, "ServiceID": batch}
    host = {"Node": batch, "Address": _address(len(batches)), "NodeMeta": {"rack": batch}}
    consul.put("catalog/register", host | {"Service": {"Service": "web", **_instance(batch)}, "Check": check})
    # Without a heartbeat, this check is critical from the start.
    consul.register("worker", ID=f"worker-{batch}", Check={"TTL": "1h", "Notes": batch})
    consul.put(f"agent/service/maintenance/worker-{batch}", enable="true", reason=f"repair of {batch}")
    consul.put(f"kv/config/{batch}", BINARY + batch.encode(), flags=FLAGS)
    consul.put(f"kv/latest/{batch}", b"")
    for previous in earlier[-1:]:
        consul.call("DELETE", f"kv/latest/{previous}")
    session = consul.put("session/create", {"Name": batch, "Node": batch, "Behavior": "delete", "LockDelay": "3s"})
    consul.put(f"kv/locks/{batch}", b"held", acquire=session["ID"])


def _read_batch(node, number, batch):
    consul = Client(node.consul)
    (entry,) = consul.get("health/service/web", tag=batch)
    yield "node", columns([entry["Node"]], "Node", "Address", "Meta"), [(batch, _address(number), {"rack": batch})]
    yield "instance", {field: entry["Service"][field] for field in _instance(batch)}, _instance(batch)
    yield "check", columns(entry["Checks"], "CheckID", "Status", "Output"), [("load", "warning", batch)]
    checks = [check for check in consul.get("health/checks/worker") if check["ServiceID"] == f"worker-{batch}"]
    wanted = [("maintenance", "critical", f"repair of {batch}"), ("ttl", "critical", batch)]
    yield "the agent's checks", sorted(columns(checks, "Type", "Status", "Notes")), wanted
    value = base64.b64encode(BINARY + batch.encode()).decode()
    yield "KV entry", columns(consul.get(f"kv/config/{batch}"), "Value", "Flags"), [(value, FLAGS)]
    sessions = consul.get(f"session/node/{batch}")
    yield "session", columns(sessions, "Name", "Behavior", "LockDelay"), [(batch, "delete", 3_000_000_000)]
    yield "lock", columns(consul.get(f"kv/locks/{batch}"), "Session", "LockIndex"), [(sessions[0]["ID"], 1)]
    with dig.connect(node.dns, socket.SOCK_STREAM) as connection:
        connection.sendall(dig.framed(dig.query(1, f"{batch}.web.service.consul")))
        yield "DNS", socket.inet_aton(_address(number)) in dig.read_framed(connection), True


def read(system, batches):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    for number, batch in enumerate(batches, start=1):
        yield from ((f"registry, {batch}: {what}", *pair) for what, *pair in _read_batch(node, number, batch))
    yield "registry: deleted KV entries", Client(node.consul).get("kv/latest/", keys=""), [f"latest/{batches[-1]}"]
