"""Placement by region: the system shard, and a namespace that is told to survive the loss of a region."""

import json
from collections.abc import Iterator

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Lost, NotSent, ReplyError, ask
from .harness.restores import succeeds

PLACES = (("eu", "a"), ("eu", "b"), ("eu", "c"), ("us", "a"), ("ap", "a"))
SPREAD = ["ap", "eu", "us"]
SETTLE_SECONDS = 30.0


class InRegions(Nodes):
    """The first three nodes, on which the system shard and `default` begin, are in one region."""

    def options(self, index: int) -> list[str]:
        return ["--set", f"region={PLACES[index][0]}"]


@pytest.fixture(scope="module")
def system() -> Iterator[Nodes]:
    with InRegions({"namespaces.cluster.shards": 1}, nodes=len(PLACES), zones=[zone for _, zone in PLACES]) as nodes:
        nodes.start()
        proc.wait_for("the system shard to spread", lambda: regions(nodes, "system") == SPREAD, SETTLE_SECONDS)
        yield nodes


def run(system: Nodes, line: str) -> dict:
    return succeeds(system.nodes[0], *line.split())


def regions(system: Nodes, namespace: str) -> list[str] | None:
    """The regions of a namespace's only shard, unless it is moving."""
    cluster = json.loads(system.get(0, "/api/v1/cluster/map")[1])
    (number,) = (int(number) for number, record in cluster["namespaces"].items() if record["name"] == namespace)
    (shard,) = (shard for shard in cluster["shards"].values() if shard["namespace"] == number)
    found = sorted(cluster["nodes"][str(node)].get("region", "") for node in shard["replicas"])
    return None if shard.get("moving") else found


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("set default --survive region --replicas 5", "it lacks 1 node in ap"),
        ("set default --survive region --region eu,us --dry-run", "it lacks 1 node in another region"),
        ("create bad --layout single --survive region --replicas 1", "at least 3 replicas"),
        ("create bad --layout single --survive region --replicas 1 --site eu,us", "cannot have both sites"),
        ("set default --survive planet", "invalid value"),
    ],
)
def test_a_goal_that_cannot_be_met_is_refused(system: Nodes, line: str, reason: str) -> None:
    code, said = system.admin(0, "namespace", *line.split())
    assert code != 0 and reason in said, said


def test_the_preview_has_the_latency_and_changes_nothing(system: Nodes) -> None:
    def measured() -> list[str]:
        costs = run(system, "namespace set default --survive region --dry-run")["write_latency"]
        return [cost["leader_region"] for cost in costs if cost["round_trip_us"] is not None]

    proc.wait_for("the round trips of all regions", lambda: measured() == SPREAD, every=0.5)
    code, said = system.admin(0, "namespace", "create", "shop", "--layout=single", "--survive=region", "--dry-run")
    assert code == 0 and "wait for a second region" in said, said
    goals = {one["name"]: one["survive"] for one in run(system, "namespace list")["namespaces"]}
    assert "shop" not in goals and goals["default"] == "zone"
    assert regions(system, "default") == ["eu"] * 3


def test_a_namespace_serves_without_its_first_region(system: Nodes) -> None:
    ask(system.nodes[0].redis, "SET", "before", "1")
    assert run(system, "namespace set default --survive region")["survive"] == "region"
    proc.wait_for("`default` to span the regions", lambda: regions(system, "default") == SPREAD, SETTLE_SECONDS)
    code, said = system.admin(0, "cluster", "drain", "5")
    assert code != 0 and "--survive zone" in said, said
    system.kill_nodes([0, 1, 2])

    def keys_after_a_write() -> int | None:
        try:
            ask(system.nodes[3].redis, "SET", "after", "1")
            return ask(system.nodes[3].redis, "EXISTS", "before", "after")
        except (NotSent, Lost, ReplyError):
            return None

    assert proc.wait_for("a write without eu", keys_after_a_write, SETTLE_SECONDS) == 2
