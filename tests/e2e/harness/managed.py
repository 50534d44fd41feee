"""A secure node on which tests create tenants, each with a namespace and an admin."""

import json
import os
import pty
import shlex
import subprocess
from typing import Any

from . import proc
from .cluster import ADMIN_SECONDS
from .secure import SecureNodes

QUESTION = b"[y/N]"


class Managed(SecureNodes):
    """Helpers act as root unless they are given a user."""

    def __init__(self) -> None:
        super().__init__({"auth.required": "true"}, nodes=1, discovery=True)

    def call(
        self, method: str, path: str, body: Any = None, user: str = "root", headers: dict[str, str] | None = None
    ) -> tuple[int, Any]:
        """The status and the JSON body of a response of the admin API."""
        headers = {"Content-Type": "application/json", **(headers or {})}
        payload = None if body is None else json.dumps(body)
        status, answer = self.request(0, method, f"/api/v1{path}", payload, headers, user=user)
        return status, json.loads(answer or "{}")

    def ok(self, method: str, path: str, body: Any = None, user: str = "root") -> Any:
        """The body of a response that must succeed."""
        status, answer = self.call(method, path, body, user)
        assert status < 300, (method, path, answer)
        return answer

    def redis(self, namespace: str, *commands: str, user: str = "root") -> list[Any]:
        """The replies to commands whose words are separated by blanks."""
        body = {"namespace": namespace, "commands": [command.split() for command in commands]}
        return self.ok("POST", "/data/redis", body, user)["replies"]

    def keys(self, namespace: str) -> set[str]:
        """All keys of a Redis namespace."""
        return set(self.redis(namespace, "KEYS *")[0])

    def _words(self, line: str, user: str) -> list[Any]:
        node = self.nodes[0]
        return [*self.command, *shlex.split(line), "--http", f"https://{node.host}:{node.http}", *self.flags(user)]

    def script(self, line: str, user: str = "root") -> tuple[int, str]:
        """The exit code and all output of a `polder` command that has no terminal."""
        pipes: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(self._words(line, user), **pipes, text=True, check=False, timeout=ADMIN_SECONDS)
        return done.returncode, done.stdout

    def polder(self, line: str, user: str = "root") -> str:
        """The output of a command that must succeed."""
        code, said = self.script(line, user)
        assert code == 0, (line, said)
        return said

    def printed_json(self, line: str, user: str = "root") -> Any:
        """The JSON of a command that must succeed. A slow one also reports its progress, on standard error."""
        options: dict[str, Any] = {"stdin": subprocess.DEVNULL, "capture_output": True, "timeout": ADMIN_SECONDS}
        done = subprocess.run(self._words(line, user), **options, text=True, check=False)
        assert done.returncode == 0, (line, done.stdout, done.stderr)
        return json.loads(done.stdout)

    def on_terminal(self, line: str, answer: str) -> tuple[int, str]:
        """The exit code and the screen of a command whose question, if it asks one, gets this answer."""
        keyboard, terminal = pty.openpty()
        with subprocess.Popen(self._words(line, "root"), stdin=terminal, stdout=terminal, stderr=terminal) as process:
            os.close(terminal)
            screen = b""
            try:
                while chunk := os.read(keyboard, 4096):
                    if QUESTION not in screen and QUESTION in screen + chunk:
                        os.write(keyboard, f"{answer}\n".encode())
                    screen += chunk
            except OSError:
                pass  # Linux reports the end of a terminal as an error.
            os.close(keyboard)
            return process.wait(ADMIN_SECONDS), screen.decode()

    def add_tenant(self, name: str) -> str:
        """Creates the namespaces NAME and NAME-old, and returns their admin."""
        for namespace in (name, f"{name}-old"):
            self.polder(f"namespace create {namespace} --layout single")
        self.polder(f"role create {name}-admins --namespace {name},{name}-old --right manage")
        self.polder(f"user create {name}-admin --role {name}-admins --no-password")
        return f"{name}-admin"

    def certificate(self, erasure: int) -> Any:
        """Waits for the end of an erasure, and returns the statement of its certificate."""

        def find() -> Any:
            found = self.ok("POST", "/privacy/erasures/query", {"after": erasure - 1, "limit": 1})["erasures"]
            return found[0].get("certificate")

        return proc.wait_for("a certificate", find)["statement"]
