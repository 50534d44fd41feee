"""The admin API and the commands built on it: namespaces, JSON errors, and `--json`."""

import http.client
import json
import socket
import subprocess
from contextlib import closing

from .harness import cluster, proc
from .harness.report import main

PREFIX = "/api/v1"
NOT_OBJECTS = [b"", b"{", b"[]", b"null", b"7", b'"text"', b"{} {}", b'{"a": "\xff"}', b"[" * 50_000]


def call(node, method, path, body=None, headers=None):
    """One request. Returns the status and the decoded body."""
    encoded = json.dumps(body).encode() if isinstance(body, dict) else body
    with closing(http.client.HTTPConnection(node.host, node.http, timeout=proc.DEADLINE_SECONDS)) as connection:
        connection.request(method, PREFIX + path, encoded, {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        return response.status, json.loads(response.read() or "null")


def error_of(node, method, path, body=None):
    """The status and the error code of a request."""
    status, answer = call(node, method, path, body)
    return status, (answer or {}).get("error", {}).get("code")


def polder(system, line, index=0):
    """Runs a command with `--json` against one node. Returns the exit code and the decoded output."""
    node = system.nodes[index]
    command = [*system.command, *line.split(), "--json", "--http", f"{node.host}:{node.http}"]
    done = subprocess.run(command, capture_output=True, check=False, timeout=cluster.ADMIN_SECONDS)
    return done.returncode, json.loads(done.stdout)


def maps(system):
    """Every node's cluster map."""
    return [call(node, "GET", "/cluster/map")[1] for node in system.nodes]


def freeze(system):
    """Pauses placement, so that only requests change the cluster map. Returns each node's map."""
    assert call(system.nodes[0], "POST", "/cluster/commands", {"command": "pause"})[0] == 204

    def is_at_rest(current):
        is_moving = any(shard.get("moving") or shard.get("forming") for shard in current["shards"].values())
        are_registered = all(node.get("engine") for node in current["nodes"].values())
        return current.get("placement_paused") and are_registered and not is_moving

    def agreed():
        found = maps(system)
        return found if is_at_rest(found[0]) and all(other == found[0] for other in found) else None

    return proc.wait_for("the nodes to agree on a map at rest", agreed)


def malformed_bodies(report, system):
    """Sends malformed JSON to every operation that takes a body, including the destructive ones."""
    node, before = system.nodes[1], freeze(system)
    for template, methods in call(node, "GET", "/openapi.json")[1]["paths"].items():
        takes_id = any(word in template for word in ("restores", "standby", "drills"))
        path = template.removeprefix(PREFIX).replace("{name}", "99" if takes_id else "default")
        contents = {name: operation.get("requestBody", {}).get("content", {}) for name, operation in methods.items()}
        for method in (name.upper() for name, content in contents.items() if "application/json" in content):
            too_many = (16 << 20) + 1 if "standby/checkpoint" in template else 2 << 20
            bodies = [*NOT_OBJECTS, {"unknown": 1}, b" " * too_many]
            wanted = [(400, "invalid_json")] * len(NOT_OBJECTS) + [(400, "invalid_argument"), (413, "body_too_large")]
            report.equal(
                f"malformed bodies: {method} {path}", [error_of(node, method, path, b) for b in bodies], wanted
            )
    report.equal("they change nothing", maps(system), before)


def lifecycle(report, system):
    """Each change is visible on every node as soon as the command returns."""
    for index, (layout, options, shards) in enumerate(
        [("single", "", 1), ("sharded", "--shards 3", 3), ("coordination", "", 1)]
    ):
        path = f"/namespaces/{layout}-1"

        def everywhere(field, path=path):
            return [call(node, "GET", path)[1].get(field) for node in system.nodes]

        code, created = polder(system, f"namespace create {layout}-1 --layout {layout} {options}", index)
        report.equal(f"{layout}: created", (code, created["layout"], len(created["shards"])), (0, layout, shards))
        report.equal(f"{layout}: ready on every node", everywhere("ready"), [True] * 3)
        polder(system, f"namespace set {layout}-1 --consistency bounded 500", index)
        report.equal(f"{layout}: changed on every node", everywhere("consistency"), ["bounded:500"] * 3)
        deleted = polder(system, f"namespace delete {layout}-1 --accept-data-loss", index)
        report.equal(f"{layout}: deleted", deleted, (0, {"done": True}))
        gone = [error_of(node, "GET", path) for node in system.nodes]
        report.equal(f"{layout}: gone from every node", gone, [(404, "namespace_not_found")] * 3)


def ports(report, system):
    """Nodes on one host take consecutive ports, and each is probed."""
    port, before = proc.free_base_port(range(4)), freeze(system)
    create = f"namespace create shop --layout single --port {port}"
    for offset in range(3):
        with socket.create_server(("127.0.0.1", port + offset)):
            code, answer = polder(system, create)
        report.equal(f"the port of node {offset + 1} is in use", (code, answer["error"]["code"]), (2, "port_in_use"))
    report.equal("nothing was created", maps(system), before)

    def own_addresses(line):
        return [endpoint["own_address"] for endpoint in polder(system, line)[1]["endpoints"]]

    addresses = [f"127.0.0.1:{port + offset}" for offset in range(4)]
    report.equal("free ports are taken", own_addresses(create), addresses[:3])
    report.equal("its own port is no conflict", own_addresses(f"namespace set shop --port {port}"), addresses[:3])
    report.equal("nor is an overlap", own_addresses(f"namespace set shop --port {port + 1}"), addresses[1:])
    report.equal("the port is removed", own_addresses("namespace set shop --port none"), [None] * 3)


def json_output(report, system):
    """Commands that show something print one JSON document."""
    for line, field in [
        ("status", "shards"),
        ("namespace list", "namespaces"),
        ("namespace show default", "endpoints"),
        ("keyspace list", "keyspaces"),
        ("cluster plan", "paused"),
        ("cluster token", "token"),
        ("cluster check", "done"),
        ("cluster upgrade --wait", "restart_order"),
        ("cluster upgrade --finish", "cluster_version"),
        ("scale policy", "policy"),
    ]:
        code, shown = polder(system, line)
        report.check(f"{line} --json", code == 0 and field in shown, f"{code} {shown}")


def body(report):
    """Runs every case on one cluster."""
    with cluster.start(arguments=["--shards", "2"]) as system:
        for case in (lifecycle, json_output, ports, malformed_bodies):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("admin-api", body)
