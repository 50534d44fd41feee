"""The engine of a release's data directory is migrated to the table format: with kill -9, with encryption, and on a full disk.

With `E2E_OLD_BIN`, that program adds the bulk of the data. The argument `full-disk` runs the case that needs root.
"""

import os
import random
import shutil
import subprocess
import sys
import time

from release import fixture
from release.clients import admin
from release.fixture import ENGINE, LOG, Release

from .harness import proc
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.report import main
from .harness.resp import Connection
from .harness.small_disks import SmallDisks, free_bytes, occupy

FIXTURE = Release("c818b2e").data
MIB = 1 << 20
# Enough for several tables, so that a kill can fall between them.
BULK_KEYS, BULK_BYTES = 400, 100_000
# Too long for an engine's key.
LONG_KEY = b"k" * 70_000


def bulk():
    rng = random.Random(1)
    return ((f"bulk:{number}", rng.randbytes(BULK_BYTES)) for number in range(BULK_KEYS))


def engine_format(system):
    names = {path.name for path in (system.data_of(0) / "engine").iterdir()}
    return [name for name, file in (("fjall", "keyspaces"), ("tables", "MANIFEST")) if file in names]


def engine_folders(system):
    return sorted(path.name for path in system.data_of(0).glob("engine*"))


def engine_id(system):
    return system.map()["nodes"]["1"]["engine"]


def prepare(report, system):
    """Leaves a stopped node whose upgrade is finalized and whose engine is fjall's. Returns the engine's id."""
    FIXTURE.unpack(system)
    system.command = [os.path.abspath(os.environ.get("E2E_OLD_BIN", BINARY))]
    system.start()
    with Connection(system.nodes[0].redis) as redis:
        redis.call("SELECT", 9)
        for key, value in bulk():
            redis.call("SET", key, value)
    system.stop()
    system.command = [os.path.abspath(BINARY)]
    system.start()
    report.equal("before the upgrade is finalized, the engine keeps its format", engine_format(system), ["fjall"])
    admin(system, "cluster", "upgrade", "--finish")
    proc.wait_for("the new cluster version", lambda: system.map().get("level", 1) >= 20)
    with Connection(system.nodes[0].redis) as redis:
        redis.call("SELECT", 9)
        redis.call("SET", LONG_KEY, "long")
    number = engine_id(system)
    system.stop()
    return number


def check_contents(report, system, number, when):
    wrong = [what for what, got, wanted in FIXTURE.contents.read(system, [ENGINE, LOG]) if got != wanted]
    with Connection(system.nodes[0].redis) as redis:
        redis.call("SELECT", 9)
        wrong += [key[:20] for key, value in [*bulk(), (LONG_KEY, b"long")] if redis.call("GET", key) != value]
    report.equal(f"{when}: all data and the engine's id are there", (wrong[:5], engine_id(system)), ([], number))


def start_migrated(report, system, number, when):
    system.start()
    found = (engine_format(system), engine_folders(system))
    report.equal(f"{when}: only the table format is left", found, (["tables"], ["engine"]))
    check_contents(report, system, number, when)


def kill_when(system, is_due):
    """Starts the node, and kills it as soon as its files are as `is_due` wants them or the migration is over."""
    data, deadline = system.data_of(0), time.monotonic() + proc.DEADLINE_SECONDS
    system.start_node(0)
    while not (is_due(data) or (data / "engine/MANIFEST").exists()):
        if system.dead() or time.monotonic() > deadline:
            raise RuntimeError(f"the migration did not get there: {system.log(0)[-500:]}")
        time.sleep(0.0005)
    system.kill_node(0)
    return engine_folders(system)


KILLS = {
    "as the copy begins": lambda data: (data / "engine.next").exists(),
    "during the copy": lambda data: len(list(data.glob("engine.next/*.table"))) >= 4,
    "at the switch": lambda data: (data / "engine.fjall").exists(),
}


def kills(report, system, number, reset):
    left = []
    for when, is_due in KILLS.items():
        reset()
        left.append(kill_when(system, is_due))
        # The start that cleans up is killed, too.
        kill_when(system, is_due)
        start_migrated(report, system, number, f"killed {when}")
        system.kill_everything()
    report.check("a kill interrupted a migration", any(len(folders) > 1 for folders in left), left)
    report.note(f"the kills left {left}")
    start_migrated(report, system, number, "restarted")
    system.stop()


def turn_encryption_on(system):
    key = system.data / "master.key"
    subprocess.run([BINARY, "encryption", "new-key", key], capture_output=True, check=True, timeout=ADMIN_SECONDS)
    system.settings["encryption.key"] = str(key)


def encrypted(report, system, number, reset):
    reset()
    marker = FIXTURE.contents.marker(ENGINE).encode()

    def has_marker():
        return any(marker in data for data in fixture.read_files(system.data_of(0)))

    report.check("the search finds the marker in fjall's files", ENGINE in FIXTURE.places_of(ENGINE, system.data_of(0)))
    system.settings["storage.compression"] = "false"
    turn_encryption_on(system)
    kill_when(system, KILLS["during the copy"])
    start_migrated(report, system, number, "encrypted")
    admin(system, "encryption", "status", "--wait")
    system.stop()
    report.check("no file has the marker any more", not has_marker())


def full_disk(report, system, mount):
    number, ballast = prepare(report, system), mount / "ballast"
    # More than a node needs to take writes, and less than the copy and its reserve.
    occupy(ballast, free_bytes(mount) - 130 * MIB)
    turn_encryption_on(system)
    system.start_node(0)
    code = system.processes.pop(0).wait(ADMIN_SECONDS)
    said = system.log(0)[-400:]
    report.check("encryption is refused, with the space that it needs", code == 1 and "MiB are free" in said, said)
    report.note(said[said.find("polder: ") :].strip())

    del system.settings["encryption.key"]
    system.start()
    found = (engine_format(system), engine_folders(system), "the engine could not be migrated" in system.log(0))
    report.equal("without encryption the node warns and goes on", found, (["fjall"], ["engine"], True))
    check_contents(report, system, number, "not migrated")
    system.stop()
    ballast.unlink()
    start_migrated(report, system, number, "with space")


def body(report):
    """The part."""
    system = fixture.Cluster(BINARY)
    if "full-disk" in sys.argv:
        with SmallDisks(1) as mounts, system:
            system.disks = mounts
            report.run("a full disk", full_disk, report, system, mounts[0])
        return
    with system:
        number, original = prepare(report, system), system.data / "original"
        shutil.copytree(system.data_of(0), original)

        def reset():
            shutil.rmtree(system.data_of(0))
            shutil.copytree(original, system.data_of(0))

        report.run("kills", kills, report, system, number, reset)
        report.run("encryption", encrypted, report, system, number, reset)


if __name__ == "__main__":
    main("migration", body)
