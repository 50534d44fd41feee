"""Copies that clients keep: whatever changes a key, through whichever node, whoever read it is told behind its answers."""

import itertools

from .harness import cluster
from .harness.report import main
from .harness.resp import Connection, ask, encode

READERS = ("tracking:a", "tracking:b")
MARKS = itertools.count()


def tracking(port, *options):
    """A connection in RESP3 that tracks."""
    connection = Connection(port)
    connection.call("HELLO", "3")
    connection.call("CLIENT", "TRACKING", "ON", *options)
    return connection


def catch_up(c, other):
    """Waits until the client's node knows all changes so far, of which it hears in their order: one that it hears of after a read counts
    as one behind it. Returns what the client is told meanwhile."""
    mark = f"tracking:mark:{next(MARKS)}"
    c.send(encode("GET", mark))
    told = []
    while (message := c.read()) is not None:
        told.append(message)
    ask(other, "SET", mark, "1")
    while (message := c.read()) != [b"invalidate", [mark.encode()]]:
        told.append(message)
    return told


def across_nodes(report, ports, what):
    """A key that is read through one node and changed through another."""
    for at, port in enumerate(ports):
        other = ports[(at + 1) % len(ports)]
        with tracking(port) as c:
            ask(other, "MSET", READERS[0], "1", READERS[1], "1")
            catch_up(c, other)
            c.pipeline([("GET", key) for key in READERS])
            ask(other, "INCR", READERS[0])
            report.equal(f"{what}: node {at} is told of a change through another", c.read(), [b"invalidate", [b"tracking:a"]])
            ask(other, "INCR", READERS[0])
            report.equal(f"{what}: once, until it reads again", catch_up(c, other), [])
            c.call("GET", READERS[0])
            ask(other, "PEXPIRE", READERS[1], "50")
            report.equal(f"{what}: of an expiry", c.read(), [b"invalidate", [b"tracking:b"]])
            ask(other, "FLUSHALL")
            report.equal(f"{what}: of a flush", c.read(), [b"invalidate", None])


def modes(report, ports):
    """BCAST, NOLOOP, and a message behind the client's own answer."""
    with tracking(ports[0]) as c:
        catch_up(c, ports[1])
    with tracking(ports[0], "BCAST", "PREFIX", "user:") as c:
        # A leader tells the nodes that have asked for it: that goes ahead of what a client asks, and not of what others do.
        c.call("GET", "user:1")
        ask(ports[1], "MSET", "user:1", "x", "other", "x", "user:2", "x")
        report.equal("BCAST: all keys of a prefix at once", c.read(), [b"invalidate", [b"user:1", b"user:2"]])
    with tracking(ports[0]) as c:
        c.call("GET", "own")
        report.equal("the answer comes first", [c.call("SET", "own", "1"), c.read()], ["OK", [b"invalidate", [b"own"]]])
    with tracking(ports[0], "NOLOOP") as c:
        c.call("GET", "own")
        report.equal("NOLOOP: not of its own", [c.call("SET", "own", "2"), c.call("PING")], ["OK", "PONG"])


def body(report):
    """The part."""
    with cluster.start() as system:
        system.settle()
        across_nodes(report, [node.redis for node in system.nodes], "plain")
        modes(report, [node.redis for node in system.nodes])
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("caching", body)
