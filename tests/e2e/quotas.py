"""Quotas on three nodes: rates, connections, bandwidth, script time and storage, on the Redis, etcd and Consul ports."""

import base64
import json
import re
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from .harness import proc
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.resp import Connection, ReplyError
from .harness.tenants import polder

SETTINGS = {"namespaces.cluster.shards": 2}
LOOP = "local n = 0 for i = 1, 2000000 do n = n + i end return 1"


def used(system, resource):
    limits = json.loads(polder(system, "quota", "--json"))["limits"]
    return next(limit["used"] for limit in limits if limit["resource"] == resource)


def attempt(connection, *words):
    """The reply as text."""
    return str(connection.pipeline([words])[0])


def refusal(connection, *words):
    """Repeats a command until it is refused."""
    deadline = time.monotonic() + proc.DEADLINE_SECONDS
    while time.monotonic() < deadline:
        try:
            connection.call(*words)
        except ReplyError as error:
            return str(error)
    return "never refused"


def http(port, method, path, body):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=proc.DEADLINE_SECONDS) as response:
            return response.status, response.headers, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.headers, error.read().decode()


def rate(report: Report, system: Nodes) -> None:
    polder(system, "namespace", "set", "default", "--rate", "300", "--burst", "30")
    began = time.monotonic()

    def client(node):
        with Connection(node.redis) as connection:
            return [attempt(connection, "INCR", "n") for _ in range(200)]

    with ThreadPoolExecutor(6) as pool:
        served = [reply for replies in pool.map(client, system.nodes * 2) for reply in replies if reply.isdigit()]
    per_second = (len(served) - 30) / (time.monotonic() - began)
    report.note(f"{per_second:.0f} requests per second through three nodes under a quota of 300")
    report.check("three nodes together keep to the rate", per_second <= 330, per_second)
    report.equal("each served request ran once", sorted(map(int, served)), list(range(1, len(served) + 1)))
    polder(system, "namespace", "set", "default", "--rate", "1", "--burst", "1")
    with Connection(system.nodes[1].redis) as connection:
        said = refusal(connection, "GET", "n")
        report.check(
            "a refusal says when to retry", re.match(r"THROTTLED retry in \d+ ms: namespace 'default'", said), said
        )
        replies = [str(reply)[:9] for reply in connection.pipeline([["MULTI"], ["DEL", "n"], ["DEL", "n"], ["EXEC"]])]
        report.equal("a refusal aborts its transaction", (replies[0], replies[3]), ("OK", "EXECABORT"))
        polder(system, "quota", "remove", "namespace", "default")
        report.equal("a removal applies to open connections", connection.call("GET", "n"), b"%d" % len(served))


def user_limits(report: Report, system: Nodes) -> None:
    def log_in(index):
        connection = Connection(system.nodes[index].redis)
        return connection, attempt(connection, "AUTH", "ada", "secret")

    with Connection(system.nodes[0].redis) as other:
        other.call("ACL", "SETUSER", "ada", "on", ">secret", "~*", "+@all")
        polder(system, "quota", "set", "user", "ada", "--connections", "2", "--script-time", "5ms")
        (first, _), (second, _) = log_in(1), log_in(2)
        report.becomes("connections are counted on all nodes", lambda: used(system, "connections"), 2)
        third, said = log_in(0)
        report.check("one more is refused and closed", "2 connections" in said and third.closed_by_peer(), said)
        for connection in (first, second):
            said = refusal(connection, "EVAL", LOOP, 0)
            report.check("scripts are charged wherever they run", "5 ms of scripts" in said, said)
        report.equal(
            "other commands and users go on",
            [first.call("SET", "k", "v"), other.call("EVAL", "return 1", 0)],
            ["OK", 1],
        )
        polder(system, "quota", "set", "user", "ada", "--bandwidth", "10kB")
        report.check("bandwidth is limited", "10000 bytes per" in refusal(first, "SET", "k", "x" * 100_000))
        for connection in (first, second, third):
            connection.close()
    polder(system, "quota", "remove", "user", "ada")


def storage(report: Report, system: Nodes) -> None:
    with Connection(system.nodes[2].redis) as connection:
        # One large value has passed the bandwidth quota.
        connection.call("DEL", "k")
        connection.call("SET", "old", "x" * 900_000)
        polder(system, "namespace", "set", "default", "--storage", "1MB", "--cache", "20%")
        report.becomes("existing data is counted", lambda: used(system, "storage") // 10_000, 90)
        report.becomes(
            "a warning comes at 80 %", lambda: "quota-nearly-reached" in polder(system, "events", "--json"), True
        )
        connection.call("SET", "more", "x" * 200_000)
        report.check("writes are refused", "storage quota" in attempt(connection, "SET", "k", "v"))
        connection.call("CONFIG", "SET", "maxmemory", "0")
        report.check("whatever maxmemory is", "storage quota" in attempt(connection, "APPEND", "k", "v"))
        greedy = "#!lua flags=allow-oom\nredis.call('APPEND', KEYS[1], string.rep('x', 300000))"
        report.check("allow-oom is no way around it", "storage quota" in refusal(connection, "EVAL", greedy, 1, "more"))
        report.equal(
            "reads and deletes go on", [connection.call("STRLEN", "old"), connection.call("DEL", "more")], [900_000, 1]
        )
        report.equal("and make room", connection.call("SET", "k", "v"), "OK")
    polder(system, "quota", "remove", "namespace", "default")


def other_ports(report: Report, system: Nodes) -> None:
    node, put = system.nodes[1], json.dumps({"key": base64.b64encode(b"k").decode()}).encode()
    lease = json.loads(http(node.etcd, "POST", "/v3/lease/grant", b'{"TTL": 600}')[2])["ID"]
    http(node.consul, "PUT", "/v1/kv/k", b"v")
    for namespace in ("coordination", "registry"):
        polder(system, "namespace", "set", namespace, "--rate", "1")
    report.becomes("etcd calls are refused", lambda: "retry in" in http(node.etcd, "POST", "/v3/kv/put", put)[2], True)
    renewals = [http(node.etcd, "POST", "/v3/lease/keepalive", json.dumps({"ID": lease}).encode())[2] for _ in range(9)]
    report.check("lease renewals are not", all('"600"' in renewal for renewal in renewals), renewals)

    def consul():
        status, headers, _ = http(node.consul, "GET", "/v1/kv/k", None)
        return status, "Retry-After" in headers

    report.becomes("Consul requests get 429", consul, (429, True))


def bad_input(report: Report, system: Nodes) -> None:
    for words, cause in (
        ("namespace default --rate -5", "negative"),
        ("namespace default --storage 9999TB", "from 1 to"),
        ("namespace default --burst 5", "needs a rate"),
        ("namespace nowhere --rate 5", "nowhere"),
        ("user nobody --rate 5", "no user"),
        ("user default --storage 1GB", "a user cannot"),
    ):
        code, said = system.admin(0, "quota", "set", *words.split())
        report.check(f"quota set {words} is refused", code != 0 and cause in said, said)


def body(report: Report) -> None:
    """The part."""
    with Nodes(SETTINGS, discovery=True).start() as system:
        for case in (bad_input, rate, user_limits, storage, other_ports):
            report.run(case.__name__, case, report, system)
        report.note(polder(system, "quota"))


if __name__ == "__main__":
    main("quotas", body)
