"""In a `single` namespace of several shards, one request's trouble stays its own, and `maxmemory` applies to the whole."""

import pytest

from .harness import proc
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask, encode
from .harness.restores import succeeds
from .harness.scrapes import Scrape
from .harness.slots import tag_for
from .test_torn_transactions import COORDINATOR, ELSEWHERE, SETTINGS, place, records

PAGE = bytes(1_000)


@pytest.fixture
def node():
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1).start() as system:
        resize(system.nodes[0], 8)
        yield system.nodes[0]
        assert system.dead() == {}


def resize(node, shards, *more):
    succeeds(node, "namespace", "set", "default", "--shards", shards, *more)


def write(client, keys, **options):
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.set(key, PAGE, **options)
    assert all(pipeline.execute())


def used(client):
    return client.info("memory")["used_memory"]


def test_expiring_keys_and_fields_do_not_starve_a_transaction(node):
    client, keys = connect(node), [f"key:{number}" for number in range(3_000)]
    fill = "for i = ARGV[1], 10000, 20 do redis.call('HSETEX', KEYS[1], 'PX', i, 'FIELDS', 1, i, 1) end"
    # One script for all fields could exceed its time limit on a busy machine.
    for first in range(1, 21):
        client.eval(fill, 1, "a", first)
    assert client.pipeline().incr("b").hset("a", "f", 1).execute() == [1, 1]
    assert client.pipeline().get("b").hget("a", "f").execute() == [b"1", b"1"]
    pipeline = client.pipeline(transaction=False)
    for number, key in enumerate(keys):
        pipeline.set(key, 1, px=1 + 4 * number)
    pipeline.execute()
    alive = [value is not None for value in client.mget(keys)]
    assert client.delete(*keys) <= sum(alive)
    assert client.exists(*keys) == 0


def test_a_shard_without_victims_takes_writes(node):
    client = connect(node)
    client.config_set("maxmemory", 2_000_000, "maxmemory-policy", "volatile-lru")
    write(client, (f"page:{number}" for number in range(1_900)), ex=3_600)
    kept = [f"{{t}}{number}" for number in range(1_500)]
    for first in range(0, len(kept), 100):
        write(client, kept[first : first + 100])
    proc.wait_for("eviction", lambda: used(client) <= 2_000_000)
    assert client.exists(*kept) == len(kept)
    assert client.dbsize() > 1_700


def test_a_large_hot_key_outlasts_cold_pages(node):
    client = connect(node)
    client.config_set("maxmemory", 2_000_000, "maxmemory-policy", "allkeys-lru")
    client.hset("hot", mapping=dict.fromkeys(range(500), PAGE))
    for first in range(0, 3_000, 50):
        write(client, (f"page:{number}" for number in range(first, first + 50)))
        assert client.hlen("hot") == 500
    proc.wait_for("eviction", lambda: client.hlen("hot") == 500 and used(client) <= 2_000_000)


def test_a_renamed_key_counts_once(node):
    client, names = connect(node), ["a", "b"]
    write(client, (f"page:{number}" for number in range(1_000)))
    # The first fields say little about the size of the others.
    client.hset(names[0], mapping={number: PAGE * 100 if number % 100 == 0 else b"" for number in range(2_000)})
    client.config_set("maxmemory", 3_500_000, "maxmemory-policy", "allkeys-lru")
    for _ in range(4):
        proc.wait_for("the count", lambda: 3_000_000 < used(client) < 3_500_000)
        client.rename(*names)
        names.reverse()
    proc.wait_for("the count", lambda: 3_000_000 < used(client) < 3_500_000)
    assert (client.dbsize(), client.info("stats")["evicted_keys"]) == (1_001, 0)


def test_maxmemory_holds_during_a_resize(node):
    client = connect(node)
    write(client, (f"page:{number}" for number in range(1_200)))
    client.config_set("maxmemory", 1_000_000)
    probes = [f"probe:{number}" for number in range(30)]

    def refuses_all():
        with Connection(node.redis) as connection:
            return all("OOM" in str(connection.pipeline([("SET", key, 1)])) for key in probes)

    proc.wait_for("the limit", refuses_all)
    # The resize stays in progress.
    succeeds(node, "cluster", "pause")
    resize(node, 16, "--no-wait")
    assert all(refuses_all() for _ in range(20))


def test_a_dead_shard_and_its_locks_are_named_and_stop_nothing_else():
    settings = SETTINGS | {"alerts.interval": "500ms", "when_unavailable": "error"}
    with Nodes(settings, nodes=5).start() as system:
        resize(system.nodes[0], 3)
        dead, locked, healthy = system.shards("default")
        gone, stuck, other = (tag_for(*shard["slots"]) for shard in (dead, locked, healthy))
        free, node = f"{{{stuck}}}:free", system.nodes[3]
        place(system, {shard: COORDINATOR if shard == dead["id"] else ELSEWHERE for shard in records(system)})
        system.wait_led_by(0)
        succeeds(node, "alerts", "set", "transaction-stuck", "--threshold", 1)
        digest = ask(node.redis, "SCRIPT", "LOAD", "return 7")
        assert ask(node.redis, "EVALSHA", digest, 1, other) == 7
        ask(system.nodes[0].redis, "MSET", gone, "old", stuck, "old")
        system.settle()

        def is_prepared():
            return any(Scrape(system, at).sum("polder_cross_shard_oldest_prepared_seconds") > 0 for at in (0, 3, 4))

        proc.wait_for("the first transaction to be installed", lambda: not is_prepared())
        system.kill_nodes([1, 2])
        with Connection(system.nodes[0].redis) as client:
            client.send(encode("MSET", gone, "new", stuck, "new"))
            proc.wait_for("the participant to prepare", is_prepared)
        proc.wait_for("the leader to step down", lambda: is_down(system, dead["id"]))

        down, held = (
            f"needs shard s{dead['id']},",
            f"s{locked['id']} is locked by a transaction that shard s{dead['id']} ",
        )
        doomed = [(("MSET", other, 0, gone, 0), down), (("MGET", other, stuck), held), (("GET", stuck), held)] * 3
        clients = [Connection(node.redis) for _ in doomed]
        for client, (command, _) in zip(clients, doomed, strict=True):
            client.send(encode(*command))
        for number in range(20):
            ask(node.redis, "MSET", other, number, free, number)
        assert ask(node.redis, "EVALSHA", digest, 1, free) == 7
        assert ask(node.redis, "EVAL", "return redis.call('GET', ARGV[1])", 0, other) == b"19"
        for client, (_, error) in zip(clients, doomed, strict=True):
            with client:
                assert error in str(client.read(raise_errors=False))
        with pytest.raises(ReplyError, match="NOSCRIPT"):
            ask(node.redis, "EVALSHA", "0" * 40, 1, free)

        locks = f"keys of s{locked['id']} have been locked"
        proc.wait_for("the finding", lambda: locks in system.admin(3, "doctor")[1])
        proc.wait_for(
            "the alert", lambda: f"on s{locked['id']} by one of s{dead['id']}" in system.admin(3, "alerts")[1]
        )
        resize(node, 4, "--no-wait")
        shown = succeeds(node, "namespace", "show", "default")
        assert shown["resize"]["waits_for"] == f"a majority of the replicas of s{dead['id']}"

        system.start_node(1)
        proc.wait_for("the locks to end", lambda: not is_prepared())
        assert len(set(ask(node.redis, "MGET", gone, stuck))) == 1
        assert system.dead() == {}


def is_down(system, shard):
    return not any(it["leader"] for it in system.status(3)["shards"] if it["id"] == shard)
