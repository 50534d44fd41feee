"""Redis records that need cluster version 25: lists of several runs, ordered hashes above 1 KiB, and high databases."""

import importlib

from ..c818b2e.redis_data import LARGE
from ..clients import api, redis_reads, redis_writes

login = importlib.import_module("release.291a39f8.tenants").login

NAME = "records"
DATABASES = 32
ELEMENTS = [f"element {n}" for n in range(4 * LARGE)]
MIDDLE = len(ELEMENTS) // 2


def _fields(batch):
    """In descending order, which is not the order of their records."""
    return [word for n in reversed(range(100)) for word in (f"field {n:03} of {batch}", str(n))]


def write(system, batches):
    """Writes the last batch."""
    node, batch = system.nodes[0], batches[-1]
    if len(batches) == 1:
        api(node, "POST", "namespaces", {"name": NAME, "layout": "single"})
        redis_writes(node.redis, [login(NAME), ("RPUSH", "list", *ELEMENTS)])
    writes = [
        ("LINSERT", "list", "BEFORE", ELEMENTS[MIDDLE], batch),
        ("LREM", "list", 1, ELEMENTS[MIDDLE + len(batches)]),
        ("HSET", "hash", *_fields(batch)),
        ("SELECT", DATABASES - 1),
        ("SADD", "batches", batch),
    ]
    redis_writes(node.redis, [login(NAME), *writes])


def read(system, batches):
    """Yields (what, got, wanted)."""
    elements = [*ELEMENTS[:MIDDLE], *batches, ELEMENTS[MIDDLE], *ELEMENTS[MIDDLE + len(batches) + 1 :]]
    reads = [
        (("LRANGE", "list", 0, -1), elements),
        (("LINDEX", "list", MIDDLE + LARGE), elements[MIDDLE + LARGE]),
        (("HGETALL", "hash"), [word for batch in batches for word in _fields(batch)]),
        (("SELECT", DATABASES - 1), "OK"),
        (("SMEMBERS", "batches"), set(batches)),
    ]
    return redis_reads(NAME, system.nodes[0].redis, [(login(NAME), "OK"), *reads])
