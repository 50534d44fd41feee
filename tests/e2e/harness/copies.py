"""A copy of a cluster, as a machine snapshot makes it, that reaches the original's backups."""

import shutil

from . import proc
from .alerting import firing
from .contents import connect
from .nodes import Nodes
from .resp import ask
from .restores import polder, succeeds
from .schedules import ARCHIVE_SECONDS, archived, job

SETTINGS = {"namespaces.cluster.shards": 1, "alerts.interval": "200ms"}
FAILED, REFUSED = 1, 2


def run(system, *words):
    return succeeds(system.nodes[0], *words)


def wait(what, condition):
    return proc.wait_for(what, condition, ARCHIVE_SECONDS)


def snapshot(original, copy):
    """Copies the data directories at one instant. The copy listens on other ports."""
    with original.frozen(*original.processes):
        for index in range(original.count):
            shutil.copytree(original.data_of(index), copy.data_of(index))


def write(system, prefix, count=5):
    """Writes some keys, waits until they are restorable, and returns them."""
    keys = {f"{prefix}{n}".encode() for n in range(count)}
    for key in keys:
        ask(system.nodes[0].redis, "SET", key, 1)
    archived(system)
    return keys


def restored(system, url, name, *words):
    """The keys of `default` in a restore under another name."""
    run(system, "backup", "restore", "--from", url, "--namespace", "default", "--as", name, *words)
    return set(connect(system.nodes[0], name).keys())


def await_alert(system):
    wait("the alert", lambda: "backup-forked" in firing(system, 0))
    code, text = system.admin(0, "backup", "status")
    assert code == FAILED, text
    assert "FORK" in text


def check_original_returns(url, nodes):
    """The copy appends to the archive while the original is down, and then both run."""
    with Nodes(SETTINGS, nodes=nodes).start() as original, Nodes(SETTINGS, nodes=nodes) as copy:
        run(original, "backup", "schedule", "--to", url, "--interval", "1s")
        shared = write(original, "shared")
        shared_ms = job(original)["restorable_until_ms"]
        original.stop()
        snapshot(original, copy)
        copy.start()
        theirs = write(copy, "s")
        assert (job(copy)["history"], job(copy)["gap"]) == ("first", None), "a restart of every node is no fork"

        original.start()
        ours = write(original, "p")
        for system in (original, copy):
            await_alert(system)
        theirs |= write(copy, "t")
        assert restored(original, url, "latest") == shared | ours
        assert restored(original, url, "earlier", "--at", shared_ms) == shared
        assert restored(copy, url, "latest") == shared | theirs
        assert restored(original, url, "other", "--history", "first") == shared | theirs
        assert polder(original.nodes[0], "backup", "verify")[0] == FAILED

        run(copy, "backup", "pause")
        copy.stop()
        assert run(original, "backup", "dismiss-fork") == {"dismissed": ["first"]}
        wait("the end of the alert", lambda: "backup-forked" not in firing(original, 0))
        wait("verify to pass", lambda: polder(original.nodes[0], "backup", "verify")[0] == 0)
        run(original, "backup", "status")
