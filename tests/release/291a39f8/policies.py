"""The audit log, quotas, alert rules, prices, bills and budgets."""

import json
from decimal import Decimal

from e2e.harness.proc import wait_for

from ..clients import admin, api, columns, redis_writes
from . import tenants

# The longest retention.
AUDIT_AGE_MS = 100 * 365 * 24 * 3600 * 1000
# No read comes near these limits.
QUOTA = {"rate": 1_000_000, "burst": 2_000_000, "bandwidth": 1 << 32, "connections": 500, "weight": 3}
# Each batch changes one.
ALERT_RULES = ("shard-unavailable", "shard-under-replicated", "replicas-differ")


def enable(system):
    """Turns on the audit log and metering."""
    api(system.nodes[0], "PATCH", "audit", {"enabled": True, "max_age_ms": AUDIT_AGE_MS})
    api(system.nodes[0], "PATCH", "cost", {"enabled": True})


def public_key_file(system):
    """Writes the public key that the release issued to a file, and returns its name."""
    (system.data / "audit.pub").write_text(tenants.recall(system.nodes[0], "audit/key"))
    return "audit.pub"


def _records(node, **filters):
    return api(node, "POST", "audit/query", filters)["records"]


def _month(number):
    return f"2020-{number:02}"


def write(system, batches):
    """Writes the last batch."""
    node, batch, number = system.nodes[0], batches[-1], len(batches)
    api(node, "PATCH", "quotas/namespaces/orders", {"storage": number << 30, "cache": 10})
    api(node, "PATCH", f"quotas/users/app-{batch}", QUOTA)
    api(node, "PUT", "quotas/fair-shares", {"enabled": False})
    api(node, "PATCH", f"alerts/rules/{ALERT_RULES[number - 1]}", {"threshold": 5, "for_seconds": 77, "enabled": False})
    # A silence lasts at most a year, so nothing reads it. The cluster map that holds it still has to be decoded.
    api(node, "POST", "alerts/silences", {"rule": "node-down", "labels": {"node": "1"}, "seconds": 3600})
    sheet = f"resource,price\nrequests,{number}.25\n"
    api(node, "PUT", f"cost/prices/{_month(number)}", {"sheet": sheet, "currency": "EUR"})
    api(node, "PUT", f"cost/bills/{_month(number)}", {"amount": f"{number}00.55"})
    api(node, "PUT", "cost/budgets/orders", {"amount": f"{number}000"})

    api(node, "POST", "audit/rules", {"namespace": "orders", "keys": f"audited:{batch}", "writes": True})
    redis_writes(node.redis, [tenants.login("orders"), ("DEL", f"audited:{batch}")])
    wait_for("the audit record", lambda: _records(node, actions=["del"], keys=f"audited:{batch}"))
    if number == 1:
        tenants.remember(node, "audit/key", admin(system, "audit", "key"))
    tenants.remember(node, f"audit/checkpoints/{batch}", admin(system, "audit", "checkpoint"))


def read(system, batches):
    """Yields (what, got, wanted)."""
    audit, cost = api(system.nodes[0], "GET", "audit"), api(system.nodes[0], "GET", "cost")
    yield "audit policy", (audit["enabled"], audit["max_age_ms"]), (True, AUDIT_AGE_MS)
    rules = [("orders", f"audited:{batch}", False, True) for batch in batches]
    yield "audit rules", columns(audit["rules"], "namespace", "keys", "reads", "writes"), rules
    yield "metering", (cost["enabled"], cost["currency"]), (True, "EUR")
    yield "budget", Decimal(cost["budgets"]["orders"]), 1000 * len(batches)
    for number in range(1, len(batches) + 1):
        month = _month(number)
        yield f"price of {month}", Decimal(cost["prices"][month]["requests"]), Decimal(f"{number}.25")
        yield f"bill of {month}", Decimal(cost["bills"][month]), Decimal(f"{number}00.55")


def read_not_backed_up(system, batches):
    """Quotas, alert rules and audit records."""
    node = system.nodes[0]
    quotas = api(node, "GET", "quotas")
    limits = {(f"app-{batch}", *limit) for batch in batches for limit in QUOTA.items()}
    limits |= {("orders", "storage", len(batches) << 30), ("orders", "cache", 10)}
    yield "quotas", sorted(columns(quotas["limits"], "name", "resource", "limit")), sorted(limits)
    yield "fair shares", quotas["fair_shares"], False
    rules = {rule["name"]: rule for rule in api(node, "GET", "alerts")["rules"]}
    for name in ALERT_RULES[: len(batches)]:
        yield f"alert rule {name}", columns([rules[name]], "threshold", "for_seconds", "enabled"), [(5, 77, False)]

    writes = columns(_records(node, actions=["del"], keys="audited:*"), "user", "namespace", "keys", "outcome")
    yield "audited writes", writes, [("default", "orders", [f"audited:{batch}"], "success") for batch in batches]
    deletions = _records(node, actions=["delete-namespace"], outcomes=["success"])
    yield "audited admin commands", columns(deletions, "namespace"), [("deleted",)] * len(batches)
    checkpoints = system.data / "checkpoints.jsonl"
    checkpoints.write_text("".join(tenants.recall(node, f"audit/checkpoints/{batch}") for batch in batches))
    trusted = ("--public-key", public_key_file(system), "--checkpoints", checkpoints.name)
    verdict = json.loads(admin(system, "audit", "verify", *trusted, "--json"))
    yield "audit verify", columns([verdict], "verified", "base_seq", "kept_matched"), [(True, 0, len(batches))]
