"""The plain port of three nodes and a gateway behaves as one server. Expected replies are those of Valkey 9.1."""

import signal
import time
from contextlib import ExitStack

from . import one_server_info, sentinel
from .harness import proc
from .harness.gateway import EVERY, GATEWAY, STORAGE, WithGateway
from .harness.logins import logged_in, outcome, set_user
from .harness.report import main
from .harness.resp import Connection, ask, encode


def everywhere(system, *words, nodes=EVERY):
    """Each node's reply to a command."""
    return [ask(system.nodes[index].redis, *words) for index in nodes]


def clients(connection, *words):
    """The fields of each line of CLIENT LIST."""
    lines = connection.call("CLIENT", "LIST", *words).decode().splitlines()
    return [dict(field.split("=", 1) for field in line.split()) for line in lines]


def subscribers(report, system):
    """A confirmed subscription is counted at once, on every node."""
    ports = [node.redis for node in system.nodes]
    with Connection(ports[1]) as first, Connection(ports[GATEWAY]) as second, Connection(ports[0]) as publisher:
        counts = []
        for n in range(100):
            first.call("SUBSCRIBE", f"c{n}")
            counts.append(publisher.call("PUBSUB", "NUMSUB", f"c{n}")[1])
            first.call("UNSUBSCRIBE")
            counts.append(publisher.call("PUBLISH", f"c{n}", "x"))
        report.equal("counts follow each confirmation", counts, [1, 0] * 100)
        for connection in (first, second):
            connection.pipeline([("SUBSCRIBE", "news"), ("PSUBSCRIBE", "n*"), ("SSUBSCRIBE", "shard")])
        for line, reply in {
            "PUBSUB NUMSUB news other": [b"news", 2, b"other", 0],
            "PUBSUB CHANNELS": [b"news"],
            "PUBSUB NUMPAT": 1,
            "PUBSUB SHARDCHANNELS": [b"shard"],
            "PUBSUB SHARDNUMSUB shard": [b"shard", 2],
            "PUBLISH news x": 4,
            "PUBLISH note x": 2,
            "SPUBLISH shard x": 2,
        }.items():
            report.equal(line, everywhere(system, *line.split()), [reply] * len(EVERY))
        script = "return {server.call('pubsub', 'numsub', 'news')[2], redis.call('publish', 'news', 'x')}"
        report.equal("a script counts them too", everywhere(system, "EVAL", script, 0), [[2, 4]] * len(EVERY))
        with logged_in(ports[0], "shop/tenant") as tenant:
            said = tenant.pipeline([("PUBSUB", "CHANNELS"), ("PUBLISH", "news", "x")])
            report.equal("another namespace counts none", said, [[], 0])
    report.becomes(
        "closed connections are not counted", lambda: everywhere(system, "PUBLISH", "news", "x"), [0] * len(EVERY)
    )


def cluster_port(report, system):
    """As in Redis Cluster, each node answers for itself."""
    with Connection(system.nodes[0].cluster) as subscriber, Connection(system.nodes[1].cluster) as other:
        subscriber.call("SUBSCRIBE", "news")
        report.equal("the cluster port counts its node's subscribers", other.call("PUBLISH", "news", "x"), 0)
        report.equal("and lists its node's clients", len(clients(other)), 1)
        other.call("CONFIG", "SET", "acllog-max-len", 7)
    values = [value for _, value in everywhere(system, "CONFIG", "GET", "acllog-max-len")]
    report.equal("and sets its node's parameters", values, [b"128", b"7", b"128", b"128"])
    node = system.nodes[0]
    values = [ask(port, "CONFIG", "GET", "cluster-enabled")[1] for port in (node.redis, node.cluster)]
    report.equal("cluster-enabled follows the port", values, [b"no", b"yes"])


def client_commands(report, system):
    """CLIENT LIST, UNBLOCK and KILL."""
    with ExitStack() as stack:
        all_ = [stack.enter_context(Connection(node.redis)) for node in system.nodes]
        ids = [connection.call("CLIENT", "ID") for connection in all_]
        report.check("client IDs are unique and below 2^53", len(set(ids)) == len(ids) and max(ids) < 2**53, ids)
        for connection in all_:
            report.becomes(
                "CLIENT LIST has every node's clients",
                lambda c=connection: {int(x["id"]) for x in clients(c)},
                set(ids),
            )
        admin = all_[0]
        replies = admin.pipeline(
            [("MULTI",), ("SET", "k", "v"), ("CLIENT", "LIST", "ID", ids[1]), ("PING",), ("EXEC",), ("GET", "k")]
        )
        done = replies[4]
        report.check(
            "also in a transaction", done[1].startswith(b"id=%d " % ids[1]) and done[::2] == ["OK", "PONG"], replies
        )
        tenant = stack.enter_context(logged_in(system.nodes[0].redis, "shop/tenant"))
        seen = (len(clients(tenant)), tenant.call("CLIENT", "KILL", "ID", ids[1]))
        report.equal("another namespace sees and kills none", seen, (1, 0))

        all_[1].send(encode("BLPOP", "nothing", 0))
        proc.wait_for("BLPOP to block", lambda: clients(admin, "ID", ids[1])[0]["flags"] == "b")
        report.equal(
            "CLIENT UNBLOCK", (admin.call("CLIENT", "UNBLOCK", ids[1], "ERROR"), outcome(all_[1])), (1, "UNBLOCKED")
        )
        report.equal(
            "CLIENT KILL ID", (admin.call("CLIENT", "KILL", "ID", ids[1]), all_[1].closed_by_peer()), (1, True)
        )
        address = clients(admin, "ID", ids[2])[0]["addr"]
        report.equal(
            "CLIENT KILL address", (admin.call("CLIENT", "KILL", address), all_[2].closed_by_peer()), ("OK", True)
        )
        report.equal("which is then unknown", outcome(admin, "CLIENT", "KILL", address), "ERR")
        killed = admin.call("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "no")
        report.equal(
            "CLIENT KILL of all", (killed, admin.closed_by_peer(), all_[GATEWAY].closed_by_peer()), (2, True, True)
        )


def redirects(report, system):
    """CLIENT TRACKING REDIRECT to a client of another node."""
    ports = [node.redis for node in system.nodes]
    with Connection(ports[1]) as reader, Connection(ports[GATEWAY]) as listener:
        target = listener.call("CLIENT", "ID")
        listener.call("SUBSCRIBE", "__redis__:invalidate")
        reader.call("HELLO", 3)
        report.equal("an unknown target is refused", outcome(reader, "CLIENT", "TRACKING", "ON", "REDIRECT", 5), "ERR")
        with logged_in(ports[1], "shop/tenant") as tenant:
            report.equal(
                "so is one in another namespace", outcome(tenant, "CLIENT", "TRACKING", "ON", "REDIRECT", target), "ERR"
            )
        reader.pipeline([("CLIENT", "TRACKING", "ON", "REDIRECT", target), ("GET", "cached")])
        ask(ports[2], "SET", "cached", 1)
        report.equal(
            "an invalidation is redirected", listener.read(), [b"message", b"__redis__:invalidate", [b"cached"]]
        )
        reader.call("GET", "cached")
        ask(ports[2], "CLIENT", "KILL", "ID", target)
        listener.closed_by_peer()
        ask(ports[2], "SET", "cached", 2)
        report.equal("a lost target is reported", reader.read(), [b"tracking-redir-broken", target])


def settings(report, system):
    """CONFIG SET applies on all nodes, and takes effect."""
    ports = [node.redis for node in system.nodes]
    ask(ports[GATEWAY], "CONFIG", "SET", "slowlog-max-len", 77, "lua-time-limit", 20)
    wanted = [b"busy-reply-threshold", b"20", b"slowlog-max-len", b"77"]
    report.equal("CONFIG SET", everywhere(system, "CONFIG", "GET", "slowlog-max-len", "busy-*"), [wanted] * len(EVERY))
    # Some 20 million instructions: more than 20 ms anywhere.
    script = "for i = 1, 2e7 do end return 1"
    with Connection(ports[1]) as connection:
        report.equal("lua-time-limit ends a script", outcome(connection, "EVAL", script, 0), "ERR")
        connection.call("CONFIG", "SET", "lua-time-limit", 30_000)
        report.equal("or lets it finish", outcome(connection, "EVAL", script, 0), 1)
        for wanted, reply in ((3, "NOREPLICAS"), (2, "OK"), (0, "OK")):
            ask(ports[0], "CONFIG", "SET", "min-replicas-to-write", wanted)
            report.equal(f"min-replicas-to-write {wanted}", outcome(connection, "SET", "k", "v"), reply)
        connection.call("CONFIG", "SET", "client-query-buffer-limit", "1mb")
        connection.send(encode("SET", "k", b"x" * (2 << 20))[: (1 << 20) + 1000])
        report.check("client-query-buffer-limit closes a connection", connection.closed_by_peer())
    ask(ports[0], "CONFIG", "SET", "client-query-buffer-limit", "1gb")


def waits(report, system):
    """WAIT and WAITAOF count followers."""
    for node in system.nodes:
        with Connection(node.redis) as connection:
            replies = connection.pipeline(
                [("SET", "k", "v"), ("WAIT", 2, 0), ("WAITAOF", 1, 2, 0), ("WAIT", 3, 50), ("PING",)]
            )
            report.equal(f"WAIT on node {node.index + 1}", replies, ["OK", 2, [1, 2], 2, "PONG"])
    with Connection(system.nodes[0].redis) as waiter, Connection(system.nodes[1].redis) as admin:
        waiting = waiter.call("CLIENT", "ID")
        waiter.send(encode("WAIT", 3, 0))
        proc.wait_for("WAIT to block", lambda: clients(admin, "ID", waiting)[0]["flags"] == "b")
        report.equal(
            "WAIT can be unblocked",
            (admin.call("CLIENT", "UNBLOCK", waiting, "ERROR"), outcome(waiter)),
            (1, "UNBLOCKED"),
        )
        waiter.send(encode("WAIT", 3, 0))
        waiter.close()
        report.becomes("and ends with its connection", lambda: clients(admin, "ID", waiting), [])


def absent_node(report, system):
    """A node that stands still or is dead is left out, and catches up when it is back."""
    leader = system.leader()
    absent, other = (index for index in STORAGE if index != leader)
    with (
        Connection(system.nodes[absent].redis) as lost,
        Connection(system.nodes[other].redis) as admin,
        Connection(system.nodes[other].redis) as eager,
    ):
        lost_id = lost.call("CLIENT", "ID")
        lost.call("SUBSCRIBE", "lost")
        system.processes[absent].send_signal(signal.SIGSTOP)
        eager.send(encode("SUBSCRIBE", "first") + encode("SUBSCRIBE", "second"))
        report.becomes("a subscription takes effect", lambda: admin.call("PUBSUB", "NUMSUB", "first")[1], 1)
        # The first confirmation waits for the stopped node during about a hundred of these attempts.
        delivered = any(time.sleep(0.01) or admin.call("PUBLISH", "second", "x") for _ in range(20))
        report.equal("the next one does not wait for its confirmation", delivered, True)
        report.equal(
            "the message follows both confirmations",
            [eager.read() for _ in range(3)],
            [[b"subscribe", b"first", 1], [b"subscribe", b"second", 2], [b"message", b"second", b"x"]],
        )
        eager.pipeline([("UNSUBSCRIBE", "first"), ("UNSUBSCRIBE", "second")])
        report.equal("CLIENT LIST answers while a node stands still", clients(admin, "ID", lost_id), [])
        report.becomes("its subscribers are not counted", lambda: admin.call("PUBLISH", "lost", "x"), 0)
        report.equal("nor does WAIT count it", admin.pipeline([("SET", "k", "w"), ("WAIT", 2, 100)]), ["OK", 1])
        system.kill_node(absent)
        admin.pipeline([("CONFIG", "SET", "slowlog-max-len", 78), ("SET", "k", "x")])
        with Connection(system.nodes[GATEWAY].redis) as subscriber:
            subscriber.call("SUBSCRIBE", "earlier")
            admin.send(encode("WAIT", 2, 0))
            system.start_node(absent)
            system.wait_ready()
            report.equal("WAIT ends when the node has caught up", admin.read(), 2)
            port = system.nodes[absent].redis
            report.becomes(
                "the node gets the settings", lambda: ask(port, "CONFIG", "GET", "slowlog-max-len")[1], b"78"
            )
            report.becomes(
                "and the subscriber counts",
                lambda: everywhere(system, "PUBSUB", "CHANNELS"),
                [[b"earlier"]] * len(EVERY),
            )


def body(report):
    """The part."""
    with WithGateway() as system:
        system.start()
        system.namespace("create shop --layout single")
        set_user(system, "tenant", "namespaces=shop")
        system.settle()
        cases = (subscribers, cluster_port, client_commands, redirects, settings, waits)
        for case in (*cases, *one_server_info.CASES, sentinel.protocol, absent_node, sentinel.failover):
            report.run(case.__name__, case, report, system)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("one-server", body)
