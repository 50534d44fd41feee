"""What the data directory of this release holds. It describes data.tar.xz, so its writes never change.

Data is written in named batches. Every function takes the batches so far: a writer adds the last of them, and a reader
yields (what, got, wanted) for all of them. Wanted values are computed here; none was recorded from a program.
"""

from e2e.harness import proc

from ..clients import admin
from . import etcd_data, redis_data
from .redis_data import marker

__all__ = ["marker", "read", "write"]

# Two shards at first; each batch splits the one with the lowest slots.
SPLITS = (4096, 2048, 1024)


def write(system, batches):
    """Writes the last batch."""
    _split(system, len(batches))
    etcd_data.write(system, batches)
    redis_data.write(system.nodes[0], batches)


def read(system, batches, other_users=(), is_restored=False):
    """Reads everything back. Later releases add users to this data, and restore it from backups."""
    yield "slot ranges", _slot_ranges(system), _wanted_slot_ranges(len(batches))
    yield from etcd_data.read(system, batches, is_restored)
    yield from redis_data.read(system.nodes[0], batches, other_users)


def _split(system, count):
    shard = min(system.shards("cluster"), key=lambda shard: shard["slots"])
    admin(system, "cluster", "split", str(shard["id"]), "--at", str(SPLITS[count - 1]))
    wanted = _wanted_slot_ranges(count)
    proc.wait_for("the split", lambda: _slot_ranges(system) == wanted)
    system.wait_ready()


def _slot_ranges(system):
    return sorted(shard["slots"] for shard in system.shards("cluster"))


def _wanted_slot_ranges(splits):
    starts = sorted([0, 8192, *SPLITS[:splits]])
    return [[start, end - 1] for start, end in zip(starts, [*starts[1:], 16384], strict=True)]
