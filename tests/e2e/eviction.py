"""A cache on three nodes, whose leader is killed while it is full: the limit holds, the right keys go, and all replicas agree."""

import random
import time

from .harness import proc
from .harness.faults import killed
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent, ReplyError

VALUE = b"x" * 1000
LIMIT = 400_000
# Room is made before a write, so the last one comes on top.
MOST = LIMIT + 2 * len(VALUE)
# Those that expire fit; with either half of those that last, they do not.
EXPIRING = 350
LASTING = 200
# No key expires while the test runs.
LATER_MS = 24 * 3600 * 1000
ANSWER_SECONDS = 30


def answers(node, *commands):
    """The replies to one pipeline. Raises the first error among them."""
    with Connection(node.redis) as connection:
        replies = connection.pipeline(commands)
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return replies


def write(node, keys):
    """Sets keys that do not expire."""
    answers(node, *(("SET", key, VALUE) for key in keys))


def write_through_failover(node, keys):
    """The same, repeated until a new leader has acknowledged all of them."""

    def acknowledged():
        try:
            write(node, keys)
        except (NotSent, Lost, ReplyError):
            return False
        return True

    proc.wait_for("a new leader to acknowledge writes", acknowledged, ANSWER_SECONDS, every=0.2)


def held(node):
    """The keys, as the leader has them."""
    return set(answers(node, ("KEYS", "*"))[0])


def counts(node):
    """The size of the data and the number of evicted keys, as a node's own replica has them."""
    lines = answers(node, ("INFO",))[0].decode().splitlines()
    facts = dict(line.split(":", 1) for line in lines if ":" in line)
    return int(facts["used_memory"]), int(facts["evicted_keys"])


def check_replicas(report, name, nodes, written):
    """Every node holds as much as the others, which is within the limit, and has evicted as many keys: all that are missing of those that
    were written, and more if some were sent again."""
    missing = written - len(held(nodes[0]))

    def seen():
        found = set(map(counts, nodes))
        return len(found), all(evicted >= missing for _, evicted in found)

    report.becomes(f"{name}: replicas count the same, and what is missing as evicted", seen, (1, True))
    size = counts(nodes[0])[0]
    report.check(f"{name}: the cache is full, and within its limit", 0.9 * LIMIT <= size <= MOST, size)


def check_order(report, name, node, expiring, lasting):
    """What is left are the keys that do not expire, and of the others those that expire last. Returns how many those are."""
    keys = held(node)
    left = [key for key in expiring if key in keys]
    report.equal(f"{name}: keys that do not expire stay", keys - set(left), set(lasting))
    report.equal(f"{name}: those that expire next have gone", left, expiring[len(expiring) - len(left) :])
    return len(left)


def body(report):
    """The part."""
    expiring = [b"expiring:%d" % n for n in range(EXPIRING)]
    lasting = [b"lasting:%d" % n for n in range(LASTING)]
    with Nodes({}) as system:
        system.start()
        victim = system.wait_leader()
        others = [node for node in system.nodes if node.index != victim]
        node = others[0]
        answers(node, ("CONFIG", "SET", "maxmemory", LIMIT, "maxmemory-policy", "volatile-ttl"))
        # They expire in the order of their numbers, and are written in another.
        later = int(time.time() * 1000) + LATER_MS
        sets = [("SET", key, VALUE, "PXAT", later + n) for n, key in enumerate(expiring)]
        answers(node, *random.Random(1).sample(sets, len(sets)))
        report.equal("nothing goes while there is room", held(node), set(expiring))

        half = lasting[: LASTING // 2]
        write(node, half)
        before = check_order(report, "volatile-ttl", node, expiring, half)
        with killed(system, victim):
            write_through_failover(node, lasting[len(half) :])
            after = check_order(report, "under a new leader", node, expiring, lasting)
            report.check("both leaders evicted", EXPIRING > before > after > 0, (before, after))
            check_replicas(report, "under a new leader", others, EXPIRING + LASTING)

            answers(node, ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"))
            flood = [b"flood:%d" % n for n in range(2 * LIMIT // len(VALUE))]
            write(node, flood)
        system.wait_caught_up(victim)
        check_replicas(report, "allkeys-lru, with the node that was killed", system.nodes, EXPIRING + LASTING + len(flood))
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("eviction", body)
