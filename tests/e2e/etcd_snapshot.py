"""`etcdctl snapshot save` against Polder: a real etcd starts from the file, and `polder import` reads it, as it does one of etcd's own."""

import json
import os
import subprocess
import tempfile
import threading
from pathlib import Path

from .etcd import Etcd, Side
from .harness import cluster, proc
from .harness.report import main

WAIT_SECONDS = 20.0
# Enough for a tree of several levels, and some values that need pages of their own.
KEYS = 3_000
LARGE_BYTES = 30_000
# Users and roles; the last one lets nobody but users do anything.
USERS = [
    "put own/k 1",
    "put elsewhere 1",
    "user add root:secret",
    "user add ann:pw",
    "user add none --no-password",
    "role add own",
    "role grant-permission own readwrite own/ --prefix",
    "role grant-permission own read z --from-key",
    "user grant-role root root",
    "user grant-role ann own",
    "auth enable",
]
# What both sides are asked about them.
QUESTIONS_ABOUT_USERS = [
    "user list --user=root:secret",
    "user get ann --detail --user=root:secret",
    "role list --user=root:secret",
    "get own/k",
    "get own/k --user=ann:pw",
    "get own/k --user=ann:wrong",
    "get own/k --user=none:pw",
    "get elsewhere --user=ann:pw",
]
# What both sides are asked after a restart from a snapshot.
QUESTIONS = [
    "get '' --prefix -w json",
    "get '' --prefix --rev={compacted} -w json",
    "get '' --prefix --rev={before} -w json",
    "get a --rev=2",
    "lease list",
    "lease timetolive 4d --keys",
]


def fill(endpoint):
    """Keys of all kinds; gives two revisions that can still be read, the first of which is the last compacted one."""
    side = Side(endpoint)
    side.run("put a 1")
    side.run("put gone 1")
    for first in range(0, KEYS, 100):
        side.run("txn", said="\n" + "".join(f"put many/{n:05} {n}\n" for n in range(first, first + 100)) + "\n\n")
    side.run("put large", said="x" * LARGE_BYTES)
    side.run("put a 2")
    side.run("del gone")
    compacted = revision(side)
    side.run(f"compaction {compacted} --physical")
    grant = {"ID": 0x4D, "TTL": 600}
    cluster_post(endpoint, "/v3/lease/grant", grant)
    side.run("put leased 1 --lease=4d")
    side.run("put leased 2 --lease=4d")
    side.run("txn", said="\nput b 1\nput c 1\ndel a\n\n\n")
    before = revision(side)
    side.run("put a 3")
    side.run("del c")
    side.run("put large", said="y" * LARGE_BYTES)
    return compacted, before


def cluster_post(endpoint, path, body):
    """One request in JSON."""
    return subprocess.run(
        ["curl", "-sf", endpoint + path, "-d", json.dumps(body)], check=True, capture_output=True, text=True
    ).stdout


def revision(side):
    """The revision that a side has reached."""
    answer = subprocess.run(
        ["bash", "-c", side.words("get nothing -w json")],
        capture_output=True,
        text=True,
        check=True,
        env={**os.environ, "ETCDCTL_API": "3"},
    )
    return json.loads(answer.stdout)["header"]["revision"]


def status(file):
    """What etcdctl finds in a file. It checks every page."""
    command = ["etcdctl", "snapshot", "status", str(file), "-w", "json"]
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "ETCDCTL_API": "3"})
    return json.loads(done.stdout) if done.returncode == 0 else done.stderr


def restored(report, endpoints, folder):
    """A real etcd that starts from a snapshot answers as Polder does."""
    compacted, before = fill(endpoints[0])
    ours = Side(endpoints[1])
    files = [folder / f"from-{n}.db" for n in range(len(endpoints))]
    for file, endpoint in zip(files, endpoints, strict=True):
        report.equal(f"{file.stem} is saved", Side(endpoint).run(f"snapshot save {file}")[0], 0)
    found = [status(file) for file in files]
    report.check("every node gives the same", found[0] == found[1] == found[2], str(found))
    # Each version that can be read, each deletion since, the lease, how far the history is compacted, and that there are no users.
    versions = 1 + KEYS + 1 + 2 + 3 + 3
    report.equal("revision and pairs", (found[0]["revision"], found[0]["totalKey"]), (revision(ours), versions + 1 + 2 + 2))
    with Etcd(files[0]) as reference:
        theirs = Side(reference.endpoint)
        for question in QUESTIONS:
            question = question.format(compacted=compacted, before=before)
            report.equal(f"after a restore: {question}", theirs.run(question), ours.run(question))
        for side in (ours, theirs):
            side.run("put a 4 --prev-kv")
            side.run("lease revoke 4d")
        question = "get '' --prefix -w json"
        report.equal("and it goes on like it", theirs.run(question), ours.run(question))


def while_written(report, endpoints, folder):
    """A snapshot holds whole transactions only, and all that were acknowledged before."""
    side, done, count = Side(endpoints[1]), threading.Event(), 0

    def write():
        nonlocal count
        while not done.is_set():
            # One that was not acknowledged is tried again.
            count += side.run("txn", said=f"\nput twin/1 {count + 1}\nput twin/2 {count + 1}\n\n\n")[0] == 0

    writer = threading.Thread(target=write)
    writer.start()
    try:
        proc.wait_for("some writes", lambda: count > 5, WAIT_SECONDS)
        before = count
        Side(endpoints[2]).run(f"snapshot save {folder}/moving.db")
    finally:
        done.set()
        writer.join()
    with Etcd(folder / "moving.db") as reference:
        twins = Side(reference.endpoint).run("get twin/ --prefix --print-value-only")[1].split()
    report.check("both or none", len(twins) == 2 and twins[0] == twins[1], str(twins))
    report.check("nothing acknowledged is missing", int(twins[0]) >= before, f"{twins}, {before}")


def polder_import(file, endpoint, *options, folder):
    """Runs `polder import`."""
    command = [str(cluster.BINARY), "import", str(file), "--to", endpoint.removeprefix("http://"), *options]
    return subprocess.run(command, capture_output=True, text=True, cwd=folder, check=False)


def imported(report, endpoints, folder):
    """What a snapshot holds comes into a cluster, whoever wrote the file."""
    values, leases = "get '' --prefix", "lease list"
    ours = Side(endpoints[0])
    with Etcd() as reference:
        fill(reference.endpoint)
        theirs = Side(reference.endpoint)
        theirs.run(f"snapshot save {folder}/etcd.db")
        refused = polder_import(folder / "etcd.db", endpoints[0], folder=folder)
        report.check("a keyspace in use is refused", refused.returncode == 2 and "--replace" in refused.stderr, refused.stderr)
        ours.run("del '' --from-key")
        done = polder_import(folder / "etcd.db", ",".join(endpoints).replace("http://", ""), folder=folder)
        report.equal("etcd's snapshot is imported", (done.returncode, done.stderr[-200:] if done.returncode else ""), (0, ""))
        report.equal("with all values", ours.run(values), theirs.run(values))
        report.equal("and leases", ours.run(leases), theirs.run(leases))
        question = "lease timetolive 4d --keys"
        report.equal("and their keys", ours.run(question), theirs.run(question))
    ours.run(f"snapshot save {folder}/own.db")
    before = ours.run(values)
    ours.run("del '' --from-key")
    done = polder_import(folder / "own.db", endpoints[2], folder=folder)
    report.equal("Polder's own is imported", (done.returncode, ours.run(values)), (0, before))
    damaged = bytearray((folder / "own.db").read_bytes())
    damaged[len(damaged) // 2] ^= 1
    (folder / "damaged.db").write_bytes(damaged)
    done = polder_import(folder / "damaged.db", endpoints[2], "--replace", folder=folder)
    report.check("a damaged file is refused", done.returncode == 1 and "damaged" in done.stderr, done.stderr)


def users(report, endpoints, folder):
    """Who may do what is the same in an etcd that starts from a snapshot, and in a cluster into which that etcd's own is moved. At the end
    only users may do anything."""
    ours = Side(endpoints[0])
    for words in USERS:
        ours.run(words)
    for who in ("", "--user=ann:pw"):
        report.check(f"a snapshot is refused {who}", Side(endpoints[1]).run(f"snapshot save {folder}/no.db {who}")[0] != 0)
    saved = Side(endpoints[1]).run(f"snapshot save {folder}/users.db --user=root:secret")
    report.equal("root may save one", (saved[0], saved[2] if saved[0] else ""), (0, ""))
    answers = {question: ours.run(question) for question in QUESTIONS_ABOUT_USERS}
    with Etcd(folder / "users.db") as reference:
        theirs = Side(reference.endpoint)
        for question, answer in answers.items():
            report.equal(f"after a restore: {question}", theirs.run(question), answer)
        theirs.run(f"snapshot save {folder}/theirs.db --user=root:secret")
    ours.run("auth disable --user=root:secret")
    for words in ("del '' --from-key", "user delete root", "user delete ann", "user delete none", "role delete own"):
        ours.run(words)
    done = polder_import(folder / "theirs.db", endpoints[2], folder=folder)
    report.equal("etcd's snapshot with users is imported", (done.returncode, done.stderr[-200:] if done.returncode else ""), (0, ""))
    for question, answer in answers.items():
        report.equal(f"after an import: {question}", ours.run(question), answer)


def run(report):
    """Everything against one cluster."""
    if cluster.against_redis():
        return report.skip("etcd snapshots", "there is nothing of it in Redis")
    with cluster.DevCluster().start() as system, tempfile.TemporaryDirectory() as folder:
        system.settle()
        endpoints = [f"http://127.0.0.1:{node.etcd}" for node in system.nodes]
        report.run("restored by etcd", restored, report, endpoints, Path(folder))
        report.run("while it is written to", while_written, report, endpoints, Path(folder))
        report.run("imported", imported, report, endpoints, Path(folder))
        report.run("users", users, report, endpoints, Path(folder))


if __name__ == "__main__":
    main("etcd snapshots", run)
