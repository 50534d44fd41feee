"""A client for Consul's HTTP API, and real Consul servers to compare Polder with."""

import http.client
import json
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote, urlencode

from . import conda, proc

LOOPBACK = "127.0.0.1"
# Each server listens on one port of each kind.
PORT_KINDS = ("http", "dns", "server", "serf_lan")


@dataclass
class Answer:
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode(errors="replace")

    @property
    def index(self) -> int:
        """The index for a blocking query."""
        return int(self.headers["X-Consul-Index"])

    def json(self) -> Any:
        """The body as JSON; `None` when it is empty."""
        return json.loads(self.body) if self.body else None


class Refused(Exception):
    """The status of a response was not 200."""


@dataclass
class Client:
    """Sends each request on a connection of its own. `source` is the local address, which stands for the caller's host."""

    port: int
    host: str = LOOPBACK
    token: str | None = None
    source: str | None = None

    def request(
        self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None, **query: Any
    ) -> Answer:
        """`path` is below `/v1/` and is sent as given. A body other than bytes is sent as JSON. A list repeats a query parameter."""
        target = f"/v1/{path}" + (("&" if "?" in path else "?") + urlencode(query, doseq=True) if query else "")
        sent = {**({"X-Consul-Token": self.token} if self.token else {}), **(headers or {})}
        payload = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        source = (self.source, 0) if self.source else None
        connection = http.client.HTTPConnection(
            self.host, self.port, timeout=proc.DEADLINE_SECONDS, source_address=source
        )
        try:
            connection.request(method, target, payload, sent)
            response = connection.getresponse()
            return Answer(response.status, response.headers, response.read())
        finally:
            connection.close()

    def call(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """The JSON of a request that must succeed."""
        answer = self.request(method, path, body, **query)
        if answer.status != http.HTTPStatus.OK:
            raise Refused(f"{method} /v1/{path}: {answer.status} {answer.text}")
        return answer.json()

    def get(self, path: str, **query: Any) -> Any:
        """The JSON of a GET that must succeed."""
        return self.call("GET", path, **query)

    def put(self, path: str, body: Any = None, **query: Any) -> Any:
        """The JSON of a PUT that must succeed."""
        return self.call("PUT", path, body, **query)

    def register(self, name: str, **fields: Any) -> None:
        """Registers an instance through the agent API, as in `register("web", ID="web-1", Port=80)`."""
        self.put("agent/service/register", {"Name": name, **fields})

    def deregister(self, instance: str) -> None:
        """Deregisters an instance through the agent API."""
        self.put(f"agent/service/deregister/{quote(instance)}")

    def passing(self, name: str, **query: Any) -> list[str]:
        """The sorted ids of the instances whose checks all pass."""
        return sorted(
            entry["Service"]["ID"] for entry in self.get(f"health/service/{quote(name)}", passing="", **query)
        )

    def leader(self) -> str | None:
        """The leader's address; `None` when there is none or the server does not answer."""
        try:
            return self.get("status/leader") or None
        except (OSError, Refused, http.client.HTTPException):
            return None


@dataclass
class Server:
    """Where one Consul server listens. `consul` and `dns` are named as on a Polder node."""

    index: int
    consul: int
    dns: int
    server: int
    serf_lan: int
    host: str = LOOPBACK


def program() -> str:
    """The path of the `consul` binary."""
    return conda.program("consul-1.7", "consul")


class RealConsul:
    """Consul on loopback, for use with `with`: one in-memory development agent, or several servers that keep their data on disk."""

    def __init__(self, servers: int = 1, settings: dict[str, Any] | None = None) -> None:
        kinds = len(PORT_KINDS)
        base = proc.free_base_port(range(servers * kinds))
        self.nodes = [
            Server(index, *range(base + index * kinds, base + (index + 1) * kinds)) for index in range(servers)
        ]
        self.settings = settings or {}
        self.data = Path(tempfile.mkdtemp(prefix="polder-consul-"))
        self.processes: dict[int, subprocess.Popen] = {}

    def __enter__(self) -> Self:
        try:
            for node in self.nodes:
                self.start_node(node.index)
            self.wait_ready()
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for index in list(self.processes):
            self.kill_node(index)
        for log in sorted(self.data.glob("*.log")) if kind else []:
            print(
                f"  ---- end of {log.name} ----\n" + "\n".join(log.read_text(errors="replace").splitlines()[-15:]),
                flush=True,
            )
        shutil.rmtree(self.data, ignore_errors=True)

    def client(self, index: int = 0) -> Client:
        """A client of one server."""
        return Client(self.nodes[index].consul)

    def start_node(self, index: int) -> None:
        """Starts one server and does not wait for it."""
        config = self.data / f"consul{index + 1}.json"
        config.write_text(json.dumps(self._config(self.nodes[index])), encoding="utf-8")
        words = [program(), "agent", *(["-dev"] if len(self.nodes) == 1 else []), "-config-file", str(config)]
        with open(config.with_suffix(".log"), "ab") as log:
            self.processes[index] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill_node(self, index: int) -> None:
        """kill -9 of one server, which stays down."""
        process = self.processes.pop(index)
        process.kill()
        process.wait()

    def wait_ready(self) -> None:
        """Waits until every server knows a leader, and the catalog lists all of them as healthy."""

        def ready(index: int) -> bool:
            if self.processes[index].poll() is not None:
                raise RuntimeError(f"Consul ended with exit code {self.processes[index].returncode}")
            client = self.client(index)
            return bool(client.leader()) and len(client.passing("consul", stale="")) == len(self.nodes)

        proc.wait_for("Consul to be ready", lambda: all(map(ready, self.processes)), every=0.1)

    def _config(self, node: Server) -> dict[str, Any]:
        ports = {
            "http": node.consul,
            "dns": node.dns,
            "server": node.server,
            "serf_lan": node.serf_lan,
            "serf_wan": -1,
            "grpc": -1,
        }
        config = {
            "node_name": f"consul{node.index + 1}",
            "bind_addr": node.host,
            "client_addr": node.host,
            "ports": ports,
            "disable_update_check": True,
            "log_level": "warn",
        }
        if len(self.nodes) > 1:
            config |= {
                "server": True,
                "bootstrap_expect": len(self.nodes),
                "data_dir": str(self.data / f"data{node.index + 1}"),
                "retry_join": [f"{other.host}:{other.serf_lan}" for other in self.nodes if other is not node],
                "retry_interval": "200ms",
                "performance": {"raft_multiplier": 1},
            }
        return config | self.settings
