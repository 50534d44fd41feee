"""Events, the log level, the log's rate limit, and the debug bundle."""

import json
import re
import subprocess
import tarfile

from .harness import proc
from .harness.alerting import Receiver, events, polder
from .harness.cluster import ROOT
from .harness.encrypted import EncryptedNodes, contents
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, ask

SETTINGS = {"namespaces.cluster.shards": 2, "alerts.interval": "200ms"}
DEBUG_LINE = "connection closed"
MARKER = "marker7f3a"


def fields(system, index, kind, node=None):
    """The fields of the events of one kind."""
    return [event["fields"] for event in events(system, index, "--kind", kind) if node in (None, event["node"])]


def documented(report):
    folders = ("host", "ports/*", "features/*/service", "server")
    source = "".join(path.read_text() for folder in folders for path in ROOT.glob(f"crates/{folder}/src/**/*.rs"))
    logged = set(re.findall(r'\bevent = "([a-z-]+)",\s', source)) - {"name"}
    listed = set(re.findall(r"`([a-z-]+)`", (ROOT / "docs/operate/troubleshooting.md").read_text()))
    report.check(
        "docs/operate/troubleshooting.md lists every event",
        len(logged) > 30 and logged <= listed,
        sorted(logged - listed),
    )


def story(report, system):
    starts = [(event["node"], event["fields"]["data_dir"]) for event in events(system, 0, "--kind", "starting")]
    report.equal("every node tells of its start", sorted(starts), [(i + 1, str(system.data_of(i))) for i in range(3)])
    command = [
        *system.command,
        "events",
        "--follow",
        "--json",
        "--limit",
        "1",
        "--http",
        f"127.0.0.1:{system.nodes[0].http}",
    ]
    output = system.data / "follow.jsonl"
    with open(output, "w") as out, subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL) as follower:
        try:
            followed = lambda: [json.loads(line) for line in output.read_text().split("\n")[:-1]]
            proc.wait_for("the backlog", followed)
            polder(system, 1, "cluster", "pause")
            report.becomes(
                "--follow prints a new event", lambda: [e["kind"] for e in followed()].count("admin-command"), 1
            )
        finally:
            follower.kill()
    report.equal(
        "an admin command",
        [(f["action"], f["outcome"]) for f in fields(system, 0, "admin-command")],
        [("pause", "success")],
    )

    system.settle()
    victim = system.wait_leader()
    other, name = (victim + 1) % 3, f"n{victim + 1}"
    proc.wait_for(
        "the events to be saved", lambda: b'"started"' in contents(system.data_of(victim)).get("events.bin", b"")
    )
    system.kill_node(victim)
    elected = lambda: [
        f["reason"] for f in fields(system, other, "leader-elected") if (f["shard"], f.get("previous")) == ("s1", name)
    ][-1:]
    report.becomes("an election names its reason", elected, ["connection-lost"])
    report.becomes(
        "a node is suspected", lambda: name in [f["peer"] for f in fields(system, other, "node-suspected")], True
    )
    report.equal("a node that does not answer is named", polder(system, other, "events")["missing"], [victim + 1])
    report.equal(
        "--severity filters",
        {e["severity"] for e in events(system, other, "--severity", "warning")} - {"error"},
        {"warning"},
    )
    system.start_node(victim)
    system.wait_ready()
    report.becomes("and is back", lambda: name in [f["peer"] for f in fields(system, other, "node-back")], True)
    report.equal("events survive a kill", len(fields(system, other, "started", victim + 1)), 2)
    report.check(
        "the restart tells what it recovered", fields(system, other, "recovered", victim + 1)[-1]["replicas"] == 5
    )
    system.stop_node(other)
    (system.data_of(other) / "events.bin").write_bytes(b"\0\0\0\0 damaged events")
    system.start_node(other)
    system.wait_ready()
    report.equal("a damaged file is discarded", len(fields(system, victim, "started", other + 1)), 1)
    report.equal("--until filters", events(system, 0, "--until", "1h ago"), [])


def log_level(report, system):
    levels = lambda *words: [node["level"] for node in polder(system, 0, "log-level", *words)["nodes"]]
    report.equal(
        "one node changes its level", levels("debug", "--node", "2") + levels(), ["debug", "info", "debug", "info"]
    )
    for index in (0, 1):
        ask(system.nodes[index].redis, "PING")
    report.becomes("and logs debug lines", lambda: [DEBUG_LINE in system.log(index) for index in (0, 1)], [False, True])
    report.equal("all nodes change theirs", levels("error"), ["error"] * 3)
    mark = system.mark(0)
    polder(system, 0, "cluster", "resume")
    report.equal("events are kept at any level", fields(system, 0, "admin-command")[-1]["action"], "resume")
    report.check("but not printed", "admin-command" not in system.log(0)[mark:])
    polder(system, 0, "log-level", "info")
    polder(system, 0, "log-level", "trace", "--for", "1s")
    report.becomes("a temporary level ends", levels, ["info"] * 3)


def flood(report):
    with EncryptedNodes({"namespaces.cluster.shards": 200}, nodes=1) as system:
        system.configure(0, system.new_key("master")[0])
        system.start()
        suppressed = lambda: sum(
            f["suppressed"] for f in fields(system, 0, "lines-suppressed") if f["of"] == "leader-elected"
        )
        logged = lambda: system.log(0).count('"event":"leader-elected"')
        report.becomes("each of 203 elections is logged or counted", lambda: logged() + suppressed(), 203)
        report.check("and most are only counted", logged() < suppressed(), logged())
        system.stop_node(0)
        saved = (system.data_of(0) / "events.bin").read_bytes()
        system.start()
        report.equal(
            "an encrypted node's events are encrypted, and kept",
            (b"leader-elected" in saved, len(fields(system, 0, "started"))),
            (False, 2),
        )


def plant_markers(system):
    """Puts the marker into every kind of data and secret. Returns the secrets that the cluster chose."""
    with Connection(system.nodes[0].redis) as redis:
        redis.call("CONFIG", "SET", "slowlog-log-slower-than", "0")
        redis.call("SET", f"{MARKER}-key", f"{MARKER}-value")
        redis.call("XGROUP", "CREATE", f"{MARKER}-stream", f"{MARKER}-group", "$", "MKSTREAM")
        redis.call("XADD", f"{MARKER}-stream", "*", "field", MARKER)
        redis.call("ACL", "SETUSER", "ann", "on", f">{MARKER}-password", f"~{MARKER}*")
        redis.pipeline(
            [["AUTH", f"{MARKER}-as-name", f"{MARKER}-wrong"], [f"{MARKER}-command"], ["INCR", f"{MARKER}-key"]]
        )
    polder(system, 0, "audit", "rule", "add", "--writes", "--keys", f"{MARKER}*")
    system.admin(0, "alerts", "test")
    join = polder(system, 0, "cluster", "token")["token"]
    # A node adopts a new map shortly after the command that changed it has returned.
    admission = proc.wait_for("the token", lambda: json.loads(system.get(0, "/cluster/map")[1]).get("admission"))
    digest = admission["tokens"]["4"]["digest"]
    return [join, digest, polder(system, 0, "user", "token", "create", "ann")["token"]]


def collect(system, index, name):
    """The files of a new bundle by their path within it, and its manifest."""
    polder(system, index, "debug", "bundle", "--out", str(system.data / name))
    with tarfile.open(system.data / name) as archive:
        files = {member.name.split("/", 1)[1]: archive.extractfile(member).read().decode() for member in archive}
    return files, json.loads(files["manifest.json"])


def bundle(report, system):
    secrets = [MARKER, *plant_markers(system)]
    leaks = lambda files: [(name, secret) for name, text in files.items() for secret in secrets if secret in text]
    proc.wait_for(
        "the metrics to name the stream", lambda: any(MARKER.encode() in system.get(i, "/metrics")[1] for i in range(3))
    )
    files, manifest = collect(system, 0, "whole.tar.gz")
    report.equal("a bundle of a healthy cluster lacks nothing", manifest["missing"], {})
    for name, part in {
        "nodes/n3/configuration.toml": "alerts.webhook.url is set and not shown",
        "nodes/n3/metrics.txt": "polder_ready 1",
        "nodes/n1/log.jsonl": "login refused",
        "nodes/n2/process.json": "version",
        "nodes/n2/doctor.json": "findings",
        "nodes/n2/alerts.json": "disk-filling",
        "cluster/events.json": "leader-elected",
        "cluster/history-hour.json": "requests_per_second",
        "cluster/slow-requests.json": "threshold_seconds",
    }.items():
        report.check(f"it has {name}", part in files.get(name, ""), files.get(name, "")[:200])
    report.equal("it has no key, value or secret", leaks(files), [])
    report.check(
        "nor do the logs have the webhook's URL or token", not any(f"{MARKER}-hook" in system.log(i) for i in range(3))
    )
    code, said = system.admin(0, "debug", "bundle", "--out", str(system.data / "whole.tar.gz"))
    report.check("an existing file is not replaced", code == 2 and "exists" in said, said)

    system.kill_nodes([1, 2])
    files, manifest = collect(system, 0, "minority.tar.gz")
    report.equal(
        "without a majority it lists the dead nodes", sorted(manifest["missing"]), ["nodes/n2/*", "nodes/n3/*"]
    )
    report.equal(
        "and has the survivor's events, without secrets",
        (json.loads(files["cluster/events.json"])["missing"], leaks(files)),
        ([2, 3], []),
    )


def body(report):
    """The part."""
    documented(report)
    with Receiver() as hook, Nodes(dict(SETTINGS)) as system:
        hook.status = 500
        (system.data / "token").write_text(f"{MARKER}-hook-token")
        system.settings["alerts.webhook.url"] = hook.url.replace("//", f"//ann:{MARKER}-hook@") + f"/{MARKER}-hook"
        system.settings["alerts.webhook.token_file"] = system.data / "token"
        system.start()
        report.run("the story", story, report, system)
        report.run("the log level", log_level, report, system)
        report.run("the bundle", bundle, report, system)
    report.run("a flood of elections", flood, report)


if __name__ == "__main__":
    main("events", body)
