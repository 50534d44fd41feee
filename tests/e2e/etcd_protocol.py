"""What real clients send to etcd over HTTP/2, JSON and WebSockets.

Each probe returns what it observed. It runs against Polder and a real etcd 3.4, unless the behaviour is newer: then the
expected value is written out, as etcd 3.7's source has it.
"""

import json
import os
import signal
import urllib.error
import urllib.request
from contextlib import closing, contextmanager

import grpc
import websocket

from .etcd import Etcd, ask, b64, leader_of
from .etcd_bad_input import refusal, stream
from .harness import cluster, proc
from .harness import etcd_wire as wire
from .harness.gateway import GATEWAY, STORAGE, WithGateway
from .harness.report import main

SETTINGS = {
    "etcd.max_txn_ops": 200,
    "etcd.max_request_bytes": "3MiB",
    "etcd.watch_progress_notify_interval": "200ms",
}
FLAGS = ["--max-txn-ops=200", f"--max-request-bytes={3 << 20}", "--experimental-watch-progress-notify-interval=200ms"]
KEY = {1: b"key"}
HEALTH = "/grpc.health.v1.Health/"
NO_LEADER = ("UNAVAILABLE", "etcdserver: no leader")
HAS_LEADER = [("hasleader", "true")]


class Server:
    """One node of Polder, or an etcd."""

    def __init__(self, port, pid):
        self.port, self.pid = port, pid
        self.address = f"127.0.0.1:{port}"
        self.url = f"http://{self.address}"

    def get(self, path):
        """The status and body of a GET."""
        try:
            with urllib.request.urlopen(self.url + path, timeout=wire.SECONDS) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def socket(self, path, **options):
        """A WebSocket to a JSON route."""
        return closing(websocket.create_connection(f"ws://{self.address}/v3/{path}", wire.SECONDS, **options))


@contextmanager
def paused(*servers):
    """SIGSTOP, and SIGCONT at the end."""
    for server in servers:
        os.kill(server.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for server in servers:
            os.kill(server.pid, signal.SIGCONT)


def without_headers(answer):
    """A JSON answer without what identifies the member and the revision."""
    if isinstance(answer, dict):
        skipped = ("header", "create_revision", "mod_revision")
        return {name: without_headers(value) for name, value in answer.items() if name not in skipped}
    return [without_headers(item) for item in answer] if isinstance(answer, list) else answer


def authorities(server):
    """Several calls on one connection, with metadata that pushes the authority out of HPACK's table."""
    names = [
        f"#initially=[{server.address}]",
        server.url,
        f"{server.address};{server.address}",
        "a b/\u00e9",
        "x" * 300,
    ]
    targets = [(server.address, {"default_authority": name}) for name in names]
    found = []
    for target, options in [*targets, (f"ipv4:///{server.address},{server.address}", {})]:
        with wire.channel(target, **options) as channel:
            for size in (1, 1, 3000, 20_000, 1):
                metadata = [("filler", "v" * size)]
                found.append(bool(wire.call(channel, wire.RANGE, KEY, metadata=metadata)[1]))
    return found


def metadata(server):
    """Much metadata, in one value and in many."""
    cases = [[("trace", "x" * size)] for size in (20_000, 2_000_000)] + [[(f"name-{n}", "x" * 20) for n in range(1000)]]
    with wire.channel(server.address) as channel:
        return [bool(wire.call(channel, wire.RANGE, KEY, metadata=case)[1]) for case in cases]


def cancellations(server):
    """Calls that are given up during a pause, and empty frames, leave a watch on the same connection alone."""
    with closing(wire.RawConnection(server.port)) as connection:
        watch = connection.begin(wire.WATCH, {1: {1: b"watched"}}, end=False)
        created = connection.answer(watch)[3]
        with paused(server):
            for _ in range(1000):
                connection.h2.reset_stream(connection.begin(wire.RANGE, KEY), error_code=8)
                connection.h2.send_data(watch, b"")
            connection.flush()
        put = connection.answer(connection.begin(wire.PUT, {1: b"watched"}))
        return created, bool(put[1]), len(connection.answer(watch)[11])


def health(server):
    """gRPC's health service."""
    with wire.channel(server.address) as channel:
        found = [wire.call(channel, HEALTH + "Check", {})]
        found.append(wire.outcome(lambda: wire.call(channel, HEALTH + "Check", {1: b"other"})))
        for name in (b"", b"other"):
            watcher = wire.stream(channel, HEALTH + "Watch", [{1: name}])
            found.append(wire.decode(next(watcher)))
            watcher.cancel()
    return found


def loose_json(server):
    """Nulls, and base64 with line breaks."""
    put = {"key": "bG9v\nc2U=\n", "value": "dmFs\r\ndWU=", "lease": None, "prev_kv": None}
    read = {"key": b64("loose"), "range_end": None, "limit": None, "keys_only": None}
    requests = [("put", put), ("range", read), ("txn", {"compare": None, "success": [{"request_range": read}]})]
    answers = [ask(server.url, f"/v3/kv/{path}", body) for path, body in requests]
    return answers[1]["kvs"][0]["value"], without_headers(answers)


def websockets(server):
    """A watch that goes on sending, a lease's renewals, an election and a unary call."""
    found = []

    def exchange(socket, request):
        socket.send(json.dumps(request))
        found.append(without_headers(json.loads(socket.recv())))

    with server.socket("watch") as socket:
        for key in ("one", "two"):
            exchange(socket, {"create_request": {"key": b64(key)}})
        ask(server.url, "/v3/kv/put", {"key": b64("two"), "value": b64("2")})
        found.append(without_headers(json.loads(socket.recv())))
        socket.ping()
        exchange(socket, {"cancel_request": {"watch_id": 1}})
    ask(server.url, "/v3/lease/grant", {"ID": 7, "TTL": 600})
    with server.socket("lease/keepalive") as socket:
        for lease in (7, 8, 7):
            exchange(socket, {"ID": lease})
    with server.socket("kv/range") as socket:
        exchange(socket, {"key": b64("two")})
    return found


def observer(server):
    """A stream with one request, over a WebSocket."""
    ask(server.url, "/v3/election/campaign", {"name": b64("e"), "lease": 7, "value": b64("me")})
    with server.socket("election/observe") as socket:
        socket.send(json.dumps({"name": b64("e")}))
        return json.loads(socket.recv())["result"]["kv"]["value"]


def settings(server):
    """Limits above the defaults, and progress notifications."""
    puts = lambda count: {"success": [{"request_put": {"key": b64(f"op{n}")}} for n in range(count)]}
    found = [refusal(server.url, "kv/txn", puts(count)) for count in (129, 200, 201)]
    reads = {"success": [{"request_range": {"key": b64("a"), "serializable": True}}] * 201}
    found.append(refusal(server.url, "kv/txn", reads))
    with wire.channel(server.address) as channel:
        for size in (3_000_000, 3_300_000, 3_700_000):
            found.append(wire.outcome(lambda size=size: wire.call(channel, wire.PUT, {1: b"big", 2: bytes(size)})))
    with stream(server.url, "watch", {"create_request": {"key": b64("idle"), "progress_notify": True}}) as watcher:
        return [*found, *(without_headers(next(watcher)) for _ in range(3))]


def tokens(server):
    """The ways to show a token over HTTP."""
    root, read = {"name": "root", "password": "secret"}, {"key": b64("a")}
    for path, body in (("user/add", root), ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
        ask(server.url, f"/v3/auth/{path}", body)
    token = ask(server.url, "/v3/auth/authenticate", root)["token"]
    shown = [{"Grpc-Metadata-Token": token}, {"Grpc-Metadata-Authorization": token}, {"Grpc-Metadata-Token": "wrong"}]
    found = [refusal(server.url, "kv/range", read, headers) for headers in shown]
    refusal(server.url, "auth/disable", {}, {"Authorization": token})
    return found


def socket_token(server):
    """A browser shows its token as a subprotocol."""
    root, found = {"name": "root", "password": "secret"}, []
    ask(server.url, "/v3/auth/enable", {})
    token = ask(server.url, "/v3/auth/authenticate", root)["token"]
    for options in ({"subprotocols": ["Bearer", token]}, {}):
        with server.socket("watch", **options) as socket:
            socket.send(json.dumps({"create_request": {"key": b64("a")}}))
            found.append(json.loads(socket.recv())["result"].get("canceled", False))
    refusal(server.url, "auth/disable", {}, {"Authorization": token})
    return found


def gzip(server):
    """Compressed requests, unary and streamed."""
    value, compressed = b"text " * 100_000, {"compression": grpc.Compression.Gzip}
    with wire.channel(server.address) as channel:
        watcher = wire.stream(channel, wire.WATCH, [{1: {1: b"z" * 2000}}], **compressed)
        next(watcher)
        wire.call(channel, wire.PUT, {1: b"z" * 2000, 2: value}, **compressed)
        event = wire.decode(wire.decode(next(watcher))[11][0])
        watcher.cancel()
        return wire.decode(event[2][0])[5] == [value]


CHECKS = {
    "/readyz": (200, "ok\n"),
    "/readyz/linearizable_read": (200, "ok\n"),
    "/readyz/serializable_read": (200, "ok\n"),
    "/readyz/data_corruption?verbose": (200, "[+]data_corruption ok\nok\n"),
    "/readyz?verbose&exclude=data_corruption&exclude=serializable_read&exclude=non_learner": (
        200,
        "[+]linearizable_read ok\nok\n",
    ),
    "/readyz/other": (404, "404 page not found\n"),
    "/livez?verbose": (200, "[+]serializable_read ok\nok\n"),
    "/livez/serializable_read": (200, "ok\n"),
    "/livez/linearizable_read": (404, "404 page not found\n"),
}
# Probes of what etcd 3.4 lacks, with the answers of later releases.
NEWER = [
    (gzip, True),
    (observer, b64("me")),
    (socket_token, [False, True]),
]


def without_leader(report, node, gateway, others):
    """`hasleader` refuses or ends every method, and serializable reads go on."""
    serializable = {"key": b64("two"), "serializable": True}
    proc.wait_for("the node to have the key", lambda: "kvs" in ask(node.url, "/v3/kv/range", serializable))
    create, header = {"create_request": {"key": b64("a")}}, {"Grpc-Metadata-hasleader": "true"}
    with (
        wire.channel(node.address) as channel,
        wire.channel(gateway.address) as far,
        stream(node.url, "watch", create, header) as watcher,
        node.socket("lease/keepalive", header=header) as renewals,
    ):
        streams = {
            "Observe": wire.stream(channel, "/v3electionpb.Election/Observe", [{1: b"e"}], metadata=HAS_LEADER),
            "Health.Watch": wire.stream(channel, HEALTH + "Watch", [{}], metadata=HAS_LEADER),
            "Watch on a gateway": wire.stream(far, wire.WATCH, [{1: KEY}], metadata=HAS_LEADER),
        }
        for answers in (watcher, *streams.values()):
            next(answers)
        renewals.send('{"ID":7}')
        renewals.recv()
        with paused(*others):
            errors = {"a JSON watch": next(watcher), "an idle LeaseKeepAlive": json.loads(renewals.recv())}
            for name, line in errors.items():
                report.equal(f"hasleader ends {name}", line["error"]["message"], NO_LEADER[1])
            for name, answers in streams.items():
                report.equal(f"hasleader ends {name}", wire.outcome(lambda a=answers: next(a)), NO_LEADER)
            cut_off(report, node, channel, serializable)
            report.equal("a gateway stays alive", gateway.get("/livez"), (200, "ok\n"))


def cut_off(report, node, channel, serializable):
    """Calls to a node that knows that it has no leader."""
    calls = {wire.RANGE: KEY | {7: 1}, "/etcdserverpb.Cluster/MemberList": {}, "/etcdserverpb.Maintenance/Status": {}}
    for method, request in calls.items():
        ask_with = lambda metadata, m=method, r=request: wire.outcome(
            lambda: wire.call(channel, m, r, metadata=metadata)
        )
        report.equal(
            f"{method} with and without hasleader", [ask_with(HAS_LEADER), ask_with([])], [NO_LEADER, ("OK", None)]
        )
    txn = {"compare": [{"key": b64("two"), "target": "VALUE", "value": b64("2")}]}
    answer = ask(node.url, "/v3/kv/txn", txn | {"success": [{"request_range": serializable}]})
    report.equal("a serializable transaction", answer["responses"][0]["response_range"]["kvs"][0]["value"], b64("2"))
    mixed = txn | {"success": [{"request_range": serializable}], "failure": [{"request_range": {"key": b64("two")}}]}
    report.equal("one with a linearizable range is refused", refusal(node.url, "kv/txn", mixed)[:2], (503, 14))
    members = refusal(node.url, "cluster/member/list", {"linearizable": True})
    report.equal("so is a linearizable member list", members[:2], (503, 14))
    with stream(node.url, "kv/range/stream", serializable) as parts:
        report.equal("a serializable RangeStream", next(parts)["result"]["range_response"]["count"], "1")
    failed = (503, "[-]linearizable_read failed: etcdserver: no leader\n\n")
    report.equal("/readyz/linearizable_read fails", node.get("/readyz/linearizable_read"), failed)
    for path in ("/readyz?exclude=linearizable_read", "/livez"):
        report.equal(f"{path} succeeds", node.get(path), (200, "ok\n"))


def run(report):
    """The part."""
    if cluster.against_redis():
        return report.skip("etcd-protocol", "there is no etcd in Redis")
    with WithGateway(SETTINGS).start() as system, Etcd(flags=FLAGS) as etcd:
        system.settle()
        servers = [Server(node.etcd, system.processes[node.index].pid) for node in system.nodes]
        follower = servers[STORAGE[leader_of(servers[0].url) - 2]]
        reference = Server(int(etcd.endpoint.rsplit(":", 1)[1]), etcd.process.pid)
        compare = lambda probe, expected: report.equal(probe.__name__, probe(follower), expected())
        for probe in (authorities, metadata, cancellations, health, loose_json, websockets, settings, tokens):
            report.run(probe.__name__, compare, probe, lambda probe=probe: probe(reference))
        for probe, expected in NEWER:
            report.run(probe.__name__, compare, probe, lambda expected=expected: expected)
        for path, expected in CHECKS.items():
            report.equal(path, follower.get(path), expected)
        others = [servers[index] for index in STORAGE if servers[index] is not follower]
        return report.run("without a leader", without_leader, report, follower, servers[GATEWAY], others)


if __name__ == "__main__":
    main("etcd-protocol", run)
