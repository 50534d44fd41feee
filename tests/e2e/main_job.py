"""The first thing a user does: start, write and read on every node and both ports, lose a node, stop, start again."""

import json
import signal
import subprocess
import time

from .harness import cluster, proc
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent, ReplyError, ask

WRITES_DURING_FAILURE = 200


def cli(port, *words, cluster_mode=False):
    """redis-cli as a user types it; returns what it prints."""
    command = ["redis-cli", *(["-c"] if cluster_mode else []), "-p", str(port), *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=proc.DEADLINE_SECONDS, check=False).stdout.strip()


def set_and_get(report, system):
    """Each node takes a write on each port, and every other node returns it."""
    for node in system.nodes:
        report.equal(f"SET on plain port {node.redis}", cli(node.redis, "SET", f"plain:{node.index}", "one"), "OK")
        said = cli(node.cluster, "SET", f"sharded:{node.index}", "two", cluster_mode=True)
        report.equal(f"SET on sharded port {node.cluster}", said, "OK")
    read_back(report, system, "before")


def read_back(report, system, when):
    """Every node returns what was written through every other."""
    plain = {cli(n.redis, "GET", f"plain:{i}") for n in system.nodes for i in range(len(system.nodes))}
    report.equal(f"GET on every plain port, {when}", plain, {"one"})
    sharded = {cli(n.cluster, "GET", f"sharded:{i}", cluster_mode=True) for n in system.nodes for i in range(len(system.nodes))}
    report.equal(f"GET on every sharded port, {when}", sharded, {"two"})


def redirects(report, system):
    """A cluster client is redirected; one that does not route is served anyway on the plain port."""
    report.becomes("all nodes but the owner answer MOVED", lambda: sum(map(_moves, system.nodes)), len(system.nodes) - 1)
    slots = ask(system.nodes[0].cluster, "CLUSTER", "SLOTS")
    covered = sum(row[1] - row[0] + 1 for row in slots)
    report.equal("CLUSTER SLOTS covers all slots", covered, 16384)
    masters = lambda: len({row[2][1] for row in ask(system.nodes[0].cluster, "CLUSTER", "SLOTS")})
    report.becomes("leaders are spread over the nodes", masters, len(system.nodes))


def _moves(node):
    """Whether a node sends a cluster client elsewhere."""
    try:
        ask(node.cluster, "GET", "sharded:0")
    except ReplyError as error:
        return error.code == "MOVED"
    return False


def writes_go_on(report, system, victim):
    """kill -9 of one child: writes through the others go on, and the child is started again."""
    others = [node for node in system.nodes if node.index != victim]
    pid = system.signal(victim, signal.SIGKILL)
    done, refused, end = 0, [], time.monotonic() + proc.DEADLINE_SECONDS
    while done < WRITES_DURING_FAILURE and time.monotonic() < end:
        try:
            with Connection(others[done % len(others)].redis) as connection:
                connection.call("SET", f"during:{victim}:{done}", done)
            done += 1
        except (ReplyError, NotSent, Lost) as error:
            refused.append(str(error))
            time.sleep(0.01)
    report.check(f"writes go on without node {victim}", done == WRITES_DURING_FAILURE, refused[-3:])
    report.note(f"{len(refused)} writes were refused while node {victim} was replaced as leader")
    proc.wait_for("the node to be started again", lambda: system.pid(victim) not in (None, pid))
    system.wait_ready()
    system.settle()
    code, _ = system.get(victim, "/livez")
    report.equal(f"node {victim} is back", code, 200)
    values = ask(system.nodes[victim].redis, "MGET", *(f"during:{victim}:{n}" for n in range(WRITES_DURING_FAILURE)))
    report.equal("it returns what was written without it", [int(value or -1) for value in values], list(range(WRITES_DURING_FAILURE)))


def status_command(report, system):
    """What the node tells about itself."""
    status = system.status(0)
    report.equal("/status names every node", len(status["nodes"]), len(system.nodes))
    report.check("16 shards of the sharded namespace", len(system.shards("cluster")) == 16, json.dumps(status)[:300])
    report.check("INFO speaks of Redis 7.4", b"redis_version:7.4" in ask(system.nodes[0].redis, "INFO", "server"))


def body(report):
    """The part."""
    if cluster.against_redis():
        report.skip("the main job", "it asks for three nodes behind the plain ports, which redis-server does not have")
        return
    with cluster.DevCluster() as system:
        system.start()
        system.settle()
        set_and_get(report, system)
        redirects(report, system)
        status_command(report, system)
        leader = system.wait_leader()
        writes_go_on(report, system, leader)
        writes_go_on(report, system, (leader + 1) % len(system.nodes))
        report.equal("Ctrl-C exits with 0", system.stop(), 0)
        system.start()
        system.settle()
        read_back(report, system, "after a restart")
        report.equal("SIGTERM exits with 0 too", system.stop(signal.SIGTERM), 0)


if __name__ == "__main__":
    main("main-job", body)
