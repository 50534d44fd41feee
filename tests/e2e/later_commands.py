"""Commands newer than Redis 7.2, and the lag of consumer groups: seeded random commands go to a follower and to the server that defines
them. Replies, error texts, keyspace events and the rows of COMMAND INFO must be the same."""

import random
import subprocess
import tempfile
import urllib.request
from contextlib import contextmanager

from .harness import cluster, conda, proc
from .harness.report import main
from .harness.resp import Connection

ROUNDS = 40
COMMANDS_PER_ROUND = 60
# The first is the digest of `w`.
DIGESTS = ["aceee8f5de193e29", "0" * 16]
EXPIRIES = [[], [], ["EX", 1000], ["KEEPTTL"], ["EX", 0], ["PX", "x"]]
REFERENCES = [[], ["KEEPREF"], ["DELREF"], ["ACKED"], ["ACKED"]]


def strings(rng, conditions, deletions):
    """One round of commands on strings."""
    for _ in range(COMMANDS_PER_ROUND):
        key, other, value = rng.choice("abc"), rng.choice("abc"), rng.choice("vw")
        option = rng.choice(conditions)
        condition = [option, rng.choice(DIGESTS if option.startswith("IFD") else "vw")]
        yield rng.choice(
            [
                ["SET", key, value],
                ["SET", key, value, *condition, *rng.choice([[], ["GET"]]), *rng.choice(EXPIRIES)],
                [
                    "MSETEX",
                    2,
                    key,
                    value,
                    other,
                    "v",
                    *rng.choice([[], ["NX"], ["XX"], ["GET"]]),
                    *rng.choice(EXPIRIES),
                ],
                rng.choice(deletions(key, condition)),
                rng.choice([["PERSIST", key], ["GET", key], ["SADD", key, "m"]]),
            ]
        )


def redis_strings(rng):
    """Those of Redis 8.8."""
    return strings(
        rng,
        ["IFEQ", "IFNE", "IFDEQ", "IFDNE"],
        lambda key, condition: [["DELEX", key], ["DELEX", key, *condition], ["DIGEST", key]],
    )


def valkey_strings(rng):
    """Those of Valkey 9.1."""
    return strings(rng, ["IFEQ"], lambda key, condition: [["DELIFEQ", key, condition[1]], ["DEL", key]])


def streams(rng, has_references=True):
    """One round of commands on a stream with two groups, each followed by a look at the groups."""
    yield from (["XGROUP", "CREATE", "s", group, 0, "MKSTREAM"] for group in "gh")
    last = 0
    for _ in range(COMMANDS_PER_ROUND):
        group, ids = rng.choice("gh"), [rng.randint(max(last - 6, 1), last + 1) for _ in range(rng.randint(1, 3))]
        references = rng.choice(REFERENCES) if has_references else []
        trim = [*references, *rng.choice([["MAXLEN", rng.randrange(8)], ["MINID", ids[0]]])]
        choices = [["XADD", "s", last + 1, "f", "v"]] * 5 + [
            ["XADD", "s", *trim, last + 1, "f", "v"],
            ["XTRIM", "s", *trim],
        ]
        choices += [["XREADGROUP", "GROUP", group, "c", "COUNT", rng.randint(1, 3), "STREAMS", "s", ">"]] * 4
        choices += [["XACK", "s", group, *ids], ["XDEL", "s", ids[0]]]
        if has_references:
            choices += [
                ["XDELEX", "s", *references, "IDS", len(ids), *ids],
                ["XACKDEL", "s", group, *references, "IDS", len(ids), *ids],
            ]
        words = rng.choice(choices)
        last += words[0] == "XADD"
        yield from (words, ["XINFO", "GROUPS", "s"], ["XPENDING", "s", group], ["XRANGE", "s", "-", "+"])


def claims(rng):
    """One round of XREADGROUP with CLAIM. Entries are idle only where XCLAIM says so, each for a different time."""
    yield ["XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"]
    last = 0
    for minutes in rng.sample(range(10, 1000), COMMANDS_PER_ROUND):
        consumer, entry = rng.choice("ab"), rng.randint(1, last + 1)
        read = ["XREADGROUP", "GROUP", "g", consumer, "COUNT", rng.randint(0, 3), *rng.choice([[], [], ["NOACK"]])]
        choices = [["XADD", "s", last + 1, "f", "v"]] * 3 + [["XACK", "s", "g", entry], ["XDEL", "s", entry]]
        choices += [["XCLAIM", "s", "g", consumer, 0, entry, "IDLE", minutes * 60_000, "JUSTID"]] * 4
        choices += [
            [*read, "CLAIM", rng.choice([300_000, 30_030_000, -1, "x"]), "STREAMS", "s", rng.choice(">>>0")]
        ] * 4
        words = rng.choice(choices)
        last += words[0] == "XADD"
        yield from (words, ["XINFO", "GROUPS", "s"], ["XPENDING", "s", "g"])


def in_minutes(reply):
    """The reply with the idle time of each entry that CLAIM returned in whole minutes."""
    if not isinstance(reply, list):
        return reply
    if len(reply) == 4 and isinstance(reply[1], list) and isinstance(reply[2], int):
        return [reply[0], reply[1], reply[2] // 60_000, reply[3]]
    return [in_minutes(part) for part in reply]


def blocked_claim(port):
    """What a blocked consumer gets when another's entry becomes idle."""
    with Connection(port) as client:
        client.call("XADD", "jobs", 1, "f", "v")
        client.call("XGROUP", "CREATE", "jobs", "g", 0)
        client.call("XREADGROUP", "GROUP", "g", "crashed", "STREAMS", "jobs", ">")
        return in_minutes(
            client.call("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "CLAIM", 300, "STREAMS", "jobs", ">")
        )


def last_field_events(port):
    """The keyspace events when a hash's last field expires, and when the hash expires before it."""
    with Connection(port) as client, Connection(port) as subscriber:
        client.call("CONFIG", "SET", "notify-keyspace-events", "KA")
        events = []
        for key, key_ms, field_ms, last in (("fields", 600_000, 200, b"del"), ("whole", 200, 600_000, b"expired")):
            subscriber.call("SUBSCRIBE", f"__keyspace@0__:{key}")
            hash_commands = [
                ("HSET", key, "a", 1),
                ("HPEXPIRE", key, field_ms, "FIELDS", 1, "a"),
                ("PEXPIRE", key, key_ms),
            ]
            client.pipeline([("MULTI",), *hash_commands, ("EXEC",)])
            while not events or events[-1] != (key, last):
                events.append((key, subscriber.read()[2]))
        return events


@contextmanager
def reference(environment, program):
    """The port of a server from conda-forge."""
    port = proc.free_base_port([0])
    with tempfile.TemporaryDirectory(prefix="polder-reference-") as folder:
        command = [
            conda.program(environment, program),
            "--bind",
            "127.0.0.1",
            "--port",
            str(port),
            "--dir",
            folder,
            "--save",
            "",
        ]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                proc.wait_for(program, lambda: not proc.port_is_free(port), 30)
                yield port
            finally:
                server.kill()


def play(port, commands):
    """The replies to commands on an empty server, and the keyspace events that they cause."""
    with Connection(port) as client, Connection(port) as subscriber:
        client.call("FLUSHALL")
        client.call("CONFIG", "SET", "notify-keyspace-events", "EAn")
        subscriber.call("PSUBSCRIBE", "__keyevent*")
        replies = [repr(in_minutes(reply)) for reply in client.pipeline(commands)]
        client.call("SET", "end", 1)
        events = []
        while (event := subscriber.read()[2:]) != [b"__keyevent@0__:set", b"end"]:
            events.append(event)
        return replies, events


def compare(report, name, ports, generate, order=list):
    """Every round gives the same on both ports. `order` arranges the events."""
    differences = []
    for seed in range(ROUNDS):
        commands = list(generate(random.Random(seed)))
        (ours, our_events), (theirs, their_events) = (play(port, commands) for port in ports)
        different = [
            (seed, at, *all) for at, all in enumerate(zip(commands, ours, theirs, strict=True)) if all[1] != all[2]
        ]
        differences += different[:1] or (
            [(seed, our_events, their_events)] if order(our_events) != order(their_events) else []
        )
    if not report.equal(name, len(differences), 0):
        print(*differences[:3], sep="\n", flush=True)


def rows(report, ports, names):
    """Arity, flags, ACL categories, tips and key specifications are the same."""
    with Connection(ports[0]) as ours, Connection(ports[1]) as theirs:
        for name in names:
            report.equal(
                f"COMMAND INFO {name}", ours.call("COMMAND", "INFO", name), theirs.call("COMMAND", "INFO", name)
            )


def lag_metric(report, system):
    """The metric of a group that has read to the end of a stream which was trimmed ahead of it."""

    def lags():
        lines = []
        for node in system.nodes:
            with urllib.request.urlopen(f"http://127.0.0.1:{node.http}/metrics", timeout=proc.DEADLINE_SECONDS) as page:
                lines += page.read().decode().splitlines()
        return {line.split()[-1] for line in lines if line.startswith("polder_stream_group_lag{") and "trimmed" in line}

    with Connection(system.nodes[1].redis) as client:
        client.pipeline([("XADD", "trimmed", n, "f", "v") for n in range(1, 5)])
        client.call("XGROUP", "CREATE", "trimmed", "g", 0)
        client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "trimmed", ">")
        client.call("XTRIM", "trimmed", "MAXLEN", 2)
        report.becomes("the metric counts the entries that are left", lags, {"2"})
        client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "trimmed", ">")
        report.becomes("the metric is 0 once they are read", lags, {"0"})


def body(report):
    """The part."""
    with cluster.start() as system:
        system.settle()
        port = system.nodes[1].redis
        with reference("redis-8.8", "redis-server") as theirs:
            rows(report, (port, theirs), ["DELEX", "DIGEST", "MSETEX", "XACKDEL", "XDELEX"])
            # Redis' MSETEX announces `expire` before `set`. Polder has the order of SET and of Valkey.
            compare(report, "strings as in Redis 8.8", (port, theirs), redis_strings, sorted)
            compare(report, "streams as in Redis 8.8", (port, theirs), streams)
            compare(report, "XREADGROUP CLAIM as in Redis 8.8", (port, theirs), claims)
            report.equal("a blocked CLAIM gets an entry that becomes idle", blocked_claim(port), blocked_claim(theirs))
            report.equal("the events of a hash's last field", last_field_events(port), last_field_events(theirs))
        with reference("valkey-9.1", "valkey-server") as theirs:
            rows(report, (port, theirs), ["DELIFEQ", "MSETEX"])
            compare(report, "strings as in Valkey 9.1", (port, theirs), valkey_strings)
        with reference("redis-7.2", "redis-server") as theirs:
            compare(
                report,
                "the lag of groups as in Redis 7.2",
                (port, theirs),
                lambda rng: streams(rng, has_references=False),
            )
        lag_metric(report, system)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("later-commands", body)
