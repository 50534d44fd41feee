"""Consul's HTTP API on three nodes: registrations on any node, blocking queries, namespaces, bad input and shutdown."""

import http.client
import json
import random
import signal
import socket
from collections.abc import Callable
from contextlib import closing
from urllib.parse import quote

from . import consul_access
from .harness import proc
from .harness.consul import Answer, Client
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.scrapes import Scrape

TTL = {"TTL": "1h"}
WATCHERS = 300


class Blocked:
    """A blocking query that has been sent, with the index of the current result."""

    def __init__(self, client: Client, path: str, index: int | None = None) -> None:
        self.index = index or client.request("GET", path).index
        self.connection = http.client.HTTPConnection(client.host, client.port, timeout=proc.DEADLINE_SECONDS)
        self.connection.request("GET", f"/v1/{path}{'&' if '?' in path else '?'}index={self.index}&wait=10m")

    def answer(self) -> Answer:
        """Waits for the response."""
        with closing(self.connection):
            response = self.connection.getresponse()
            return Answer(response.status, response.headers, response.read())


def any_node(report: Report, nodes: list[Client]) -> None:
    """An instance is registered, kept alive and removed through three different nodes."""
    nodes[0].register("web", ID="web/1", Port=80, Check=TTL)
    report.equal("a check begins critical", nodes[1].passing("web"), [])
    nodes[1].put("agent/check/pass/service:web/1")
    report.equal("another node takes the heartbeat, and a third has it", nodes[2].passing("web"), ["web/1"])
    index = nodes[2].request("GET", "health/service/web").index
    nodes[0].register("web", ID="web/1", Port=80, Check=TTL)
    nodes[0].put("agent/check/pass/service:web/1")
    indexes = [node.request("GET", "health/service/web").index for node in nodes]
    report.equal("repeating both changes no node's index", indexes, [index] * 3)
    report.equal("a filter selects", nodes[0].passing("web", filter="Service.Port == 80"), ["web/1"])
    report.equal("and rejects", nodes[0].passing("web", filter="Service.Port != 80"), [])
    nodes[2].deregister("web/1")
    report.equal("any node deregisters it", nodes[0].get("health/service/web"), [])
    paths = ("agent/service/deregister/web/1", "agent/check/pass/service:web/1")
    report.equal("its ids are then unknown", [nodes[1].request("PUT", path).status for path in paths], [404, 404])


def same_id(report: Report, nodes: list[Client]) -> None:
    """Two hosts use the same id."""
    first, second = (Client(nodes[i].port, source=f"127.0.0.{11 + i}") for i in range(2))
    for host in (first, second):
        host.register("twin", Port=80, Check=TTL)

    def addresses(**query: str) -> list[str]:
        return sorted(entry["Node"]["Address"] for entry in nodes[2].get("health/service/twin", **query))

    report.equal("both are listed, with their callers' addresses", addresses(), [first.source, second.source])
    second.put("agent/check/pass/service:twin")
    report.equal("a heartbeat counts for its own host", addresses(passing=""), [second.source])
    report.equal("agent/checks shows the caller's", first.get("agent/checks")["service:twin"]["Status"], "critical")
    refused = nodes[0].request("PUT", "agent/service/deregister/twin")
    report.equal("a third host must name the node", (refused.status, "?node=" in refused.text), (404, True))
    first.deregister("twin")
    report.equal("a deregistration removes the caller's", addresses(), [second.source])


def blocking(report: Report, nodes: list[Client]) -> None:
    """Each query must return its own change. One that woke earlier would return the result before it."""
    writer = nodes[0]
    session = writer.put("session/create")["ID"]
    cases: list[tuple[str, Callable[[], object]]] = [
        ("health/service/api", lambda: writer.register("api", Check=TTL)),
        ("health/service/api", lambda: writer.put("agent/check/pass/service:api")),
        ("catalog/service/api", lambda: writer.register("api", Port=1, Check=TTL)),
        ("health/checks/api", lambda: writer.put("agent/check/warn/service:api")),
        ("health/service/api", lambda: writer.deregister("api")),
        ("kv/app/a", lambda: writer.put("kv/app/a", b"1")),
        ("kv/app/?recurse", lambda: writer.put("kv/app/b", b"2")),
        ("kv/app/?recurse", lambda: writer.call("DELETE", "kv/app/b")),
        ("kv/app/a", lambda: writer.put("kv/app/a", b"1", acquire=session)),
        (f"session/info/{session}", lambda: writer.put(f"session/destroy/{session}")),
        ("kv/app/a", lambda: writer.call("DELETE", "kv/app/a")),
    ]
    for number, (path, change) in enumerate(cases):
        before = nodes[1].request("GET", path).body
        query = Blocked(nodes[1], path)
        writer.register("unrelated", Port=number, Check=TTL)
        writer.put("kv/application", b"%d" % number)
        change()
        answer, after = query.answer(), nodes[2].request("GET", path).body
        report.check(f"{path} wakes on its own change", before != answer.body == after, answer.text)
        report.check("with a higher index", answer.index > query.index, f"{query.index}, then {answer.index}")
    missing = nodes[1].request("GET", "kv/none", index=2**62, wait="50ms")
    headers = (missing.headers["X-Consul-KnownLeader"], missing.headers["X-Consul-LastContact"], missing.index > 0)
    report.equal("a wait ends, and 404 has the headers", (missing.status, headers), (404, ("true", "0", True)))


def many_watchers(report: Report, nodes: list[Client]) -> None:
    """One change reaches every query, and a shared result is shared only by equal requests."""
    nodes[0].register("popular", ID="old", Tags=["old"])
    index = nodes[1].request("GET", "health/service/popular").index
    queries = [Blocked(nodes[1], f"health/service/popular{'?tag=new' * (n % 2)}", index) for n in range(WATCHERS)]
    nodes[0].register("popular", ID="new", Tags=["new"])
    lengths = [len(query.answer().json()) for query in queries]
    report.equal(f"{WATCHERS} queries get their own results", lengths, [2, 1] * (WATCHERS // 2))


def namespaces(report: Report, nodes: list[Client]) -> None:
    """A listed namespace is chosen by a parameter or a header."""
    nodes[0].put("kv/where", b"staging", ns="staging")
    nodes[0].put("kv/where", b"default")
    chosen = nodes[1].request("GET", "kv/where?raw", headers={"X-Consul-Namespace": "staging"})
    report.equal(
        "each has its own keys", (chosen.text, nodes[1].request("GET", "kv/where?raw").text), ("staging", "default")
    )
    nodes[0].put("agent/service/register", {"Name": "staged"}, ns="staging")
    report.equal(
        "and services", (nodes[1].passing("staged", ns="staging"), nodes[1].passing("staged")), (["staged"], [])
    )
    refused = nodes[0].request("GET", "kv/where", ns="coordination")
    report.equal("another is refused", (refused.status, "registry.namespaces" in refused.text), (404, True))


def bad_input(report: Report, nodes: list[Client]) -> None:
    """Each mistake gets its status, and a text that names it."""
    register, client = "agent/service/register", nodes[0]
    for method, path, body, status, cause in [
        ("PUT", register, b"[" * 100_000, 400, "decode failed"),
        ("PUT", register, b"\xff\xfe", 400, "decode failed"),
        ("PUT", register, {"Name": "a", "Port": "8" * 100_000}, 400, "Port"),
        ("PUT", register, {"Name": "a", "Prot": 80}, 400, "Prot"),
        ("PUT", register, {"Name": "a", "Meta": {f"k{n}": "v" for n in range(5000)}}, 400, "eta"),
        ("PUT", register, {"Name": "a", "Check": {"TTL": "10"}}, 400, "duration"),
        ("PUT", register, {"Name": "a", "Check": {"Args": ["true"], "Interval": "1s"}}, 501, "script"),
        ("PUT", register, {"Name": "a", "Connect": {"SidecarService": {"Port": 1}}}, 501, "Connect"),
        ("PUT", register, {"Name": "a", "Check": {"TCP": f"127.0.0.1:{client.port}", "Interval": "1s"}}, 400, "check"),
        ("PUT", "kv/large", b"x" * 600_000, 413, "too large"),
        ("PUT", "txn", [{"KV": {"Verb": "set", "Key": "k", "Value": "!"}}], 400, "base64"),
        ("PUT", "txn", [{"Node": {"Verb": "get"}}], 501, "KV"),
        ("GET", "kv/%ff", None, 400, "UTF-8"),
        ("GET", "health/service/a?" + "tag=a&" * 200, None, 400, "parameters"),
        ("GET", "catalog/nodes?filter=" + "(" * 5000, None, 500, "nested"),
        ("GET", "catalog/nodes?filter=" + quote("Node matches `(a{999}){999}`"), None, 500, "size limit"),
        ("GET", "catalog/nodes?dc=other", None, 500, "No path to datacenter"),
        ("GET", "acl/tokens", None, 501, "ACL"),
    ]:
        answer = client.request(method, path, body)
        holds = answer.status == status and cause in answer.text and len(answer.body) < 500
        report.check(f"{path:.40} {body!r:.40}", holds, f"{answer.status} {answer.text:.300}")
    report.equal("nothing was registered", client.get("catalog/service/a"), [])
    for name, value in (("Host", "rebound.example"), ("Origin", "http://page.example")):
        report.equal(f"a foreign {name}", client.request("GET", "catalog/nodes", headers={name: value}).status, 403)
    client.put("kv/page", b"<script>alert(1)</script>")
    headers = client.request("GET", "kv/page?raw").headers
    report.equal(
        "a raw value is no page",
        (headers.get_content_type(), headers["X-Content-Type-Options"]),
        ("text/plain", "nosniff"),
    )
    for sent in (random.Random(1).randbytes(4096), b"PUT /v1/kv/cut HTTP/1.1\r\nContent-Length: 9\r\n\r\nhalf"):
        with socket.create_connection((client.host, client.port), proc.DEADLINE_SECONDS) as connection:
            connection.sendall(sent)
            connection.shutdown(socket.SHUT_WR)
            connection.recv(4096)
    report.equal("a truncated body is not stored", client.request("GET", "kv/cut").status, 404)
    with socket.create_connection((client.host, client.port), proc.DEADLINE_SECONDS) as connection:
        connection.sendall(b"PUT /v1/kv/late?dc=other HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n")
        announces_close = b"connection: close" in connection.recv(4096).lower()
    report.check("a refusal whose body never arrives announces the close", announces_close)


def shortened_ttl(report: Report, nodes: list[Client]) -> None:
    """A TTL that changes while its check is critical applies to the next heartbeat."""
    client = nodes[0]
    client.register("brief", Check=TTL)
    for verb in ("pass", "fail"):
        client.put(f"agent/check/{verb}/service:brief")
    client.register("brief", Check={"TTL": "1s"})
    client.put("agent/check/pass/service:brief")
    report.becomes("the shorter TTL expires", lambda: client.passing("brief"), [])
    client.deregister("brief")


def huge_response(report: Report, nodes: list[Client]) -> None:
    """Each instance repeats its node's checks, so a catalog of 1 MiB can describe a response of any size."""
    client, node = nodes[0], {"Node": "wordy", "Address": "192.0.2.1"}
    for n in range(32):
        client.put("catalog/register", node | {"Check": {"Name": f"c{n}", "Notes": "x" * 30_000}})
    for n in range(150):
        client.put("catalog/register", node | {"Service": {"Service": "wordy", "ID": f"i{n}"}})
    report.equal("it is refused", client.request("GET", "health/service/wordy").status, 413)
    client.put("catalog/deregister", {"Node": "wordy"})


def observed(report: Report, system: Nodes) -> None:
    """Requests are counted and traced under their endpoint."""
    client, labels = Client(system.nodes[2].consul), {"protocol": "consul", "command": "catalog.node"}
    client.get("catalog/node/a")
    client.request("GET", "catalog/node/a", filter="(")
    scrape = Scrape(system, 2)
    report.equal("requests", scrape.sum("polder_request_duration_seconds_count", namespace="registry", **labels), 2)
    errors = [scrape.sum("polder_request_errors_total", kind=kind, **labels) for kind in ("client", "server")]
    report.equal("a bad filter is the client's error", errors, [1, 0])


def slow_requests(report: Report) -> None:
    """With the lowest threshold, every request but a blocking query is slow."""
    with Nodes({"telemetry.slow_threshold": "1ms"}, nodes=1, discovery=True).start() as system:
        client = Client(system.nodes[0].consul)
        # The first write creates the namespace.
        client.put("kv/secret-key", b"x" * 500_000)

        def listed() -> list[dict[str, object]]:
            return json.loads(system.get(0, "/api/v1/slow-requests")[1])["requests"]

        client.request("GET", "kv/secret-key", index=2**62, wait="50ms")
        report.becomes("a slow write is listed", lambda: '"kv.put"' in json.dumps(listed()), True)
        report.equal("without keys or waits", [w for w in ("secret-key", "kv.get") if w in json.dumps(listed())], [])


def shutdown(report: Report, system: Nodes, nodes: list[Client]) -> None:
    """A node that stops answers its blocking queries."""
    query = Blocked(nodes[2], "kv/where")
    # Accepted after the query's connection, and answered after a round trip through the log.
    nodes[2].put("kv/other", b"x")
    system.signal(2, signal.SIGTERM)
    answer = query.answer()
    report.equal("a stopping node answers a blocking query", (answer.status, answer.index), (200, query.index))


def no_majority(report: Report, system: Nodes, client: Client) -> None:
    """The last of three nodes serves stale reads, and no others."""
    system.signal(1, signal.SIGKILL)

    def stale() -> tuple[int, str]:
        answer = client.request("GET", "health/service/popular?stale")
        return len(answer.json()), answer.headers["X-Consul-KnownLeader"]

    report.becomes("a stale read is served, and says that there is no leader", stale, (2, "false"))
    report.equal("so is one of a key", client.request("GET", "kv/where?stale&raw").text, "default")
    report.equal("a default read fails", client.request("GET", "health/service/popular").status, 500)


def body(report: Report) -> None:
    """All cases."""
    with Nodes({"registry.namespaces": "registry,staging"}, discovery=True).start() as system:
        nodes = [Client(node.consul) for node in system.nodes]
        for case in (any_node, same_id, blocking, many_watchers, namespaces, bad_input, shortened_ttl, huge_response):
            report.run(case.__name__, case, report, nodes)
        report.run("metrics", observed, report, system)
        report.run("shutdown", shutdown, report, system, nodes)
        report.run("no majority", no_majority, report, system, nodes[0])
    report.run("slow requests", slow_requests, report)
    consul_access.body(report)


if __name__ == "__main__":
    main("consul", body)
