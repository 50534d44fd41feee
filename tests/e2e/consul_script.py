"""The requests that `consul-reference` sends to both Polder and Consul, in order.

In a path or body, `<agent>` stands for the node that the agent API registers on, and `<session N>` for the Nth session created.
"""

from base64 import b64encode
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

NO_SESSION = "00000000-0000-0000-0000-000000000000"


@dataclass
class Difference:
    """Statuses that differ on purpose. `topic` names a row of docs/reference/differences.md#consul."""

    topic: str
    consul: int
    polder: int


@dataclass
class Step:
    """One request. Statuses, index headers and successful bodies are compared; with `text`, the text of an error too."""

    method: str
    path: str
    body: Any = None
    text: bool = False
    difference: Difference | None = None


def get(*paths: str) -> list[Step]:
    """A GET of each path."""
    return [Step("GET", path) for path in paths]


def put(path: str, *bodies: Any, text: bool = False) -> list[Step]:
    """A PUT of each body, or one without a body."""
    return [Step("PUT", path, body, text) for body in bodies or [None]]


def delete(*paths: str) -> list[Step]:
    """A DELETE of each path."""
    return [Step("DELETE", path) for path in paths]


def filtered(path: str, *filters: str) -> list[Step]:
    """A GET with each filter."""
    return get(*(f"{path}?filter={quote(text)}" for text in filters))


def differs(topic: str, consul: int, polder: int, method: str, path: str, body: Any = None) -> list[Step]:
    """A request that is answered differently."""
    return [Step(method, path, body, difference=Difference(topic, consul, polder))]


def txn(*operations: tuple[str, str, dict[str, Any]]) -> list[Step]:
    """A transaction of KV operations: verb, key and further fields."""
    return put("txn", [{"KV": {"Verb": verb, "Key": key, **fields}} for verb, key, fields in operations])


VALUE = {"Value": b64encode(b"value").decode()}
WEB_1 = {
    "Name": "web",
    "ID": "web-1",
    "Address": "127.0.0.1",
    "Port": 80,
    "Tags": ["blue", "v1"],
    "Meta": {"env": "prod"},
    "Weights": {"Passing": 5, "Warning": 2},
    "Check": {"TTL": "1h", "Notes": "a note"},
}
WEB_2 = {
    "name": "web",
    "id": "web/2",
    "port": 81,
    "tags": ["green", "v1"],
    "enable_tag_override": True,
    "checks": [
        {"ttl": 3_600_000_000_000, "status": "passing"},
        {"ttl": "1h", "name": "second", "status": "warning", "deregister_critical_service_after": "90m"},
    ],
}
WEB = get(
    "health/service/web",
    "health/service/web?passing",
    "health/checks/web",
    "health/state/any",
    "health/state/critical",
    "agent/checks",
    "agent/health/service/name/web?format=text",
    "agent/health/service/id/web-1?format=text",
)

AGENT = [
    *put("agent/service/register", WEB_1, WEB_2, {"Name": "bare", "Check": {}}),
    *WEB,
    *get("agent/services", "agent/service/web-1", "agent/service/web/2", "agent/service/none"),
    *get("agent/health/service/id/web-1", "agent/health/service/name/web"),
    *get("agent/health/service/id/none", "agent/health/service/name/none"),
    *get("catalog/services", "catalog/service/web", "catalog/service/WEB", "catalog/service/none"),
    *get("catalog/service/web?tag=BLUE", "health/service/web?tag=v1&tag=green", "health/service/web?tag=none"),
    *get("health/service/bare", "health/service/none", "health/service/web?passing=false", "health/state/other"),
    *get("catalog/node/<agent>", "catalog/node-services/<agent>", "health/node/<agent>", "catalog/datacenters"),
    *put("agent/check/pass/service:web-1?note=fine"),
    *WEB,
    *put("agent/service/register", WEB_1),
    *put("agent/check/update/service:web/2:2", {"Status": "passing", "Output": "better"}, {"Status": "other"}),
    *WEB,
    *put("agent/check/warn/service:web-1"),
    *put("agent/check/fail/service:web/2:1?note=down"),
    *WEB,
    *filtered(
        "health/service/web",
        "Service.Port == 80",
        'Service.Meta.env == "prod" or Service.Port != 81',
        "Service.Meta.env != prod",
        "green in Service.Tags and not (Service.Tags contains blue)",
        'Service.Meta["env"] contains ro',
        "Service.Meta is empty",
        "env not in Service.Meta",
        "Checks.Status == critical",
        "not Checks.Status == warning",
        "Service.ID matches `^web-\\d$`",
        "Service.Weights.Passing == 5 and Service.EnableTagOverride == false",
        "Service.Nothing == 1",
        "Service.Tags == blue",
        "Service.Port ==",
    ),
    *filtered("catalog/service/web", "ServicePort == 81", "blue in ServiceTags"),
    *filtered("agent/services", "Service == bare", 'Kind == ""'),
    *filtered("agent/checks", "Status != passing"),
    *filtered("health/state/any", "ServiceName == web and Status == warning"),
    *filtered("catalog/node/<agent>", "Port == 80"),
    *put("agent/service/maintenance/web-1?enable=true&reason=repairs"),
    *put("agent/maintenance?enable=true&reason=reboot"),
    *WEB,
    *put("agent/service/maintenance/web-1?enable=false"),
    *put("agent/maintenance?enable=false"),
    *put("agent/maintenance", text=True),
    *put("agent/service/maintenance/none?enable=true"),
    *put("agent/check/register", {"Name": "memory", "TTL": "1h"}),
    *put("agent/check/register", {"ID": "extra", "Name": "more", "TTL": "1h", "ServiceID": "web-1"}),
    *WEB,
    *put("agent/service/register", WEB_1),
    *get("health/checks/web"),
    *put("agent/service/register?replace-existing-checks=true", WEB_1),
    *put("agent/check/deregister/memory"),
    *put("agent/service/deregister/web/2"),
    *WEB,
]

EXTERNAL = {
    "ID": "40e4a748-2192-161a-0510-9bf59fe950b5",
    "Node": "external",
    "Address": "192.0.2.1",
    "NodeMeta": {"rack": "a"},
    "TaggedAddresses": {"wan": "192.0.2.2"},
    "Service": {"Service": "db", "Port": 5432, "Tags": ["primary"]},
    "Checks": [{"Name": "db", "ServiceID": "db", "Status": "passing"}, {"CheckID": "host", "Name": "The host"}],
}
DB = get("health/service/db", "catalog/service/db", "catalog/node/external", "health/node/external")

CATALOG = [
    *put("catalog/register", EXTERNAL),
    *DB,
    *get("catalog/nodes?node-meta=rack:a", "catalog/services?node-meta=rack:a", "health/service/db?node-meta=rack:b"),
    *filtered("catalog/nodes", "Meta.rack == a"),
    *put(
        "catalog/register", {"Node": "external", "SkipNodeUpdate": True, "Check": {"Name": "host", "Status": "warning"}}
    ),
    *DB,
    *put("catalog/deregister", {"Node": "external", "CheckID": "host"}),
    *DB,
    *put("catalog/deregister", {"Node": "external", "ServiceID": "db"}),
    *DB,
    *put("catalog/deregister", {"Node": "external"}, {"Node": "external"}),
    *DB,
    *get("catalog/node-services/external"),
    *put("catalog/register", {"Node": "external"}, {"Address": "192.0.2.1"}, text=True),
    *put("catalog/deregister", {}, text=True),
]

KV = [
    *get("kv/a", "kv/a?recurse", "kv/a?keys", "kv/?keys", "kv/"),
    *put("kv/a", b"one", b""),
    *put("kv/a/b?flags=18446744073709551615", bytes(range(256))),
    *put("kv/a/c/d%20%C3%A4", b"deep"),
    *get("kv/a", "kv/a/b", "kv/a/b?raw", "kv/a?recurse", "kv/a/?keys", "kv/a/?keys&separator=/", "kv/?recurse=&stale="),
    *put("kv/a?cas=0", b"no"),
    *put("kv/a?cas=999999", b"no"),
    *put("kv/new?cas=0", b"yes"),
    *put("kv/a?cas=1&acquire=x", b""),
    *put("kv/large", b"x" * 524_288, b"x" * 524_289),
    *delete("kv/large", "kv/none", "kv/a?cas=0", "kv/none?cas=4", "kv/a/?recurse", "kv/", "kv/a?cas=1&recurse"),
    *get("kv/?keys"),
    *txn(("set", "t", VALUE | {"Flags": 3}), ("get", "t", {}), ("get-tree", "n", {}), ("check-not-exists", "u", {})),
    *txn(("set", "u", VALUE), ("cas", "t", VALUE | {"Index": 1})),
    *txn(("get", "u", {})),
    *txn(("check-not-exists", "t", {})),
    *txn(("check-index", "t", {"Index": 1})),
    *txn(("cas", "u", VALUE), ("delete", "t", {}), ("delete-tree", "n", {})),
    *txn(("get", "u", {})),
    *txn(*[("get", "u", {})] * 129),
    *get("kv/?recurse"),
]

SESSIONS = [
    *put("session/create", {"Name": "first", "TTL": "1h", "LockDelay": "0s"}, None),
    *put("session/create", {"LockDelay": 5, "Behavior": "delete", "Checks": []}),
    *get("session/info/<session 0>", "session/list", "session/node/<agent>", f"session/info/{NO_SESSION}"),
    *put("session/renew/<session 0>"),
    *put("kv/lock?acquire=<session 0>", b"first", b"again"),
    *put("kv/lock?acquire=<session 1>", b"second"),
    *put("kv/lock?release=<session 1>"),
    *get("kv/lock"),
    *put("session/destroy/<session 0>"),
    *get("kv/lock"),
    *put("kv/lock?acquire=<session 1>", b"second"),
    *txn(("check-session", "lock", {"Session": "<session 1>"}), ("lock", "gone", VALUE | {"Session": "<session 2>"})),
    *put("session/destroy/<session 1>"),
    *put("kv/lock?acquire=<session 2>", b"during the lock delay"),
    *put("session/destroy/<session 2>"),
    *get("kv/lock", "kv/gone", "session/list"),
    *put(f"kv/free?acquire={NO_SESSION}", text=True),
    *put(f"kv/lock?release={NO_SESSION}"),
    *put(f"session/renew/{NO_SESSION}", text=True),
    *put(f"session/destroy/{NO_SESSION}"),
    *put("session/create", {"TTL": "1s"}, {"Checks": ["none"]}, text=True),
    *put("session/create", {"Behavior": "other"}, {"TTL": "soon"}),
    *differs("Sessions", 500, 200, "PUT", "session/create", {"Node": "none"}),
    *differs("Sessions", 500, 200, "GET", "session/info/x"),
]

REFUSALS = [
    *put("agent/service/register", {}, {"Name": "a", "Other": 1}, {"Name": "a", "Address": "0.0.0.0"}, text=True),
    *put(
        "agent/service/register",
        None,
        b"{",
        {"Name": "a", "Port": "x"},
        {"Name": "a", "Meta": {"a b": "c"}},
        {"Name": "a", "Meta": {"a": "c" * 513}},
        {"Name": "a", "Weights": {"Passing": 0, "Warning": 1}},
        {"Name": "a", "Check": {"TTL": "soon"}},
        {"Name": "a", "Check": {"TTL": "1h", "Status": "other"}},
        {"Name": "a", "Check": {"TCP": "127.0.0.1:1"}},
        {"Name": "a", "Check": {"Notes": "no kind"}},
    ),
    *put("agent/check/register", {"TTL": "1h"}, {"Name": "a"}, text=True),
    *[
        Step("GET", path, text=True)
        for path in (
            "catalog/nodes?index=x",
            "catalog/nodes?wait=5",
            "catalog/nodes?stale&consistent",
            "catalog/nodes?dc=other",
            "health/service/",
            "health/service/web?passing=x",
        )
    ],
    Step("POST", "kv/a", text=True),
    *get("nothing"),
    *differs("Unknown ids", 200, 404, "PUT", "agent/service/deregister/none"),
    *differs("Unknown ids", 200, 404, "PUT", "agent/check/deregister/none"),
    *differs("Unknown ids", 500, 404, "PUT", "agent/check/pass/none"),
    *differs("Unknown ids", 500, 404, "PUT", "agent/check/register", {"Name": "a", "TTL": "1h", "ServiceID": "none"}),
    *differs("Malformed numbers", 500, 400, "PUT", "kv/a?cas=x"),
    *differs("Malformed numbers", 200, 400, "PUT", "agent/service/register", {"Name": "a", "Port": 70000}),
    *differs("Transactions", 409, 400, "PUT", "txn", [{"KV": {"Verb": "other", "Key": "a"}}]),
    *differs("Filters", 500, 200, "GET", f"catalog/nodes?filter={quote('Address is empty')}"),
    *differs("Later fields", 400, 200, "PUT", "agent/service/register", {"Name": "a", "Locality": None}),
    *differs("Namespaces", 400, 404, "GET", "catalog/services?ns=other"),
    *differs("Unsupported features", 401, 501, "GET", "acl/tokens"),
    *differs("Unsupported features", 200, 501, "GET", "query"),
    *differs(
        "Unsupported features",
        500,
        501,
        "PUT",
        "agent/check/register",
        {"Name": "a", "Args": ["true"], "Interval": "1s"},
    ),
]

SCRIPT = [*AGENT, *CATALOG, *KV, *SESSIONS, *REFUSALS]
