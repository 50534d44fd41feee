"""The page on regions, typed on a secure, encrypted cluster: each region is cut off, lost as predicted, and rebuilt."""

import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations

import pytest
import redis

from .harness import proc
from .harness.cluster import KINDS
from .harness.production import Operator, Production, commands
from .harness.upkeep import LISTENERS

PAGE = "docs/operate/regions.md"
# The zones of each region. Nine secure nodes would be slow, so three regions have one node each.
TWO = {"eu": "abc", "us": "abc"}
THREE = {"eu": "a", "us": "a", "ap": "a"}
KEYS = [f"key:{number}" for number in range(50)]
PLACEMENT_SECONDS = 180


class Regions(Production):
    """A cluster whose region `lost` will fail. The operator asks a node of another one."""

    def __init__(self, operator: Operator, zones: dict[str, str], lost: str) -> None:
        self.zones, self.lost = zones, lost
        self.places = [(region, zone) for region in zones for zone in zones[region]]
        count = len(self.places)
        ports = [kind + index for kind in KINDS for index in range(count + len(zones[lost]))]
        super().__init__(operator, nodes=count, base=proc.free_base_port(ports))
        self.victims = [number for number in self.numbers if self.places[number - 1][0] == lost]
        self.survivor = next(number for number in self.numbers if number not in self.victims)
        self.safe_region = self.places[self.survivor - 1][0]
        # Beside the page's namespace, one for each order of --site.
        self.orders = {"-".join(order): order for order in permutations(zones)}
        self.available = ["carts", *self.orders]

    def start(self, *numbers: int) -> "Regions":
        for number in numbers or self.numbers:
            config = f"{self.name}/n{number}/polder.toml"
            self.operator.run(f"""sed -i '1i region = "{self.places[number - 1][0]}"' {config}""")
        return super().start(*numbers)

    def run(self, command: str) -> str:
        return self.operator.run(self.at_survivor(command))

    def json(self, command: str) -> dict:
        return self.operator.json(self.at_survivor(command))

    def at_survivor(self, command: str) -> str:
        return f"{command} --http 127.0.0.1:{self.port('http', self.survivor)}"

    def get(self, path: str) -> dict:
        return self.api("GET", path, node=self.survivor)

    def sites(self, name: str) -> list[dict]:
        return self.get(f"/namespaces/{name}")["sites"]

    def signal(self, number: int) -> None:
        for victim in self.victims:
            self.operator.processes[self.process(victim)].send_signal(number)

    def call(self, namespace: str, *words: str, node: int = 0) -> object:
        """The reply at a node, by default the survivor, or the error."""
        try:
            with self.redis(namespace, node or self.survivor) as client:
                return client.execute_command(*words)
        except redis.RedisError as error:
            return error

    def wait_for_reply(self, namespace: str, expected: object, *words: str, node: int = 0) -> None:
        what = f"{words[0]} in {namespace} to return {expected}"
        proc.wait_for(what, lambda: self.call(namespace, *words, node=node) == expected, every=0.2)

    def wait_for_placement(self) -> None:
        def is_placed() -> bool:
            plan = self.get("/cluster/plan")
            return not any(plan[field] for field in ("silent", "moving", "next", "later"))

        proc.wait_for("placement", is_placed, PLACEMENT_SECONDS, 0.3)


@pytest.fixture
def operator() -> Iterator[Operator]:
    with Operator() as operator:
        yield operator


def outcomes(loss: dict) -> dict[str, str]:
    return {namespace["name"]: namespace["outcome"] for namespace in loss["namespaces"]}


def set_up(cluster: Regions) -> list[str]:
    """Returns the namespaces that it has filled with `KEYS`."""
    cluster.create("--zones " + ",".join(zone for _, zone in cluster.places))
    regions = [region for region, _ in cluster.places]
    proc.wait_for(
        "every node's region",
        lambda: [node.get("region") for node in cluster.get("/cluster/map")["nodes"].values()] == regions,
    )
    replicas = f" --replicas {len(cluster.victims)}"
    [create] = commands(PAGE, "Set up the regions")
    cluster.run(create if cluster.zones == TWO else create + replicas)
    for name, order in cluster.orders.items():
        cluster.run(f"polder namespace create {name} --layout single --site {' --site '.join(order)}{replicas}")
    cluster.run(f"polder namespace create local --layout single --region {cluster.lost}{replicas}")
    names = [*cluster.available, "default", "shop", "local"]
    if cluster.zones == THREE:
        for command in commands(PAGE, "With a third region"):
            cluster.run(command)
        names.append("orders")
    for name in names:
        # They begin in the region that will be lost.
        cluster.wait_for_reply(
            name, True, "MSET", *(word for key in KEYS for word in (key, "v")), node=cluster.victims[0]
        )
    for name in names:
        cluster.wait_for_reply(name, len(KEYS), "EXISTS", *KEYS)
    return names


def cut_off(cluster: Regions) -> None:
    """To the other regions, stopped processes look like a broken link."""
    cluster.signal(signal.SIGSTOP)
    proc.wait_for("the cut to be noticed", lambda: cluster.get("/cluster/plan")["stuck"], every=0.2)
    plan, _ = map(cluster.run, commands(PAGE, "A region is cut off"))
    assert f"site {cluster.lost} of carts is unreachable" in plan
    for name in cluster.available:
        cluster.wait_for_reply(name, True, "SET", "during", "the cut")
    cluster.signal(signal.SIGCONT)
    cluster.wait_ready()
    for name in cluster.available:
        cluster.wait_for_reply(f"{name}@{cluster.lost}", b"the cut", "GET", "during", node=cluster.victims[0])


def predict(cluster: Regions) -> dict[str, str]:
    cluster.wait_for_placement()
    [ask] = commands(PAGE, "Ask what a loss would cost", {"--without eu": f"--without {cluster.lost}"})
    loss = cluster.json(ask)
    predicted = outcomes(loss)
    assert loss["nodes"] == cluster.victims
    assert {predicted[name] for name in cluster.available} == {"serves"}
    assert (predicted["local"], predicted["system"] == "lost") == ("lost", False)
    if cluster.zones == THREE:
        assert (predicted["orders"], predicted["system"]) == ("serves", "serves")
    return predicted


def outcomes_of_recovery(cluster_map: dict, preview: dict) -> dict[str, str]:
    """What a recovery does with each strong namespace."""
    strong = {
        int(number): it["name"] for number, it in cluster_map["namespaces"].items() if not {"sites", "parent"} & set(it)
    }
    found = dict.fromkeys(strong.values(), "serves")
    for outcome, shards in (
        ("needs-recovery", [it["shard"] for it in preview["recovered"]]),
        ("lost", preview["emptied"]),
    ):
        namespaces = {cluster_map["shards"][str(shard)]["namespace"] for shard in shards}
        found |= {strong[number]: outcome for number in namespaces & strong.keys()}
    return found


def lose(cluster: Regions, names: list[str], predicted: dict[str, str]) -> None:
    cluster.operator.kill(*map(cluster.process, cluster.victims))
    section, ids = "A region is lost for good", " ".join(map(str, cluster.victims))
    preview, recover, *_ = commands(PAGE, section, {"1 2 3": ids})
    proc.wait_for(
        "the loss to be noticed",
        lambda: cluster.operator.attempt(cluster.at_survivor(preview)).returncode == 0,
        every=0.3,
    )
    assert outcomes_of_recovery(cluster.get("/cluster/map"), cluster.json(preview)).items() <= predicted.items()
    stopped = [name for name in names if predicted[name] != "serves"]
    for name in set(names) - set(stopped):
        cluster.wait_for_reply(name, True, "SET", "after", "the loss")
    # Each refusal takes a timeout.
    with ThreadPoolExecutor(len(stopped)) as pool:
        replies = list(pool.map(lambda name: cluster.call(name, "SET", "after", "the loss"), stopped))
    assert all(isinstance(reply, redis.RedisError) for reply in replies), (stopped, replies)

    advice = cluster.run(recover)
    for name in names:
        is_lost = predicted[name] == "lost"
        assert (f"--namespace {name} --replace" in advice) == is_lost, advice
        cluster.wait_for_reply(name, 0 if is_lost else len(KEYS), "EXISTS", *KEYS)
    for name in cluster.available:
        [detached] = [site for site in cluster.sites(name) if site["state"] != "serving"]
        assert (detached["name"], detached["state"]) == (cluster.lost, "detached")
        *_, show, remove = commands(PAGE, section, {"carts 7": f"{name} {detached['id']}", "carts": name})
        assert "detached" in cluster.run(show)
        cluster.run(remove)


def rebuild(cluster: Regions) -> None:
    section, places = "Rebuild a region", []
    for place, zone in enumerate(cluster.zones[cluster.lost], len(cluster.numbers) + 1):
        examples = {
            "db4.example": f"127.0.0.1:{cluster.port('peer', cluster.survivor)}",
            "/var/lib/polder": f"n{place}",
            "region=eu": f"region={cluster.lost}",
            "zone=a": f"zone={zone}",
        }
        token, join, *_ = commands(PAGE, section, examples)
        ports = " ".join(f"--set listen.{kind}=127.0.0.1:{cluster.port(kind, place)}" for kind in LISTENERS)
        cluster.operator.start(f"n{place}", f"env {join.replace('…', cluster.run(token).split()[0])} {ports}")
        cluster.wait_ready(place)
        places.append(place)
    proc.wait_for(
        "the new nodes' engines",
        lambda: all(node.get("engine") for node in cluster.get("/cluster/map")["nodes"].values()),
    )
    for name in cluster.available:
        examples = {"carts eu": f"{name} {cluster.lost}", "--without us": f"--without {cluster.safe_region}"}
        *_, add, check = commands(PAGE, section, examples)
        cluster.run(add)
        cluster.wait_for_reply(f"{name}@{cluster.lost}", len(KEYS) + 2, "DBSIZE", node=places[0])

    def is_safe_again() -> bool:
        predicted = outcomes(cluster.json(check))
        return predicted["system"] != "lost" and all(predicted[name] == "serves" for name in cluster.available)

    proc.wait_for("the cluster to survive another region's loss", is_safe_again, PLACEMENT_SECONDS, 0.3)


@pytest.mark.parametrize(
    ("zones", "lost"),
    [pytest.param(zones, lost, id=f"{lost}-of-{len(zones)}") for zones in (TWO, THREE) for lost in zones],
)
def test_a_region_is_cut_off_lost_and_rebuilt(operator: Operator, zones: dict[str, str], lost: str) -> None:
    cluster = Regions(operator, zones, lost)
    names = set_up(cluster)
    cut_off(cluster)
    lose(cluster, names, predict(cluster))
    rebuild(cluster)
