"""Namespaces of each layout with the new kinds of Redis records, and their users, roles and credentials."""

from ..c818b2e.redis_data import BINARY, EXPIRY_MS, LARGE
from ..clients import api, columns, fetch, redis_reads, redis_writes

NAMESPACES = {
    "orders": {"layout": "single", "consistency": "session", "regions": ["eu"]},
    "carts": {"layout": "sharded", "consistency": "bounded:500", "regions": []},
    "locks": {"layout": "coordination", "consistency": "linearizable", "regions": []},
}
# Too long for an engine's key.
LONG = "k" * 70_000
# Above 1 MiB, a string is stored in pages, and a small change in a chunk.
PAGED = BINARY * 100 + bytes(1 << 20) + BINARY
PATCH_DISTANCE = 9000


def login(namespace):
    """The Redis command that selects a namespace."""
    return "AUTH", f"{namespace}/default", "any"


def remember(node, name, value):
    """Stores a random value that the program issued, such as an API token, in the data itself."""
    api(node, "POST", "data/etcd/put", {"namespace": "locks", "key": name, "value": value})


def recall(node, name):
    """What `remember` stored."""
    return api(node, "POST", "data/etcd/range", {"namespace": "locks", "key": name})["entries"][0]["value"]


def users(batches):
    """The names of the users."""
    return [f"{kind}-{batch}" for kind in ("app", "disabled") for batch in batches]


def _serial(batch):
    return batch.encode().hex()


def _record_writes(batches):
    batch = batches[-1]
    if len(batches) == 1:
        yield "SET", "paged", PAGED
    yield "SETRANGE", "paged", PATCH_DISTANCE * len(batches), batch
    yield "APPEND", "paged", batch
    yield "SET", LONG + batch, batch, "PXAT", EXPIRY_MS
    yield "HSET", "long fields", LONG + batch, batch
    yield "SADD", "long members", LONG + batch
    yield "ZADD", "long scored members", len(batches), LONG + batch
    yield "HSET", "expiring fields", *(word for n in range(LARGE) for word in (f"{batch} {n}", n))
    yield "HPEXPIREAT", "expiring fields", EXPIRY_MS, "FIELDS", 1, f"{batch} 1"
    yield "MSETEX", 1, f"{batch}:key", batch, "PXAT", EXPIRY_MS


def _record_reads(batches):
    paged = bytearray(PAGED + "".join(batches).encode())
    for number, batch in enumerate(batches, start=1):
        paged[PATCH_DISTANCE * number : PATCH_DISTANCE * number + len(batch)] = batch.encode()
        for key in (LONG + batch, f"{batch}:key"):
            yield ("GET", key), batch
            yield ("PEXPIRETIME", key), EXPIRY_MS
        yield ("HGET", "long fields", LONG + batch), batch
        yield ("HPEXPIRETIME", "expiring fields", "FIELDS", 2, f"{batch} 0", f"{batch} 1"), [-1, EXPIRY_MS]
    yield ("GET", "paged"), bytes(paged)
    yield ("SMEMBERS", "long members"), {LONG + batch for batch in batches}
    yield ("ZRANGE", "long scored members", 0, -1), [LONG + batch for batch in batches]
    yield ("HLEN", "expiring fields"), LARGE * len(batches)
    yield ("DBSIZE",), 5 + 2 * len(batches)


def _carts(batch):
    return [f"{batch}:cart:{n}" for n in range(16)]


def _in_carts(node, commands):
    """The data API forwards commands, where the sharded port of a larger cluster would redirect them."""
    return api(node, "POST", "data/redis", {"namespace": "carts", "commands": commands})["replies"]


def _write_users(node, batch):
    user = f"app-{batch}"
    role = {"name": batch, "rights": ["audit"], "namespaces": ["orders"], "rules": [f"~{batch}:*", "+@read"]}
    api(node, "POST", "roles", role)
    api(node, "POST", "users", {"name": user, "password": f"password of {user}", "roles": [batch, "viewer"]})
    token = api(node, "POST", "api-tokens", {"user": user, "label": batch})
    revoked = api(node, "POST", "api-tokens", {"user": user})
    api(node, "DELETE", f"api-tokens/{revoked['id']}")
    remember(node, f"tokens/{batch}", f"{token['token']} {revoked['token']}")
    api(node, "POST", "revoked-certificates", {"serial": _serial(batch)})
    redis_writes(node.redis, [("ACL", "SETUSER", f"disabled-{batch}", "off", "home=carts")])


def write(system, batches):
    """Writes the last batch."""
    node, batch = system.nodes[0], batches[-1]
    if len(batches) == 1:
        for name, settings in NAMESPACES.items():
            api(node, "POST", "namespaces", {"name": name, "shards": 2 if name == "carts" else None, **settings})
    api(node, "POST", "namespaces", {"name": "deleted", "layout": "single"})
    redis_writes(node.redis, [login("deleted"), ("SET", "key", batch)])
    api(node, "DELETE", "namespaces/deleted")
    redis_writes(node.redis, [login("orders"), *_record_writes(batches)])
    _in_carts(node, [("SET", key, key) for key in _carts(batch)])
    _write_users(node, batch)


def _read_users(node, batch):
    user, (token, revoked) = f"app-{batch}", recall(node, f"tokens/{batch}").split()
    stored, disabled = api(node, "GET", f"users/{user}"), api(node, "GET", f"users/disabled-{batch}")
    yield f"{user}: roles", sorted(stored["roles"]), sorted([batch, "viewer"])
    yield f"{user}: rights", sorted(stored["rights"]), ["audit", "view"]
    yield f"{user}: API tokens", columns(stored["tokens"], "label", "expires_ms"), [(batch, None)]
    yield f"disabled-{batch}", (disabled["enabled"], "home=carts" in disabled["rules"]), (False, True)
    allowed = [(("GET", f"{batch}:key"), batch), (("STRLEN", "paged"), "error NOPERM")]
    allowed += [(("DEL", f"{batch}:key"), "error NOPERM")]
    yield from redis_reads(user, node.redis, [(("AUTH", user, f"password of {user}"), "OK"), *allowed])
    logins = [(("AUTH", user, revoked), "error WRONGPASS"), (("AUTH", user, token), "OK")]
    yield from redis_reads(f"{user} by API token", node.redis, [*logins, *allowed])


def read(system, batches):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    for name, settings in NAMESPACES.items():
        stored = api(node, "GET", f"namespaces/{name}")
        yield f"namespace {name}", {field: stored[field] for field in settings}, settings
    yield "a deleted namespace", fetch(node.http, "/api/v1/namespaces/deleted")[0], 404
    # The namespace's own consistency level allows stale reads.
    linearizable = ("POLDER", "CONSISTENCY", "linearizable"), "OK"
    yield from redis_reads("orders", node.redis, [(login("orders"), "OK"), linearizable, *_record_reads(batches)])
    carts = [key for batch in batches for key in _carts(batch)]
    yield "carts", _in_carts(node, [("GET", key) for key in carts]), carts
    for batch in batches:
        yield from _read_users(node, batch)
    serials = api(node, "GET", "revoked-certificates")["serials"]
    yield "revoked certificates", sorted(serials), sorted(map(_serial, batches))
