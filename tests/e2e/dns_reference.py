"""The same registrations and DNS questions for Polder and for real Consul. The manual lists every difference."""

import re
from typing import Any

from .harness import cluster, report
from .harness.consul import Client, RealConsul
from .harness.dig import Reply, dig
from .harness.report import Report

PAGE = cluster.ROOT / "docs/reference/differences.md"
MANY = 40

# Node, its address, the instance, and the status of its check.
INSTANCES: list[tuple[str, str, dict[str, Any], str]] = [
    (
        "a",
        "192.0.2.1",
        {"Service": "web", "Tags": ["v1.2", "Blue"], "Weights": {"Passing": 5, "Warning": 2}},
        "warning",
    ),
    ("b.rack", "192.0.2.2", {"Service": "web", "Tags": ["blue"], "Weights": {"Passing": 5, "Warning": 2}}, "passing"),
    ("b.rack", "192.0.2.2", {"Service": "web", "ID": "web-port", "Port": 81, "Address": "192.0.2.3"}, "passing"),
    ("b.rack", "192.0.2.2", {"Service": "web", "ID": "web-v6", "Address": "2001:db8::1"}, "passing"),
    ("c", "192.0.2.4", {"Service": "web", "Tags": ["red"]}, "critical"),
    ("c", "192.0.2.4", {"Service": "down"}, "critical"),
    ("c", "192.0.2.4", {"Service": "My_Api"}, "passing"),
    ("c", "192.0.2.4", {"Service": "with.dot"}, "passing"),
    ("c", "192.0.2.4", {"Service": "twice", "ID": "twice-1", "Address": "192.0.2.5"}, "passing"),
    ("c", "192.0.2.4", {"Service": "twice", "ID": "twice-2", "Address": "192.0.2.5", "Port": 81}, "passing"),
    ("c", "192.0.2.4", {"Service": "db", "Address": "db.example"}, "passing"),
    ("c", "192.0.2.4", {"Service": "alias", "Address": "my_api.service.consul"}, "passing"),
    ("c", "192.0.2.4", {"Service": "mixed", "ID": "mixed-1", "Address": "db.example"}, "passing"),
    ("c", "192.0.2.4", {"Service": "mixed", "ID": "mixed-2", "Address": "192.0.2.6"}, "passing"),
    ("hosted", "host.example", {"Service": "external"}, "passing"),
    ("six", "2001:db8::6", {"Service": "six"}, "passing"),
    *(
        ("c", "192.0.2.4", {"Service": "many", "ID": f"m{n}", "Address": f"203.0.113.{n}"}, "passing")
        for n in range(MANY)
    ),
]

NAMES = [
    *(f"{name}.service.consul" for name in ("web", "down", "my_api", "twice", "db", "external", "six", "none")),
    *(f"{tag}.web.service.consul" for tag in ("blue", "BLUE", "v1.2", "red", "green")),
    *(f"_web._{tag}.service.consul" for tag in ("tcp", "blue", "udp")),
    "WeB.SeRvIcE.CoNsUl",
    "web.service.dc1.consul",
    "web.service.dc2.consul",
    "_web._tcp.service.dc1.consul",
    "with.dot.service.consul",
    "web.query.consul",
    "unknown.consul",
]
NODES = ["a.node.consul", "A.node.dc1.consul", "b.rack.node.consul", "hosted.node.consul", "none.node.consul"]
SAME = [
    *(f"{name} {kind}" for name in NAMES for kind in ("A", "AAAA", "SRV")),
    *(f"{name}.service.consul {kind} +tcp" for name in ("web", "none") for kind in ("A", "SRV")),
    "_web._tcp.consul SRV",
    "mixed.service.consul A",
    "mixed.service.consul SRV",
    *(f"{name} {kind}" for name in NODES for kind in ("A", "ANY")),
    "six.node.consul AAAA",
    "web.service.consul ANY",
    "web.service.consul MX",
    "db.service.consul CNAME",
    "alias.service.consul A",
    "my_api.service.consul A +noedns",
    "c0000203.addr.dc1.consul A",
    "20010db8000000000000000000000001.addr.consul AAAA",
    "many.service.consul A +bufsize=1232",
    "many.service.consul SRV +bufsize=8192",
    "many.service.consul SRV +tcp",
]


def register(client: Client) -> None:
    """Registers all instances, and last a node with metadata."""
    for node, address, fields, status in INSTANCES:
        instance = {"ID": fields["Service"], "Port": 80, **fields}
        check = {"CheckID": instance["ID"], "Name": "state", "ServiceID": instance["ID"], "Status": status}
        client.put("catalog/register", {"Node": node, "Address": address, "Service": instance, "Check": check})
    client.put("catalog/register", {"Node": "meta", "Address": "192.0.2.7", "NodeMeta": {"rack": "1"}})


def contents(reply: Reply) -> tuple:
    """All of a response but the order of records and the SOA's serial."""
    authority = [re.sub(r"(hostmaster\.\S+) \d+", r"\1", record) for record in reply.authority]
    # Consul repeats an additional record for each SRV record that names it, and claims authority for SERVFAIL.
    flags = reply.flags - {"aa"} if reply.status == "SERVFAIL" else reply.flags
    return reply.status, flags, reply.has_edns, sorted(reply.answer), authority, sorted(set(reply.additional))


def summary(reply: Reply) -> str:
    """A response in the notation of the page's table, such as "NOERROR, 19 SRV, +19 A, TC"."""

    def counts(records: list[str], prefix: str) -> list[str]:
        kinds = [record.split()[2] for record in records]
        return [f"{prefix}{kinds.count(kind)} {kind}" for kind in sorted(set(kinds))]

    negative = ["SOA"] if reply.negative() else []
    truncated = ["TC"] if "tc" in reply.flags else []
    return ", ".join([reply.status, *counts(reply.answer, ""), *counts(reply.additional, "+"), *negative, *truncated])


def documented() -> list[tuple[str, str, str]]:
    """The rows of the page's table of differences: the question, Polder's response and Consul's."""
    section = PAGE.read_text(encoding="utf-8").split("\n## DNS\n")[1].split("\n## ")[0]
    return re.findall(r"^\| `([^`]+)` \| ([^|]+) \| ([^|]+) \|", section, re.MULTILINE)


def body(r: Report) -> None:
    """The part."""
    with cluster.DevCluster(nodes=1).start() as system, RealConsul() as consul:
        ours, theirs = system.nodes[0], consul.nodes[0]
        for node in (ours, theirs):
            register(Client(node.consul))
            r.becomes("all is registered", lambda node=node: dig(node.dns, "meta.node.consul").data(), ["192.0.2.7"])
        for question in SAME:
            r.equal(question, *(contents(dig(node.dns, *question.split())) for node in (ours, theirs)))
        rows = documented()
        r.check("the page lists differences", bool(rows))
        for question, *wanted in rows:
            got = [summary(dig(node.dns, "+ignore", *question.split())) for node in (ours, theirs)]
            r.equal(f"differs as documented: {question}", got, wanted)


if __name__ == "__main__":
    report.main("dns-reference", body)
