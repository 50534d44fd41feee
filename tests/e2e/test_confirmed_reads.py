"""With `raft.lease_reads = false`, a majority confirms every read.

The lease is long here. A leader that has just been cut off holds it, as does one whose clock has missed a pause.
"""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask
from .harness.restores import polder, succeeds
from .pubsub_routing import copies

SETTING = "raft.lease_reads"
SETTINGS = {
    "namespaces.cluster.shards": 1,
    "when_unavailable": "error",
    "raft.lease": "3s",
    "raft.vote_guard": "7s",
    "raft.election_timeout": "10s",
}
KEY = base64.b64encode(b"key").decode()
# Commands that write nothing, each list on a connection of its own, and the reply to the last one.
READS = [
    ([("GET", "key")], b"value"),
    ([("KEYS", "*")], [b"key"]),
    ([("SETNX", "key", "other")], 0),
    ([("EVAL", "return redis.call('GET', 'key')", 0)], b"value"),
    ([("WATCH", "key")], "OK"),
    ([("MULTI",), ("GET", "key"), ("EXEC",)], [b"value"]),
    ([("POLDER", "CONSISTENCY", "bounded", 3_600_000), ("GET", "key")], b"value"),
]
REPLIES = [reply for _, reply in READS]


@pytest.fixture(scope="module")
def system():
    with Nodes({**SETTINGS, SETTING: "false"}).start() as nodes:
        nodes.settle()
        yield nodes
        assert nodes.dead() == {}


def cut_off(system, index):
    """Stops all other nodes. Their connections stay open."""
    return system.frozen(*(other for other in system.processes if other != index))


def replies(node):
    """The replies to `READS`, with `None` for each that the cluster cannot serve."""

    def last_reply(commands):
        try:
            with Connection(node.redis) as connection:
                return [connection.call(*command) for command in commands][-1]
        except ReplyError as error:
            assert str(error).split()[0] in ("CLUSTERDOWN", "TRYAGAIN", "STALE")
            return None

    with ThreadPoolExecutor(len(READS)) as pool:
        return list(pool.map(last_reply, (commands for commands, _ in READS)))


def etcd(node, path, **body):
    """The response to a request, or `None` if the cluster cannot serve it."""
    request = Request(f"http://{node.host}:{node.etcd}/v3/{path}", json.dumps(body).encode())
    try:
        with urlopen(request, timeout=proc.DEADLINE_SECONDS) as response:
            answer = json.load(response)
    except HTTPError as error:
        assert error.code == 503
        return None
    return None if "error" in answer else answer


def test_a_leader_that_is_cut_off_serves_no_redis_read(system):
    leader = system.wait_leader()
    node = system.nodes[leader]
    ask(node.redis, "SET", "key", "value")
    # This also stores the script, which is a write.
    assert [replies(each) for each in system.nodes] == [REPLIES] * system.count
    with cut_off(system, leader):
        assert replies(node) == [None] * len(READS)
        with Connection(node.redis) as connection:
            connection.call("POLDER", "CONSISTENCY", "eventual")
            assert connection.call("GET", "key") == b"value"
    proc.wait_for("reads to be served again", lambda: replies(node) == REPLIES)


def test_a_leader_that_is_cut_off_serves_no_range_and_renews_no_lease(system):
    leader = system.wait_leader("coordination")
    node = system.nodes[leader]
    lease = etcd(node, "lease/grant", TTL=600)["ID"]
    etcd(node, "kv/put", key=KEY, value=KEY)

    def served():
        with ThreadPoolExecutor() as pool:
            calls = pool.submit(etcd, node, "kv/range", key=KEY), pool.submit(etcd, node, "lease/keepalive", ID=lease)
        return [call.result() is not None for call in calls]

    assert served() == [True, True]
    with cut_off(system, leader):
        assert served() == [False, False]
    proc.wait_for("both to be served again", lambda: all(served()))


def test_etcd_leases_expire(system):
    node = system.nodes[0]
    # The lease must outlast the put on a busy machine.
    assert etcd(node, "kv/put", key=KEY, value=KEY, lease=etcd(node, "lease/grant", TTL=5)["ID"])
    proc.wait_for("the key to expire", lambda: "kvs" not in etcd(node, "kv/range", key=KEY))


def test_published_messages_go_to_every_node(system):
    # By default, the first burst would get the filter leases.
    for _ in range(3):
        proc.wait_for("a burst to reach both peers", lambda: copies(system, 0, system.nodes[0].redis, "unused") == 2)


def test_a_joining_node_inherits_the_setting_and_doctor_reports_a_difference():
    def differences():
        findings = polder(system.nodes[0], "doctor")[1]["findings"]
        return [(it["severity"], it["message"].split()[0]) for it in findings if it["check"] == "settings-differ"]

    def restart(settings):
        system.stop_node(joiner)
        system.settings = settings
        system.start_node(joiner)
        system.wait_ready()

    with Nodes({"namespaces.cluster.shards": 1, SETTING: "false"}, nodes=1, later=1).start() as system:
        system.settings = {}
        joiner = system.join_node()
        system.wait_ready()
        restart({})
        assert differences() == []
        restart({SETTING: "true"})
        proc.wait_for("the finding", lambda: differences() == [("critical", SETTING)])


def test_reads_across_shards_work():
    with Nodes({"namespaces.cluster.shards": 1, SETTING: "false"}).start() as system:
        succeeds(system.nodes[0], "namespace", "set", "default", "--shards", 2)
        ask(system.nodes[0].redis, "MSET", "a", 1, "b", 2)
        assert [ask(node.redis, "MGET", "a", "b") for node in system.nodes] == [[b"1", b"2"]] * system.count
