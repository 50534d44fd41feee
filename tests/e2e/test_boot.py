"""Faults at boot that pass, a data directory that was made on a larger machine, and metrics after a start."""

import re
import subprocess
from pathlib import Path

from .harness import proc
from .harness.clocks import DAY, SecureSteppedNodes
from .harness.cluster import BINARY, ROOT
from .harness.nodes import Nodes
from .harness.resp import Connection, ask

ONE_SHARD = {"namespaces.cluster.shards": 1}


def assert_exits_to_be_restarted(system, why):
    unit = (ROOT / "deploy/systemd/polder.service").read_text()
    final = re.search(r"^RestartPreventExitStatus=(.*)$", unit, re.MULTILINE)[1].split()
    system.start_node(0)
    code = system.processes.pop(0).wait(proc.DEADLINE_SECONDS)
    assert (code, why in system.log(0)) == (2, True)
    assert "\nRestart=always\n" in unit and str(code) not in final


def test_the_unit_restarts_a_node_whose_key_file_comes_late(tmp_path):
    key = tmp_path / "master.key"
    with Nodes({**ONE_SHARD, "encryption.key": key}, nodes=1) as system:
        assert_exits_to_be_restarted(system, "`encryption.key`")
        subprocess.run([BINARY, "encryption", "new-key", key], check=True)
        system.start()
        assert ask(system.nodes[0].redis, "SET", "k", "v") == "OK"


def test_the_unit_restarts_a_node_whose_clock_is_behind_its_certificate():
    with SecureSteppedNodes(ONE_SHARD, nodes=1) as system:
        system.step(-30 * DAY)
        assert_exits_to_be_restarted(system, "is not valid before")
        system.step(0)
        system.start()
        with system.connect(0) as connection:
            assert connection.call("SET", "k", "v") == "OK"


def test_a_directory_keeps_its_workers_and_the_budget_bounds_their_pools():
    settings = {**ONE_SHARD, "workers": 12, "limits.log.segment": "1MiB", "limits.memory.total": "256MiB"}
    with Nodes(settings, nodes=1).start() as system:
        assert ask(system.nodes[0].redis, "SET", "k", "v") == "OK"
        assert system.stop() == 0
        system.settings["workers"] = "auto"
        system.start()
        assert ask(system.nodes[0].redis, "GET", "k") == b"v"
        threads = [path.read_text() for path in Path(f"/proc/{system.pids()[0]}/task").glob("*/comm")]
        counts = [
            sum(bool(re.fullmatch(rf"{kind}-\d+\n", name)) for name in threads) for kind in ("state", "script", "walk")
        ]
        assert counts == [12, 8, 8]


def test_a_stuck_queue_stays_in_the_metrics_after_a_restart():
    with Nodes(ONE_SHARD, nodes=1).start() as system:
        with Connection(system.nodes[0].redis) as client:
            client.pipeline([("SET", f"other:{n}", "v") for n in range(5000)])
            client.pipeline([("XADD", f"no-group:{n}", "*", "f", "v") for n in range(600)])
            client.pipeline([("XADD", "jobs", "*", "f", "v")] * 3 + [("XGROUP", "CREATE", "jobs", "workers", 0)])
        assert system.stop() == 0
        system.start()
        lag = rb'polder_stream_group_lag\{.*stream="jobs".*\} 3\n'
        proc.wait_for("the group's lag", lambda: re.search(lag, system.get(0, "/metrics")[1]))
