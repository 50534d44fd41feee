"""Keys of every type, users, functions, scripts and settings, on both Redis ports."""

import hashlib
from dataclasses import dataclass

from ..clients import redis_reads, redis_writes

# 1 January 2200.
EXPIRY_MS = 7_258_118_400_000
# Enough elements for the large encoding of each collection, and for several blocks of a sorted set.
LARGE = 600
BINARY = bytes(range(256))


@dataclass
class Key:
    """One key. Commands are written without it: it goes in place of `...`, or else after the command's name."""

    type: str
    encoding: str
    writes: list
    reads: list


def marker(batch):
    """A value that occurs only in this batch, and that compression leaves as it is."""
    return hashlib.sha256(batch.encode()).hexdigest()


def _flat(pairs):
    return [word for pair in pairs for word in pair]


def _strings(batch):
    large = BINARY * 400
    yield "text", Key("string", "embstr", [("SET", f"héllo {batch}")], [(("GET",), f"héllo {batch}")])
    yield "empty", Key("string", "embstr", [("SET", "")], [(("GET",), ""), (("PTTL",), -1)])
    yield "integer", Key("string", "int", [("SET", 40), ("INCRBY", 2)], [(("GET",), "42")])
    yield "binary\0\r\né", Key("string", "raw", [("SET", large)], [(("GET",), large)])
    reads = [(("GET",), "v"), (("PEXPIRETIME",), EXPIRY_MS)]
    yield "expiring", Key("string", "embstr", [("SET", "v", "PXAT", EXPIRY_MS)], reads)
    reads = [(("GET",), b"\x01" + bytes(99_999) + b"\x80"), (("BITCOUNT",), 2)]
    yield "bitmap", Key("string", "raw", [("SETBIT", 7, 1), ("SETBIT", 800_000, 1)], reads)
    yield "hyperloglog", Key("string", "raw", [("PFADD", "a", "b", "c")], [(("PFCOUNT",), 3)])
    # These land in every shard of the sharded port.
    for n in range(64):
        yield (
            f"spread:{n}",
            Key("string", "raw", [("SET", f"{marker(batch)} {n}")], [(("GET",), f"{marker(batch)} {n}")]),
        )


def _collections(size, count, encodings):
    names = [f"{n:04}" + "-" * (0 if size == "small" else 20) for n in range(count)]
    fields = [(name, f"value {name}") for name in names]
    scored = [(name, f"{n - 2.5:g}") for n, name in enumerate(names)]
    of_list, of_set, of_hash, of_zset = encodings
    expire, expiry = ("PEXPIREAT", EXPIRY_MS), (("PEXPIRETIME",), EXPIRY_MS)
    writes = [("RPUSH", *names[1:]), ("LPUSH", names[0]), expire]
    yield f"list:{size}", Key("list", of_list, writes, [(("LRANGE", 0, -1), names), (("LLEN",), count), expiry])
    yield f"set:{size}", Key("set", of_set, [("SADD", *names)], [(("SMEMBERS",), set(names)), (("SCARD",), count)])
    reads = [(("HGETALL",), dict(fields)), (("HLEN",), count), expiry]
    yield f"hash:{size}", Key("hash", of_hash, [("HSET", *_flat(fields)), expire], reads)
    reads = [(("ZRANGE", 0, -1, "WITHSCORES"), _flat(scored)), (("ZRANK", names[-2]), count - 2)]
    yield f"zset:{size}", Key("zset", of_zset, [("ZADD", *_flat(pair[::-1] for pair in scored))], reads)


def _special_collections():
    yield "set:integers", Key("set", "intset", [("SADD", 3, -1, 2)], [(("SMEMBERS",), {"-1", "2", "3"})])
    writes = [("HSET", "stays", 1, "goes", 2), ("HPEXPIREAT", EXPIRY_MS, "FIELDS", 1, "goes")]
    reads = [(("HGETALL",), {"stays": "1", "goes": "2"})]
    reads += [(("HPEXPIRETIME", "FIELDS", 2, "stays", "goes"), [-1, EXPIRY_MS])]
    yield "hash:field-expiry", Key("hash", None, writes, reads)
    writes = [("GEOADD", "4.9", "52.37", "amsterdam", "4.48", "51.92", "rotterdam")]
    reads = [(("GEOSEARCH", "FROMMEMBER", "amsterdam", "BYRADIUS", km, "km", "ASC"), found) for km, found in NEARBY]
    yield "geo", Key("zset", "listpack", writes, reads)


# The two cities are 58 km apart.
NEARBY = ((55, ["amsterdam"]), (60, ["amsterdam", "rotterdam"]))


def _stream():
    """Five entries, of which a group was given three and acknowledged one; the last one was deleted."""
    entries = [[f"{n}-1", ["job", str(n)]] for n in range(1, 6)]
    writes = [("XADD", id, *fields) for id, fields in entries]
    writes += [
        ("XGROUP", "CREATE", ..., "workers", 0),
        ("XGROUP", "SETPOLICY", ..., "workers", "DELAY", 1),
        ("XREADGROUP", "GROUP", "workers", "ann", "COUNT", 2, "STREAMS", ..., ">"),
        ("XREADGROUP", "GROUP", "workers", "bob", "COUNT", 1, "STREAMS", ..., ">"),
        ("XACK", "workers", "1-1"),
        ("XDEL", "5-1"),
    ]
    reads = [
        (("XRANGE", "-", "+"), entries[:4]),
        (("XPENDING", "workers"), [2, "2-1", "3-1", [["ann", "1"], ["bob", "1"]]]),
        (("XGROUP", "GETPOLICY", ..., "workers"), {"max-deliveries": 0, "dead-letter": None, "delay": 1}),
    ]
    yield "stream", Key("stream", "stream", writes, reads)


def _shared(batches):
    """Keys that every batch changes, so that records of the log overwrite and delete records of the engine."""
    *earlier, last = batches
    elements = [f"{batch} {n}" for batch in batches for n in range(LARGE)]
    own = elements[-LARGE:]
    yield "counter", Key("string", "int", [("INCR",)], [(("GET",), str(len(batches)))])
    reads = [(("LRANGE", 0, -1), elements[len(batches) :])]
    yield "list", Key("list", None, [("RPUSH", *own), ("LPOP",)], reads)
    writes = [("HSET", *_flat((name, last) for name in own)), *(("HDEL", f"{batch} 0") for batch in earlier[-1:])]
    fields = {name: name.split()[0] for name in elements if name not in [f"{batch} 0" for batch in earlier]}
    yield "hash", Key("hash", "hashtable", writes, [(("HGETALL",), fields)])
    yield "replaced", Key("set", "hashtable", [("DEL",), ("SADD", *own)], [(("SMEMBERS",), set(own))])
    writes = [] if earlier else [("XGROUP", "CREATE", ..., "all", 0, "MKSTREAM")]
    writes += [("XADD", f"{len(batches)}-1", "by", last), ("XREADGROUP", "GROUP", "all", last, "STREAMS", ..., ">")]
    pending = [len(batches), "1-1", f"{len(batches)}-1", [[batch, "1"] for batch in sorted(batches)]]
    yield "stream", Key("stream", "stream", writes, [(("XPENDING", "all"), pending)])
    # The next batch deletes this one.
    yield f"latest:{last}", Key("string", "embstr", [("SET", "v")], [(("GET",), "v")])


def _keys(batches, of):
    """The shared keys after `batches`, and the own keys of the batches `of`."""
    keys = {f"shared:{name}": key for name, key in _shared(batches)}
    for batch in of:
        own = [
            *_strings(batch),
            *_collections("small", 5, ["listpack"] * 4),
            *_collections("large", LARGE, ["quicklist", "hashtable", "hashtable", "skiplist"]),
            *_special_collections(),
            *_stream(),
        ]
        keys |= {f"{batch}:{name}": key for name, key in own}
    return keys


def _with_key(command, name):
    if ... in command:
        return [name if word is ... else word for word in command]
    return [command[0], name, *command[1:]]


def _script(batch):
    return f"return 'script of {batch}'"


def write(node, batches):
    """Writes the last batch."""
    *earlier, batch = batches
    commands = [_with_key(write, name) for name, key in _keys(batches, [batch]).items() for write in key.writes]
    commands += [("DEL", f"shared:latest:{previous}") for previous in earlier[-1:]]
    function = f"redis.register_function('get_{batch}', function(keys) return redis.call('GET', keys[1]) end)"
    commands += [
        ("FUNCTION", "LOAD", f"#!lua name={batch}\n{function}"),
        ("SCRIPT", "LOAD", _script(batch)),
        ("CONFIG", "SET", "maxmemory", len(batches) << 30),
    ]
    spare, own = 15, len(batches)
    only_once = [
        ("ACL", "SETUSER", batch, "on", f">password of {batch}", f"~{batch}:*", "+@read"),
        *[("SELECT", spare), ("SET", "flushed", 1), ("FLUSHDB",), ("SET", "swapped", batch), ("SWAPDB", spare, own)],
    ]
    redis_writes(node.redis, commands + only_once)
    redis_writes(node.cluster, commands)


def _reads(batches, other_users):
    """Commands with their replies, the same on both ports. A set or a dict is a reply in any order."""
    keys = _keys(batches, batches)
    yield ("KEYS", "*"), set(keys)
    yield ("DBSIZE",), len(keys)
    yield ("CONFIG", "GET", "maxmemory"), {"maxmemory": str(len(batches) << 30)}
    for name, key in keys.items():
        yield ("TYPE", name), key.type
        if key.encoding:
            yield ("OBJECT", "ENCODING", name), key.encoding
        yield from ((_with_key(command, name), reply) for command, reply in key.reads)
    for batch in batches:
        yield ("FCALL", f"get_{batch}", 1, f"{batch}:integer"), "42"
        yield ("EVALSHA", hashlib.sha1(_script(batch).encode()).hexdigest(), 0), f"script of {batch}"
    yield ("ACL", "USERS"), {"default", *batches, *other_users}


def _reads_of_databases(batches):
    for db in range(1, 16):
        yield ("SELECT", db), "OK"
        yield ("MGET", "swapped", "flushed"), [batches[db - 1] if db <= len(batches) else None, None]


def _reads_as_users(batches):
    for batch in batches:
        yield ("AUTH", batch, "wrong"), "error WRONGPASS"
        yield ("AUTH", batch, f"password of {batch}"), "OK"
        yield ("GET", f"{batch}:integer"), "42"
        yield ("GET", "shared:counter"), "error NOPERM"
        yield ("DEL", f"{batch}:integer"), "error NOPERM"


def read(node, batches, other_users):
    """Yields (what, got, wanted)."""
    reads = [*_reads(batches, other_users), *_reads_as_users(batches)]
    yield from redis_reads("Redis port", node.redis, reads)
    yield from redis_reads("Redis port", node.redis, [*_reads_of_databases(batches)])
    yield from redis_reads("cluster port", node.cluster, reads)
