"""`polder dev --regions`, and `polder dev link` between those regions."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from .harness import proc
from .harness.cluster import BINARY, KINDS, PEER_OFFSET, DevCluster
from .harness.resp import Connection, ask

USAGE = 2
BEHIND_PROXY_OFFSET = PEER_OFFSET + 50
GATEWAY = 10
LONG_TIMEOUTS = {"POLDER_TIMEOUTS_REQUEST": "60s", "POLDER_TIMEOUTS_LEADER_WAIT": "50s"}


def cluster(regions: str, *flags: str) -> DevCluster:
    offsets = [kind + index for kind in (*KINDS, BEHIND_PROXY_OFFSET) for index in (0, 1, 2, GATEWAY - 1)]
    arguments = ["--shards", "1", "--regions", regions, *flags]
    return DevCluster(arguments=arguments, environment=LONG_TIMEOUTS, base=proc.free_base_port(offsets))


def dev(data: Path, words: str) -> tuple[int, str]:
    command = [str(BINARY), "dev", *words.split(), "--data-dir", str(data / "data")]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=proc.DEADLINE_SECONDS)
    return done.returncode, done.stdout + done.stderr


def refusal(data: Path, words: str) -> str:
    code, said = dev(data, words)
    assert code == USAGE, said
    return said


def link(system: DevCluster, words: str) -> dict[str, tuple[bool, int]]:
    """Runs `polder dev link`. Returns whether each link is cut, and its delay."""
    code, said = dev(system.data, f"link {words} --json")
    assert code == 0, said
    return {"-".join(one["regions"]): (one["cut"], one["round_trip_ms"]) for one in json.loads(said)["links"]}


def wait_to_reach(system: DevCluster, *expected: set[int]) -> None:
    """Waits until each node with data reaches exactly these nodes."""

    def reached(index: int) -> set[int]:
        return {node["id"] for node in (system.status(index) or {}).get("nodes", []) if node["alive"]}

    proc.wait_for(f"the nodes to reach {expected}", lambda: tuple(map(reached, range(system.count))) == expected)


def output(system: DevCluster, text: str) -> str:
    log = system.data / "output.log"
    proc.wait_for(repr(text), lambda: text in log.read_text())
    return log.read_text()


@pytest.fixture(scope="module")
def three() -> Iterator[DevCluster]:
    with cluster("eu,us,ap").start() as system:
        yield system


def test_regions_and_cuts_survive_restarts() -> None:
    with cluster("eu,us", "--gateways", "1").start() as system:
        rows = [line.split()[:2] for line in output(system, "Ctrl-C stops it").splitlines()]
        assert all(row in rows for row in (["n1", "eu"], ["n2", "us"], ["n3", "eu"], ["n10", "eu"]))
        announced = {node["id"]: node["peer"] for node in system.status(0)["nodes"]}
        assert announced[GATEWAY] == f"127.0.0.1:{system.base + PEER_OFFSET + GATEWAY - 1}"
        eu, us = {1, 3, GATEWAY}, {2}
        link(system, "cut us")
        wait_to_reach(system, eu, us, eu)
        assert ask(system.nodes[0].redis, "SET", "key", "value") == "OK"
        assert ask(system.nodes[1].redis, "PING") == "PONG"

        system.signal(1, signal.SIGKILL)
        output(system, "n2 started again")
        wait_to_reach(system, eu, us, eu)
        system.kill_everything()
        assert "with the regions eu,us, not eu,ap" in refusal(system.data, "--regions eu,ap")
        assert "not running" in dev(system.data, "link list")[1]
        system.arguments = ["--gateways", "1"]
        system.start(ready=False)
        output(system, "dev link heal")
        assert proc.wait_for("eu to be ready", lambda: system.ready(0) and system.ready(2))
        wait_to_reach(system, eu, us, eu)

        link(system, "heal")
        system.wait_ready()
        assert ask(system.nodes[1].redis, "GET", "key") == b"value"
        assert [node["region"] for node in system.status(0)["nodes"]] == ["eu", "us", "eu", "eu"]


def test_a_cut_affects_only_the_named_links(three: DevCluster) -> None:
    link(three, "delay ap 10ms")
    assert link(three, "cut us eu") == {"eu-us": (True, 0), "eu-ap": (False, 10), "us-ap": (False, 10)}
    wait_to_reach(three, {1, 3}, {2, 3}, {1, 2, 3})
    link(three, "cut")
    assert link(three, "heal eu") == {"eu-us": (False, 0), "eu-ap": (False, 10), "us-ap": (True, 10)}
    wait_to_reach(three, {1, 2, 3}, {1, 2}, {1, 3})
    link(three, "heal")
    link(three, "delay 0")
    three.wait_ready()


def test_a_delay_adds_latency_and_leaves_throughput(three: DevCluster) -> None:
    round_trip = 0.4
    three.settle()
    with Connection(three.nodes[three.wait_leader()].redis) as client:

        def seconds(value: bytes) -> float:
            began = time.monotonic()
            client.call("SET", "key", value)
            return time.monotonic() - began

        link(three, "delay 400ms")
        assert round_trip <= min(seconds(b"small") for _ in range(5)) < 2 * round_trip
        # A proxy that waited after each read of 64 KiB would take 64 round trips.
        assert seconds(os.urandom(8 << 20)) < 25 * round_trip
        link(three, "delay 0ms")
        proc.wait_for("a fast write", lambda: seconds(b"small") < round_trip / 2)


def test_bad_link_commands_change_nothing(three: DevCluster) -> None:
    before = link(three, "list")
    for words, message in {
        "link cut mars": 'no region "mars"; the cluster has eu, us, ap',
        "link cut eu eu": "two different regions",
        "link cut eu us ap": "two different regions",
        "link delay eu us": "not a round-trip time",
        "link delay eu us 150": "such as 150ms",
        "link delay eu us 1h": "to 2000ms",
        "--fresh link cut": "only --data-dir",
    }.items():
        assert message in refusal(three.data, words)
    assert link(three, "") == before


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--regions eu,,us", "a name is empty"),
        ("--regions EU,us", "lower-case"),
        ("--regions eu,us,eu", "names eu twice"),
        ("--regions eu,us,ap --nodes 2", "3 regions need 3 nodes"),
        ("--regions a,b,c,d,e,f,g,h,i,j", "9 at most"),
        ("link cut eu", "holds no development cluster"),
    ],
)
def test_bad_input_creates_nothing(tmp_path: Path, words: str, message: str) -> None:
    assert message in refusal(tmp_path, words)
    assert not list(tmp_path.iterdir())


def test_a_secure_cluster_has_links_that_can_be_cut() -> None:
    with cluster("eu,us", "--secure").start(ready=False) as system:
        assert ["n2", "us"] in [line.split()[:2] for line in output(system, "Ctrl-C stops it").splitlines()]
        certs = system.data / "data" / "certs"
        login = ["--cacert", certs / "ca.crt", "--cert", certs / "client.root.crt", "--key", certs / "client.root.key"]

        def reached(index: int) -> set[int]:
            command = [BINARY, "status", "--json", "--http", f"https://127.0.0.1:{system.nodes[index].http}", *login]
            done = subprocess.run(command, capture_output=True, check=False, timeout=proc.DEADLINE_SECONDS)
            return {node["id"] for node in json.loads(done.stdout or "{}").get("nodes", []) if node["alive"]}

        link(system, "cut us")
        proc.wait_for("the cut", lambda: (reached(0), reached(1)) == ({1, 3}, {2}), every=0.2)
        link(system, "heal")
        proc.wait_for("all links", lambda: reached(0) == reached(1) == {1, 2, 3}, every=0.2)
