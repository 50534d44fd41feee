"""What data.tar.xz and backup.tar.xz hold: the data of 291a39f8, and what this release added. The writes never change.

Batches, writers and readers are as in c818b2e/contents.py.
"""

import importlib

from e2e.harness.proc import wait_for

from ..clients import admin
from . import grown, records, tenant_admins

previous = importlib.import_module("release.291a39f8.contents")
backup, marker = previous.backup, previous.marker

MODULES = (grown, records, tenant_admins)
# A schedule merges once it has 250 rounds, which takes minutes even at the shortest interval.
MERGE_SECONDS = 600


def configure(system):
    """Prepares a node that has not started."""
    previous.configure(system)
    system.settings["databases"] = records.DATABASES


def write(system, batches):
    """Writes the last batch. The backup has the first in packs, and the second in objects that are not merged yet."""
    for module in (*MODULES, previous):
        module.write(system, batches)
    if len(batches) == 1:
        tenant_admins.erase(system)
        admin(system, "backup", "schedule", "--interval", "1s")
        wait_for("a merge", lambda: backup.packs(system) == {"data", "rounds"}, MERGE_SECONDS, every=1)


def read(system, batches):
    """Reads everything back."""
    yield from previous.read(system, batches, tenant_admins.users(batches))
    yield from _read_added(system, batches)
    yield from tenant_admins.read_not_backed_up(system, batches)


def restore(system, batches):
    """Starts an empty node, restores the backup into it, and reads everything that a backup holds."""
    yield "folders of the archive with packs", backup.packs(system), {"data", "rounds"}
    yield from previous.restore(system, batches, tenant_admins.users(batches))
    yield from _read_added(system, batches)


def _read_added(system, batches):
    for module in MODULES:
        yield from module.read(system, batches)
