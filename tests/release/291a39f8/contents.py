"""What data.tar.xz and backup.tar.xz hold: the data of c818b2e, and what this release added. The writes never change.

Batches, writers and readers are as in c818b2e/contents.py.
"""

from ..c818b2e import contents as previous
from ..c818b2e.contents import marker
from . import backup, expiring, policies, privacy, registry, tenants

__all__ = ["backup", "configure", "marker", "read", "restore", "write"]


def configure(system):
    """Prepares a node that has not started."""
    system.discovery = True
    backup.write_master_key(system)


def write(system, batches):
    """Writes the last batch. The first is in the backup's chunks, and the second in its archived log."""
    if len(batches) == 1:
        policies.enable(system)
    for module in (previous, tenants, registry, policies, expiring, privacy):
        module.write(system, batches)
    if len(batches) == 1:
        backup.start(system)
        privacy.erase(system)
        backup.restore_oldest(system)


def read(system, batches, other_users=()):
    """Reads everything back. Later releases add users to this data."""
    yield from _read_backed_up(system, batches, other_users, is_restored=False)
    for module in (policies, privacy, backup):
        yield from module.read_not_backed_up(system, batches)


def restore(system, batches, other_users=()):
    """Starts an empty node, restores the backup into it, and reads everything that a backup holds."""
    system.start()
    yield from backup.restore(system)
    yield from _read_backed_up(system, batches, other_users, is_restored=True)


def _read_backed_up(system, batches, other_users, is_restored):
    yield from previous.read(system, batches, [*tenants.users(batches), *other_users], is_restored)
    for module in (tenants, registry, policies, expiring, privacy, backup):
        yield from module.read(system, batches)
