"""The manual's steps for replacing a disk or a machine, typed by an unprivileged operator in a folder that it cannot write."""

from collections.abc import Iterator

import pytest

from .harness import proc, upkeep
from .harness.production import Operator, Production, commands
from .harness.upkeep import NODES, REPLACE, assert_fails, without_token

USAGE, REFUSED = 2, 6
BALANCER = "lb.example"


@pytest.fixture
def operator() -> Iterator[Operator]:
    with Operator() as user:
        yield user


def test_a_secure_cluster(operator: Operator) -> None:
    cluster = Production(operator, nodes=2).init(f"--extra-hosts {BALANCER}")
    foreign, certs = "127.0.0.77", f"{cluster.name}/n2/certs"
    operator.run(f"polder cert node 127.0.0.1 {BALANCER} {foreign} --dir {cluster.name}/ca --out own; mv own/* {certs}")
    cluster.start().use()
    join = upkeep.join_command(cluster, 3)
    assert_fails(operator, join.replace("=127.0.0.1:", f"={foreign}:"), REFUSED, f"{foreign} is a name of node 2")

    def run(name: str, command: str, place: int = 3) -> None:
        operator.start(name, command)
        cluster.wait_ready(place)
        hosts = upkeep.served_certificate(cluster, place)["hosts"]
        assert sorted(hosts) == ["127.0.0.1", "::1", BALANCER, "localhost"]

    run("n3", join)
    operator.run("polder cluster replicas 3")
    with cluster.redis() as client:
        client.set("kept", "value")
    proc.wait_for("three replicas", lambda: "where it should be" in operator.run("polder cluster plan"), 120, 0.3)
    assert_fails(operator, "polder cluster token --node 3", USAGE, "is running")
    assert_fails(operator, "polder data set-aside --data-dir n3", 1, "in use")

    # Its certificate survives: it starts as it always has, or without the token.
    for command in (join, without_token(join)):
        operator.kill("n3")
        assert "n3/set-aside-" in operator.run(commands(NODES, REPLACE, {"/var/lib/polder": "n3"})[0])
        run("n3", command)

    # A new disk.
    operator.kill("n3")
    operator.run("mv n3 old-disk")
    assert_fails(operator, join, REFUSED, "`polder cluster token --node 3`")
    assert_fails(operator, without_token(join), USAGE, "`polder cluster token --node N`")
    run("n3", upkeep.replace_command(cluster, 3, 3))

    # Another machine for an initial member.
    operator.kill(cluster.process(2))
    run("n2", upkeep.replace_command(cluster, 2, 4), 4)
    operator.stop(cluster.process(1))
    with cluster.wait_ready(3, 4).redis(node=4) as client:
        assert client.get("kept") == b"value"

    cluster.start(1)
    assert upkeep.findings(cluster, "certificate-names-differ") == []
    operator.run(f"polder cert renew n3/join-certs/node.crt --dir {cluster.name}/ca")
    assert BALANCER in operator.json("polder cert show n3/join-certs/node.crt")["certificates"][0]["hosts"]
    operator.run(f"polder cert node 127.0.0.1 --dir {cluster.name}/ca --out own; mv own/* n3/join-certs")
    lacks = [f"{BALANCER} is in the other nodes' certificates, but not in that of n3"]
    proc.wait_for("the finding", lambda: upkeep.findings(cluster, "certificate-names-differ") == lacks, every=0.5)


def test_a_plain_cluster(operator: Operator) -> None:
    upkeep.replace_disks_without_tls(operator, "127.0.0.1")
