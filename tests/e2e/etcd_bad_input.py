"""What clients of the etcd port should not do: requests that are too large or wrong, connections that fall silent, calls that are given up, answers
that nobody reads. Where etcd has an answer, Polder's is compared with it. After each case every node serves."""

import http.client
import json
import select
import signal
import socket
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from urllib.parse import urlsplit

from .etcd import WAIT_SECONDS, Etcd, ask, b64, leader_of
from .harness import cluster, proc
from .harness.report import main

MIB = 1 << 20
# How long a node waits for the rest of a request, and how much of all such requests it keeps.
PATIENCE_SECONDS = 20
ROOM_MIB = 256
# Keys of a MiB each: more than one reply of a keyspace holds.
LARGE_KEYS = 66
LARGE = {"key": b64("large/"), "range_end": b64("large0")}
KEY = b64("k")
# A lease that no slow machine lets run out while it is renewed several times a second.
TTL_SECONDS = 6
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, SETTINGS = 0, 1, 4


def send(endpoint, path, body, headers=None):
    """A connection on which a request was sent, and nothing read yet."""
    connection = http.client.HTTPConnection(urlsplit(endpoint).netloc, timeout=3 * WAIT_SECONDS)
    text = body if isinstance(body, str) else json.dumps(body, separators=(",", ":"))
    connection.request("POST", f"/v3/{path}", text, headers or {})
    return connection


def refusal(endpoint, path, body, headers=None):
    """The HTTP status of an answer, and the code and the text of its error."""
    with closing(send(endpoint, path, body, headers)) as connection:
        answer = connection.getresponse()
        said = json.loads(answer.read())
        return answer.status, said.get("code"), said.get("message")


@contextmanager
def stream(endpoint, path, body, headers=None):
    """The messages of a stream, as they are asked for."""
    with closing(send(endpoint, path, body, headers)) as connection, connection.getresponse() as answer:
        yield map(json.loads, answer)


def metric(endpoint, name):
    """One without labels."""
    with closing(http.client.HTTPConnection(urlsplit(endpoint).netloc, timeout=WAIT_SECONDS)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


def connected(endpoint, said):
    """A socket on which so much was said, or as much of it as the node took."""
    client = socket.create_connection(("127.0.0.1", urlsplit(endpoint).port), WAIT_SECONDS)
    with suppress(ConnectionError):
        client.sendall(said)
    return client


def half_of_json(length, sent):
    """A request that announces more than it has."""
    return f"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n".encode() + b" " * sent


def half_of_grpc(method):
    """A connection of HTTP/2 with one call, whose message announces more than it has."""
    frame = lambda kind, flags, call, body: len(body).to_bytes(3, "big") + bytes([kind, flags]) + call.to_bytes(4, "big") + body
    fields = {":method": "POST", ":scheme": "http", ":path": method, ":authority": "x", "content-type": "application/grpc"}
    written = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items())
    return PREFACE + frame(SETTINGS, 0, 0, b"") + frame(HEADERS, 4, 1, written.encode()) + frame(DATA, 0, 1, b"\0\0\0\1\0half")


def call_is_ended(client):
    """Reads frames of HTTP/2 until the one that ends a call."""
    with client.makefile("rb") as frames:
        while head := frames.read(9):
            frames.read(int.from_bytes(head[:3], "big"))
            if head[3] == HEADERS and head[4] & 1:
                return True
    return False


def fall_silent(endpoint, stack):
    """Connections that stop in the middle, each with how it is seen that the node has given up on it."""
    is_closed = lambda client: client.recv(1) == b""
    cases = {
        "a connection that says nothing is closed": (b"", is_closed),
        "so is one that stops in the greeting of HTTP/2": (PREFACE[:10], is_closed),
        "half a body of JSON is refused": (half_of_json(100, 50), lambda client: b" 503 " in client.recv(100)),
        "half a message of gRPC ends its call": (half_of_grpc("/etcdserverpb.KV/Put"), call_is_ended),
        "and its stream": (half_of_grpc("/etcdserverpb.Watch/Watch"), call_is_ended),
    }
    return {name: (stack.enter_context(connected(endpoint, said)), seen) for name, (said, seen) in cases.items()}


def given_up_on(report, silent):
    """The node does not wait for them for ever."""
    for name, (client, seen) in silent.items():
        client.settimeout(PATIENCE_SECONDS + WAIT_SECONDS)
        report.check(name, seen(client))


def refusals(report, ours, theirs):
    """Status, code and text are etcd's."""
    for endpoint in (ours, theirs):
        written = [ask(endpoint, "/v3/kv/put", {"key": KEY}) for _ in range(3)]
        ask(endpoint, "/v3/kv/compaction", {"revision": written[-1]["header"]["revision"]})
    puts = lambda count: {"success": [{"request_put": {"key": b64(str(n))}} for n in range(count)]}
    cases = {
        "a put above 1.5 MiB": ("kv/put", {"key": KEY, "value": b64("x" * 1_600_000)}),
        "a put above 2 MiB": ("kv/put", {"key": KEY, "value": b64("x" * 2_500_000)}),
        "a transaction of 129 operations": ("kv/txn", puts(129)),
        "one of 100,000": ("kv/txn", puts(100_000)),
        "no key": ("kv/range", {}),
        "a revision of the future": ("kv/range", {"key": KEY, "revision": 2**63 - 1}),
        "a compacted one": ("kv/range", {"key": KEY, "revision": 1}),
        "a negative one in a transaction": ("kv/txn", {"success": [{"request_range": {"key": KEY, "revision": -5}}]}),
        "compacting the future": ("kv/compaction", {"revision": 2**63 - 1}),
        "compacting again": ("kv/compaction", {"revision": 1}),
        "a put with an unknown lease": ("kv/put", {"key": KEY, "lease": 77}),
        "revoking it": ("lease/revoke", {"ID": 77}),
        "a lease for ever": ("lease/grant", {"TTL": 2**63 - 1}),
    }
    for name, request in cases.items():
        same_refusal(report, name, refusal(ours, *request), refusal(theirs, *request))
    lock = ("lock/lock", {"name": KEY, "lease": 77})
    report.equal("a lock with an unknown lease: etcd's text, and the code of a put", refusal(ours, *lock), (404, 5, refusal(theirs, *lock)[2]))
    # The texts are those of the libraries that read JSON; that for a body which is not read names its bytes, not those of a message.
    wrong = ['{"key":5}', '{"key":"!!"}', '{"lease":"x"}', '{"lease":1.5}', '{"prev_kv":"yes"}', "[]", '{"key":', "[" * 100_000]
    for body in [*wrong, json.dumps({"key": KEY, "value": b64("x" * 9 * MIB)})]:
        same_refusal(report, f"JSON {body[:20]}", refusal(ours, "kv/put", body)[:2], refusal(theirs, "kv/put", body)[:2])


def same_refusal(report, name, ours, theirs):
    """Both refuse, and alike."""
    report.check(f"{name}: refused as by etcd", ours == theirs and theirs[0] != 200, f"{ours}, etcd: {theirs}")


def tokens(report, ours, theirs):
    """Tokens that nobody gave out, while there are users."""
    root, told = {"name": "root", "password": "secret"}, []
    for endpoint in (ours, theirs):
        ask(endpoint, "/v3/auth/user/add", root)
        ask(endpoint, "/v3/auth/user/grant", {"user": "root", "role": "root"})
        ask(endpoint, "/v3/auth/enable", {})
        token = ask(endpoint, "/v3/auth/authenticate", root)["token"]
        shown = {"no token": None, "a token that is none": "nonsense", "a forged one": "AAAA" + token[4:], "a long one": "x" * 4000}
        read = lambda token, e=endpoint: refusal(e, "kv/range", {"key": KEY}, token and {"Authorization": token})
        told.append({name: read(token) for name, token in shown.items()})
        refusal(endpoint, "auth/disable", {}, {"Authorization": token})
    for name in told[0]:
        same_refusal(report, name, told[0][name], told[1][name])


def crowd(report, endpoint):
    """More halves of requests than a node keeps."""
    each_mib, beyond = 3, 5
    with ExitStack() as stack:
        half = half_of_json((each_mib + 1) * MIB, each_mib * MIB)
        clients = [stack.enter_context(connected(endpoint, half)) for _ in range(ROOM_MIB // each_mib + beyond)]
        # Those for which there is room hear nothing until their time is over.
        refused = lambda: len(select.select(clients, [], [], 0)[0])
        count = proc.wait_for("refusals", lambda: refused() >= beyond and refused(), WAIT_SECONDS)
        report.check("halves beyond the node's room are refused", count < len(clients), f"all {count} were answered")
        report.check("others are served meanwhile", ask(endpoint, "/v3/kv/put", {"key": KEY}))
    large = {"key": KEY, "value": b64("x" * MIB)}
    report.becomes("and the room comes back", lambda: refusal(endpoint, "kv/put", large)[0], 200)


def heard(messages, count):
    """The keys of so many events."""
    keys = []
    while len(keys) < count:
        keys += [event["kv"]["key"] for event in next(messages)["result"].get("events", [])]
    return keys


def large_range(report, endpoint):
    """Much data: told to a watcher that reads and to one that does not, and streamed in parts."""
    keys, value, quickly = [b64(f"large/{n:02}") for n in range(LARGE_KEYS)], b64("x" * MIB), []
    with stream(endpoint, "watch", {"create_request": LARGE}) as slow, stream(endpoint, "watch", {"create_request": LARGE}) as quick:
        report.check("two watchers", all(next(watcher)["result"]["created"] for watcher in (slow, quick)))
        for key in keys:
            ask(endpoint, "/v3/kv/put", {"key": key, "value": value})
            quickly += heard(quick, 1)
        report.equal("one hears everything while the other reads nothing", quickly, keys)
        report.equal("the other has fallen behind", metric(endpoint, "etcd_debugging_mvcc_slow_watcher_total"), 1)
        report.equal("and misses nothing", heard(slow, LARGE_KEYS), keys)
    with stream(endpoint, "kv/range/stream", {**LARGE, "limit": -1}) as messages:
        parts = (message["result"]["range_response"]["kvs"] for message in messages)
        found = [(kv["key"], kv["value"] == value) for kv in next(parts)]
        ask(endpoint, "/v3/kv/put", {"key": keys[-1]})
        report.check("comes in parts through RangeStream", len(found) < LARGE_KEYS)
        found += [(kv["key"], kv["value"] == value) for part in parts for kv in part]
    report.equal("all of it, as it was when it began", found, [(key, True) for key in keys])


def lines_left(report, endpoints):
    """Who gives up waiting for a lock or an election leaves its line."""
    for whose, endpoint in endpoints.items():
        for path in ("lock/lock", "election/campaign"):
            line = {"key": b64(f"{path}/"), "range_end": b64(f"{path}0")}
            waiting = lambda e=endpoint, line=line: len(ask(e, "/v3/kv/range", line)["kvs"])
            first, second = ({"name": b64(path), "lease": ask(endpoint, "/v3/lease/grant", {"TTL": 3600})["ID"]} for _ in range(2))
            ask(endpoint, f"/v3/{path}", first)
            with closing(send(endpoint, path, second)):
                proc.wait_for("the second to wait", lambda w=waiting: w() == 2, WAIT_SECONDS)
            report.becomes(f"{whose}: {path} that is given up leaves nothing", waiting, 1)


def streams_left(report, endpoint):
    """Streams that are given up before their first answer, and after it."""

    def begins(path, body):
        with stream(endpoint, path, body) as messages:
            return "result" in next(messages)

    for path, body in (("watch", {"create_request": LARGE}), ("kv/range/stream", LARGE), ("maintenance/snapshot", {})):
        # A node makes two snapshots at once: a third begins only if those before it have ended.
        for _ in range(2):
            send(endpoint, path, body).close()
        for when in ("at once", "after an answer", "twice"):
            report.becomes(f"{path} begins after others were given up {when}", lambda p=path, b=body: begins(p, b), True)
    report.becomes("no watcher is left", lambda: metric(endpoint, "etcd_debugging_mvcc_watcher_total"), 0)


@contextmanager
def paused(system, nodes):
    """SIGSTOP of some nodes, and SIGCONT at the end."""
    with ExitStack() as stack:
        for node in nodes:
            system.signal(node, signal.SIGSTOP)
            stack.callback(system.signal, node, signal.SIGCONT)
        yield


def leader_paused(report, system, endpoints):
    """A leader that wakes up to leases which have run out by its clock, and were renewed elsewhere."""
    leader = leader_of(endpoints[0]) - 1
    other, over = endpoints[leader - 1], threading.Event()
    lease = ask(other, "/v3/lease/grant", {"TTL": TTL_SECONDS})["ID"]

    def renew():
        while not over.wait(0.2):
            ask(other, "/v3/lease/keepalive", {"ID": lease}, timeout=1)

    with ExitStack() as stack:
        threading.Thread(target=renew, daemon=True).start()
        stack.callback(over.set)
        ask(other, "/v3/kv/put", {"key": b64("leased"), "lease": lease})
        with paused(system, [leader]):
            time.sleep(TTL_SECONDS + 1)
        # Whatever it has proposed on waking is decided before this.
        proc.wait_for("it to serve again", lambda: ask(endpoints[leader], "/v3/kv/put", {"key": KEY}), WAIT_SECONDS)
        found = proc.wait_for("an answer", lambda: ask(endpoints[leader], "/v3/kv/range", {"key": b64("leased")}), WAIT_SECONDS)
        report.check("a leader that was paused for longer than a lease lasts revokes nothing", "kvs" in found, found)


def no_majority(report, system, endpoints):
    """A watcher that asks for a leader is told when there is none; another one waits."""
    create = {"create_request": {"key": KEY}}
    with stream(endpoints[0], "watch", create, {"hasleader": "true"}) as asking, stream(endpoints[0], "watch", create) as waiting:
        report.check("two watchers", all(next(watcher)["result"]["created"] for watcher in (asking, waiting)))
        with paused(system, [1, 2]):
            error = next(asking)["error"]
        report.equal("hasleader ends a stream", (error["grpc_code"], error["message"]), (14, "etcdserver: no leader"))
        proc.wait_for("a write", lambda: ask(endpoints[0], "/v3/kv/put", {"key": KEY}), 3 * WAIT_SECONDS)
        report.equal("the other one goes on", heard(waiting, 1)[0], KEY)


def run(report):
    """Everything against one cluster."""
    if cluster.against_redis():
        return report.skip("bad input on the etcd port", "there is nothing of it in Redis")
    # It is waited for so long once.
    environment = {"POLDER_TIMEOUTS_LEADER_WAIT": "4s"}
    with cluster.DevCluster(environment=environment).start() as system, Etcd() as reference, ExitStack() as stack:
        endpoints, pids = [f"http://127.0.0.1:{node.etcd}" for node in system.nodes], system.pids()
        silent = fall_silent(endpoints[0], stack)
        system.settle()
        serving = lambda: ([bool(ask(e, "/v3/kv/put", {"key": b64("serves")})) for e in endpoints], system.pids())
        for case, *arguments in [
            (refusals, endpoints[1], reference.endpoint),
            (tokens, endpoints[1], reference.endpoint),
            (crowd, endpoints[2]),
            (large_range, endpoints[1]),
            (lines_left, {"Polder": endpoints[1], "etcd": reference.endpoint}),
            (streams_left, endpoints[1]),
            (leader_paused, system, endpoints),
            (no_majority, system, endpoints),
            (given_up_on, silent),
        ]:
            report.run(case.__name__, case, report, *arguments)
            report.becomes(f"after {case.__name__}: the same processes serve", serving, ([True] * len(endpoints), pids))


if __name__ == "__main__":
    main("etcd-bad-input", run)
