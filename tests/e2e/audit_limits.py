"""The audit log at its limits: off by default, retention under load, a system shard without a majority, and gateways."""

import json
from contextlib import closing
from http.client import HTTPConnection

from .harness import audit_format, cluster, proc
from .harness.audit_log import audit, flush, metric, query, verify
from .harness.gateway import GATEWAY, WithGateway
from .harness.nodes import Nodes, order
from .harness.report import main
from .harness.resp import Connection, ReplyError

SETTINGS = {"namespaces.cluster.shards": 1, "when_unavailable": "error", "audit.checkpoint_interval": "500ms"}
MIB = 1 << 20


def status(system):
    """`polder audit status`."""
    return json.loads(audit(system, "status", "--json"))


def long_key(number):
    """A key that fills the log quickly."""
    return f"{number}:".ljust(1000, "k")


def off_by_default(report, system):
    """Nothing is recorded until an admin says so."""
    order(system, 0, "resume")
    report.equal("the log is off by default", (status(system)["policy"]["enabled"], query(system)), (False, []))
    for word in ("enable", "disable", "enable"):
        audit(system, word)
        order(system, 1, "resume")
    actions = [record["action"] for record in query(system, "--category", "admin") if record["action"] != "query-audit"]
    report.equal(
        "turning it on and off is recorded",
        actions,
        ["update-audit-policy", "resume", *["update-audit-policy"] * 2, "resume"],
    )
    change = json.dumps({"order": "audit", "change": {"set": {"enabled": False}}})
    with closing(HTTPConnection(system.nodes[0].host, system.nodes[0].http)) as http:
        http.request("POST", "/cluster/orders", change, {"Content-Type": "application/json"})
        report.equal("the unversioned route does not change the policy", http.getresponse().status, 409)


def retention(report, system):
    """The log stays within its size under audited load, and what is left verifies."""
    key, kept = audit(system, "key").strip(), system.data / "kept.json"
    kept.write_text(audit(system, "checkpoint"))
    report.equal("retention has a minimum", system.admin(0, "audit", "retention", "--max-age", "1s")[0], 2)
    audit(system, "retention", "--max-size", "1MiB")
    audit(system, "rule", "add", "--writes", "--reads")
    version = json.loads(system.get(0, "/cluster/map")[1])["version"]
    with Connection(system.nodes[1].redis) as client:
        for start in range(0, 3000, 500):
            client.pipeline([["SET", long_key(number), "v"] for number in range(start, start + 500)])
    flush(system)
    report.becomes("the log is trimmed to its size", lambda: MIB // 2 < status(system)["bytes"] <= MIB, True)
    report.equal("the cluster map is untouched by it", json.loads(system.get(0, "/cluster/map")[1])["version"], version)
    export = system.data / "rest.jsonl"
    audit(system, "export", "--out", export)
    numbers = [
        int(r["keys"][0].split(":")[0]) for r in audit_format.verify(export.read_text(), key) if r["action"] == "set"
    ]
    report.check(
        "only the oldest records went", 0 < numbers[0] and numbers == list(range(numbers[0], 3000)), numbers[:3]
    )
    report.equal("the rest verifies", verify(export, "--public-key", key)[0], 0)
    code, said = verify(export, "--public-key", key, "--checkpoints", kept)
    report.check("but not against a checkpoint of removed records alone", code == 1 and "earlier exports" in said, said)
    code, said = system.admin(0, "audit", "export", "--after", "1")
    report.check("an export that would leave a hole fails", code == 1 and "retention has removed" in said, said)

    def logged():
        lines = (system.folder(system.wait_leader("system")) / "log.txt").read_text().splitlines()
        entries = [json.loads(line) for line in lines if "audit checkpoint" in line]
        return [json.loads(entry.get("fields", entry)["checkpoint"]) for entry in entries]

    def idle_pair():
        return (pair := logged()[-2:]) and len(pair) == 2 and pair[0]["head_seq"] == pair[1]["head_seq"] > 3000 and pair

    first, second = proc.wait_for("checkpoints of an idle log", idle_pair)
    audit_format.check_signature(second, key)
    report.check("the leader logs signed checkpoints, also when idle", first["time"] < second["time"])
    audit(system, "retention", "--max-size", "1GiB")


def without_majority(report, system, on_failure):
    """One node is left. Its eventual reads and CONFIG SET need no leader, so only the audit log can stop them."""
    system.stop()
    system.settings = {**SETTINGS, "audit.on_failure": on_failure}
    system.start()
    system.admin(0, "namespace", "set", "default", "--consistency", "eventual")
    with Connection(system.nodes[0].redis) as client:
        client.call("CONFIG", "SET", "slowlog-max-len", "128")
        flush(system)
        system.kill_nodes([1, 2])
        client.call("GET", f"first-{on_failure}")
        proc.wait_for("the log to stall", lambda: metric(system, 0, "stalled"))
        replies = client.pipeline([["GET", "k"], ["CONFIG", "SET", "slowlog-max-len", "7"], ["PING"]])
        refused = [isinstance(reply, ReplyError) and "audit log cannot be written" in reply.text for reply in replies]
        length = client.call("CONFIG", "GET", "slowlog-max-len")[1]
        if on_failure == "refuse":
            report.equal(
                "refuse: audited requests fail and do nothing", (refused, length), ([True, True, False], b"128")
            )
            return
        report.equal("continue: audited requests run", (refused, length), ([False] * 3, b"7"))
        while not metric(system, 0, "dropped_total"):
            client.pipeline([["EXISTS", *map(long_key, range(64))]] * 50)
        dropped = metric(system, 0, "dropped_total")
    report.check("the queue is bounded", metric(system, 0, "queued_bytes") < 17 * MIB)
    for index in (1, 2):
        system.start_node(index)
    system.wait_ready()
    flush(system)
    since = ["--since", "10m"]
    report.equal("queued events are written later", len(query(system, "--keys", "first-continue", *since)), 1)
    report.equal(
        "and a gap record counts the rest", [r["count"] for r in query(system, "--action", "gap", *since)], [dropped]
    )
    audit(system, "retention", "--max-size", "1MiB")


def recovery(report, system):
    """Recovery is possible although audited requests are refused, and is recorded afterwards."""
    proc.wait_for("recovery to be possible", lambda: order(system, 0, "recover", "2", "3")[0] == 0)
    code, said = order(system, 0, "recover", "2", "3", "--accept-data-loss")
    report.check("recovery without a majority goes on", code == 0, said)
    flush(system)
    seen = [(r["action"], r["outcome"]) for r in query(system, "--action", "force-leaders,remove-lost-nodes")]
    wanted = {("force-leaders", "started"), ("force-leaders", "success"), ("remove-lost-nodes", "success")}
    report.equal("and is recorded", set(seen), wanted)
    with Connection(system.nodes[0].redis) as client:
        report.equal("audited requests run again", client.call("SET", "k", "v"), "OK")


def gateway(report):
    """A gateway has no replica of the system shard, and audits like any node."""
    with WithGateway({"audit.enabled": "true"}).start() as system:
        audit(system, "rule", "add", "--writes", index=GATEWAY)
        with Connection(system.nodes[GATEWAY].redis) as client:
            client.pipeline([["SET", "k", "v"], ["ACL", "SETUSER", "ann"]])
        flush(system)
        records = query(system, "--action", "join,set,acl", "--outcome", "success", index=GATEWAY)
        # A node applies to several members at once, and each of them may record it.
        seen = {(r["action"], r["port"], *r["keys"]) for r in records}
        wanted = {("acl|setuser", "redis", "ann"), ("join", "peer", str(GATEWAY + 1)), ("set", "redis", "k")}
        report.equal("a gateway's admission and its clients' requests are recorded", seen, wanted)


def body(report):
    """The part's checks."""
    if cluster.against_redis():
        return report.skip("audit-limits", "Redis has no audit log")
    with Nodes(SETTINGS).start() as system:
        off_by_default(report, system)
        retention(report, system)
        without_majority(report, system, "continue")
        without_majority(report, system, "refuse")
        recovery(report, system)
    gateway(report)


if __name__ == "__main__":
    main("audit-limits", body)
