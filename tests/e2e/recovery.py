"""Three of five nodes are gone for good: `polder cluster recover` explains, refuses what is not meant, and lets the other two go on."""

import re

from .harness import cluster, proc
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.slots import slot_of
from .harness.versions import Model
from .placement import SETTLE_SECONDS, wait_placed

LOST = ("3", "4", "5")
KEYS = 100
# Of five shards on neighbouring nodes two keep a majority, two keep one replica, and one keeps none.
SETTINGS = {"namespaces.cluster.shards": 5}


def in_step(system):
    """Whether all replicas of each shard have applied the same: then whoever survives has everything."""
    views = [system.status(index) for index in system.processes]
    applied = {(shard["id"], shard["applied"]) for view in views if view for shard in view["shards"] if shard["hosted"]}
    return all(views) and len(applied) == len(dict(applied))


def explained(report, system):
    """What is said before anything is done; the slots that will be empty."""
    report.becomes("the plan names the way", lambda: "polder cluster recover" in order(system, 0, "plan")[1], True)
    report.becomes("it is explained", lambda: order(system, 0, "recover", *LOST)[0], 0)
    code, said = order(system, 0, "recover", *LOST[:2], "--accept-data-loss")
    report.check("every other node has to answer", code == 2 and "n5 does not answer" in said, said)
    said = order(system, 0, "recover", *LOST)[1]
    print(said)
    report.check("with what is lost", "Acknowledged writes" in said and "Nothing was changed" in said, said)
    report.check("without a grown namespace, no transaction is torn", "torn" not in said, said)
    emptied = re.findall(r"(\d+)-(\d+) +EMPTY", said)
    report.equal("one shard has no replica left", len(emptied), 1)
    return range(int(emptied[0][0]), int(emptied[0][1]) + 1)


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        return report.skip("recovery", "Redis Cluster has no majorities of replicas")
    with Nodes(SETTINGS, nodes=5, later=1) as system:
        system.start()
        wait_placed(system, 0, [])
        plain, sharded = models = [Model(system, is_sharded, 100, "kept") for is_sharded in (False, True)]
        for number in range(KEYS):
            plain.write_patiently(number)
            sharded.write_patiently(number)
        code, said = order(system, 0, "recover", *LOST, "--accept-data-loss")
        report.check("nodes that run are not lost", code == 2 and "n3 runs" in said, said)
        proc.wait_for("all replicas to have everything", lambda: in_step(system), 30)
        system.kill_nodes([int(node) - 1 for node in LOST])

        emptied = explained(report, system)
        code, said = order(system, 0, "recover", *LOST, "--accept-data-loss")
        report.check("it is done", code == 0, said)
        sharded.allowed |= {key: {0} for key in sharded.allowed if slot_of(key) in emptied}
        for model in models:
            model.reconnect()
            report.equal("everything is there that a survivor had", model.wrong(), [])
            for number in range(KEYS):
                model.write_patiently(number)

        system.start_node(2)
        report.equal("a lost node that comes back ends", system.processes[2].wait(30), 5)
        del system.processes[2]
        newcomer = system.join_node()
        whole = lambda: {tuple(sorted(shard["replicas"])) for shard in system.shards()}
        report.becomes("with a new node every shard has three replicas", whole, {(1, 2, newcomer + 1)}, SETTLE_SECONDS)
        wait_placed(system, 0, [])
        system.kill_everything()
        for index in (1, newcomer):
            system.start_node(index)
        for model in models:
            model.reconnect()
            report.equal("after kill -9 of all, two of them have what was written since", model.wrong(), [])


if __name__ == "__main__":
    main("recovery", body)
