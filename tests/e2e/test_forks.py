"""A cluster and its copy reach one archive, and no restore mixes their histories."""

import pytest

from .harness import copies
from .harness.contents import connect
from .harness.copies import FAILED, REFUSED, SETTINGS, await_alert, restored, run, snapshot, wait, write
from .harness.nodes import Nodes
from .harness.restores import polder
from .harness.schedules import job
from .harness.standby import Follower


@pytest.fixture
def original():
    with Nodes(SETTINGS, nodes=1).start() as nodes:
        yield nodes


@pytest.fixture
def copy():
    with Nodes(SETTINGS, nodes=1) as nodes:
        yield nodes


def test_three_nodes_return_after_their_copy_has_written(tmp_path):
    copies.check_original_returns(tmp_path, nodes=3)


def test_a_new_cluster_and_a_standby_are_asked_which_history(original, copy, tmp_path):
    archive = ("--from", tmp_path)
    run(original, "backup", "schedule", "--to", tmp_path, "--interval", "1s")
    shared = write(original, "shared")
    with Nodes(SETTINGS, nodes=1).start() as standby:
        with Follower(standby, *archive) as follower:
            follower.catch_up()
            original.stop()
            snapshot(original, copy)
            copy.start()
            write(copy, "s")
            follower.catch_up()
            original.start()
            ours = write(original, "p")
            assert follower.exit_code() == REFUSED
        history = job(original)["history"]
        code, listed = polder(original.nodes[0], "backup", "list")
        assert (code, [one["id"] for one in listed["histories"]]) == (FAILED, ["first", history])
        commands = [("restore", "--follow"), ("restore", "--promote"), ("restore", "--dry-run"), ("drill",)]
        for words in [*commands, ("restore", "--history", "0000002a")]:
            code, output = polder(standby.nodes[0], "backup", *words, *archive)
            assert code == REFUSED, output
            assert all(text in output["error"]["message"] for text in ("history first", history, "--history"))
        run(standby, "backup", "restore", "--promote", *archive, "--history", history)
        assert set(connect(standby.nodes[0]).keys()) == shared | ours
    assert run(original, "backup", "drill")["passed"]


def test_a_copy_of_a_running_cluster_destroys_no_subject_key(original, copy, tmp_path):
    archive, keys = tmp_path / "backups", ("--subject-keys", tmp_path / "keys")
    run(original, "privacy", "rule", "add", "default", "user:{subject}:*")
    run(original, "backup", "schedule", "--to", archive, "--interval", "1s", *keys)
    shared = write(original, "user:ann:")
    snapshot(original, copy)
    ours = write(original, "p")
    copy.start()
    theirs = write(copy, "s", count=20)
    for system in (original, copy):
        await_alert(system)
    assert (job(original)["history"], job(original)["gap"]) == ("first", None)
    assert restored(copy, archive, "latest", *keys) == shared | theirs

    run(copy, "backup", "dismiss-fork")
    run(copy, "privacy", "erase", "ann", "--no-wait")
    wait("the erasure to wait", lambda: "same subject keys" in str(run(copy, "privacy", "erasures")))
    assert restored(original, archive, "latest", *keys) == shared | ours


def test_a_reverted_cluster_names_the_cause_and_keeps_both_histories(original, copy, tmp_path):
    run(original, "backup", "schedule", "--to", tmp_path, "--interval", "1s")
    shared = write(original, "shared")
    shared_ms = job(original)["restorable_until_ms"]
    snapshot(original, copy)
    lost = write(original, "lost")
    original.kill_everything()
    reverted = copy.start()
    later = write(reverted, "later")
    assert "reverted to a snapshot" in job(reverted)["gap"]
    assert "disks" not in job(reverted)["gap"]
    await_alert(reverted)
    assert restored(reverted, tmp_path, "latest") == shared | later
    assert restored(reverted, tmp_path, "earlier", "--at", shared_ms) == shared
    assert restored(reverted, tmp_path, "lost", "--history", "first") == shared | lost
