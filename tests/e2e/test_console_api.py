"""The operations behind the console's pages: sizes, history ranges, previews of splits, and restore jobs."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import proc, scrapes
from e2e.harness.secure import SecureNodes

MIB = 1 << 20


@pytest.fixture(scope="module")
def system() -> Iterator[SecureNodes]:
    with SecureNodes({"auth.required": "true", "limits.memory.active_table": '"1MiB"'}, nodes=1).start() as nodes:
        ok(nodes, "PATCH", "/audit", {"enabled": True})
        ok(nodes, "POST", "/users", {"name": "ada", "roles": ["admin"]})
        yield nodes


def call(system: SecureNodes, method: str, path: str, body: Any = None, user: str = "root") -> Any:
    headers = {"Content-Type": "application/json"}
    _, answer = system.request(0, method, f"/api/v1{path}", body and json.dumps(body), headers, user=user)
    return json.loads(answer or "{}")


def ok(system: SecureNodes, method: str, path: str, body: Any = None, user: str = "root") -> Any:
    answer = call(system, method, path, body, user)
    assert "error" not in answer, answer
    return answer


def redis(system: SecureNodes, namespace: str, *words: str, db: int = 0) -> Any:
    return ok(system, "POST", "/data/redis", {"namespace": namespace, "db": db, "commands": [words]})["replies"][0]


def namespaces(system: SecureNodes) -> set[str]:
    return {namespace["name"] for namespace in ok(system, "GET", "/namespaces")["namespaces"]}


def create(system: SecureNodes, name: str) -> None:
    ok(system, "POST", "/namespaces", {"name": name, "layout": "single"})


def finished(system: SecureNodes, path: str, job: Any) -> Any:
    def find() -> Any:
        return [one for one in ok(system, "GET", path)["jobs"] if one["id"] == job["id"] and one["state"] != "running"]

    return proc.wait_for(f"the end of a job of {path}", find)[0]


def back_up(system: SecureNodes, name: str, folder: Path, **options: str) -> Any:
    """Backs up a namespace, and returns the request that restores a copy of it."""
    job = ok(system, "POST", "/backups", {"destination": str(folder), "namespaces": [name], **options})
    assert finished(system, "/backups", job)["state"] == "done"
    return {"backup": job["id"], "namespaces": [{"source": name, "target": f"{name}-copy"}]}


def test_an_empty_namespace_is_not_charged_for_its_neighbours(system: SecureNodes) -> None:
    for name in ("before", "empty", "after"):
        create(system, name)
    for number in range(16):
        for name in ("before", "after"):
            redis(system, name, "SET", str(number), os.urandom(MIB // 16).hex(), db=number % 2)
    proc.wait_for("a flush", lambda: scrapes.Scrape(system, 0).sum("polder_engine_bytes") > MIB)
    scrape = scrapes.Scrape(system, 0)
    assert scrape.sum("polder_namespace_size_bytes", namespace="empty") < MIB / 4
    assert scrape.sum("polder_namespace_size_bytes", namespace="before") > MIB
    stats = {shard["namespace"]: shard for shard in ok(system, "GET", "/cluster/stats")["shards"]}
    assert [stats[name]["keys"] for name in ("before", "empty", "coordination")] == [16, 0, None]
    assert stats["empty"]["bytes"] < MIB / 4 < MIB < stats["before"]["bytes"]


def test_history_ends_at_the_requested_time_with_steps_that_are_still_kept(system: SecureNodes) -> None:
    now = ok(system, "POST", "/history/query", {"range_seconds": 60})["now_ms"]
    for age_minutes, step in ((1, 2_000), (60, 10_000), (600, 60_000)):
        until = now - 60_000 * age_minutes
        history = ok(system, "POST", "/history/query", {"range_seconds": 300, "until_ms": until})
        assert (history["step_ms"], history["start_ms"]) == (step, until - until % step + step - 300_000)
    for until in (0, 2**64 - 1):
        history = ok(system, "POST", "/history/query", {"range_seconds": 300, "until_ms": until})
        assert history["start_ms"] < history["now_ms"]


def test_a_split_without_a_slot_has_a_preview(system: SecureNodes) -> None:
    shards = {shard["namespace"]: shard["id"] for shard in ok(system, "GET", "/status")["shards"]}
    assert ok(system, "POST", "/cluster/preview", {"command": "split", "shard": shards["cluster"]})["changes_map"]
    for shard in (shards["default"], 9999):
        split = {"command": "split", "shard": shard}
        refusal = call(system, "POST", "/cluster/commands", split)["error"]
        assert call(system, "POST", "/cluster/preview", split)["error"] == refusal


def test_bad_restore_jobs_are_refused_before_they_start(system: SecureNodes, tmp_path: Path) -> None:
    create(system, "live")
    redis(system, "live", "SET", "key", "value")
    request, jobs = back_up(system, "live", tmp_path / "backups"), ok(system, "GET", "/restore-jobs")
    for change, code in (
        ({"backup": 999}, "backup_not_found"),
        ({"at_ms": 1}, "invalid_argument"),
        ({"at_ms": 2**64 - 1}, "invalid_argument"),
        ({"namespaces": []}, "invalid_argument"),
        ({"namespaces": [{"source": "absent", "target": "a"}]}, "invalid_argument"),
        ({"namespaces": [{"source": "live", "target": "No Name"}]}, "invalid_argument"),
        ({"namespaces": [{"source": "live", "target": name} for name in "ab"]}, "invalid_argument"),
        ({"namespaces": [{"source": "live", "target": "live"}]}, "namespace_not_empty"),
    ):
        assert call(system, "POST", "/restore-jobs", request | change)["error"]["code"] == code, change
    ok(system, "POST", "/restore-jobs/preview", request)
    assert ok(system, "GET", "/restore-jobs") == jobs
    assert "live-copy" not in namespaces(system)


def test_a_cancelled_job_leaves_nothing(system: SecureNodes, tmp_path: Path) -> None:
    create(system, "held")
    redis(system, "held", "SET", "key", os.urandom(50_000).hex())
    request = back_up(system, "held", tmp_path / "backups")
    # Opening a pipe in place of the data blocks the job until the pipe has a writer.
    data = max((tmp_path / "backups").rglob("*"), key=lambda path: path.stat().st_size)
    data.unlink()
    os.mkfifo(data)
    job = ok(system, "POST", "/restore-jobs", request)
    proc.wait_for("the restore", lambda: ok(system, "GET", "/restores")["restores"])
    second = request | {"namespaces": [{"source": "held", "target": "second"}]}
    assert call(system, "POST", "/restore-jobs", second)["error"]["code"] == "change_in_progress"
    ok(system, "DELETE", f"/restore-jobs/{job['id']}")
    proc.wait_for("its end", lambda: not ok(system, "GET", "/restores")["restores"])
    with data.open("r+b", buffering=0):
        assert finished(system, "/restore-jobs", job)["state"] == "cancelled"
    data.unlink()
    damaged = finished(system, "/restore-jobs", ok(system, "POST", "/restore-jobs", request))
    assert (damaged["state"], data.name in damaged["problem"]) == ("failed", True)
    assert "held-copy" not in namespaces(system)
    records = ok(system, "POST", "/audit/query", {"actions": ["cancel-restore-job"]})["records"]
    assert {record["namespace"] for record in records if record["outcome"] == "success"} == {"held-copy"}


def test_a_job_opens_sealed_backups_omits_erased_subjects_and_is_audited(system: SecureNodes, tmp_path: Path) -> None:
    create(system, "people")
    ok(system, "POST", "/privacy/rules", {"namespace": "people", "pattern": "user:{subject}"})
    redis(system, "people", "MSET", "user:1", "erased", "user:2", "kept")
    key = tmp_path / "master.key"
    key.touch(0o600)
    key.write_text(os.urandom(32).hex())
    request = back_up(system, "people", tmp_path / "backups", key=f"file:{key}", subject_keys=str(tmp_path / "keys"))
    ok(system, "POST", "/privacy/erasures", {"subjects": ["1"]})
    proc.wait_for(
        "the erasure", lambda: ok(system, "POST", "/privacy/erasures/query", {"after": 0})["erasures"][0]["certificate"]
    )
    assert ok(system, "POST", "/backups/inspect", {"backup": request["backup"]})["namespaces"] == ["people"]
    job = finished(system, "/restore-jobs", ok(system, "POST", "/restore-jobs", request, user="ada"))
    assert job["state"] == "done", job
    assert redis(system, "people-copy", "MGET", "user:1", "user:2") == [None, "kept"]
    records = ok(system, "POST", "/audit/query", {"users": ["ada"], "outcomes": ["success"]})["records"]
    assert {"start-restore-job", "begin-restore", "publish-restore"} <= {record["action"] for record in records}
