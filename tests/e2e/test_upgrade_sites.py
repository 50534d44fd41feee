"""Sites of release 0.2.0 that have unmerged writes are upgraded one node at a time, and converge."""

from pathlib import Path

from .harness import proc
from .harness.contents import connect, differing, dump
from .harness.nodes import Nodes
from .harness.restores import succeeds
from .harness.sites import REGIONS, create, describe, log_in, synchronize, wait_for_collection

RELEASED = Path(__file__).parents[2] / ".cache/releases/e420d3f3/polder"
LONG = b"v" * 100_000
DOOMED = 20
LATER = 4_000_000_000
FUNCTION = "#!lua name={0}\nredis.register_function('{0}', function() return 1 end)"


class Mixed(Nodes):
    """Each node is a site. Those in `upgraded` run this program."""

    def __init__(self) -> None:
        super().__init__({"namespaces.cluster.shards": 1}, zones=REGIONS)
        self.upgraded: set[int] = set()
        self.rounds = 0

    def launcher(self, index: int) -> list[str]:
        return self.command if index in self.upgraded else [str(RELEASED)]

    def write_alone(self, index: int) -> None:
        """Starts a node while the others are stopped, and stops it with writes that no other site has."""
        self.start_node(index)
        self.wait_for_site(index)
        self.rounds += 1
        lines = [
            "INCR visits",
            f"SADD members {self.rounds}",
            f"HINCRBY cart {REGIONS[index]} 1",
            f"DEL doomed:{self.rounds}",
            f"SET brief:{self.rounds} v PX 1",
            f"EXPIREAT long {LATER + self.rounds}",
        ]
        with log_in(self.nodes[index], f"carts@{REGIONS[index]}") as client:
            for line in lines:
                client.call(*line.split())
        assert self.stop_node(index) == 0

    def wait_for_site(self, index: int) -> None:
        proc.wait_for(
            "a lone site", lambda: self.status(index) and self.get(index, "/readyz?namespace=carts")[0] == 200
        )

    def diverge(self) -> None:
        for index in range(self.count):
            assert self.stop_node(index) == 0
        for index in range(self.count):
            self.write_alone(index)

    def converge(self) -> None:
        for index in range(self.count):
            self.start_node(index)
        self.wait_ready()
        clients = [log_in(node, f"carts@{region}") for node, region in zip(self.nodes, REGIONS, strict=True)]
        synchronize(*clients)
        for client in clients:
            counts = [int(client.call("GET", "visits")), client.call("SCARD", "members")]
            assert [*counts, sum(map(int, client.call("HVALS", "cart")))] == [self.rounds] * 3
            assert client.call("EXISTS", *(f"doomed:{number + 1}" for number in range(self.rounds))) == 0
            assert (client.call("GET", "long"), client.call("EXPIRETIME", "long")) == (LONG, LATER + self.rounds)
            # A key that arrives expired is counted until the next sweep.
            count = 4 + DOOMED - self.rounds
            proc.wait_for("the expired keys to go", lambda client=client, count=count: client.call("DBSIZE") == count)
            client.close()
        wait_for_collection(self.nodes[0], "carts")
        first, *others = (dump(connect(node, "carts")) for node in self.nodes)
        assert [differing(first, other) for other in others] == [[], []]


def test_sites_with_unmerged_writes_are_upgraded_and_converge():
    with Mixed().start() as system:
        create(system.nodes[0], "carts", sites=REGIONS)
        clients = [log_in(node, "carts") for node in system.nodes]
        clients[0].call(
            "MSET", "long", LONG, *(word for number in range(DOOMED) for word in (f"doomed:{number + 1}", 1))
        )
        clients[0].call("FUNCTION", "LOAD", FUNCTION.format("early"))
        synchronize(*clients)

        for index in range(system.count):
            system.diverge()
            system.upgraded.add(index)
            system.converge()

        succeeds(system.nodes[0], "cluster", "upgrade", "--finish")
        system.diverge()
        system.converge()
        clients = [log_in(node, "carts") for node in system.nodes]
        for client, name in zip(clients, REGIONS, strict=True):
            client.call("FUNCTION", "LOAD", FUNCTION.format(name))

        def libraries():
            return [len(client.call("FUNCTION", "LIST")) for client in clients]

        proc.wait_for("all libraries in all sites", lambda: libraries() == [4] * 3)
        assert [site["state"] for site in describe(system.nodes[0], "carts")] == ["serving"] * 3
