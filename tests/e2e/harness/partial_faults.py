"""A cluster with an alert receiver, and the checks that every half-broken node must pass."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable

from . import proc
from .alerting import Receiver, evaluator
from .nodes import Nodes
from .resp import Connection, Lost, NotSent, ReplyError

SETTINGS = {"namespaces.cluster.shards": 4}


def alerting_to(receiver: Receiver) -> dict[str, object]:
    return {**SETTINGS, "alerts.webhook.url": receiver.url}


def problems(system: Nodes, index: int) -> list[tuple[str, list[int]]]:
    """The causes that one node knows of, each with its nodes."""
    status = json.loads(system.get(index, "/api/v1/status")[1])
    return [(problem["cause"], problem["nodes"]) for problem in status.get("problems", [])]


def first_line(system: Nodes, index: int) -> str:
    """Of `polder status`, asked of one node."""
    node = system.nodes[index]
    words = [*system.command, "status", "--http", f"{node.host}:{node.http}"]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.partition("\n")[0]


def writes(system: Nodes, index: int) -> bool:
    """Whether a write of several packets through a node succeeds."""
    node = system.nodes[index]
    try:
        with Connection(node.redis, node.host) as connection:
            return connection.call("SET", "large", os.urandom(4096)) == "OK"
    except (NotSent, Lost, ReplyError):
        return False


def wait_healthy(system: Nodes) -> None:
    """Until no node knows of a problem, and all take writes."""
    system.wait_ready()
    for index in range(system.count):
        proc.wait_for("no problem", lambda i=index: not problems(system, i), every=0.5)
        proc.wait_for("a write", lambda i=index: writes(system, i))
    evaluator(system)


def check_named(
    system: Nodes, receiver: Receiver, alert: str, text: str, begin: Callable[[], object], askers: list[int]
) -> float:
    """Begins a fault, which the first alert and the first line of each asker's status must name. Returns the seconds to the alert."""
    assert receiver.bodies() == []
    began = time.monotonic()
    begin()
    first = proc.wait_for("an alert", receiver.bodies)[0]
    seconds = time.monotonic() - began
    assert (first["fingerprint"], first["status"]) == (alert, "firing"), receiver.bodies()
    assert re.match(text, first["summary"]), first
    for index in askers:
        proc.wait_for(
            f"the status of node {index + 1}", lambda i=index: re.match(text, first_line(system, i)), every=0.5
        )
    return seconds


def check_mended(system: Nodes, receiver: Receiver, alert: str) -> None:
    proc.wait_for("the alert to end", lambda: receiver.statuses(alert)[-1] == "resolved", 90)
    wait_healthy(system)
