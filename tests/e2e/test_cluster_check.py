"""`polder cluster check --wait`."""

import json
import subprocess

from .harness.nodes import Nodes

SETTINGS = {"namespaces.cluster.shards": 1}


def check(system):
    """The exit code and output. Replicas wait 30 s for one that is missing."""
    command = [*system.command, "cluster", "check", "--wait", "--http", f"127.0.0.1:{system.nodes[0].http}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=180)
    return done.returncode, done.stdout + done.stderr


def states(system):
    return {
        shard["namespace"]: shard["state"] for shard in json.loads(system.get(1, "/api/v1/cluster/check")[1])["shards"]
    }


def test_a_check_passes_only_if_it_has_compared_every_replica():
    with Nodes(SETTINGS).start() as system:
        system.settle()
        assert set(states(system).values()) == {"unknown"}
        code, said = check(system)
        assert code == 0, said
        assert "Replicas are equal in 4 of 4 shards." in said
        assert set(states(system).values()) == {"equal"}

        system.stop_node(2)
        code, said = check(system)
        assert code == 1, said
        assert "s1 of namespace default: a replica was unreachable" in said


def test_a_single_node_has_nothing_to_compare():
    with Nodes(SETTINGS, nodes=1).start() as system:
        assert "--wait" in system.admin(0, "cluster", "check")[1]
        code, said = check(system)
        assert code == 0, said
        assert "with a single replica, which are not compared: 4." in said
