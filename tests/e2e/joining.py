"""Who may take part in a cluster: nodes join with tokens, each of which lets one in, and copies of nodes and nodes of other clusters are told
to go, while the cluster serves.
"""

import shutil
import subprocess
import time

from .harness import cluster, proc
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.resp import Lost, NotSent, ReplyError, ask

# The exit code of a node that the others refuse.
REFUSED = 6
# A copy is refused once others have said for five election timeouts that it is one.
REFUSE_SECONDS = 60.0
READY_SECONDS = 60.0


def make_token(system, index, *words):
    """`polder cluster token …`, asked of one node: the token."""
    http = f"127.0.0.1:{system.nodes[index].http}"
    command = [*system.command, "cluster", "token", *words, "--http", http]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
    if done.returncode != 0:
        raise RuntimeError(f"no token was made: {done.stderr}")
    return done.stdout.strip()


def ports_of(node):
    """The words by which a node listens on the ports of this one."""
    ports = {"redis": node.redis, "redis_cluster": node.cluster, "peer": node.peer, "http": node.http, "etcd": node.etcd}
    return [word for name, port in ports.items() for word in ("--set", f"listen.{name}=127.0.0.1:{port}")]


def joining(system, index, data):
    """The words that start a node with nothing but a member's address, its own ports, and a token in its environment."""
    member = f"127.0.0.1:{system.nodes[0].peer}"
    return [*system.command, "join", member, "--data-dir", str(data), "--set", "workers=1", *ports_of(system.nodes[index])]


def is_refused(report, system, what, command, reason, token=""):
    """Runs a node that must end by itself and say why."""
    environment = {**system.environment, "POLDER_JOIN_TOKEN": token} if token else system.environment
    limit = REFUSE_SECONDS
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=limit, env=environment)
    said = done.stdout + done.stderr
    holds = done.returncode == REFUSED and reason in said
    report.check(f"{what}: refused, with the reason", holds, f"exit code {done.returncode}: {said[-300:]}")


def serves(report, system, what):
    """Every node that runs takes a write and reads it."""

    def answer(port):
        try:
            return ask(port, "SET", "k", what), ask(port, "GET", "k")
        except (ReplyError, Lost, NotSent):
            return None

    for index in sorted(system.processes):
        port = system.nodes[index].redis
        report.becomes(f"{what}: node {index + 1} serves", lambda port=port: answer(port), ("OK", what.encode()), 20)


def tokens(report):
    """A cluster that lets nodes in by token alone."""
    with Nodes({}, nodes=3, later=2) as system:
        system.start()
        report.equal("a cluster wants a token from every new node", order(system, 1, "admission", "token")[0], 0)
        system.start_node(3)
        ended = system.processes.pop(3).wait(REFUSE_SECONDS)
        said = system.log(3)
        report.check("no token: refused, with the reason", ended == REFUSED and "needs a token" in said, said[-300:])

        scratch = system.data / "scratch"
        good = make_token(system, 0)
        report.check("a token names the node and the cluster", good.startswith("4.disks."), good[:8])
        wrong = good[:-1] + ("1" if good[-1] == "0" else "0")
        command = joining(system, 4, scratch / "wrong")
        is_refused(report, system, "a wrong token", command, "no such token for node 4", wrong)
        brief = make_token(system, 2, "--ttl", "1s")
        time.sleep(2)
        command = joining(system, 4, scratch / "expired")
        is_refused(report, system, "an expired token", command, "has expired", brief)

        _joins(report, system, good, scratch / "new")
        command = joining(system, 4, scratch / "used")
        is_refused(report, system, "a used token", command, "has already admitted node 4", good)
        command = [*joining(system, 4, scratch / "used"), "--token", good]
        is_refused(report, system, "a used token in the command line", command, "has already admitted node 4")
        serves(report, system, "after all that came")


def _joins(report, system, token, data):
    """The right token lets a node in, and the same command starts it again."""
    command, environment = joining(system, 3, data), {**system.environment, "POLDER_JOIN_TOKEN": token}
    for what in ("the right token", "the same command again"):
        with open(system.folder(3) / "log.txt", "ab") as log:
            system.processes[3] = subprocess.Popen(
                command, stdout=log, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, env=environment
            )
        system.count = 4
        proc.wait_for(f"{what}: the node to be ready", lambda: system.ready(3) or system.dead(), READY_SECONDS)
        report.equal(f"{what}: the node runs", system.dead(), {})
        report.becomes(f"{what}: the others know it", lambda: _alive(system), [1, 2, 3, 4], 20)
        if what == "the right token":
            system.kill_node(3)


def _alive(system):
    """The nodes that the first one hears."""
    status = system.status(0) or {"nodes": []}
    return sorted(node["id"] for node in status["nodes"] if node["alive"])


def copied(report):
    """A copy of a node's data directory, started while the node runs, and after it has gone on."""
    with Nodes({}, nodes=3, later=1) as system:
        system.start()
        system.stop_node(2)
        copy = system.data / "copy"
        shutil.copytree(system.data_of(2), copy)
        system.start_node(2)
        system.wait_ready()
        config = system.folder(2) / "polder.toml"
        command = [*system.command, "start", "--config", str(config), "--set", f"data_dir={copy}", *ports_of(system.nodes[3])]
        is_refused(report, system, "a copy of a node that runs", command, "another process runs as node 3")
        serves(report, system, "a copy was started")
        system.stop_node(2)
        reason = "has run since this copy of its data_dir was made"
        is_refused(report, system, "a copy that is out of date", command, reason)
        system.start_node(2)
        system.wait_ready()
        serves(report, system, "the node itself is back")


def foreign(report):
    """Two clusters of one name: a token of one is none for the other, and a node that is led to the other one harms neither."""
    with Nodes({}, nodes=3, later=1) as ours, Nodes({}, nodes=3) as theirs:
        theirs.start()
        ours.start()
        token = make_token(theirs, 0)
        command = joining(ours, 3, ours.data / "lost")
        is_refused(report, ours, "a token of another cluster", command, "no such token for node 4", token)

        ours.stop_node(2)
        config = ours.folder(2) / "polder.toml"
        astray = [f"peers.{index + 1}.peer=127.0.0.1:{theirs.nodes[index].peer}" for index in (0, 1)]
        command = [*ours.command, "start", "--config", str(config)]
        command += [word for setting in astray for word in ("--set", setting)]
        with open(ours.folder(2) / "log.txt", "ab") as log:
            ours.processes[2] = subprocess.Popen(
                command, stdout=log, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, env=ours.environment
            )
        said = "another cluster of the same name"
        proc.wait_for("the node to say where it was led", lambda: said in ours.log(2), 20)
        proc.wait_for("the other cluster to say who came", lambda: said in theirs.log(0) + theirs.log(1), 20)
        report.count(2, "both sides say that they are of different clusters")
        ours.wait_ready()
        serves(report, ours, "the cluster whose node went astray")
        serves(report, theirs, "the cluster that it came to")
        report.equal("every process lives", (ours.dead(), theirs.dead()), ({}, {}))


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        report.skip("joining", "Redis Cluster lets in whom it is told to")
        return
    report.run("tokens", tokens, report)
    report.run("a copied data directory", copied, report)
    report.run("a foreign cluster", foreign, report)


if __name__ == "__main__":
    main("joining", body)
