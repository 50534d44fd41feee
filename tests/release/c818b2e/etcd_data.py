"""Two etcd keyspaces with history and leases, through the JSON gateway. `default` is compacted; `shop` has users."""

import base64
import json

from ..clients import admin, fetch, request
from .redis_data import marker

KEYSPACES = ("default", "shop")
# About 250 years.
LEASE_SECONDS = 8_000_000_000
# `default` has lost the revisions before this one.
COMPACTED = 3
OUT_OF_RANGE, PERMISSION_DENIED, INVALID_ARGUMENT = 11, 7, 3


def _encoded(text):
    return base64.b64encode(text.encode()).decode()


EVERYTHING = {"key": _encoded("\0"), "range_end": _encoded("\0")}


class Keyspace:
    """A client of one keyspace."""

    def __init__(self, node, name, user=None):
        self.port = node.etcd
        self.headers = {"polder-keyspace": name}
        if user:
            login = {"name": f"{name}/{user}", "password": f"password of {user}"}
            self.headers = {"Authorization": self.call("auth/authenticate", **login)["token"]}

    def call(self, path, **body):
        """The answer to a request that has to succeed."""
        status, text = fetch(self.port, f"/v3/{path}", body, self.headers)
        if status != 200:
            raise RuntimeError(f"{path}: {status} {text}")
        return json.loads(text)

    def error_code(self, path, **body):
        """The gRPC code of a refusal; `None` if the request succeeds."""
        return json.loads(fetch(self.port, f"/v3/{path}", body, self.headers)[1]).get("code")

    def events(self, first, last):
        """The events of a watch from one revision to another."""
        body, events = json.dumps({"create_request": EVERYTHING | {"start_revision": first}}), []
        with request(self.port, "POST", "/v3/watch", body, self.headers) as response:
            while not events or int(events[-1]["kv"]["mod_revision"]) < last:
                events += json.loads(response.readline())["result"].get("events", [])
        return events


def _client(node, keyspace):
    return Keyspace(node, keyspace, "root" if keyspace == "shop" else None)


def _changes(keyspace, batches):
    """The revisions of the last batch as (key, value, lease). A value of `None` deletes the key."""
    *earlier, batch = batches
    return [
        ("config", f"draft of {batch}", 0),
        ("config", f"{keyspace} {marker(batch)}", 0),
        (f"{batch}/large", f"{keyspace} {batch} " * 500, 0),
        (f"{batch}/leased", "held", len(batches)),
        (f"{batch}/deleted by the next batch", "v", 0),
        *((f"{previous}/deleted by the next batch", None, 0) for previous in earlier[-1:]),
    ]


def _history(keyspace, batches):
    """What etcd makes of the changes: yields each revision with its event and all keys after it."""
    changes = [change for count in range(len(batches)) for change in _changes(keyspace, batches[: count + 1])]
    keys = {}
    for revision, (key, value, lease) in enumerate(changes, start=2):
        before = keys.pop(key, {"create_revision": str(revision), "version": "0"})
        event = {"type": "DELETE", "kv": {"key": _encoded(key), "mod_revision": str(revision)}}
        if value is not None:
            keys[key] = event["kv"] | {
                "create_revision": before["create_revision"],
                "version": str(int(before["version"]) + 1),
                "value": _encoded(value),
                **({"lease": str(lease)} if lease else {}),
            }
            event = {"kv": keys[key]}
        yield revision, event, [keys[name] for name in sorted(keys)]


def _permission(batch):
    return {"key": _encoded(f"{batch}/"), "range_end": _encoded(f"{batch}0")}


def _create(system):
    # Without a limit on the age of history, it is still there when the fixture is opened years later.
    admin(system, "keyspace", "limit", "default", "--history", "0s")
    admin(system, "keyspace", "create", "shop", "--history", "0s", "--quota", "8GiB")
    system.wait_ready()
    shop = Keyspace(system.nodes[0], "shop")
    shop.call("auth/user/add", name="root", password="password of root")
    shop.call("auth/role/add", name="root")
    shop.call("auth/user/grant", user="root", role="root")
    shop.call("auth/enable")


def write(system, batches):
    """Writes the last batch."""
    batch, is_first = batches[-1], len(batches) == 1
    if is_first:
        _create(system)
    clients = {keyspace: _client(system.nodes[0], keyspace) for keyspace in KEYSPACES}
    for keyspace, client in clients.items():
        client.call("lease/grant", ID=len(batches), TTL=LEASE_SECONDS)
        for key, value, lease in _changes(keyspace, batches):
            if value is None:
                client.call("kv/deleterange", key=_encoded(key))
            else:
                client.call("kv/put", key=_encoded(key), value=_encoded(value), lease=lease)
    if is_first:
        clients["default"].call("kv/compaction", revision=COMPACTED)
    clients["shop"].call("auth/role/add", name=batch)
    clients["shop"].call("auth/role/grant", name=batch, perm=_permission(batch))
    clients["shop"].call("auth/user/add", name=batch, password=f"password of {batch}")
    clients["shop"].call("auth/user/grant", user=batch, role=batch)


def _read_keys(client, keyspace, batches, is_restored):
    history = [step for step in _history(keyspace, batches) if keyspace != "default" or step[0] >= COMPACTED]
    first, (last, _, latest) = history[0][0], history[-1]
    now = client.call("kv/range", **EVERYTHING)
    yield "keys", now["kvs"], latest
    if is_restored:
        # A restore compacts the history, and continues at a higher revision.
        yield "history", client.error_code("kv/range", **EVERYTHING, revision=last), OUT_OF_RANGE
    else:
        yield "revision", int(now["header"]["revision"]), last
        for revision, _, keys in history:
            yield f"keys at revision {revision}", client.call("kv/range", **EVERYTHING, revision=revision)["kvs"], keys
        yield "watch", client.events(first, last), [event for _, event, _ in history]
    leases = sorted(int(lease["ID"]) for lease in client.call("lease/leases")["leases"])
    yield "leases", leases, list(range(1, len(batches) + 1))
    for lease, batch in enumerate(batches, start=1):
        got = client.call("lease/timetolive", ID=lease, keys=True)
        yield f"lease {lease}", (int(got["grantedTTL"]), got["keys"]), (LEASE_SECONDS, [_encoded(f"{batch}/leased")])


def _read_users(node, root, batches):
    yield "without a login", Keyspace(node, "shop").error_code("kv/range", **EVERYTHING), INVALID_ARGUMENT
    yield "users", sorted(root.call("auth/user/list")["users"]), sorted(["root", *batches])
    for batch in batches:
        user, key = Keyspace(node, "shop", batch), _encoded(f"{batch}/leased")
        yield f"{batch} reads its prefix", user.call("kv/range", key=key)["kvs"][0]["value"], _encoded("held")
        yield f"{batch} reads nothing else", user.error_code("kv/range", key=_encoded("config")), PERMISSION_DENIED
        yield f"{batch} does not write", user.error_code("kv/put", key=key), PERMISSION_DENIED


def read(system, batches, is_restored=False):
    """Yields (what, got, wanted)."""
    node = system.nodes[0]
    clients = {keyspace: _client(node, keyspace) for keyspace in KEYSPACES}
    for keyspace, client in clients.items():
        yield from (
            (f"{keyspace}: {what}", *pair) for what, *pair in _read_keys(client, keyspace, batches, is_restored)
        )
    yield from ((f"shop: {what}", *pair) for what, *pair in _read_users(node, clients["shop"], batches))
    refusal = clients["default"].error_code("kv/range", **EVERYTHING, revision=COMPACTED - 1)
    yield "default: a compacted revision", refusal, OUT_OF_RANGE
    metrics = fetch(node.etcd, "/metrics?keyspace=shop")[1].splitlines()
    yield "shop: quota", f"etcd_server_quota_backend_bytes {8 << 30}" in metrics, True
