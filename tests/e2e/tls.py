"""TLS on every port of three nodes and a gateway: real clients, what is refused, and certificates that lose their validity."""

import base64
import json
import os
import socket
import ssl
import subprocess
import time
from contextlib import ExitStack

import redis
from redis.sentinel import Sentinel

from .harness import openssl, proc
from .harness.gateway import EVERY, GATEWAY, own_ports
from .harness.report import main
from .harness.resp import Connection, encode
from .harness.secure import SecureNodes, client_context

# This allows 100 handshakes at a time. The peer port serves 256 connections.
SETTINGS = {"limits.max_clients": 400, "auth.required": "true"}
STALLED_PER_PORT = 270
REFUSAL = "TLS: a connection was refused"


class System(SecureNodes):
    """The fourth node is a gateway. Nodes announce a name, and two namespaces have ports of their own."""

    def __init__(self):
        super().__init__(SETTINGS, later=1)
        self.count = len(EVERY)
        for node in self.nodes:
            node.host = "localhost"
        first = self.nodes[0]
        self.ports = {"redis": first.redis, "cluster": first.cluster, "etcd": first.etcd, "http": first.http}
        self.ports |= {"peer": first.peer, "own redis": own_ports(), "own etcd": own_ports()}

    def options(self, index):
        join = f"join.address=localhost:{self.nodes[0].peer}"
        return ["--set", "role=gateway", "--set", join] if index == GATEWAY else []

    def metric(self, name, index=0):
        lines = self.get(index, "/metrics")[1].decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(name))

    def refusals(self, reason):
        return self.metric(f'polder_tls_refusals_total{{reason="{reason}"}}')

    def logs(self, *parts, index=0):
        """The number of a node's log lines that have all of these parts."""
        return sum(all(part in line for part in parts) for line in self.log(index).splitlines())

    def await_log(self, *parts, index=0):
        """Waits for such a line. A client can see a refusal before the node has logged it."""
        return proc.wait_for(f"a log line with {parts}", lambda: self.logs(*parts, index=index))

    def publish_revocations(self):
        for index in EVERY:
            self.install(index, "crl.pem", self.authority.crl)


def handshake(port, context, name="localhost"):
    """What a server says to a TLS client that sends nothing: the name of its alert, or `accepted`."""
    try:
        plain = socket.create_connection(("127.0.0.1", port), proc.DEADLINE_SECONDS)
        with context.wrap_socket(plain, server_hostname=name) as secure:
            # With TLS 1.3 a refusal arrives after the client's handshake has ended.
            socket.socket.shutdown(secure, socket.SHUT_WR)
            return secure.recv(1) or "accepted"
    except ssl.SSLError as error:
        return error.reason


def every_port(report, system):
    for layout, port in (("single", "own redis"), ("coordination", "own etcd")):
        words = ["create", layout[:5], "--layout", layout, "--port", str(system.ports[port])]
        code, said = system.admin(0, "namespace", *words)
        report.check(f"the CLI creates a namespace with {port} port", code == 0, said)
        proc.wait_for("the port", lambda port=port: proc.listening_inodes(system.ports[port]))
    for index in (0, GATEWAY):
        node = system.nodes[index]
        words = ["redis-cli", "-h", "localhost", "-p", str(node.redis), "--tls", *system.flags(), "SET", "k", "v"]
        report.equal(f"node {index + 1}: redis-cli", subprocess.check_output(words, text=True), "OK\n")
        report.equal(f"node {index + 1}: etcdctl", system.etcdctl(index, "put k v"), "OK")
        code, body = system.request(index, "POST", "/v3/kv/range", '{"key": "aw=="}', port=node.etcd)
        report.equal(f"node {index + 1}: etcd's JSON", (code, json.loads(body).get("count")), (200, "1"))
    with system.connect(0, port=system.ports["own redis"]) as connection:
        report.equal("a namespace's Redis port", connection.call("EXISTS", "k"), 0)
    report.equal("a namespace's etcd port", system.etcdctl(0, "get k", port=system.ports["own etcd"]), "")
    offers = [("etcd", ["h2"], "h2"), ("etcd", ["http/1.1"], "http/1.1"), ("http", ["h2", "http/1.1"], "http/1.1")]
    for port, offered, chosen in [*offers, ("redis", ["h2"], None)]:
        context = system.context()
        context.set_alpn_protocols(offered)
        with Connection(system.ports[port], "localhost", tls=context) as connection:
            report.equal(f"{port}: ALPN of {offered}", connection.sock.selected_alpn_protocol(), chosen)
    context = system.context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with Connection(system.ports["redis"], "localhost", tls=context) as connection:
        report.equal("TLS 1.2", (connection.sock.version(), connection.call("GET", "k")), ("TLSv1.2", b"v"))
    tls = system.status(0)["tls"]
    shown = (tls["clients"], tls["peers"], sorted(tls["certificate"]["hosts"]), tls["warnings"])
    report.equal("the status", shown, ("require", "require", ["127.0.0.1", "localhost"], []))
    expiry = system.metric('polder_tls_expiry_timestamp_seconds{certificate="node"}')
    report.check("the expiry", expiry == tls["certificate"]["expires"] > time.time(), expiry)


def announced_names(report, system):
    cert, key = system.authority.client("root")
    options = {"ssl": True, "ssl_ca_certs": system.trusted, "ssl_certfile": cert, "ssl_keyfile": key}
    options |= {"ssl_check_hostname": True}
    with redis.RedisCluster("localhost", system.nodes[0].cluster, **options) as cluster:
        report.check("redis-py as a cluster client", all(cluster.set(f"k{n}", n) for n in range(30)))
    sentinel = Sentinel([("localhost", system.nodes[1].redis)], sentinel_kwargs=options, **options)
    report.equal("Sentinel's answer", sentinel.discover_master("default")[0], "localhost")
    report.equal("redis-py through Sentinel", sentinel.master_for("default").get("k"), b"v")
    with system.connect(GATEWAY, port=system.nodes[GATEWAY].cluster) as connection:
        report.equal("CLUSTER SLOTS", {row[2][0] for row in connection.call("CLUSTER", "SLOTS")}, {b"localhost"})
        replies = connection.pipeline([("SET", f"k{n}", n) for n in range(30)])
        hosts = {reply.text.split()[2].split(":")[0] for reply in replies if reply != "OK"}
        report.equal("MOVED", hosts, {"localhost"})
        connection.call("HELLO", 3)
        node = connection.call("CLUSTER", "SHARDS")[0][b"nodes"][0]
        report.equal("CLUSTER SHARDS", (node[b"endpoint"], node[b"tls-port"]), (b"localhost", node[b"port"]))
    members = json.loads(system.etcdctl(0, "member list -w json"))["members"]
    urls = {url for member in members for url in member["clientURLs"]}
    report.equal("etcd's member list", urls, {f"https://localhost:{node.etcd}" for node in system.nodes})


def large_values(report, system):
    """Through the gateway, so that peer links carry them too. The replies fill the socket before they are read."""
    values = [os.urandom(size) for size in (1, 16_383, 16_384, 16_385, 70_000, 3_000_000)]
    with system.connect(GATEWAY) as connection:
        connection.pipeline([("SET", f"large{n}", value) for n, value in enumerate(values)])
        connection.send(b"".join(encode("GET", f"large{n}") for n in range(len(values))) * 4)
        time.sleep(0.5)
        report.check("large values arrive intact", [connection.read() for _ in values * 4] == values * 4)
    value, port = base64.b64encode(os.urandom(1_000_000)).decode(), system.nodes[GATEWAY].etcd
    system.request(GATEWAY, "POST", "/v3/kv/put", json.dumps({"key": "Ymln", "value": value}), port=port)
    got = json.loads(system.etcdctl(GATEWAY, "get big -w json"))["kvs"][0]["value"]
    report.check("also over HTTP/1 and gRPC", got == value)


def bad_certificates(report, system):
    authority, folder = system.authority, system.data
    issuer = (authority.ca, authority.folder / "ca.key")
    revoked = authority.node()
    authority.revoke(revoked)
    system.publish_revocations()
    proc.wait_for("the revocation list", lambda: system.status(0)["tls"]["revoked"] == 1)
    foreign = openssl.issue(folder, "foreign", "node", openssl.self_signed(folder, "other", "other"), openssl.NODE)
    cases = [
        (openssl.issue(folder, "old", "node", issuer, openssl.NODE, days=-1), "CERTIFICATE_EXPIRED", "expired"),
        (revoked, "CERTIFICATE_REVOKED", "is revoked"),
        (openssl.self_signed(folder, "self", "node"), "CERTIFICATE_UNKNOWN", "is self-signed"),
        (foreign, "UNKNOWN_CA", "is not signed by a trusted CA"),
    ]
    for pair, alert, cause in cases:
        answers = {name: handshake(port, client_context(authority.ca, pair)) for name, port in system.ports.items()}
        report.check(f"every port refuses: {cause}", all(a.endswith(alert) for a in answers.values()), answers)
        logged = [system.await_log(REFUSAL, cause, f'"{port}"') for port in ("redis", "etcd", "http", "peer")]
        report.check("and logs it", all(logged), logged)
    peer = system.ports["peer"]
    report.equal("the peer port takes a node", handshake(peer, client_context(issuer[0], authority.node())), "accepted")
    impostors = [
        (None, "no certificate was presented"),
        (authority.client("root"), "none of its names is in tls.peer_names"),
        (openssl.issue(folder, "web", "web", issuer, openssl.NODE), "web"),
        (openssl.issue(folder, "user", "node", issuer, openssl.CLIENT), "lacks serverAuth or clientAuth"),
    ]
    for pair, cause in impostors:
        answer = handshake(peer, client_context(authority.ca, pair))
        report.check(f"but nobody else: {cause}", "ALERT" in answer and system.await_log(REFUSAL, cause), answer)
    answer = handshake(system.ports["redis"], system.context(), "elsewhere.example")
    report.equal("a client refuses a name that the certificate lacks", answer, "CERTIFICATE_VERIFY_FAILED")


def plain_text(report, system):
    def answer(port, request):
        with socket.create_connection(("127.0.0.1", system.ports[port]), proc.DEADLINE_SECONDS) as connection:
            connection.sendall(request)
            return connection.makefile("rb").read()

    get, preface = b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    cases = [(port, encode("SET", "plain", "text"), b"-ERR ") for port in ("redis", "cluster", "own redis")]
    cases += [(port, get, b"HTTP/1.1 400 ") for port in ("http", "etcd", "own etcd")] + [("etcd", preface, b"\0\0\0\4")]
    for port, request, start in cases:
        got = answer(port, request)
        report.check(f"{port}: plain text is told why", got.startswith(start) and b"requires TLS" in got, got)
    report.equal("peer: plain text gets an alert", answer("peer", b"hello")[:1], b"\x15")
    report.equal("garbage gets an alert", answer("redis", b"\x16\x03\x01\x00\x04\x01\0\0\0")[:1], b"\x15")
    before, lines = system.refusals("plain_text"), system.logs(REFUSAL)
    for _ in range(200):
        answer("redis", b"PING\r\n")
    report.equal("a flood is counted", system.refusals("plain_text") - before, 200)
    report.check("and logged in a few lines", system.logs(REFUSAL, "plain text") and system.logs(REFUSAL) - lines < 10)


def stall(system, port):
    """A connection that has sent the beginning of a handshake."""
    connection = Connection(system.ports[port])
    connection.send(b"\x16\x03\x01\x02")
    return connection


def stalled_handshakes(report, system):
    """Returns connections that are left to time out."""
    with ExitStack() as stalled:
        for port in ("http", "peer"):
            for _ in range(STALLED_PER_PORT):
                stalled.enter_context(stall(system, port))
        with system.connect(0) as connection:
            report.equal("Redis is served beside stalled handshakes", connection.call("PING"), "PONG")
        report.equal("so is HTTP", system.get(0, "/livez", proc.DEADLINE_SECONDS)[0], 200)
        context = client_context(system.trusted, system.authority.node())
        report.equal("so are peers", handshake(system.ports["peer"], context), "accepted")
        report.check(
            "because the oldest gave way", system.await_log("too many handshakes") and system.refusals("overload")
        )
    return [stall(system, port) for port in system.ports] + [Connection(port) for port in system.ports.values()]


def open_connections(report, system):
    """Clients of a gateway whose certificates are revoked or expire."""
    authority = system.authority
    with ExitStack() as stack:

        def clients(pair):
            context = client_context(authority.ca, pair)
            idle, blocked, unread = (
                Connection(system.nodes[GATEWAY].redis, "localhost", tls=context) for _ in range(3)
            )
            # More than the node reads ahead of a blocked command.
            unread.send(encode("BLPOP", "nothing", 0) + encode("PING") * 6000)
            blocked.send(encode("BLPOP", "nothing", 0))
            watch = Connection(system.nodes[GATEWAY].etcd, "localhost", tls=context)
            body = b'{"create_request": {"key": "aw=="}}'
            watch.send(
                b"POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
            )
            assert idle.call("PING") == "PONG" and watch.sock.recv(12) == b"HTTP/1.1 200"
            return [stack.enter_context(connection) for connection in (idle, blocked, unread, watch)]

        pair, other = authority.new_client("root"), stack.enter_context(system.connect(GATEWAY))
        revoked, expiring = clients(pair), clients(authority.new_client("root", "5s"))
        authority.revoke(pair)
        began = time.monotonic()
        system.publish_revocations()
        report.check("a revocation ends connections and watches", all(c.closed_by_peer() for c in revoked))
        report.within("that", time.monotonic() - began, 3)
        report.check("so does an expiry", all(connection.closed_by_peer() for connection in expiring))
        report.check("which is logged", system.await_log("open connections were ended", "is revoked", index=GATEWAY))
        report.equal("other clients go on", other.call("PING"), "PONG")


def bad_node(report, system):
    """The third node's certificate is revoked, then replaced by one for another host, then by a good one."""

    def link_error():
        return next(node["link_error"] for node in system.status(0)["nodes"] if node["id"] == 3) or ""

    def is_alive():
        return next(node["alive"] for node in system.status(0)["nodes"] if node["id"] == 3)

    system.authority.revoke([system.folder(2) / "node.crt"])
    for index in (0, 1, GATEWAY):
        system.install(index, "crl.pem", system.authority.crl)
    report.becomes("a revoked node loses its links", lambda: ("is revoked" in link_error(), is_alive()), (True, False))
    system.install_pair(2, system.authority.node(["elsewhere.example"]))
    wrong_name = "is not for localhost, but for elsewhere.example"
    report.becomes("a node is not dialled under a wrong name", lambda: wrong_name in link_error(), True)
    report.becomes("and says so itself", lambda: system.logs("this node announces localhost", index=2) > 0, True)
    system.install_pair(2, system.authority.node())
    report.becomes("with a good certificate it is back", lambda: (link_error(), is_alive()), ("", True))


def body(report):
    with System().start() as system:
        for case in (every_port, announced_names, large_values, bad_certificates, plain_text):
            report.run(case.__name__, case, report, system)
        stalled = stalled_handshakes(report, system)
        for case in (open_connections, bad_node):
            report.run(case.__name__, case, report, system)
        report.check("stalled and silent handshakes time out", all(c.closed_by_peer() for c in stalled))
        report.check("which is logged", system.await_log(REFUSAL, "timed out"))
        report.equal("no node has ended", system.dead(), {})


if __name__ == "__main__":
    main("tls", body)
