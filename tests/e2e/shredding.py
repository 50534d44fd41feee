"""Backups that an erasure cannot shred, or only in part: what restores and certificates make of them. Regions bind destinations."""

import shutil

from .harness import contents, subjects
from .harness.contents import Etcd, connect
from .harness.nodes import Nodes
from .harness.report import main
from .harness.restores import succeeds
from .harness.subjects import check_restore, dumps, files_with, marker, refused, restorable, traces, without, write

SETTINGS = subjects.SETTINGS | {"region": "eu"}
# One name is a prefix of the other.
ERASED, KEPT = "person-1", "person-12"
LEFT_OUT, BROUGHT_BACK = "erased subjects was left out", "brings them back"


def erase(node, subject):
    """The statement of an erasure's certificate."""
    return succeeds(node, "privacy", "erase", subject)["erasures"][0]["certificate"]["statement"]


def verdicts(statement, timeline):
    """What a certificate says about a timeline."""
    return [(field, line) for field in ("covered", "not_covered") for line in statement[field] if timeline in line]


def check_files(report, system):
    found = [files_with(traces(subject), system.data_of(0)) for subject in (ERASED, KEPT)]
    report.check("only the other subject is in that cluster's files", not found[0] and found[1], found)


def without_keys(report, source, other, folder):
    node, backups = source.nodes[0], folder / "plain"
    sessions = [write(source, subject, "old") for subject in (ERASED, KEPT)]
    # More subjects than one request to the cluster can name.
    connect(node).mset({f"user:{n}:name": n for n in range(2000)})
    succeeds(node, "backup", "create", "--to", backups)
    subjects.add_rules(node)
    succeeds(node, "privacy", "retention", "set", "default", "log:*", "30d")
    succeeds(node, "namespace", "set", "default", "--storage", "1GiB")
    statement = erase(node, ERASED)
    report.equal("an unsealed backup is not covered", [v[0] for v in verdicts(statement, "job-")], ["not_covered"])

    for name in ("default", "rescued"):
        restored = succeeds(node, "restore", "--from", backups, "--replace", "--namespace", "default", "--as", name)
        client = connect(node, name)
        found = [len(client.keys(pattern)) for pattern in (f"*:{ERASED}:*", f"*:{KEPT}:*", "user:*:name")]
        report.equal(f"yet its own cluster restores it as {name} without the subject", found, [0, 14, 2000])
        report.check("and says so", LEFT_OUT in str(restored["notes"]), restored)
        client.set("log:1", "line")
    report.becomes("the retention rule applies in place", lambda: connect(node).ttl("log:1") > 0, True)
    report.equal("and not to the copy", connect(node, "rescued").ttl("log:1"), -1)
    report.check("the rule has come along", "rescued" in str(succeeds(node, "privacy", "export", KEPT)))
    report.check("the quota has stayed", str(1 << 30) in str(succeeds(node, "quota", "list")))
    succeeds(node, "restore", "--from", backups, "--replace")
    report.equal("only the other's session is back", subjects.session_notes(source, sessions), [None, marker(KEPT)])
    check_files(report, source)

    notes = succeeds(other.nodes[0], "restore", "--from", backups, "--dry-run")["notes"]
    report.check("a restore into another cluster warns", BROUGHT_BACK in str(notes), notes)


def with_keys(report, source, target, folder):
    node, backups, keys = source.nodes[0], folder / "backups", folder / "keys"
    sealed = ("--from", backups, "--subject-keys", keys)
    contents.fill(connect(node), "nobody:")
    Etcd(node).fill("/nobody/")
    sessions = [write(source, subject, "old") for subject in (ERASED, KEPT)]
    early_ms = succeeds(node, "backup", "create", "--to", backups, "--no-compression")["restorable_until_ms"]
    early = dumps(node)
    schedule = ("backup", "schedule", "--to", backups, "--no-compression", "--subject-keys")
    refused(report, "the keys cannot lie among the backups", node, "apart", *schedule, backups / "keys")
    succeeds(node, *schedule, keys)
    subjects.add_rules(node)
    for subject in (ERASED, KEPT):
        write(source, subject, "new")
    before, before_ms = dumps(node), restorable(source)
    succeeds(node, "backup", "create", "--to", backups, "--no-compression")
    shutil.copytree(keys, folder / "outdated")

    statement = erase(node, ERASED)
    for timeline, field, phrase in (
        ("job-000001-001", "not_covered", "not sealed"),
        ("job-000002-001", "not_covered", "before a privacy rule"),
        ("job-000003-001", "covered", "key is destroyed"),
    ):
        said = [(where, phrase in line) for where, line in verdicts(statement, timeline)]
        report.equal(f"the certificate has {timeline} as {field}: {phrase}", said, [(field, True)])
        report.equal("and a search agrees", not files_with(traces(ERASED), backups / timeline), field == "covered")
    report.equal("the erasure has left one version of each bucket", len(list((keys / "keys").iterdir())), 32)
    write(source, ERASED, "returned")
    after = dumps(node)

    for what, dump, at in (("an unsealed backup", early, early_ms), ("one older than the rule", before, before_ms)):
        notes = check_restore(report, f"{what} restores without it", target, without(ERASED, dump), *sealed, "--at", at)
        report.check("and says so", LEFT_OUT in notes and BROUGHT_BACK not in notes, notes)
        report.equal("only the other's session is back", subjects.session_notes(target, sessions), [None, marker(KEPT)])
    check_files(report, target)
    check_restore(
        report, "a subject who returns is backed up again", target, after, *sealed, "--at", restorable(source)
    )
    erase(target.nodes[0], ERASED)
    subjects.check_contents(report, "rules and tags serve the new cluster", target.nodes[0], without(ERASED, after))
    check_files(report, target)
    wrong_keys(report, target.nodes[0], folder, early_ms)


def wrong_keys(report, node, folder, unsealed_ms):
    backups, keys = folder / "backups", folder / "keys"
    restore = ("restore", "--replace", "--from", backups)
    for what, hint, words in (
        ("a restore needs the subject keys", "--subject-keys", ()),
        ("also of the unsealed backup", "--subject-keys", ("--at", unsealed_ms)),
        ("a folder without keys is refused", "no subject keys", ("--subject-keys", backups)),
        ("and so is an outdated copy", "outdated copy", ("--subject-keys", folder / "outdated", "--at", unsealed_ms)),
    ):
        refused(report, what, node, hint, *restore, *words)
    bucket = min((keys / "keys").iterdir())
    bucket.write_bytes(bucket.read_bytes()[:-1])
    refused(report, "damaged keys are named", node, bucket.name, *restore, "--subject-keys", keys)
    report.check("verify needs no subject keys", succeeds(node, "backup", "verify", "--from", backups)["ok"])


def residency(report, system, folder):
    node, schedule = system.nodes[0], ("backup", "schedule", "--detach", "--to", folder / "regional")
    bind = ("namespace", "set", "default", "--region", "eu")
    succeeds(node, *schedule)
    refused(report, "a running schedule blocks a constraint that it would break", node, "backup job", *bind)
    succeeds(node, *schedule, "--region", "eu")
    succeeds(node, *bind)
    elsewhere = ("backup", "schedule", "--no-wait", "--to", folder / "elsewhere")
    for what, words in (("an undeclared region", elsewhere), ("another region", (*schedule, "--region", "us"))):
        refused(report, f"a bound namespace does not go to {what}", node, "must stay in eu", *words)
    others = succeeds(node, *schedule, "--region", "us", "--namespace", "coordination")
    report.equal("other namespaces go anywhere", others["region"], "us")


def body(report):
    """The part."""
    with Nodes(SETTINGS, nodes=1).start() as target:
        folder = target.folder(0).parent / "stores"
        for case in (without_keys, with_keys):
            with Nodes(SETTINGS, nodes=1).start() as source:
                report.run(case.__name__, case, report, source, target, folder)
        report.run("residency", residency, report, target, folder)


if __name__ == "__main__":
    main("shredding", body)
