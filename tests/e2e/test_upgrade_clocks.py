"""An upgrade heals a shard that one wrong clock took ahead under the previous release."""

import time
from pathlib import Path

import pytest

from .harness import proc
from .harness.clocks import DAY, SETTINGS, SteppedNodes
from .harness.resp import ask

RELEASED = Path(__file__).parents[2] / ".cache/releases/291a39f8/polder"


def test_a_shard_that_is_ahead_is_rewound_when_the_upgrade_is_finished():
    system = SteppedNodes(SETTINGS)
    current, system.command = system.command, [str(RELEASED)]
    with system.start():
        system.settle()
        port = system.nodes[0].redis

        def write_until_tomorrow():
            ask(port, "SET", "k", "v", "EXAT", int(time.time()) + DAY)
            return ask(port, "GET", "k")

        ask(port, "SET", "year", "v", "EX", 365 * DAY)
        system.step(30 * DAY, system.wait_leader())
        ask(port, "SET", "stamp", "v")
        system.step(0)
        assert write_until_tomorrow() is None

        system.command = current
        for index in range(system.count):
            system.stop_node(index)
            system.start_node(index)
            system.wait_ready()
        system.settle()
        leader = system.wait_leader()
        system.wait_for_finding(leader, "shard-time-ahead")

        assert system.admin(0, "cluster", "upgrade", "--finish")[0] == 0
        proc.wait_for("the rewind", lambda: ask(port, "TTL", "year") == pytest.approx(365 * DAY, abs=600))
        assert write_until_tomorrow() == b"v"
        system.wait_for_finding(leader, "shard-time-ahead", present=False)
