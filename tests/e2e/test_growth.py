"""A `single` namespace grows and shrinks while it serves, stays one Redis server, and works with the other features."""

import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from itertools import islice

import pytest

from .harness import contents, proc, subjects
from .harness.cluster import BINARY
from .harness.contents import connect, differing, dump
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask, encode
from .harness.restores import polder, succeeds
from .harness.schedules import metric
from .harness.standby import Follower
from .harness.transfers import ACCOUNTS, Transfers

REFUSED = 2
MIB = 1 << 20
# On four shards, each of these keys is on another one.
A, B, C, D = "b", "c", "d", "a"


@pytest.fixture
def system():
    with Nodes(subjects.SETTINGS, nodes=1).start() as nodes:
        yield nodes
        assert nodes.dead() == {}


@pytest.fixture
def node(system):
    resize(system.nodes[0], 4)
    return system.nodes[0]


def resize(node, shards):
    assert len(succeeds(node, "namespace", "set", "default", "--shards", shards)["shards"]) == shards


def load(node):
    return Transfers(lambda: Connection(node.redis))


def fill(node):
    for db in (0, 9):
        client = connect(node, db=db)
        contents.fill(client)
        for name in ("large", "large:list", "large:set", "large:zset", "large:hash", "large:stream"):
            client.rename(name, f"renamed:{name}")
    connect(node).swapdb(9, 3)
    return everything(node)


def everything(node, namespace=None):
    return {(db, key): value for db in (0, 3, 9) for key, value in dump(connect(node, namespace, db=db)).items()}


def test_a_namespace_grows_and_shrinks_under_load_and_kills():
    with Nodes(subjects.SETTINGS).start() as system:
        node = system.nodes[0]
        expected = fill(node)
        with load(node) as transfers:
            for victim, shards in ((1, 4), (2, 8), (1, 3)):
                transfers.wait_for_progress()
                succeeds(node, "namespace", "set", "default", "--shards", shards, "--no-wait")
                system.kill_node(victim)
                system.start_node(victim)
                resize(node, shards)
                system.wait_ready()
        assert differing(expected, everything(system.nodes[1])) == []
        with load(node):
            resize(node, 1)
        assert differing(expected, everything(system.nodes[2])) == []


def test_resizes_do_not_multiply_the_stored_replies_of_forwarded_writes():
    with Nodes({}).start() as system:
        system.settle()
        follower, value = system.nodes[system.wait_leader() - 1], b"v" * (4 * MIB)
        with Connection(follower.redis) as client:
            assert client.pipeline([("SET", A, value), ("GETDEL", A), ("SET", D, "kept")]) == ["OK", value, "OK"]
        # If each round multiplied the reply by four, the last merge would not fit into a log entry.
        for shards in (4, 1) * 4:
            resize(follower, shards)
        assert ask(follower.redis, "GET", D) == b"kept"
        assert system.dead() == {}


def test_a_node_is_ready_only_with_the_shards_that_it_has_missed():
    with Nodes(subjects.SETTINGS).start() as system:
        node, keys = system.nodes[0], (A, B, C, D)
        connect(node).mset(dict.fromkeys(keys, bytes(MIB)))
        # No shard can be created before every initial member has reported its engine.
        resize(node, 2)
        system.kill_node(1)
        resize(node, 4)
        system.start_node(1)
        system.wait_ready()
        system.kill_node(2)
        assert ask(node.redis, "DEL", *keys) == len(keys)


def test_a_large_renamed_collection_moves_while_it_changes(system, tmp_path):
    node, client, fields = system.nodes[0], connect(system.nodes[0]), range(7_000)
    subjects.add_rules(node)
    for first in fields[::500]:
        client.hset("staging", mapping=dict.fromkeys(range(first, first + 500), bytes(10_000)))
    client.rename("staging", D)
    client.set(f"{{{D}}}:expiring", 1, ex=3_600)
    succeeds(node, "backup", "schedule", "--to", tmp_path)
    subjects.restorable(system)
    client.config_set("maxmemory", 80 * MIB)
    expected, rng = client.hgetall(D), random.Random(1)
    for shards in (2, 1):
        with ThreadPoolExecutor() as pool:
            resized = pool.submit(resize, node, shards)
            while not wait([resized], timeout=0.01).done:
                changed, deleted = (b"%d" % field for field in rng.sample(fields, 2))
                expected[changed] = rng.randbytes(10_000)
                client.hset(D, changed, expected[changed])
                assert client.hdel(D, deleted) == bool(expected.pop(deleted, None))
            resized.result()
        assert differing(expected, dict(client.hscan_iter(D, count=500))) == []
        assert client.info("keyspace")["db0"]["expires"] == 1
    # An erasure destroys the key of all records in the archive whose owner was unknown.
    at = subjects.restorable(system)
    succeeds(node, "privacy", "erase", "ann")
    succeeds(node, "restore", "--from", tmp_path, "--at", at, "--namespace", "default", "--as", "restored")
    assert differing(expected, dict(connect(node, "restored").hscan_iter(D, count=500))) == []


def test_a_collection_beyond_the_size_of_a_transaction_is_renamed(system, node, tmp_path):
    client, expected = connect(node), {b"%d" % field: b"%10000d" % field for field in range(9_000)}
    subjects.add_rules(node)
    for first in range(0, len(expected), 500):
        client.hset(A, mapping=dict(islice(expected.items(), first, first + 500)))
    succeeds(node, "backup", "schedule", "--to", tmp_path)
    subjects.restorable(system)
    # The copy does not count beside the original.
    client.config_set("maxmemory", 100 * MIB)
    near = f"{{{D}}}"
    assert client.pipeline().hdel(A, 0).rename(A, "user:bob:z").hset("user:bob:z", 1, "new").execute() == [1, True, 0]
    assert client.pipeline(transaction=False).set(near, 1).rename("user:bob:z", D).exists(
        A, "user:bob:z", D
    ).execute() == [True, True, 1]
    del expected[b"0"]
    expected[b"1"] = b"new"
    assert differing(expected, dict(client.hscan_iter(D, count=500))) == []
    proc.wait_for("the sizes to be shared", lambda: 80 * MIB < client.info("memory")["used_memory"] < 100 * MIB)
    # An erasure destroys the key of all records in the archive whose owner was unknown.
    at = subjects.restorable(system)
    succeeds(node, "privacy", "erase", "ann")
    succeeds(node, "restore", "--from", tmp_path, "--at", at, "--namespace", "default", "--as", "restored")
    assert differing(expected, dict(connect(node, "restored").hscan_iter(D, count=500))) == []


def test_a_dry_run_and_a_refusal_change_nothing(system):
    node, before = system.nodes[0], system.admin(0, "namespace", "list")
    assert "RENAME" in system.admin(0, "namespace", "set", "default", "--shards", "8", "--dry-run")[1]
    for name, shards in (("default", 0), ("default", 257), ("coordination", 2), ("absent", 2)):
        for more in ("--dry-run", "--consistency=eventual"):
            assert polder(node, "namespace", "set", name, "--shards", shards, more)[0] == REFUSED
    assert system.admin(0, "namespace", "list") == before


def test_watches_and_blocking_pops_span_shards(node):
    with Connection(node.redis) as client:
        for changed, outcome in ((A, None), (C, None), (D, [1])):
            client.call("WATCH", A, C)
            ask(node.redis, "SET", changed, 1)
            assert client.pipeline([("MULTI",), ("INCR", B), ("EXEC",)])[-1] == outcome
        client.call("FLUSHALL")
        for key in (A, B, C):
            client.send(encode("BLPOP", A, B, C, 0))
            proc.wait_for("the pop to block", lambda: connect(node).info("clients")["blocked_clients"] == 1)
            ask(node.redis, "RPUSH", D, "job")
            ask(node.redis, "LMOVE", D, key, "LEFT", "LEFT")
            assert client.read() == [key.encode(), b"job"]
        assert client.call("DBSIZE") == 0


@pytest.mark.parametrize("first", [("BLPOP", A, C, 0), ("BLMOVE", C, A, "LEFT", "LEFT", 0)])
def test_blocked_clients_are_served_in_order_across_shards(node, first):
    clients = [Connection(node.redis) for _ in range(2)]
    for count, (client, command) in enumerate(zip(clients, (first, ("BLPOP", C, 0)), strict=True)):
        client.send(encode(*command))
        proc.wait_for("the pop to block", lambda count=count: connect(node).info()["blocked_clients"] > count)
        # A transaction of all shards lets the subscription take its place.
        ask(node.redis, "DBSIZE")
    for job, client in enumerate(clients):
        ask(node.redis, "RPUSH", C, f"job {job}")
        with client:
            assert f"job {job}" in str(client.read())


def test_scripts_read_thousands_of_records_in_few_runs(system, node):
    client, numbers = connect(node), range(1, 3_001)
    # Guesses end with their share of the time limit, which a busy machine must not reach.
    client.config_set("busy-reply-threshold", 60_000)
    client.mset({f"item:{n}": f'{{"price": {n}}}' for n in numbers})
    client.hset(B, mapping={n: n for n in numbers})
    client.rpush(C, *numbers)
    client.zadd(D, {n: n for n in numbers})
    terms = (
        "cjson.decode(redis.call('GET', 'item:' .. i)).price",
        f"redis.call('HGET', '{B}', i) + 0 * redis.call('ZSCORE', '{D}', i)",
        f"redis.call('LINDEX', '{C}', i - 1)",
        f"redis.call('LPOP', '{C}')",
        f"redis.call('ZPOPMIN', '{D}')[2]",
    )
    for term in terms:
        assert client.eval(f"local s = 0 for i = 1, {numbers[-1]} do s = s + {term} end return s", 1, A) == sum(numbers)
    assert 0 < proc.wait_for("the runs", lambda: metric(system, "polder_cross_shard_runs_total")) < 12 * len(terms)


def test_info_and_tracking_clients_see_a_transaction_once(node):
    client = connect(node)
    with Connection(node.redis) as tracking, Connection(node.redis) as listener:
        tracking.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "end", "REDIRECT", listener.call("CLIENT", "ID"))
        listener.call("SUBSCRIBE", "__redis__:invalidate")
        for _ in range(20):
            client.mset(dict.fromkeys((A, B, C, D), 1))
            assert client.info("keyspace")["db0"]["keys"] >= 4
            client.flushall()
            assert client.info("keyspace") == {}
            client.set("end", 1)
            assert [listener.read()[-1] for _ in range(2)] == [None, [b"end"]]


def test_bad_transactions_fail_whole_and_leave_no_lock(node):
    with Connection(node.redis) as client:
        with pytest.raises(ReplyError, match="(?i)script"):
            client.call("EVAL", "redis.call('MSET', KEYS[1], 1, KEYS[2], 1) while true do end", 2, A, B)
        large = [f"{{{key}}}:large" for key in (A, B, C, D)]
        for key in large:
            client.call("SET", key, b"x" * 21 * MIB)
        client.pipeline([("MULTI",), ("MSET", A, 1, B, 1), *(("BITCOUNT", key) for key in large)])
        with pytest.raises(ReplyError, match="80 MiB"):
            client.call("EXEC")
        assert client.call("EXISTS", A, B, C, D) == 0
        many = [f"many:{number}" for number in range(900)]
        for key in many:
            client.call("SET", key, bytes(100_000))
        assert client.call("DEL", *many) == len(many)
        client.send(encode("MSET", A, 2, B, 2) * 1000)
    first, second = ask(node.redis, "MGET", A, B)
    assert first == second
    assert ask(node.redis, "INCR", A) > 0


def test_top_shows_transactions_and_contended_keys(system, node):
    slow = encode("EVAL", "for _ = 1, 1e5 do end return redis.call('MSET', KEYS[1], 1, KEYS[2], 1)", 2, A, B)

    def contended():
        clients = [Connection(node.redis) for _ in range(8)]
        for client in clients:
            client.send(slow)
            time.sleep(0.001)
        for client in clients:
            with client:
                client.read()
        hot = succeeds(node, "top")
        return hot["contended_keys"] and hot["cross_shard"] and hot

    hot = proc.wait_for("a contended key", contended, every=0)
    assert hot["contended_keys"][0]["key"] in (A, B)
    assert [(row["namespace"], row["share"] > 0) for row in hot["cross_shard"]] == [("default", True)]
    assert metric(system, "polder_cross_shard_requests_total") >= 8


def test_backups_exports_and_standbys_hold_whole_transactions(system, tmp_path):
    node, archive, rdb = system.nodes[0], tmp_path / "archive", tmp_path / "dump.rdb"
    expected, address = fill(node), f"127.0.0.1:{node.redis}"
    succeeds(node, "backup", "schedule", "--to", archive)
    with Nodes(subjects.SETTINGS, nodes=1).start() as standby, Follower(standby, "--from", archive) as follower:
        follower.catch_up()
        with load(node) as transfers:
            resize(node, 4)
            transfers.wait_for_progress()
            at = subjects.restorable(system)
            subprocess.run([BINARY, "export", "--from", address, "--rdb", rdb, "--target", "redis"], check=True)
            follower.catch_up()
            succeeds(standby.nodes[0], "restore", "--promote", "--from", archive)
        succeeds(node, "restore", "--from", archive, "--at", at, "--namespace", "default", "--as", "restored")
        assert len(system.shards("restored")) == 4
        succeeds(node, "namespace", "create", "imported", "--layout", "single", "--shards", 3)
        subprocess.run([BINARY, "import", rdb, "--namespace", "imported", "--to", address], check=True, cwd=rdb.parent)
        for holder, namespace in ((node, "restored"), (node, "imported"), (standby.nodes[0], None)):
            client = connect(holder, namespace)
            balances = [int(value or 0) for value in client.mget(ACCOUNTS)]
            assert any(balances)
            assert sum(balances) == 0
            client.delete(*ACCOUNTS, *client.keys("transfers:*"))
            assert differing(expected, everything(holder, namespace)) == []


def test_an_erasure_reaches_all_shards_and_the_archive(system, node, tmp_path):
    subjects.add_rules(node)
    succeeds(node, "backup", "schedule", "--to", tmp_path)
    subjects.restorable(system)
    for subject in ("ann", "bob"):
        subjects.write(system, subject, "data")
        connect(node).mset({f"user:{subject}:{number}": subjects.marker(subject) for number in range(20)})
    expected, at = subjects.without("ann", subjects.dumps(node))["single"], subjects.restorable(system)
    with load(node):
        succeeds(node, "privacy", "erase", "ann")
    assert differing(expected, dump(connect(node))) == []
    assert subjects.files_with(subjects.traces("ann"), system.data_of(0)) == []
    assert subjects.files_with(subjects.traces("bob"), system.data_of(0)) != []
    succeeds(node, "restore", "--from", tmp_path, "--at", at, "--namespace", "default", "--as", "before")
    assert differing(expected, dump(connect(node, "before"))) == []


def test_quotas_and_eviction_count_the_whole_namespace(node):
    def write(client, number):
        client.call("MSET", f"left:{number}", bytes(10_000), f"right:{number}", bytes(10_000))

    succeeds(node, "quota", "set", "namespace", "default", "--storage", "4MB")
    with Connection(node.redis) as client:
        for number in range(150):
            write(client, number)
        client.call("MSET", A, bytes(600_000), B, bytes(600_000))
        proc.wait_for("the quota", lambda: "storage quota" in str(client.pipeline([("MSET", C, 1, D, 1)])))
        assert client.call("DEL", A, B) == 2
        succeeds(node, "quota", "remove", "namespace", "default")
        client.call("CONFIG", "SET", "maxmemory", 2_000_000, "maxmemory-policy", "allkeys-lru")
        for number in range(400):
            write(client, number)
        proc.wait_for("eviction", lambda: 100 < client.call("DBSIZE") <= 210)


def test_maxmemory_applies_to_the_sum_of_uneven_shards(system):
    node, client = system.nodes[0], connect(system.nodes[0])
    keys = [f"{{{D}}}:{number}" for number in range(300)]
    client.mset(dict.fromkeys(keys, bytes(10_000)))
    client.config_set("maxmemory", 4_000_000, "maxmemory-policy", "allkeys-lru")
    resize(node, 4)
    proc.wait_for("the count", lambda: client.info("memory")["used_memory"] > 3_000_000)
    client.set(D, 1)
    assert client.exists(*keys) == len(keys)
    client.mset(dict.fromkeys((A, B, C), bytes(700_000)))
    proc.wait_for("the largest shard to evict", lambda: 170 < client.exists(*keys) < 200)
    assert client.exists(A, B, C) == 3
