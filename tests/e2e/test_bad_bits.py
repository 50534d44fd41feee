"""Flipped bits in the tables of several nodes, and the runbook `data-damaged`."""

import re
from contextlib import suppress

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection, Lost, NotSent, ReplyError
from .harness.versions import Model

SETTINGS = {"namespaces.cluster.shards": 2, "alerts.interval": "200ms"}
KEYS = 100


@pytest.fixture
def system():
    with Nodes(SETTINGS).start() as nodes:
        yield nodes


def written(system, *, sharded=False, size=2000):
    model = Model(system, sharded, size, "other" if sharded else "hit")
    for number in range(KEYS):
        model.write_patiently(number)
    return model


def stop(system):
    """A clean stop writes everything into tables."""
    system.wait_caught_up(0)
    assert system.stop() == 0


def flip(system, index, model, number):
    """Flips one bit of a key's first value. A second call flips it back."""
    marker = model.value(model.key(number), 1)[100:132]
    hits = [(path, path.read_bytes().find(marker)) for path in system.data_of(index).glob("engine/*.table")]
    [(path, offset)] = [(path, at + len(marker)) for path, at in hits if at >= 0]
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


def run(system, *words):
    code, said = system.admin(2, *words)
    assert code == 0, said
    return said


def shards_with(system, index, event):
    lines = [line for line in system.log(index).splitlines() if event in line]
    return {shard for line in lines for shard in re.findall(r"shard\W+(s\d+)", line)}


def read_until_plan_says(system, model, text):
    """Reads find the damage, and never return a wrong value."""

    def says():
        for index in system.processes:
            with suppress(NotSent, Lost, ReplyError), Connection(system.nodes[index].redis, timeout=1) as connection:
                connection.call("POLDER", "CONSISTENCY", "eventual")
                for key in map(model.key, range(10, 13)):
                    assert connection.call("GET", key) == model.value(key, 1)
        return text in system.admin(0, "cluster", "plan")[1]

    proc.wait_for(text, says, every=0.5)


def assert_every_replica_is_right(system, model):
    for index in range(system.count):
        system.wait_caught_up(index)
        with Connection(system.nodes[index].redis) as connection:
            connection.call("POLDER", "CONSISTENCY", "eventual")
            assert model.wrong_at(connection) == ([], 0)


@pytest.mark.parametrize("size", [2000, 20_000], ids=["in a block", "in a large value"])
def test_two_damaged_replicas_are_repaired_from_the_third(system, size):
    model, other = written(system, size=size), written(system, sharded=True)
    stop(system)
    flip(system, 0, model, 10)
    flip(system, 1, model, 20)
    system.start()
    proc.wait_for("a check to begin", lambda: system.admin(2, "cluster", "check")[0] == 0)

    def write_until_repaired():
        model.write_patiently(KEYS + len(model.versions) % 10)
        return all(shards_with(system, index, "replica-rebuilt") for index in (0, 1))

    proc.wait_for("both repairs", write_until_repaired)
    assert_every_replica_is_right(system, model)
    assert other.wrong() == []
    assert [shards_with(system, index, "replica-quarantined") for index in range(3)] == [{"s1"}, {"s1"}, set()]
    assert all("s1" in shards_with(system, index, "snapshot-installed") for index in (0, 1))
    assert any("s1" in shards_with(system, index, "snapshot-started") for index in range(3))
    assert not any(list(system.data_of(index).glob("engine.damaged-*")) for index in range(3))
    summaries = [f"Node {node} has found damaged" for node in (1, 2)]
    proc.wait_for("both alerts", lambda: all(text in system.admin(2, "alerts")[1] for text in summaries), every=0.5)
    assert ".table" in run(system, "events", "--kind", "table-damaged,engine-damaged,replica-quarantined")
    assert "damaged" not in run(system, "cluster", "plan")

    system.kill_everything()
    system.start()
    assert_every_replica_is_right(system, model)
    assert [system.log(index).count("table-damaged") for index in range(3)] == [1, 1, 0]


def test_writes_that_only_the_damaged_replicas_have_survive(system):
    model = written(system)
    system.wait_caught_up(2)
    system.stop_node(2)
    for number in range(KEYS, KEYS + 20):
        model.write_patiently(number)
    proc.wait_for("both to apply the writes", lambda: system.applied(0) == system.applied(1))
    assert system.stop() == 0
    for index in (0, 1):
        flip(system, index, model, 10)
        system.start_node(index)
    waiting = "s1 of namespace default is damaged on n1 n2 and has no leader: start its other nodes"
    read_until_plan_says(system, model, waiting)
    system.start_node(2)
    assert_every_replica_is_right(system, model)


def damage_all(system, model):
    stop(system)
    for index in range(3):
        flip(system, index, model, 10 + index)
    system.start(ready=False)
    lost = "s1 of namespace default is damaged on n1 n2 n3 and has no intact replica"
    read_until_plan_says(system, model, "empty it with `polder cluster recover`")
    for said in (run(system, "cluster", "plan"), " ".join(system.admin(0, "doctor")[1].split())):
        assert lost in said
        assert "prints the command that restores it" in said


def test_a_shard_without_an_intact_replica_is_restored(system, tmp_path):
    model, other = written(system), written(system, sharded=True)
    run(system, "backup", "create", "--to", str(tmp_path))
    assert system.admin(0, "cluster", "recover", "--accept-data-loss")[0] == 2
    damage_all(system, model)
    other.write_patiently(0)
    assert "EMPTY" in run(system, "cluster", "recover")
    run(system, "cluster", "recover", "--accept-data-loss")
    system.wait_ready()
    run(system, "restore", "--from", str(tmp_path), "--namespace", "default", "--replace")
    assert model.wrong() == other.wrong() == []
    assert "damaged" not in run(system, "cluster", "plan")


def test_one_file_that_is_put_back_repairs_the_shard(system):
    model = written(system)
    damage_all(system, model)
    system.stop_node(0)
    flip(system, 0, model, 10)
    system.start_node(0)
    assert_every_replica_is_right(system, model)
