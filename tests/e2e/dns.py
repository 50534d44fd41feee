"""The DNS port, asked with dig: health, tags, sizes, malformed packets, metrics, and answers without a majority."""

import random
import re
import socket
from collections.abc import Iterator

from .harness import dig as wire
from .harness import proc, report
from .harness.consul import Client
from .harness.dig import NoReply, Reply, dig
from .harness.nodes import Nodes
from .harness.report import Report

SETTINGS = {"registry.namespaces": "registry,staging", "registry.dns_ttl": "5s"}
WEB = "web.service.consul"
MANY, MANY_COUNT = "many.service.consul", 40
FORMERR, NOTIMP = 1, 4
RANDOM_PACKETS = 2_000
PIPELINED = 50


def register(client: Client, node: str, address: str, name: str, status: str = "passing", **fields: object) -> None:
    """Registers an instance with one check through the catalog."""
    instance = {"Service": name, "ID": name, "Port": 80, **fields}
    check = {"CheckID": instance["ID"], "Name": "state", "ServiceID": instance["ID"], "Status": status}
    client.put("catalog/register", {"Node": node, "Address": address, "Service": instance, "Check": check})


def everywhere(r: Report, system: Nodes, what: str, words: tuple[str, ...], wanted: list[str]) -> None:
    """Checks that every running node comes to give these answers."""
    ports = [system.nodes[index].dns for index in system.processes]
    r.becomes(what, lambda: [dig(port, *words).data() for port in ports], [wanted] * len(ports))


def own_nodes(r: Report, system: Nodes) -> None:
    """Polder's nodes are the service `polder`, and the name servers of the zone."""
    port = system.nodes[0].dns
    wanted = [f"1 1 {node.dns} polder-node-{node.index + 1}.node.dc1.consul." for node in system.nodes]
    everywhere(r, system, "each node's DNS port is an instance", ("dns.polder.service.consul", "SRV"), wanted)
    everywhere(r, system, "every node has their address", ("polder.service.consul",), ["127.0.0.1"])
    servers = dig(port, "consul", "NS").data()
    r.equal("the name servers resolve", {tuple(dig(port, name).data()) for name in servers}, {("127.0.0.1",)})


def health(r: Report, system: Nodes, client: Client) -> None:
    """Answers follow instances that come, warn, fail and go."""
    weights = {"Passing": 7, "Warning": 2}
    register(client, "a", "192.0.2.1", "web", Tags=["blue"], Weights=weights)
    register(client, "b", "192.0.2.2", "web", "warning", Weights=weights)
    register(client, "c", "192.0.2.3", "web", "critical")
    register(client, "d", "192.0.2.4", "web", Address="2001:db8::4", Port=81)
    everywhere(r, system, "AAAA has the IPv6 instance", (WEB, "AAAA"), ["2001:db8::4"])
    for transport in ("+notcp", "+tcp"):
        everywhere(
            r, system, f"A omits the critical instance ({transport})", (WEB, transport), ["192.0.2.1", "192.0.2.2"]
        )
    hexadecimal = "20010db8000000000000000000000004.addr.dc1.consul."
    wanted = [f"1 1 81 {hexadecimal}", "1 2 80 b.node.dc1.consul.", "1 7 80 a.node.dc1.consul."]
    everywhere(r, system, "SRV has the weight for each status", (WEB, "SRV"), wanted)
    port = system.nodes[0].dns
    reply = dig(port, f"BLUE.{WEB}")
    r.equal("a tag selects, with the configured TTL", reply.answer, [f"BLUE.{WEB}. 5 A 192.0.2.1"])
    r.equal("answers are authoritative, and offer no recursion", reply.flags, {"qr", "aa", "rd"})
    r.equal("other zones are refused", dig(port, "www.example").status, "REFUSED")

    register(client, "a", "192.0.2.1", "web", "critical", Tags=["blue"])
    everywhere(r, system, "a failed instance leaves", (WEB,), ["192.0.2.2"])
    r.equal("a tag without a healthy instance", dig(port, f"blue.{WEB}").negative(), "NXDOMAIN")
    client.put(
        "catalog/register", {"Node": "b", "Address": "192.0.2.2", "Check": {"Name": "disk", "Status": "critical"}}
    )
    everywhere(r, system, "a failed node takes its instances along", (WEB,), [])
    r.equal("a service with only IPv6 has no A records", dig(port, WEB).negative(), "NODATA")
    register(client, "c", "192.0.2.3", "web")
    everywhere(r, system, "a recovered instance returns", (WEB,), ["192.0.2.3"])
    register(client, "c", "192.0.2.33", "other")
    everywhere(r, system, "an instance follows its node's address", (WEB,), ["192.0.2.33"])
    client.put("catalog/deregister", {"Node": "d"})
    everywhere(r, system, "a deregistered instance leaves", (WEB, "AAAA"), [])


def namespaces(r: Report, system: Nodes, client: Client) -> None:
    """A label selects the namespace."""
    body = {"Node": "a", "Address": "198.51.100.1", "Service": {"Service": "web", "Port": 80}}
    client.put("catalog/register", body, ns="staging")
    for scope in ("staging.ns", "staging.dc1", "staging.ns.dc1.dc"):
        everywhere(r, system, f"the scope {scope}", (f"web.service.{scope}.consul",), ["198.51.100.1"])
    port = system.nodes[0].dns
    target = dig(port, "web.service.staging.ns.consul", "SRV").data()[0].split()[-1]
    r.equal("its SRV target resolves to its own node", dig(port, target).data(), ["198.51.100.1"])
    r.equal("an unknown namespace", dig(port, "web.service.coordination.ns.consul").negative(), "NXDOMAIN")


def sizes(r: Report, system: Nodes, client: Client) -> None:
    """A response that does not fit has whole records and TC, and TCP has all."""
    addresses = [f"203.0.113.{number}" for number in range(MANY_COUNT)]
    for address in addresses:
        register(client, "many", "192.0.2.9", "many", ID=address, Address=address)
    everywhere(r, system, "dig retries over TCP and gets all", (MANY, "+noedns"), sorted(addresses))
    port = system.nodes[0].dns

    def shape(reply: Reply) -> tuple[int, int, bool]:
        return len(reply.answer), len(reply.additional), "tc" in reply.flags

    cases = {
        ("A", "+noedns"): (29, 0, True),
        ("A", "+bufsize=1232"): (40, 0, False),
        ("SRV", "+noedns"): (7, 7, True),
        ("SRV", "+bufsize=1232"): (19, 19, True),
        ("SRV", "+bufsize=8192"): (40, 40, False),
        ("SRV", "+tcp"): (40, 40, False),
    }
    for words, wanted in cases.items():
        r.equal(f"answers, additionals and TC for {' '.join(words)}", shape(dig(port, MANY, "+ignore", *words)), wanted)
    r.check("answers are shuffled", dig(port, MANY).answer != dig(port, MANY).answer)
    r.equal("a later version of EDNS", dig(port, MANY, "+edns=1", "+noednsnegotiation").status, "BADVERS")


def random_packets() -> Iterator[bytes]:
    """Valid questions with some bytes changed, cut or extended."""
    rng = random.Random(1)
    for _ in range(RANDOM_PACKETS):
        packet = bytearray(wire.query(0, WEB) + rng.randbytes(rng.choice([0, 0, 30])))
        for _ in range(rng.randrange(1, 4)):
            packet[rng.randrange(2, len(packet))] = rng.randrange(256)
        yield bytes(packet[: rng.choice([len(packet), rng.randrange(len(packet))])])


def malformed(r: Report, system: Nodes) -> None:
    """Bad packets get an error or nothing, and the next question is answered."""
    port, good, bad = system.nodes[0].dns, wire.query(1, WEB), wire.query(2, WEB)
    errors = {
        "a cut question": (bad[:-3], FORMERR),
        "a pointer to itself": (bad[:12] + b"\xc0\x0c" + bad[-4:], FORMERR),
        "65,535 questions": (bad[:4] + b"\xff\xff" + bad[6:], FORMERR),
        "a name of 300 bytes": (wire.query(2, ".".join(["a" * 59] * 5)), FORMERR),
        "a datagram of 60 kB": (bad + bytes(60_000), FORMERR),
        "an update": (bad[:2] + b"\x28" + bad[3:], NOTIMP),
    }
    ignored = [b"", bad[:11], bad[:2] + b"\x80" + bad[3:]]
    with wire.connect(port, socket.SOCK_DGRAM) as udp:
        for what, (packet, code) in errors.items():
            udp.send(packet)
            r.equal(what, wire.header(udp.recv(65_535)), (2, code, 0))
        for packet in [*ignored, good]:
            udp.send(packet)
        r.equal("short packets and responses get no response", wire.header(udp.recv(65_535)), (1, 0, 1))
        answered = 0
        for packet in random_packets():
            udp.send(packet)
            udp.send(good)
            while (head := wire.header(udp.recv(65_535)))[0] != 1:
                pass
            answered += head == (1, 0, 1)
        r.equal("a question is answered after each random packet", answered, RANDOM_PACKETS)


def connections(r: Report, system: Nodes, stalled: socket.socket) -> None:
    """Pipelining, and clients that misbehave."""
    port = system.nodes[0].dns
    with wire.connect(port, socket.SOCK_STREAM) as tcp:
        tcp.sendall(b"".join(wire.framed(wire.query(number, WEB)) for number in range(PIPELINED)))
        heads = [wire.header(wire.read_framed(tcp)) for _ in range(PIPELINED)]
        r.equal("pipelined questions are all answered", heads, [(number, 0, 1) for number in range(PIPELINED)])
    for what, data in {"HTTP": b"GET / HTTP/1.1\r\n\r\n", "an empty packet": wire.framed(b"")}.items():
        with wire.connect(port, socket.SOCK_STREAM) as tcp:
            tcp.sendall(data)
            r.equal(f"{what} closes the connection", wire.read_framed(tcp), None)
    r.equal("a connection that stalls within a packet is closed", wire.read_framed(stalled), None)


def metrics(r: Report, system: Nodes) -> None:
    """Questions are counted by record type, and refusals as errors."""

    def total(family: str, command: str) -> float:
        page = system.get(2, "/metrics")[1].decode()
        found = re.findall(rf"^{family}\{{(.*)\}} (\S+)$", page, re.MULTILINE)
        return sum(float(n) for labels, n in found if 'protocol="dns"' in labels and f'command="{command}"' in labels)

    families = ("polder_request_duration_seconds_count", "polder_request_errors_total")
    before = [total(family, "SRV") for family in families]
    for name in (WEB, "none.service.consul", "www.example"):
        dig(system.nodes[2].dns, name, "SRV")
    counted = [total(family, "SRV") - earlier for family, earlier in zip(families, before, strict=True)]
    r.equal("three questions and one error are counted", counted, [3, 1])


def without_majority(r: Report, system: Nodes, client: Client) -> None:
    """The last node answers from its replica, also after it was restarted."""
    port, wanted = system.nodes[0].dns, ["192.0.2.33"]
    system.kill_nodes([1, 2])
    r.becomes("the last node has no leader", client.leader, None)
    for transport in ("+notcp", "+tcp"):
        r.equal(f"it still answers ({transport})", dig(port, WEB, transport).data(), wanted)
    r.equal("it still denies unknown names", dig(port, "none.service.consul").negative(), "NXDOMAIN")

    def first_answer() -> Reply | None:
        try:
            reply = dig(port, WEB)
        except NoReply:
            return None
        return None if reply.status == "SERVFAIL" else reply

    for how, end in (("a restart", system.stop_node), ("kill -9", system.kill_node)):
        end(0)
        system.start_node(0)
        r.equal(f"its first answer after {how} is right", proc.wait_for("an answer", first_answer).data(), wanted)
    for index in (1, 2):
        system.start_node(index)
    system.wait_ready()
    register(client, "e", "192.0.2.5", "web")
    everywhere(r, system, "with a majority, changes arrive again", (WEB,), [*wanted, "192.0.2.5"])


def body(r: Report) -> None:
    """The part."""
    with (
        Nodes(SETTINGS, discovery=True).start() as system,
        wire.connect(system.nodes[0].dns, socket.SOCK_STREAM) as stalled,
    ):
        # Its timeout runs beside the other cases.
        stalled.sendall(b"\x00\x40half")
        client = Client(system.nodes[0].consul)
        r.run("own nodes", own_nodes, r, system)
        r.run("health", health, r, system, client)
        r.run("namespaces", namespaces, r, system, client)
        r.run("sizes", sizes, r, system, client)
        r.run("malformed packets", malformed, r, system)
        r.run("metrics", metrics, r, system)
        r.run("connections", connections, r, system, stalled)
        r.run("without a majority", without_majority, r, system, client)


if __name__ == "__main__":
    report.main("dns", body)
