"""A client of Polder's HTTP APIs that fails over between nodes."""

import http.client
import json
import random
import time
import uuid
from dataclasses import dataclass
from typing import Any

HOST = "127.0.0.1"
# How long a request is repeated. An election takes far less.
RETRY_SECONDS = 20.0
RETRY_PAUSE_SECONDS = 0.05
# Longer than any wait that this example asks for.
RESPONSE_SECONDS = 15.0
# Error replies after which a command can be repeated. For the last one, only because the shop's writes are repeatable.
TRANSIENT_REPLIES = ("CLUSTERDOWN", "TRYAGAIN", "BUSY", "LOADING", "UNBLOCKED", "UNKNOWNOUTCOME")


class Unavailable(Exception):
    """No server gave an answer in time."""


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> Any:
        """The body of a successful response."""
        if self.status >= 400:
            raise RuntimeError(f"status {self.status}: {self.body.decode(errors='replace')}")
        return json.loads(self.body) if self.body else None


def send(
    host: str, port: int, request: tuple[str, str, bytes], headers: dict[str, str], timeout: float
) -> Response | None:
    """Sends a method, path and body on a new connection. Returns None if the connection fails or breaks."""
    connection = http.client.HTTPConnection(host, port, timeout=timeout)
    try:
        connection.request(*request, headers)
        answer = connection.getresponse()
        response = Response(answer.status, answer.headers, answer.read())
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()
    # http.client takes a head that was cut off for a whole one.
    return (
        response
        if "Content-Length" in response.headers or "Transfer-Encoding" in response.headers or response.status == 204
        else None
    )


@dataclass(frozen=True)
class Cluster:
    """The ports of one API on all nodes."""

    ports: list[int]

    def request(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Response:
        """Repeats a request on random nodes until one answers without a server error. It must be safe to repeat."""
        request = (method, path, b"" if body is None else json.dumps(body).encode())
        headers = {"Content-Type": "application/json"} | (headers or {})
        deadline = time.monotonic() + RETRY_SECONDS
        while time.monotonic() < deadline:
            response = send(HOST, random.choice(self.ports), request, headers, RESPONSE_SECONDS)
            if response and response.status < 500:
                return response
            time.sleep(RETRY_PAUSE_SECONDS)
        raise Unavailable(f"{method} {path}")

    def redis(self, *words: str) -> Any:
        """Runs a Redis command that is safe to repeat."""
        deadline = time.monotonic() + RETRY_SECONDS
        while time.monotonic() < deadline:
            [reply] = self.request("POST", "/api/v1/data/redis", {"commands": [words]}).json()["replies"]
            error = reply.get("error") if isinstance(reply, dict) else None
            if error is None:
                return reply
            if not error.startswith(TRANSIENT_REPLIES):
                raise RuntimeError(error)
            time.sleep(RETRY_PAUSE_SECONDS)
        raise Unavailable(words[0])

    def poll(self, *words: str) -> None:
        """Runs a blocking command once, for its effect. The caller finds that in the data, whatever the answer is."""
        request = ("POST", "/api/v1/data/redis", json.dumps({"commands": [words]}).encode())
        headers = {"Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}
        response = send(HOST, random.choice(self.ports), request, headers, RESPONSE_SECONDS)
        if response is None or response.status != 200:
            time.sleep(RETRY_PAUSE_SECONDS)
