"""Several coordination keyspaces in one cluster: nothing of one shows in another, and each has its own users, quota and history."""

import base64
import json
import urllib.error
import urllib.request

from .etcd import WAIT_SECONDS, Running, Side, ask, b64
from .harness import cluster, proc
from .harness.nodes import Nodes
from .harness.report import main

SHOP, MILL, SYSTEM = (f"--user={name}/root:secret" for name in ("shop", "mill", "polder.system"))


def post(node, path, body, **headers):
    """A request in JSON with headers; its answer, or its error."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(f"http://{node.host}:{node.etcd}/v3/{path}", json.dumps(body).encode(), named)
    try:
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        return json.load(error)


def apart(report, system, sides):
    """Keys, revisions, leases and events."""
    watcher = Running(sides[2], f"{SHOP} watch k --rev=1")
    for side, user, value in zip(sides, ("", MILL, SHOP), ("default", "mill", "shop")):
        side.run(f"{user} put k {value}")
    values = [sides[0].run(f"{user} get k --print-value-only")[1] for user in ("", MILL, SHOP)]
    report.equal("the name of the user chooses the keyspace", values, ["default\n", "mill\n", "shop\n"])
    report.becomes("a watcher hears of its own only", lambda: watcher.lines, ["PUT\n", "k\n", "shop\n"])
    watcher.end()
    found = [post(system.nodes[1], "kv/range", {"key": b64("k")}, polder_keyspace=name) for name in ("shop", "mill")]
    report.equal("so does a header", [one["kvs"][0]["value"] for one in found], [b64("shop"), b64("mill")])
    report.equal("each counts its own revisions", [one["header"]["revision"] for one in found], ["2", "2"])
    report.equal("and is a cluster of its own", len({one["header"]["cluster_id"] for one in found}), 2)
    sides[0].run(f"{SHOP} lease grant 600", keep="lease")
    report.check("a lease is unknown elsewhere", "lease not found" in sides[0].run(f"{MILL} put l 1 --lease={{lease}}")[2])
    code, _, said = sides[0].run("--user=shoq/root:secret put k astray")
    report.check("a name that is misspelt leads nowhere", code != 0 and 'no etcd namespace "shoq"' in said, said)
    report.check("a tenant removes no node", "permission denied" in sides[0].run(f"{MILL} member remove 3")[2])


def guarded(report, system, side):
    """Users and tokens."""
    for user in (SHOP, MILL):
        for words in ("user add root:secret", "user grant-role root root", "auth enable"):
            side.run(f"{user} {words}")
    report.equal("its user gets in", side.run(f"{SHOP} get k --print-value-only")[1], "shop\n")
    report.check("not with a wrong password", "authentication failed" in side.run("--user=shop/root:guess get k")[2])
    node = system.nodes[0]
    token = post(node, "auth/authenticate", {"name": "mill/root", "password": "secret"})["token"]
    attempts = {
        "a header alone": ({"polder_keyspace": "shop"}, "user name is empty"),
        "the token from before there were users": ({"authorization": "shop:"}, "invalid auth token"),
        "another keyspace's token": ({"authorization": token.replace("mill:", "shop:")}, "invalid auth token"),
    }
    for name, (headers, refusal) in attempts.items():
        answer = post(node, "kv/range", {"key": b64("k")}, **headers)
        report.check(f"nor with {name}", refusal in answer.get("message", ""), answer)
    report.equal("the default keyspace is as open as it was", side.run("get k --print-value-only")[1], "default\n")


def limited(report, system, side):
    """A quota that is reached, and history that makes room by itself."""
    put = lambda user: side.run(f"{user} put large", said="x" * 600_000)[2]
    report.equal("a quota is reached", [put(MILL) for _ in range(3)], ["", "", "Error: etcdserver: mvcc: database space exceeded"])
    report.equal("by that keyspace alone", [put(SHOP) for _ in range(3)], [""] * 3)
    system.admin(1, "keyspace", "limit", "mill", "--history", "1s")
    report.becomes("a shorter history lifts it", lambda: put(MILL), "", 20)
    report.equal("others keep theirs", side.run(f"{SHOP} get k --rev=2 --print-value-only")[1], "shop\n")
    listed = [line.split()[:5] for line in system.admin(0, "keyspace", "list")[1].splitlines()]
    report.equal("the list has both limits", listed[-1], ["mill", "s5", "1.00", "MiB", "1s"])


def deleted(report, system, side):
    """A keyspace ends under a watcher; its name is used again."""
    watcher = Running(side, f"{SHOP} watch k --rev=1")
    proc.wait_for("the watcher", lambda: watcher.lines, WAIT_SECONDS)
    report.equal("nothing is deleted in passing", system.admin(0, "keyspace", "delete", "shop")[0], 2)
    report.equal("a keyspace is deleted", system.admin(0, "keyspace", "delete", "shop", "--accept-data-loss")[0], 0)
    report.becomes("its watchers end", lambda: watcher.process.poll() is not None, True)
    watcher.end()
    report.becomes("and so does its health", lambda: ask(side.endpoint, "/health?keyspace=shop"), None)
    report.equal("its name is free", system.admin(0, "keyspace", "create", "shop")[0], 0)
    report.equal("for an empty one", side.run(f"{SHOP} get k"), (0, "", ""))


def own(report, system, side):
    """The cluster's own keyspace: its map is read and watched with etcd's tools, and that is all that can be done."""
    get = lambda key, **more: post(system.nodes[1], "kv/range", {"key": b64(key), **more}, polder_keyspace="polder.system")
    value = lambda key, **more: json.loads(base64.b64decode(get(key, **more)["kvs"][0]["value"]))
    known = json.loads(system.get(0, "/cluster/map")[1])
    report.equal("a node is a key", value("/nodes/2"), known["nodes"]["2"])
    revision = int(get("/version")["header"]["revision"])
    watcher = Running(side, f"{SYSTEM} watch --prefix /shards/5 --rev={revision + 1}")
    system.admin(1, "keyspace", "limit", "mill", "--revisions", "77")
    report.becomes("a watcher hears of an order", lambda: any('"revisions":77' in line for line in watcher.lines), True)
    watcher.end()
    report.check("what was before is read at its revision", "revisions" not in value("/shards/5", revision=revision)["retention"])
    forbidden = ("put /level 1", "del /nodes/1", "lease grant 60", "compaction 2", "user add root:secret", "get users", 'get "" --prefix')
    for words in (*forbidden, "watch users --prefix", "endpoint hashkv", f"snapshot save {system.data / 'system.db'}"):
        _, out, said = side.run(f"{SYSTEM} {words}")
        report.check(f"denied: {' '.join(words.split()[:2])}", "permission denied" in out + said, out + said)
    inside = {"success": [{"request_txn": {"failure": [{"request_range": {"key": b64("users/default")}}]}}]}
    answer = post(system.nodes[0], "kv/txn", inside, polder_keyspace="polder.system")
    report.check("denied: the users from inside a transaction", "permission denied" in answer.get("message", ""), answer)
    for words in ("user add root:secret", "user grant-role root root", "user add guest:secret", "auth enable"):
        side.run(words)
    report.equal("the root of the default keyspace reads on", side.run(f"{SYSTEM} get /level")[1], f"/level\n{known['level']}\n")
    report.check("its other users do not", "permission denied" in side.run("--user=polder.system/guest:secret get /level")[2])
    answer = get("/level")
    report.check("nor do strangers", "user name is empty" in answer.get("message", ""), answer)


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        return report.skip("etcd-keyspaces", "there is nothing of it in Redis")
    with Nodes({"namespaces.cluster.shards": 1}) as system:
        system.start()
        sides = [Side(f"http://{node.host}:{node.etcd}") for node in system.nodes]
        # It is refused until the map has heard from every node.
        report.becomes("a keyspace is created", lambda: system.admin(0, "keyspace", "create", "shop")[0], 0)
        report.equal("and one with a quota", system.admin(1, "keyspace", "create", "mill", "--quota", "1MiB")[0], 0)
        system.settle()
        report.run("apart", apart, report, system, sides)
        report.run("guarded", guarded, report, system, sides[1])
        report.run("limited", limited, report, system, sides[1])
        system.kill_everything()
        system.start()
        report.becomes("after kill -9 of all nodes", lambda: sides[2].run(f"{SHOP} get k --print-value-only")[1], "shop\n")
        report.run("deleted", deleted, report, system, sides[1])
        report.run("the cluster's own", own, report, system, sides[1])


if __name__ == "__main__":
    main("etcd-keyspaces", body)
