"""`polder cluster recover` names the shards on which it may tear transactions, and leaves no key locked."""

import json
from urllib.request import Request, urlopen

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection, ask, encode
from .harness.restores import polder, succeeds
from .harness.scrapes import Scrape
from .harness.slots import tag_for

WARNING = "Transactions may be torn"
# A leader without followers goes on for this election timeout, in which it coordinates a transaction.
SETTINGS = {"namespaces.cluster.shards": 1, "raft.election_timeout": "3s", "placement.repair_after": "1h"}
COORDINATOR, ELSEWHERE = [1, 2, 3], [4, 5, 1]


def records(system, index=0):
    shards = json.loads(system.get(index, "/cluster/map")[1])["shards"]
    return {int(shard): record for shard, record in shards.items()}


def place(system, wanted):
    """Moves the replicas of shards to given nodes, where they stay."""
    node = system.nodes[0]
    succeeds(node, "cluster", "pause")

    def rest():
        return not any(record.get("moving") for record in records(system).values())

    proc.wait_for("placement to stop", rest)
    for shard, replicas in wanted.items():
        command = {"command": "place", "shard": shard, "replicas": replicas, "epoch": records(system)[shard]["epoch"]}
        url = f"http://{node.host}:{node.http}/api/v1/cluster/commands"
        urlopen(Request(url, json.dumps(command).encode(), {"Content-Type": "application/json"})).close()
    proc.wait_for("the map", lambda: all(records(system)[shard]["replicas"] == wanted[shard] for shard in wanted))
    proc.wait_for("the moves", rest)


def preview(system, index, lost):
    """The words of each line of the warning, and the same warning as JSON."""
    node = system.nodes[index]
    proc.wait_for("the preview", lambda: polder(node, "cluster", "recover", *lost)[0] == 0, every=0.3)
    _, said = system.admin(index, "cluster", "recover", *map(str, lost))
    rows = [line.split() for line in said.split(WARNING)[1].split("\n\n")[1].splitlines()[1:]]
    return rows, succeeds(node, "cluster", "recover", *lost)["torn_transactions"]


@pytest.mark.parametrize(("fate", "lost"), [("recovered", [1, 3]), ("emptied", [1, 2, 3])])
def test_a_lost_coordinator_is_named_and_its_locks_end(fate, lost):
    with Nodes(SETTINGS, nodes=5).start() as system:
        succeeds(system.nodes[0], "namespace", "set", "default", "--shards", 2)
        for name, shards in (("spared", 2), ("ungrown", 1)):
            succeeds(system.nodes[0], "namespace", "create", name, "--layout", "single", "--shards", shards)
        coordinator, participant = system.shards("default")
        keys = [tag_for(*shard["slots"]) for shard in (coordinator, participant)]
        hit = {shard["id"] for shard in (coordinator, *system.shards("cluster"), *system.shards("ungrown"))}
        place(system, {shard: COORDINATOR if shard in hit else ELSEWHERE for shard in records(system)})
        system.wait_led_by(0)
        ask(system.nodes[0].redis, "MSET", keys[0], "old", keys[1], "old")
        system.settle()

        def is_prepared():
            return any(Scrape(system, index).sum("polder_cross_shard_oldest_prepared_seconds") > 0 for index in (3, 4))

        proc.wait_for("the first transaction to be installed", lambda: not is_prepared())
        # Only node 1 gets the commit record.
        system.kill_nodes([1, 2])
        with Connection(system.nodes[0].redis) as client:
            client.send(encode("MSET", keys[0], "new", keys[1], "new"))
            proc.wait_for("the participant to prepare", is_prepared)
            system.kill_node(0)
        if fate == "recovered":
            system.start_node(1)

        rows, torn = preview(system, 3, lost)
        shards = {"recovered": [], "emptied": [], "intact": [participant["id"]], fate: [coordinator["id"]]}
        assert torn == [{"namespace": "default", **shards}]
        assert rows == [["default", *(f"s{ids[0]}" if ids else "-" for ids in shards.values())]]
        assert is_prepared()

        assert succeeds(system.nodes[3], "cluster", "recover", *lost, "--accept-data-loss")["torn_transactions"] == torn
        proc.wait_for("the locks to end", lambda: not is_prepared())
        proc.wait_for("all slots to be served", lambda: not any("forming" in it for it in records(system, 3).values()))
        assert ask(system.nodes[3].redis, "GETSET", keys[1], "free") == b"old"
        assert system.dead() == {}
