"""A schedule says what a clock step or a full disk has cost, and recovers. Mounting a disk needs root."""

import os
import time

from .harness import proc
from .harness.clocks import SteppedNodes
from .harness.nodes import Nodes
from .harness.resp import ReplyError, ask
from .harness.restores import succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job
from .harness.small_disks import SmallDisks, free_bytes, occupy

SETTINGS = {"namespaces.cluster.shards": 1}


def test_list_explains_clock_steps(tmp_path):
    with SteppedNodes(SETTINGS, nodes=1).start() as system:
        succeeds(system.nodes[0], "backup", "schedule", "--to", tmp_path)
        system.step(3600)
        archived(system, time.time() + 3600)
        assert "clock stepped over these times" in system.admin(0, "backup", "list")[1]
        system.step(0)
        proc.wait_for("a new timeline", lambda: job(system)["gap"], ARCHIVE_SECONDS)
        archived(system)
        last = system.admin(0, "backup", "list")[1].strip().splitlines()[-1]
        assert last.startswith("OVERLAP")
        assert "clock was set back" in last


def takes_write(node, value):
    try:
        return bool(ask(node.redis, "SET", "state", value))
    except ReplyError:
        return False


def test_a_gap_from_a_full_disk_is_explained_and_closed(tmp_path):
    with SmallDisks(1) as mounts, Nodes(SETTINGS, disks=mounts, nodes=1).start() as system:
        node, ballast = system.nodes[0], mounts[0] / "other"
        # The long interval keeps the writes unarchived until the disk is full.
        succeeds(node, "backup", "schedule", "--to", tmp_path, "--interval", "5m")
        occupy(ballast, free_bytes(mounts[0]) - (150 << 20))
        value = os.urandom(1 << 20)
        proc.wait_for("a full disk", lambda: not takes_write(node, value), ARCHIVE_SECONDS, every=0)
        # With less than 3/4 of its reserve, the log does not wait for the archive.
        first_segment = min(mounts[0].glob("data/log-*/*.log"), key=lambda path: path.name)
        occupy(mounts[0] / "more", free_bytes(mounts[0]) - (44 << 20))
        proc.wait_for("the log to be truncated", lambda: not first_segment.exists(), ARCHIVE_SECONDS)
        (mounts[0] / "more").unlink()
        succeeds(node, "backup", "schedule", "--interval", "1s", "--no-wait")
        assert "disks were full" in proc.wait_for("a gap", lambda: job(system)["gap"], ARCHIVE_SECONDS)

        ballast.unlink()
        proc.wait_for("a write", lambda: takes_write(node, "after"))
        moment = archived(system)
        assert all(gap["until_ms"] for gap in succeeds(node, "backup", "list")["gaps"])
        proc.wait_for("a proof", lambda: job(system)["proof"]["proven_ms"], ARCHIVE_SECONDS)
        succeeds(node, "backup", "stop")
        ask(node.redis, "FLUSHALL")
        assert succeeds(node, "restore", "--from", tmp_path, "--namespace", "default")["time_ms"] >= moment * 1000
        assert ask(node.redis, "GET", "state") == b"after"


def test_a_full_disk_leaves_no_gap_while_the_store_is_well(tmp_path):
    with SmallDisks(1) as mounts, Nodes(SETTINGS, disks=mounts, nodes=1).start() as system:
        node, value = system.nodes[0], os.urandom(1 << 20)
        succeeds(node, "backup", "schedule", "--to", tmp_path)
        occupy(mounts[0] / "other", free_bytes(mounts[0]) - (150 << 20))
        for _ in range(3):
            proc.wait_for("a full disk", lambda: not takes_write(node, value), ARCHIVE_SECONDS, every=0)
            proc.wait_for("free space", lambda: takes_write(node, "after"), ARCHIVE_SECONDS)
        archived(system)
        assert job(system)["gap"] is None
