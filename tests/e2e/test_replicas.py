"""Unchanged Redis and Valkey servers follow a namespace with REPLICAOF."""

import signal
import time
from contextlib import ExitStack

import pytest
import redis

from .harness import proc
from .harness.contents import connect, fill
from .harness.nodes import Nodes
from .harness.replicas import Relay, external_replicas, following, further_command, wait_until_caught_up
from .harness.resp import Connection, ReplyError, encode
from .harness.restores import succeeds
from .harness.same_answers import own_shards, resize
from .harness.uneven import Workload


@pytest.fixture
def system():
    with Nodes({}).start() as nodes:
        yield nodes
        assert nodes.dead() == {}


@pytest.fixture
def single():
    with Nodes({}, nodes=1).start() as nodes:
        yield nodes
        assert nodes.dead() == {}


def ended_streams(system):
    return "\n".join(line for line in system.log(0).splitlines() if "replica-lost" in line)


def test_replicas_follow_through_leader_kills_and_resizes(system, tmp_path):
    node, workload = system.nodes[0], Workload(5)
    master = connect(node)

    def run(pipelines):
        client.pipeline(workload.expiring())
        for _ in range(pipelines):
            commands = [command for _ in range(5) for command in workload.request()]
            client.pipeline(commands + [further_command(workload.rng) for _ in range(15)])

    with ExitStack() as stack:
        client = stack.enter_context(Connection(node.redis))
        fill(master)
        client.pipeline(workload.fill())
        run(10)
        replicas = [stack.enter_context(following(name, node.redis, tmp_path)) for name in ("redis-8.8", "valkey-9.1")]
        run(20)
        proc.wait_for("the replicas to follow", lambda: all(replica.is_up() for replica in replicas))
        fill(master, "later:")
        # Its records stay in the slot of its first name until the namespace grows.
        master.rename("large:zset", "renamed")
        for shards in (1, 4, 2):
            resize(system, shards, "--no-wait")
            run(15)
            victim = max((system.index_of(s["leader"]) for s in own_shards(system) if s["leader"]), default=0) or 1
            system.kill_node(victim)
            run(15)
            system.start_node(victim)
            while len(own_shards(system)) != shards:
                run(10)
            resize(system, shards)
            system.wait_ready()
            master.rename("list:huge", f"list:of-{shards}")
            master.copy(f"list:of-{shards}", "list:huge")
        for replica in replicas:
            replica.assert_equal(master)
            assert replica.snapshots() == 1, ended_streams(system)
        assert {entry["port"] for entry in external_replicas(master)} == {replica.port for replica in replicas}
        assert master.wait(3, 100) == 2


def test_a_lagging_replica_reads_the_logs_of_shards_that_were_merged_meanwhile(system, tmp_path):
    master = connect(system.nodes[0])
    resize(system, 2)
    with following("valkey-9.1", system.nodes[0].redis, tmp_path) as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        replica.process.send_signal(signal.SIGSTOP)
        # More than the stream's node buffers, so that the rest waits in the shards' logs.
        for number in range(140):
            master.set(f"key:{number % 10}", bytes([number]) * 500_000)
        for shards in (4, 1):
            resize(system, shards)
            master.mset({f"at:{shards}:{number}": number for number in range(20)})
        replica.process.send_signal(signal.SIGCONT)
        replica.assert_equal(master)
        assert replica.snapshots() == 1, ended_streams(system)


def test_a_stream_ends_at_once_when_its_namespace_is_deleted(system, tmp_path):
    node = system.nodes[0]
    succeeds(node, "namespace", "create", "shop", "--layout", "single", "--shards", 2)
    with following("valkey-9.1", node.redis, tmp_path, "--masteruser", "shop/default", "--masterauth", "x") as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        succeeds(node, "namespace", "delete", "shop", "--yes")
        proc.wait_for("its stream to end", lambda: not replica.is_up())
        assert "is not available" not in ended_streams(system)


def test_a_replica_resumes_after_a_break_and_reports_when_it_has_caught_up(single, tmp_path):
    master, relay = connect(single.nodes[0]), Relay(single.nodes[0].redis)
    with following("redis-8.8", relay.port, tmp_path) as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        fill(master)
        relay.drops = True
        master.swapdb(0, 1)
        fill(master, "lost:")
        relay.cut()
        master.function_flush()
        master.rpush("last", "once")
        wait_until_caught_up(master)
        assert replica.client().lrange("last", 0, -1) == [b"once"]
        for db in (0, 1):
            replica.assert_equal(connect(single.nodes[0], db=db), db)
        assert replica.snapshots() == 1


def test_a_replica_of_a_sharded_namespace_loads_a_snapshot_after_a_flush(system, tmp_path):
    master = connect(system.nodes[0], sharded=True)
    with following("valkey-9.1", system.nodes[1].cluster, tmp_path) as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        fill(master)
        replica.assert_equal(master)
        assert replica.snapshots() == 1
        master.flushall()
        master.set("after", 1)
        replica.assert_equal(master)


def test_what_a_replica_cannot_load_is_named_in_its_log(single, tmp_path):
    master = connect(single.nodes[0])
    master.hset("cart", "item", 1)
    with following("redis-7.2", single.nodes[0].redis, tmp_path) as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        master.hexpire("cart", 9_000, "item")
        proc.wait_for("the reason", lambda: "'cart' in database 0 has fields that expire" in replica.log.read_text())
        master.config_set("rdb-export-target", "redis")
        began = time.monotonic()
        proc.wait_for("six attempts", lambda: replica.log.read_text().count("Can't handle RDB format") >= 6)
        assert time.monotonic() - began >= 1, "the attempts are paced"
        master.config_set("rdb-export-target", "any")
        master.hpersist("cart", "item")
        master.set("after", 1)
        proc.wait_for("the replica to follow again", lambda: replica.is_up() and replica.client().get("after"))


def test_a_replica_with_too_few_databases_writes_into_no_other(tmp_path):
    with Nodes({"databases": 32}, nodes=1).start() as system:
        node = system.nodes[0]
        with following("redis-8.8", node.redis, tmp_path, "--propagation-error-behavior", "ignore") as small:
            with following("redis-8.8", node.redis, tmp_path, "--databases", "32") as large:
                proc.wait_for("the replicas to follow", lambda: small.is_up() and large.is_up())
                connect(node, db=20).set("high", 1)
                large.assert_equal(connect(node, db=20), 20)
            proc.wait_for("the refusal", lambda: "more than 16 databases" in small.log.read_text())


def test_a_replica_needs_the_rights_of_an_export(single, tmp_path):
    node = single.nodes[0]
    master = connect(node)
    succeeds(node, "audit", "enable")
    master.execute_command("ACL", "SETUSER", "follower", "on", ">secret", "+ping", "+replconf", "+psync", "%R~some:*")
    with Connection(node.redis) as client:
        client.pipeline([("AUTH", "follower", "secret"), ("REPLCONF", "capa", "eof")])
        with pytest.raises(ReplyError, match="NOPERM"):
            client.call("PSYNC", "?", -1)
    master.execute_command("ACL", "SETUSER", "follower", "%R~*", "+sync")
    with following("redis-8.8", node.redis, tmp_path, "--masteruser", "follower", "--masterauth", "secret") as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        proc.wait_for("the audit record", lambda: "psync" in single.admin(0, "audit", "tail")[1])
        master.execute_command("ACL", "SETUSER", "follower", "-psync")
        proc.wait_for("its stream to end", lambda: not replica.is_up())


def test_a_stopped_replica_is_dropped_and_then_catches_up(single, tmp_path):
    master = connect(single.nodes[0])
    with following("valkey-9.1", single.nodes[0].redis, tmp_path) as replica:
        proc.wait_for("the replica to follow", replica.is_up)
        master.config_set("repl-timeout", 3)
        replica.process.send_signal(signal.SIGSTOP)
        for number in range(200):
            master.set(f"key:{number % 5}", bytes([number]) * 500_000)
        proc.wait_for("the replica to be dropped", lambda: not external_replicas(master))
        master.config_set("repl-timeout", 60)
        replica.process.send_signal(signal.SIGCONT)
        replica.assert_equal(master)


def test_cluster_nodes_can_list_followers_that_serve_reads():
    with Nodes({"cluster_replicas": "true"}).start() as system:
        system.settle()
        connect(system.nodes[0], sharded=True).set("key", "v")
        with Connection(system.nodes[0].cluster) as client:
            slot = client.call("CLUSTER", "KEYSLOT", "key")
            nodes = [line.split() for line in client.call("CLUSTER", "NODES").decode().splitlines()]
        assert len({node[0] for node in nodes}) == len(nodes)
        bounds = [(node, [int(end) for end in slots.split("-")]) for node in nodes for slots in node[8:]]
        [master] = [node for node, ends in bounds if ends[0] <= slot <= ends[-1]]
        replicas = [node[1] for node in nodes if node[2:4] == ["slave", master[0]]]
        assert len({master[1], *replicas}) == 3
        for address in replicas:
            with Connection(int(address.split(":")[1].split("@")[0])) as client:
                client.call("READONLY")
                proc.wait_for("the follower to have the key", lambda client=client: client.call("GET", "key") == b"v")


def test_a_transaction_arrives_whole_and_a_script_as_its_effects(single):
    master = connect(single.nodes[0])
    with Connection(single.nodes[0].redis) as feed:
        feed.call("REPLCONF", "capa", "eof")
        feed.send(encode("SYNC"))
        received = b""
        while b"$EOF:" not in received or received.count(received.split(b"$EOF:")[1][:40]) < 2:
            received += feed.sock.recv(1 << 16)
        feed.send(encode("REPLCONF", "ACK", 0))
        master.eval("redis.call('INCRBY', 'a', 41) redis.call('INCR', 'a') redis.call('SET', 'b', 'v')", 0)
        commands = [feed.read() for _ in range(5)]
        assert commands == [[b"MULTI"], [b"SELECT", b"0"], [b"SET", b"a", b"42"], [b"SET", b"b", b"v"], [b"EXEC"]]
        master.hsetex("h", "f", "v", ex=9_000)
        assert [feed.read()[0] for _ in range(5)] == [b"MULTI", b"DEL", b"HSET", b"HPEXPIREAT", b"EXEC"]
        feed.send(encode("REPLCONF", "ACK", "nothing"))
        assert feed.closed_by_peer()
    with pytest.raises(redis.ResponseError, match="capa eof"):
        master.execute_command("PSYNC", "?", -1)
