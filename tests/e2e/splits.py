"""Shards are split and merged while cluster clients of redis-py write and read: every value is right all the while, and no client sees an error that
its library does not overcome by itself. Then all nodes are killed at once, and everything is there.
"""

import json
import random
import sys
import threading

import redis

from .harness import cluster, proc
from .harness.library import Application, Library
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.resp import Lost, ReplyError

# With the argument `quick`, as in the gate, the clients are paced and have fewer keys.
QUICK = sys.argv[1:] == ["quick"]
PACE_SECONDS = 0.04 if QUICK else 0
# Few, so that each split concerns many keys.
SHARDS = 2
SETTINGS = {"namespaces.cluster.shards": SHARDS}
# The system shard and those of the other namespaces have the numbers before.
FIRST_SHARD = 2
CLIENTS = 4
KEYS = 40 if QUICK else 250
VALUE = 2_000
# The new shard takes what is copied to it, and clients wait for some tenths of a second at most.
SPLIT_SECONDS = proc.DEADLINE_SECONDS if QUICK else 30.0
ABLE_SECONDS = proc.DEADLINE_SECONDS if QUICK else 10.0
MERGE_MIB = 16


class Checker(Application):
    """Writes the next version of one key after the other, and reads another one each time."""

    def __init__(self, system, number):
        super().__init__(system, True, VALUE, f"application{number}")
        self.number = number
        self.found = []
        self.writes = 0

    def run(self, stopping):
        """Goes on until told to stop, or until something is not as it should be."""
        draw = random.Random(self.number)
        try:
            while not (stopping.wait(PACE_SECONDS) or self.found):
                error = self.write(self.writes % KEYS)
                key = self.key(draw.randrange(min(self.writes + 1, KEYS)))
                self.found += [error] if error else self._judge(key, self.client.call("GET", key))
                self.writes += 1
        except (Lost, ReplyError) as error:
            self.found.append(f"{type(error).__name__}: {error}")


def able(system):
    """Whether the cluster map knows of every node that it can split shards."""
    code, body = system.get(0, "/cluster/map")
    return code == 200 and all("engine" in node for node in json.loads(body)["nodes"].values() if node.get("role") != "gateway")


def shards_of(system, index):
    """The slots of each shard of the namespace, as one node sees it; `None` while one is being split or merged."""
    status, plan = system.status(index), order(system, index, "plan")[1]
    if not status or " is being " in plan:
        return None
    return {shard["id"]: tuple(shard["slots"]) for shard in status["shards"] if shard["namespace"] == "cluster"}


def reshape(report, system, what, verb, *words, among=None):
    """Orders a split or a merge and waits until every node, or those `among`, knows its outcome; the slots of all shards then."""
    wanted = len(shards_of(system, 0) or ()) + (1 if verb == "split" else -1)
    code, said = order(system, 0, verb, *words)
    report.check(f"{what}: it is ordered", code == 0, said)

    def done():
        seen = [shards_of(system, index) for index in among or range(len(system.nodes))]
        return seen[0] if seen[0] and len(seen[0]) == wanted and all(one == seen[0] for one in seen) else None

    shards = proc.wait_for(f"{what}: every node to know the new shards", done, SPLIT_SECONDS, every=0.3 if QUICK else 0.1)
    slots = sorted(shards.values())
    joined = all(left[1] + 1 == right[0] for left, right in zip(slots, slots[1:], strict=False))
    report.check(f"{what}: every slot has one shard", (slots[0][0], slots[-1][1]) == (0, 16_383) and joined, slots)
    return shards


def under_load(report):
    """Several splits, one of a shard that came of another one, and two merges; then kill -9 of every node."""
    with Nodes(SETTINGS) as system:
        system.start()
        applications = [Checker(system, number) for number in range(CLIENTS)]
        stopping = threading.Event()
        threads = [threading.Thread(target=application.run, args=(stopping,)) for application in applications]
        for thread in threads:
            thread.start()
        try:
            wait_writes(applications, KEYS)
            proc.wait_for("every node to have said that it can split shards", lambda: able(system), ABLE_SECONDS)
            shards = reshape(report, system, "in the middle", "split", str(FIRST_SHARD))
            halves = [end - start for start, end in sorted(shards.values())[:2]]
            report.check("in the middle: both have about as many slots", max(halves) < 2 * min(halves), halves)
            wait_writes(applications, KEYS)
            shards = reshape(report, system, "at a slot", "split", str(FIRST_SHARD + 1), "--at", "9000")
            report.equal("at a slot: it is the first of the new shard", shards[max(shards)][0], 9_000)
            wait_writes(applications, KEYS)
            shards = reshape(report, system, "once more", "split", str(max(shards)))
            wait_writes(applications, KEYS)
            reshape(report, system, "and back", "merge", str(max(shards)))
            wait_writes(applications, KEYS)
            reshape(report, system, "one that the cluster was founded with", "merge", str(FIRST_SHARD + 1))
            wait_writes(applications, KEYS)
        finally:
            stopping.set()
            for thread in threads:
                thread.join()
        found = [f"{application.prefix}: {one}" for application in applications for one in application.found]
        report.equal("what clients saw that they should not", found, [])
        report.note(f"{sum(application.writes for application in applications)} writes meanwhile")

        code, said = order(system, 1, "split", "1")
        report.check("a shard that is alone is not split", code == 2 and "sharded namespace" in said, said)
        code, said = order(system, 1, "split", str(FIRST_SHARD), "--at", "16000")
        report.check("nor one at a slot that it does not hold", code == 2 and "holds the slots" in said, said)

        system.kill_everything()
        system.start()
        for application in applications:
            application.reconnect()
            report.equal(f"after kill -9 of all nodes: {application.prefix} is complete", application.wrong(), [])
        keys = sum(len(application.versions) for application in applications)

        def counted():
            # Each node counts what it leads; which ones lead something a client learns when it connects.
            library = Library(system.nodes, True)
            try:
                return library.connect().dbsize(target_nodes=redis.RedisCluster.PRIMARIES)
            finally:
                library.close()

        report.becomes("and no key is there twice", counted, keys)

        # The slot of this tag is one of the last.
        large = Application(system, True, 1 << 20, "{a}")
        for number in range(MERGE_MIB + 1):
            large.write_patiently(number)
        last, _ = max(shards_of(system, 0).items(), key=lambda shard: shard[1])
        code, said = order(system, 2, "merge", str(last))
        report.check("a large shard is not merged", code == 1 and f"more than {MERGE_MIB} MiB" in said, said)
        report.equal("and serves as before", large.wrong(), [])


def wait_writes(applications, writes):
    """Waits until every application has written so often from now on, or has found something."""
    wanted = [application.writes + writes for application in applications]

    def written():
        pairs = zip(applications, wanted, strict=True)
        return all(application.found or application.writes >= least for application, least in pairs)

    proc.wait_for("applications to go on", written, 60)


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        report.skip("splits", "Redis Cluster moves slots from node to node, one by one and when it is told to")
        return
    report.run("shards are split and merged under load", under_load, report)


if __name__ == "__main__":
    main("splits", body)
