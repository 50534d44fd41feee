"""Credentials, roles and audit records on the Consul port. Part `consul` runs these cases."""

import http.client
import json
import re
from base64 import b64encode
from contextlib import closing
from typing import Any

from .harness import proc
from .harness.cluster import ROOT
from .harness.report import Report, main
from .harness.secure import SecureNodes

PASSWORD = "correct-horse-battery"
SHOP = "~services/shop* ~kv/shop/* ~sessions/* %R~nodes/* +@all"
# A valid body for each write that needs one.
BODIES = {
    "agent/service/register": {"Name": "other"},
    "agent/check/register": {"Name": "other", "TTL": "1h"},
    "agent/check/update/other": {"Status": "passing"},
    "catalog/register": {"Node": "other", "Address": "192.0.2.1"},
    "catalog/deregister": {"Node": "other"},
    "polder/import": {"Index": 1},
    "txn": [{"KV": {"Verb": "set", "Key": "other"}}],
}


def manage(system: SecureNodes, line: str, *more: str) -> str:
    """The output of a `polder` command that must succeed."""
    code, said = system.admin(0, *line.split(), *more)
    assert code == 0, said
    return said


def new_token(system: SecureNodes, user: str) -> str:
    """A new API token."""
    return re.findall(r"\S*_\S{20,}", manage(system, f"user token create {user}"))[0]


def ask(system: SecureNodes, user: str | None, line: str, body: Any = None, **headers: str) -> tuple[int, bytes]:
    """Status and body of `METHOD PATH`, with the certificate of `user`."""
    method, path = line.split()
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    payload = None if body is None else json.dumps(body)
    return system.request(0, method, f"/v1/{path}", payload, named, user, system.nodes[0].consul)


def set_up(system: SecureNodes) -> None:
    """`ann` owns the shop, `reader` reads everything, and `tenant` has another namespace."""
    (system.data / "password").write_text(PASSWORD)
    manage(system, "role create shop --namespace registry --rules", SHOP)
    manage(system, "role create other --namespace default --access write")
    manage(system, "user create ann --role shop --password-file", str(system.data / "password"))
    manage(system, "user create tenant --role other --no-password")
    manage(system, "user create reader --role reader --no-password")
    for line, body in [
        ("PUT agent/service/register", {"Name": "other", "Check": {"CheckID": "other", "TTL": "1h"}}),
        ("PUT kv/other", "private"),
        ("PUT kv/shop/a", "public"),
    ]:
        answer = ask(system, "root", line, body)
        assert answer[0] == 200, answer


def every_endpoint(report: Report, system: SecureNodes) -> None:
    """The endpoints come from the server's table, so a new one is covered."""
    table = re.findall(r'"(GET|PUT|DELETE)" "(\S+)" "', (ROOT / "crates/ports/consul/codec/src/route.rs").read_text())
    session = json.loads(ask(system, "root", "PUT session/create")[1])["ID"]
    paths = [(method, re.sub(r"\{.*", "other", route.replace("{session}", session))) for method, route in table]
    writes = {(method, path) for method, path in paths if method != "GET"}
    report.check("the table has reads and writes", 0 < len(writes) < len(paths))
    everything = set(paths) - {("GET", "status/leader")}
    for user, expected in ((None, everything), ("unknown", everything), ("tenant", everything), ("reader", writes)):
        refused = {(m, p) for m, p in paths if ask(system, user, f"{m} {p}?enable=true", BODIES.get(p))[0] == 403}
        report.equal(f"{user} is refused {len(expected)} of {len(paths)} endpoints", refused ^ expected, set())


def credentials(report: Report, system: SecureNodes) -> None:
    """Each way to log in gives the same permissions."""
    token, basic = new_token(system, "ann"), b64encode(f"ann:{PASSWORD}".encode()).decode()
    for name, user, query, headers in [
        ("X-Consul-Token", None, "", {"X_Consul_Token": token}),
        ("Bearer", None, "", {"Authorization": f"Bearer {token}"}),
        ("Basic", None, "", {"Authorization": f"Basic {basic}"}),
        ("?token=", None, f"?token={token}", {}),
        ("a certificate", "ann", "", {}),
        ("a token beside root's certificate", "root", "", {"X_Consul_Token": token}),
    ]:
        statuses = [ask(system, user, f"GET kv/{key}{query}", **headers)[0] for key in ("shop/a", "other")]
        report.equal(name, statuses, [200, 403])
    report.equal("a made-up token", ask(system, None, "GET kv/shop/a", X_Consul_Token="x"), (403, b"ACL not found"))
    report.check("no secret is logged", not any(secret in system.log(0) for secret in (token, PASSWORD)))


def roles(report: Report, system: SecureNodes) -> None:
    """Lists show what the caller may read, also after root has read the same list."""

    def seen(path: str) -> tuple[bool, ...]:
        bodies = [ask(system, user, f"GET {path}")[1] for user in ("root", "ann")]
        return tuple(word in body for body in bodies for word in (b"shop", b"other"))

    own = {"Name": "shop", "Check": {"TTL": "1h"}}
    report.equal("ann registers her service", ask(system, "ann", "PUT agent/service/register", own)[0], 200)
    node = json.loads(ask(system, "root", "GET catalog/service/shop")[1])[0]["Node"]
    lists = ("catalog/services", "health/state/any", "agent/services", "agent/checks", "kv/?keys", "kv/?recurse")
    for path in (*lists, f"catalog/node/{node}", f"health/node/{node}"):
        report.equal(f"{path} is filtered", seen(path), (True, True, True, False))
    report.equal("so is another's service", ask(system, "ann", "GET health/service/other")[1].strip(), b"[]")
    for name, line, body in [
        ("take over another's id", "PUT agent/service/register", {"Name": "shop", "ID": "other"}),
        ("pass another's check", "PUT agent/check/pass/other", None),
        ("read another's instance", "GET agent/service/other", None),
        ("put the host into maintenance", "PUT agent/maintenance?enable=true", None),
        ("delete a wider prefix", "DELETE kv/s?recurse", None),
        ("read another's key in a transaction", "PUT txn", [{"KV": {"Verb": "get", "Key": "other"}}]),
    ]:
        report.equal(f"ann may not {name}", ask(system, "ann", line, body)[0], 403)


def revocation(report: Report, system: SecureNodes) -> None:
    """A blocking query reveals no change after its token is revoked."""
    token, node = new_token(system, "ann"), system.nodes[0]
    context, headers = system.context(None), {"X-Consul-Token": token}
    connection = http.client.HTTPSConnection(node.host, node.consul, timeout=proc.DEADLINE_SECONDS, context=context)
    with closing(connection):
        connection.request("GET", "/v1/kv/shop/a", headers=headers)
        first = connection.getresponse()
        first.read()
        connection.request("GET", f"/v1/kv/shop/a?index={first.headers['X-Consul-Index']}", headers=headers)
        manage(system, "user token revoke", token)
        ask(system, "root", "PUT kv/shop/a", "changed")
        report.equal("a revoked token gets no result", (first.status, connection.getresponse().status), (200, 403))


def records(report: Report, system: SecureNodes) -> None:
    """Refusals and selected accesses are recorded under their logical names, without values."""
    manage(system, "audit rule add --namespace registry --keys kv/shop/* --reads --writes")
    manage(system, "audit rule add --namespace registry --keys services/shop --writes")
    ask(system, "ann", "PUT kv/shop/b", "a-private-value")
    ask(system, "ann", "GET kv/shop/b")
    ask(system, "root", "PUT kv/unselected", 1)
    ask(system, "ann", "PUT agent/service/deregister/shop")
    ask(system, "ann", "PUT kv/forbidden", 1)
    expected = {
        ("ann", "kv.put", "kv/shop/b", "success"),
        ("ann", "kv.get", "kv/shop/b", "success"),
        ("ann", "agent.service.deregister", "services/shop", "success"),
        ("ann", "kv.put", "kv/forbidden", "denied"),
    }

    def missing() -> set[tuple[str, ...]]:
        lines = [json.loads(line) for line in manage(system, "audit query --format jsonl").splitlines()]
        own = [record for record in lines if record["port"] == "consul"]
        return expected - {(r["user"], r["action"], " ".join(r["keys"]), r["outcome"]) for r in own}

    report.becomes("the audit log has the Consul port's records", missing, set())
    exported = manage(system, "audit export")
    report.equal("and nothing else", [word for word in ("a-private-value", "unselected") if word in exported], [])


def body(report: Report) -> None:
    """All cases. `records` comes before the many refusals, which the audit log limits."""
    with SecureNodes({"auth.required": "true", "audit.enabled": "true"}, nodes=1, discovery=True).start() as system:
        set_up(system)
        for case in (roles, records, credentials, revocation, every_endpoint):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("consul-access", body)
