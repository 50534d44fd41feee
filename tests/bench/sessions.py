"""A session read with touch, beside a GET through the HTTP data API of the same cluster."""

import json
import tempfile
import urllib.request
from collections.abc import Iterator
from typing import Any

from . import generators
from .endpoint import Endpoint
from .meter import Sample
from .results import Bench, Result, rates
from .systems import Polder

SECONDS = 5
CLIENTS = 64
SESSIONS = 1_000
VALUE = "v" * generators.VALUE_BYTES
JSON = "application/json"


def post(system: Polder, path: str, body: dict[str, Any]) -> Any:
    """The response to one request."""
    url = f"http://127.0.0.1:{system.cluster.nodes[0].http}/api/v1/{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": JSON})
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)


class Reader(Endpoint):
    """Clients that send one kind of request to the leader of its namespace."""

    def __init__(self, system: Polder, namespace: str, path: str, body: dict[str, Any], *options: str) -> None:
        super().__init__(path, system.cluster.nodes[system.cluster.wait_leader(namespace)].http, system.pids)
        self.options = ("--method", "POST", "--path", f"/api/v1/{path}", "--header", f"Content-Type: {JSON}", *options)
        self.options += ("--body", json.dumps(body), "--expect", VALUE)

    def measure(self, seconds: int) -> Sample:
        """One run."""
        return generators.load(self, "http", seconds, CLIENTS, *self.options, keys=SESSIONS)


def rows(bench: Bench) -> Iterator[Result]:
    """Both reads are linearizable, and return the same value."""
    with Polder() as system, tempfile.NamedTemporaryFile("w") as ids:
        post(system, "data/redis", {"commands": [["SET", f"key{n}", VALUE] for n in range(SESSIONS)]})
        for n in range(SESSIONS):
            print(post(system, "sessions", {"user": f"user{n}", "data": {"value": VALUE}})["id"], file=ids, flush=True)
        system.cluster.settle()
        session = Reader(system, "sessions", "sessions/read", {"id": "{line}", "touch": True}, "--lines", ids.name)
        get = Reader(system, "default", "data/redis", {"commands": [["GET", "key{n}"]]})
        pair = bench.alternate(session, get, lambda reader: reader.measure(max(1, round(SECONDS * bench.scale))))
        yield rates(f"Session read with touch, beside Polder's GET over HTTP, {CLIENTS} clients", pair, 0.5)
