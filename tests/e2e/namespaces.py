"""Namespaces as their clients see them: isolation, the ways to reach one, grants, deletion and ports."""

import json
import socket
from functools import partial

from .harness import proc
from .harness.gateway import EVERY, GATEWAY, WithGateway, etcdctl, own_ports
from .harness.logins import logged_in, outcome, set_user
from .harness.report import main
from .harness.resp import Connection, NotSent, ask, encode
from .namespace_isolation import isolation


def reached(port, login=None):
    """The namespace that a new connection ends up in, or why it does not."""
    try:
        with Connection(port) as connection:
            said = outcome(connection, "AUTH", login, "secret") if login else "OK"
            return outcome(connection, "POLDER", "NAMESPACE") if said == "OK" else said
    except NotSent:
        return "refused"


def ways(report, system, port):
    """Login, own port and home, and their precedence, on every node."""
    set_user(system, "ann", "home=shop namespaces=mill")
    set_user(system, "bob", "home=mill namespaces=shop")
    set_user(system, "plain", "")
    set_user(system, "shop/bob", "")
    shared, own = [node.redis for node in system.nodes], [port + index for index in EVERY]
    for what, ports, login, wanted in [
        ("a login names the namespace", shared, "mill/ann", "mill"),
        ("a home", shared, "ann", "shop"),
        ("a home, on the cluster port", [node.cluster for node in system.nodes], "ann", "shop"),
        ("an own port", own, None, "shop"),
        ("an own port comes before the home", own, "bob", "shop"),
        ("an own port serves no other namespace", own, "mill/ann", "NONAMESPACE"),
        ("a user without a rule gets the port's default", shared, "plain", "default"),
        ("but no other by login", shared, "shop/plain", "NOPERM"),
        ("or by port", own, "plain", "NOPERM"),
        ("a tenant does not get the default", shared, "default/ann", "NOPERM"),
        ("a user with a slash keeps its login", shared, "shop/bob", "default"),
        ("and can name a namespace", shared, "cluster/shop/bob", "cluster"),
        ("an unknown namespace", shared, "nowhere/default", "NONAMESPACE"),
        ("a tenant is not told which exist", shared, "nowhere/ann", "NOPERM"),
        ("an empty name", shared, "/default", "NONAMESPACE"),
        ("control characters", shared, "a\r\n\x1b/default", "NONAMESPACE"),
        ("an etcd namespace", shared, "coordination/default", "NONAMESPACE"),
        ("the system namespace", shared, "system/default", "NONAMESPACE"),
    ]:
        report.equal(what, [reached(one, login) for one in ports], [wanted] * len(ports))

    ask(own[GATEWAY], "SET", "greeting", "hello")
    with logged_in(shared[1], "ann") as connection:
        report.equal("port and home lead to the same keys", outcome(connection, "GET", "greeting"), "hello")
        connection.call("HELLO", 3, "AUTH", "mill/ann", "secret")
        report.equal("HELLO moves a connection", outcome(connection, "GET", "greeting"), None)
        said = outcome(connection, "AUTH", "shop/ann", "wrong"), outcome(connection, "POLDER", "NAMESPACE")
        report.equal("a wrong password does not", said, ("WRONGPASS", "mill"))
        connection.call("RESET")
        report.equal("RESET returns to the port's default", outcome(connection, "POLDER", "NAMESPACE"), "default")
    said = etcdctl(system.nodes[0].etcd, "--user=shop/root:secret put k v")
    report.check("etcdctl cannot reach a Redis namespace", 'no etcd namespace "shop"' in said, said)


def grants(report, system):
    """What a tenant may not do, and grants that end under live connections."""
    set_user(system, "carol", "namespaces=shop,mill")
    port = system.nodes[GATEWAY].redis
    report.equal("a tenant without a home must name a namespace", reached(port, "carol"), "NOPERM")
    shop, mill, subscriber, blocked = (logged_in(port, f"{name}/carol") for name in ("shop", "mill", "shop", "shop"))
    for line in ("ACL SETUSER carol allnamespaces", "ACL LIST", "CONFIG SET requirepass x", "LATENCY LATEST"):
        report.equal(f"a tenant may not run {line}", outcome(shop, *line.split()), "NOPERM")
    report.equal("ACL LOG is per namespace", [len(one.call("ACL", "LOG")) > 3 for one in (shop, mill)], [True, False])
    report.check("INFO shows a tenant no command statistics", b"cmdstat_" not in shop.call("INFO", "everything"))

    subscriber.call("SUBSCRIBE", "news")
    block(blocked, shop)
    set_user(system, "carol", "namespaces=mill")
    closed = [connection.closed_by_peer() for connection in (shop, subscriber, blocked)]
    report.equal("a revoked grant closes idle, subscribed and blocked connections", closed, [True] * 3)
    report.equal("and refuses new ones", reached(port, "shop/carol"), "NOPERM")
    report.equal("another namespace's connection stays", outcome(mill, "SET", "k", "v"), "OK")


def block(connection, observer):
    """Blocks a connection in BLPOP. The observer is of the same node and namespace."""
    client = connection.call("CLIENT", "ID")
    connection.send(encode("BLPOP", "jobs", 0))
    proc.wait_for("BLPOP to block", lambda: b" flags=b " in observer.call("CLIENT", "LIST", "ID", client))


def deletion(report, system, port):
    """A namespace is deleted under its clients, and its name is used again."""
    clients = []
    for node in system.nodes:
        idle, subscriber, blocked = (logged_in(node.redis, "ann") for _ in range(3))
        subscriber.call("SUBSCRIBE", "news")
        block(blocked, idle)
        clients.append((idle, subscriber, blocked))
    idle, subscribers, blocked = zip(*clients)
    digest = idle[0].call("SCRIPT", "LOAD", "return 1")
    system.namespace("delete shop --accept-data-loss")
    report.equal("deletion closes subscribers", [*map(outcome, subscribers)], ["closed"] * 4)
    report.equal("blocked clients are told", [*map(outcome, blocked)], ["NONAMESPACE"] * 4)
    report.equal("so are the others", [outcome(one, "GET", "greeting") for one in idle], ["NONAMESPACE"] * 4)
    report.equal("logins fail", [reached(node.redis, "ann") for node in system.nodes], ["NONAMESPACE"] * 4)
    report.becomes("its ports close", partial(on_own_ports, port), ["refused"] * 4)

    system.namespace("create shop --layout single")
    report.equal("old connections stay out of a new one", outcome(idle[1], "DBSIZE"), "NONAMESPACE")
    idle[1].call("AUTH", "ann", "secret")
    found = idle[1].call("DBSIZE"), idle[1].call("SCRIPT", "EXISTS", digest), idle[1].call("ACL", "LOG")
    report.equal("which is empty", found, (0, [0], []))


def on_own_ports(first):
    """The namespace behind each node's port."""
    return [reached(first + index) for index in EVERY]


def ports(report, system):
    """Ports that are taken, changed and removed."""
    first, second = own_ports(), own_ports()
    system.namespace(f"set mill --port {first}")
    report.becomes("a namespace gets a port", partial(on_own_ports, first), ["mill"] * 4)
    for port, owner in ((first + 1, "namespace mill"), (system.nodes[0].http, "node 1")):
        code, said = system.admin(0, "namespace", "create", "late", "--layout=single", f"--port={port}")
        report.check(f"a port of {owner} is refused", code != 0 and owner in said, said)
    with socket.create_server(("127.0.0.1", second)):
        code, said = system.admin(0, "namespace", "create", "late", "--layout=single", f"--port={second}")
        report.check("so is a port of another program", code != 0 and "in use" in said, said)
    report.equal("and nothing is created", reached(system.nodes[0].redis, "late/default"), "NONAMESPACE")

    with Connection(first) as connection:
        connection.call("PING")
        system.namespace(f"set mill --port {second}")
        report.becomes("a changed port closes the old one", partial(on_own_ports, first), ["refused"] * 4)
        report.equal("whose connections stay", outcome(connection, "GET", "k"), "v")

    system.kill_node(GATEWAY)
    with socket.create_server(("127.0.0.1", second + GATEWAY)):
        system.start_node(GATEWAY)
        system.wait_ready()
        warning = f"127.0.0.1:{second + GATEWAY}"
        report.becomes("a node that starts with its port in use says so", lambda: warning in system.log(GATEWAY), True)
        report.equal("and still serves logins", reached(system.nodes[GATEWAY].redis, "bob"), "mill")
    report.becomes("it opens the port once that is free", partial(on_own_ports, second), ["mill"] * 4)
    system.namespace("set mill --port none")
    report.becomes("a port is removed", partial(on_own_ports, second), ["refused"] * 4)


def discovery(report, system):
    """Clients that ask an own port for the other nodes must stay in the namespace."""
    sharded, etcd = own_ports(), own_ports()
    system.namespace(f"set sharded-a --port {sharded}")
    system.namespace(f"set etcd-a --port {etcd}")
    report.becomes("a sharded namespace gets a port", partial(on_own_ports, sharded), ["sharded-a"] * 4)
    named = {node[1] for row in ask(sharded + GATEWAY, "CLUSTER", "SLOTS") for node in row[2:]}
    own = {sharded + index for index in EVERY}
    report.check("CLUSTER SLOTS names own ports", named and named <= own, named)
    with Connection(sharded + GATEWAY) as connection:
        moved = connection.pipeline([("GET", "k")])[0].text
    report.check("so does MOVED", int(moved.rsplit(":", 1)[1]) in own, moved)
    members = json.loads(etcdctl(etcd, "member list -w json"))["members"]
    urls = {url for member in members for url in member["clientURLs"]}
    report.equal("and etcd's member list", urls, {f"http://127.0.0.1:{etcd + index}" for index in EVERY})


def body(report):
    """All cases."""
    with WithGateway() as system:
        system.start()
        isolation(report, system)
        port = own_ports()
        system.namespace(f"create shop --layout single --port {port}")
        system.namespace("create mill --layout single")
        report.run("ways", ways, report, system, port)
        report.run("grants", grants, report, system)
        report.run("deletion", deletion, report, system, port)
        report.run("ports", ports, report, system)
        report.run("discovery", discovery, report, system)
        report.equal("no node has ended by itself", system.dead(), {})


if __name__ == "__main__":
    main("namespaces", body)
