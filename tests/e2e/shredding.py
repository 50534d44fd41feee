"""Subject keys: an erased subject is in no backup object and in no restore, the others are whole, and regions bind destinations."""

import shutil
import time
from pathlib import Path

from .harness import contents, proc
from .harness.contents import Etcd, connect, differing
from .harness.nodes import Nodes
from .harness.report import main
from .harness.restores import polder, succeeds
from .harness.sessions import Sessions

SETTINGS = {"namespaces.cluster.shards": 2, "region": "eu"}
# One name is a prefix of the other.
ERASED, KEPT = "person-1", "person-12"
RULES = {"default": "user:{subject}:*", "cluster": "user:{subject}:*", "coordination": "/users/{subject}/*"}
# Enough members for a collection to be stored in records of their own.
MEMBERS = 60


def marker(subject):
    return f"<secret of {subject}>"


def write(system, subject, name):
    """Writes a subject's marker as a value, field and member of every type, and edits large values in place. Returns a session."""
    node, secret = system.nodes[0], marker(subject)
    for client in (connect(node), connect(node, sharded=True)):
        key = f"user:{subject}:{name}"
        client.set(f"{key}:string", secret, ex=contents.LATER)
        client.append(f"{key}:pages", secret * 1000)
        client.setrange(f"{key}:pages", 9000, secret)
        for size, count in (("small", 2), ("large", MEMBERS)):
            words = [f"{secret} {n:020}" for n in range(count)]
            client.rpush(f"{key}:{size}:list", *words)
            client.lset(f"{key}:{size}:list", 1, words[0])
            client.sadd(f"{key}:{size}:set", *words)
            client.srem(f"{key}:{size}:set", words[0])
            client.zadd(f"{key}:{size}:zset", dict.fromkeys(words, 1))
            client.hset(f"{key}:{size}:hash", mapping=dict.fromkeys(words, "first"))
            client.hset(f"{key}:{size}:hash", words[1], secret)
        client.xadd(f"{key}:stream", {secret: secret}, id="1-1")
        client.xgroup_create(f"{key}:stream", secret, "0")
        client.xreadgroup(secret, secret, {f"{key}:stream": ">"})
    # The records of a renamed collection stay in the slot of its first name.
    connect(node).rename(f"user:{subject}:{name}:large:set", f"user:{subject}:{name}:renamed")
    etcd = Etcd(node)
    lease = etcd.call("lease/grant", TTL=contents.LATER)["ID"]
    for repeats in (1, 100, 1, 100):
        etcd.put(f"/users/{subject}/{name}/{repeats}", secret * repeats, lease=lease)
    return Sessions(system).create(subject, label=secret * 20, data={"note": secret})


def dumps(node):
    return {
        "single": contents.dump(connect(node)),
        "sharded": contents.dump(connect(node, sharded=True)),
        "etcd": Etcd(node).dump(),
    }


def without(subject, dump):
    """A dump as it is without a subject's keys."""
    kept = {key: v for key, v in dump.items() if key is None or not any(name in key for name in names(subject))}
    if isinstance(kept[None], tuple):
        kept[None] = (len(kept) - 1, kept[None][1])
    return kept


def names(subject):
    return [f"user:{subject}:".encode(), f"/users/{subject}/".encode(), marker(subject).encode()]


def files_naming(subject, folder):
    files = (path for path in Path(folder).rglob("*") if path.is_file())
    return [str(path) for path in files if any(name in path.read_bytes() for name in names(subject))]


def restorable(node):
    """Waits until the schedule has everything that was written so far, and returns such a time."""
    now_ms = int(time.time() * 1000) + 500

    def until_ms():
        return succeeds(node, "backup", "status")["jobs"][-1]["restorable_until_ms"] or 0

    proc.wait_for("a restore point", lambda: until_ms() > now_ms)
    return until_ms()


def check_restore(report, what, target, expected, *words):
    restored = succeeds(target.nodes[0], "restore", "--replace", *words)
    found = dumps(target.nodes[0])
    report.equal(what, {name: differing(expected[name], found[name]) for name in found}, {name: [] for name in found})
    return restored


def refused(report, what, node, hint, *words):
    code, output = polder(node, *words)
    report.check(what, code != 0 and hint in str(output), output)


def shredding(report, source, target, folder):
    node, backups, keys = source.nodes[0], folder / "backups", folder / "keys"
    sealed = ("--from", backups, "--subject-keys", keys)
    contents.fill(connect(node), "nobody:")
    Etcd(node).fill("/nobody/")
    sessions = {subject: [write(source, subject, "old")] for subject in (ERASED, KEPT)}
    early_ms = succeeds(node, "backup", "create", "--to", backups, "--no-compression")["restorable_until_ms"]
    early = dumps(node)
    report.check("the search finds a subject in a backup without subject keys", files_naming(ERASED, backups))

    for namespace, pattern in RULES.items():
        succeeds(node, "privacy", "rule", "add", namespace, pattern)
    schedule = ("backup", "schedule", "--to", backups, "--no-compression", "--subject-keys")
    refused(report, "the keys cannot lie among the backups", node, "apart", *schedule, backups / "keys")
    succeeds(node, *schedule, keys)
    for subject, ids in sessions.items():
        ids.append(write(source, subject, "new"))
    before, before_ms = dumps(node), restorable(node)
    check_restore(report, "a sealed backup restores whole", target, before, *sealed, "--at", before_ms)
    report.equal("with its sessions", [Sessions(target).is_live(s) for s in sessions[ERASED]], [True, True])
    shutil.copytree(keys, folder / "outdated")

    erasure = str(succeeds(node, "privacy", "erase", ERASED))
    report.check("the certificate covers the sealed backup", "job-000002-001 at" in erasure, erasure)
    report.check("and names the older one", "job-000001-001 at" in erasure and "not sealed" in erasure, erasure)
    report.equal("no sealed object names a subject", files_naming(ERASED, backups / "job-000002-001"), [])
    report.equal("the erasure has left one version of each bucket", len(list((keys / "keys").iterdir())), 32)
    write(source, ERASED, "returned")
    after, after_ms = dumps(node), restorable(node)

    with Nodes({}, nodes=1).start() as fresh:
        for what, dump, at in (("before the rule", early, early_ms), ("before the erasure", before, before_ms)):
            expected = {name: without(ERASED, found) for name, found in dump.items()}
            restored = check_restore(report, f"a restore to {what} lacks it", fresh, expected, *sealed, "--at", at)
            report.equal("and says so", restored["notes"][-1:], ["the data of erased subjects was left out"])
            live = [Sessions(fresh).is_live(sessions[subject][0]) for subject in (ERASED, KEPT)]
            report.equal("only the other subject's session is back", live, [False, True])
        found = [bool(files_naming(subject, fresh.data_of(0))) for subject in (ERASED, KEPT)]
        report.equal("only the other subject is in the files of that cluster", found, [False, True])
        exported = str(restored_export(fresh))
        report.check("where a rule finds the other subject's keys", f"user:{KEPT}:new:renamed" in exported)
    check_restore(report, "a subject who returns is backed up again", target, after, *sealed, "--at", after_ms)

    restore = ("restore", "--replace", "--from", backups)
    for what, hint, words in (
        ("a restore needs the subject keys", "--subject-keys", ()),
        ("also of the older backup", "--subject-keys", ("--at", early_ms)),
        ("a folder without keys is refused", "no subject keys", ("--subject-keys", backups)),
        ("and so is an outdated copy", "outdated copy", ("--subject-keys", folder / "outdated")),
    ):
        refused(report, what, target.nodes[0], hint, *restore, *words)
    bucket = min((keys / "keys").iterdir())
    bucket.write_bytes(bucket.read_bytes()[:-1])
    refused(report, "damaged keys are named", target.nodes[0], bucket.name, *restore, "--subject-keys", keys)
    report.check("verify needs no subject keys", succeeds(node, "backup", "verify", "--from", backups)["ok"])


def restored_export(system):
    """The export of the remaining subject from a cluster that has only been restored into."""
    node = system.nodes[0]
    polder(node, "privacy", "rule", "add", "default", RULES["default"])
    return succeeds(node, "privacy", "export", KEPT)


def residency(report, system, folder):
    node, schedule = system.nodes[0], ("backup", "schedule", "--detach", "--to", folder / "regional")
    bind = ("namespace", "set", "default", "--region", "eu")
    succeeds(node, *schedule)
    refused(report, "a running schedule blocks a constraint that it would break", node, "backup job", *bind)
    succeeds(node, *schedule, "--region", "eu")
    succeeds(node, *bind)
    for what, words in (("an undeclared region", ()), ("another region", ("--region", "us"))):
        refused(report, f"a bound namespace does not go to {what}", node, "must stay in eu", *schedule, *words)
    others = succeeds(node, *schedule, "--region", "us", "--namespace", "coordination")
    report.equal("other namespaces go anywhere", others["region"], "us")


def body(report):
    """The part."""
    with Nodes(SETTINGS).start() as source, Nodes(SETTINGS, nodes=1).start() as target:
        folder = source.folder(0).parent / "stores"
        shredding(report, source, target, folder)
        report.run("residency", residency, report, target, folder)


if __name__ == "__main__":
    main("shredding", body)
