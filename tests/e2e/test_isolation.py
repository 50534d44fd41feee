"""One failure stays one failure: readiness, a gateway's start without the system shard, and a deposed leader's clients."""

import signal
import subprocess

import pytest

from .harness import alerting, proc
from .harness.gateway import GATEWAY, STORAGE, WithGateway, own_ports
from .harness.partition import Partitioned
from .harness.resp import Connection, ask, encode

NODE = "/readyz?scope=node"


def wait_status(system, index, path, code):
    def has_status():
        try:
            return system.get(index, path)[0] == code
        except OSError:
            return False

    proc.wait_for(f"{code} from {path} on node {index + 1}", has_status)


def create_unreplicated(system):
    """Creates the namespace `solo` with one replica. Returns that replica's node, and the gateway's port for it."""
    port = own_ports()
    system.namespace(f"create solo --layout single --replicas 1 --port {port}")
    wait_status(system, GATEWAY, "/readyz?namespace=solo", 200)
    return system.wait_leader("solo"), port + GATEWAY


def health(system, index, *options):
    command = [*system.command, "health", "--timeout", "60s", "--config", system.folder(index) / "polder.toml"]
    return subprocess.run([*command, *options], capture_output=True, check=False).returncode


def test_an_unavailable_namespace_leaves_nodes_and_other_namespaces_ready():
    with WithGateway().start() as system:
        holder, _ = create_unreplicated(system)
        system.kill_node(holder)
        wait_status(system, GATEWAY, "/readyz", 503)
        for index in system.processes:
            wait_status(system, index, "/readyz?namespace=solo", 503)
            wait_status(system, index, "/readyz?namespace=default", 200)
            wait_status(system, index, NODE, 200)
        assert (health(system, GATEWAY), health(system, GATEWAY, "--serving")) == (1, 0)
        assert system.get(GATEWAY, "/readyz?namespace=a%0Ab") == (503, b"there is no namespace 'a\\x0ab'\n")
        for query in ("scope=nodes", "namespace=", "scope=node&namespace=solo"):
            assert system.get(GATEWAY, f"/readyz?{query}")[0] == 400
        for query in ("scpoe=node", "Scope=node", "node", "namspace=solo", "namespaces=solo", "ns=solo"):
            assert system.get(GATEWAY, f"/readyz?{query}")[0] == 400, query
        for query in ("verbose", "_=1767225600", "nocache", "code=1", "node=4"):
            assert system.get(GATEWAY, f"/readyz?{query}")[0] == 503, query
            assert system.get(GATEWAY, f"{NODE}&{query}")[0] == 200, query

        alert = proc.wait_for("the alert", lambda: alerting.firing(system, GATEWAY).get("shard-unavailable"), every=0.5)
        assert "solo" in alert["summary"]
        assert f"n{holder + 1}" in system.admin(GATEWAY, "cluster", "plan")[1]
        system.start_node(holder)
        wait_status(system, GATEWAY, "/readyz?namespace=solo", 200)


@pytest.mark.parametrize("password", [None, "secret"])
def test_a_gateway_that_restarts_without_the_system_shard_serves(password):
    with WithGateway().start() as system:
        holder, port = create_unreplicated(system)
        if password:
            ask(system.nodes[holder].redis, "ACL", "SETUSER", "default", "resetpass", f">{password}")
        system.wait_ready()
        system.kill_nodes([GATEWAY, *(index for index in STORAGE if index != holder)])
        system.start_node(GATEWAY)
        wait_status(system, GATEWAY, "/readyz?namespace=solo", 200)
        with Connection(port) as connection:
            if password:
                assert connection.pipeline([("GET", "k")])[0].code == "NOAUTH"
                connection.call("AUTH", password)
            assert connection.call("INCR", "k") == 1


@pytest.mark.parametrize("is_paused", [False, True])
def test_the_clients_of_a_deposed_leader_get_their_replies_once_and_in_order(is_paused):
    with Partitioned({"timeouts.request": "60s", "timeouts.leader_wait": "30s"}).start() as system:
        system.settle()
        leader = system.wait_leader()
        other = system.nodes[(leader + 1) % len(STORAGE)]
        with Connection(system.nodes[leader].redis) as connection:
            assert connection.call("RPUSH", "list", "before") == 1
            with system.cut_off(leader):
                connection.send(b"".join(encode("RPUSH", "list", n) + encode("LLEN", "list") for n in range(20)))
                if is_paused:
                    pending = lambda: b"\npolder_requests_pending 0" not in system.get(leader, "/metrics")[1]
                    proc.wait_for("the writes to be proposed", pending)
                    system.signal(leader, signal.SIGSTOP)
                assert ask(other.redis, "RPUSH", "list", "meanwhile") == 2
                if not is_paused:
                    wait_status(system, leader, NODE, 503)
                connection.send(encode("RPUSH", "list", "last"))
            system.signal(leader, signal.SIGCONT)
            assert [connection.read() for _ in range(41)] == [3 + n // 2 for n in range(41)]
        elements = [b"before", b"meanwhile", *(b"%d" % n for n in range(20)), b"last"]
        assert ask(other.redis, "LRANGE", "list", 0, -1) == elements
