"""The values of metrics, their bound, the history that nodes keep, and hot shards and keys."""

import base64
import json
import time

from .admin_api import call, error_of, polder
from .consistency import etcd_call, etcd_write
from .harness import proc
from .harness.encrypted import EncryptedNodes
from .harness.logins import logged_in, set_user
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, ReplyError, ask
from .harness.scrapes import Scrape, undocumented

SETTINGS = {"namespaces.cluster.shards": 1, "when_unavailable": "error", "placement.repair_after": "1h"}
REQUESTS, ERRORS = "polder_request_duration_seconds_count", "polder_request_errors_total"
LABEL_SETS_MAX = 387
NAMESPACES, CATEGORIES = 4, ("read", "write")
SERIES = [
    "connections",
    "cpu_cores",
    "disk_free_bytes",
    "disk_used_bytes",
    "errors_per_second",
    "fsync_p99_seconds",
    "latency_p50_seconds",
    "latency_p99_seconds",
    "memory_bytes",
    "memory_limit_bytes",
    "requests_per_second",
]
ODD_KEY, ODD_KEY_SHOWN = b"<b>\x1b[2J\xff", "<b>\\x1b[2J\\xff"


def counts(system, index, **labels):
    """Requests, client errors and server errors with these labels."""
    page = Scrape(system, index)
    return page.sum(REQUESTS, **labels), *(page.sum(ERRORS, kind=kind, **labels) for kind in ("client", "server"))


def requests(report, system):
    """Each request counts once, on the node that its client uses."""
    node = system.nodes[1]
    call(node, "POST", "/namespaces", {"name": "shop", "layout": "single"})
    with Connection(node.redis) as connection:
        unknown = [(f"NOSUCH{number}",) for number in range(500)]
        commands = [*[("SET", "k", 1)] * 7, ("LPUSH", "k", 1), ("GET",), *unknown, ("ECHO", "before")]
        connection.pipeline([*commands, ("AUTH", "shop/default", "any"), ("ECHO", "after"), ("CONFIG", "RESETSTAT")])
    etcd_write(node.etcd, "v")
    etcd_call(node.etcd, "range", {"key": "aw==", "revision": 1 << 40})
    call(node, "GET", "/namespaces/absent")
    call(node, "GET", "/no/such/path")
    for protocol, namespace, command, wanted in [
        ("redis", "default", "set", (7, 0, 0)),
        ("redis", "default", "lpush", (1, 1, 0)),
        ("redis", "default", "get", (1, 1, 0)),
        ("redis", "default", "(unknown)", (500, 500, 0)),
        ("redis", "default", "echo", (1, 0, 0)),
        ("redis", "shop", "echo", (1, 0, 0)),
        ("etcd", "coordination", "KV/Put", (1, 0, 0)),
        ("etcd", "coordination", "KV/Range", (1, 1, 0)),
        ("admin", "", "get-namespace", (1, 1, 0)),
        ("admin", "", "(unknown)", (1, 1, 0)),
    ]:
        labels = {"protocol": protocol, "namespace": namespace, "command": command}
        report.becomes(f"{protocol} {namespace} {command}", lambda of=labels: counts(system, 1, **of), wanted)
    report.equal("other nodes count none of them", counts(system, 0, command="set"), (0, 0, 0))
    call(node, "DELETE", "/namespaces/shop")
    report.becomes("a deleted namespace loses its series", lambda: '"shop"' in Scrape(system, 1).text, False)


def internals(report, system):
    """The write path, the links and the process."""
    pages = [Scrape(system, index) for index in range(3)]
    report.equal("docs/reference/metrics.md describes the page", undocumented(pages[1]), [])
    everywhere = [
        "polder_fsync_duration_seconds_sum",
        "polder_apply_duration_seconds_sum",
        "polder_leader_changes_total",
        "polder_peer_sent_bytes_total",
        "polder_peer_received_bytes_total",
        "polder_replicas",
        "polder_namespace_size_bytes",
        "polder_disk_size_bytes",
        "polder_memory_used_bytes",
        "process_open_fds",
        "process_cpu_seconds_total",
    ]
    report.equal("figures of every node", [name for name in everywhere if not all(p.sum(name) > 0 for p in pages)], [])
    won, started = (sum(p.sum(f"polder_elections_{what}_total") for p in pages) for what in ("won", "started"))
    report.check("every shard had an election", started >= won >= pages[0].sum("polder_shards"), f"{won} of {started}")
    report.check("commits are timed", sum(page.sum("polder_commit_duration_seconds_sum") for page in pages) > 0)
    traffic = [pages[1].sum(f"etcd_network_client_grpc_{way}_bytes_total") for way in ("sent", "received")]
    report.check("etcd's clients have traffic", all(traffic), traffic)
    report.equal("started etcd calls", pages[1].sum("grpc_server_started_total", grpc_method="Put"), 1)


def hot(report, system):
    """Requests through different nodes add up, and names go only to those who may read them."""
    set_user(system, "reader", "resetkeys ~cart:*")
    set_user(system, "tenant", "namespaces=cluster")
    connections = [Connection(node.redis) for node in system.nodes]

    def keys(login=None, more_headers=None):
        for connection in connections:
            reads = [*[("GET", "cart:1")] * 8, ("GET", ODD_KEY), ("GET", "cart:" + "x" * 300)]
            connection.pipeline(reads * 2)
        etcd_write(system.nodes[2].etcd, "v")
        headers = {"Authorization": "Basic " + base64.b64encode(f"{login}:secret".encode()).decode()} if login else {}
        answer = call(system.nodes[0], "GET", "/hot", headers=headers | (more_headers or {}))[1]
        names = [(key["namespace"], key["key"]) for key in answer["keys"]]
        return set(names) - {("default", "k")}, names[:1], answer["keys_hidden"]

    carts, first = {("default", "cart:1"), ("default", "cart:" + "x" * 251 + "…")}, [("default", "cart:1")]
    every = carts | {("default", ODD_KEY_SHOWN), ("coordination", "k")}
    report.becomes("hot keys of both protocols, the hottest first", keys, (every, first, False))
    report.becomes("a user sees the keys that it may read", lambda: keys("reader"), (carts, first, True))
    report.equal("a user of another namespace sees none", keys("tenant"), (set(), [], True))
    proxied = keys(more_headers={"X-Forwarded-For": "192.0.2.1"})
    report.equal("nor does a client that the data operations refuse", proxied, (set(), [], True))

    def top():
        keys()
        code, said = system.admin(1, "top")
        return code, "cart:1" in said, ODD_KEY_SHOWN in said, "\x1b" in said

    report.becomes("polder top prints names as text", top, (0, True, True, False))
    keys()
    shards = polder(system, "top -n 1")[1]["shards"]
    report.equal("polder top --json has the hottest shard", [shard["namespace"] for shard in shards], ["default"])
    for connection in connections:
        connection.close()


def history(node, seconds=600):
    """The answer to a query."""
    return call(node, "POST", "/history/query", {"range_seconds": seconds})[1]


def filled(answer):
    """For each node, the series that have a positive point."""
    return [sorted(name for name, points in node["series"].items() if any(points)) for node in answer["nodes"]]


def history_queries(report, system):
    """Any node answers for all, on one time axis."""
    for node in system.nodes:
        ask(node.redis, "SET", "k", 1)

    def empty_series():
        return [set(SERIES) - {"errors_per_second", *names} for names in filled(history(system.nodes[0]))]

    with Connection(system.nodes[0].redis), Connection(system.nodes[1].redis), Connection(system.nodes[2].redis):
        report.becomes("the history has every series of every node", empty_series, [set()] * 3)
    for seconds in (1, 300, 3600, 86_400):
        answer = history(system.nodes[2], seconds)
        [points] = {len(points) for node in answer["nodes"] for points in node["series"].values()}
        end = answer["start_ms"] + points * answer["step_ms"]
        covers = points <= 400 and points * answer["step_ms"] >= seconds * 1000 and end >= answer["now_ms"] - 1500
        report.check(f"a range of {seconds} s is covered", covers, f"{points} points of {answer['step_ms']} ms")
    for body in ({}, {"range_seconds": 0}, {"range_seconds": 86_401}, {"range_seconds": -1}, {"range_seconds": "1h"}):
        refusal = error_of(system.nodes[0], "POST", "/history/query", body)
        report.equal(f"the query {json.dumps(body)}", refusal, (400, "invalid_argument"))


def failures(report, system):
    """A lost node, then a lost majority."""
    shards, node = Scrape(system, 0).sum("polder_shards"), system.nodes[0]

    def troubled():
        page = Scrape(system, 0)
        return page.sum("polder_shards_under_replicated"), page.sum("polder_shards_unavailable")

    def lagging():
        with Connection(node.redis) as connection:
            connection.pipeline([("SET", "k", 1)])
        pages = [Scrape(system, index) for index in (0, 1)]
        return [
            any(p.sum(f"polder_replication_lag_{unit}", peer="3") for p in pages) for unit in ("entries", "seconds")
        ]

    report.becomes("a whole cluster has no troubled shard", troubled, (0, 0))
    system.kill_node(2)
    report.becomes("a lost node leaves every shard under-replicated", troubled, (shards, 0))
    report.becomes("and it lags", lagging, [True, True])
    system.kill_node(1)
    report.becomes("a lost majority leaves every shard unavailable", troubled, (shards, shards))
    with Connection(node.redis) as connection:
        report.check("a write fails", isinstance(connection.pipeline([("INCR", "n")])[0], ReplyError))
    report.becomes("as a server error", lambda: counts(system, 0, command="incr"), (1, 0, 1))
    report.becomes("the history has it", lambda: filled(history(node)), [SERIES])
    missing = [history(node)["missing"], call(node, "GET", "/hot")[1]["missing"]]
    report.equal("history and hot spots name the missing nodes", missing, [[2, 3], [2, 3]])


def use_many_commands(node):
    """Fills a node's table of request series. Returns the requests that each new namespace got."""
    # Without arguments, nearly all are refused.
    commands = [name.split(b"|") for category in CATEGORIES for name in ask(node.redis, "ACL", "CAT", category)]
    for number in range(NAMESPACES):
        call(node, "POST", "/namespaces", {"name": f"n{number}", "layout": "single"})
        with logged_in(node.redis, f"n{number}/default") as connection:
            connection.pipeline(commands)
    return 1 + len(commands)


def bound(report, system):
    """Many commands in several namespaces. The part namespaces-many counts the series with 1,000."""
    before = counts(system, 0, protocol="redis")[0]
    each = use_many_commands(system.nodes[0])
    wanted = len(CATEGORIES) + NAMESPACES * each
    report.becomes("no request is lost", lambda: counts(system, 0, protocol="redis")[0] - before, wanted)
    page = Scrape(system, 0)
    series = [labels for labels, _ in page.series(REQUESTS)]
    is_full = any(labels["command"] == "(other)" for labels in series)
    report.check("the series reach their bound and keep it", is_full and len(series) <= LABEL_SETS_MAX, len(series))
    by_namespace = {page.sum("polder_namespace_requests_total", namespace=f"n{number}") for number in range(NAMESPACES)}
    report.equal("each namespace keeps its own total", by_namespace, {each})


def restarts(report, system):
    """The history outlives a restart, and a damaged file costs only the history."""
    node, file = system.nodes[0], system.data_of(0) / "history.bin"

    def remembers(until_ms):
        answer = history(node)
        past = max((until_ms - answer["start_ms"]) // answer["step_ms"], 0)
        return any(answer["nodes"][0]["series"]["memory_bytes"][:past])

    def restart(change):
        now_ms = int(time.time() * 1000)
        system.stop_node(0)
        change()
        system.start()
        return now_ms

    proc.wait_for("some history", lambda: remembers(int(time.time() * 1000)))
    stopped = restart(lambda: system.configure(0, system.new_key("master.key")[0]))
    report.becomes("the history survives a restart", lambda: remembers(stopped), True)
    report.becomes(
        "its file is rewritten under the data key", lambda: file.read_bytes()[8:12], (1).to_bytes(4, "little")
    )
    restart(lambda: None)
    report.becomes("the encrypted history survives too", lambda: remembers(stopped), True)
    report.equal("the file is private", file.stat().st_mode & 0o777, 0o600)
    stopped = restart(lambda: file.write_bytes(file.read_bytes()[:-5]))
    report.becomes("a damaged file is reported", lambda: "discarded the history" in system.log(0), True)
    report.equal("and discarded", remembers(stopped), False)

    system.settings = SETTINGS | {"metrics.requests": "false", "metrics.history": "false"}
    restart(file.unlink)
    ask(node.redis, "SET", "k", 1)
    off = Scrape(system, 0).series(REQUESTS), filled(history(node)), call(node, "GET", "/hot")[1]["shards"]
    system.stop_node(0)
    report.equal("with both settings off, nothing is measured or saved", (*off, file.exists()), ([], [[]], [], False))


def body(report):
    """The part."""
    with Nodes(SETTINGS).start() as system:
        system.settle()
        for case in (requests, internals, hot, history_queries, failures):
            report.run(case.__name__, case, report, system)
    with EncryptedNodes(SETTINGS, nodes=1).start() as system:
        for case in (bound, restarts):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("metrics", body)
