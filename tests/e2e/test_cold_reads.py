"""Data that is not in memory, on a disk that stalls: only the clients that need the disk wait for it."""

from contextlib import ExitStack

import pytest

from .harness import proc
from .harness.resp import Connection, ask, encode
from .harness.slow_tables import MARKER, slow_cluster
from .memory import metric, on_all_nodes

KEYS = 6_000
FIELDS = 3_000
SETTINGS = {
    "namespaces.cluster.shards": 1,
    "limits.memory.active_table": "1MiB",
    "placement.check_every": "0s",
    "storage.compression": "false",
    "timeouts.request": "60s",
}


def value(number):
    """Large enough for a block of its own."""
    return MARKER + b"%05d" % number * 600


@pytest.fixture(scope="module")
def loaded():
    with slow_cluster(SETTINGS, nodes=3) as system:
        with Connection(system.nodes[0].redis) as client:
            for first in range(0, FIELDS, 100):
                client.pipeline([("HSET", "hash", n, value(n)[:500]) for n in range(first, first + 100)])
            for first in range(0, KEYS, 100):
                client.pipeline([("SET", f"k{n}", value(n)) for n in range(first, first + 100)])
        yield system


@pytest.fixture
def system(loaded):
    """The cluster with empty caches, and a second tenant whose key is in memory."""
    loaded.stop()
    loaded.start()
    loaded.settle()
    assert ask(other_tenant(loaded), "SET", "warm", "yes") == "OK"
    yield loaded
    assert loaded.dead() == {}


def other_tenant(system):
    return system.nodes[system.wait_leader("cluster")].cluster


def send(stack, port, *commands):
    client = stack.enter_context(Connection(port, timeout=60))
    client.send(b"".join(encode(*command) for command in commands))
    return client


def assert_others_are_served(system, reads):
    proc.wait_for(f"{reads} reads in flight", lambda: system.disk["in_flight"] >= reads)
    with Connection(other_tenant(system)) as client:
        for _ in range(20):
            assert client.pipeline([("SET", "warm", "yes"), ("GET", "warm")]) == ["OK", b"yes"]
    assert all(system.ready(index) for index in range(system.count))


def test_an_mget_and_a_pipeline_keep_many_reads_in_flight(system):
    leader = system.wait_leader()
    for port, first in ((system.nodes[leader].redis, 0), (system.nodes[leader - 1].redis, 200)):
        for is_pipeline in (False, True):
            numbers = range(first + 100 * is_pipeline, first + 100 * is_pipeline + 50)
            keys = [f"k{n}" for n in numbers]
            with ExitStack() as stack:
                with system.disk.stalled():
                    client = send(stack, port, *([("GET", key) for key in keys] if is_pipeline else [("MGET", *keys)]))
                    assert_others_are_served(system, 32)
                replies = [client.read() for _ in keys] if is_pipeline else client.read()
            assert replies == [value(n) for n in numbers]


def test_the_lookups_of_writes_are_fetched_together_and_run_once(system):
    port, numbers = system.nodes[system.wait_leader()].redis, range(1_000, 1_040)
    # The leader reads the shard's own records with its first write.
    ask(port, "APPEND", "k999", "")
    with ExitStack() as stack:
        with system.disk.stalled():
            clients = [send(stack, port, ("APPEND", f"k{n}", "!"), ("GET", f"k{n}")) for n in numbers]
            assert_others_are_served(system, 32)
        for number, client in zip(numbers, clients, strict=True):
            assert (client.read(), client.read()) == (len(value(number)) + 1, value(number) + b"!")


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        (("HDEL", "hash", *range(0, FIELDS, 100)), FIELDS // 100),
        (("EVAL", "return redis.call('STRLEN', 'k2001')", 0), len(value(0))),
        (("SCAN", 0, "MATCH", "none", "COUNT", 10 * KEYS), [b"0", []]),
    ],
    ids=["many-fields", "script", "scan"],
)
def test_long_work_on_cold_data_delays_no_other_tenant(system, command, reply):
    with ExitStack() as stack:
        with system.disk.stalled():
            client = send(stack, system.nodes[system.wait_leader()].redis, command)
            assert_others_are_served(system, 1)
        assert client.read() == reply


def test_a_follower_without_a_majority_serves_cold_eventual_reads(system):
    follower = (system.wait_leader() + 1) % system.count
    system.kill_nodes([index for index in range(system.count) if index != follower])
    before = metric(system, follower, "polder_disk_fetches_total")
    with Connection(system.nodes[follower].redis) as client:
        client.call("POLDER", "CONSISTENCY", "eventual")
        numbers = range(3_000, 3_020)
        assert client.pipeline([("GET", f"k{n}") for n in numbers]) == [value(n) for n in numbers]
    assert metric(system, follower, "polder_disk_fetches_total") >= before + 20


def test_info_counts_cold_expiring_keys_in_the_background(system):
    port = system.nodes[system.wait_leader()].redis
    with Connection(port) as client:
        client.pipeline([("EXPIRE", f"k{n}", 86_400) for n in range(5_000, 5_100)])
    system.stop()
    system.start().wait_leader()
    proc.wait_for("the count", lambda: b",expires=100," in ask(port, "INFO", "keyspace"), every=0.2)


def test_no_worker_waits_for_cold_reads_and_writes(system):
    with Connection(system.nodes[system.wait_leader()].redis) as client:
        client.call("APPEND", "k3999", "")
        before = on_all_nodes(system, "polder_worker_disk_waits_total")
        for n in range(4_000, 4_200):
            client.pipeline([("GET", f"k{n}"), ("APPEND", f"k{n + 500}", "!"), ("HSET", "hash", n - 3_000, "new")])
    assert on_all_nodes(system, "polder_worker_disk_waits_total") == before


def test_a_large_fetch_leaves_threads_for_another_tenants_cold_writes():
    with slow_cluster(SETTINGS, nodes=1) as system:
        node = system.nodes[0]
        with Connection(node.cluster) as client:
            client.pipeline([("SET", f"other{n}", "v" * 4_090) for n in range(100)])
        with Connection(node.redis, timeout=60) as client:
            for first in range(0, 1_000, 100):
                client.pipeline([("SET", f"k{n}", value(n)) for n in range(first, first + 100)])
        system.stop()
        system.start().settle()
        # After this miss, the pool runs the shard's writes.
        assert ask(node.cluster, "APPEND", "other50", "!") == 4_091
        with ExitStack() as stack:
            with system.disk.stalled():
                client = send(stack, node.redis, ("MGET", *(f"k{n}" for n in range(200))))
                assert_others_are_served(system, 48)
                assert ask(node.cluster, "STRLEN", "other70") == 4_090
                assert b"polder_disk_fetches_total" in system.get(0, "/metrics", timeout=proc.DEADLINE_SECONDS)[1]
            assert client.read() == [value(n) for n in range(200)]


def test_the_status_and_a_timeout_name_what_a_request_waits_for():
    with slow_cluster({**SETTINGS, "timeouts.request": "10s"}, nodes=1) as system:
        with Connection(system.nodes[0].redis, timeout=60) as client:
            for first in range(0, 1_000, 100):
                client.pipeline([("SET", f"k{n}", value(n)) for n in range(first, first + 100)])
        system.stop()
        system.start().wait_leader()
        ask(system.nodes[0].redis, "APPEND", "k999", "")

        def reasons():
            return {shard.get("waits_for") for shard in system.status(0)["shards"]}

        with ExitStack() as stack, system.disk.stalled():
            client = send(stack, system.nodes[0].redis, ("APPEND", "k0", "!"))
            proc.wait_for("the reason", lambda: "reads from the disk" in reasons())
            assert str(client.read(raise_errors=False)).endswith("(the shard waits for reads from the disk)")
        proc.wait_for("the reason to go", lambda: reasons() == {None})
