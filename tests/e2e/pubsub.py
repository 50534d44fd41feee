"""Channels across nodes: redis-py in both protocols, order, transactions, shard channels, events of keys, a subscriber that does
not read, and 100,000 subscriptions."""

import sys
import time
from contextlib import ExitStack

import redis

from .harness import cluster, proc
from .harness.report import main
from .harness.resp import Connection, ReplyError, ask, encode

# With the argument `quick`, as in the gate, there are fewer messages and subscribers, and a wait only ends a hang.
QUICK = sys.argv[1:] == ["quick"]
WAIT_SECONDS = proc.DEADLINE_SECONDS if QUICK else 5.0
# As they come, clients send again what is not answered within five seconds: then a message is heard twice.
PATIENT = {"socket_timeout": WAIT_SECONDS}
# How long nothing has to come for silence.
SILENCE_SECONDS = 0.2
ORDERED = 100 if QUICK else 500
# Beyond 8 MB at once, and within what one test may send.
PAYLOAD = b"x" * 100_000
FLOOD = 1_000
# So many connections subscribe to so many channels each. More of them would need more descriptors than a process may have by default.
CROWD = 25 if QUICK else 500
CHANNELS = 200


def messages(channel, count):
    """The next messages of a subscription, as (channel, data)."""
    found, until = [], time.monotonic() + WAIT_SECONDS
    while len(found) < count and time.monotonic() < until:
        message = channel.get_message(ignore_subscribe_messages=True, timeout=0.1)
        if message:
            found.append((message["channel"], message["data"]))
    return found


def confirmed(channel, count):
    """Waits until so many subscriptions are confirmed."""
    until = time.monotonic() + WAIT_SECONDS
    while count and time.monotonic() < until:
        message = channel.get_message(timeout=0.1)
        count -= bool(message) and message["type"].endswith("subscribe")
    return count == 0


def across_nodes(report, ports, protocol):
    """Whoever subscribes anywhere hears what is published anywhere, each in order."""
    name = f"RESP{protocol}"
    nodes = [redis.Redis(port=port, protocol=protocol, decode_responses=True, **PATIENT) for port in ports]
    heard = [node.pubsub() for node in nodes]
    for channel in heard:
        channel.subscribe("news", "other")
        channel.psubscribe("n*s")
    report.check(f"{name}: subscriptions are confirmed", all(confirmed(channel, 3) for channel in heard))
    counts = [node.publish("news", f"from {i}") for i, node in enumerate(nodes)]
    report.equal(f"{name}: PUBLISH counts the receivers of all nodes", counts, [2 * len(nodes)] * len(nodes))
    said = sorted(("news", f"from {i}") for i in range(len(nodes)) for _ in range(2))
    for i, channel in enumerate(heard):
        report.equal(f"{name}: node {i} hears all nodes", sorted(messages(channel, len(said))), said)
        channel.punsubscribe()
        report.check(f"{name}: the pattern is gone", confirmed(channel, 1))
    with nodes[0].pipeline(transaction=False) as pipe:
        for n in range(ORDERED):
            pipe.set("pubsub:n", n)
            pipe.publish("news", n)
        pipe.execute()
    wanted = [("news", str(n)) for n in range(ORDERED)]
    report.equal(f"{name}: a publisher's messages keep their order", [messages(c, ORDERED) == wanted for c in heard], [True] * len(heard))
    with nodes[1].pipeline(transaction=True) as pipe:
        pipe.set("pubsub:told", "yes").publish("other", "done").get("pubsub:told")
        report.equal(f"{name}: a transaction publishes", pipe.execute()[::2], [True, "yes"])
    report.equal(f"{name}: and all hear it", [messages(c, 1) for c in heard], [[("other", "done")]] * len(heard))
    nodes[1].eval("return redis.call('PUBLISH', 'other', 'script')", 0)
    report.equal(f"{name}: so does a script", [messages(c, 1) for c in heard], [[("other", "script")]] * len(heard))
    for channel in heard:
        channel.close()
    # A close is not confirmed, and the next case counts the subscribers of the same channel.
    report.becomes(f"{name}: no subscriber is left", lambda: [ask(port, "PUBSUB", "NUMSUB", "news")[1] for port in ports], [0] * len(ports))


def resp3_on_one_connection(report, port):
    """In RESP3 a connection that subscribes may send any command; what it publishes itself comes behind the reply."""
    with Connection(port) as c:
        c.call("HELLO", "3")
        report.equal("SUBSCRIBE", c.call("SUBSCRIBE", "self"), [b"subscribe", b"self", 1])
        c.call("SET", "pubsub:k", "v")
        got = c.pipeline([("PUBLISH", "self", "a"), ("GET", "pubsub:k")])
        got.append(c.read())
        report.equal("the message stands behind the reply to PUBLISH", got, [1, [b"message", b"self", b"a"], b"v"])
        got = c.pipeline([("SET", "pubsub:k", "w"), ("UNSUBSCRIBE", "self"), ("PUBLISH", "self", "b"), ("PING",)])
        report.equal("nothing is heard after the end", got, ["OK", [b"unsubscribe", b"self", 0], 0, "PONG"])


def script_publishes_to_itself(report, port):
    """The reply of a script precedes its messages, at the leader and through a follower."""
    script = ("EVAL", "redis.call('PUBLISH', 'own', 'm') return 'done'", 0)
    message = [b"message", b"own", b"m"]
    with Connection(port) as c:
        c.call("HELLO", "3")
        c.call("SUBSCRIBE", "own")
        rounds = [[c.call(*script), c.read()] for _ in range(ORDERED)]
        report.equal("messages that overtook their script's reply", sum(r != [b"done", message] for r in rounds), 0)
        got = [*c.pipeline([script, ("UNSUBSCRIBE", "own")]), c.read()]
        report.equal("a held message precedes the unsubscribe confirmation", got, [b"done", message, [b"unsubscribe", b"own", 0]])


def refusals(report, port):
    """RESP2 has a mode for subscribers."""
    with Connection(port) as c:
        c.call("SUBSCRIBE", "a")
        try:
            c.call("GET", "a")
            report.check("GET is refused while subscribed", False)
        except ReplyError as error:
            report.check("GET is refused while subscribed", error.text.startswith("ERR Can't execute 'get': only"), error.text)
        report.equal("PING in the mode of subscribers", c.call("PING"), [b"pong", b""])
        report.equal("RESET ends it", c.call("RESET"), "RESET")
        report.equal("PING after it", c.call("PING"), "PONG")


def shard_channels(report, system):
    """On the sharded port a shard channel lives with its slot; on the plain port it is heard everywhere."""
    slot = ask(system.nodes[0].cluster, "CLUSTER", "KEYSLOT", "channel")
    rows = ask(system.nodes[0].cluster, "CLUSTER", "SLOTS")
    owner = next(row[2][1] for row in rows if row[0] <= slot <= row[1])
    other = next(node.cluster for node in system.nodes if node.cluster != owner)
    with Connection(owner) as here, Connection(other) as there:
        report.equal("SSUBSCRIBE at the owner", here.call("SSUBSCRIBE", "channel"), [b"ssubscribe", b"channel", 1])
        for words in (("SSUBSCRIBE", "channel"), ("SPUBLISH", "channel", "x")):
            try:
                there.call(*words)
                report.check(f"{words[0]} elsewhere is redirected", False)
            except ReplyError as error:
                report.equal(f"{words[0]} elsewhere is redirected", error.text, f"MOVED {slot} 127.0.0.1:{owner}")
        report.equal("SPUBLISH at the owner", ask(owner, "SPUBLISH", "channel", "x"), 1)
        report.equal("is heard", here.read(), [b"smessage", b"channel", b"x"])
        ask(owner, "EVAL", "return redis.call('SPUBLISH', KEYS[1], 'script')", 1, "channel")
        report.equal("so is a script's", here.read(), [b"smessage", b"channel", b"script"])
        report.equal("PUBLISH on the sharded port", ask(other, "PUBLISH", "channel", "y"), 0)
    with Connection(system.nodes[1].redis) as c:
        c.call("SSUBSCRIBE", "channel")
        ask(system.nodes[0].redis, "SPUBLISH", "channel", "z")
        report.equal("a shard channel on the plain port", c.read(), [b"smessage", b"channel", b"z"])


def events_of_keys(report, ports, what):
    """What is set on one node holds on all: each change is told once and in order, on every node; on the sharded port on the one that
    leads the key, since cluster clients subscribe on each."""
    nodes = [redis.Redis(port=port, decode_responses=True, **PATIENT) for port in ports]
    nodes[0].config_set("notify-keyspace-events", "KEA")
    report.equal(f"{what}: the setting is everybody's", [n.config_get("notify-keyspace-events") for n in nodes], [{"notify-keyspace-events": "AKE"}] * len(nodes))
    heard = [node.pubsub() for node in nodes]
    for channel in heard:
        channel.psubscribe("__keyspace@0__:{e}*", "__keyevent@0__:expired")
    report.check(f"{what}: subscriptions are confirmed", all(confirmed(channel, 2) for channel in heard))
    writer = redis.RedisCluster(host="127.0.0.1", port=ports[0], **PATIENT) if what == "sharded" else nodes[1]
    writer.set("{e}k", "1")
    writer.rpush("{e}l", "a")
    writer.lpop("{e}l")
    writer.append("{e}k", "2")
    writer.pexpire("{e}k", 50)
    told = [("l", "rpush"), ("l", "lpop"), ("l", "del"), ("k", "append"), ("k", "expire"), ("k", "expired")]
    wanted = [("__keyspace@0__:{e}k", "set")] + [(f"__keyspace@0__:{{e}}{key}", event) for key, event in told]
    wanted.append(("__keyevent@0__:expired", "{e}k"))
    if what == "sharded":
        owner = writer.get_node_from_key("{e}").port
        wanted_on = {port: wanted if port == owner else [] for port in ports}
    else:
        wanted_on = dict.fromkeys(ports, wanted)
    for port, channel in zip(ports, heard):
        # What is told besides breaks the silence below.
        told_here = messages(channel, len(wanted_on[port]))
        report.equal(f"{what}: node {ports.index(port)} tells what it should, once and in order", told_here, wanted_on[port])
    nodes[2].config_set("notify-keyspace-events", "")
    writer.set("{e}k", "1")
    said = [channel.get_message(timeout=SILENCE_SECONDS) for channel in heard]
    report.equal(f"{what}: silence after the end", said, [None] * len(heard))
    for channel in heard:
        channel.close()


def slow_subscriber(report, port):
    """One that never reads is closed at its limit; the publisher and the others never wait for it."""
    with Connection(port) as slow, Connection(port) as quick, Connection(port) as publisher:
        slow.call("SUBSCRIBE", "flood")
        quick.call("SUBSCRIBE", "flood")
        began, heard = time.monotonic(), 0
        for _ in range(FLOOD):
            publisher.call("PUBLISH", "flood", PAYLOAD)
            heard += quick.read() == [b"message", b"flood", PAYLOAD]
        report.equal("who reads hears everything", heard, FLOOD)
        report.within("100 MB through one channel", time.monotonic() - began, 10.0)
        report.becomes("who does not is closed", lambda: ask(port, "PUBSUB", "NUMSUB", "flood"), [b"flood", 1])


def crowd(report, ports):
    """100,000 subscriptions on one node: each hears what is published on another, and nothing is left of them when they have gone."""
    channels = [b"crowd:%d" % n for n in range(CHANNELS)]
    with ExitStack() as connections, Connection(ports[1]) as publisher:
        subscribers = [connections.enter_context(Connection(ports[0])) for _ in range(CROWD)]

        def told(replies):
            """How many subscribers are told these next."""
            return sum([subscriber.read() for _ in replies] == replies for subscriber in subscribers)

        for subscriber in subscribers:
            subscriber.send(encode("SUBSCRIBE", *channels))
        confirmations = [[b"subscribe", channel, n] for n, channel in enumerate(channels, 1)]
        report.equal(f"{CROWD * CHANNELS:,} subscriptions are confirmed", told(confirmations), CROWD)
        publisher.pipeline([("PUBLISH", channel, "hello") for channel in channels])
        report.equal("each of them hears its message", told([[b"message", channel, b"hello"] for channel in channels]), CROWD)
    report.becomes("they end with their connections", lambda: ask(ports[0], "PUBSUB", "CHANNELS", "crowd:*"), [], 30)


def body(report):
    """The part."""
    with cluster.start() as system:
        system.settle()
        ports = [node.redis for node in system.nodes]
        for protocol in (2, 3):
            across_nodes(report, ports, protocol)
        resp3_on_one_connection(report, ports[0])
        for port in ports:
            script_publishes_to_itself(report, port)
        refusals(report, ports[0])
        shard_channels(report, system)
        events_of_keys(report, ports, "plain")
        events_of_keys(report, [node.cluster for node in system.nodes], "sharded")
        slow_subscriber(report, ports[2])
        crowd(report, ports)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("pubsub", body)
