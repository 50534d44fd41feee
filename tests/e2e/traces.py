"""Traces over OTLP and slow requests, on three nodes and a gateway.

The argument `mixed` runs a cluster with one node of the release in `E2E_OLD_BIN` instead.
"""

import base64
import json
import secrets
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from .harness import cluster, etcd_wire, proc
from .harness.gateway import GATEWAY, STORAGE, WithGateway
from .harness.nodes import Nodes
from .harness.otlp import Receiver
from .harness.report import main
from .harness.resp import Connection, ask
from .harness.secure import Authority
from .harness.syncs import SlowSyncs
from .upgrade import OLD

# The storage nodes, by their settings.
SAMPLES_ALL, NO_COLLECTOR, RECORDS_KEYS = STORAGE
KEY, VALUE, TOKEN = "key-7f3a9c", "value-5d1e8b", "token-2c6f4e"
CALLER_SPAN = "00f067aa0ba902b7"
CALLER_LIMIT = 20
SLOW_SYNC_MS = 300
QUEUE_TRACES_MAX = 4096
# From this cluster version on, nodes exchange trace context and slow requests.
OBSERVABILITY_VERSION = 22
STAGES = ["queue", "evaluate", "batch", "replicate", "replicate/fsync", "apply"]


class Traced(WithGateway):
    """Each node has other settings for tracing, and syncs that a test can delay."""

    def __init__(self, syncs, receiver, secure, folder):
        super().__init__({"when_unavailable": "error"})
        self.syncs, self.receiver, self.secure = syncs, receiver, secure
        (folder / "headers").write_bytes(f"\ufeff# for the collector\r\nAuthorization: Bearer {TOKEN}\r\n".encode())
        self.telemetry = {
            GATEWAY: {"otlp_endpoint": receiver.url, "sample_ratio": 0},
            SAMPLES_ALL: {"otlp_endpoint": f"{receiver.url}/v1/traces", "sample_ratio": "100%", "slow_threshold": "0s"},
            NO_COLLECTOR: {},
            RECORDS_KEYS: {
                "otlp_endpoint": secure.url,
                "otlp_ca": folder / "ca.crt",
                "otlp_headers_file": folder / "headers",
                "sample_ratio": 0,
                "slow_threshold": "0s",
                "caller_traces_per_second": CALLER_LIMIT,
                "record_keys": "true",
            },
        }

    def launcher(self, index):
        return [*self.syncs.launcher(index), *self.command]

    def options(self, index):
        return [*super().options(index), *set_flags(self.telemetry[index])]

    def metric(self, index, series):
        """The value of one series."""
        lines = self.get(index, "/metrics")[1].decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(series + " "))

    def dropped(self, index, reason):
        """How many traces a node has dropped for one reason."""
        return self.metric(index, f'polder_traces_dropped_total{{reason="{reason}"}}')


def set_flags(telemetry):
    """The flags for some settings of `[telemetry]`."""
    return [word for key, value in telemetry.items() for word in ("--set", f"telemetry.{key}={value}")]


def context(flags="01"):
    """A new trace's ID and its `traceparent`."""
    trace_id = secrets.token_hex(16)
    return trace_id, f"00-{trace_id}-{CALLER_SPAN}-{flags}"


def send(node, *commands, flags="01"):
    """Pipelines commands behind `POLDER TRACE`: the trace's ID and the last reply."""
    trace_id, parent = context(flags)
    with Connection(node.redis) as connection:
        return trace_id, connection.pipeline([("POLDER", "TRACE", parent), *commands])[-1]


def post(port, path, body, parent):
    """A JSON request with a `traceparent`: its status."""
    headers = {"Content-Type": "application/json", "traceparent": parent}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, timeout=proc.DEADLINE_SECONDS) as answer:
        return answer.status


def json_put(node, parent):
    """A put through the etcd port's JSON gateway: its status."""
    put = {"key": base64.b64encode(KEY.encode()).decode(), "value": base64.b64encode(VALUE.encode()).decode()}
    return post(node.etcd, "/v3/kv/put", put, parent)


def slow_requests(system, index):
    """`GET /slow-requests`."""
    return json.loads(system.get(index, "/api/v1/slow-requests")[1])


def slow_request(system, index, trace_id):
    """Waits until a node lists a slow request."""

    def listed():
        return [request for request in slow_requests(system, index)["requests"] if request["trace_id"] == trace_id]

    return proc.wait_for(f"slow request {trace_id}", listed)[0]


def check_forwarded_write(report, what, trace, name):
    """A write through the gateway has every stage under the right parent, on the right node."""
    root, execute = trace.root, f"{name}/forward/execute"
    report.equal(
        f"{what}: one root, under the caller's span", [(s.name, s.parent) for s in trace.roots], [(name, CALLER_SPAN)]
    )
    wanted = {name, f"{name}/gateway", f"{name}/forward", execute, *(f"{execute}/{stage}" for stage in STAGES)}
    # A follower may apply the entry after the trace is complete.
    report.equal(f"{what}: the stages and their parents", trace.paths() - {f"{execute}/replicate/apply"}, wanted)
    [forward], [served] = trace.named("forward"), trace.named("execute")
    report.equal(f"{what}: span kinds", [root.kind, forward.kind, served.kind], ["SERVER", "CLIENT", "SERVER"])
    report.equal(
        f"{what}: the gateway names the leader",
        (forward.node, forward.attributes["polder.peer"]),
        (root.node, served.node),
    )
    synced = {span.node for span in trace.named("fsync")}
    report.check(f"{what}: the leader and a follower synced", served.node in synced and len(synced) >= 2, str(synced))
    report.check(f"{what}: spans from three nodes or more", len({span.node for span in trace.spans}) >= 3)
    own = [span for span in trace.spans if span.parent == served.id]
    is_nested = root.contains(forward) and forward.contains(served) and all(map(served.contains, own))
    report.check(f"{what}: stages lie within their parents", is_nested, str(trace.spans))
    report.equal(
        f"{what}: the leader's stages add up", sum(span.end - span.start for span in own), served.end - served.start
    )


def redis_requests(report, system):
    gateway, receiver = system.nodes[GATEWAY], system.receiver
    trace_id, reply = send(gateway, ("SET", KEY, VALUE))
    report.equal("SET is answered", reply, "OK")
    trace = receiver.trace(trace_id)
    check_forwarded_write(report, "SET", trace, "SET")
    wanted = {"db.system.name": "redis", "db.operation.name": "SET", "db.namespace": "0", "polder.namespace": "default"}
    report.equal("SET: attributes", {key: trace.root.attributes.get(key) for key in wanted}, wanted)
    report.equal("SET: the service", trace.root.resource["service.name"], "polder")

    trace = receiver.trace(send(gateway, ("GET", KEY))[0])
    report.check("GET is evaluated on the leader", "GET/forward/execute/evaluate" in trace.paths(), str(trace.paths()))
    report.equal("GET syncs nothing", trace.named("fsync"), [])
    root = receiver.trace(send(gateway, ("LPUSH", KEY, VALUE))[0]).root
    report.equal("an error has its code", (root.failed, root.attributes.get("error.type")), (True, "WRONGTYPE"))
    root = receiver.trace(
        send(gateway, ("EVAL", "return redis.error_reply(ARGV[1])", "0", f"{VALUE} is wrong"))[0]
    ).root
    report.equal("a script's own error is not quoted", root.attributes.get("error.type"), "_OTHER")

    trace_id, reply = send(gateway, ("MULTI",), ("INCR", "counter"), ("EXEC",), ("PING",))
    report.equal(
        "a context before MULTI is for EXEC alone", [span.name for span in receiver.trace(trace_id).roots], ["EXEC"]
    )
    trace_id, parent = context()
    with Connection(gateway.redis) as connection:
        replies = connection.pipeline(
            [("MULTI",), ("POLDER", "TRACE", parent), ("INCR", "counter"), ("EXEC",), ("PING",)]
        )
    report.equal("POLDER TRACE within MULTI is answered", replies[3], ["OK", 2])
    report.equal(
        "a context within MULTI is for EXEC alone", [span.name for span in receiver.trace(trace_id).roots], ["EXEC"]
    )


def group_commit(report, system):
    """Writes that share log entries each get a trace of their own."""
    contexts = [context() for _ in range(30)]
    with Connection(system.nodes[GATEWAY].redis) as connection:
        connection.pipeline(
            [command for _, parent in contexts for command in (("POLDER", "TRACE", parent), ("INCR", "n"))]
        )
    traces = [system.receiver.trace(trace_id) for trace_id, _ in contexts]
    report.check("each pipelined write has its syncs", all(len(trace.named("fsync")) >= 2 for trace in traces))
    indexes = [trace.named("execute")[0].attributes["polder.log.index"] for trace in traces]
    report.equal("their log indexes are in order", indexes, sorted(indexes))


def etcd_and_admin_requests(report, system):
    gateway, receiver, put = system.nodes[GATEWAY], system.receiver, "etcdserverpb.KV/Put"
    trace_id, parent = context()
    with etcd_wire.channel(f"127.0.0.1:{gateway.etcd}") as channel:
        etcd_wire.call(channel, etcd_wire.PUT, {1: KEY.encode(), 2: VALUE.encode()}, metadata=[("traceparent", parent)])
    trace = receiver.trace(trace_id)
    check_forwarded_write(report, "a put over gRPC", trace, put)
    report.equal(
        "a put over gRPC: attributes",
        [trace.root.attributes[key] for key in ("rpc.method", "rpc.status_code")],
        [put, "OK"],
    )
    trace_id, parent = context()
    json_put(gateway, parent)
    check_forwarded_write(report, "a put as JSON", receiver.trace(trace_id), put)
    trace_id, parent = context()
    post(gateway.http, "/api/v1/namespaces", {"name": "shop", "layout": "single"}, parent)
    trace = receiver.trace(trace_id)
    status = trace.root.attributes["http.response.status_code"]
    report.equal("an admin request", (trace.root.name, status), ("POST /api/v1/namespaces", 201))
    report.check("an admin request: the system shard syncs", trace.named("fsync"), str(trace.paths()))


def sampling(report, system):
    node, receiver = system.nodes[SAMPLES_ALL], system.receiver
    trace_id, good = context()
    malformed = [
        "",
        "nonsense",
        good.upper(),
        good[:-3],
        good + "-00",
        "ff" + good[2:],
        f"00-{'0' * 32}-{CALLER_SPAN}-01",
    ]
    malformed += [f"00-{trace_id}-{'0' * 16}-01", b"\xff\x00\r\n", "0" * 100_000]
    unsampled, _ = send(node, ("TIME",), flags="00")
    with Connection(node.redis) as connection:
        replies = connection.pipeline(
            [command for text in malformed for command in (("POLDER", "TRACE", text), ("ECHO", "a"))]
        )
    report.equal("a malformed context is no error", replies, ["OK", b"a"] * len(malformed))
    report.equal("nor is it in a header", json_put(node, good.upper()), 200)

    def echoes():
        return [(span.parent, span.trace == trace_id) for span in receiver.spans if span.name == "ECHO"]

    report.becomes("those requests are sampled by the ratio, without a parent", echoes, [("", False)] * len(malformed))
    report.equal("a caller's decision not to sample is kept", receiver.find(unsampled), [])

    asked = 50 * CALLER_LIMIT
    with Connection(system.nodes[RECORDS_KEYS].redis) as connection:
        connection.pipeline(
            [command for _ in range(asked) for command in (("POLDER", "TRACE", context()[1]), ("TIME",))]
        )
    refused = system.dropped(RECORDS_KEYS, "caller_limit")
    report.check("callers get a limited number of traces", 0 < refused <= asked - CALLER_LIMIT, str(refused))
    report.becomes(
        "the others arrive", lambda: sum(span.name == "TIME" for span in system.secure.spans), asked - refused
    )


def recorded_keys(report, system):
    node, secure = system.nodes[RECORDS_KEYS], system.secure
    root = secure.trace(send(node, ("MSET", KEY, VALUE, b"\x1b\xff", VALUE))[0]).root
    report.equal("record_keys shows keys, escaped", root.attributes.get("db.query.text"), rf"MSET {KEY} \x1b\xff")
    trace_id, parent = context()
    json_put(node, parent)
    report.equal(
        "record_keys shows an etcd key", secure.trace(trace_id).root.attributes.get("db.query.text"), f"Put {KEY}"
    )
    report.equal("an HTTPS collector gets the file's headers", secure.headers["Authorization"], f"Bearer {TOKEN}")


def slow_disk(report, system):
    gateway, delay = system.nodes[GATEWAY], SLOW_SYNC_MS / 1000
    blocking, _ = send(gateway, ("BLPOP", "empty", str(delay)), flags="00")
    for index in STORAGE:
        system.syncs.delay(index, SLOW_SYNC_MS)
    try:
        exported, _ = send(gateway, ("SET", KEY, VALUE), flags="00")
        listed, _ = send(system.nodes[NO_COLLECTOR], ("SET", KEY, VALUE), flags="00")
        put, parent = context("00")
        json_put(system.nodes[NO_COLLECTOR], parent)
    finally:
        for index in STORAGE:
            system.syncs.delay(index, 0)
    trace = system.receiver.trace(exported)
    check_forwarded_write(report, "a slow SET that was not sampled", trace, "SET")
    report.check("it is marked as slow", trace.root.attributes.get("polder.slow"))
    leader = trace.named("execute")[0].node
    synced = [span.seconds for span in trace.named("fsync") if span.node == leader]
    report.check("its fsync span shows the slow disk", synced and synced[0] >= delay, str(synced))

    for trace_id, wanted in ((listed, ["redis", "default", "SET"]), (put, ["etcd", "coordination", "Put"])):
        request = slow_request(system, GATEWAY, trace_id)
        what = f"without a collector, a slow {wanted[2]}"
        report.equal(
            f"{what} is listed by another node", [request[key] for key in ("protocol", "namespace", "command")], wanted
        )
        syncs = [stage["duration_seconds"] for stage in request["stages"] if stage["name"] == "fsync"]
        report.check(f"{what} has its syncs", len(syncs) >= 2 and max(syncs) >= delay, str(request))
    listing = slow_requests(system, GATEWAY)
    report.equal("all nodes answer", (listing["missing"], listing["threshold_seconds"]), ([], 0.1))
    report.check("a blocking command's wait is not slow", blocking not in str(listing))
    report.check("the list holds no key or value", KEY not in str(listing) and VALUE not in str(listing))
    code, said = system.admin(SAMPLES_ALL, "slow", "--trace", listed)
    report.check(
        "polder slow shows the stages", code == 0 and all(word in said for word in (listed, "SET took", "fsync")), said
    )
    code, said = system.admin(SAMPLES_ALL, "slow", "--json", "--limit", "1")
    report.equal("polder slow --json", (code, len(json.loads(said)["requests"])), (0, 1))
    lines = [line for line in system.log(NO_COLLECTOR).splitlines() if "slow request" in line]
    report.check("a log line has the trace ID", lines and all("trace_id" in line for line in lines), str(lines))
    report.check("slow requests are counted", system.metric(NO_COLLECTOR, "polder_slow_requests_total") >= 2)


def failing_collector(report, system):
    node, secure = system.nodes[RECORDS_KEYS], system.secure
    secure.statuses = [503]
    report.equal("an export is repeated after 503", len(secure.trace(send(node, ("PING",))[0]).spans), 1)
    secure.statuses = [401]
    send(node, ("PING",))
    report.becomes("a refused export is counted", lambda: system.dropped(RECORDS_KEYS, "export_failed"), 1)
    report.check("a failure is logged", "trace export failed" in system.log(RECORDS_KEYS))

    node, receiver = system.nodes[SAMPLES_ALL], system.receiver
    receiver.answers.clear()
    with Connection(node.redis) as connection:
        replies = [reply for _ in range(QUEUE_TRACES_MAX // 250) for reply in connection.pipeline([("PING",)] * 500)]
    report.equal(
        "clients are served while the collector hangs",
        (set(replies), ask(node.redis, "SET", KEY, VALUE)),
        ({"PONG"}, "OK"),
    )
    report.becomes("traces are dropped and counted", lambda: system.dropped(SAMPLES_ALL, "queue_full") > 0, True)
    report.check("the queue is bounded", system.metric(SAMPLES_ALL, "polder_traces_queued") <= QUEUE_TRACES_MAX)
    receiver.answers.set()
    report.becomes("the queue drains when it answers", lambda: system.metric(SAMPLES_ALL, "polder_traces_queued"), 0)
    report.equal("new traces arrive again", receiver.trace(send(node, ("PING",))[0]).root.name, "PING")


def without_majority(report, system):
    """Ends two nodes. The first stops cleanly, although its collector hangs."""
    system.receiver.answers.clear()
    send(system.nodes[SAMPLES_ALL], ("PING",))
    report.equal("a node stops while its collector hangs", system.stop_node(SAMPLES_ALL), 0)
    system.kill_node(RECORDS_KEYS)
    listing = slow_requests(system, NO_COLLECTOR)
    report.equal(
        "without a majority, the missing nodes are named", listing["missing"], [SAMPLES_ALL + 1, RECORDS_KEYS + 1]
    )
    report.check("and the others' requests are listed", listing["requests"])


def nothing_leaks(report, system):
    plain, with_keys = b"".join(system.receiver.bodies), b"".join(system.secure.bodies)
    report.check("no key is in any export by default", plain and KEY.encode() not in plain)
    report.check("no value is in any export", VALUE.encode() not in plain + with_keys)
    logs = "".join(system.log(index) for index in system.telemetry)
    report.equal("no key, value or header is logged", [word for word in (KEY, VALUE, TOKEN) if word in logs], [])


def settings(report, folder):
    def check(what, lines, code, wanted):
        config = folder / "polder.toml"
        config.write_text(f'data_dir = "{folder / "data"}"\n[telemetry]\n{lines}\n', encoding="utf-8")
        done = subprocess.run(
            [cluster.BINARY, "config", "check", "--config", config], capture_output=True, text=True, check=False
        )
        said = done.stdout + done.stderr
        report.check(f"settings: {what}", done.returncode == code and wanted in said and TOKEN not in said, said)

    endpoint = 'otlp_endpoint = "http://localhost:4318"\n'
    (folder / "no-colon").write_text(f"Bearer {TOKEN}\n", encoding="utf-8")
    check("a ratio as a TOML float", endpoint + "sample_ratio = 0.25", 0, "telemetry.sample_ratio = 0.25")
    check("a ratio above 1", endpoint + "sample_ratio = 5", 2, "is not between 0 and 1")
    check("gRPC's port", 'otlp_endpoint = "http://localhost:4317"', 0, "usually to port 4318")
    check("no scheme", 'otlp_endpoint = "localhost:4318"', 2, "no http:// or https://")
    check("credentials in the URL", f'otlp_endpoint = "https://me:{TOKEN}@localhost"', 2, "otlp_headers_file")
    check("a line that is no header", endpoint + 'otlp_headers_file = "no-colon"', 2, "line 1 has no colon")
    check("a missing CA", endpoint + 'otlp_ca = "missing.crt"', 2, "missing.crt")


def body(report):
    with tempfile.TemporaryDirectory(prefix="polder-traces-") as name:
        folder = Path(name)
        report.run("settings", settings, report, folder)
        pair = Authority(folder).node()
        with (
            SlowSyncs() as syncs,
            Receiver() as receiver,
            Receiver(pair) as secure,
            Traced(syncs, receiver, secure, folder).start() as system,
        ):
            system.settle()
            cases = (redis_requests, group_commit, etcd_and_admin_requests, recorded_keys, failing_collector, sampling)
            for case in (*cases, slow_disk, without_majority, nothing_leaks):
                report.run(case.__name__, case, report, system)


class Mixed(Nodes):
    """The third node runs an earlier release."""

    def __init__(self, receiver, old):
        super().__init__({})
        self.old = old
        # A release without tracing ignores these variables; it would refuse the flags.
        self.environment |= {"POLDER_TELEMETRY_OTLP_ENDPOINT": receiver.url, "POLDER_TELEMETRY_SLOW_THRESHOLD": "1ms"}

    def launcher(self, index):
        return [str(self.old)] if index == 2 else self.command


def traces_stay_local(report, system, receiver):
    for node in system.nodes[:2]:
        trace_id, reply = send(node, ("SET", KEY, VALUE))
        trace, what = receiver.trace(trace_id), f"a SET on node {node.index + 1}"
        report.equal(
            f"{what} has only that node's spans",
            (reply, {span.node for span in trace.spans}),
            ("OK", {node.index + 1}),
        )
        report.check(
            f"{what} was forwarded or synced", trace.named("forward") or trace.named("fsync"), str(trace.paths())
        )
    report.equal("the other nodes are not asked for slow requests", slow_requests(system, 0)["missing"], [2, 3])


def traces_span_releases(report, system, receiver):
    missing = [slow_requests(system, node.index)["missing"] for node in system.nodes]
    report.equal("each node gets the slow requests of all", missing, [[], [], []])
    # Without the second node, every write waits for the syncs of both releases.
    system.wait_led_by(0)
    system.stop_node(1)
    for node in (system.nodes[0], system.nodes[2]):
        trace_id, reply = send(node, ("SET", KEY, VALUE))
        synced = {span.node for span in receiver.trace(trace_id).named("fsync")}
        report.equal(f"a SET on node {node.index + 1} has the syncs of both releases", (reply, synced), ("OK", {1, 3}))


def mixed(report):
    if not OLD:
        raise RuntimeError("E2E_OLD_BIN has to name the program of an earlier release")
    with Receiver() as receiver, Mixed(receiver, OLD).start() as system:
        system.settle()
        mark = system.mark(2)
        if system.status(2)["knows"] >= OBSERVABILITY_VERSION:
            traces_span_releases(report, system, receiver)
        else:
            traces_stay_local(report, system, receiver)
        report.equal("the old node serves", ask(system.nodes[2].redis, "GET", KEY), VALUE.encode())
        complaints = [
            line for line in system.log(2)[mark:].splitlines() if "link" in line.lower() and "INFO" not in line
        ]
        if 1 not in system.processes:
            complaints = [line for line in complaints if json.loads(line).get("peer") != "n2"]
        report.equal("the old node got no message that it cannot read", complaints, [])


if __name__ == "__main__":
    if sys.argv[1:] == ["mixed"]:
        main("traces-mixed", mixed)
    else:
        main("traces", body)
