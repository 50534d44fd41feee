"""A client of `/api/v1/sessions` on one node."""

import http.client
import json
from contextlib import closing
from typing import Any

from . import proc
from .nodes import Nodes
from .secure import SecureNodes


class SessionError(Exception):
    """An error of the API."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class Sessions:
    """On a secure cluster it logs in with the certificate of `login`. `issued` has the ids that all clients were given."""

    issued: list[str] = []  # noqa: RUF012 - shared on purpose

    def __init__(self, system: Nodes, index: int = 0, login: str = "root", **defaults: Any) -> None:
        self.node, self.defaults = system.nodes[index], defaults
        self.context = system.context(login) if isinstance(system, SecureNodes) else None

    def send(self, operation: str, body: bytes, headers: dict[str, str] | None = None) -> tuple[int, bytes]:
        """The status and body of an answer."""
        address = (self.node.host, self.node.http)
        if self.context:
            connection = http.client.HTTPSConnection(*address, timeout=proc.DEADLINE_SECONDS, context=self.context)
        else:
            connection = http.client.HTTPConnection(*address, timeout=proc.DEADLINE_SECONDS)
        path = "/api/v1/sessions" + ("" if operation == "create" else f"/{operation}")
        with closing(connection):
            connection.request("POST", path, body, {"Content-Type": "application/json", **(headers or {})})
            answer = connection.getresponse()
            return answer.status, answer.read()

    def call(self, operation: str, **fields: Any) -> dict:
        """The answer to an operation that must succeed."""
        status, body = self.send(operation, json.dumps(self.defaults | fields).encode())
        answer = json.loads(body)
        if status >= 400:
            raise SessionError(answer["error"]["code"], answer["error"]["message"])
        if "id" in answer:
            self.issued.append(answer["id"])
        return answer

    def outcome(self, operation: str, **fields: Any) -> str:
        """`ok`, or the code of the error."""
        try:
            self.call(operation, **fields)
        except SessionError as error:
            return error.code
        return "ok"

    def create(self, user: str | None, **fields: Any) -> str:
        """The id of a new session."""
        return self.call("create", user=user, **fields)["id"]

    def is_live(self, session_id: str) -> bool:
        """Whether a read without a touch finds a session."""
        outcome = self.outcome("read", id=session_id, touch=False)
        assert outcome in ("ok", "session_not_found"), outcome
        return outcome == "ok"

    def listed(self, user: str | None, limit: int = 1000) -> list[dict]:
        """The sessions of all pages."""
        found, after = [], None
        while True:
            page = self.call("query", user=user, after=after, limit=limit)
            found += page["sessions"]
            if not (after := page["next"]):
                return found
