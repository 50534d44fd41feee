"""Replicas go where the nodes are: nodes join, are drained, die for good and are forgotten, and a zone fails, while clients write through
both kinds of port. Every value says which key and version it belongs to and is checked byte by byte before it is overwritten; where a zone
fails, every key is a counter, as in `kills`.
"""

import collections
import contextlib
import json
import threading
import time

from .harness import cluster, proc
from .harness.library import Application
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.resp import Lost, ReplyError
from .kills import KILL_BOUNDS, Load, check_history, groups_of, led_by

NODES = 5
REPLICAS = 3
# Short, so that the test does not wait for long; it is still longer than a node needs to start again.
SETTINGS = {"placement.repair_after": "5s"}
KEYS = 300
VALUE = 2_000
# What clients try again, by docs/reference/errors.md, and connections that ended with a node.
RETRYABLE = {"CLUSTERDOWN", "TRYAGAIN", "UNKNOWNOUTCOME", "BUSY", "Lost", "NotSent"}
# How long all shards may take to have all their replicas again, a few of them moving at a time.
SETTLE_SECONDS = 90.0
# Where each of six nodes is. Neighbours share a zone, and a cluster is founded with replicas on neighbours: so some have to move first.
ZONES = ("a", "a", "b", "b", "c", "c")


def fetch(system, index, path):
    """What one node answers as JSON; `None` when it does not."""
    try:
        code, body = system.get(index, path)
    except OSError:
        return None
    return json.loads(body) if code == 200 else None


def held(system, index):
    """The shards of which each node shall hold a replica, as one node sees it, and those on their way."""
    plan, status = fetch(system, index, "/cluster/plan"), system.status(index)
    if not plan or not status:
        return None, None
    holders = {node["id"]: set() for node in status["nodes"]}
    for shard in status["shards"]:
        for node in shard["replicas"]:
            holders[node].add(shard["id"])
    return holders, plan


def wait_placed(system, index, without):
    """Waits until nothing moves and the nodes in `without` hold nothing; returns what each node holds."""

    def placed():
        holders, plan = held(system, index)
        if holders is None or plan["moving"] or plan["next"] or any(holders[node] for node in without):
            return None
        return holders

    return proc.wait_for(f"all replicas to be elsewhere than on {without}", placed, SETTLE_SECONDS, every=0.25)


class Writer(Application):
    """Writes the next version of one key after the other. It reads each key first, so that no write covers the loss of the one before."""

    def __init__(self, system, sharded):
        super().__init__(system, sharded, VALUE, "sharded" if sharded else "plain")
        self.acknowledged = 0
        self.errors = collections.Counter()
        self.found = []

    def run(self, stopping):
        """Goes on until told to stop."""
        while not stopping.is_set():
            error = self._rewrite(self.acknowledged % KEYS)
            if error is None:
                self.acknowledged += 1
                continue
            self.errors[error.code if isinstance(error, ReplyError) else type(error).__name__] += 1
            self.reconnect()
            time.sleep(0.05)

    def _rewrite(self, number):
        key = self.key(number)
        try:
            if key in self.allowed:
                self.found += self._judge(key, self._connected().call("GET", key))
        except (Lost, ReplyError) as error:
            return error
        return self.write(number)


class Writers:
    """One client of redis-py for each kind of port, while something else happens. They begin when every key is written."""

    def __init__(self, system):
        self.writers = [Writer(system, sharded) for sharded in (False, True)]
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=writer.run, args=(self.stopping,), daemon=True) for writer in self.writers]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        try:
            self._go_round()
        except BaseException:
            self.stopping.set()
            raise
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _go_round(self):
        wanted = {writer: writer.acknowledged + KEYS for writer in self.writers}
        proc.wait_for("every key to be read and written", lambda: all(w.acknowledged >= n for w, n in wanted.items()), 60)

    def check(self, report, what, expected=RETRYABLE):
        """Waits until every key was read and written once more, and judges what was seen since the last check."""
        self._go_round()
        for writer in self.writers:
            (errors, writer.errors), (found, writer.found) = (writer.errors, collections.Counter()), (writer.found, [])
            report.note(f"{what}: {writer.acknowledged} acknowledged {writer.prefix} writes so far; errors: {dict(errors)}")
            surprises = {code: count for code, count in errors.items() if code not in expected}
            report.equal(f"{what}: errors that the {writer.prefix} client is not to expect", surprises, {})
            report.equal(f"{what}: {writer.prefix} values that were lost or wrong", found[:5], [])


def check_replicas(report, what, holders):
    """Every shard has as many replicas as it should."""
    system_members = NODES if sum(map(bool, holders.values())) >= NODES else REPLICAS
    counts = collections.Counter(shard for shards in holders.values() for shard in shards)
    missing = [shard for shard, count in counts.items() if count != (REPLICAS if shard else system_members)]
    report.equal(f"{what}: every shard has all its replicas", missing, [])


def lost_and_drained(report):
    """A node dies for good; then another one is drained and switched off."""
    with Nodes(SETTINGS, nodes=NODES) as system:
        system.start()
        with Writers(system) as writers:
            holders = wait_placed(system, 0, [])
            report.check("each of five nodes is a member of the system shard", all(0 in shards for shards in holders.values()), holders)
            began = time.monotonic()
            system.kill_node(4)
            holders = wait_placed(system, 0, [5])
            report.note(f"a node lost for good: all replicas made anew within {time.monotonic() - began:.1f} s")
            check_replicas(report, "a node lost for good", holders)
            writers.check(report, "a node lost for good")

            code, said = order(system, 0, "drain", "9")
            report.check("draining a node that there is not is refused", code == 2 and "no node 9" in said, said)
            code, said = order(system, 1, "drain", "4")
            report.check("a node is drained", code == 0, said)
            holders = wait_placed(system, 0, [4, 5])
            report.becomes("and says so", lambda: "n4 is drained" in order(system, 2, "plan")[1], True)
            proc.wait_for("node 4 to have given everything up", lambda: _gave_up(system, 3), SETTLE_SECONDS)
            system.kill_node(3)
            check_replicas(report, "a node drained and switched off", holders)
            writers.check(report, "a node drained and switched off")
        code, said = order(system, 0, "drain", "3")
        report.check("a node is drained though its replicas have nowhere to go", code == 0, said)
        # The other nodes hear of a new map with the next exchange.
        said = "2 nodes can hold replicas, and shards need 3"
        proc.wait_for("another node to say what is missing", lambda: said in order(system, 1, "plan")[1], 10)
        report.count(1, "what is missing is said on every node")
        code, said = order(system, 0, "drain", "2")
        report.check("no more nodes than replicas need are drained", code == 2 and "add a node first" in said, said)
        report.equal("a dead node is forgotten", order(system, 2, "forget", "5")[0], 0)


def grown_and_shrunk(report):
    """Three nodes become four, five, four and three again, under load all the while."""
    with Nodes(SETTINGS, nodes=3, later=2) as system:
        system.start()
        with Writers(system) as writers:
            for nodes in (4, 5):
                index = system.join_node()
                proc.wait_for(f"node {nodes} to be ready", lambda index=index: system.ready(index), 60)
                _wait_balanced(report, system, f"grown to {nodes} nodes", nodes)
                writers.check(report, f"grown to {nodes} nodes", expected=() if nodes == 4 else RETRYABLE)
            report.becomes("every node is known to every other", lambda: sorted(held(system, 4)[0] or ()), [1, 2, 3, 4, 5])
            code, said = order(system, 0, "forget", "5")
            report.check("a node that holds something is not forgotten", code == 2 and "drain it first" in said, said)
            for nodes in (4, 3):
                _take_out(report, system, nodes)
                _wait_balanced(report, system, f"shrunk to {nodes} nodes", nodes)
                writers.check(report, f"shrunk to {nodes} nodes")
        system.start_node(4)
        ended = system.processes.pop(4).wait(30)
        report.check("a forgotten node does not start again", ended != 0, system.log(4)[-300:])


def _take_out(report, system, index):
    """A node is drained and forgotten."""
    node = index + 1
    report.equal(f"node {node} is drained", order(system, 0, "drain", str(node))[0], 0)
    wait_placed(system, 0, [node])
    proc.wait_for(f"node {node} to have given everything up", lambda: _gave_up(system, index), SETTLE_SECONDS)
    # It is refused while any shard moves.
    report.becomes("and forgotten", lambda: order(system, 1, "forget", str(node))[0], 0, SETTLE_SECONDS)
    ended = system.processes[index].wait(30)
    del system.processes[index]
    report.check("by which it ends, and says why", ended != 0 and "was removed from the cluster" in system.log(index), ended)


def _wait_balanced(report, system, what, nodes):
    """Each of so many nodes holds and leads its share of the sharded namespace, give or take a tenth or one shard."""
    counts = {}

    def uneven():
        shards = system.shards("cluster")
        counts["replicas"] = collections.Counter(node for shard in shards for node in shard["replicas"])
        counts["leaders"] = collections.Counter(shard["leader"] for shard in shards)
        return {kind: dict(count) for kind, count in counts.items() if not _is_even(count, nodes)}

    report.becomes(f"{what}: replicas and leaders are balanced", uneven, {}, SETTLE_SECONDS)
    report.note(f"{what}: " + ", ".join(f"{kind} {sorted(count.values())}" for kind, count in counts.items()))
    check_replicas(report, what, wait_placed(system, 0, []))


def _is_even(count, nodes):
    fair = count.total() / nodes
    return set(count) == set(range(1, nodes + 1)) and all(abs(n - fair) <= max(fair / 10, 1) for n in count.values())


class InRegions(Nodes):
    """The first node is in one region, the others are in another one."""

    def options(self, index):
        """Each knows its own."""
        return ["--set", f"region={'eu' if index else 'us'}"]


def kept_in_a_region(report):
    """A namespace leaves a region under load, and does not go back there when a node dies."""

    def nodes_of_default():
        return sorted(system.shards("default")[0]["replicas"])

    with InRegions({**SETTINGS, "namespaces.cluster.shards": 2}, nodes=4) as system:
        system.start()
        with Writers(system) as writers:
            code, said = order(system, 0, "reside", "default", "us")
            report.check("a region with too few nodes is refused", code == 2 and "add a node first" in said, said)
            report.becomes("a namespace is ordered into a region", lambda: order(system, 0, "reside", "default", "eu")[0], 0)
            report.becomes("and moves there", nodes_of_default, [2, 3, 4], SETTLE_SECONDS)
            check_replicas(report, "kept in a region", wait_placed(system, 0, []))
            writers.check(report, "kept in a region")
        code, said = order(system, 0, "drain", "4")
        report.check("a node that its region needs is not drained", code == 2 and "add a node there" in said, said)
        system.kill_node(3)
        report.becomes("all else leaves a dead node", lambda: (held(system, 0)[0] or {}).get(4), {1}, SETTLE_SECONDS)
        said = order(system, 0, "plan")[1]
        report.check("the plan says what is missing", "2 nodes in the regions of namespace default" in said, said)


def zone_lost(report):
    """All nodes of a zone die at once. It stays away until the others hold all replicas, and comes back, under load all the while."""
    with Nodes(SETTINGS, nodes=len(ZONES), zones=ZONES) as system:
        system.start()
        with _zones_apart(report, system, 0, "founded in three zones"):
            wait_placed(system, 0, [])
        load = Load(system, groups_of(system))
        load.start()
        try:
            system.settle()
            zone = ZONES[system.wait_leader()]
            lost = [index for index, other in enumerate(ZONES) if other == zone]
            witness = next(index for index, other in enumerate(ZONES) if other != zone)
            report.within("a zone is lost: writes to all its shards go on", _kill_zone(system, load, lost), KILL_BOUNDS[1])
            began = time.monotonic()
            wait_placed(system, witness, [index + 1 for index in lost])
            report.note(f"a zone is lost: all replicas made anew in the others within {time.monotonic() - began:.1f} s")
            for index in lost:
                system.start_node(index)
            with _zones_apart(report, system, witness, "the zone is back, and a node is drained"):
                report.equal("a node of that zone is drained", order(system, witness, "drain", str(lost[0] + 1))[0], 0)
                wait_placed(system, witness, [lost[0] + 1])
        finally:
            load.finish()
        check_history(report, system, load, "a zone is lost: ")
        report.equal("a zone is lost: every process lives", system.dead(), {})


def _kill_zone(system, load, lost):
    """kill -9 of these nodes at once: seconds until each shard that one of them led has acknowledged a write that began afterwards."""
    hit = {name for index in lost for name in led_by(system, load.groups, index)}
    began = time.monotonic()
    system.kill_nodes(lost)
    killed = time.monotonic()

    def gaps():
        found = [load.next_ack(name, killed) for name in hit]
        return None if None in found else found

    return killed - began + max(proc.wait_for("writes to all shards that the zone led", gaps, 20))


@contextlib.contextmanager
def _zones_apart(report, system, index, what):
    """Waits until every shard has a replica in each zone. From then on none is placed otherwise, in any map that one node is seen to have."""
    report.becomes(f"{what}: every shard has a replica in each", lambda: _crowded(system, index), {}, SETTLE_SECONDS)
    stopping, found = threading.Event(), {}

    def watch():
        while not stopping.wait(0.05):
            found.update(_crowded(system, index) or {})

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        stopping.set()
        watcher.join()
    report.equal(f"{what}: shards that had two replicas in one zone meanwhile", found, {})


def _crowded(system, index):
    """Shards that are not to be in each zone once, with the zones where their replicas are to be."""
    known = fetch(system, index, "/cluster/map")
    if not known:
        return None
    zones = {int(node): record["zone"] for node, record in known["nodes"].items()}
    where = {shard: sorted(zones[node] for node in record["replicas"]) for shard, record in known["shards"].items()}
    return {shard: found for shard, found in where.items() if found != sorted(set(ZONES))}


def _gave_up(system, index):
    status = system.status(index)
    return status and not any(shard["hosted"] for shard in status["shards"])


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        report.skip("placement", "Redis Cluster moves slots when it is told to, and replicas never")
        return
    report.run("a node lost, a node drained", lost_and_drained, report)
    report.run("nodes join and leave", grown_and_shrunk, report)
    report.run("a namespace is kept in a region", kept_in_a_region, report)
    report.run("a zone is lost", zone_lost, report)


if __name__ == "__main__":
    main("placement", body)
