"""`polder cluster plan --without`, and a recovery that keeps the site with the surviving data."""

import json
from collections.abc import Iterator

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Lost, NotSent, ReplyError
from .harness.restores import polder, succeeds
from .harness.setup import SMALL
from .harness.sites import create, describe, log_in, synchronize

USAGE = 2
REGIONS = ("eu", "eu", "eu", "us", "us", "us")
ZONES = ("a", "b", "c", "a", "d", "e")
ORDERS = {"eu-first": ("eu", "us"), "us-first": ("us", "eu")}
KEYS = 100


class TwoRegions(Nodes):
    def __init__(self) -> None:
        super().__init__({}, nodes=len(REGIONS), zones=ZONES)
        self.environment = {**self.environment, **SMALL}

    def options(self, index: int) -> list[str]:
        return ["--set", f"region={REGIONS[index]}"]

    def api(self, path: str, index: int = 0) -> dict:
        return json.loads(self.get(index, f"/api/v1{path}")[1])

    def system_replicas_in_us(self) -> list[int]:
        return [node for node in self.api("/cluster/map")["shards"]["0"]["replicas"] if REGIONS[node - 1] == "us"]

    def hold_placement(self) -> None:
        """Pauses placement once the system shard spans both regions, and waits until all nodes have the final map."""

        def is_still() -> bool:
            maps = [self.api("/cluster/map", index) for index in range(self.count)]
            is_moving = any(shard.get("moving") for shard in maps[0]["shards"].values())
            return maps[0].get("placement_paused") and not is_moving and all(other == maps[0] for other in maps)

        proc.wait_for("the system shard to reach us", self.system_replicas_in_us, every=0.2)
        succeeds(self.nodes[0], "cluster", "pause")
        proc.wait_for("the last moves", is_still, every=0.2)


@pytest.fixture(scope="module")
def system() -> Iterator[TwoRegions]:
    """The last test destroys it."""
    with TwoRegions().start() as system:
        proc.wait_for(
            "every node's region",
            lambda: tuple(node.get("region") for node in system.api("/cluster/map")["nodes"].values()) == REGIONS,
        )
        for name, sites in ORDERS.items():
            create(system.nodes[0], name, sites=sites, replicas=3)
        succeeds(system.nodes[0], "namespace", "create", "local", "--layout", "single", "--region", "eu")
        system.hold_placement()
        yield system


def without(system: TwoRegions, *places: object) -> dict:
    return succeeds(system.nodes[0], "cluster", "plan", *(word for place in places for word in ("--without", place)))


def outcomes(loss: dict) -> dict[str, str]:
    return {namespace["name"]: namespace["outcome"] for namespace in loss["namespaces"]}


def test_a_region_a_zone_or_a_node_can_be_left_out(system: TwoRegions) -> None:
    loss = without(system, "eu")
    assert (loss["nodes"], loss["namespaces"][0]["name"]) == ([1, 2, 3], "system")
    assert {"eu-first": "serves", "us-first": "serves", "local": "lost"}.items() <= outcomes(loss).items()
    assert outcomes(loss)["system"] != "lost"
    assert set(outcomes(without(system, "us/a")).values()) == {"serves"}
    loss = without(system, "eu/a", "b", "n2", 6)
    assert (loss["nodes"], outcomes(loss)["local"]) == ([1, 2, 6], "needs-recovery")
    code, text = system.admin(0, "cluster", "plan", "--without", "eu")
    assert code == 0
    assert ["local", "LOST"] in [line.split()[:2] for line in text.splitlines()]


@pytest.mark.parametrize(
    ("name", "message"),
    [("a", "is ambiguous; name one of eu/a, us/a"), ("mars", "the cluster has eu, us, eu/a,"), ("n7", "n5, n6")],
)
def test_a_bad_name_gets_the_choices(system: TwoRegions, name: str, message: str) -> None:
    code, output = polder(system.nodes[0], "cluster", "plan", "--without", "eu", "--without", name)
    assert (code, output["error"]["code"]) == (USAGE, "usage")
    assert message in output["error"]["message"]


def test_the_plan_and_the_doctor_share_the_prediction(system: TwoRegions) -> None:
    assert system.api("/cluster/plan")["region_losses"] == [without(system, "eu"), without(system, "us")]
    warnings = [found["message"] for found in system.api("/doctor")["findings"] if found["check"] == "region-loss"]
    [of_eu] = [message for message in warnings if "region eu" in message]
    assert "local" in of_eu
    assert "first" not in " ".join(warnings)


def test_a_recovery_keeps_the_site_with_data_in_either_order(system: TwoRegions) -> None:
    survivor = system.system_replicas_in_us()[0]
    node, lost = system.nodes[survivor - 1], [other for other in range(1, system.count + 1) if other != survivor]
    pairs = [word for number in range(KEYS) for word in (f"key:{number}", number)]
    with log_in(node, "local") as client:
        client.call("MSET", *pairs)
    for name in ORDERS:
        with log_in(system.nodes[0], name) as eu, log_in(node, name) as us:
            eu.call("MSET", *pairs)
            synchronize(eu, us)
            # The survivor may be a follower, which needs the entries in its own log.
            us.call("SET", "last", "write")
            assert us.call("WAIT", 2, 0) == 2
    predicted = outcomes(without(system, *lost))
    assert [predicted[name] for name in ("system", *ORDERS, "local")] == [*["needs-recovery"] * 3, "lost"]

    system.kill_nodes([other - 1 for other in lost])
    proc.wait_for("the loss to be noticed", lambda: polder(node, "cluster", "recover", *lost)[0] == 0, every=0.3)
    changes = succeeds(node, "cluster", "recover", *lost, "--accept-data-loss")["sites"]
    assert sorted(change.partition(";")[0] for change in changes) == [
        f"Site eu of {name} is detached" for name in ORDERS
    ]

    def size(name: str) -> list[int]:
        try:
            with log_in(node, name) as client:
                return [client.call("DBSIZE")]
        except (Lost, NotSent, ReplyError):
            return []

    for name in ORDERS:
        assert {site["name"]: site["state"] for site in describe(node, name)} == {"eu": "detached", "us": "serving"}
        assert proc.wait_for(f"{name} to serve", lambda name=name: size(name), every=0.2) == [KEYS + 1]
    assert proc.wait_for("local to serve", lambda: size("local"), every=0.2) == [0]
