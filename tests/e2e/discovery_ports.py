"""Which commands turn the Consul and DNS ports on, what protects them, and what happens when they are taken."""

import http.client
import json
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import contextmanager

from .harness import proc
from .harness.cluster import CONSUL_OFFSET, DNS_OFFSET, DevCluster, Node
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.secure import client_context
from .harness.setup import Shell
from .joining import make_token, ports_of
from .secure_setup import free_base, says

FAILED, USAGE = 1, 2
FEW_SHARDS = ["--shards", "1"]
QUERY = struct.pack(">6H", 7, 0, 1, 0, 0, 0) + b"\6polder\7service\6consul\0" + struct.pack(">2H", 1, 1)
ANSWERS, REFUSES = "answers", "refuses"


def dns(port: int, kind: socket.SocketKind) -> str:
    """What a port does with a query in plain text."""
    is_stream = kind == socket.SOCK_STREAM
    with socket.socket(type=kind) as client:
        client.settimeout(proc.DEADLINE_SECONDS)
        try:
            client.connect(("127.0.0.1", port))
            client.send(struct.pack(">H", len(QUERY)) + QUERY if is_stream else QUERY)
            reply = client.makefile("rb").read(4)[2:] if is_stream else client.recv(512)
        except ConnectionRefusedError:
            return REFUSES
    return ANSWERS if reply[:2] == QUERY[:2] else repr(reply)


def consul(port: int, tls: ssl.SSLContext | None = None, **headers: str) -> int | str:
    """The status of a read of a key that does not exist."""
    options = {"host": "127.0.0.1", "port": port, "timeout": proc.DEADLINE_SECONDS}
    connection = http.client.HTTPSConnection(**options, context=tls) if tls else http.client.HTTPConnection(**options)
    try:
        connection.request("GET", "/v1/kv/missing", headers=headers)
        return connection.getresponse().status
    except ConnectionRefusedError:
        return REFUSES
    finally:
        connection.close()


def served(consul_port: int, dns_port: int) -> list[int | str]:
    return [consul(consul_port), dns(dns_port, socket.SOCK_DGRAM), dns(dns_port, socket.SOCK_STREAM)]


def ports(node: Node) -> list[int | str]:
    return served(node.consul, node.dns)


ON, OFF = [404, ANSWERS, ANSWERS], [REFUSES] * 3


@contextmanager
def holding_udp(port: int) -> Iterator[None]:
    with socket.socket(type=socket.SOCK_DGRAM) as held:
        held.bind(("127.0.0.1", port))
        yield


def dev(report: Report) -> None:
    system = DevCluster(arguments=FEW_SHARDS)
    first, second, third = system.nodes
    with socket.create_server(("127.0.0.1", first.consul)), holding_udp(second.dns), system.start():
        report.equal("polder dev has the ports", ports(third), ON)
        said = (system.data / "output.log").read_text()
        warnings = [f"n1 runs without its consul port: {first.consul} is taken by", "n2 runs without its dns port"]
        report.check("it names those that are taken", all(warning in said for warning in warnings), said)
        others = [dns(first.dns, socket.SOCK_DGRAM), consul(second.consul)]
        report.equal("their nodes keep the other port", others, [ANSWERS, 404])
        listed = json.loads((system.data / "data/dev.json").read_text())["nodes"]
        found = [[node[key] for key in ("consul", "dns")] for node in listed[:2]]
        report.equal(
            "dev.json says so", found, [[None, f"127.0.0.1:{first.dns}"], [f"127.0.0.1:{second.consul}", None]]
        )
        report.equal("a web page cannot use the Consul port", consul(third.consul, Origin="https://page.example"), 403)
        for name, port in (("Consul", second.consul), ("DNS", third.dns)):
            refusal = system.admin(0, "namespace", "create", "shop", "--layout", "single", "--port", str(port))
            says(report, f"a namespace cannot take a {name} port", refusal, USAGE, str(port), "another port")
    with DevCluster(nodes=1, arguments=[*FEW_SHARDS, "--no-discovery"]).start() as system:
        report.equal("--no-discovery leaves them off", ports(system.nodes[0]), OFF)


def configured(report: Report) -> None:
    settings = {"namespaces.cluster.shards": 1}
    with Nodes(settings, nodes=2, discovery=True) as system:
        node = system.nodes[0]
        with holding_udp(node.dns):
            system.start_node(0)
            code = system.processes.pop(0).wait(proc.DEADLINE_SECONDS)
        says(report, "a named port that is taken stops the start", (code, system.log(0)), FAILED, "DNS over UDP")
        report.check("before a data directory exists", not system.data_of(0).exists())
        system.start_node(0)
        proc.wait_for("the node to wait for its peer", lambda: "waiting" in system.admin(0, "status")[1])
        report.equal("a node that waits for its cluster refuses clients at once", ports(node), OFF)
        system.start_node(1)
        system.wait_ready()
        report.equal("and serves them afterwards", ports(node), ON)


def joined(report: Report) -> None:
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1, later=3).start() as system, Shell() as shell:
        first, member, gateway, from_file = system.nodes
        report.equal("a configuration that does not name the ports has them off", ports(first), OFF)
        (shell.folder / "polder.toml").write_text("workers = 1\n")
        as_gateway = ["--set", "role=gateway", "--set", "cluster=disks"]
        for name, node, words, wanted in (
            ("a node that joins has them", member, ["--token", make_token(system, 0), "--data-dir", "n2"], ON),
            ("so has a gateway", gateway, as_gateway, ON),
            ("with a file, they are off", from_file, [*as_gateway, "--config", "polder.toml"], OFF),
        ):
            shell.start(f"n{node.index + 1}", "join", f"127.0.0.1:{first.peer}", *ports_of(node), *words)
            shell.wait_ready(f"127.0.0.1:{node.http}")
            report.equal(name, ports(node), wanted)


def initialized(report: Report) -> None:
    with Shell() as shell:
        base = free_base(1)
        node = shell.json("init", "--hosts", "127.0.0.1", "--base-port", base, "--out", "out")["nodes"][0]
        consul_port, dns_port = base + CONSUL_OFFSET, base + DNS_OFFSET
        wanted = [f"127.0.0.1:{consul_port}", f"127.0.0.1:{dns_port}"]
        report.equal("polder init names the ports", [node["consul"], node["dns"]], wanted)
        shell.start("n1", "start", "--config", node["config"], POLDER_LISTEN_DNS=f"0.0.0.0:{dns_port}")
        shell.wait_ready(node["http"], "--profile", "out/admin")
        report.equal("Consul's API needs TLS, and DNS does not", served(consul_port, dns_port), [400, ANSWERS, ANSWERS])
        admin = shell.folder / "out/admin"
        tls = client_context(admin / "ca.crt")
        report.equal("it needs a login", consul(consul_port, tls), 403)
        tls.load_cert_chain(admin / "client.root.crt", admin / "client.root.key")
        report.equal("root's certificate is one", consul(consul_port, tls), 404)
        findings = shell.json("doctor", "--profile", "out/admin")["findings"]
        found = [finding["severity"] for finding in findings if finding["check"] == "dns-open"]
        report.equal("polder doctor lists a DNS port beyond loopback", found, ["info"])


def body(report: Report) -> None:
    for case in (dev, configured, joined, initialized):
        report.run(case.__name__, case, report)


if __name__ == "__main__":
    main("discovery-ports", body)
