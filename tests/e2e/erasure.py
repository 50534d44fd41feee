"""A subject is erased while a node is down and leaders are killed: it is then in no file and no restore, and another is whole."""

import copy
import json
import os
import subprocess

from .harness import proc, subjects
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.report import main
from .harness.restores import polder, succeeds
from .harness.subjects import check_restore, dumps, files_with, marker, refused, restorable, without, write

# A small memory table, so that the markers reach table files.
SETTINGS = subjects.SETTINGS | {"audit.enabled": "true", "limits.memory.active_table": "1MiB"}
ERASED, KEPT = "annika-vermeer", "bram-oosterhuis"
# The name is part of the marker and of every key, so a search for it finds all three.
NAME = [ERASED.encode()]
AWAY = 2
TABLES_AND_LOG = {"engine", "log-0"}
# Restores to times between those whose contents are known: amid the writes, and amid the erasure.
TIMES_BETWEEN = 4
# Each new leader may keep the stored replies of a killed node for 20 seconds.
JOB_SECONDS = 120


def places(system, index, subject):
    """The folders of a node's data directory that hold a subject's marker."""
    return {path.parts[0] for path in files_with([marker(subject).encode()], system.data_of(index))}


def await_erasure(system, what, condition):
    """The first erasure, once it meets a condition."""

    def met():
        code, output = polder(system.nodes[0], "privacy", "erasures")
        return code == 0 and condition(output["erasures"][0]) and output["erasures"][0]

    return proc.wait_for(what, met, JOB_SECONDS, every=0.2)


def await_leader(system):
    """The running node that leads the system shard, and so the job."""
    return proc.wait_for("a leader", lambda: {system.leader("system")} & system.processes.keys()).pop()


def restart_leader(system):
    leader = await_leader(system)
    system.kill_node(leader)
    system.start_node(leader)


def prepare(report, system, stores):
    """Writes both subjects before and after a full backup. Returns their sessions, and restore points with their contents."""
    node = system.nodes[0]
    subjects.add_rules(node)
    sessions = [write(system, subject, "old") for subject in (ERASED, KEPT)]
    connect(node).set("filler", os.urandom(2 << 20))
    job = succeeds(node, "backup", "schedule", "--to", *stores, "--no-compression", "--no-encryption")
    points = [("the full backup", job["restorable_from_ms"], dumps(node), 1)]
    sessions += [write(system, subject, "new") for subject in (ERASED, KEPT)]
    points.append(("the archived log", restorable(system), dumps(node), 2))
    for index in range(system.count):
        what = f"before the erasure, the search finds the marker in the tables and the log of node {index + 1}"
        report.becomes(what, lambda index=index: places(system, index, ERASED), TABLES_AND_LOG)
    return sessions, points


def legal_hold(report, node):
    succeeds(node, "privacy", "hold", "add", KEPT, "--reason", "case 7")
    refused(report, "a hold refuses a whole request, and says why", node, "case 7", "privacy", "erase", ERASED, KEPT)
    report.equal("and no erasure begins", succeeds(node, "privacy", "erasures")["erasures"], [])
    report.check("the export has the marker", marker(ERASED) in str(succeeds(node, "privacy", "export", ERASED)))


def erase_through_failures(report, system):
    """Returns the certificate."""
    node, reason = system.nodes[0], f"node {AWAY + 1}, which is unreachable"
    system.kill_node(AWAY)
    await_leader(system)
    succeeds(node, "privacy", "erase", ERASED, "--no-wait")
    restart_leader(system)
    waiting = await_erasure(system, "the job to name the node", lambda e: reason in e["waiting_for"])
    report.equal("the job outlives its leader, and waits for the node that is down", waiting["stage"], "purging")
    refused(report, "there is no certificate yet", node, "no certificate", "privacy", "erasures", "--certificate", 1)
    report.equal("because that node still has the marker", places(system, AWAY, ERASED), TABLES_AND_LOG)
    system.start_node(AWAY)
    await_erasure(system, "the purge to begin", lambda e: reason not in e["waiting_for"])
    restart_leader(system)
    certificate = await_erasure(system, "the certificate", lambda e: e["certificate"])["certificate"]
    report.equal("the certificate lists all nodes", certificate["statement"]["nodes"], [1, 2, 3])
    for index in range(system.count):
        report.equal(f"no file of node {index + 1} has the marker or name", files_with(NAME, system.folder(index)), [])
        report.check("but the search finds the other subject", places(system, index, KEPT))
    system.wait_ready()
    return certificate


def restores(report, stores, sessions, points):
    with Nodes(subjects.SETTINGS, nodes=1).start() as target:
        for what, at, dump, rounds in points:
            name = f"a restore to {what} has everything but the subject"
            check_restore(report, name, target, without(ERASED, dump), "--from", *stores, "--at", at)
            notes = subjects.session_notes(target, sessions[: 2 * rounds])
            report.equal("and only the other's sessions", notes, [None, marker(KEPT)] * rounds)
            report.equal("and puts the marker into no file", files_with(NAME, target.folder(0)), [])
        # A restore passes through the target's log, where the search would find the marker.
        first, last, found = points[0][1], points[-1][1], []
        for step in range(1, TIMES_BETWEEN + 1):
            at = first + (last - first) // 2**step
            code, output = polder(target.nodes[0], "restore", "--replace", "--from", *stores, "--at", at)
            # While two nodes were down, no restore point was taken.
            found += files_with(NAME, target.folder(0)) if code == 0 or "into a gap" in str(output) else [output]
        report.equal("nor does a restore to a time in between", found, [])
        report.check("where the search finds the other subject", places(target, 0, KEPT))


def verify(certificate, key, path):
    path.write_text(json.dumps(certificate), encoding="utf-8")
    command = [BINARY, "privacy", "verify", path, "--public-key", key]
    return subprocess.run(command, capture_output=True, check=False, timeout=ADMIN_SECONDS).returncode


def alterations(certificate):
    """The certificate with each field changed in turn, to another valid value."""
    for field, value in certificate["statement"].items():
        altered = copy.deepcopy(certificate)
        if isinstance(value, str):
            altered["statement"][field] = other_first_digit(value)
        else:
            altered["statement"][field] = value[:-1] if isinstance(value, list) else value + 1
        yield field, altered
    yield "signature", certificate | {"signature": other_first_digit(certificate["signature"])}


def other_first_digit(text):
    return ("4" if text[0] == "3" else "3") + text[1:]


def erase_again(report, system, first):
    node = system.nodes[0]
    second = succeeds(node, "privacy", "erase", ERASED)["erasures"][0]["certificate"]["statement"]
    found = [second[field] for field in ("erasure", "pseudonym", "deleted")]
    report.equal("a second erasure is certified, and deletes nothing", found, [2, first["pseudonym"], 0])
    listed = succeeds(node, "privacy", "erasures", "--subject", ERASED)["erasures"]
    report.equal("the name finds both", [erasure["id"] for erasure in listed], [1, 2])
    audit = system.admin(0, "audit", "query", "--format", "csv")[1]
    report.check("audit records have the pseudonym, not the name", first["pseudonym"] in audit and ERASED not in audit)


def body(report):
    """The part."""
    with Nodes(SETTINGS).start() as system:
        node, folder = system.nodes[0], system.folder(0).parent
        stores = (folder / "stores/backups", "--subject-keys", folder / "stores/keys")
        sessions, points = prepare(report, system, stores)
        key, before = system.admin(0, "audit", "key")[1].strip(), points[-1][2]
        legal_hold(report, node)
        certificate = erase_through_failures(report, system)
        report.check("it covers the backup", "job-000001-001" in str(certificate["statement"]["covered"]), certificate)
        erase_again(report, system, certificate["statement"])
        subjects.check_contents(report, "the other subject is whole", system.nodes[AWAY], without(ERASED, before))
        report.equal("with its sessions", subjects.session_notes(system, sessions), [None, marker(KEPT)] * 2)
        points.append(("the time after the erasure", restorable(system), before, 2))
        system.stop()
        report.equal("no file of the stopped nodes, backups and keys has the name", files_with(NAME, folder), [])
        restores(report, stores, sessions, points)

        path = folder / "certificate.json"
        report.equal("the certificate verifies without a cluster", verify(certificate, key, path), 0)
        for field, altered in alterations(certificate):
            report.equal(f"with `{field}` altered, it fails", verify(altered, key, path), 1)


if __name__ == "__main__":
    main("erasure", body)
