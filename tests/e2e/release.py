"""The current program against what earlier releases left in tests/release: their data, backups and interface."""

from release import fixture, interface, lineage
from release.clients import admin
from release.fixture import ENGINE, LOG, Release
from release.probes import PROBES

from .harness import proc
from .harness.cluster import BINARY
from .harness.report import main
from .harness.resp import Connection
from .harness.transfers import Transfers

# The batch that the current program adds.
NEW = "new"


def compare(report, subject, reads, when):
    """Checks each (what, got, wanted)."""
    reads = list(reads)
    wrong = fixture.differences(reads)
    name = f"{subject.name}: {len(reads)} reads {when}"
    report.check(name, reads and not wrong, f"{len(wrong)} wrong: {wrong[:5]}")


def lineages(system):
    """The lineage of each node's data directory."""
    return [lineage.of_directory(system.data_of(node.index)) for node in system.nodes]


def gains_lineages(report, subject, system, start):
    """The directories have no lineage before `start`, and each has one afterwards. Returns those."""
    before = lineages(system)
    start()
    after = lineages(system)
    report.check(f"{subject.name}: the first start adds a lineage", not any(before) and all(after), (before, after))
    return after


def keeps_lineages(report, subject, system, first):
    """Each directory's lineage descends from its first one."""
    pairs = list(zip(lineages(system), first, strict=True))
    report.check(f"{subject.name}: restarts continue the lineage", all(lineage.continues(*p) for p in pairs), pairs)


def has_archive_lineage(report, subject, system, destination, is_finalized):
    """The archive has not forked, and has a lineage exactly if the cluster version allows that."""
    name = f"{subject.name}: the archive has one history, {'with a' if is_finalized else 'and as yet no'} lineage"
    report.equal(name, lineage.of_archive(system, destination), (is_finalized, ["first"]))


def data_directory(report, directory):
    """Opens a release's data directory, adds to it, restarts in both ways, finalizes the upgrade, and grows it."""
    contents, batches = directory.contents, [ENGINE, LOG, NEW]
    with directory.cluster(BINARY) as system:
        directory.unpack(system)
        if not directory.is_encrypted:
            in_engine = [batch for batch in batches if ENGINE in directory.places_of(batch, system.data_of(0))]
            report.equal(f"{directory.name}: only the first batch is in the engine", in_engine, [ENGINE])
        first_lineages = gains_lineages(report, directory, system, system.start)
        compare(report, directory, contents.read(system, [ENGINE, LOG]), "after opening")
        contents.write(system, batches)
        system.kill_everything()
        system.start()
        compare(report, directory, contents.read(system, batches), "after more writes and kill -9")
        report.equal(f"{directory.name}: stops cleanly", system.stop(), 0)
        if directory.is_encrypted:
            readable = [batch for batch in batches if directory.places_of(batch, system.data_of(0))]
            report.equal(f"{directory.name}: no batch is stored as plaintext", readable, [])
        system.start()
        compare(report, directory, contents.read(system, batches), "after a clean restart")
        if system.map()["level"] < system.status(0)["knows"]:
            admin(system, "cluster", "upgrade", "--finish")
            report.equal(f"{directory.name}: stops cleanly at the new cluster version", system.stop(), 0)
            system.start()
            compare(report, directory, contents.read(system, batches), "at the new cluster version")
        grow(system)
        compare(report, directory, contents.read(system, batches), "on 8 shards")
        keeps_lineages(report, directory, system, first_lineages)
        if directory.backup:
            compare(report, directory, directory.backup.resume(system), "of its archive under a resumed schedule")
            has_archive_lineage(report, directory, system, directory.backup.DESTINATION, is_finalized=True)


def grow(system):
    """Grows the namespace `default` under load, with kill -9 after each of its first splits."""
    resize = ("namespace", "set", "default", "--shards", "8")
    with Transfers(lambda: Connection(system.nodes[0].redis), may_fail=True) as load:
        admin(system, *resize, "--no-wait")
        for count in (2, 4):
            load.wait_for_progress()
            proc.wait_for("a split", lambda count=count: len(system.shards("default")) >= count)
            system.kill_everything()
            system.start()
        admin(system, *resize)


def backup(report, directory):
    """Restores a release's backup into an empty cluster."""
    with directory.cluster(BINARY) as system:
        fixture.unpack(directory.backup_archive, system.data)
        compare(report, directory, directory.contents.restore(system, [ENGINE, LOG]), "of its restored backup")


def sites(report, release):
    """Sites merge what the release left unmerged, and its schedule goes on, before and after the upgrade is finalized."""
    contents = release.sites
    with contents.TwoSites(BINARY) as system:
        fixture.unpack(release.sites_archive, system.data)

        def start():
            compare(report, release, contents.read_apart(system), "of each site by itself")
            system.join_node()
            system.wait_ready()

        first_lineages = gains_lineages(report, release, system, start)
        compare(report, release, contents.read_merged(system), "of the merged sites")
        compare(report, release, contents.read_archive(system, "upgraded"), "of the running schedule")
        has_archive_lineage(report, release, system, contents.DESTINATION, is_finalized=False)
        admin(system, "cluster", "upgrade", "--finish")
        system.kill_everything()
        system.start()
        compare(report, release, contents.read_merged(system), "of the sites at the new cluster version")
        compare(report, release, contents.read_archive(system, "finalized"), "of the schedule at that version")
        has_archive_lineage(report, release, system, contents.DESTINATION, is_finalized=True)
        keeps_lineages(report, release, system, first_lineages)


def pinned_interface(report, releases):
    """The current program offers every line that a release pinned."""
    pins = {release.name: release.pinned() for release in releases}
    candidates = {kind: set(absent) for kind, (_, absent) in PROBES.items()}
    for pinned in pins.values():
        for kind, lines in candidates.items():
            lines |= pinned.get(kind, set())
    offered = interface.observe(BINARY, candidates)
    accepted = [line for kind, (_, absent) in PROBES.items() for line in absent if line in offered[kind]]
    report.equal("the probes reject made-up lines", accepted, [])
    for name, pinned in pins.items():
        report.check(f"{name}: has pinned its interface", pinned and all(pinned.values()))
        for kind, lines in pinned.items():
            missing = sorted(lines - offered[kind])
            report.check(f"{name}: {kind}, {len(lines)} lines", not missing, f"no longer offered: {missing}")


def body(report):
    """The part."""
    releases = Release.all()
    report.check("there is a release", releases)
    for directory in (directory for release in releases for directory in release.directories):
        report.run(directory.name, data_directory, report, directory)
        if directory.backup:
            report.run(f"{directory.name}: backup", backup, report, directory)
    for release in releases:
        if release.sites:
            report.run(f"{release.name}: sites", sites, report, release)
    report.run("interface", pinned_interface, report, releases)


if __name__ == "__main__":
    main("release", body)
