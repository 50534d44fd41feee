"""`polder restore` from a folder: into new namespaces, over live ones, and into a new cluster of another size."""

import json
import os
import shutil
import signal
import time
from dataclasses import dataclass
from pathlib import Path

import redis

from .harness import contents, proc
from .harness.contents import Etcd, connect, differing
from .harness.logins import logged_in, outcome
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, ask
from .harness.restores import HeldRestore, polder, succeeds

SETTINGS = {"namespaces.cluster.shards": 3}
SCRIPT = "return 'cached'"
# Keys of 1 MB, so that the namespace `default` takes several parts.
BULK_KEYS = 6


@dataclass
class Backup:
    """A backup, and what clients saw when it was taken."""

    folder: Path
    dumps: dict
    script: bytes
    token: str


def dumps(node, names=("default", "cluster", "coordination"), **login):
    """What clients see in three namespaces that have the layouts of the built-in ones."""
    single, sharded, etcd = names
    return {
        "db 0": contents.dump(connect(node, single, **login)),
        "db 5": contents.dump(connect(node, single, db=5, **login)),
        "sharded": contents.dump(connect(node, sharded, sharded=True, **login)),
        "etcd": Etcd(node, etcd).dump(),
    }


def check_equal(report, what, backup, found):
    for name, expected in backup.dumps.items():
        report.equal(f"{what}: {name} equals the source", differing(expected, found[name]), [])


def cluster_map(system):
    return json.loads(system.get(0, "/api/v1/cluster/map")[1])


def traces(system):
    """What a failed restore must not leave behind."""
    found = cluster_map(system)
    return sorted(found["shards"]), sorted(found["namespaces"]), found.get("restores")


def refusal(result):
    code, output = result
    return code, output.get("error", {}).get("code")


def back_up(system):
    """Fills the source, splits a shard, and takes a backup."""
    node = system.nodes[0]
    client = connect(node)
    client.set("flushed", "gone")
    client.flushall()
    for filled in (client, connect(node, db=5), connect(node, sharded=True)):
        contents.fill(filled)
    for n in range(BULK_KEYS):
        client.set(f"bulk-{n}", os.urandom(1 << 20))
    client.config_set("maxmemory-policy", "allkeys-lru")
    Etcd(node).fill()
    succeeds(node, "cluster", "split", 2)
    succeeds(node, "namespace", "create", "shop", "--layout", "single", "--consistency", "session")
    connect(node, "shop").set("greeting", "hello")
    succeeds(node, "role", "create", "support", "--right", "view")
    ask(node.redis, "ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all", "home=shop")
    ask(node.redis, "ACL", "SETUSER", "bob", "on", ">secret", "~*", "+@all")
    token = succeeds(node, "user", "token", "create", "ann")["token"]
    proc.wait_for("the split", lambda: len(system.shards("cluster")) == 4)
    # A cluster client scans node by node, and would miss a shard whose leader changes meanwhile.
    system.settle()
    backup = Backup(system.data / "backup", dumps(node), client.script_load(SCRIPT), token)
    succeeds(node, "backup", "create", "--to", backup.folder)
    return backup


def into_new_namespaces(report, system, backup):
    """A mistake is undone beside the live data."""
    node = system.nodes[0]
    connect(node).flushall()
    connect(node).set("after", "the mistake")
    ask(node.redis, "ACL", "DELUSER", "bob")
    last_revision = [Etcd(node).put("after", n) for n in "abc"][-1]
    words = ["restore", "--from", backup.folder]
    words += [
        word for name in ("default", "cluster", "coordination") for word in ("--namespace", name, "--as", f"{name}-2")
    ]

    before = traces(system)
    planned = succeeds(node, *words, "--dry-run")
    report.equal("a dry run changes nothing", traces(system), before)
    done = succeeds(node, *words)
    report.equal("it reports what the restore then does", planned | {"dry_run": False}, done)
    system.settle()
    check_equal(report, "new namespaces", backup, dumps(system.nodes[1], ("default-2", "cluster-2", "coordination-2")))
    restored = connect(system.nodes[2], "default-2")
    report.equal(
        "functions and scripts run", (restored.fcall("answer", 0), restored.evalsha(backup.script, 0)), (42, b"cached")
    )
    report.equal("its settings are back", restored.config_get("maxmemory-policy"), {"maxmemory-policy": "allkeys-lru"})
    report.equal("the live namespace is untouched", connect(node).keys(), [b"after"])
    report.equal("so are the users", (done["access"], ask(node.redis, "ACL", "GETUSER", "bob")), (None, None))

    etcd = Etcd(node, "coordination-2")
    first = etcd.put("fence", "1")
    report.check("revisions go on above the source's, and below 2^53", last_revision < first < 2**53, first)
    report.check("history is compacted", "compacted" in str(etcd.call("kv/range", key="key-1", revision=5)))
    succeeds(node, "restore", "--from", backup.folder, "--namespace", "coordination", "--as", "coordination-3")
    second = Etcd(node, "coordination-3").put("fence", "1")
    report.check("a second restore of the backup repeats no revision of the first", second > first, (first, second))
    return second


def refusals(report, system, backup):
    node, before = system.nodes[0], traces(system)

    def restore(*words, source=backup.folder):
        return polder(node, "restore", "--from", source, *words)

    code, output = restore()
    report.equal("a namespace with data is refused", refusal((code, output)), (2, "namespace_not_empty"))
    named = [f'"{name}"' in output["error"]["message"] for name in ("default", "cluster", "coordination", "shop")]
    report.check("by name, with the remedies", all(named) and "--as" in output["error"]["message"], output)
    for what, words, wanted in [
        ("a time before the window", ["--at", "2001-02-03 04:05 UTC"], "2001-02-03T04:05:00.000Z is outside"),
        ("a time after the window", ["--at", int(time.time()) + 3600], "the newest restorable time is"),
        ("what is no time", ["--at", "teatime"], "10m ago"),
        ("an unknown namespace", ["--namespace", "absent"], "no namespace absent"),
        ("the system namespace", ["--namespace", "system", "--as", "x"], "--users"),
        ("another layout", ["--namespace", "cluster", "--as", "shop", "--replace"], "has the layout single"),
        ("an invalid name", ["--namespace", "shop", "--as", "Shop\x1b"], "cannot name a namespace"),
        ("--as alone", ["--as", "x"], "needs a --namespace"),
    ]:
        code, output = restore(*words)
        report.check(f"{what} is refused", code == 2 and wanted in output["error"]["message"], (code, output))

    damaged = Path(shutil.copytree(backup.folder, system.data / "damaged"))
    largest = max((path for path in damaged.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)
    largest.write_bytes(largest.read_bytes()[:-1])
    code, output = restore("--replace", source=damaged)
    report.check("a damaged backup fails", code == 1 and largest.name in output["error"]["message"], (code, output))
    report.equal("none of these leaves a trace", (traces(system), connect(node).keys()), (before, [b"after"]))


def interruptions(report, system, backup):
    node = system.nodes[0]
    words = ["--from", backup.folder, "--namespace", "default", "--as", "held"]
    before = traces(system)

    with HeldRestore(node, *words) as held:
        listed = [namespace["name"] for namespace in succeeds(node, "namespace", "list")["namespaces"]]
        with Connection(node.redis) as connection:
            login = outcome(connection, "AUTH", "held/default", "any")
        report.equal("while it loads, the namespace is not there", ("held" in listed, login), (False, "NONAMESPACE"))
        created = polder(node, "namespace", "create", "held", "--layout", "single")
        report.equal("its name is reserved", refusal(created), (2, "change_in_progress"))
        [running] = succeeds(node, "restore", "--list")["restores"]
        succeeds(node, "restore", "--cancel", running["id"])
        report.equal("a cancelled restore fails", refusal(held.release()), (1, "restore_not_found"))
    report.equal("and leaves nothing", traces(system), before)

    with HeldRestore(node, *words) as held:
        held.process.send_signal(signal.SIGINT)
        report.becomes("Ctrl-C leaves nothing", lambda: traces(system), before)
        report.equal("and ends it", held.release()[0], 130)

    with HeldRestore(node, *words, "--timeout", "4s") as held:
        held.process.kill()
        report.becomes("after kill -9 the cluster cleans up", lambda: traces(system), before)

    succeeds(node, "namespace", "create", "held", "--layout", "single")
    with HeldRestore(node, *words) as held:
        client = connect(node, "held")
        report.equal("an empty namespace stays empty while it loads", client.keys(), [])
        client.set("precious", "data")
        report.equal("a write to it stops the restore", refusal(held.release()), (2, "namespace_not_empty"))
    report.equal("and stays", (client.set("more", "data"), sorted(client.keys())), (True, [b"more", b"precious"]))

    with HeldRestore(node, *words, "--replace") as held:
        [shard] = succeeds(node, "restore", "--list")["restores"][0]["shards"]
        # The proxy's node stays up. If that leads, it loses a follower.
        victim = shard["leader"] - 1 or 1
        system.kill_node(victim)
        report.equal("a restore with --replace survives the loss of a node", held.release()[0], 0)
    report.equal(
        "an open connection sees the restored data", differing(backup.dumps["db 0"], contents.dump(client)), []
    )
    system.start_node(victim)
    system.wait_ready()


def into_new_cluster(report, system, backup, revision):
    """One node, whose built-in namespaces are taken over."""
    node = system.nodes[0]
    ask(node.redis, "ACL", "SETUSER", "bob", "on", ">own", "~*", "+@all")
    Etcd(node).dump()
    planned = succeeds(node, "restore", "--from", backup.folder, "--dry-run")
    done = succeeds(node, "restore", "--from", backup.folder, "--at", planned["time"])
    report.equal("it echoes the time", (done["requested_time"], done["time"]), (planned["time"],) * 2)
    check_equal(report, "a new cluster", backup, dumps(node, (None, None, None)))
    users = {"added": ["ann"], "replaced": [], "kept": ["bob"]}
    report.equal("users are added, not replaced", (done["access"]["users"], planned["access"]["users"]), (users, users))
    report.equal("roles come too", done["access"]["roles"]["added"], ["support"])
    report.equal("a user logs in to its home", outcome(logged_in(node.redis, "ann"), "GET", "greeting"), "hello")
    report.equal("its API token works", connect(node, user="ann", password=backup.token).get("greeting"), b"hello")
    report.equal("the existing user keeps its password", connect(node, user="bob", password="own").ping(), True)
    shop = succeeds(node, "namespace", "show", "shop")
    report.equal("namespaces keep their settings, and fit", (shop["consistency"], shop["replicas"]), ("session", 1))
    later = Etcd(node).put("fence", "2")
    report.check("revisions are above those of earlier restores", later > revision, (revision, later))
    Etcd(node).call("kv/deleterange", key="fence")

    system.kill_everything()
    system.start()
    check_equal(report, "after kill -9", backup, dumps(node, (None, None, None)))
    return later


def restored_again(report, first, second, revision):
    """The restored node is backed up, and restored over the three nodes."""
    source, node, folder = first.nodes[0], second.nodes[0], first.data / "backup"
    keys = connect(source).dbsize()
    connect(source).set("brief", "life", px=1)
    # DBSIZE counts an expired key until the leader has deleted it.
    proc.wait_for("its deletion", lambda: connect(source).dbsize() == keys)
    ask(source.redis, "ACL", "SETUSER", "default", ">secret")
    login = {**os.environ, "POLDER_LOGIN": "default", "POLDER_PASSWORD": "secret"}
    backup = Backup(folder, dumps(source, password="secret"), b"", "")
    succeeds(source, "backup", "create", "--to", folder, environment=login)
    done = succeeds(node, "restore", "--from", folder, "--replace")
    report.equal("an untouched default user is replaced", done["access"]["users"]["replaced"], ["default"])
    try:
        refused = not connect(node).ping()
    except redis.AuthenticationError:
        refused = True
    report.check("so the data is as protected as it was", refused)
    check_equal(report, "restored twice", backup, dumps(node, password="secret"))
    report.check("revisions rise again", Etcd(node).put("fence", "3") > revision)
    report.equal(
        "it has the replicas of its new cluster", succeeds(node, "namespace", "show", "default")["replicas"], 3
    )


def body(report):
    """The part."""
    with Nodes(SETTINGS).start() as three, Nodes({}, nodes=1).start() as one:
        backup = back_up(three)
        revision = into_new_namespaces(report, three, backup)
        report.run("refusals", refusals, report, three, backup)
        report.run("interruptions", interruptions, report, three, backup)
        revision = into_new_cluster(report, one, backup, revision)
        restored_again(report, one, three, revision)
        report.equal("no replica was damaged", [three.ready(index) for index in range(3)], [True] * 3)


if __name__ == "__main__":
    main("restore", body)
