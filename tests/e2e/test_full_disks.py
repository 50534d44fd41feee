"""Three full disks with the default limits, and the runbook `disk-filling`. Mounting them needs root."""

import base64
import itertools
import json
import os
import re
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from .harness import proc, sites
from .harness.full_disks import FULL, MIB, etcdctl, run, send
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask
from .harness.sessions import Sessions
from .harness.small_disks import DISK_BYTES, SmallDisks, free_bytes, occupy
from .harness.versions import Model
from .test_bad_bits import assert_every_replica_is_right, flip, shards_with, stop

USABLE_BYTES = 400 * MIB
VALUE_BYTES = 100_000
# Flushes and freed segments make space a few times. After this long without a write, the disks are full for good.
STEADY_SECONDS = 4


@pytest.fixture
def system():
    with SmallDisks(4) as mounts:
        for mount in mounts[:3]:
            occupy(mount / "other", DISK_BYTES - USABLE_BYTES)
        with Nodes({"alerts.interval": "500ms"}, disks=mounts, later=1, discovery=True).start() as nodes:
            yield nodes
            assert nodes.dead() == {}


def fill(write):
    """Calls `write` with rising numbers until it keeps failing. Returns how many calls succeeded."""
    count, written_at = 0, time.monotonic()
    while time.monotonic() - written_at < STEADY_SECONDS:
        if write(count):
            count, written_at = count + 1, time.monotonic()
        else:
            time.sleep(0.05)
    return count


def filled(system):
    model = Model(system, False, VALUE_BYTES, "full")
    count = fill(lambda number: model.write(number) is None)
    assert count * VALUE_BYTES > USABLE_BYTES / 2
    assert FULL in str(model.write(count))
    return model, count


def assert_space_returns(system):
    def has_space():
        return all(free_bytes(mount) > USABLE_BYTES / 2 for mount in system.disks)

    proc.wait_for("free space", has_space)
    Model(system, False, VALUE_BYTES, "again").write_patiently(0)


def test_reads_and_removals_work_and_writes_return(system):
    run(system, "namespace", "create", "old", "--layout", "single")
    run(system, "user", "create", "ann", "--no-password")
    run(system, "session", "create", "ann")
    run(system, "alerts", "set", "disk-filling", "--for", "1s")
    etcdctl(system, "put", "key", "value")
    model, count = filled(system)
    proc.wait_for("the alert", lambda: "disk-filling" in system.admin(0, "alerts")[1], every=0.5)

    for index in range(3):
        with Connection(system.nodes[index].redis) as connection:
            expired, kept = model.key(index), model.key(count - 1)
            assert connection.call("PEXPIRE", expired, 1) == 1
            proc.wait_for("expiry", lambda key=expired: connection.call("GET", key) is None)
            assert len(connection.call("SCAN", 0, "COUNT", 10)[1]) > 0
            assert connection.call("EVAL", "return redis.call('DEL', KEYS[1])", 1, model.key(3 + index)) == 1
            with pytest.raises(ReplyError, match=FULL):
                connection.call("EVAL", "redis.call('DEL', KEYS[1]) redis.pcall('SET', 'new', 1)", 1, kept)
            refused, *rest = connection.pipeline([("SET", "new", 1), ("DEL", model.key(6 + index)), ("GET", "new")])
            assert FULL in str(refused)
            assert rest == [1, None]
    assert etcdctl(system, "del", "key") == "1\n"
    run(system, "session", "revoke", "--all", "ann")
    run(system, "user", "delete", "ann")
    run(system, "namespace", "delete", "old", "--accept-data-loss")
    run(system, "cluster", "token")
    assert FULL in str(model.write(count))

    system.kill_everything()
    system.start()
    deleted = [model.key(number) for number in range(count // 3)]
    assert ask(system.nodes[1].redis, "DEL", *deleted) == len(deleted) - 9
    model.allowed.update({key: {0} for key in deleted})
    model.write_patiently(count)
    assert model.wrong() == []
    proc.wait_for("the alert to end", lambda: "disk-filling" not in system.admin(0, "alerts")[1], every=0.5)


def test_every_port_names_the_full_disk(system):
    node, why = system.nodes[0], FULL.removeprefix("OOM ")
    session = Sessions(system).create("ann")
    assert send("PUT", node.consul, "/v1/kv/k", 1)[0] == 200
    ask(node.redis, "RPUSH", "list", 2, 1)
    assert etcdctl(system, "alarm", "list") == ""
    for mount in system.disks[:3]:
        occupy(mount / "more", free_bytes(mount) - 60 * MIB)
    proc.wait_for("three alarms", lambda: etcdctl(system, "alarm", "list").count("alarm:NOSPACE") == 3)

    assert "NOSPACE" in etcdctl(system, "endpoint", "status")
    status, body = send("PUT", node.consul, "/v1/kv/k", 2)
    assert (status, body[: len(why)]) == (507, why)
    for path, request in [
        ("sessions", {"user": "bob"}),
        ("data/etcd/put", {"namespace": "coordination", "key": "k", "value": "v"}),
        ("namespaces", {"name": "new", "layout": "single"}),
    ]:
        status, body = send("POST", node.http, f"/api/v1/{path}", request)
        assert (status, json.loads(body)["error"]["code"]) == (503, "disk_full"), body
        assert why in body
    assert Sessions(system).is_live(session)

    with Connection(node.redis) as connection:
        with pytest.raises(ReplyError, match=FULL):
            connection.call("SORT", "list", "STORE", "sorted")
        assert connection.call("SORT", "list") == [b"1", b"2"]
        assert connection.call("EVAL", "return redis.call('SORT', KEYS[1])", 1, "list") == [b"1", b"2"]
        assert connection.call("BITFIELD", "bits", "GET", "u8", 0) == [0]
        assert connection.call("GEORADIUS", "places", 1, 2, 3, "m") == []
    assert "MiB above the reserve, and needs 64 MiB" in system.admin(0, "status")[1]
    assert "Delete data" in run(system, "cluster", "plan")

    for mount in system.disks[:2]:
        (mount / "more").unlink()
    proc.wait_for("the alarms to end", lambda: etcdctl(system, "alarm", "list") == "")


def test_a_flood_does_not_take_the_reserve(system):
    numbers, value = itertools.count(), os.urandom(MIB)

    def flood(index):
        with Connection(system.nodes[index % 3].redis) as connection:

            def write(_):
                replies = connection.pipeline([("SET", next(numbers), value) for _ in range(8)])
                return not all(isinstance(reply, ReplyError) for reply in replies)

            return fill(write)

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(flood, range(8))) > 0
    with Connection(system.nodes[0].redis) as connection:
        with pytest.raises(ReplyError, match=FULL):
            connection.call("SET", "huge", value * 60)
        connection.call("FLUSHALL")
    assert_space_returns(system)


def test_expiry_frees_space(system):
    with Connection(system.nodes[0].redis) as connection:
        value = os.urandom(MIB)
        fill(lambda number: not isinstance(connection.pipeline([("SET", number, value, "EX", 45)])[0], ReplyError))
    assert free_bytes(system.disks[0]) < USABLE_BYTES / 2
    assert_space_returns(system)


def test_a_burst_of_rewrites_leaves_space_for_deletions(system):
    """EXPIRE is allowed on a full disk, but it writes the value again."""
    model, _ = filled(system)
    with Connection(system.nodes[0].redis) as connection:
        replies = connection.pipeline([("EXPIRE", model.key(number), 9999) for number in range(450)])
        assert {str(reply)[: len(FULL)] for reply in replies} == {"1", FULL}
        connection.call("FLUSHALL")
    assert_space_returns(system)


def test_deletion_works_when_other_files_take_most_of_the_reserve(system):
    filled(system)
    for mount in system.disks[:3]:
        occupy(mount / "more", free_bytes(mount) - 20 * MIB)
    ask(system.nodes[0].redis, "FLUSHALL")
    assert_space_returns(system)


@pytest.mark.parametrize("fits", [True, False], ids=["in place of the old data", "after deletions"])
def test_two_damaged_replicas_are_repaired(system, fits):
    model, _ = filled(system)
    stop(system)
    for index in (0, 1):
        flip(system, index, model, 10)
        if not fits:
            occupy(system.disks[index] / "more", free_bytes(system.disks[index]) - 24 * MIB)
    system.start()
    proc.wait_for("a check to begin", lambda: system.admin(2, "cluster", "check")[0] == 0)
    proc.wait_for("the warnings", lambda: all(shards_with(system, index, "repair-needs-space") for index in (0, 1)))
    if fits:
        proc.wait_for("the repairs", lambda: all(shards_with(system, index, "replica-rebuilt") for index in (0, 1)))
        assert_every_replica_is_right(system, model)
    else:
        # The first warnings of the two nodes may be about different shards.
        both = "is damaged on n1 n2 and waits for disk space"
        proc.wait_for("a plan that names both nodes", lambda: both in run(system, "cluster", "plan"), every=0.5)
    ask(system.nodes[2].redis, "FLUSHALL")
    proc.wait_for("a clean plan", lambda: "damaged" not in run(system, "cluster", "plan"), every=0.5)
    assert_space_returns(system)


def test_an_etcd_namespace_is_emptied_and_compacted(system):
    def put(number):
        fields = {"key": f"big/{number}".encode(), "value": os.urandom(10 * VALUE_BYTES)}
        body = json.dumps({name: base64.b64encode(data).decode() for name, data in fields.items()})
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{system.nodes[0].etcd}/v3/kv/put", body.encode()).close()
        except urllib.error.HTTPError:
            return False
        return True

    count = fill(put)
    answer = json.loads(etcdctl(system, "del", "--prefix", "big/", "-w", "json"))
    assert answer["deleted"] == count
    etcdctl(system, "compact", str(answer["header"]["revision"]))
    assert_space_returns(system)


def test_a_node_joins_and_another_is_drained(system):
    model, _ = filled(system)
    # Writes stop when a majority is full, which can leave the third disk within the 32 MiB of hysteresis.
    for mount in system.disks[:3]:
        occupy(mount / "more", 32 * MIB)
    system.join_node()
    proc.wait_for("the new node", lambda: system.ready(3))
    proc.wait_for("the end of balancing", lambda: not re.search("next:|moves to", run(system, "cluster", "plan")))
    assert "1 node can hold replicas" in run(system, "cluster", "plan")
    run(system, "cluster", "drain", "1")
    proc.wait_for("the drain", lambda: "n1 is drained" in run(system, "cluster", "plan"), every=1)
    proc.wait_for("its space", lambda: free_bytes(system.disks[0]) > USABLE_BYTES / 2)
    assert model.wrong() == []


def plan_says(system, *texts):
    plan = run(system, "cluster", "plan")
    return all(text in plan for text in texts)


def test_a_move_that_does_not_fit_is_explained_and_takes_a_larger_node():
    settings = {"namespaces.cluster.shards": 1}
    with SmallDisks(5) as mounts, Nodes(settings, disks=mounts, later=2).start() as system:
        model = Model(system, False, VALUE_BYTES, "large")
        for number in range(600):
            model.write_patiently(number)
        # Beside its log and twice the reserve, this disk takes the empty shards only.
        occupy(mounts[3] / "other", DISK_BYTES - 190 * MIB)
        system.join_node()
        proc.wait_for("the small node", lambda: system.ready(3))
        run(system, "node", "drain", "1")
        expected = ("n4 lacks the disk space for s1:", "n1 is being drained: 1 replica is left")
        proc.wait_for("the cause", lambda: plan_says(system, *expected), every=0.5)
        system.join_node()
        proc.wait_for("the drain", lambda: plan_says(system, "n1 is drained"), every=0.5)
        assert model.wrong() == []
        assert system.dead() == {}


def test_a_full_site_stops_merging_and_catches_up_later():
    with SmallDisks(3) as mounts, Nodes({}, disks=mounts, zones=sites.REGIONS).start() as nodes:
        sites.create(nodes.nodes[0], "carts")
        eu, us = (sites.log_in(node, "carts") for node in nodes.nodes[:2])
        eu.call("MSET", "kept", 1, "deleted", 1)
        sites.synchronize(eu, us)
        occupy(mounts[1] / "other", free_bytes(mounts[1]) - 16 * MIB)
        proc.wait_for("a full disk", lambda: FULL in str(us.pipeline([("SET", "probe", os.urandom(VALUE_BYTES))])))
        for number in range(300):
            eu.call("SET", number, os.urandom(VALUE_BYTES))
        assert eu.call("POLDER", "WAITSITES", 1, 1000) == 0
        assert (us.call("GET", "kept"), us.call("DEL", "deleted")) == (b"1", 1)
        (mounts[1] / "other").unlink()
        sites.synchronize(eu, us)
        assert us.call("GET", 299) == eu.call("GET", 299)
        assert eu.call("EXISTS", "deleted") == 0
        assert nodes.dead() == {}
