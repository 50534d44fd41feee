"""CLIENT PAUSE on one node: clients of all nodes wait, on both ports, until its time is up or any node ends it."""

import select
import signal
import time

from .harness import cluster, proc
from .harness.report import main
from .harness.resp import Connection, ask, encode

KEY = "paused"
LONG_MS = 600_000


def waiting(port):
    """How many clients of a node wait."""
    text = ask(port, "INFO", "clients").decode()
    return int(next(line.split(":")[1] for line in text.splitlines() if line.startswith("polder_node_blocked")))


def write_until_held(connection, port):
    """Writes until a write waits: a node that was not asked hears of the pause a moment after the client that asked for it."""

    def held():
        if select.select([connection.sock], [], [], 0)[0]:
            connection.read()
            connection.send(encode("INCR", KEY))
        return waiting(port) == 1

    connection.send(encode("INCR", KEY))
    proc.wait_for(f"a write through {port} to wait", held, 10)


def everywhere(report, system):
    """Writes through all nodes wait, reads do not; also through one that was not there when it was said."""
    ports = [node.redis for node in system.nodes]
    report.equal("writes are paused on one node", ask(ports[0], "CLIENT", "PAUSE", LONG_MS, "WRITE"), "OK")
    pid = system.signal(1, signal.SIGKILL)
    proc.wait_for("the node to be back", lambda: system.pid(1) not in (None, pid), 30)
    system.wait_ready()
    writers = [Connection(port, timeout=30) for port in ports]
    for writer, port in zip(writers, ports):
        write_until_held(writer, port)
        writer.send(encode("GET", KEY))
    values = [ask(port, "GET", KEY) for port in ports]
    report.check("reads go on, and see the same on every node", len(set(values)) == 1, values)
    report.equal("another node ends the pause", ask(ports[2], "CLIENT", "UNPAUSE"), "OK")
    for writer in writers:
        written, read = writer.read(), writer.read()
        report.check("what waited is carried out in its order", written <= int(read), (written, read))
        writer.close()
    last = int(values[0] or 0) + len(ports)
    report.equal("and nothing was written before", int(ask(ports[0], "GET", KEY)), last)


def everything(report, ports):
    """A pause of reads, too: who comes to end it can; otherwise it ends by itself."""
    ask(ports[0], "CLIENT", "PAUSE", LONG_MS)
    with Connection(ports[0], timeout=30) as c:
        c.send(encode("PING"))
        proc.wait_for("a command to wait", lambda: b"flags=b" in ask(ports[0], "CLIENT", "LIST"), 10)
        report.equal("a new connection ends it", ask(ports[0], "CLIENT", "UNPAUSE"), "OK")
        report.equal("and the command is answered", c.read(), "PONG")
        began = time.monotonic()
        c.call("CLIENT", "PAUSE", 300)
        c.call("PING")
        report.check("another one ends by itself, and not before", time.monotonic() - began >= 0.3)


def body(report):
    """The part."""
    if cluster.against_redis():
        report.skip("pause", "redis-server pauses its own clients, and also the one that is to end it")
        return
    with cluster.start() as system:
        system.settle()
        everywhere(report, system)
        everything(report, [node.redis for node in system.nodes])
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("pause", body)
