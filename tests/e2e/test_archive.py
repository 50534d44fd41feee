"""What a schedule reports about its archive is true, and a change of the schedule loses nothing."""

import json
import os
import shutil
import time
import urllib.request

import pytest

from .harness import proc
from .harness.alerting import firing
from .harness.nodes import Nodes
from .harness.resp import ask
from .harness.restores import polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job, metric

DAY_MS = 86_400_000


@pytest.fixture
def system():
    with Nodes({"namespaces.cluster.shards": 1, "alerts.interval": "200ms"}, nodes=1).start() as nodes:
        yield nodes


def run(system, *words):
    return succeeds(system.nodes[0], *words)


def wait(what, condition):
    return proc.wait_for(what, condition, ARCHIVE_SECONDS)


def doctor(system):
    return json.loads(system.get(0, "/api/v1/doctor")[1])["findings"]


def findings(system):
    return {found["check"]: found["severity"] for found in doctor(system) if "backup" in found["check"]}


def post(system, body):
    url, headers = f"http://127.0.0.1:{system.nodes[0].http}/api/v1/backups", {"Content-Type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers)) as answer:
        return json.load(answer)


def test_a_restore_takes_the_newest_time_of_each_namespace(system, tmp_path):
    ports = [system.nodes[0].redis, system.nodes[0].cluster]

    def write(value):
        for port in ports:
            ask(port, "SET", "state", value)

    write("single")
    single_ms = run(system, "backup", "create", "--to", tmp_path)["restorable_until_ms"]
    run(system, "backup", "schedule", "--to", tmp_path, "--namespace", "default", "--interval", "1s")
    [partial] = [found for found in doctor(system) if found["check"] == "backup-partial"]
    assert partial["message"].endswith(": cluster, coordination")
    write("scheduled")
    moment = archived(system)
    run(system, "backup", "stop")
    write("later")
    assert "different times" in system.admin(0, "restore", "--from", str(tmp_path), "--replace", "--dry-run")[1]
    restored = run(system, "restore", "--from", tmp_path, "--replace")["namespaces"]
    assert [ask(port, "GET", "state") for port in ports] == [b"scheduled", b"single"]
    times = {namespace["name"]: namespace["time_ms"] for namespace in restored}
    assert times.pop("default") >= moment * 1000
    assert times == {"cluster": single_ms, "coordination": single_ms}


def test_the_api_keeps_omitted_options(system, tmp_path):
    def options(job):
        fields = ("id", "destination", "namespaces", "encrypted", "compressed", "rate", "region", "interval_ms")
        return {field: job[field] for field in fields} | job["schedule"] | {"budget": job["proof"]["budget_bytes"]}

    (tmp_path / "key").write_text(os.urandom(32).hex())
    flags = "--keep 90d --namespace default --no-compression --region eu --interval 1m --proof-budget 1GiB --no-wait"
    places = ["--to", tmp_path / "backups", "--master-key", tmp_path / "key"]
    first = options(run(system, "backup", "schedule", *places, *flags.split()))
    limited = first | {"rate": 50 << 20}
    assert options(post(system, {"rate": 50 << 20, "schedule": {}})) == limited
    hourly = {"full_every_ms": 3_600_000}
    assert options(post(system, {"destination": f"{tmp_path}/backups/", "schedule": hourly})) == limited | hourly
    assert options(post(system, {"rate": None, "schedule": {}})) == first | hourly
    for flag, value, hint in [
        ("--interval", "1h", "5 minutes"),
        ("--proof-budget", "1", "1 MiB"),
        ("--master-key", tmp_path / "absent", "cannot read the key file"),
    ]:
        code, output = polder(system.nodes[0], "backup", "schedule", flag, value)
        assert code == 2
        assert hint in output["error"]["message"]
    for is_moved in (True, False):
        said = system.admin(0, "backup", "schedule", "--to", str(tmp_path / "other"), "--no-wait")[1]
        assert (f"The schedule to {tmp_path}/backups is stopped" in said, "expire" in said) == (is_moved, is_moved)


def test_a_shorter_retention_has_a_grace_period_and_packs_restore(system, tmp_path):
    ask(system.nodes[0].redis, "SET", "state", "first")
    first = run(system, "backup", "schedule", "--to", tmp_path, "--full-every", "2s", "--interval", "1s")
    ask(system.nodes[0].redis, "SET", "state", "second")
    assert "then the times before" in system.admin(0, "backup", "schedule", "--keep", "1s")[1]
    assert job(system)["grace"]["until_ms"] >= first["started_ms"] + DAY_MS
    wait("a merge", lambda: list(tmp_path.glob("*/data/*/*.pack")))
    archived(system)
    assert job(system)["restorable_from_ms"] == first["restorable_from_ms"]
    assert not list(tmp_path.glob("*/rounds/*/000000000"))
    run(system, "restore", "--from", tmp_path, "--at", first["restorable_from_ms"], "--namespace=default", "--replace")
    assert ask(system.nodes[0].redis, "GET", "state") == b"first"

    assert run(system, "backup", "schedule", "--skip-grace")["grace"] is None
    wait("the oldest pack to expire", lambda: not list(tmp_path.glob("*/rounds/*/000000000*")))


def test_removed_objects_raise_an_alert_and_are_replaced(system, tmp_path):
    assert findings(system) == {"no-backup-schedule": "info"}
    folder = tmp_path / "backups"
    ask(system.nodes[0].redis, "SET", "state", "kept")
    first = run(system, "backup", "schedule", "--to", folder, "--interval", "1s")
    wait("a proof", lambda: metric(system, "polder_backup_proven_timestamp_seconds"))
    assert findings(system) == {}

    removed_ms = time.time() * 1000
    shutil.rmtree(next(folder.glob("job-*")).rename(tmp_path / "removed"))
    wait("the alert", lambda: "backup-damaged" in firing(system, 0))
    wait("a new proof", lambda: job(system)["proof"]["proven_ms"] > removed_ms)
    assert findings(system) == {"backup-damaged": "warning"}
    listed, oldest_ms = run(system, "backup", "list"), job(system)["restorable_from_ms"]
    assert listed["timelines"][0]["restorable_from_ms"] == oldest_ms > removed_ms
    assert (first["restorable_from_ms"], oldest_ms - 1) in [(gap["from_ms"], gap["until_ms"]) for gap in listed["gaps"]]
    assert system.admin(0, "backup", "list")[1].startswith("timeline")
    ask(system.nodes[0].redis, "FLUSHALL")
    run(system, "restore", "--from", folder, "--at", oldest_ms, "--namespace", "default")
    assert ask(system.nodes[0].redis, "GET", "state") == b"kept"


def test_a_proof_opens_the_master_key_anew(system, tmp_path):
    key = tmp_path / "key"
    key.write_text(os.urandom(32).hex())
    run(system, "alerts", "set", "backup-unproven", "--for", "0s")
    run(system, "backup", "schedule", "--to", tmp_path / "backups", "--master-key", key, "--prove-every", "1s")
    wait("a proof", lambda: job(system)["proof"]["proven_ms"])
    source = ("--from", tmp_path / "backups", "--master-key", key)
    assert "in plain text" in system.admin(0, "backup", "restore", *source, "--dry-run")[1]
    away = key.rename(tmp_path / "away")
    wait("the alert", lambda: "backup-unproven" in firing(system, 0))
    assert findings(system)["backup-unproven"] == "critical"
    assert metric(system, "polder_backup_proof_failing") == 1
    assert polder(system.nodes[0], "backup", "status")[0] == 1
    away.rename(key)
    wait("the end of the alert", lambda: "backup-unproven" not in firing(system, 0))
    assert job(system)["proof"]["damage"] == []


def test_verify_checks_the_subject_keys_or_says_that_it_did_not(system, tmp_path):
    backups, keys = tmp_path / "backups", tmp_path / "keys"
    run(system, "backup", "create", "--to", tmp_path / "plain")
    assert run(system, "backup", "verify")["subject_keys"] == "not-needed"
    run(system, "backup", "create", "--to", backups, "--subject-keys", keys)
    checking = [(), ("--from", backups, "--subject-keys", keys)]
    assert [run(system, "backup", "verify", *words)["subject_keys"] for words in checking] == ["intact"] * 2

    min((keys / "keys").iterdir()).unlink()
    for words in checking:
        code, report = polder(system.nodes[0], "backup", "verify", *words)
        assert (code, report["ok"], report["subject_keys"]) == (1, False, "unusable")
        assert "are missing" in report["problems"][0]
    assert run(system, "backup", "verify", "--from", backups)["subject_keys"] == "not-checked"
    text = system.admin(0, "backup", "verify", "--from", str(backups))[1]
    assert ("were not checked" in text, ": restores" in text) == (True, False)

    shutil.rmtree(keys)
    assert run(system, "backup", "verify")["subject_keys"] == "not-checked", "only the nodes may have that folder"
    assert polder(system.nodes[0], "backup", "verify", "--subject-keys", keys)[0] == 1
