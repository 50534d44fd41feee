"""Pipelines and blocked clients of a grown namespace: validated reads, shared transactions, order by key, and renewed subscriptions."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask, encode
from .harness.restores import succeeds
from .harness.slots import tag_for

SHARDS = 6
SETTINGS = {"namespaces.cluster.shards": 1, "when_unavailable": "error"}
KEYS = [f"key:{number}" for number in range(16)]
READS = [("GET", key) for key in KEYS]


@pytest.fixture(scope="module")
def system():
    with Nodes(SETTINGS).start() as nodes:
        succeeds(nodes.nodes[0], "namespace", "set", "default", "--shards", SHARDS)
        nodes.settle()
        yield nodes
        assert nodes.dead() == {}


@pytest.fixture
def client(system):
    with Connection(system.nodes[0].redis) as connection:
        connection.call("FLUSHALL")
        yield connection


def total(system, name):
    pages = (system.get(index, "/metrics")[1].decode() for index in range(system.count))
    return sum(int(count) for page in pages for count in re.findall(rf"^{name} (\d+)", page, re.MULTILINE))


def in_transactions(system, action):
    """How many requests ran in transactions meanwhile."""
    before = total(system, "polder_cross_shard_requests_total")
    action()
    return total(system, "polder_cross_shard_requests_total") - before


def wait_until_validated(system, client, reads, replies):
    def read():
        assert client.pipeline(reads) == replies

    proc.wait_for("the local replicas to answer", lambda: in_transactions(system, read) == 0)


def test_pipelined_reads_need_no_transaction(system, client):
    client.pipeline([("SET", key, key) for key in KEYS] + [("HSET", "hash", "f", 1)])
    reads = [*READS, ("HGET", "hash", "f"), ("MGET", "{t}1", "{t}2"), ("GET", "missing")]
    wait_until_validated(system, client, reads, [*map(str.encode, KEYS), b"1", [None, None], None])
    assert client.pipeline([*READS, ("SET", KEYS[0], 2), *READS[:2]])[-3:] == ["OK", b"2", KEYS[1].encode()]


def test_reads_keep_the_order_of_writes_to_different_shards(system, client):
    def count_up():
        with Connection(system.nodes[1].redis) as writer:
            for value in range(1, 60):
                for key in reversed(KEYS):
                    writer.call("SET", key, value)
                acknowledged.append(value)

    client.pipeline([("SET", key, 0) for key in KEYS])
    acknowledged = [0]
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(count_up)
        while not writing.done():
            values = [acknowledged[-1], *map(int, client.pipeline(READS))]
            assert values == sorted(values)
        writing.result()


def test_the_leaders_see_validated_reads_as_uses(system, client):
    client.pipeline([("SET", key, 1) for key in KEYS])
    wait_until_validated(system, client, READS, [b"1"] * len(KEYS))
    proc.wait_for("the keys to idle", lambda: all(client.call("OBJECT", "IDLETIME", key) >= 2 for key in KEYS))
    began = time.monotonic()
    client.pipeline(READS)
    assert all(client.call("OBJECT", "IDLETIME", key) <= time.monotonic() - began + 1 for key in KEYS)


def test_pipelines_of_all_nodes_count_exactly(system, client):
    def count(number):
        with Connection(system.nodes[number % 3].redis) as counter:
            return [counter.pipeline([("INCR", key) for key in KEYS]) for _ in range(20)]

    with ThreadPoolExecutor(9) as pool:
        rounds = [replies for each in pool.map(count, range(9)) for replies in each]
    assert [sorted(seen) for seen in zip(*rounds, strict=True)] == [list(range(1, 181))] * len(KEYS)


def test_order_by_key_needs_no_transaction_and_keeps_each_keys_order(system, client):
    def append():
        lengths = client.pipeline([("APPEND", key, "x") for key in KEYS * 3])
        assert lengths == sorted([1, 2, 3] * len(KEYS))

    show = ("POLDER", "ORDER")
    assert client.pipeline([show, (*show, "key"), show]) == [b"connection", "OK", b"key"]
    assert in_transactions(system, append) == 0
    mixed = [*(("SET", key, 1) for key in KEYS), ("DEL", *KEYS), *(("INCR", key) for key in KEYS), ("DBSIZE",)]
    assert client.pipeline(mixed)[len(KEYS) :] == [len(KEYS), *[1] * len(KEYS), len(KEYS)]
    with pytest.raises(ReplyError, match="KEY, CONNECTION or DEFAULT"):
        client.call("POLDER", "ORDER", "shard")
    assert client.pipeline([("RESET",), show])[1] == b"connection"


def test_a_user_can_order_by_key(system, client):
    client.call("ACL", "SETUSER", "loader", "on", ">a long password", "~*", "+@all", "order=key")
    assert any(b"order=key" in line for line in client.call("ACL", "LIST"))
    client.call("AUTH", "loader", "a long password")
    assert in_transactions(system, lambda: client.pipeline([("SET", key, 1) for key in KEYS])) == 0
    client.call("POLDER", "ORDER", "CONNECTION")
    assert in_transactions(system, lambda: client.pipeline([("SET", key, 2) for key in KEYS])) > 0


def test_a_job_wakes_few_workers_and_a_burst_wakes_all(system, client):
    own, foreign, other = (tag_for(*system.shards("default")[shard]["slots"], "jobs") for shard in range(3))
    workers = [Connection(system.nodes[0].redis) for _ in range(60)]
    for number, worker in enumerate(workers):
        worker.send(encode("BLPOP", own, *([foreign, other] if number % 2 else [other, foreign]), 0))
    proc.wait_for("the workers to block", lambda: b"blocked_clients:60" in client.call("INFO", "clients"))
    proc.wait_for("two renewals without a transaction", lambda: in_transactions(system, lambda: time.sleep(2)) == 0)

    def one_job():
        client.call("RPUSH", foreign, 0)
        proc.wait_for("a worker", lambda: b"blocked_clients:59" in client.call("INFO", "clients"))

    assert in_transactions(system, one_job) < 20
    client.call("SET", other, "not a list")
    proc.wait_for("a renewal without a transaction", lambda: in_transactions(system, lambda: time.sleep(1.2)) == 0)
    client.call("DEL", other)
    client.call("RPUSH", foreign, *range(1, len(workers)))
    assert sorted(int(worker.read()[1]) for worker in workers) == list(range(len(workers)))
    for worker in workers:
        worker.close()


def wait_until_blocked(client, count):
    line = b"blocked_clients:%d\r" % count
    proc.wait_for(f"{count} blocked clients", lambda: line in client.call("INFO", "clients"))


def block(system, client, number, command, keys):
    """Returns a connection that waits, behind `number` others."""
    waiter = Connection(system.nodes[number % system.count].redis)
    waiter.send(encode(*command))
    wait_until_blocked(client, number + 1)
    # A client counts as blocked before its command has reached a leader.
    client.pipeline([("MULTI",), *(("PERSIST", key) for key in keys), ("EXEC",)])
    return waiter


def test_waiters_of_all_shards_and_nodes_are_served_by_arrival_and_before_later_pops(system, client):
    queue, *others = (tag_for(*system.shards("default")[shard]["slots"], "turns") for shard in range(4))
    first_keys = [others[0], others[0], queue, others[1], others[2], others[0], queue, queue, others[1], others[0]]
    waiters = [block(system, client, n, ("BLPOP", key, queue, 0), (key, queue)) for n, key in enumerate(first_keys)]
    for number in range(4):
        assert client.pipeline([("RPUSH", queue, number), ("LPOP", queue)]) == [1, None]
    client.call("RPUSH", queue, *range(4, len(waiters)))
    assert [int(waiter.read()[1]) for waiter in waiters] == list(range(len(waiters)))
    for waiter in waiters:
        waiter.close()


@pytest.mark.parametrize(
    ("taker", "reply"), [(("DEL",), 0), (("LPOP",), None), (("EVAL", "return redis.call('LPOP', KEYS[1])", 1), None)]
)
@pytest.mark.parametrize("has_other_key", [False, True])
def test_a_pipeline_serves_a_waiter_before_it_takes_the_element_back(system, client, taker, reply, has_other_key):
    queue, other, third = (tag_for(*system.shards("default")[shard]["slots"], "back") for shard in range(3))
    keys = [other, queue] if has_other_key else [queue]
    with block(system, client, 0, ("BLPOP", *keys, 0), keys) as waiter:
        commands = [("SET", third, 1), ("INCR", third), ("RPUSH", queue, "job"), ("INCR", third), (*taker, queue)]
        assert client.pipeline(commands) == ["OK", 2, 1, 3, reply]
        assert waiter.read()[1] == b"job"


def test_readers_of_a_group_are_served_by_arrival(system, client):
    a, b, c = (tag_for(*system.shards("default")[shard]["slots"], "group") for shard in range(3))
    for stream in (a, b, c):
        client.call("XGROUP", "CREATE", stream, "g", 0, "MKSTREAM")
    readers = []
    for number, keys in enumerate([(a, b), (a,), (b, a), (c, a), (b, a), (a,), (a, c)]):
        read = ("XREADGROUP", "GROUP", "g", number, "COUNT", 1, "BLOCK", 0, "STREAMS", *keys, *">" * len(keys))
        readers.append(block(system, client, number, read, keys))
    for number, reader in enumerate(readers, 1):
        client.call("XADD", a, f"{number}-1", "f", "v")
        assert reader.read()[0][1][0][0] == b"%d-1" % number
        reader.close()


def test_blocked_clients_run_nothing_and_outlive_the_leader_of_their_key(system, client):
    coordinator = system.wait_leader()
    other = next(shard for shard in range(SHARDS) if system.wait_leader(shard=shard) != coordinator)
    owner, port = system.wait_leader(shard=other), system.nodes[coordinator].redis
    own, foreign = (tag_for(*system.shards("default")[shard]["slots"], "queue") for shard in (0, other))
    waiters = [Connection(port) for _ in range(20)]
    for waiter in waiters:
        waiter.send(encode("BLPOP", own, foreign, 0))
    proc.wait_for("the clients to block", lambda: b"blocked_clients:20" in client.call("INFO", "clients"))
    proc.wait_for("three renewals without a transaction", lambda: in_transactions(system, lambda: time.sleep(3)) == 0)

    system.kill_node(owner)
    system.start_node(owner)
    system.wait_ready()
    ask(port, "RPUSH", foreign, *range(len(waiters)))
    assert sorted(int(waiter.read()[1]) for waiter in waiters) == list(range(len(waiters)))
    for waiter in waiters:
        waiter.close()
