"""Loopback servers for health checks to probe, and helpers to register and read checks."""

import asyncio
import io
import socket
import ssl
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPMessage, parse_headers
from typing import Any, Self
from urllib.parse import parse_qs, urlsplit

from . import proc
from .consul import LOOPBACK, Client
from .nodes import Nodes
from .scrapes import Scrape

BACKLOG = 1024


@dataclass
class Seen:
    """A request that a target received."""

    method: str
    path: str
    headers: HTTPMessage
    body: bytes


def response(status: int, body: bytes = b"", location: str | None = None) -> bytes:
    """A complete HTTP response."""
    redirect = f"Location: {location}\r\n" if location else ""
    return f"HTTP/1.1 {status} X\r\n{redirect}Content-Length: {len(body)}\r\n\r\n".encode() + body


# For each path: what is sent first, and what is then repeated until the client leaves. Without the latter, the target stalls.
MISBEHAVIOURS = {
    "/hang": (b"", b""),
    "/stalled-body": (b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nstart", b""),
    "/endless-body": (b"HTTP/1.1 200 OK\r\n\r\n", b"x" * 4096),
    "/endless-header": (b"HTTP/1.1 200 OK\r\nLong: ", b"x" * 4096),
    "/endless-interim": (b"", b"HTTP/1.1 102 Processing\r\n\r\n" * 100),
    "/not-http": (b"-ERR unknown command\r\n", b""),
}


class Target:
    """An HTTP server, for use with `with`. It runs in one thread, so it keeps up on a busy machine.

    `/status/N` answers N, `/redirect/N?to=URL` redirects, `/loop` redirects to itself, and `MISBEHAVIOURS` has more.
    Any other path answers with the status that its function in `scripts` returns, or with 200.
    """

    def __init__(self, host: str = LOOPBACK, port: int = 0, tls: ssl.SSLContext | None = None) -> None:
        self.listener = socket.create_server((host, port))
        self.tls = tls
        self.port = self.listener.getsockname()[1]
        self.address = f"{host}:{self.port}"
        self.url = f"{'https' if tls else 'http'}://{self.address}"
        self.scripts: dict[str, Callable[[], int]] = {}
        self.requests: list[Seen] = []
        self.accepted: list[tuple[str, int]] = []
        self.open: set[asyncio.StreamWriter] = set()
        self.client_certificates: list[bytes | None] = []
        self.ended = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._run()), daemon=True)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        self.thread.join()

    def seen(self, path: str) -> list[Seen]:
        """The requests for one path."""
        return [request for request in self.requests if urlsplit(request.path).path == path]

    async def _run(self) -> None:
        server = await asyncio.start_server(self._accept, sock=self.listener, ssl=self.tls, backlog=BACKLOG)
        await asyncio.to_thread(self.ended.wait)
        server.close()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.accepted.append(writer.get_extra_info("peername"))
        if secured := writer.get_extra_info("ssl_object"):
            self.client_certificates.append(secured.getpeercert(binary_form=True))
        self.open.add(writer)
        with suppress(OSError, EOFError, asyncio.CancelledError):
            await self._serve(reader, writer)
        self.open.discard(writer)
        writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = io.BytesIO(await reader.readuntil(b"\r\n\r\n"))
        method, path, _ = head.readline().decode().split()
        headers = parse_headers(head)
        body = await reader.readexactly(int(headers.get("Content-Length", 0)))
        self.requests.append(Seen(method, path, headers, body))
        start, repeated = MISBEHAVIOURS.get(path) or (self._answer(path), b"")
        writer.write(start)
        while repeated:
            writer.write(repeated)
            await writer.drain()
            await asyncio.sleep(0)
        await reader.read()

    def _answer(self, target: str) -> bytes:
        url = urlsplit(target)
        match url.path.split("/")[1:]:
            case ["status", status]:
                return response(int(status), b"" if status == "204" else b"the body")
            case ["redirect", status]:
                return response(int(status), location=parse_qs(url.query)["to"][0])
            case ["loop"]:
                return response(302, location="/loop")
        return response(self.scripts.get(url.path, lambda: 200)())


class Checks:
    """Registers instances that have one check each, named as their service, and reads that check through one node."""

    def __init__(self, system: Nodes, index: int = 0) -> None:
        self.client = Client(system.nodes[index].consul)

    def add(self, name: str, **check: Any) -> None:
        """Registers an instance. An active check runs every second."""
        interval = {} if "TTL" in check else {"Interval": "1s"}
        self.client.register(name, Check={**interval, **check})

    def read(self, name: str, **query: Any) -> dict[str, Any] | None:
        """The check; `None` without the instance."""
        return next(iter(self.client.get(f"health/checks/{name}", **query)), None)

    def status(self, name: str, **query: Any) -> str | None:
        """The check's status."""
        return (self.read(name, **query) or {}).get("Status")

    def result(self, name: str) -> tuple[str, str]:
        """The status and output, once there is an output."""
        check = proc.wait_for(f"a result of {name}", lambda: (check := self.read(name))["Output"] and check)
        return check["Status"], check["Output"]

    def remove(self, *names: str) -> None:
        """Deregisters instances."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.client.deregister, names))


def probes(system: Nodes, index: int, **labels: str) -> float:
    """How many probes with these labels one node has finished."""
    return Scrape(system, index).sum("polder_probes_total", **labels)
