"""Privacy rules, tags, retention rules, legal holds and an erasure. Each batch is also the name of a data subject."""

import json

from ..c818b2e.redis_data import LARGE
from ..clients import admin, api, columns, fetch, redis_reads, redis_writes
from . import policies, tenants

REDIS, ETCD = "people", "locks"
RULES = {REDIS: "user:{subject}:*", ETCD: "customers/{subject}"}
ERASED = "erased"
# No key matches a retention rule, because it would expire.
RETENTION_SECONDS = 86_400


def _visits(subject):
    return [f"{subject} {n}" for n in range(LARGE)]


def _write_subject(node, subject):
    api(node, "POST", "privacy/tags", {"namespace": REDIS, "key": f"invoice of {subject}", "subject": subject})
    writes = [("SET", f"invoice of {subject}", subject), ("RPUSH", f"user:{subject}:visits", *_visits(subject))]
    redis_writes(node.redis, [tenants.login(REDIS), *writes])
    api(node, "POST", "data/etcd/put", {"namespace": ETCD, "key": f"customers/{subject}", "value": subject})


def write(system, batches):
    """Writes the last batch."""
    node, batch = system.nodes[0], batches[-1]
    if len(batches) == 1:
        api(node, "POST", "namespaces", {"name": REDIS, "layout": "single"})
        for namespace, pattern in RULES.items():
            api(node, "POST", "privacy/rules", {"namespace": namespace, "pattern": pattern})
            retention = {"namespace": namespace, "pattern": "brief:*", "max_age_seconds": RETENTION_SECONDS}
            api(node, "POST", "privacy/retention", retention)
        _write_subject(node, ERASED)
    _write_subject(node, batch)
    api(node, "POST", "privacy/holds", {"subject": batch, "reason": f"case of {batch}"})


def erase(system):
    """Erases a subject, and waits for the certificate."""
    admin(system, "privacy", "erase", ERASED)


def redis_values(subjects):
    """Commands with their replies, in a namespace that has only these subjects."""
    yield ("DBSIZE",), 2 * len(subjects)
    for subject in subjects:
        yield ("GET", f"invoice of {subject}"), subject
        yield ("LRANGE", f"user:{subject}:visits", 0, -1), _visits(subject)


def _own(items, *fields):
    """Leaves out the restored copies of the namespace."""
    return sorted(columns((item for item in items if item["namespace"] in RULES), *fields))


def _export(system, subject):
    return json.loads(admin(system, "privacy", "export", subject))["items"]


def read(system, batches):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    policy = api(node, "GET", "privacy")
    yield "privacy rules", _own(policy["rules"], "namespace", "pattern"), sorted(RULES.items())
    retention = [(namespace, "brief:*", RETENTION_SECONDS) for namespace in sorted(RULES)]
    yield "retention rules", _own(policy["retention"], "namespace", "pattern", "max_age_seconds"), retention
    yield from redis_reads(REDIS, node.redis, [(tenants.login(REDIS), "OK"), *redis_values(batches)])
    for name in batches:
        items = [(f"customers/{name}", name), (f"invoice of {name}", name), (f"user:{name}:visits", _visits(name))]
        yield f"export of {name}", _own(_export(system, name), "key", "value"), items
    yield "export of the erased subject", _export(system, ERASED), []


def read_not_backed_up(system, batches):
    """Legal holds and the erasure's certificate."""
    node = system.nodes[0]
    for batch in batches:
        status, text = fetch(node.http, "/api/v1/privacy/erasures", {"subjects": [batch]})
        yield f"legal hold of {batch}", (status, f"case of {batch}" in text), (409, True)
    erasures = api(node, "POST", "privacy/erasures/query", {"subject": ERASED})["erasures"]
    yield "erasures", columns(erasures, "id", "stage"), [(1, "certified")]
    (system.data / "erasure.json").write_text(admin(system, "privacy", "erasures", "--certificate", "1"))
    key = policies.public_key_file(system)
    verdict = json.loads(admin(system, "privacy", "verify", "erasure.json", "--public-key", key, "--json"))
    # Three keys and a session.
    yield "certificate", (verdict["verified"], verdict["statement"]["deleted"]), (True, 4)
