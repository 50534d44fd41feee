"""A stateless web instance. It registers itself, serves the shop, and works off the queue while it is the leader."""

import argparse
import json
import logging
import re
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import logins
import orders
import registry
from cluster import HOST, Cluster, Unavailable
from serving import Handler, Server, set_up_logging, start_thread

log = logging.getLogger(__name__)

PAGE = Path(__file__).with_name("index.html")
COOKIE = "shop_session"
USER, ITEM, ID = r"[A-Za-z0-9_]{1,32}", r"[^\x00-\x1f\ud800-\udfff]{1,100}", r"[A-Za-z0-9-]{1,64}"


class Refused(Exception):
    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__(why)
        self.status = status


class Result(NamedTuple):
    body: dict[str, object]
    # The new value of the cookie; empty to delete it.
    session: str | None = None


class Shop(Handler):
    instance: str
    api: Cluster

    def respond(self, body: bytes) -> None:
        if (self.command, self.path) == ("GET", "/"):
            self.reply(HTTPStatus.OK, PAGE.read_bytes(), {"Content-Type": "text/html; charset=utf-8"})
            return
        try:
            status, result = HTTPStatus.OK, self.route(body)
        except Refused as refused:
            status, result = refused.status, Result({"error": str(refused)})
        except Unavailable:
            status, result = HTTPStatus.SERVICE_UNAVAILABLE, Result({"error": "the database is unavailable"})
        headers = {"Content-Type": "application/json", "Served-By": self.instance}
        if result.session is not None:
            expiry = "" if result.session else "; Max-Age=0"
            headers["Set-Cookie"] = f"{COOKIE}={result.session}; Path=/; HttpOnly; SameSite=Strict{expiry}"
        self.reply(status, json.dumps(result.body).encode(), headers)

    def route(self, body: bytes) -> Result:
        match self.command, self.path.split("/")[1:]:
            case "GET", ["health"]:
                return Result({})
            case "PUT", ["logins", login] if re.fullmatch(ID, login):
                user = field(body, "user", USER)
                return Result({"user": user}, logins.log_in(self.api, user, login))
            case "DELETE", ["login"]:
                logins.log_out(self.api, self.session())
                return Result({}, "")
            case "GET", ["orders"]:
                user = self.user()
                return Result({"user": user, "orders": orders.of_user(self.api, user)})
            case "PUT", ["orders", order] if re.fullmatch(ID, order):
                if not orders.place(self.api, self.user(), order, field(body, "item", ITEM)):
                    raise Refused(HTTPStatus.CONFLICT, "this ID belongs to an order for another item")
                return Result({"id": order})
        raise Refused(HTTPStatus.NOT_FOUND, "there is no such route")

    def session(self) -> str:
        found = re.search(rf"(?:^|; *){COOKIE}=([^;]+)", self.headers.get("Cookie", ""))
        if found is None:
            raise Refused(HTTPStatus.UNAUTHORIZED, "log in first")
        return found[1]

    def user(self) -> str:
        user = logins.user_of(self.api, self.session())
        if user is None:
            raise Refused(HTTPStatus.UNAUTHORIZED, "the session has ended")
        return user


def field(body: bytes, name: str, pattern: str) -> str:
    try:
        value = json.loads(body)[name]
    except (ValueError, LookupError, TypeError, RecursionError):
        value = None
    if not isinstance(value, str) or not re.fullmatch(pattern, value):
        raise Refused(HTTPStatus.BAD_REQUEST, f"send a JSON object whose field {name!r} matches {pattern}")
    return value


def persist(task: Callable[[], None]) -> None:
    """Repeats a task for ever, also through outages of the cluster."""
    while True:
        try:
            task()
        except Unavailable as what:
            log.warning("Polder did not answer %s", what)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", required=True, help="the ID of this instance")
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--http", type=int, nargs="+", required=True, help="the nodes' HTTP ports")
    parser.add_argument("--consul", type=int, nargs="+", required=True, help="the nodes' Consul ports")
    options = parser.parse_args()
    set_up_logging()
    Shop.instance, Shop.api, consul = options.name, Cluster(options.http), Cluster(options.consul)
    server = Server((HOST, options.port), Shop)

    def take_part() -> None:
        registry.register(consul, options.name, options.port)
        registry.lead(consul, options.name, lambda: orders.work(Shop.api, options.name))

    start_thread(lambda: persist(take_part))
    server.serve_forever()


if __name__ == "__main__":
    main()
