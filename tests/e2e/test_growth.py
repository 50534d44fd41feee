"""A `single` namespace grows and shrinks while it serves, stays one Redis server, and works with the other features."""

import subprocess
import time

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


def wait_replicated(system, count):
    """A node that has missed a split must get the new shard before another node may fail."""

    def has_all(index):
        shards = (system.status(index) or {}).get("shards", [])
        return sum(shard["namespace"] == "default" and bool(shard["applied"]) for shard in shards) == count

    proc.wait_for("every replica", lambda: all(map(has_all, range(system.count))))
    system.wait_ready()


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
            for victim, shards in ((1, 4), (2, 8)):
                transfers.wait_for_progress()
                system.kill_node(victim)
                succeeds(node, "namespace", "set", "default", "--shards", shards, "--no-wait")
                system.start_node(victim)
                resize(node, shards)
                wait_replicated(system, shards)
        assert differing(expected, everything(system.nodes[1])) == []
        with load(node):
            resize(node, 1)
        assert differing(expected, everything(system.nodes[2])) == []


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
        subprocess.run([BINARY, "import", rdb, "--namespace", "imported", "--to", address], check=True)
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
