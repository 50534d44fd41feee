"""Replicas go where the nodes are: nodes join, are drained, die for good and are forgotten, and a zone fails, while clients write through
both kinds of port. Every value says which key and version it belongs to and is checked byte by byte; where a zone fails, every key is a
counter, as in `kills`.
"""

import collections
import json
import threading
import time

from .harness import cluster, proc
from .harness.library import Application
from .harness.nodes import Nodes, order
from .harness.proc import TIME_SCALE
from .harness.report import main
from .harness.resp import ReplyError
from .kills import KILL_BOUNDS, Load, check_history, groups_of, led_by

NODES = 5
REPLICAS = 3
# Short, so that the test does not wait for long; it is still longer than a node needs to start again.
SETTINGS = {"placement.repair_after": f"{round(5 * TIME_SCALE)}s"}
KEYS = 300
VALUE = 2_000
# What clients try again, by docs/errors.md, and connections that ended with a node.
RETRYABLE = {"CLUSTERDOWN", "TRYAGAIN", "UNKNOWNOUTCOME", "BUSY", "Lost", "NotSent"}
# How long all shards may take to have all their replicas again, a few of them moving at a time.
SETTLE_SECONDS = 90.0
# Where each of six nodes is. Neighbours share a zone, and a cluster is founded with replicas on neighbours: so some have to move first.
ZONES = ("a", "a", "b", "b", "c", "c")


def held(system, index):
    """The shards of which each node shall hold a replica, as one node sees it, and those on their way."""
    try:
        code, body = system.get(index, "/cluster/plan")
    except OSError:
        return None, None
    status = system.status(index)
    if code != 200 or not status:
        return None, None
    plan = json.loads(body)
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


class Writers:
    """One client of redis-py for each kind of port that writes the next version of one key after the other, until told to stop."""

    def __init__(self, system):
        self.models = [Application(system, sharded, VALUE, name) for sharded, name in ((False, "plain"), (True, "sharded"))]
        self.stopping = threading.Event()
        self.errors = collections.Counter()
        self.threads = [threading.Thread(target=self._write, args=(model,)) for model in self.models]

    def _write(self, model):
        number = 0
        while not self.stopping.is_set():
            error = model.write(number % KEYS)
            if error is not None:
                self.errors[error.code if isinstance(error, ReplyError) else type(error).__name__] += 1
                model.reconnect()
                time.sleep(0.05)
            number += 1

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()


def _check(report, system, what, holders, writers):
    system_members = NODES if sum(map(bool, holders.values())) >= NODES else REPLICAS
    missing = [
        shard
        for shard in set().union(*holders.values())
        if sum(shard in shards for shards in holders.values()) != (REPLICAS if shard else system_members)
    ]
    report.equal(f"{what}: every shard has all its replicas", missing, [])
    surprises = {code: count for code, count in writers.errors.items() if code not in RETRYABLE}
    report.equal(f"{what}: errors that clients are not told to expect", surprises, {})
    for model in writers.models:
        model.reconnect()
        wrong = model.wrong()
        report.equal(f"{what}: every {model.prefix} value is right", wrong, [])


def lost_and_drained(report):
    """A node dies for good; then another one is drained and switched off."""
    with Nodes(SETTINGS, nodes=NODES) as system:
        system.start()
        writers = Writers(system)
        with writers:
            holders = wait_placed(system, 0, [])
            report.check("each of five nodes is a member of the system shard", all(0 in shards for shards in holders.values()), holders)
            began = time.monotonic()
            system.kill_node(4)
            holders = wait_placed(system, 0, [5])
            report.note(f"a node lost for good: all replicas made anew within {time.monotonic() - began:.1f} s")
        _check(report, system, "a node lost for good", holders, writers)

        code, said = order(system, 0, "drain", "9")
        report.check("draining a node that there is not is refused", code == 2 and "no node 9" in said, said)
        writers = Writers(system)
        with writers:
            code, said = order(system, 1, "drain", "4")
            report.check("a node is drained", code == 0, said)
            holders = wait_placed(system, 0, [4, 5])
            report.becomes("and says so", lambda: "n4 is drained" in order(system, 2, "plan")[1], True)
            proc.wait_for("node 4 to have given everything up", lambda: _gave_up(system, 3), SETTLE_SECONDS)
            system.kill_node(3)
        _check(report, system, "a node drained and switched off", holders, writers)
        code, said = order(system, 0, "drain", "3")
        report.check("a node is drained though its replicas have nowhere to go", code == 0, said)
        # The other nodes hear of a new map with the next exchange.
        said = "2 nodes can hold replicas, and shards want 3"
        proc.wait_for("another node to say what is missing", lambda: said in order(system, 1, "plan")[1], 10)
        report.count(1, "what is missing is said on every node")
        code, said = order(system, 0, "drain", "2")
        report.check("no more nodes than replicas need are drained", code == 2 and "add a node first" in said, said)


def grown_and_shrunk(report):
    """Three nodes become five, then four and three again, under load all the while."""
    with Nodes(SETTINGS, nodes=3, later=2) as system:
        system.start()
        writers = Writers(system)
        with writers:
            for _ in range(2):
                index = system.join_node()
                proc.wait_for(f"node {index + 1} to be ready", lambda index=index: system.ready(index), 60)
            counts = proc.wait_for("shards to be spread over five nodes", lambda: _spread(system), SETTLE_SECONDS)
            report.note(f"replicas of the sharded namespace on each of five nodes: {counts}")
            holders = wait_placed(system, 0, [])
            report.becomes("every node is known to every other", lambda: sorted(held(system, 4)[0] or ()), [1, 2, 3, 4, 5])
        _check(report, system, "grown to five nodes", holders, writers)

        writers = Writers(system)
        with writers:
            code, said = order(system, 0, "forget", "5")
            report.check("a node that holds something is not forgotten", code == 2 and "drain it first" in said, said)
            report.equal("a node is drained", order(system, 0, "drain", "5")[0], 0)
            wait_placed(system, 0, [5])
            proc.wait_for("node 5 to have given everything up", lambda: _gave_up(system, 4), SETTLE_SECONDS)
            code, said = order(system, 1, "forget", "5")
            report.check("and forgotten", code == 0, said)
            ended = system.processes[4].wait(30 * TIME_SCALE)
            report.check("by which it ends, and says why", ended != 0 and "has forgotten this node" in system.log(4), ended)
            del system.processes[4]
            system.kill_node(3)
            holders = wait_placed(system, 0, [4])
            report.equal("a dead node is forgotten", order(system, 2, "forget", "4")[0], 0)
            holders = proc.wait_for("three nodes to be left", lambda: _only(held(system, 1)[0], {1, 2, 3}), 10)
        _check(report, system, "shrunk to three nodes", holders, writers)
        system.start_node(4)
        ended = system.processes.pop(4).wait(30 * TIME_SCALE)
        report.check("a forgotten node does not start again", ended != 0, system.log(4)[-300:])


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
            holders = wait_placed(system, 0, [])
        _check(report, system, "kept in a region", holders, writers)
        system.kill_node(3)
        report.becomes("all else leaves a dead node", lambda: (held(system, 0)[0] or {}).get(4), {1}, SETTLE_SECONDS)
        said = order(system, 0, "plan")[1]
        report.check("the plan says what is missing", "2 nodes in the regions of namespace default" in said, said)


def zone_lost(report):
    """All nodes of a zone die at once. It stays away until the others hold all replicas, and comes back, under load all the while."""
    with Nodes(SETTINGS, nodes=len(ZONES), zones=ZONES) as system:
        system.start()
        _wait_zones(report, system, 0, "founded in three zones")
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
            _wait_zones(report, system, witness, "the zone is back")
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


def _wait_zones(report, system, index, what):
    """Every shard has a replica in each zone, as one node sees it, and nothing moves any more."""
    report.becomes(f"{what}: every shard has a replica in each", lambda: _crowded(system, index), {}, SETTLE_SECONDS)
    wait_placed(system, index, [])


def _crowded(system, index):
    """Shards that are not in each zone once, with the zones where their replicas are."""
    status = system.status(index)
    if not status:
        return None
    zones = {node["id"]: node["zone"] for node in status["nodes"]}
    where = {shard["id"]: sorted(zones[node] for node in shard["replicas"]) for shard in status["shards"]}
    return {shard: found for shard, found in where.items() if found != sorted(set(ZONES))}


def _spread(system):
    """How many replicas of the sharded namespace each of five nodes holds, once that is a fifth each, give or take ten percent."""
    status = system.status(0) or {"shards": []}
    shards = [shard for shard in status["shards"] if shard["namespace"] == "cluster"]
    counts = collections.Counter(node for shard in shards for node in shard["replicas"])
    fair = sum(counts.values()) / 5
    return sorted(counts.values()) if len(counts) == 5 and all(abs(n - fair) <= fair / 10 for n in counts.values()) else None


def _only(holders, nodes):
    return holders if holders and set(holders) == nodes else None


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
