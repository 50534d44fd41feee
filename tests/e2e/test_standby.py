"""A standby follows its source and is promoted; a drill proves a backup and leaves nothing."""

import json
import os
import shutil
import signal
import time

import pytest

from .harness import contents, proc, subjects
from .harness.alerting import firing
from .harness.contents import Etcd, connect, differing
from .harness.nodes import Nodes
from .harness.resp import ReplyError, ask
from .harness.restores import HeldRestore, ended, polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job, metric
from .harness.standby import Follower, restores

FAILED, REFUSED, INTERRUPTED = 1, 2, 130
SETTINGS = subjects.SETTINGS | {"timeouts.leader_wait": "2s", "alerts.interval": "200ms"}


@pytest.fixture
def source():
    with Nodes(SETTINGS, nodes=1).start() as nodes:
        yield nodes


@pytest.fixture
def standby():
    with Nodes(SETTINGS, nodes=1).start() as nodes:
        yield nodes


def run(system, *words):
    return succeeds(system.nodes[0], *words)


def refusal(system, *words) -> str:
    code, output = polder(system.nodes[0], *words)
    assert code == REFUSED, output
    return output["error"]["message"]


def assert_equal(expected, system):
    found = subjects.dumps(system.nodes[0])
    assert [(name, key) for name in found for key in differing(expected[name], found[name])] == []


def layout(system):
    found = json.loads(system.get(0, "/api/v1/cluster/map")[1])
    names = {int(number): record["name"] for number, record in found["namespaces"].items()}
    return sorted(names.values()), sorted((names[s["namespace"]], str(s["slots"])) for s in found["shards"].values())


def reshape(system, verb, shard, count):
    run(system, "cluster", verb, shard)
    proc.wait_for(f"the {verb}", lambda: len(system.shards("cluster")) == count, ARCHIVE_SECONDS)


def test_a_standby_follows_every_change_of_its_source_and_is_promoted(source, standby, tmp_path):
    node, archive = source.nodes[0], ("--from", tmp_path)
    run(source, "namespace", "create", "gone", "--layout", "single")
    contents.fill(connect(node, sharded=True))
    run(source, "backup", "schedule", "--to", tmp_path, "--full-every", "5s")
    with Follower(standby, *archive) as killed:
        killed.catch_up()
        assert metric(standby, "polder_standby_lag_seconds") > 0
        assert "is a standby" in standby.admin(0, "doctor")[1]
        assert "is a standby" in standby.admin(0, "status")[1]
        assert "is a standby" in standby.admin(0, "backup", "status")[1]
        assert "--promote" in refusal(standby, "restore", *archive)
        assert "Its lag is" in standby.admin(0, "restore", "--list")[1]
        assert "cannot be a standby and take backups" in refusal(
            standby, "backup", "create", "--to", standby.data / "b"
        )
        reshape(source, "split", 2, 3)
        run(source, "namespace", "create", "shop", "--layout", "single")
        connect(node, "shop").set("greeting", "hello")
        with pytest.raises(ReplyError, match="LOADING this cluster is a standby"):
            ask(standby.nodes[0].redis, "SET", "early", "client")
        killed.catch_up()
        for name in ("default", "shop"):
            code, why = standby.get(0, f"/readyz?namespace={name}")
            assert (code, "is a standby" in str(why)) == (503, True)
        assert standby.get(0, "/readyz?scope=node")[0] == 200
    run(standby, "alerts", "set", "standby-late", "--threshold", "1", "--for", "0s")
    proc.wait_for("the alert", lambda: "standby-late" in firing(standby, 0))
    contents.fill(connect(node))
    Etcd(node).fill()
    run(source, "namespace", "delete", "gone", "--accept-data-loss")
    run(source, "user", "create", "ann", "--no-password")
    with Follower(standby, *archive) as resumed:
        reshape(source, "merge", 3, 2)
        followed = {shard["id"] for shard in resumed.catch_up()["shards"]}
        connect(node, sharded=True).set("last", "write")
        expected, shards, moment = subjects.dumps(node), layout(source), archived(source)
        source.kill_everything()
        promoted = run(standby, "restore", "--promote", *archive)
        assert (resumed.exit_code(), killed.reloads(), resumed.reloads()) == (0, 0, 0)
    assert moment <= promoted["time_ms"] / 1000 <= time.time()
    assert promoted["access"]["users"]["added"] == ["ann"]
    assert {shard["id"] for shard in standby.shards()} - {0} <= followed, "the promotion has loaded shards"
    assert layout(standby) == shards
    assert_equal(expected, standby)
    assert connect(standby.nodes[0], "shop").getset("greeting", "again") == b"hello"
    assert standby.get(0, "/readyz?namespace=shop")[0] == 200
    proc.wait_for("the end of the alert", lambda: "standby-late" not in firing(standby, 0))

    assert "not a standby" in refusal(standby, "restore", "--promote", *archive)
    assert "hold data" in refusal(standby, "restore", "--follow", *archive)
    assert "another cluster" in refusal(standby, "backup", "schedule", "--to", tmp_path)
    (tmp_path / "polder-backup.json").unlink()
    assert "another cluster" in refusal(standby, "backup", "schedule", "--to", tmp_path)


def test_a_schedule_stops_writing_an_archive_that_another_cluster_has_claimed(source, standby, tmp_path):
    run(source, "backup", "schedule", "--to", tmp_path / "a")
    run(standby, "backup", "create", "--to", tmp_path / "b")
    assert "second, empty cluster" in refusal(source, "restore", "--follow", "--from", tmp_path / "a")
    assert "no schedule" in refusal(source, "restore", "--follow", "--from", tmp_path / "b")
    (tmp_path / "b/polder-backup.json").replace(tmp_path / "a/polder-backup.json")
    proc.wait_for("the fence", lambda: "another cluster" in (job(source)["problem"] or ""), ARCHIVE_SECONDS)


def held_drill(source, *words):
    return HeldRestore(source.nodes[0], *words, command=("backup", "drill"))


def fill_for_drill(source):
    client = connect(source.nodes[0])
    client.mset({f"key-{n}": os.urandom(1500) for n in range(3000)})
    return client


def test_a_drill_tells_later_writes_from_differences_and_cleans_up(source, tmp_path):
    client, before = fill_for_drill(source), layout(source)
    run(source, "backup", "schedule", "--to", tmp_path)
    stored_bytes = job(source)["stored_bytes"]
    with held_drill(source) as drill:
        client.mset({"key-1": "changed", "new": "key"})
        client.delete("key-2")
        code, report = drill.release()
    assert (code, report["passed"], layout(source)) == (0, True, before)
    assert report["namespaces"]["default"] == {"equal": 2998, "changed": 3, "unverified": 0, "wrong": 0}
    assert report["restore_ms"] > 0
    assert job(source)["stored_bytes"] < 1.1 * stored_bytes, "the schedule has archived the copy"

    with held_drill(source) as drill:
        drill.process.send_signal(signal.SIGINT)
        proc.wait_for("the cleanup", lambda: layout(source) == before)
        assert drill.release()[0] == INTERRUPTED
    with held_drill(source, "--timeout", "3s") as drill:
        drill.process.kill()
        ended(drill.process)
    proc.wait_for("the timeout", lambda: layout(source) == before)
    assert restores(source) == []


def test_a_drill_fails_on_a_backup_that_differs_or_is_damaged(source, tmp_path):
    """The node's disk is rolled back, so the backup has another write at the same place in the log."""
    run(source, "backup", "create", "--to", tmp_path / "first")
    source.stop()
    shutil.copytree(source.data_of(0), tmp_path / "disk")
    source.start()
    for n in range(20):
        connect(source.nodes[0]).set("key", n)
    run(source, "backup", "create", "--to", tmp_path / "second")
    assert run(source, "backup", "drill")["namespaces"]["default"]["equal"] == 1
    assert run(source, "backup", "drill", "--from", tmp_path / "first")["namespaces"]["default"]["unverified"] == 1
    source.stop()
    shutil.rmtree(source.data_of(0))
    shutil.move(tmp_path / "disk", source.data_of(0))
    source.start()
    connect(source.nodes[0]).set("key", "other")
    drill = ("backup", "drill", "--from", tmp_path / "second")
    assert "history first" in refusal(source, *drill)
    drill += ("--history", "first")
    code, report = polder(source.nodes[0], *drill)
    assert (code, report["namespaces"]["default"]["wrong"]) == (FAILED, 1)

    for path in tmp_path.glob("second/job-*/data/*/*"):
        path.write_bytes(path.read_bytes()[:-1])
    code, report = polder(source.nodes[0], *drill)
    assert (code, "damaged" in report["error"]["message"], restores(source)) == (FAILED, True, [])
