"""The cases of `one_server` about Sentinel's protocol."""

from .harness.gateway import EVERY, GATEWAY
from .harness.logins import logged_in, outcome
from .harness.resp import Connection, ask


def address(node):
    """A node's address as Sentinel gives it."""
    return [node.host.encode(), b"%d" % node.redis]


def masters(system, nodes=EVERY):
    """The address that each node gives for `mymaster`."""
    return [ask(system.nodes[index].redis, "SENTINEL", "get-master-addr-by-name", "mymaster") for index in nodes]


def protocol(report, system):
    """What clients ask, in both protocols and namespaces."""
    leader = system.nodes[system.leader()]
    report.equal("all nodes name the leader", masters(system), [address(leader)] * len(EVERY))
    report.equal("which has the role of a master", ask(leader.redis, "ROLE")[0], b"master")
    with Connection(system.nodes[GATEWAY].redis) as sentinel:
        flat = sentinel.call("SENTINEL", "MASTER", "default")
        sentinel.call("HELLO", 3)
        master = sentinel.call("SENTINEL", "MASTER", "default")
        report.equal("a description is a list in RESP2 and a map in RESP3", dict(zip(flat[::2], flat[1::2])), master)
        fields = [master[name] for name in (b"ip", b"port", b"flags", b"num-other-sentinels", b"quorum")]
        report.equal("with the fields that clients read", fields, [*address(leader), b"master", b"3", b"2"])
        report.equal(
            "SENTINEL MASTERS",
            [entry[b"name"] for entry in sentinel.call("SENTINEL", "MASTERS")],
            [b"default", b"mymaster"],
        )
        others = [[entry[b"ip"], entry[b"port"]] for entry in sentinel.call("SENTINEL", "SENTINELS", "mymaster")]
        report.equal("SENTINEL SENTINELS", others, [address(node) for node in system.nodes[:GATEWAY]])
        report.equal("no node reports the role of a replica", sentinel.call("SENTINEL", "REPLICAS", "mymaster"), [])
        unknown = [outcome(sentinel, "SENTINEL", word, "shop") for word in ("get-master-addr-by-name", "master")]
        report.equal("another namespace's name is unknown", unknown, [None, "ERR"])
    with logged_in(system.nodes[0].redis, "shop/tenant") as tenant:
        wanted = address(system.nodes[system.leader("shop")])
        report.equal(
            "a login chooses the namespace", tenant.call("SENTINEL", "get-master-addr-by-name", "shop"), wanted
        )


def failover(report, system):
    """The leader is killed."""
    system.settle()
    old = system.leader()
    survivors = [index for index in EVERY if index != old]
    listeners = [Connection(system.nodes[index].redis) for index in survivors]
    for listener in listeners:
        listener.call("SUBSCRIBE", "+switch-master")
    with Connection(system.nodes[GATEWAY].redis) as application:
        application.call("PSUBSCRIBE", "*")
        system.kill_node(old)
        events = [[listener.read()[2], listener.read()[2]] for listener in listeners]
        new = masters(system, survivors[:1])[0]
        report.check("another node is named", new in [address(system.nodes[index]) for index in survivors], new)
        wanted = [b" ".join([name, *address(system.nodes[old]), *new]) for name in (b"default", b"mymaster")]
        report.equal("every node publishes +switch-master", events, [wanted] * len(survivors))
        report.equal("a subscriber to all channels gets no event", application.call("PING"), [b"pong", b""])
    for listener in listeners:
        listener.close()
