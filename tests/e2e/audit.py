"""The audit log of a secure cluster: what it records and leaves out, what `verify` detects, and that leader kills lose no record."""

import csv
import http.client
import io
import itertools
import json
import shutil
import threading

from .harness import audit_format, cluster, proc
from .harness.audit_log import audit, flush, metric, query, verify
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Lost, NotSent, ReplyError, encode
from .harness.secure import SecureNodes

# Every value and password of this part contains it.
MARKER = "s3cr3t"
BINARY_KEY = b'pay:=1+1,"\xff\x00\n\\x41'
JSON = {"Content-Type": "application/json"}
KILLS = 3


def fields(records, *names):
    """Some fields of each record."""
    return [tuple(record[name] for name in names) for record in records]


def must(system, *words):
    """The output of a `polder` command that must succeed."""
    code, said = system.admin(0, *map(str, words))
    if code != 0:
        raise RuntimeError(f"polder {words[0]}: {said}")
    return said


def admin_commands(report, system):
    """Admin commands on both ports; returns an API token of ann."""
    password = system.data / "password"
    password.write_text(f"ann-{MARKER}-password\n")
    must(system, "user", "create", "ann", "--role", "writer", "--password-file", password)
    must(system, "user", "create", "eve", "--role", "auditor", "--no-password")
    token = json.loads(must(system, "user", "token", "create", "ann", "--json"))["token"]
    must(system, "namespace", "create", "shop", "--layout", "single")
    system.admin(1, "namespace", "create", "shop", "--layout", "single")
    must(system, "cluster", "check")
    system.request(2, "POST", "/cluster/orders", '{"order":"resume"}', JSON)
    with system.connect(1) as root:
        root.pipeline([["ACL", "SETUSER", "bob", "on", f">{MARKER}", "~b*"], ["ACL", "SETUSER", "bob", MARKER]])
        root.pipeline(
            [["CONFIG", "SET", "timeout", "0"], ["CONFIG", "SET", "requirepas", MARKER], ["CONFIG", "GET", "*"]]
        )
        root.pipeline([["FLUSHALL"], ["CLIENT", "KILL", "127.0.0.1:1"], ["MULTI"], ["FLUSHDB"], ["EXEC"]])
    flush(system)

    def outcomes(action):
        return [record["outcome"] for record in query(system, "--action", action)]

    created = fields(
        query(system, "--action", "create-namespace"), "user", "method", "port", "node", "namespace", "outcome"
    )
    wanted = [
        ("root", "certificate", "http", node, "shop", outcome) for node, outcome in ((1, "success"), (2, "failure"))
    ]
    report.equal("an admin command and its refusal have one record each", created, wanted)
    report.equal("so has one on an unversioned route", outcomes("resume"), ["success"])
    report.equal(
        "users of the admin API", fields(query(system, "--action", "create-user"), "keys"), [(["ann"],), (["eve"],)]
    )
    changes = fields(query(system, "--action", "acl"), "keys", "detail", "outcome")
    report.equal("ACL SETUSER", changes, [(["bob"], "on >(redacted) ~b*", "success"), (["bob"], "", "failure")])
    for action, wanted in {
        "start-check": ["started", "success"],
        "config": ["started", "success", "started", "failure"],
        "flushall": ["started", "success"],
        "flushdb": ["started", "success"],
        "client kill": ["started", "failure"],
    }.items():
        report.equal(f"{action} is recorded before and after it runs", outcomes(action), wanted)
    return token


def logins(report, system, token):
    """Logins and refusals, and their rate limits."""
    with system.connect(0, user=None) as client:
        attempts = [["GET", "k"], ["AUTH", "ann", f"wrong-{MARKER}"], ["AUTH", MARKER, "ann"], ["AUTH", token]]
        client.pipeline([*attempts, ["AUTH", "ann", f"ann-{MARKER}-password"]])
        client.pipeline([["CONFIG", "SET", "timeout", "1"]] * 200)
    with system.connect(1, user=None) as client:
        client.pipeline([["AUTH", "absent/ann", f"ann-{MARKER}-password"]])
    statuses = [
        system.request(2, "POST", "/api/v1/audit/query", "{}", JSON, user=user)[0] for user in ("eve", "ann", None)
    ]
    report.equal("only an auditor reads the log", statuses, [200, 403, 401])
    report.equal("and cannot change it", system.request(2, "PATCH", "/api/v1/audit", "{}", JSON, user="eve")[0], 403)
    for _ in range(20):
        system.request(2, "GET", "/api/v1/audit", user="eve")
    flush(system)
    seen = [
        record for record in query(system, "--action", "login") if record["user"] in ("ann", "") and record["node"] == 1
    ]
    wanted = [("ann", "password", "denied"), ("", "password", "denied"), ("ann", "token", "success")]
    report.equal("logins", fields(seen, "user", "method", "outcome"), [*wanted, ("ann", "password", "success")])
    elsewhere = [r["detail"] for r in query(system, "--action", "login", "--outcome", "denied") if r["node"] == 2]
    report.equal("a login that is refused its namespace", elsewhere, ["no access to the namespace"])
    denied = set(fields(query(system, "--outcome", "denied"), "user", "action"))
    wanted = {
        ("", "get"),
        ("ann", "config|set"),
        ("ann", "query-audit"),
        ("", "query-audit"),
        ("eve", "update-audit-policy"),
    }
    report.equal("denied requests", wanted - denied, set())
    report.equal("reading the log is recorded", len(query(system, "--user", "eve", "--action", "query-audit")), 1)
    report.check(
        "HTTP requests do not each record a login", len(query(system, "--user", "eve", "--action", "login")) <= 2
    )
    report.check("a flood of refusals is left out", metric(system, 0, "rate_limited_total") >= 180)
    # A node that stops reports its counts at once.
    system.stop_node(0)
    system.start_node(0)
    system.wait_ready()
    flood = query(system, "--user", "ann", "--action", "config")
    report.equal("and counted", (len(flood) <= 22, sum(record["count"] for record in flood)), (True, 200))


def rules(report, system):
    """Reads and writes that rules select."""
    report.equal(
        "a rule needs an existing namespace",
        system.admin(0, "audit", "rule", "add", "--writes", "--namespace", "x")[0],
        2,
    )
    audit(system, "rule", "add", "--writes", "--namespace", "default", "--keys", "pay:*")
    reads = json.loads(audit(system, "rule", "add", "--reads", "--keys", "card:*", "--json"))["id"]
    many = [f"pay:{number}" for number in range(100)]
    commands = [
        ["SET", "pay:1", MARKER],
        ["SET", "other", MARKER],
        ["GET", "pay:1"],
        ["GET", "card:1"],
        ["GETDEL", "card:2"],
        ["LPUSH", "pay:1", MARKER],
        ["MSET", "other", MARKER, BINARY_KEY, MARKER],
        ["MULTI"],
        ["SET", "pay:2", MARKER],
        ["INCR", "pay:2"],
        ["EXEC"],
        ["EVAL", f"return redis.error_reply('{MARKER}')", "2", "pay:3", "other"],
        ["KEYS", "*"],
        ["DEL", *many],
    ]
    with system.connect(2) as client:
        for command in commands:
            client.pipeline([command])
    flush(system)
    seen = [
        (record["action"], [audit_format.unescape(key) for key in record["keys"]], record["outcome"])
        for record in query(system, "--category", "read,write", "--user", "root", "--namespace", "default")
    ]
    wanted = [
        ("set", [b"pay:1"], "success"),
        ("get", [b"card:1"], "success"),
        ("getdel", [b"card:2"], "success"),
        ("lpush", [b"pay:1"], "failure"),
        ("mset", [BINARY_KEY], "success"),
        ("set", [b"pay:2"], "success"),
        ("incr", [b"pay:2"], "failure"),
        ("eval", [b"pay:3"], "failure"),
        ("keys", [], "success"),
        ("del", [key.encode() for key in many[:64]], "success"),
        ("del", [key.encode() for key in many[64:]], "success"),
    ]
    report.check("exactly the selected keys are recorded, with their outcome", seen == wanted, seen)
    with system.connect(1) as client:
        client.call("PING")
        client.send(encode("BLPOP", "pay:gone", "0"))
    gone = lambda: [outcome for (outcome,) in fields(query(system, "--keys", "pay:gone"), "outcome")]
    report.becomes("also for a blocked client that leaves", gone, ["failure"])
    with system.connect(1) as client, system.connect(1) as killer:
        client_id = client.call("CLIENT", "ID")
        client.send(encode("BLPOP", "pay:gone", "0"))
        report.becomes("a client blocks", lambda: b" flags=b " in killer.call("CLIENT", "LIST", "ID", client_id), True)
        killer.call("CLIENT", "KILL", "ID", client_id)
    report.becomes("and for one that is killed before its reply", lambda: sorted(gone()), ["failure", "unknown"])
    audit(system, "rule", "remove", reads)
    with system.connect(1) as client:
        client.call("GET", "card:3")
    flush(system)
    report.equal("a removed rule selects nothing", query(system, "--keys", "card:3"), [])
    latest = [json.loads(line) for line in audit(system, "tail", "-n", "2", "--action", "set", "--json").splitlines()]
    report.equal("tail", fields(latest, "keys"), [(["pay:1"],), (["pay:2"],)])
    since = query(system, "--since", latest[1]["time"], "--action", "set")
    report.equal("filters by time", (since, query(system, "--until", "1 day ago")), (latest[1:], []))


def change_and_kill(system):
    """Admin commands on all nodes while the leader of the system shard is killed. Returns the names of those acknowledged."""
    acknowledged, stop = [], threading.Event()

    def submit(index, name, kind):
        if kind == "http":
            return system.request(index, "POST", "/api/v1/users", json.dumps({"name": name}), JSON)[0] == 201
        with system.connect(index) as client:
            return client.call(*(("ACL", "SETUSER", name) if kind == "acl" else ("FUNCTION", "LOAD", library(name))))

    def library(name):
        return f"#!lua name={name}\nredis.register_function('{name}', function() return '{MARKER}' end)"

    def work(kind):
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            try:
                if submit(number % 3, f"{kind}{number}", kind):
                    acknowledged.append(f"{kind}{number}")
            except (OSError, http.client.HTTPException, Lost, NotSent, ReplyError):
                continue

    def await_progress():
        wanted = len(acknowledged) + 15
        proc.wait_for("admin commands", lambda: len(acknowledged) >= wanted)

    workers = [threading.Thread(target=work, args=(kind,)) for kind in ("http", "acl", "function")]
    for worker in workers:
        worker.start()
    try:
        for _ in range(KILLS):
            await_progress()
            leader = system.wait_leader("system")
            system.kill_node(leader)
            await_progress()
            system.start_node(leader)
            proc.wait_for("the node to be ready", lambda leader=leader: system.ready(leader))
    finally:
        stop.set()
        for worker in workers:
            worker.join()
    return acknowledged


def leader_kills(report, system):
    """Every acknowledged command has its record, and no record claims a change that did not happen."""
    acknowledged = change_and_kill(system)
    system.wait_ready()
    flush(system)
    is_ours = lambda name: name.startswith(("http", "acl"))
    successes = query(system, "--action", "create-user,acl", "--outcome", "success")
    recorded = sorted(filter(is_ours, (record["keys"][0] for record in successes)))
    users = [user["name"] for user in json.loads(must(system, "user", "list", "--json"))["users"]]
    report.note(f"{len(acknowledged)} admin commands were acknowledged during {KILLS} leader kills")
    report.equal("every acknowledged change has a record", set(filter(is_ours, acknowledged)) - set(recorded), set())
    report.equal(
        "the records of success are the changes that happened, once each", recorded, sorted(filter(is_ours, users))
    )
    loads = sum(not is_ours(name) for name in acknowledged)
    started = len(query(system, "--action", "function load", "--outcome", "started"))
    report.check(
        "every acknowledged command on another shard was recorded beforehand", started >= loads > 0, (started, loads)
    )


def recomputed(lines):
    """The export with one record changed, and all later hashes made to fit."""
    checkpoint, *records = map(json.loads, lines)
    records[5]["user"] = "mallory"
    previous = checkpoint["base_hash"]
    for record in records:
        previous = record["hash"] = audit_format.next_hash(previous, record)
    return [json.dumps(checkpoint), *map(json.dumps, records)], json.dumps({**checkpoint, "head_hash": previous})


def refuses(report, folder, name, lines, key, words, kept=None):
    """Both verifiers refuse an export, and Polder's says why."""
    (folder / "forged.jsonl").write_text("".join(line + "\n" for line in lines), encoding="utf-8")
    (folder / "kept.jsonl").write_text(kept or "")
    code, said = verify(
        folder / "forged.jsonl", "--public-key", key, *(["--checkpoints", folder / "kept.jsonl"] if kept else [])
    )
    try:
        audit_format.verify("\n".join(lines), key, [json.loads(kept)] if kept else [])
        said += "; but the second verifier accepts it"
        code = 0
    except audit_format.Invalid:
        pass
    report.check(f"verify detects {name}", code == 1 and words in said, said)


def tampering(report, system, key, early, secrets):
    """Exports verify offline and hold no secret, and each kind of change is detected."""
    folder, export = system.data, system.data / "all.jsonl"
    (folder / "early.json").write_text(early)
    audit(system, "export", "--out", export)
    report.check("the running cluster verifies", "Verified" in audit(system, "verify", "--public-key", key))
    text = export.read_text(encoding="utf-8")
    lines = text.split("\n")[:-1]
    must(system, "cluster", "resume")
    audit(system, "export", "--after", json.loads(lines[0])["head_seq"], "--out", folder / "later.jsonl")
    late = (folder / "later.jsonl").read_text(encoding="utf-8").split("\n")[0]
    table = audit(system, "export", "--format", "csv")
    system.stop()

    code, said = verify(export, "--public-key", key, "--checkpoints", folder / "early.json")
    report.check("the export verifies offline", code == 0 and f"{len(lines) - 1} records" in said, said)
    report.equal("also with the next export", verify(export, folder / "later.jsonl", "--public-key", key)[0], 0)
    report.equal(
        "and with the second verifier", len(audit_format.verify(text, key, [json.loads(early)])), len(lines) - 1
    )
    report.equal("no value or secret appears", [secret for secret in secrets if secret in text + table], [])
    rows = list(csv.DictReader(io.StringIO(table)))
    report.equal(
        "CSV has the same records",
        [row["hash"] for row in rows][: len(lines) - 1],
        [json.loads(line)["hash"] for line in lines[1:]],
    )
    report.check("with binary keys as text", BINARY_KEY in [audit_format.unescape(row["keys"]) for row in rows])
    report.equal(
        "and no formula", [cell for row in rows for cell in row.values() if cell.startswith(tuple("=+-@"))], []
    )

    forged, head = recomputed(lines)
    for name, changed, words in [
        (
            "a changed record",
            [*lines[:6], forged[6].replace(json.loads(forged[6])["hash"], json.loads(lines[6])["hash"]), *lines[7:]],
            "record 6 was changed",
        ),
        ("a removed record", lines[:6] + lines[7:], "expected record 6"),
        ("reordered records", [*lines[:6], lines[7], lines[6], *lines[8:]], "expected record 6"),
        ("a repeated record", lines[:7] + lines[6:], "expected record 7"),
        ("a cut end", lines[:-1], "its end was cut"),
        ("a cut start", lines[:1] + lines[4:], "its start was cut"),
        ("a missing checkpoint", lines[1:], "does not begin with a checkpoint"),
        ("a recomputed chain", forged, "it was rewritten"),
        ("a recomputed chain with its checkpoint", [head, *forged[1:]], "not signed with this key"),
    ]:
        refuses(report, folder, name, changed, key, words)
    refuses(report, folder, "an older export, by a kept checkpoint", lines, key, "its end was cut", late)


def other_cluster(report, folder, key):
    """Another cluster of the same name, and a rewrite by someone who has its disk and so its key."""
    with Nodes({"audit.enabled": "true", "namespaces.cluster.shards": 1}, nodes=1).start() as system:
        own_key = audit(system, "key").strip()
        refuses(report, folder, "another cluster's log", audit(system, "export").splitlines(), key, "another cluster")
        system.stop()
        shutil.copytree(system.data_of(0), system.data / "copy")
        system.start()
        must(system, "cluster", "pause")
        kept = audit(system, "checkpoint")
        system.stop()
        shutil.rmtree(system.data_of(0))
        (system.data / "copy").rename(system.data_of(0))
        system.start()
        for _ in range(3):
            must(system, "cluster", "resume")
        lines = audit(system, "export").splitlines()
        refuses(report, folder, "a log rewritten with the cluster's key", lines, own_key, "it was rewritten", kept)


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        return report.skip("audit", "Redis has no audit log")
    with SecureNodes({"auth.required": "true"}).start() as system:
        report.check(
            "a cluster that requires logins audits", json.loads(audit(system, "status", "--json"))["policy"]["enabled"]
        )
        key = audit(system, "key").strip()
        token = admin_commands(report, system)
        join_token = json.loads(must(system, "cluster", "token", "--json"))["token"]
        early = audit(system, "checkpoint")
        report.run("logins", logins, report, system, token)
        report.run("rules", rules, report, system)
        report.run("leader kills", leader_kills, report, system)
        secrets = [MARKER, token[-20:], join_token[-20:], "argon2", "digest"]
        report.run("tampering", tampering, report, system, key, early, secrets)
        report.run("another cluster", other_cluster, report, system.data, key)


if __name__ == "__main__":
    main("audit", body)
