"""Published messages go only to nodes with a subscriber, and a confirmed subscription misses none of them."""

import signal

from .harness import proc
from .harness.gateway import EVERY, GATEWAY, STORAGE, WithGateway
from .harness.report import main
from .harness.resp import Connection, ask
from .harness.scrapes import Scrape

# A burst is far larger than the heartbeats beside it, and each message is too small to be compressed.
PAYLOAD = b"x" * 500
BURST = 1_000
ROUNDS = 20


def copies(system, index, port, channel):
    """Publishes a burst on a node, and returns the number of peers that it has been sent to."""

    def sent():
        series = Scrape(system, index).series("polder_peer_sent_bytes_total")
        return {labels["peer"]: value for labels, value in series}

    before = sent()
    with Connection(port) as publisher:
        publisher.pipeline([("PUBLISH", channel, PAYLOAD)] * BURST)
    return sum(value - before[peer] > BURST * len(PAYLOAD) / 4 for peer, value in sent().items())


def wait_filtering(system, index, port):
    """Publishes until a node holds the filter leases of all reachable peers."""
    proc.wait_for("messages without a subscriber to stay local", lambda: copies(system, index, port, "unused") == 0)


def fan_out(report, system, ports, name):
    """Only the nodes with a matching channel or pattern get a message."""
    with Connection(ports[1]) as channel, Connection(ports[GATEWAY]) as pattern:
        channel.call("SUBSCRIBE", "news")
        pattern.call("PSUBSCRIBE", "n*")
        report.becomes(f"{name}: a channel and a pattern", lambda: copies(system, 0, ports[0], "news"), 2)
        report.becomes(f"{name}: only the pattern", lambda: copies(system, 0, ports[0], "notes"), 1)
        report.becomes(f"{name}: no subscriber", lambda: copies(system, 0, ports[0], "other"), 0)
        report.equal(f"{name}: PUBLISH counts", ask(ports[0], "PUBLISH", "news", "x"), 2 if name == "plain" else 0)
    report.becomes(f"{name}: closed subscribers", lambda: copies(system, 0, ports[0], "news"), 0)


def first_messages(report, system, ports, name):
    """A message that directly follows the confirmation arrives, although its node was filtering."""
    for source, target in ((0, GATEWAY), (GATEWAY, 1)):
        wait_filtering(system, source, ports[source])
        with Connection(ports[source]) as publisher, Connection(ports[target]) as subscriber:
            received = []
            for number in range(ROUNDS):
                subscriber.call("PSUBSCRIBE" if number % 2 else "SUBSCRIBE", f"fresh:{number}")
                publisher.call("PUBLISH", f"fresh:{number}", number)
                received.append(int(subscriber.read()[-1]))
        report.equal(f"{name}: from node {source} to node {target}", received, list(range(ROUNDS)))


def scripts_and_events(report, system, ports):
    """Messages that a shard's leader publishes take the same route."""
    leader = system.wait_leader()
    ask(ports[leader], "CONFIG", "SET", "notify-keyspace-events", "E$")
    wait_filtering(system, leader, ports[leader])
    with Connection(ports[GATEWAY]) as subscriber:
        subscriber.pipeline([("SUBSCRIBE", "script"), ("PSUBSCRIBE", "__keyevent@0__:*")])
        ask(ports[leader], "EVAL", "return redis.call('PUBLISH', 'script', 'hello')", 0)
        report.equal("a script's message", subscriber.read()[-1], b"hello")
        ask(ports[leader], "SET", "key", "value")
        report.equal("a keyspace event", subscriber.read()[-1], b"key")


def absent_publisher(report, system, ports, name):
    """A node that could not acknowledge a subscription serves it after a pause, and after a restart."""
    absent = STORAGE[-1]
    wait_filtering(system, absent, ports[absent])
    with Connection(ports[0]) as subscriber:
        system.processes[absent].send_signal(signal.SIGSTOP)
        try:
            subscriber.call("SUBSCRIBE", "late")
        finally:
            system.processes[absent].send_signal(signal.SIGCONT)
        ask(ports[absent], "PUBLISH", "late", "resumed")
        report.equal(f"{name}: after a pause", subscriber.read()[-1], b"resumed")
        system.kill_node(absent)
        system.start_node(absent)
        system.wait_ready()
        report.becomes(f"{name}: filtering after a restart", lambda: copies(system, absent, ports[absent], "late"), 1)
        report.equal(f"{name}: delivery after a restart", subscriber.read()[-1], PAYLOAD)


def body(report):
    """The part."""
    with WithGateway() as system:
        system.start()
        system.settle()
        plain = [system.nodes[index].redis for index in EVERY]
        sharded = [system.nodes[index].cluster for index in EVERY]
        report.run("scripts_and_events", scripts_and_events, report, system, plain)
        for case in (fan_out, first_messages, absent_publisher):
            for name, ports in (("plain", plain), ("sharded", sharded)):
                report.run(f"{case.__name__} ({name})", case, report, system, ports, name)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("pubsub-routing", body)
