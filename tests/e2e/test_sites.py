"""Available namespaces: the rules of merging, accidents, and the other features."""

import os
import shutil
import time
from contextlib import suppress

import pytest

from .harness import clocks, contents, proc, sites, subjects
from .harness.contents import connect, differing, dump
from .harness.nodes import Nodes
from .harness.resp import Lost, NotSent, ReplyError
from .harness.restores import ended, start, succeeds
from .harness.sites import REGIONS, Regions, create, log_in, synchronize, wait_for_states

# What both sites have, what eu and then us do while they are cut apart, a read, and its reply afterwards.
RULES = [
    ("SET k 0", "SET k eu", "SET k us", "GET k", b"us"),
    ("SET k 10", "INCRBY k 5", "DECR k", "GET k", b"14"),
    ("INCRBY k 10", "DEL k", "INCR k", "GET k", b"1"),
    ("SET k 1", "SET k 100", "INCR k", "GET k", b"101"),
    ("SET k 1", "SET k text", "INCR k", "GET k", b"text"),
    ("PING", "INCRBYFLOAT k 0.1", "INCRBYFLOAT k 0.2", "GET k", b"0.3"),
    ("ZADD k 1 m", "ZINCRBY k 2 m", "ZINCRBY k 0.5 m", "ZSCORE k m", b"3.5"),
    ("SADD k a b", "SADD k a", "SREM k a b", "SMEMBERS k", [b"a"]),
    ("HSET k a 1 b 2", "HSET k c 3", "DEL k", "HGETALL k", [b"c", b"3"]),
    ("SET k 1 EXAT 4000000000", "DEL k", "INCR k", "EXPIRETIME k", 4000000000),
    ("SET k 1", "EXPIREAT k 4000000009", "EXPIREAT k 4000000000", "EXPIRETIME k", 4000000000),
    ("SET k old", "SET k new EXAT 4000000000", "EXPIREAT k 4000000009", "EXPIRETIME k", 4000000000),
    ("SET k old", "SET k new", "EXPIREAT k 4000000009", "EXPIRETIME k", -1),
    ("PING", "SET k text", "HSET k a 1", "TYPE k", "string"),
]


@pytest.fixture(scope="module")
def shared():
    with Regions().start() as system:
        yield system


@pytest.fixture
def regions(shared):
    shared.wait_ready()
    return shared


@pytest.fixture
def zones():
    with Nodes(subjects.SETTINGS, zones=REGIONS).start() as system:
        yield system
        assert system.dead() == {}


def pair(system, name, *flags):
    create(system.nodes[0], name, *flags)
    return [log_in(node, name) for node in system.nodes[:2]]


def fill(client, prefix="", word="value"):
    client.function_load(contents.LIBRARY, replace=True)
    client.set(f"{prefix}short", word, ex=contents.LATER)
    client.set(f"{prefix}large", word * (1_200_000 // len(word)))
    client.incrby(f"{prefix}counter", 42)
    for size in (2, 300):
        members = [f"{word} {number}" for number in range(size)]
        client.sadd(f"{prefix}set:{size}", *members)
        client.zadd(f"{prefix}zset:{size}", dict.fromkeys(members, 1.5))
        client.hset(f"{prefix}hash:{size}", mapping=dict.fromkeys(members, word))


def wait_for_contents(client, expected):
    proc.wait_for("the keys", lambda: contents.listing(client)[1] == expected[None][0])
    proc.wait_for("equal sites", lambda: differing(expected, dump(client)) == [], every=0.2)


def test_concurrent_writes_merge_by_the_rules(regions):
    eu, us = pair(regions, "rules")

    def column(client, at):
        return [client.call(*rule[at].replace(" k", f" k{row}").split()) for row, rule in enumerate(RULES)]

    column(eu, 0)
    synchronize(eu, us)
    with regions.cut("eu", "us"):
        column(eu, 1)
        assert eu.call("POLDER", "WAITSITES", 1, 50) == 0
        column(us, 2)
    synchronize(eu, us)
    assert column(eu, 3) == column(us, 3) == [rule[4] for rule in RULES]
    us.call("FLUSHALL")
    synchronize(us, eu)
    assert eu.call("DBSIZE") == 0
    sites.wait_for_collection(regions.nodes[0], "rules")


def test_what_cannot_merge_is_refused_with_the_reason(regions):
    eu, _ = pair(regions, "refusals")
    for line, reason in {
        "LPUSH k v": "lists and streams",
        "SET k v NX": "--conditions site",
        "WATCH k": "--conditions site",
        "EVAL return(redis.call('APPEND','k','v')) 0": "inside a string",
        "EVAL redis.call('EXISTS','k');redis.call('SET','k',1) 0": "found absent",
        "POLDER CONSISTENCY linearizable": "linearizable reads",
    }.items():
        with pytest.raises(ReplyError, match=f"NOMERGE.*{reason}"):
            eu.call(*line.split())
    assert "EXECABORT" in str(eu.pipeline([("MULTI",), ("SET", "k", 1), ("LPUSH", "l", 1), ("EXEC",)])[-1])
    assert eu.call("GET", "k") is None
    assert eu.call("POLDER", "LASTREAD")[1] == b"available"


def test_a_third_site_relays_and_a_merge_raises_events(regions):
    create(regions.nodes[0], "relay", sites=REGIONS)
    eu, us, ap = (log_in(node, "relay") for node in regions.nodes)
    eu.call("CONFIG", "SET", "notify-keyspace-events", "EA")
    eu.call("SET", "first", 1)
    synchronize(eu, us, ap)
    us.call("PSUBSCRIBE", "__keyevent@0__:*")
    with regions.cut("eu", "us"):
        eu.call("HSET", "cart", "apples", 1)
        assert us.read()[-2:] == [b"__keyevent@0__:hset", b"cart"]
        assert eu.call("POLDER", "WAITSITES", 2, 0) == 2


def test_a_renewed_session_survives_a_partition(regions):
    eu, us = pair(regions, "renewal")
    eu.call("MSET", "renewed", 1, "idle", 1)
    synchronize(eu, us)
    with regions.cut("eu", "us"):
        eu.pipeline([("PEXPIRE", key, 50) for key in ("renewed", "idle")])
        time.sleep(0.5)
        assert eu.call("EXPIRE", "renewed", 600) == eu.call("EXISTS", "renewed", "idle") == 0
        proc.wait_for("the keys to lapse", lambda: eu.call("DBSIZE") == 0)
        us.call("EXPIRE", "renewed", contents.LATER)
    proc.wait_for("the sweep", lambda: eu.call("DBSIZE") == us.call("DBSIZE") == 1)
    assert eu.call("GET", "renewed") == b"1"


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_eviction_spares_the_keys_that_another_site_uses(regions, policy):
    eu, us = pair(regions, policy)
    hot = [f"hot{number}" for number in range(100)]
    eu.call("CONFIG", "SET", "maxmemory", "2mb", "maxmemory-policy", policy, "maxmemory-samples", 10)
    eu.pipeline([("SET", key, "v") for key in hot])
    for batch in range(50):
        synchronize(eu, us)
        us.call("MGET", *hot)
        eu.pipeline([("SET", f"cold{batch}:{number}", "v" * 1000) for number in range(70)])
        time.sleep(0.2)
    assert eu.call("DBSIZE") < 2500
    assert eu.call("EXISTS", *hot) >= 95


def test_sharded_sites_split_and_merge_while_they_count(regions):
    node = regions.nodes[0]
    create(node, "split", "--shards", 1, layout="sharded")
    eu, us = (connect(one, "split", sharded=True) for one in regions.nodes[:2])
    fill(eu)
    # The last shard is too large to merge in one entry.
    eu.mset({f"{{a}}{number}": os.urandom(100_000) for number in range(60)})
    rounds = 0
    for shards in (4, 2, 1):
        resize = start(f"{node.host}:{node.http}", "namespace", "set", "split", "--shards", shards)
        while resize.poll() is None:
            rounds += 1
            for key in "abcd":
                eu.incr(key)
                us.incr(key)
        assert ended(resize)[0] == 0
        assert len(succeeds(node, "namespace", "show", "split")["shards"]) == 2 * shards
    proc.wait_for("exact counters", lambda: all(int(eu.get(key)) == 2 * rounds for key in "abcd"))
    wait_for_contents(us, dump(eu))
    us.flushall()
    proc.wait_for("the flush", lambda: contents.listing(eu)[1] == 0)
    sites.wait_for_collection(node, "split")


def snapshot(system, index, to):
    """Copies the disk of a running node."""
    with system.frozen(index):
        shutil.copytree(system.data_of(index), to)


def start_from(system, index, copy):
    system.data_of(index).rename(copy.with_name("lost"))
    shutil.copytree(copy, system.data_of(index))
    system.start_node(index)


def wait_for_replies(system, site, expected):
    """Waits until a site answers each read so. Its node may restart meanwhile."""

    def replies():
        with suppress(Lost, NotSent, ReplyError, OSError), log_in(system.nodes[0], f"carts@{site}") as client:
            return {line: client.call(*line.split()) for line in expected}

    with suppress(TimeoutError):
        proc.wait_for(f"site {site} to merge", lambda: replies() == expected, every=0.2)
    assert replies() == expected, site


def test_a_site_that_starts_from_a_snapshot_gets_its_lost_writes_back(zones, tmp_path):
    eu, us = pair(zones, "carts")
    us.pipeline([("INCR", "visits"), ("SET", "deleted", 1)])
    snapshot(zones, 1, tmp_path / "old")
    us.pipeline([("INCR", "visits"), ("DEL", "deleted")])
    synchronize(us, eu)
    sites.wait_for_collection(zones.nodes[0], "carts")
    zones.stop_node(1)
    start_from(zones, 1, tmp_path / "old")
    for site in REGIONS[:2]:
        wait_for_replies(zones, site, {"GET visits": b"2", "GET deleted": None})
    wait_for_states(zones.nodes[0], "carts", "eu serving", "us serving")


def test_writes_on_a_snapshot_merge_with_the_lost_history(zones, tmp_path):
    def write(client, *lines):
        for line in lines:
            client.call(*line.split())

    create(zones.nodes[0], "carts", sites=REGIONS)
    eu, us, ap = (log_in(node, "carts") for node in zones.nodes)
    write(us, "INCRBY visits 1", "SET deleted 1", "INCRBY reset 5", "SADD cart old kept", "SET obsolete 1")
    synchronize(us, eu, ap)
    snapshot(zones, 1, tmp_path / "old")

    # All sites forget the first deletions of the lost history, and only eu gets the rest of it.
    write(us, "DEL deleted reset", "SREM cart old")
    synchronize(us, eu, ap)
    sites.wait_for_collection(zones.nodes[0], "carts")
    zones.kill_node(2)
    write(us, "INCRBY visits 10", "SADD cart lost", "SET early 1", *["SET both lost"] * 20, "DEL both")
    assert us.call("POLDER", "WAITSITES", 1, 0) == 1
    zones.kill_everything()

    start_from(zones, 1, tmp_path / "old")
    proc.wait_for("the lone site", lambda: zones.status(1) and zones.get(1, "/readyz?namespace=carts")[0] == 200)
    us = log_in(zones.nodes[1], "carts")
    assert us.call("GET", "deleted") == b"1"
    write(us, "INCRBY visits 100", "INCR reset", "SADD cart new", "SET both new", "DEL obsolete")
    zones.start_node(0)
    # Without the only witness of the lost votes, the other two nodes would form a majority, and so a fork.
    proc.wait_for("the witness", lambda: zones.status(0))
    zones.start_node(2)
    merged = {
        "MGET visits reset early both deleted obsolete": [b"111", b"1", b"1", b"new", None, None],
        "SMISMEMBER cart old kept lost new": [0, 1, 1, 1],
    }
    for site in REGIONS:
        wait_for_replies(zones, site, merged)
    wait_for_states(zones.nodes[0], "carts", "eu serving", "us serving", "ap serving")
    sites.wait_for_collection(zones.nodes[0], "carts")


def test_a_connection_is_closed_when_its_site_fails(zones):
    create(zones.nodes[0], "carts")
    client = log_in(zones.nodes[2], "carts")
    failed = REGIONS.index(client.call("POLDER", "SITE").decode())
    zones.kill_node(failed)
    with pytest.raises(Lost):
        proc.wait_for("the end of the connection", lambda: client.call("PING") != "PONG")
    assert log_in(zones.nodes[2], "carts").call("POLDER", "SITE").decode() == REGIONS[1 - failed]


def test_clients_return_to_their_own_site_once_it_serves(zones):
    node = zones.nodes[2]
    create(node, "carts")
    client, subscriber = log_in(node, "carts"), log_in(node, "carts")
    subscriber.call("SUBSCRIBE", "news")
    named = log_in(node, "carts@eu")
    succeeds(node, "namespace", "site", "add", "carts", "ap")
    assert subscriber.closed_by_peer()
    with pytest.raises(Lost):
        proc.wait_for("the end of the connection", lambda: client.call("PING") != "PONG")
    assert [one.call("POLDER", "SITE") for one in (named, log_in(node, "carts"))] == [b"eu", b"ap"]


def test_a_site_is_down_when_one_of_its_shards_is():
    with Nodes(subjects.SETTINGS, zones=["eu", "us", "us"]).start() as system:
        create(system.nodes[0], "carts", "--shards", 2, layout="sharded")
        assert log_in(system.nodes[1], "carts").call("POLDER", "SITE") == b"us"
        system.kill_node(2)

        def site():
            with suppress(Lost), log_in(system.nodes[1], "carts") as client:
                return client.call("POLDER", "SITE")

        proc.wait_for("the other site", lambda: site() == b"eu", every=0.2)


def test_a_write_replaces_what_a_fast_clock_wrote():
    with clocks.SteppedNodes(clocks.SETTINGS, zones=REGIONS).start() as system:
        eu, us = pair(system, "carts")
        eu.call("SET", "session", 1, "EX", clocks.HOUR)
        synchronize(eu, us)
        system.kill_everything()
        system.step(5 * clocks.HOUR, 1)
        system.start_node(1)
        proc.wait_for("the lone site", lambda: system.status(1) and system.get(1, "/readyz?namespace=carts")[0] == 200)
        us = log_in(system.nodes[1], "carts")
        us.call("SET", "k", "early")
        system.start_node(0)
        system.start_node(2)
        assert us.call("POLDER", "WAITSITES", 1, 0) == 1
        eu = log_in(system.nodes[0], "carts")
        eu.call("SET", "k", "late")
        synchronize(eu, us)
        assert (us.call("GET", "k"), eu.call("GET", "session")) == (b"late", b"1")


def test_backups_follow_the_sites_and_restores_make_new_ones(zones, tmp_path):
    node, (eu, us) = zones.nodes[2], pair(zones, "carts")
    succeeds(node, "backup", "schedule", "--to", tmp_path)
    fill(connect(node, "carts@us"), "us:")
    synchronize(eu, us)
    early, early_at = dump(connect(node, "carts")), subjects.restorable(zones)
    succeeds(node, "namespace", "site", "add", "carts", "ap")
    succeeds(node, "namespace", "site", "remove", "carts", "eu", "--yes")
    fill(connect(node, "carts"), "ap:")
    late = dump(connect(node, "carts"))
    wait_for_contents(connect(node, "carts@us"), late)
    succeeds(
        node, "restore", "--from", tmp_path, "--at", subjects.restorable(zones), "--namespace", "carts", "--as", "copy"
    )
    succeeds(node, "restore", "--from", tmp_path, "--at", early_at, "--namespace", "carts", "--replace", "--yes")
    for name, expected in (("copy", late), ("carts", early)):
        wait_for_states(node, name, "us serving", "ap serving")
        clients = [connect(node, f"{name}@{site}") for site in ("us", "ap")]
        assert [differing(expected, dump(client)) for client in clients] == [[], []]
        for client in clients:
            client.incr("us:counter")
        proc.wait_for("both increments", lambda clients=clients: {c.get("us:counter") for c in clients} == {b"44"})


def test_an_erasure_waits_for_an_absent_site(zones, tmp_path):
    node, (eu, us) = zones.nodes[0], pair(zones, "carts")
    succeeds(node, "privacy", "rule", "add", "carts", "user:{subject}:*")
    succeeds(node, "backup", "schedule", "--to", tmp_path)
    subjects.restorable(zones)
    for subject in ("ann", "bob"):
        succeeds(node, "privacy", "tag", "carts", f"invoice:{subject}:1", subject)
        fill(connect(node, "carts@us"), f"user:{subject}:", subjects.marker(subject))
        us.call("SET", f"invoice:{subject}:1", subjects.marker(subject))
    synchronize(eu, us)
    succeeds(node, "namespace", "site", "add", "carts", "ap")
    expected, at = subjects.without("ann", {"": dump(connect(node, "carts"))})[""], subjects.restorable(zones)
    zones.kill_node(1)
    erasure = start(f"{node.host}:{node.http}", "privacy", "erase", "ann")
    proc.wait_for("the site to be named", lambda: "at site us" in str(succeeds(node, "privacy", "erasures")), every=0.3)
    assert erasure.poll() is None
    zones.start_node(1)
    assert ended(erasure)[0] == 0
    for index, site in enumerate(REGIONS):
        assert differing(expected, dump(connect(node, f"carts@{site}"))) == []
        assert subjects.files_with(subjects.traces("ann"), zones.data_of(index)) == []
        assert subjects.files_with(subjects.traces("bob"), zones.data_of(index)) != []
    succeeds(node, "restore", "--from", tmp_path, "--at", at, "--namespace", "carts", "--as", "before")
    assert differing(expected, dump(connect(node, "before"))) == []
