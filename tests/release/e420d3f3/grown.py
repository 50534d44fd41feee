"""A `single` namespace that grew to several shards, with transactions across them."""

import importlib

from ..c818b2e.redis_data import EXPIRY_MS
from ..clients import admin, redis_reads, redis_writes

login = importlib.import_module("release.291a39f8.tenants").login

NAME = "grown"
# After each batch. The third batch merges shards that the release has split.
SHARDS = (4, 4, 2)
# Enough to have some on every shard.
ACCOUNTS = [f"account:{n}" for n in range(32)]
BALANCE = 1000
PAY_ALL = "for n = 1, ARGV[1] - 1 do redis.call('INCR', 'account:' .. n); redis.call('DECR', 'account:0') end"


def _notes(batch):
    return [f"{batch}:note:{n}" for n in range(32)]


def _transactions(batch):
    yield "MSET", *(word for key in _notes(batch) for word in (key, key))
    yield "EVAL", PAY_ALL, 0, len(ACCOUNTS)
    yield ("MULTI",)
    yield from (("PEXPIREAT", key, EXPIRY_MS) for key in _notes(batch))
    yield "RPUSH", "waiting", batch
    yield "LMOVE", "waiting", "done", "LEFT", "RIGHT"
    yield ("EXEC",)
    yield "SELECT", 1
    yield "SADD", "unnamed", batch
    yield "RENAME", "unnamed", batch


def write(system, batches):
    """Writes the last batch."""
    port = system.nodes[0].redis
    if len(batches) == 1:
        admin(system, "namespace", "create", NAME, "--layout", "single")
        redis_writes(port, [login(NAME), *(("SET", account, BALANCE) for account in ACCOUNTS)])
    admin(system, "namespace", "set", NAME, "--shards", str(SHARDS[len(batches) - 1]))
    redis_writes(port, [login(NAME), *_transactions(batches[-1])])


def _reads(batches):
    notes, others = [key for batch in batches for key in _notes(batch)], len(ACCOUNTS) - 1
    yield ("KEYS", "*"), {*ACCOUNTS, *notes, "done"}
    yield ("DBSIZE",), len(ACCOUNTS) + len(notes) + 1
    yield ("MGET", *ACCOUNTS), [str(BALANCE - others * len(batches))] + [str(BALANCE + len(batches))] * others
    yield ("MGET", *notes), notes
    yield from ((("PEXPIRETIME", key), EXPIRY_MS) for key in notes)
    yield ("LRANGE", "done", 0, -1), list(batches)
    yield ("SELECT", 1), "OK"
    yield ("KEYS", "*"), set(batches)
    yield ("SUNION", *batches), set(batches)


def read(system, batches):
    """Yields (what, got, wanted)."""
    yield f"shards of {NAME}", len(system.shards(NAME)), SHARDS[len(batches) - 1]
    yield from redis_reads(NAME, system.nodes[0].redis, [(login(NAME), "OK"), *_reads(batches)])
