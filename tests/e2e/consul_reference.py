"""The same requests and `consul` commands against Polder and against Consul 1.7.3.

Answers must be equal after `Side.normal`, which removes only what docs/reference/differences.md lists.
"""

import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from .consul_script import SCRIPT, Step
from .harness import proc
from .harness.cluster import ROOT
from .harness.consul import Answer, Client, RealConsul, program
from .harness.nodes import Nodes
from .harness.report import Report, main

# The rows of the documented differences that `Side.normal` relies on.
NORMALIZED = {"Nodes", "Own services", "`serfHealth`", "Indexes", "Agent reads", "Error texts", "Order", "Transactions"}
HEADERS = ("X-Consul-Index", "X-Consul-KnownLeader", "X-Consul-LastContact")
NUMBERED = {"CreateIndex", "ModifyIndex", "Index", "LastContact", "ContentHash"}
OWN_SERVICES = ("consul", "polder")


class Side:
    """One of the two servers, and the names that it has chosen."""

    def __init__(self, client: Client) -> None:
        self.client = client
        client.register("first")
        agent = proc.wait_for("the first instance", lambda: client.get("catalog/service/first"))[0]["Node"]
        client.deregister("first")
        self.names = {"<agent>": agent}

    def send(self, step: Step) -> Answer:
        """Sends a request with this server's names in it."""
        path, body = step.path, step.body
        for placeholder, name in self.names.items():
            path = path.replace(placeholder, name)
            if isinstance(body, dict | list):
                body = json.loads(json.dumps(body).replace(placeholder, name))
        answer = self.client.request(step.method, path, body)
        if step.path == "session/create" and answer.status == 200:
            self.names[f"<session {len(self.names) - 1}>"] = answer.json()["ID"]
        return answer

    def outcome(self, step: Step) -> tuple[int, list[str], Any]:
        """What is compared of an answer."""
        answer = self.send(step)
        headers = [name for name in HEADERS if name in answer.headers] if step.method == "GET" else []
        if answer.headers["Content-Type"] == "application/json":
            body = self.normal(answer.json(), step.path)
        else:
            body = answer.body if step.text or answer.status in (200, 429, 503) else None
        is_read = answer.status in (200, 404) and not step.path.startswith("agent/")
        return answer.status, headers if is_read else [], body

    def normal(self, value: Any, path: str, field: str = "") -> Any:
        """A JSON value without the documented differences."""
        if isinstance(value, list):
            items = [self.normal(item, path, field) for item in value if not self.is_own(item)]
            is_ordered = path.startswith(("kv/", "txn")) or field in ("Tags", "ServiceTags")
            return items if is_ordered else sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
        if isinstance(value, dict):
            skipped = {*OWN_SERVICES, *self.unequal_fields(value, path)}
            return {
                name: "a number" if name in NUMBERED else self.normal(item, path, name)
                for name, item in value.items()
                if name not in skipped
            }
        placeholders = {name: placeholder for placeholder, name in self.names.items()}
        is_name = field in ("Node", "ID", "Session") and isinstance(value, str)
        return placeholders.get(value, value) if is_name else value

    def unequal_fields(self, record: dict[str, Any], path: str) -> set[str]:
        """The fields that Consul's agent fills in for its own node, or formats in its own way."""
        if record.get("Node") == self.names["<agent>"] and "Datacenter" in record:
            return {"ID", "TaggedAddresses", "Meta", "NodeMeta"}
        if path.startswith("agent/health") and "CheckID" in record:
            return {"Type", "Definition", "ServiceTags"}
        if "Results" in record:
            return {"Index", "LastContact", "KnownLeader", "ConsistencyLevel"}
        return {"What"}

    @staticmethod
    def is_own(item: Any) -> bool:
        """Whether an entry describes the server itself."""
        if isinstance(item, dict):
            names = (item.get("Service"), item.get("ServiceName"))
            return item.get("CheckID") == "serfHealth" or any(name in OWN_SERVICES for name in names)
        return item == "serfHealth"

    def command(self, line: str) -> list[str]:
        """A command line of the `consul` program for this server."""
        words = line.split()
        at = 2 if words[0] in ("kv", "services", "catalog") else 3 if words[0] == "operator" else 1
        return [program(), *words[:at], f"-http-addr=127.0.0.1:{self.client.port}", *words[at:]]

    def cli(self, line: str, *more: str, given: str = "") -> tuple[int, str]:
        """The exit code and output of a `consul` command, without indexes and Polder's own service."""
        done = subprocess.run(
            [*self.command(line), *more],
            input=given,
            capture_output=True,
            text=True,
            check=False,
            timeout=proc.DEADLINE_SECONDS,
        )
        return done.returncode, re.sub(
            r"(?m)^(polder(?!-).*|.*(Create|Modify)Index.*)\n", "", done.stdout + done.stderr
        )


def first_difference(ours: Any, theirs: Any, at: str = "") -> str:
    """Where two values differ, for a failure's reader."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        pairs = [(name, ours.get(name, "absent"), theirs.get(name, "absent")) for name in ours | theirs]
    elif isinstance(ours, list | tuple) and type(ours) is type(theirs) and len(ours) == len(theirs):
        pairs = list(zip(range(len(ours)), ours, theirs, strict=True))
    else:
        return f"{at}: Polder {ours!r:.400}, Consul {theirs!r:.400}"
    return next((first_difference(one, other, f"{at}/{name}") for name, one, other in pairs if one != other), "")


def requests(report: Report, polder: Side, consul: Side) -> None:
    """Every step of the script."""
    for step in SCRIPT:
        name = f"{step.method} {step.path}" + (f" {step.body!r:.50}" if step.body else "")
        ours, theirs = polder.outcome(step), consul.outcome(step)
        if step.difference:
            wanted = (step.difference.polder, step.difference.consul)
            report.equal(f"{name} differs as documented", (ours[0], theirs[0]), wanted)
        else:
            report.check(name, ours == theirs, first_difference(ours, theirs))
        if step.method == "PUT" and step.path.startswith("agent/"):
            proc.wait_for("Consul's agent to update its catalog", lambda: is_synced(consul.client))


def is_synced(client: Client) -> bool:
    """Consul's agent acknowledges a change before its catalog has it."""

    def states(checks: list[dict[str, Any]]) -> set[tuple[str, ...]]:
        return {(c["CheckID"], c["Status"], c["Output"]) for c in checks if c["CheckID"] != "serfHealth"}

    node = client.get("agent/self")["Config"]["NodeName"]
    services = client.get(f"catalog/node/{node}")["Services"].keys() - {"consul"}
    local = states(list(client.get("agent/checks").values()))
    return services == client.get("agent/services").keys() and local == states(client.get(f"health/node/{node}"))


def documented(report: Report) -> None:
    """Every difference that this part accepts has a row in the manual."""
    page = (ROOT / "docs/reference/differences.md").read_text(encoding="utf-8")
    rows = set(re.findall(r"(?m)^\| ([^|]+?) \|", page.split("\n## Consul\n")[1].split("\n## ")[0]))
    accepted = NORMALIZED | {step.difference.topic for step in SCRIPT if step.difference}
    report.equal("docs/reference/differences.md states every difference", accepted - rows, set())


def commands(report: Report, polder: Side, consul: Side) -> None:
    """Commands that print the same for both, with the exit code that each must have."""
    exported = '[{"key": "cli/imported", "flags": 1, "value": "eA=="}]'
    for code, line in [
        (0, "kv put -flags=7 cli/a one"),
        (0, "kv import -"),
        (0, "kv get cli/a"),
        (0, "kv get -detailed cli/a"),
        (0, "kv get -recurse cli/"),
        (0, "kv get -keys cli/"),
        (0, "kv export cli/"),
        (1, "kv put -cas -modify-index=1 cli/a two"),
        (0, "kv delete -recurse cli/"),
        (1, "kv get cli/a"),
        (0, "services register -name=cli -id=cli-1 -port=1 -tag=x -meta=a=b"),
        (0, "catalog services -tags"),
        (0, "catalog datacenters"),
        (0, "maint -enable -service=cli-1 -reason=repairs"),
        (0, "maint"),
        (0, "maint -disable -service=cli-1"),
        (0, "services deregister -id=cli-1"),
        (0, "catalog services"),
        (0, "lock cli/lock echo locked"),
        (0, "lock -n=2 cli/semaphore echo admitted"),
    ]:
        ours, theirs = polder.cli(line, given=exported), consul.cli(line, given=exported)
        report.check(f"consul {line}", ours == theirs and ours[0] == code, first_difference(ours, theirs) or ours[1])
        proc.wait_for("Consul's agent to update its catalog", lambda: is_synced(consul.client))


def cluster_commands(report: Report, polder: Side) -> None:
    """Commands that describe the servers."""
    report.equal("consul members", polder.cli("members")[1].count("alive"), 3)
    peers = polder.cli("operator raft list-peers")[1]
    report.equal("consul operator raft list-peers", (peers.count("leader"), peers.count("follower")), (1, 2))
    code, nodes = polder.cli("catalog nodes")
    report.check("consul catalog nodes", code == 0 and polder.names["<agent>"] in nodes, nodes)


def watches(report: Report, polder: Side, folder: Path) -> None:
    """`consul watch` runs its handler after a change."""
    changes = {
        "-type=key -key=watched/a": lambda: polder.client.put("kv/watched/a", b"x"),
        "-type=keyprefix -prefix=watched/": lambda: polder.client.put("kv/watched/b", b"x"),
        "-type=service -service=watched": lambda: polder.client.register("watched"),
        "-type=services": lambda: polder.client.register("another"),
        "-type=checks": lambda: polder.client.register("checked", Check={"TTL": "1h"}),
        "-type=nodes": lambda: polder.client.put("catalog/register", {"Node": "new", "Address": "192.0.2.9"}),
    }
    for number, (options, change) in enumerate(changes.items()):
        log = folder / f"watch{number}"
        log.touch()
        watch = subprocess.Popen([*polder.command(f"watch {options}"), f"cat >> {log}"])
        try:
            proc.wait_for("the handler's first run", log.read_text)
            change()
            report.becomes(f"consul watch {options}", lambda log=log: len(set(log.read_text().splitlines())), 2)
        finally:
            watch.kill()
            watch.wait()


def locks(report: Report, sides: list[Side], folder: Path) -> None:
    """`consul lock` through different nodes runs one command at a time."""
    log = folder / "lock"
    script = f"echo in >> {log}; sleep 0.3; echo out >> {log}"
    holders = [subprocess.Popen([*side.command("lock contended"), script]) for side in sides]
    try:
        codes = [holder.wait(proc.DEADLINE_SECONDS) for holder in holders]
    finally:
        for holder in holders:
            holder.kill()
    report.equal("consul lock excludes", (codes, log.read_text().split()), ([0] * 3, ["in", "out"] * 3))


def body(report: Report) -> None:
    """All cases."""
    with Nodes({}, discovery=True).start() as system, RealConsul() as real, tempfile.TemporaryDirectory() as folder:
        sides, consul = [Side(Client(node.consul)) for node in system.nodes], Side(real.client())
        proc.wait_for("Polder's own services", lambda: len(sides[1].client.get("catalog/service/consul")) == 3)
        report.run("requests", requests, report, sides[1], consul)
        report.run("commands", commands, report, sides[1], consul)
        report.run("cluster commands", cluster_commands, report, sides[1])
        report.run("watches", watches, report, sides[1], Path(folder))
        report.run("locks", locks, report, sides, Path(folder))
    documented(report)


if __name__ == "__main__":
    main("consul-reference", body)
