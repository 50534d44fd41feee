"""A standby through erasures, gaps, outages and kills."""

import itertools
import os
import shutil
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from . import test_standby
from .harness import proc, subjects
from .harness.cluster import BINARY
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.restores import HeldRestore
from .harness.schedules import ARCHIVE_SECONDS, archived
from .harness.standby import Follower
from .harness.stores import Minio
from .test_standby import assert_equal, layout, refusal, reshape, run

source, standby = test_standby.source, test_standby.standby


def files_with(system, subject):
    return subjects.files_with(subjects.traces(subject), system.data_of(0))


def purged(follower, after_ms=0) -> int:
    return follower.wait("the purge", lambda one: one["standby"]["purged_ms"] > after_ms)["standby"]["purged_ms"]


@pytest.mark.parametrize("is_sealed", [True, False])
def test_erasures_reach_the_data_and_the_files_of_a_standby(source, standby, tmp_path, is_sealed):
    keys = ("--subject-keys", tmp_path / "keys") if is_sealed else ()
    archive, names = ("--from", tmp_path / "archive", *keys), ("first", "second", "third", "kept")
    subjects.add_rules(source.nodes[0])
    sessions = [subjects.write(source, name, "old") for name in names]
    run(source, "backup", "schedule", "--to", tmp_path / "archive", *keys)
    with Follower(standby, *archive) as follower:
        follower.catch_up()
        subjects.write(source, "first", "new")
        reshape(source, "split", 2, 3)
        follower.catch_up()
        assert files_with(standby, "first")
        run(source, "privacy", "erase", "first")
        purged_ms = purged(follower)
        assert (files_with(standby, "first"), follower.reloads()) == ([], 0)
    run(source, "privacy", "erase", "second")
    with Follower(standby, *archive) as follower:
        purged(follower, purged_ms)
        assert (files_with(standby, "second"), follower.reloads()) == ([], is_sealed)
        subjects.write(source, "kept", "new")
        follower.catch_up()
    drilled = run(source, "backup", "drill", *keys)["namespaces"].values()
    assert all(counts["equal"] > 0 and counts["unverified"] == 0 for counts in drilled)

    run(source, "backup", "stop")
    expected = subjects.dumps(source.nodes[0])
    run(source, "privacy", "erase", "third")
    notes = run(standby, "restore", "--promote", *archive)["notes"]
    assert any("erase them again" in note for note in notes) != is_sealed
    assert_equal(subjects.without("third", expected) if is_sealed else expected, standby)
    assert [bool(note) for note in subjects.session_notes(standby, sessions)] == [False, False, not is_sealed, True]
    proc.wait_for("the purge", lambda: "unpurged" not in str(standby.get(0, "/api/v1/cluster/map")), ARCHIVE_SECONDS)
    assert bool(files_with(standby, "third")) != is_sealed


def test_a_sealed_log_is_followed_through_splits_merges_and_flushes(source, standby, tmp_path):
    node, keys = source.nodes[0], ("--subject-keys", tmp_path / "keys")
    subjects.add_rules(node)
    subjects.write(source, "ann", "old")
    run(source, "backup", "schedule", "--to", tmp_path / "archive", *keys)
    assert "--subject-keys" in refusal(standby, "restore", "--follow", "--from", tmp_path / "archive")
    with Follower(standby, "--from", tmp_path / "archive", *keys) as follower:
        follower.catch_up()
        reshape(source, "split", 2, 3)
        connect(node).flushall()
        connect(node).mset({f"user:{n}:large": os.urandom(500_000) for n in range(5)})
        subjects.write(source, "ann", "new")
        follower.catch_up()
        reshape(source, "merge", 3, 2)
        follower.catch_up()
        follower.process.terminate()
        assert (follower.exit_code(), follower.reloads()) == (0, 0)
    run(standby, "restore", "--promote", "--without-archive")
    assert_equal(subjects.dumps(node), standby)
    assert "ann:new" in str(run(standby, "privacy", "export", "ann"))


def test_a_standby_outlasts_an_outage_a_rollback_a_new_timeline_and_a_lost_log(source, standby, tmp_path):
    client, folder = connect(source.nodes[0]), tmp_path / "archive"
    client.set("key", "first")
    run(source, "backup", "schedule", "--to", folder)
    with Follower(standby, "--from", folder) as follower:
        time_ms = follower.catch_up()["time_ms"]
        client.set("rolled", "back")
        run(source, "restore", "--from", folder, "--at", time_ms, "--namespace", "default", "--replace")
        standby.kill_everything()
        standby.start()
        follower.catch_up()
        assert follower.reloads() == 0
        run(source, "backup", "stop")
        folder.rename(tmp_path / "away")
        proc.wait_for("a report", lambda: "Waiting: no schedule" in follower.output(), ARCHIVE_SECONDS)
        (tmp_path / "away").rename(folder)
        client.set("in", "the gap")
        run(source, "backup", "schedule", "--to", folder, "--full-every", "3s")
        follower.catch_up()
        assert follower.reloads() == 1
    client.set("in", "the lost log")
    archived(source)
    for data in folder.glob("job-*/data/*/*"):
        # A merge may be renaming or removing it.
        data.unlink(missing_ok=True)
    with Follower(standby, "--from", folder) as follower:
        follower.catch_up()
        assert follower.reloads() >= 1
    run(standby, "restore", "--promote", "--from", folder)
    assert_equal(subjects.dumps(source.nodes[0]), standby)
    assert layout(standby) == layout(source)


def test_a_promotion_notices_an_archive_that_has_begun_anew(source, standby, tmp_path):
    run(source, "backup", "schedule", "--to", tmp_path)
    with Follower(standby, "--from", tmp_path) as follower:
        for _ in range(5):
            follower.catch_up()
    source.stop()
    shutil.rmtree(next(tmp_path.glob("job-*")))
    source.start()
    connect(source.nodes[0]).set("key", "new")
    archived(source)
    run(standby, "restore", "--promote", "--from", tmp_path)
    assert connect(standby.nodes[0]).get("key") == b"new"


def test_a_standby_between_two_restore_points_is_promoted_only_with_the_archive(source, standby, tmp_path):
    run(source, "backup", "schedule", "--to", tmp_path)
    with Follower(standby, "--from", tmp_path) as follower:
        follower.catch_up()
    connect(source.nodes[0]).mset({f"key-{n}": os.urandom(1 << 20) for n in range(5)})
    archived(source)
    with HeldRestore(standby.nodes[0], "--follow", "--from", tmp_path) as stalled:
        assert "between two restore points" in refusal(standby, "restore", "--promote", "--without-archive")
        connect(source.nodes[0]).mset({f"key-{n}": "newer" for n in range(5)})
        with Follower(standby, "--from", tmp_path) as follower:
            follower.catch_up()
            assert stalled.release() == (0, {"end": "taken-over"})
    run(standby, "restore", "--promote", "--from", tmp_path)
    assert_equal(subjects.dumps(source.nodes[0]), standby)


def test_a_cancelled_standby_is_an_empty_cluster_again(source, standby, tmp_path):
    run(source, "namespace", "create", "shop", "--layout", "single")
    run(source, "backup", "schedule", "--to", tmp_path)
    before = layout(standby)
    for _ in range(2):
        with Follower(standby, "--from", tmp_path) as follower:
            run(standby, "restore", "--cancel", follower.catch_up()["id"])
            assert follower.exit_code() == 0
        assert (layout(standby), connect(standby.nodes[0]).get("key")) == (before, None)


def test_a_promotion_under_load_and_kills_keeps_the_order_of_writes_across_shards(source, tmp_path):
    client, is_done = connect(source.nodes[0], sharded=True), threading.Event()

    def write():
        for n in itertools.takewhile(lambda _: not is_done.wait(0.02), itertools.count()):
            client.set(n, n)

    run(source, "backup", "schedule", "--to", tmp_path)
    with Nodes(subjects.SETTINGS).start() as three, ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            for victim in (1, 2):
                with Follower(three, "--from", tmp_path) as follower:
                    follower.catch_up()
                    three.kill_node(victim)
                    follower.catch_up()
                    assert follower.reloads() == 0
                three.start_node(victim)
                three.wait_ready()
            with Follower(three, "--from", tmp_path) as frozen:
                written = client.dbsize()
                frozen.catch_up()
                frozen.process.send_signal(signal.SIGSTOP)
                archived(source)
                run(three, "restore", "--promote", "--from", tmp_path)
                frozen.process.send_signal(signal.SIGCONT)
                assert frozen.exit_code() == 0
        finally:
            is_done.set()
        writer.result()
        promoted = connect(three.nodes[0], sharded=True)
        present = [value is not None for value in promoted.mget_nonatomic(list(range(client.dbsize())))]
        assert present == sorted(present, reverse=True)
        assert sum(present) >= written > 0


def test_a_standby_on_s3_resumes_from_packs_after_a_change_of_the_master_key(standby, tmp_path):
    old, new = tmp_path / "old.key", tmp_path / "new.key"
    for key in (old, new):
        subprocess.run([BINARY, "encryption", "new-key", key], check=True, capture_output=True)
    with Minio() as store, Nodes(subjects.SETTINGS | {"encryption.key": str(old)}, nodes=1).start() as source:
        url, numbers = store.url("archive"), itertools.count()

        def write_until_merged():
            def packs():
                connect(source.nodes[0]).set(next(numbers), "value")
                return set(Path(store.folder.name).glob("data/*/archive/*/data/*/*.pack"))

            before = packs()
            proc.wait_for("a merge", lambda: packs() - before, ARCHIVE_SECONDS, every=0.2)

        run(source, "backup", "schedule", "--to", url, "--full-every", "2s", "--interval", "1s")
        with Follower(standby, "--from", url, "--master-key", old) as follower:
            follower.catch_up()
        write_until_merged()
        source.stop()
        source.settings |= {"encryption.key": str(new), "encryption.previous_keys": [str(old)]}
        source.start()
        archived(source)
        run(source, "backup", "rewrap", "--master-key", new, "--previous-key", old)
        with Follower(standby, "--from", url, "--master-key", new) as follower:
            write_until_merged()
            follower.catch_up()
            assert follower.reloads() == 0
        run(standby, "restore", "--promote", "--from", url, "--master-key", new)
        assert_equal(subjects.dumps(source.nodes[0]), standby)
