"""Encryption at rest: what the files show, turning it on node by node, rotation, and starts without the right key."""

import json
import os
import random
import subprocess
from pathlib import Path

from .harness import audit_log, proc
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.encrypted import SMALL_FILES, EncryptedNodes, contents, summary
from .harness.report import main
from .harness.resp import Connection, ask

PLACES = ("key", "value", "field", "member", "etcd key", "etcd value")
MARKERS = {
    place: "".join(random.Random(place).choices("BCDFGHJKLMNPQRSTVWXZbcdfghjklmnpqrstvwxz", k=20)) for place in PLACES
}
FAILED, USAGE = 1, 2


def etcdctl(system, *words):
    command = ["etcdctl", "--endpoints", f"127.0.0.1:{system.nodes[0].etcd}", *map(str, words)]
    environment = {**os.environ, "ETCDCTL_API": "3"}
    return subprocess.run(command, capture_output=True, check=True, env=environment, timeout=ADMIN_SECONDS).stdout


def write_markers(system):
    """Writes the markers before and after enough filler to flush tables and recycle segments."""
    filler = random.Random(1)
    with Connection(system.nodes[0].redis) as redis:
        for last in (False, True):
            redis.call("SET", MARKERS["key"], MARKERS["value"])
            redis.call("HSET", "hash", MARKERS["field"], str(last))
            redis.call("ZADD", "zset", int(last), MARKERS["member"])
            etcdctl(system, "put", MARKERS["etcd key"], MARKERS["etcd value"])
            for number in range(0 if last else 40):
                redis.call("SET", f"filler:{number}", filler.randbytes(100_000))


def read_markers(system):
    port = system.nodes[0].redis
    etcd = etcdctl(system, "get", MARKERS["etcd key"]).decode().split()
    redis = [ask(port, "GET", MARKERS["key"]), *ask(port, "HKEYS", "hash"), *ask(port, "ZRANGE", "zset", 0, -1)]
    return [MARKERS["key"], *(word.decode() for word in redis), *etcd] == list(MARKERS.values())


def found(system, index, below=""):
    """The places whose marker is in a file of one node."""
    files = contents(system.data_of(index) / below).values()
    return [place for place, marker in MARKERS.items() if any(marker.encode() in data for data in files)]


def checks(system):
    findings = json.loads(system.admin(0, "doctor", "--json")[1])["findings"]
    return {f["check"]: f["nodes"] for f in findings if f["check"].startswith("encryption")}


def mixed_cluster(report, system, key):
    """Only the first node has been encrypted from its beginning."""
    write_markers(system)
    for index in range(3):
        system.wait_caught_up(index)
    report.equal("the search finds every marker in a plain log", found(system, 1, "log-0"), list(PLACES))
    report.equal("no marker is in a file of a running encrypted node", found(system, 0), [])
    report.equal("polder doctor names the plain nodes", checks(system), {"encryption-off": [2, 3]})
    states = system.encryption("status", "--wait")
    report.equal("the status tells them apart", [node["master_key"] for node in states], [key[1], None, None])
    report.check(
        "and counts plaintext", [node["plaintext_bytes"] > 0 for node in states] == [False, True, True], states
    )
    code, said = system.admin(0, "encryption", "rotate", "--node", "n2")
    report.check("a plain node has nothing to rotate", code == FAILED and "set encryption.key" in said, said)
    system.stop()
    report.equal("the search finds every marker in plain tables", found(system, 1, "engine"), list(PLACES))
    report.equal("no marker is in a file of a stopped encrypted node", found(system, 0), [])
    system.start()


def turn_on(report, system, key):
    damaged = system.data_of(2) / "engine.damaged-1"
    damaged.mkdir()
    (damaged / "table").write_text(MARKERS["value"])
    for index in (1, 2):
        system.stop_node(index)
        system.configure(index, key[0])
        system.start_node(index)
        system.wait_ready()
    report.equal(
        "idle nodes rewrite everything", summary(system.encryption("status", "--wait")), [(key[1], [1], 0, False)] * 3
    )
    report.equal("no marker is left in their files", [found(system, index) for index in range(3)], [[]] * 3)
    report.check("an engine that was set aside in plaintext is deleted", not damaged.exists())
    report.check("the markers are still served", read_markers(system))
    report.equal("polder doctor finds nothing", checks(system), {})


def snapshot(report, system):
    etcdctl(system, "snapshot", "save", system.data / "snapshot.db")
    saved = (system.data / "snapshot.db").read_bytes()
    report.check("an etcd snapshot passes through an encrypted spool", MARKERS["etcd value"].encode() in saved)


def outdated_ring(report, system, outdated):
    ring = system.data_of(0) / "keyring.json"
    audit_log.flush(system)
    system.stop_node(0)
    current = ring.read_bytes()
    ring.write_bytes(outdated)
    code, said, changed = system.refusal(0)
    is_kept = not any(name.endswith(".log") or name.startswith("engine") for name in changed)
    report.check(
        "an outdated key ring stops the start", code == FAILED and is_kept and "key 2 is missing" in said, said
    )
    ring.write_bytes(current)
    system.start_node(0)
    system.wait_ready()


def rotate(report, system, old, new):
    audit_log.audit(system, "enable")
    before = contents(system.data_of(0))
    system.encryption("rotate", "--data")
    report.equal(
        "old data keys are dropped", summary(system.encryption("status", "--wait")), [(old[1], [2], 0, False)] * 3
    )
    kept = [name for name in before.keys() & contents(system.data_of(0)).keys() if name.endswith((".log", ".free"))]
    report.equal("no segment of the old key is kept", kept, [])
    metrics = system.get(0, "/metrics")[1].decode()
    report.check(
        "metrics agree", 'polder_encryption_bytes{key="older"} 0' in metrics and "_enabled 1" in metrics, metrics
    )

    outdated_ring(report, system, before["keyring.json"])

    system.configure(0, new[0] + ".absent", old[0])
    code, said = system.admin(0, "encryption", "rotate", "--master", "--node", "1")
    report.check(
        "a configuration that would not start is refused", code == FAILED and "cannot read the key" in said, said
    )
    system.configure(0, new[0])
    report.equal("polder doctor foresees a failed restart", checks(system), {"encryption-key-lost": [1]})
    for index in (1, 2):
        system.configure(index, new[0], old[0])
    rotated = summary(system.encryption("rotate", "--master", "--node", "1,2"))
    report.equal("a new master key rewraps at once", rotated, [(new[1], [2], 0, False)] * 2)
    audit_log.flush(system)
    records = [record for record in audit_log.query(system) if record["action"] == "rotate-keys"]
    report.equal("every rotation is audited", sorted(r["outcome"] for r in records), ["failure"] + ["success"] * 5)
    system.kill_everything()
    system.start()
    report.equal("a start rewraps too", [node["master_key"] for node in system.encryption("status")], [new[1]] * 3)
    report.check("the markers survive both rotations and kill -9", read_markers(system))


def refusals(report, system, old, new):
    ring = system.data_of(0) / "keyring.json"
    system.kill_node(0)
    good = ring.read_bytes()
    cases = [
        ("the old master key", [old[0]], good, FAILED, f"wrong master key: the data needs {new[1]}"),
        ("a missing key file", [new[0] + ".absent"], good, USAGE, "cannot read the key file"),
        ("no encryption.key", [], good, FAILED, "encryption.key is not set"),
        ("a missing key ring", [new[0]], None, FAILED, "keyring.json is missing"),
        ("neither key ring nor key", [], None, FAILED, "keyring.json is missing"),
        ("a damaged key ring", [new[0]], good.replace(b'"id": 2', b'"id": 3'), FAILED, "keyring.json is damaged"),
        ("another node's key ring", [new[0]], (system.data_of(1) / ring.name).read_bytes(), FAILED, "another data dir"),
    ]
    for name, keys, content, wanted, message in cases:
        system.configure(0, *keys)
        ring.unlink(missing_ok=True)
        if content:
            ring.write_bytes(content)
        code, said, changed = system.refusal(0)
        report.check(
            f"{name} stops the start and changes nothing", (code, changed) == (wanted, []) and message in said, said
        )
    ring.write_bytes(good)
    logged = system.mark(0)
    system.configure(0, new[0])
    system.start_node(0)
    system.wait_caught_up(0)
    said = system.log(0)[logged:]
    report.check(
        "with its key the node starts, and nothing is rebuilt", "damaged" not in said and "rebuil" not in said, said
    )


def old_cluster_version(report):
    with EncryptedNodes(SMALL_FILES, nodes=1) as system:
        system.options = lambda _: ["--knows", "19"]
        system.start().stop()
        system.options = lambda _: []
        system.configure(0, system.new_key("master.key")[0])
        code, said, changed = system.refusal(0)
        is_clear = "needs cluster version 20" in said and "polder cluster upgrade" in said
        report.check(
            "an earlier cluster version refuses encryption", (code, changed) == (FAILED, []) and is_clear, said
        )


def temporary_files(report, system):
    """An import from a pipe that is killed leaves its copy behind."""
    folder = system.data / "tmp"
    folder.mkdir()
    command = [BINARY, "import", "-", "--dry-run", "--to", f"127.0.0.1:{system.nodes[0].redis}"]
    environment = {**os.environ, "TMPDIR": str(folder)}
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=environment, cwd=folder) as process:
        process.stdin.write(MARKERS["value"].encode() * 20_000)
        process.stdin.flush()
        proc.wait_for("the copy", lambda: sum(map(len, contents(folder).values())) > 100_000)
        process.kill()
    left = contents(folder).values()
    report.check(
        "an import's temporary files show no marker", not any(MARKERS["value"].encode() in data for data in left)
    )


def body(report):
    with EncryptedNodes(SMALL_FILES | {"storage.compression": "false"}) as system:
        old, new = system.new_key("old.key"), system.new_key("new.key")
        report.equal("a new key file is private", Path(old[0]).stat().st_mode & 0o777, 0o600)
        system.configure(0, old[0])
        system.start()
        mixed_cluster(report, system, old)
        turn_on(report, system, old)
        snapshot(report, system)
        rotate(report, system, old, new)
        refusals(report, system, old, new)
        temporary_files(report, system)
    old_cluster_version(report)


if __name__ == "__main__":
    main("encryption", body)
