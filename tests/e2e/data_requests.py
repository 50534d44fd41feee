"""The data API as applications use it: default namespaces, consistency headers, idempotency keys, blocking commands and many connections."""

import contextlib
import http.client
import json
import socket
from concurrent.futures import ThreadPoolExecutor

from .data_api import PASSWORD, Client
from .harness import proc
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask

LEVEL, TOKEN, INDEX = "Polder-Consistency", "Polder-Consistency-Token", "Polder-Index"
# The regular connections of the HTTP port follow this setting. Its reserve has 128 more.
CONNECTIONS = 300


def run(client, *lines, **options):
    """The whole answer to some commands."""
    return client.post("/data/redis", commands=[line.split() for line in lines], **options)


def result(answer):
    """The replies and whether they are replayed, or the code of the error."""
    return (answer.body["replies"], "Idempotent-Replayed" in answer.headers) if answer.status == 200 else answer.code


def records(client, prefix):
    page = client.etcd("range", namespace="idempotency", key=prefix, prefix=True, limit=1000, keys_only=True)
    return [entry["key"] for entry in page.body["entries"]]


def wait_blocked(node):
    proc.wait_for("a blocked client", lambda: b"flags=b" in ask(node.redis, "CLIENT", "LIST"))


def namespaces(report, system):
    root = Client(system)
    root.post("/namespaces", name="shop", layout="single")
    root.post("/roles", name="shop", namespaces=["shop"], rules=["~*", "+@all"])
    root.post("/users", name="tom", password=PASSWORD, roles=["shop"])
    tom = root.log_in("tom")
    run(root, "SET where default"), run(tom, "SET where shop")
    found = [root.redis("GET where", namespace=name) for name in ("default", "shop")]
    report.equal("without a namespace, a request goes to the user's own", found, [["default"], ["shop"]])


def consistency(report, system):
    writer, reader = Client(system, system.leader()), Client(system, (system.leader() + 1) % 3)
    report.equal("no header, no report", run(writer, "GET k").headers[TOKEN], None)
    seen = []
    for n in range(20):
        written = run(writer.but(Polder_Consistency="session"), f"SET k {n}")
        read = run(reader.but(Polder_Consistency="session", Polder_Consistency_Token=written.headers[TOKEN]), "GET k")
        seen += read.body["replies"]
    report.equal("a token carries writes to another node", seen, [str(n) for n in range(20)])
    report.equal("levels are reported", [written.headers[LEVEL], read.headers[LEVEL]], ["linearizable", "session"])
    report.check("with a read's index", int(read.headers[INDEX]) >= 20, read.headers[INDEX])
    eventual = reader.but(Polder_Consistency="Eventual")
    levels = [run(eventual, "GET k", "GET k", transaction=atomic).headers[LEVEL] for atomic in (False, True)]
    report.equal("a transaction stays linearizable", levels, ["eventual", "linearizable"])
    foreign = run(writer.but(Polder_Consistency="session"), "SET k 1", namespace="shop").headers[TOKEN]
    bad = [{LEVEL: "strong"}, {LEVEL: "eventual once"}, {TOKEN: "pt1.x"}, {TOKEN: foreign}]
    codes = {run(writer.but(**headers), "INCR untouched").code for headers in bad}
    report.equal("bad headers run nothing", (codes, writer.redis("GET untouched")), ({"invalid_argument"}, [None]))


def idempotency(report, system):
    keyed = lambda key, index=0: Client(system, index, Idempotency_Key=key)
    run(keyed("read"), "GET n")
    report.equal("a read needs no record", Client(system).get("/namespaces/idempotency").code, "namespace_not_found")
    with ThreadPoolExecutor(12) as pool:
        answers = list(pool.map(lambda n: result(run(keyed("a", n % 3), "INCR n")), range(12)))
    fresh = [answer for answer in answers if answer not in (([1], True), "request_in_progress", "unavailable")]
    report.equal("of concurrent repeats on all nodes, one runs", fresh, [([1], False)])
    repeats = [result(run(keyed(key, index), "INCR n")) for index, key in enumerate(("a", '"a"', "a"))]
    report.equal("every node replays it", repeats, [([1], True)] * 3)
    others = [run(keyed("a"), "INCR m"), run(keyed("a"), "INCR n", db=1), run(keyed("a"), "INCR n", transaction=True)]
    report.equal(
        "another request is refused", {(each.status, each.code) for each in others}, {(422, "idempotency_key_reused")}
    )
    scoped = [run(keyed("a"), "INCR n", namespace="shop"), run(keyed("a").log_in("tom"), "INCR n")]
    report.equal("namespaces and users have their own keys", list(map(result, scoped)), [([1], False), ([2], False)])
    report.equal("bad keys", {run(keyed(key), "INCR n").code for key in ("", "k" * 256)}, {"invalid_argument"})

    run(keyed("free"), "INCR f", db=99), run(keyed("free"), "INCR f", "GET", transaction=True)
    report.equal("what did not run frees its key", result(run(keyed("free"), "INCR f")), ([1], False))
    large = [run(keyed("large"), "INCR l", "SETRANGE big 300000 x", "GET big").code for _ in range(2)]
    report.equal(
        "a large response is not stored", (large, Client(system).redis("GET l")), ([200, "response_not_stored"], ["1"])
    )
    tokens = [run(keyed("t", index).but(Polder_Consistency="session"), "INCR t").headers[TOKEN] for index in (0, 1)]
    report.check("a repeat gets the consistency token", tokens[0] and tokens[0] == tokens[1], tokens)


def blocking(report, system):
    plain, keyed = Client(system), Client(system, 1, Idempotency_Key="pop")
    refused = [run(plain, "BLPOP jobs 1"), run(keyed, "BLPOP jobs 0"), run(keyed, "BLPOP jobs 15", "BLPOP jobs 15")]
    report.equal("a pop needs a key and a short timeout", {answer.code for answer in refused}, {"invalid_argument"})
    report.equal("a read needs no key", result(run(plain, "XREAD BLOCK 50 STREAMS events $")), ([None], False))
    node = system.nodes[0]
    with contextlib.closing(http.client.HTTPConnection(node.host, node.http)) as leaving:
        headers = {"Content-Type": "application/json", "Idempotency-Key": "pop"}
        leaving.request("POST", "/api/v1/data/redis", json.dumps({"commands": [["BLPOP", "jobs", "20"]]}), headers)
        wait_blocked(node)
    busy = run(keyed, "BLPOP jobs 20")
    report.equal(
        "a repeat is told to retry", (busy.code, busy.body["error"]["retryable"]), ("request_in_progress", True)
    )
    plain.redis("RPUSH jobs first second")
    fetched = lambda: result(run(keyed, "BLPOP jobs 20"))
    report.becomes("it fetches the element of a client that left", fetched, ([["jobs", "first"]], True))
    report.equal("and takes no other", plain.redis("LRANGE jobs 0 -1"), [["second"]])


def connections(report, system):
    node = system.nodes[0]
    headers, request = {"Content-Type": "application/json"}, json.dumps({"commands": [["PING"]]})
    with contextlib.ExitStack() as stack:
        statuses = []
        for _ in range(CONNECTIONS + 200):
            connection = stack.enter_context(
                contextlib.closing(http.client.HTTPConnection(node.host, node.http, timeout=60))
            )
            connection.request("POST", "/api/v1/data/redis", request, headers)
            with connection.getresponse() as answer:
                answer.read()
                statuses.append(answer.status)
        report.equal(
            "applications get the regular connections", (statuses.count(200), statuses.count(503)), (CONNECTIONS, 200)
        )
        for _ in range(200):
            stack.enter_context(socket.create_connection((node.host, node.http)))
        operator = Client(system)
        served = [operator.send("GET", path).status for path in ("/livez", "/readyz", "/metrics", "/api/v1/status")]
        served.append(operator.post("/namespaces", name="late", layout="single").status)
        report.equal("probes, metrics and admin requests get through", served, [200] * 4 + [201])
        report.equal("while the port is still full", operator.redis("PING"), "unavailable")
    report.becomes("closed connections free their slots", lambda: operator.redis("PING"), ["PONG"])


def minority(report, system):
    system.kill_nodes([1, 2])
    alone = Client(system)
    report.equal(
        "without a majority, an eventual read is served", alone.but(Polder_Consistency="eventual").redis("GET n"), ["1"]
    )
    report.becomes("and a linearizable one is not", lambda: alone.redis("GET n"), ["CLUSTERDOWN"])


def body(report):
    with Nodes({"limits.max_clients": CONNECTIONS, "namespaces.cluster.shards": 1}).start() as system:
        for case in (namespaces, consistency, idempotency, blocking, connections, minority):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("data-requests", body)
