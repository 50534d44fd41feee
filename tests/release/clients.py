"""HTTP, Redis and the command line, as the release fixtures use them."""

import contextlib
import http.client
import json
import os
import subprocess

from e2e.harness.proc import DEADLINE_SECONDS
from e2e.harness.resp import Connection, ReplyError


@contextlib.contextmanager
def request(port, method, path, body=None, headers=None):
    """The response to one HTTP request on loopback, with its body still unread."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_SECONDS)) as connection:
        connection.request(method, path, body, {"Content-Type": "application/json", **(headers or {})})
        yield connection.getresponse()


def fetch(port, path, body=None, headers=None):
    """Status and text of a GET, or of a POST of `body` as JSON."""
    method, body = ("GET", None) if body is None else ("POST", json.dumps(body))
    with request(port, method, path, body, headers) as response:
        return response.status, response.read().decode()


def api(node, method, path, body=None, headers=None):
    """The JSON response of an operation of the admin API, which has to succeed."""
    with request(node.http, method, f"/api/v1/{path}", None if body is None else json.dumps(body), headers) as response:
        text = response.read().decode()
    if response.status >= 300:
        raise RuntimeError(f"{method} {path}: {response.status} {text}")
    return json.loads(text or "null")


def columns(objects, *fields):
    """Some fields of each JSON object, as tuples. Responses may gain others."""
    return [tuple(item[field] for field in fields) for item in objects]


def run(binary, *words, variables=None, cwd=None):
    """Runs the program to its end, without the user's profiles, and with no POLDER_ variables but the given ones."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("POLDER_")}
    return subprocess.run(
        [binary, *map(str, words)],
        env=environment | {"XDG_CONFIG_HOME": str(cwd or "/nonexistent")} | (variables or {}),
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE_SECONDS,
        check=False,
    )


def admin(system, *words):
    """An admin command to the first node, which has to succeed; returns its output."""
    done = run(system.command[0], *words, "--http", f"127.0.0.1:{system.nodes[0].http}", cwd=system.data)
    if done.returncode != 0:
        raise RuntimeError(f"polder {' '.join(words)} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def redis_writes(port, commands):
    """Pipelines commands that have to succeed."""
    with Connection(port) as connection:
        replies = zip(commands, connection.pipeline(commands), strict=True)
    if errors := [f"{command!r:.100}: {reply}" for command, reply in replies if isinstance(reply, ReplyError)]:
        raise RuntimeError(errors[:5])


def redis_reads(name, port, reads):
    """Pipelines (command, wanted reply) and yields (what, got, wanted). A set or a dict is a reply in any order."""
    with Connection(port) as connection:
        replies = connection.pipeline([command for command, _ in reads])
    for (command, wanted), reply in zip(reads, replies, strict=True):
        yield f"{name}: {command!r:.200}", _ordered_like(wanted, _comparable(reply)), _comparable(wanted)


def _comparable(value):
    """Text as bytes, and an error as its code."""
    match value:
        case ReplyError():
            return f"error {value.code}".encode()
        case str():
            return value.encode()
        case list():
            return [_comparable(item) for item in value]
        case set():
            return sorted(map(_comparable, value))
        case dict():
            return sorted([_comparable(name), _comparable(item)] for name, item in value.items())
    return value


def _ordered_like(wanted, reply):
    if isinstance(reply, list) and isinstance(wanted, dict):
        return sorted(reply[at : at + 2] for at in range(0, len(reply), 2))
    return sorted(reply) if isinstance(reply, list) and isinstance(wanted, set) else reply
