"""Disks that count as full, because their reserve exceeds their free space. `test_full_disks.py` fills real ones, which needs root."""

import json
import tempfile

import pytest

from .harness import proc
from .harness.full_disks import FULL, MIB, etcdctl, run, send
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask
from .harness.small_disks import free_bytes


def restart_with_reserve(system, reserve_mib):
    system.kill_everything()
    system.settings["limits.log.reserve"] = f"{reserve_mib}MiB"
    system.start()


def test_writes_are_refused_while_reads_and_removals_work():
    with Nodes({}, discovery=True).start() as system:
        node = system.nodes[0]
        run(system, "namespace", "create", "old", "--layout", "single")
        ask(node.redis, "MSET", "kept", "value", *(word for index in range(3) for word in (f"old{index}", 1)))
        etcdctl(system, "put", "key", "value")
        assert send("PUT", node.consul, "/v1/kv/k", 1)[0] == 200

        # The margin covers what other programs free meanwhile.
        restart_with_reserve(system, free_bytes(tempfile.gettempdir()) * 3 // 2 // MIB)
        proc.wait_for("three alarms", lambda: etcdctl(system, "alarm", "list").count("alarm:NOSPACE") == 3)
        for index, asked in enumerate(system.nodes):
            with Connection(asked.redis) as connection:
                refused, *rest = connection.pipeline([("SET", "new", 1), ("DEL", f"old{index}"), ("GET", "kept")])
                assert FULL in str(refused)
                assert rest == [1, b"value"]
                with pytest.raises(ReplyError, match=FULL):
                    connection.call("EVAL", "redis.call('DEL', KEYS[1]) redis.pcall('SET', 'new', 1)", 1, "kept")
        assert send("PUT", node.consul, "/v1/kv/k", 2)[0] == 507
        status, body = send("POST", node.http, "/api/v1/namespaces", {"name": "new", "layout": "single"})
        assert (status, json.loads(body)["error"]["code"]) == (503, "disk_full"), body
        assert etcdctl(system, "del", "key") == "1\n"
        run(system, "namespace", "delete", "old", "--accept-data-loss")

        restart_with_reserve(system, 64)
        assert ask(node.redis, "SET", "new", 2, "NX") == "OK"
        assert sorted(ask(node.redis, "KEYS", "*")) == [b"kept", b"new"]
