"""Programs that consume the registry, configured as docs/develop/discovery.md says, and web servers for them to find.

The configurations have fixed ports, so a test needs a network namespace of its own.
"""

import http.client
import json
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from . import conda, proc
from .cluster import ROOT, Node
from .consul import LOOPBACK, Client

MANUAL = ROOT / "docs/develop/discovery.md"
HAPROXY = "/usr/sbin/haproxy"
CONSUL_PORT, DNS_PORT = 8500, 8600
TRAEFIK_PORT, HAPROXY_PORT, PROMETHEUS_PORT = 8080, 8081, 9090
# The settings of nodes behind a `balancer`.
BEHIND_BALANCER = {"trusted_proxies.proxy_protocol": LOOPBACK}


def documented(name: str, nodes: list[Node]) -> str:
    """The manual's code block that begins with the comment `# name`, with the addresses of these nodes."""
    text = re.search(rf"^# {re.escape(name)}\n(.*?)^```", MANUAL.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)[
        1
    ]
    for node in nodes:
        for usual, port in ((CONSUL_PORT, node.consul), (DNS_PORT, node.dns)):
            text = text.replace(f"polder{node.index + 1}.example:{usual}", f"{node.host}:{port}")
    return text


def fetch(port: int, path: str = "/", host: str = "localhost") -> str:
    """The body of a successful GET; otherwise a text that begins with `failed`."""
    connection = http.client.HTTPConnection(LOOPBACK, port, timeout=proc.DEADLINE_SECONDS)
    try:
        connection.request("GET", path, headers={"Host": host})
        answer = connection.getresponse()
        return answer.read().decode() if answer.status == http.HTTPStatus.OK else f"failed: status {answer.status}"
    except (OSError, http.client.HTTPException) as error:
        return f"failed: {type(error).__name__}"
    finally:
        connection.close()


@contextmanager
def running(config: Path, text: str, *words: str) -> Iterator[None]:
    """Writes a configuration, and runs a program in its folder. The end of its log is shown after an error."""
    config.write_text(text, encoding="utf-8")
    log = config.with_suffix(".log")
    with open(log, "ab") as out:
        process = subprocess.Popen(words, cwd=config.parent, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    try:
        yield
    except BaseException:
        print(f"  ---- end of {log.name} ----\n" + "\n".join(log.read_text(errors="replace").splitlines()[-15:]))
        raise
    finally:
        process.kill()
        process.wait()


@contextmanager
def balancer(folder: Path, nodes: list[Node], host: str = LOOPBACK) -> Iterator[Client]:
    """HAProxy in front of the nodes' Consul ports, and a client of it."""
    text = documented("consul-balancer.cfg", nodes).replace(f"bind {LOOPBACK}:", f"bind {host}:")
    config, client = folder / f"balancer-{host}.cfg", Client(CONSUL_PORT, host)
    with running(config, text, HAPROXY, "-db", "-f", config.name):
        proc.wait_for("the balancer", client.leader)
        yield client


@contextmanager
def consumers(folder: Path, nodes: list[Node]) -> Iterator[None]:
    """Prometheus, Traefik and HAProxy. The first two need a `balancer`."""
    offline = "global:\n  checkNewVersion: false\n  sendAnonymousUsage: false\n"
    prometheus = [conda.program("prometheus-2.34", "prometheus"), "--config.file=prometheus.yml"]
    prometheus += [f"--web.listen-address={LOOPBACK}:{PROMETHEUS_PORT}", "--storage.tsdb.path=prometheus"]
    traefik = [conda.program("traefik-3.7", "traefik"), "--configFile=traefik.yml"]
    with (
        running(folder / "prometheus.yml", documented("prometheus.yml", nodes), *prometheus),
        running(folder / "traefik.yml", documented("traefik.yml", nodes) + offline, *traefik),
        running(folder / "haproxy.cfg", documented("haproxy.cfg", nodes), HAPROXY, "-db", "-f", "haproxy.cfg"),
    ):
        yield


def scraped() -> list[str]:
    """Prometheus' targets; each that it has not scraped successfully is marked."""
    body = fetch(PROMETHEUS_PORT, "/api/v1/targets?state=active")
    if body.startswith("failed"):
        return [body]
    targets = json.loads(body)["data"]["activeTargets"]
    return sorted(target["labels"]["instance"] + ("" if target["health"] == "up" else "?") for target in targets)


class WebServer(ThreadingHTTPServer):
    """Answers `/` with its name even while `/health` fails, so that only the registry can take it out of a consumer's rotation."""

    def __init__(self, name: str) -> None:
        super().__init__((LOOPBACK, 0), _Handler)
        self.name = name
        self.is_healthy = True
        self.url = f"http://{LOOPBACK}:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Handler(BaseHTTPRequestHandler):
    server: WebServer

    def do_GET(self) -> None:
        body = (self.server.name if self.path == "/" else "web_ready 1\n").encode()
        self.send_response(500 if self.path == "/health" and not self.server.is_healthy else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Logs nothing."""
