"""Everything that the admin API can list, found through its OpenAPI description, in a form that two clusters can share.

A new listing is compared as a whole until it is named here. docs/operate/recovery.md states the same exceptions.
"""

import json
from typing import Any

from .production import Production

NOT_RESTORED = {
    "nodes, placement and data keys": "/status /cluster/plan /cluster/stats /recovery/logs /encryption /debug /doctor",
    "the audit log and erasures": "/audit/query /audit/checkpoint /audit/key /privacy/erasures/query",
    "measurements": "/metrics /hot /slow-requests /events/query /history/query /cost/advice/query",
    "usage, which goes on growing": "/cost/usage/query /cost/report/query",
    "previews": "/reach/{name}",
    "jobs": "/backups /cluster/check",
}
# Numbers and dates, the placement, measurements, the new destination and root's new certificate.
# What is left out of the cluster map is compared in other listings.
NEW_FIELDS = {
    "/cluster/map": "version nodes shards namespaces next_shard retired decided backups restored_from privacy",
    "/namespaces": "id leader shared_address",
    "/privacy": "id since",
    "/privacy/report": "id since destination",
    "/quotas": "used",
    "/alerts": "alerts evaluator evaluated_ms",
    "/session": "expires_ms",
    "/whoami": "expires_ms",
}


def listings(cluster: Production) -> dict[str, Any]:
    """The answer of each listing, by its path."""
    paths = cluster.api("GET", "/openapi.json")["paths"]
    paths = {path.removeprefix("/api/v1"): methods for path, methods in paths.items()}
    left_out = " ".join(NOT_RESTORED.values()).split()
    assert {*left_out, *NEW_FIELDS} <= paths.keys()
    found = {}
    for path in sorted(paths.keys() - left_out):
        parent = path.removesuffix("/{name}")
        ignored = NEW_FIELDS.get(parent, "").split()
        if path.endswith("/query"):
            found[path] = _normal(cluster.api("POST", path, {}), ignored)
        elif "get" in paths[path]:
            members = [path] if parent == path else [f"{parent}/{one['name']}" for one in found[parent][parent[1:]]]
            found |= {member: _normal(cluster.api("GET", member), ignored) for member in members}
    # These services are the nodes themselves.
    del found["/services/polder"], found["/services/consul"]
    return found


def _normal(value: Any, ignored: list[str]) -> Any:
    if isinstance(value, dict):
        return {name: _normal(field, ignored) for name, field in value.items() if name not in ignored}
    if isinstance(value, list):
        return sorted((_normal(item, ignored) for item in value), key=lambda item: json.dumps(item, sort_keys=True))
    return value


def differences(before: Any, after: Any, place: str = "") -> list[str]:
    """Each place in which two answers differ."""
    if isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        before, after = dict(enumerate(before)), dict(enumerate(after))
    if isinstance(before, dict) and isinstance(after, dict):
        return [
            line for key in before | after for line in differences(before.get(key), after.get(key), f"{place} {key}")
        ]
    return [] if before == after else [f"{place}: {before!r} became {after!r}"]
