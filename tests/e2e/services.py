"""`/api/v1/services` and `polder service`: health, maintenance, pages, bad input, permissions and audit records."""

import json
import urllib.error
import urllib.request
from typing import Any

from .harness import audit_log, proc
from .harness.consul import LOOPBACK, Client
from .harness.consumers import WebServer
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.secure import SecureNodes

SETTINGS = {"namespaces.cluster.shards": 1}
JSON = {"Content-Type": "application/json"}
DEREGISTER, MAINTENANCE = "/services/instances/deregister", "/services/instances/maintenance"
# Addresses for instances without checks, which nothing connects to.
FIRST, SECOND = "192.0.2.1", "192.0.2.2"


def api(system: Nodes, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """A GET, or with a body a POST, on the first node: the answer, or the error's code."""
    url = f"http://{LOOPBACK}:{system.nodes[0].http}/api/v1{path}"
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), JSON | (headers or {}))
    try:
        with urllib.request.urlopen(request, timeout=proc.DEADLINE_SECONDS) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        return json.load(error)["error"]["code"]


def cli(system: Nodes, *words: str, index: int = 0) -> str:
    """The output of a `polder service` that must succeed."""
    code, said = system.admin(index, "service", *words)
    if code != 0:
        raise RuntimeError(f"polder service {words}: {said}")
    return said


def states(system: Nodes, name: str) -> dict[str, str]:
    """The health of a service's instances, as the last node reports it."""
    shown = json.loads(cli(system, "show", name, "--json", index=system.count - 1))
    return {instance["id"]: instance["health"] for instance in shown["instances"]}


def refuses(report: Report, system: Nodes, cause: str, *words: str) -> None:
    """A command fails as a mistake of its user, and names the cause."""
    code, said = system.admin(0, "service", *words)
    report.check(f"{words[0]} is refused: {cause}", code == 2 and cause in said, f"{code}: {said}")


def before_first_use(report: Report, system: Nodes) -> None:
    """Only a valid registration creates the namespace."""
    report.equal("an unused registry is empty", cli(system, "list"), "No services in the namespace registry.\n")
    refuses(report, system, 'no service "web"', "show", "web")
    refuses(report, system, "nothing is registered", "deregister", "web")
    refuses(report, system, "reserved", "register", "polder")
    report.equal("none of that created its namespace", api(system, "/namespaces/registry"), "namespace_not_found")


def health(report: Report, system: Nodes, consul: Client) -> None:
    """Checks and maintenance, as the command line and the Consul port show them."""
    server = WebServer("web-1")
    target, address = server.url.replace("//", "//ann:secret@") + "/health", f"{LOOPBACK}:{server.server_port}"
    flags = ["--address", address, "--tag", "v1", "--meta", "zone=a", "--check-http", target, "--interval", "1s"]
    cli(system, "register", "web", "--id", "web-1", *flags)
    cli(system, "register", "WEB", "--id", "web-2", "--check-ttl", "1h", index=1)
    report.becomes("a probe passes", lambda: states(system, "web"), {"web-1": "passing", "web-2": "critical"})
    service = consul.get("health/service/web", passing="")[0]["Service"]
    stored = [service[field] for field in ("Port", "Tags", "Meta")]
    report.equal("the Consul port has the instance", stored, [server.server_port, ["v1"], {"zone": "a"}])
    consul.put("agent/check/warn/service:web-2", note="slow\x1b[2J")
    rows = [line.split() for line in cli(system).splitlines() if line.lower().startswith("web")]
    report.equal("the list joins spellings and counts by health", rows, [["web", "1", "1", "0", "0", "v1"]])
    shown = cli(system, "show", "web")
    report.check("a check's output is escaped", r"slow\x1b[2J" in shown, shown)
    report.check("a URL's password is hidden", server.url in shown and "secret" not in shown, shown)

    cli(system, "maintenance", "web-1", "--reason", "new kernel")
    report.equal("maintenance", states(system, "web"), {"web-1": "maintenance", "web-2": "warning"})
    report.equal("takes it out of rotation", consul.passing("web"), [])
    shown = cli(system, "show", "web", "--health", "maintenance")
    report.check("a filter shows it with its reason", "new kernel" in shown and "web-2" not in shown, shown)
    cli(system, "maintenance", "web-1", "--end")
    report.equal("until it ends", consul.passing("web"), ["web-1"])
    cli(system, "maintenance", "--node", "ip-127-0-0-1")
    report.equal("a node's maintenance holds all", set(states(system, "web").values()), {"maintenance"})
    cli(system, "maintenance", "--node", "ip-127-0-0-1", "--end")
    server.is_healthy = False
    report.becomes("a probe fails", lambda: states(system, "web")["web-1"], "critical")
    said = cli(system, "register", "web", "--id", "web-1", "--address", address)
    report.check("registering again replaces the checks", states(system, "web")["web-1"] == "passing", said)


def same_id(report: Report, system: Nodes) -> None:
    """An ID is unique only on its node."""
    for address in (FIRST, SECOND):
        cli(system, "register", "db", "--address", address)
    refuses(report, system, "ip-192-0-2-1, ip-192-0-2-2", "deregister", "db")
    refuses(report, system, 'on the node "elsewhere"', "deregister", "db", "--node", "elsewhere")
    cli(system, "deregister", "db", "--node", "ip-192-0-2-1")
    removed = json.loads(cli(system, "deregister", "db", "--json"))
    report.equal("a unique ID needs no node", removed, {"node": "ip-192-0-2-2", "id": "db"})
    report.equal("the service goes with its last instance", api(system, "/services/db"), "service_not_found")


def pages(report: Report, system: Nodes) -> None:
    """Large entries end a page early, and the command line joins the pages."""
    names, tags = [f"big/{number:02} &?é" for number in range(20)], ["x" * 60_000]
    for name in names:
        api(system, "/services", {"name": name, "address": FIRST, "tags": tags})
        api(system, "/services", {"name": "many", "id": name, "address": SECOND, "tags": tags})
    for path, field in (("/services", "services"), ("/services/many", "instances")):
        page = api(system, path)
        report.equal(f"a page of {field} ends at 1 MiB", (len(page[field]), page["more"]), (18, True))
    listed = [service["name"] for service in json.loads(cli(system, "list", "--json"))["services"]]
    report.equal("the list has each service once", [name for name in listed if name.startswith("big")], names)
    shown = json.loads(cli(system, "show", "many", "--json"))["instances"]
    report.equal("a service has each instance once", [instance["id"] for instance in shown], names)
    report.equal("a name with URL syntax is found", states(system, names[0]), {names[0]: "passing"})
    report.check("tables stay narrow", max(map(len, cli(system, "list").splitlines())) < 200)


def bad_input(report: Report, system: Nodes) -> None:
    """Each mistake gets its code."""
    own_port = {"kind": "tcp", "target": f"{LOOPBACK}:{system.nodes[0].redis}"}
    for name, path, body in (
        ("an unknown parameter", "/services?ns=other", None),
        ("an unknown state", "/services/web?health=ok", None),
        ("a parameter of a change", "/services?namespace=other", {"name": "a"}),
        ("a control character", "/services", {"name": "a\nb"}),
        ("a port beyond 65535", "/services", {"name": "a", "port": 65536}),
        ("huge metadata", "/services", {"name": "a", "meta": {"k": "v" * 600_000}}),
        ("a script check", "/services", {"name": "a", "checks": [{"kind": "script", "target": "true"}]}),
        ("a check without a target", "/services", {"name": "a", "checks": [{"kind": "http"}]}),
        ("a TTL of 0", "/services", {"name": "a", "checks": [{"kind": "ttl", "interval_ms": 0}]}),
        ("a check of Polder's own port", "/services", {"name": "a", "checks": [own_port]}),
        ("maintenance of nothing", MAINTENANCE, {"enabled": True}),
        ("removing a cluster node's entry", DEREGISTER, {"node": "polder-node-1", "id": "consul"}),
    ):
        report.equal(name, api(system, path, body), "invalid_argument")
    empty_id = {"node": "ip-127-0-0-1", "id": "", "enabled": True}
    report.equal("an empty ID does not mean the node", api(system, MAINTENANCE, empty_id), "service_not_found")
    refuses(report, system, "registry.namespaces", "list", "--namespace", "coordination")
    refuses(report, system, "different ports", "register", "a", "--address", f"{FIRST}:1", "--port", "2")
    proxied = api(system, "/services", headers={"X-Forwarded-For": FIRST})
    report.equal("without a login, other machines are refused", proxied, "permission_denied")


def open_cluster(report: Report) -> None:
    """Three nodes without logins."""
    with Nodes(SETTINGS, discovery=True).start() as system:
        report.run("before the first use", before_first_use, report, system)
        report.run("health", health, report, system, Client(system.nodes[0].consul))
        for case in (same_id, pages, bad_input):
            report.run(case.__name__, case, report, system)
        system.kill_nodes([1, 2])
        report.check("a stale read needs no majority", "web-1" in cli(system, "show", "web", "--stale"))


def roles(report: Report) -> None:
    """Key patterns decide, in each namespace, and the audit log names the service."""
    settings = {**SETTINGS, "auth.required": "true", "registry.namespaces": "registry,staging"}
    with SecureNodes(settings, nodes=1, discovery=True).start() as system:

        def call(user: str, path: str, body: object = None) -> Any:
            text = None if body is None else json.dumps(body)
            answer = json.loads(system.request(0, "POST" if text else "GET", f"/api/v1{path}", text, JSON, user)[1])
            return answer["error"]["code"] if "error" in answer else answer

        for namespace, name in (("registry", "web"), ("registry", "db"), ("staging", "web")):
            call("root", "/services", {"namespace": namespace, "name": name, "address": FIRST})
        for user, access in (("ann", "write"), ("rob", "read")):
            system.admin(0, "role", "create", user, "--namespace=registry", f"--access={access}", "--keys=services/web")
        for user, role in (("ann", "ann"), ("rob", "rob"), ("olga", "operator")):
            call("root", "/users", {"name": user, "roles": [role]})
        audit_log.audit(system, "rule", "add", "--namespace", "registry", "--reads", "--keys", "services/web")

        listed = [service["name"] for service in call("ann", "/services")["services"]]
        report.equal("a list has only the caller's services", listed, ["web"])
        offered = {user: call(user, "/registries")["namespaces"] for user in ("ann", "rob", "olga")}
        offered = {user: [(one["name"], one["writable"]) for one in found] for user, found in offered.items()}
        report.equal("its namespaces", offered, {"ann": [("registry", True)], "rob": [("registry", False)], "olga": []})
        report.equal("a reader is offered no change", call("rob", "/services/web")["writable"], False)
        for name, user, path, body in (
            ("reading another service", "ann", "/services/db", None),
            ("registering another service", "ann", "/services", {"name": "db", "address": SECOND}),
            ("taking over another service's ID", "ann", "/services", {"name": "web", "id": "db", "address": FIRST}),
            ("maintenance of a whole node", "ann", MAINTENANCE, {"node": "ip-192-0-2-1", "enabled": True}),
            ("another namespace", "ann", "/services?namespace=staging", None),
            ("a reader's change", "rob", DEREGISTER, {"id": "web"}),
            ("an operator without keys", "olga", "/services", None),
        ):
            report.equal(f"{name} is denied", call(user, path, body), "permission_denied")
        report.equal("another service's ID is hidden", call("ann", DEREGISTER, {"id": "db"}), "service_not_found")
        call("ann", MAINTENANCE, {"id": "web", "enabled": True})
        report.equal("a writer deregisters", call("ann", DEREGISTER, {"id": "web"})["id"], "web")
        report.equal("only in its namespace", call("root", "/services/web?namespace=staging")["counts"]["passing"], 1)

        audit_log.flush(system)
        records = audit_log.query(system, "--namespace", "registry")
        found = {(one["user"], one["action"], *one["keys"], one["outcome"]) for one in records}
        wanted = {
            ("ann", "set-maintenance", "services/web", "success"),
            ("ann", "deregister-instance", "services/web", "success"),
            ("ann", "register-instance", "services/db", "denied"),
            ("ann", "get-service", "services/db", "denied"),
            ("rob", "deregister-instance", "services/web", "denied"),
            ("rob", "get-service", "services/web", "success"),
        }
        report.equal("changes, denials and selected reads are audited", wanted - found, set())
        events = json.dumps(call("olga", "/events/query", {}))
        report.check("events name no service", "register-instance" in events and "services/" not in events)


def turned_off(report: Report) -> None:
    """A node without the Consul and DNS ports."""
    with Nodes(SETTINGS, nodes=1).start() as system:
        refuses(report, system, "set listen.consul or listen.dns", "list")
        report.equal("with its own code", api(system, "/services", {"name": "web"}), "registry_disabled")
        report.check("the console is told too", "listen.consul" in api(system, "/registries")["refusal"])


def body(report: Report) -> None:
    """The part."""
    for case in (open_cluster, roles, turned_off):
        report.run(case.__name__, case, report)


if __name__ == "__main__":
    main("services", body)
