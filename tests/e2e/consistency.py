"""Consistency levels on the Redis and etcd ports: choosing one, tokens, and a node that is cut off."""

import base64
import http.client
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from .gateways import encoded
from .harness import proc
from .harness.gateway import GATEWAY, STORAGE, etcdctl, own_ports
from .harness.logins import logged_in, outcome, set_user
from .harness.nodes import Nodes
from .harness.partition import Partitioned
from .harness.report import main
from .harness.resp import Connection

HOUR = "bounded:3600000"
LEVELS = ("linearizable", "session", HOUR, "eventual")


def last_read(connection):
    """POLDER LASTREAD as a dictionary."""
    words = [word.decode() if isinstance(word, bytes) else word for word in connection.call("POLDER", "LASTREAD")]
    return dict(zip(words[::2], words[1::2]))


def served_at(connection, *command):
    """The level that serves a read."""
    connection.call(*(command or ("GET", "k")))
    return last_read(connection)["level"]


def redis_read(port, level, token=None, login="default"):
    """GET k on a new connection: the value, or the code of the first error."""
    with logged_in(port, login) as connection:
        connection.call("POLDER", "CONSISTENCY", level)
        said = outcome(connection, "POLDER", "TOKEN", token) if token else "OK"
        return outcome(connection, "GET", "k") if said == "OK" else said


def redis_write(port, value, login="default"):
    """SET k on a new connection. Returns the session's token."""
    with logged_in(port, login) as connection:
        connection.call("SET", "k", value)
        return outcome(connection, "POLDER", "TOKEN")


def etcd_call(port, method, body, **headers):
    """One JSON request to an etcd port. Returns the response's headers and body."""
    named = {f"polder-{name.replace('_', '-')}": value for name, value in headers.items() if value}
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=proc.DEADLINE_SECONDS)) as connection:
        connection.request("POST", f"/v3/kv/{method}", json.dumps(body), named)
        response = connection.getresponse()
        return response.headers, json.loads(response.read())


def etcd_read(port, level, token=None, keyspace=None):
    """The value of k, or the gRPC code and message of the error."""
    headers = {"consistency": level, "consistency_token": token, "keyspace": keyspace}
    _, answer = etcd_call(port, "range", {"key": encoded("k")}, **headers)
    if "code" in answer:
        return f"{answer['code']} {answer['message']}"
    return base64.b64decode(answer["kvs"][0]["value"]).decode() if "kvs" in answer else None


def etcd_write(port, value, keyspace=None):
    """Puts k. Returns the session's token."""
    pair = {"key": encoded("k"), "value": encoded(value)}
    return etcd_call(port, "put", pair, consistency="session", keyspace=keyspace)[0]["polder-consistency-token"]


def spellings(report, system):
    """Levels as people type them."""
    node = system.nodes[0]
    etcd_write(node.etcd, "value")
    system.wait_replicated()
    with Connection(node.redis) as connection:
        for typed, meant in {
            "EVENTUAL": "eventual",
            "Session": "session",
            "bounded 500": "bounded:500",
            "BOUNDED 500ms": "bounded:500",
            "bounded 1s": "bounded:1000",
            "bounded:250 ms": "bounded:250",
        }.items():
            connection.call("POLDER", "CONSISTENCY", *typed.split())
            found = outcome(connection, "POLDER", "CONSISTENCY"), etcd_read(node.etcd, typed)
            report.equal(f"{typed} is {meant}", found, (meant, "value"))
        for junk in ("strong", "bounded", "bounded -1", "bounded 0", "bounded 1e99", "eventual 5", "once", "ñ"):
            said = str(connection.pipeline([("POLDER", "CONSISTENCY", *junk.split())])[0]), etcd_read(node.etcd, junk)
            wanted = ("ERR a consistency level is", "3 Polder: polder-consistency: a consistency level is")
            report.check(f"{junk} is refused", all(map(str.startswith, said, wanted)), said)
        report.equal("and changes nothing", outcome(connection, "POLDER", "CONSISTENCY"), "bounded:250")
    code, said = system.admin(0, "namespace", "set", "default", "--consistency", "strong")
    report.check("the command line lists the levels", code == 2 and "a consistency level is" in said, said)


def precedence(report, system):
    """ONCE, then the connection, the user and the namespace."""
    port = system.nodes[GATEWAY].redis
    set_user(system, "reader", f"home=lax consistency={HOUR}")
    with Connection(port) as connection:
        report.equal("no read, no last read", connection.call("POLDER", "LASTREAD"), None)
        report.equal("reads are linearizable by default", served_at(connection), "linearizable")
        connection.call("AUTH", "lax/default", "")
        report.equal("a namespace has a level", served_at(connection), "eventual")
        connection.call("AUTH", "reader", "secret")
        report.equal("a user's comes before it", served_at(connection), HOUR)
        connection.call("POLDER", "CONSISTENCY", "session")
        report.equal("a connection's before that", served_at(connection), "session")
        connection.call("POLDER", "CONSISTENCY", "linearizable", "once")
        report.equal("ONCE is for one command", [served_at(connection) for _ in "12"], ["linearizable", "session"])
        connection.call("POLDER", "CONSISTENCY", "linearizable", "ONCE")
        connection.call("POLDER", "TRACE", f"00-{'1' * 32}-{'2' * 16}-00")
        report.equal("a trace context does not use it up", served_at(connection), "linearizable")
        script = ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "k")
        report.equal("scripts stay linearizable", served_at(connection, *script), "linearizable")
        for begin, end in (("WATCH k", "UNWATCH"), ("CLIENT TRACKING ON", "CLIENT TRACKING OFF")):
            connection.call(*begin.split())
            report.equal(f"so do reads after {begin}", served_at(connection), "linearizable")
            connection.call(*end.split())
        connection.call("POLDER", "CONSISTENCY", "default")
        report.equal("DEFAULT returns to the user's", served_at(connection), HOUR)
        set_user(system, "reader", "home=lax")
        system.namespace("set lax --consistency session")
        report.becomes("changes reach live connections", lambda: served_at(connection), "session")
        system.namespace("set lax --consistency eventual")


def etcd_precedence(report, system):
    """Metadata, then the request, then the namespace."""
    token = etcd_write(system.nodes[0].etcd, "value", "lax-etcd")
    key = {"key": encoded("k")}
    for what, method, request, level, wanted in (
        ("a range has the namespace's level", "range", key, None, "eventual"),
        ("metadata comes before it", "range", key, "session", "session"),
        ("and before serializable", "range", {**key, "serializable": True}, "linearizable", "linearizable"),
        ("a transaction stays linearizable", "txn", {"success": [{"request_range": key}]}, "eventual", "linearizable"),
        ("so does a lock's look at earlier waiters", "range", {**key, "max_create_revision": 9}, None, "linearizable"),
        ("and an election's at its leader", "range", {**key, "sort_target": "CREATE"}, None, "linearizable"),
    ):
        metadata = {"keyspace": "lax-etcd", "consistency": level, "consistency_token": token}
        headers, _ = etcd_call(system.nodes[GATEWAY].etcd, method, request, **metadata)
        report.equal(f"etcd: {what}", headers["polder-consistency"], wanted)


def tokens(report, system):
    """Read your writes on other nodes; every level on every node."""
    for name, write, read, ports in (
        ("Redis", redis_write, redis_read, [node.redis for node in system.nodes]),
        ("etcd", etcd_write, etcd_read, [node.etcd for node in system.nodes]),
    ):
        pairs = [(writer, reader) for writer in ports for reader in ports] * 3
        found = [read(reader, "session", write(writer, str(turn))) for turn, (writer, reader) in enumerate(pairs)]
        report.equal(f"{name}: a token carries a write to every node", found, [*map(str, range(len(pairs)))])
        write(ports[0], "last")
        system.wait_replicated()
        found = {(level, read(port, level)) for level in LEVELS for port in ports}
        report.equal(f"{name}: every node serves every level", found, {(level, "last") for level in LEVELS})

    with Connection(system.nodes[GATEWAY].redis) as connection:
        connection.call("POLDER", "CONSISTENCY", "session")
        replies = connection.pipeline([("INCR", "n"), ("GET", "n")] * 50)
        report.equal("a pipeline reads its writes", [*map(int, replies[1::2])], replies[::2])
        before = last_read(connection)
        connection.pipeline([("INCR", "n"), ("GET", "n")])
        report.check("LASTREAD's index rises", last_read(connection)["index"] > before["index"] > 0, before)
    headers, _ = etcd_call(system.nodes[GATEWAY].etcd, "range", {"key": encoded("k")}, consistency="Bounded 3600s")
    said = headers["polder-consistency"], int(headers["polder-index"]) > 0
    report.equal("etcd reports the level and the index", said, (HOUR, True))


def bad_tokens(report, system):
    """Tokens that are edited, or of another namespace or cluster, or ahead of a restored backup."""
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1) as other:
        other.start()
        alone, backup = other.nodes[0], other.data / "backup"
        redis_write(alone.redis, "old"), etcd_write(alone.etcd, "old")
        other.stop()
        shutil.copytree(other.data_of(0), backup)
        other.start()
        ahead = [(redis_write(alone.redis, "lost"), etcd_write(alone.etcd, "lost")) for _ in range(30)][-1]
        other.stop()
        shutil.rmtree(other.data_of(0))
        backup.rename(other.data_of(0))
        other.start()
        with Connection(alone.redis) as connection:
            connection.call("POLDER", "CONSISTENCY", "session")
            connection.call("POLDER", "TOKEN", ahead[0])
            found = [outcome(connection, "GET", "k") for _ in "12"]
        report.equal("Redis: a future token fails one read", found, ["BADTOKEN", "old"])
        said = etcd_read(alone.etcd, "session", ahead[1])
        report.check("etcd: a future token fails the read", "the session is ahead" in said, said)

    node = system.nodes[1]
    good = redis_write(node.redis, "v")
    edited = good[:6] + ("B" if good[6] == "A" else "A") + good[7:]
    for what, token, reason in (
        ("junk", "junk", "not a consistency token"),
        ("an edited token", edited, "not a consistency token"),
        ("a truncated token", good[:-2], "not a consistency token"),
        ("a token of another cluster", ahead[0], "not a consistency token"),
        ("a token of another namespace", redis_write(node.redis, "v", "lax/default"), "another namespace"),
    ):
        said = redis_read(node.redis, "session", token), etcd_read(node.etcd, "session", token)
        report.check(f"{what} is refused", said[0] == "BADTOKEN" and said[1][:2] == "3 " and reason in said[1], said)


def partition(report, system, etcd_port, victim, role):
    """One node hears nobody, while the others go on writing."""
    cut, rest = system.nodes[victim], system.nodes[(victim + 1) % len(STORAGE)]
    old, new = f"before the {role}", f"without the {role}"
    redis_old, etcd_old = redis_write(rest.redis, old), etcd_write(rest.etcd, old)
    redis_write(rest.redis, old, "lax/default"), etcd_write(rest.etcd, old, "lax-etcd")
    system.wait_replicated()
    with system.cut_off(victim), ThreadPoolExecutor(16) as pool:
        redis_new, etcd_new = write_on_majority(system, victim, rest, new)
        # From here on, a read within a bound of one second has to return the new value.
        time.sleep(1)
        stale = "14 Polder: STALE"
        cases = [
            ("eventual reads go on", "eventual", None, None, old, old),
            ("so do bounded reads within their bound", HOUR, None, None, old, old),
            ("and sessions that the node has caught up with", "session", redis_old, etcd_old, old, old),
            ("reads past their bound fail", "bounded:1000", None, None, "STALE", stale),
            ("so do sessions that are ahead", "session", redis_new, etcd_new, "STALE", stale),
            ("and linearizable reads", "linearizable", None, None, "closed", "14 etcdserver:"),
        ]
        reads = [
            (pool.submit(redis_read, cut.redis, level, of_redis), pool.submit(etcd_read, cut.etcd, level, of_etcd))
            for _, level, of_redis, of_etcd, _, _ in cases
        ]
        for (what, *_, on_redis, on_etcd), (by_redis, by_etcd) in zip(cases, reads):
            report.equal(f"{role} cut off, Redis: {what}", by_redis.result(), on_redis)
            report.check(f"{role} cut off, etcd: {what}", by_etcd.result().startswith(on_etcd), by_etcd.result())
        with logged_in(cut.redis, "lax/default") as connection:
            found = outcome(connection, "GET", "k"), etcdctl(etcd_port + victim, "get k --print-value-only")
        report.equal("unchanged clients read at their namespace's level", found, (old, old))
        gateway = system.nodes[GATEWAY]
        found = redis_read(gateway.redis, "session", redis_new), etcd_read(gateway.etcd, "session", etcd_new)
        report.equal("a gateway finds a replica that qualifies", found, (new, new))
    report.becomes("after the partition the session goes on", lambda: redis_read(cut.redis, "session", redis_new), new)
    system.wait_ready()


def write_on_majority(system, victim, node, value):
    """Waits for leaders other than the victim, and writes on both ports. Returns the tokens."""

    def is_led_elsewhere():
        # An idle shard elects a leader only when it is used.
        redis_read(node.redis, "linearizable"), etcd_read(node.etcd, "linearizable")
        shards = [one for one in system.status(node.index)["shards"] if one["namespace"] in ("default", "coordination")]
        return all(shard["leader"] not in (None, victim + 1) for shard in shards)

    proc.wait_for("leaders among the majority", is_led_elsewhere)
    return redis_write(node.redis, value), etcd_write(node.etcd, value)


def body(report):
    """All cases."""
    with Partitioned({"placement.repair_after": "1h"}) as system:
        system.start()
        system.namespace("create lax --layout single --consistency eventual")
        port = own_ports()
        system.namespace(f"create lax-etcd --layout coordination --consistency eventual --port {port}")
        system.settle()
        for case in (spellings, precedence, etcd_precedence, tokens, bad_tokens):
            report.run(case.__name__, case, report, system)
        report.run("follower", partition, report, system, port, (system.wait_leader() + 1) % len(STORAGE), "follower")
        report.run("leader", partition, report, system, port, system.wait_leader(), "leader")
        report.equal("no node has ended by itself", system.dead(), {})


if __name__ == "__main__":
    main("consistency", body)
