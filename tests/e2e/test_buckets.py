"""Backups in buckets that archive old objects, keep deleted ones, and let keys expire."""

import json
import threading

import pytest

from . import test_outside
from .harness import proc
from .harness.bucket import aws_keys, bucket
from .harness.resp import ask
from .harness.restores import polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job
from .harness.standby import Follower
from .test_outside import node

credentials = test_outside.credentials
MARKER, DAY_SECONDS = "a/polder-backup.json", 86_400


def run(system, *words):
    return succeeds(system.nodes[0], *words)


def failure(system, *words, exit_code=1):
    code, output = polder(system.nodes[0], *words)
    assert code == exit_code, output
    return output["error"]["message"]


def wait(what, condition):
    return proc.wait_for(what, condition, ARCHIVE_SECONDS)


@pytest.mark.parametrize("scheme", ["s3", "az"])
def test_an_archived_marker_and_an_archived_backup_stop_nothing_else(scheme, tmp_path):
    with bucket(scheme, tmp_path) as store, node().start() as source, node().start() as target:
        url = store.url("a")
        run(source, "backup", "create", "--to", url)
        run(source, "backup", "schedule", "--to", url, "--interval=1s")
        store.archive(MARKER)
        store.archive("a/job-000001")
        assert "another cluster" in failure(target, "backup", "create", "--to", url, exit_code=2)
        source.stop()
        source.start()
        ask(source.nodes[0].redis, "SET", "state", "later")
        archived(source)
        assert job(source)["problem"] is None
        run(target, "restore", "--from", url, "--replace")
        assert ask(target.nodes[0].redis, "GET", "state") == b"later"
        [problem] = polder(source.nodes[0], "backup", "list")[1]["problems"]
        assert "the object job-000001-001/rounds/" in problem
        assert "archive tier" in problem

        run(source, "backup", "create", "--to", url)
        if scheme == "s3":
            wait("a new marker", lambda: not store.objects[MARKER].is_archived)
        run(source, "backup", "stop")
        store.archive("a/")
        assert "archive tier" in failure(target, "restore", "--from", url, "--replace")


@pytest.mark.parametrize("scheme", ["s3", "az", "gs"])
def test_the_marker_and_the_subject_keys_do_not_age(scheme, tmp_path):
    with bucket(scheme, tmp_path) as store, node().start() as system:
        run(system, "backup", "schedule", "--to", store.url("a"), "--subject-keys", store.url("keys"))
        old = store.below("keys/") | store.below(MARKER)
        for stored in old.values():
            stored.written -= 2 * DAY_SECONDS
        system.stop()
        system.start()
        wait("new objects", lambda: all(store.objects[name] is not stored for name, stored in old.items()))
        assert [name for name, stored in old.items() if store.objects[name].body != stored.body] == []
        assert run(system, "backup", "verify")["subject_keys"] == "intact"


@pytest.mark.parametrize("ignores_precondition", [False, True])
def test_a_refresh_does_not_bring_back_a_destroyed_key(ignores_precondition, tmp_path):
    name, marker = "keys/keys/00-0000000000", "keys/polder-subject-keys.json"

    def erase_first(request):
        if request.method == "PUT" and request.path.endswith(name) and request.headers["If-Match"]:
            with store.lock:
                store.objects[name[:-1] + "1"] = store.objects.pop(name)
            if ignores_precondition:
                del request.headers["If-Match"]

    with bucket("s3", tmp_path, erase_first) as store, node().start() as system:
        run(system, "backup", "schedule", "--to", store.url("a"), "--subject-keys", store.url("keys"))
        old = store.below("keys/")
        for stored in old.values():
            stored.written -= 2 * DAY_SECONDS
        system.stop()
        system.start()
        wait("the refresh", lambda: store.objects[marker] is not old[marker])
        wait("only the new version", lambda: list(store.below("keys/keys/00")) == [name[:-1] + "1"])


SOFT_DELETE = {"softDeletePolicy": {"retentionDurationSeconds": "604800"}}


@pytest.mark.parametrize(
    ("scheme", "settings", "severity", "hint"),
    [
        ("s3", None, "warning", "has versioning"),
        ("az", None, "warning", "has versioning"),
        ("gs", (200, {"versioning": {"enabled": True}}), "warning", "has versioning"),
        ("gs", (200, SOFT_DELETE), "warning", "keeps destroyed subject keys for 7d"),
        ("gs", (403, {}), "info", "storage.buckets.get"),
    ],
)
def test_doctor_names_a_store_that_keeps_destroyed_keys(scheme, settings, severity, hint, tmp_path):
    def found():
        findings = json.loads(system.get(0, "/api/v1/doctor")[1])["findings"]
        return [finding for finding in findings if finding["check"] == "subject-keys-retained"]

    with bucket(scheme, tmp_path) as store, node().start() as system:
        store.has_versions, store.settings = True, settings
        run(system, "backup", "create", "--to", tmp_path / "a", "--subject-keys", store.url("keys"))
        [finding] = wait("the finding", found)
        assert (finding["severity"], hint in finding["message"]) == (severity, True)
        store.has_versions, store.settings = False, (200, {"softDeletePolicy": {"retentionDurationSeconds": "0"}})
        run(system, "backup", "schedule", "--to", tmp_path / "a")
        wait("the end of the finding", lambda: not found())


def test_deletions_on_gcs_overlap(tmp_path):
    arrivals, overlapped = threading.Semaphore(), threading.Event()

    def hold_first_deletion(request):
        if request.method == "DELETE":
            if arrivals.acquire(blocking=False):
                overlapped.wait(ARCHIVE_SECONDS)
            else:
                overlapped.set()

    with bucket("gs", tmp_path, hold_first_deletion) as store, node().start() as system:
        run(system, "backup", "schedule", "--to", store.url("a"), "--interval=1s", "--full-every=3s", "--keep=1s")
        assert overlapped.wait(ARCHIVE_SECONDS / 2)


def test_a_follower_outlasts_its_keys(tmp_path):
    with bucket("s3", tmp_path) as store, node().start() as source, node().start() as standby:
        run(source, "backup", "schedule", "--to", store.url("a"), "--interval=1s")
        keys = aws_keys(tmp_path / "follower", "OLD")
        archive = ("--from", store.url("a", keys))
        with Follower(standby, *archive) as follower:
            follower.catch_up()
            store.expired_keys.add("OLD")
            wait("the complaint", lambda: "ExpiredToken" in follower.output())
            aws_keys(keys, "NEW")
            ask(source.nodes[0].redis, "SET", "state", "later")
            follower.catch_up()
        store.expired_keys.add("NEW")
        message = failure(standby, "restore", "--promote", *archive)
        assert ("ExpiredToken" in message, "--without-archive" in message) == (True, False)
        aws_keys(keys, "NEWEST")
        lost = ("--from", store.url("lost", keys))
        assert "--without-archive" in failure(standby, "restore", "--promote", *lost, exit_code=2)
        run(standby, "restore", "--promote", *archive)
        assert ask(standby.nodes[0].redis, "GET", "state") == b"later"
