"""Backups into folders: single ones and a schedule, with failovers, retention, a gap, damage and wrong input."""

import os
import shutil
import time

from .harness import proc, schedules
from .harness.client import Client
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.report import main
from .harness.restores import polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job

# The smallest log, so that a short outage of the store leads to a gap.
SETTINGS = {"namespaces.cluster.shards": 2, "limits.log.segment": "1MiB", "limits.log.max": "8MiB"}
MARKER = "marker-7f3a9c"


def message(result):
    code, output = result
    return code, output.get("error", {}).get("message", "")


def files(folder):
    return [path for path in folder.rglob("*") if path.is_file()]


def bad_input(report, system):
    node, folder = system.nodes[0], system.data / "refused"
    (system.data / "file").write_text("")
    for name, words, hint in [
        ("an unknown scheme", ["--to", "ftp://bucket"], "not supported"),
        ("a secret in the URL", ["--to", "s3://bucket?secret_key=x"], "must not hold credentials"),
        (
            "a missing credentials file",
            ["--to", f"s3://bucket?credentials={folder}"],
            "cannot read the credentials file",
        ),
        ("a file as the folder", ["--to", system.data / "file"], "is not a folder"),
        ("an unknown namespace", ["--to", folder, "--namespace", "nope"], "no namespace"),
        ("a tiny rate", ["--to", folder, "--rate", "1"], "at least 64 KiB"),
        ("a missing master key", ["--to", folder, "--master-key", folder / "key"], "key"),
    ]:
        code, text = message(polder(node, "backup", "create", *words))
        report.check(f"{name} is refused with its cause", code != 0 and hint in text, text)
    report.equal(
        "no job was started, and no folder made",
        (succeeds(node, "backup", "status")["jobs"], folder.exists()),
        ([], False),
    )


def single(report, system):
    node, plain, sealed, key = system.nodes[0], system.data / "plain", system.data / "sealed", system.data / "key"
    client = connect(node)
    client.set(MARKER, MARKER)
    client.hset("hash", MARKER, 1)
    client.sadd("set", MARKER)
    key.write_text(os.urandom(32).hex() + "\n")
    succeeds(node, "backup", "create", "--to", plain, "--no-compression")
    done = succeeds(
        node, "backup", "create", "--to", sealed, "--no-compression", "--master-key", key, "--namespace", "default"
    )
    found = [any(MARKER.encode() in path.read_bytes() for path in files(folder)) for folder in (plain, sealed)]
    report.equal("the marker is in the plain backup, and not in the encrypted one", found, [True, False])
    report.equal("the folder is for its owner only", plain.stat().st_mode & 0o777, 0o700)
    [listed] = succeeds(node, "backup", "list", "--from", sealed)["timelines"]
    report.equal(
        "list needs no key",
        (listed["restorable_until_ms"], listed["namespaces"]),
        (done["restorable_until_ms"], ["default"]),
    )
    report.check(
        "verify passes with the key", succeeds(node, "backup", "verify", "--from", sealed, "--master-key", key)["ok"]
    )
    (system.data / "other").write_text(os.urandom(32).hex())
    for words, hint in [([], "name it with --master-key"), (["--master-key", system.data / "other"], "not with")]:
        code, text = message(polder(node, "backup", "verify", "--from", sealed, *words))
        report.check("a missing or wrong key is named, and not taken for damage", code == 1 and hint in text, text)
    damage(report, node, plain)
    with Nodes({}, nodes=1).start() as other:
        code, text = message(polder(other.nodes[0], "backup", "create", "--to", plain))
        report.check("another cluster cannot write to the same place", code == 2 and "another cluster" in text, text)


def damage(report, node, folder):
    victim = max(files(folder), key=lambda path: (path.match("data/*/*"), path.stat().st_size))
    intact = victim.read_bytes()
    for name, replacement in [("missing", None), ("cut", intact[:-9]), ("altered", intact[:40] + b"?" + intact[41:])]:
        victim.unlink(missing_ok=True)
        if replacement:
            victim.write_bytes(replacement)
        code, output = polder(node, "backup", "verify", "--from", folder)
        report.check(
            f"verify names an object that is {name}", code == 1 and victim.name in output["problems"][0], output
        )
    victim.write_bytes(intact)
    marker = folder / "polder-backup.json"
    original = marker.read_text()
    marker.write_text(original.replace('"format":1', '"format":4'))
    code, text = message(polder(node, "backup", "list", "--from", folder))
    report.check("a newer format is refused", code == 1 and "newer release" in text, text)
    marker.write_text(original)


def resumed(report, system):
    """A slow backup whose coordinator is killed."""
    folder, client, count = system.data / "slow", connect(system.nodes[0]), 120
    client.mset({f"bulk:{n}": os.urandom(10_000) for n in range(count)})
    succeeds(system.nodes[0], "backup", "create", "--to", folder, "--rate", "200KiB/s", "--detach")
    code, text = message(polder(system.nodes[0], "backup", "create", "--to", folder))
    report.check("a second backup waits for the first", code == 2 and "still running" in text, text)
    proc.wait_for("a round with chunks", lambda: any(folder.glob("*/rounds/*/000000001")), ARCHIVE_SECONDS)

    def reported():
        """A node knows no progress until the current coordinator has opened the destination and reported."""
        found = job(system)
        assert found["state"] == "running", found
        return found["copied_bytes"] and found

    before = proc.wait_for("the report of those chunks", reported, ARCHIVE_SECONDS)
    report.check("the rate limit holds it back, and it shows progress", 0 < before["progress"] < 1, before)
    victim = before["node"] - 1
    system.kill_node(victim)
    other = (victim + 1) % 3
    report.becomes("it ends without its coordinator", lambda: job(system, other)["state"], "done", ARCHIVE_SECONDS)
    [timeline] = succeeds(system.nodes[other], "backup", "list", "--from", folder)["timelines"]
    report.check("it went on where it was", timeline["full_backups"][0]["bytes"] < 1.2 * count * 10_000, timeline)
    system.start_node(victim)
    system.wait_ready()
    succeeds(system.nodes[0], "restore", "--from", folder, "--namespace", "default", "--as", "resumed")
    keys = [f"bulk:{n}" for n in range(count)]
    report.check("and restores every value", connect(system.nodes[0], "resumed").mget(keys) == client.mget(keys))


def scheduled(report, system):
    node, folder, away = system.nodes[0], system.data / "schedule", system.data / "away"
    client = Client([each.redis for each in system.nodes])
    first = succeeds(
        node, "backup", "schedule", "--to", folder, "--namespace", "default", "--full-every", "2s", "--keep", "3s"
    )
    oldest = 'polder_backup_restorable_timestamp_seconds{edge="oldest"}'
    report.becomes(
        "retention moves the window",
        lambda: schedules.metric(system, oldest) > first["restorable_from_ms"] / 1000,
        True,
        60,
    )
    report.becomes("and removes the oldest objects", lambda: list(folder.glob("*/*/*/000000000*")), [])
    second = succeeds(node, "backup", "schedule", "--full-every", "1d", "--keep", "7d")
    report.equal("the schedule is changed in place", second["id"], first["id"])
    client.patiently("SET", "state", "good")
    time.sleep(0.01)
    moment = f"{time.time():.3f}"
    time.sleep(0.01)
    client.patiently("FLUSHALL", "SYNC")
    archived(system)
    succeeds(node, "restore", "--from", folder, "--at", moment, "--namespace", "default", "--as", "rescued")
    report.equal("one shard is restored to the moment before FLUSHALL", connect(node, "rescued").get("state"), b"good")

    folder.rename(away)
    report.becomes("a folder that is away is reported", lambda: polder(node, "backup", "status")[0], 1, ARCHIVE_SECONDS)
    value = os.urandom(1 << 20)
    for n in range(40):
        client.patiently("SET", f"outage:{n}", value)
    lost = time.time()
    report.check("clients go on, and the folder is not made anew", client.call("DBSIZE") == 40 and not folder.exists())
    away.rename(folder)
    proc.wait_for("a new timeline", lambda: job(system)["gap"], ARCHIVE_SECONDS)
    archived(system)
    [gap] = succeeds(node, "backup", "list")["gaps"]
    report.check(
        "list shows the gap and its cause",
        gap["from_ms"] < lost * 1000 < gap["until_ms"] and "truncated" in gap["cause"],
        gap,
    )
    code, text = message(
        polder(node, "restore", "--from", folder, "--at", f"{lost:.3f}", "--namespace", "default", "--as", "none")
    )
    report.check("a time in the gap is refused", code != 0 and "gap between" in text, text)
    succeeds(node, "backup", "stop")
    copy = shutil.copytree(folder, system.data / "copy")
    system.kill_everything()
    report.check(
        "a copy of the folder verifies without a cluster", succeeds(node, "backup", "verify", "--from", copy)["ok"]
    )


def body(report):
    with Nodes(SETTINGS).start() as system:
        for case in (bad_input, single, resumed, scheduled):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("backups", body)
