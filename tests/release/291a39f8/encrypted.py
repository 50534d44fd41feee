"""What encrypted.tar.xz holds, under a rotated data key. Ciphertext does not compress, so the data is small."""

from ..c818b2e import etcd_data
from ..c818b2e.contents import marker
from ..clients import admin, api, columns, redis_reads, redis_writes
from .backup import MASTER_KEY, write_master_key

__all__ = ["configure", "marker", "read", "write"]

# Enough for several blocks of a table.
KEYS = 200


def configure(system):
    """Prepares a node that has not started."""
    write_master_key(system)
    system.settings["encryption.key"] = MASTER_KEY


def _strings(batch):
    return [(f"{batch}:{n}", f"{marker(batch)} {n}") for n in range(KEYS)]


def write(system, batches):
    """Writes the last batch."""
    etcd_data.write(system, batches)
    redis_writes(system.nodes[0].redis, [("SET", key, value) for key, value in _strings(batches[-1])])
    if len(batches) == 1:
        admin(system, "encryption", "rotate", "--data", "--wait")


def read(system, batches):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    yield from etcd_data.read(system, batches)
    reads = [(("GET", key), value) for batch in batches for key, value in _strings(batch)]
    yield from redis_reads("Redis port", node.redis, reads)
    status = api(node, "GET", "encryption")
    yield "data keys and plaintext", (columns(status["data_keys"], "id"), status["plaintext_bytes"]), ([(2,)], 0)
