"""The Redis session stores of Django and Express (tests/session-stores), as two instances on different nodes, through a leader kill.

They also run in two regions, through a partition. Spring Session is not run. The test sends the commands that its source names.
"""

import http.client
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from .harness import proc, sites
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.resp import Connection, ask

APPS = Path(__file__).resolve().parents[1] / "session-stores"
PACKAGES = Path(os.environ.get("E2E_SESSION_STORES", APPS.parents[1] / ".cache/session-stores"))
COMMANDS = {"Django": [sys.executable, APPS / "django_app.py"], "Express": ["node", PACKAGES / "express-app.mjs"]}
NOBODY = {"user": None, "visits": 0}


class Visitor:
    """A client with one cookie. It never lets the cookie expire, so only the store can end its session."""

    def __init__(self, cookie: str = "") -> None:
        self.cookie = cookie

    def get(self, port: int, path: str) -> dict:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=proc.DEADLINE_SECONDS)) as connection:
            connection.request("GET", path, headers={"Cookie": self.cookie})
            answer = connection.getresponse()
            self.cookie = answer.headers.get("Set-Cookie", self.cookie).split(";")[0]
            assert answer.status == 200, (path, answer.status)
            return json.loads(answer.read())


@contextmanager
def instance(command: list, redis_port: int) -> Iterator[int]:
    """Runs an application, and yields its port."""
    port = proc.free_base_port([0])
    with subprocess.Popen([*command, str(port), str(redis_port)], stderr=subprocess.DEVNULL) as process:
        try:
            proc.wait_for(f"{command[-1]} to listen", lambda: proc.listening_inodes(port))
            yield port
        finally:
            process.kill()


def application(report: Report, system: Nodes, name: str) -> None:
    system.settle()
    leader = system.wait_leader()
    first, second = (node.redis for index, node in enumerate(system.nodes) if index != leader)
    ask(first, "FLUSHALL")
    with instance(COMMANDS[name], first) as one, instance(COMMANDS[name], second) as two:
        ann = Visitor()
        ann.get(one, "/visit")
        anonymous = Visitor(ann.cookie)
        ann.get(two, "/login?user=ann&seconds=3600")
        report.equal(
            f"{name}: both instances know the login", [ann.get(p, "/whoami")["user"] for p in (one, two)], ["ann"] * 2
        )
        report.equal(f"{name}: the id from before it is dead", anonymous.get(one, "/whoami"), NOBODY)
        keys = ask(second, "KEYS", "*")
        report.check(f"{name}: one key, which expires", len(keys) == 1 and 0 < ask(first, "TTL", keys[0]) <= 3600, keys)

        visits = []
        for turn in range(40):
            if turn == 20:
                system.kill_node(leader)
            visits.append(ann.get((one, two)[turn % 2], "/visit")["visits"])
        report.equal(f"{name}: no visit fails or is lost when the leader is killed", visits, list(range(1, 41)))

        stolen = Visitor(ann.cookie)
        ann.get(one, "/logout")
        report.equal(f"{name}: a logout holds on the other instance", stolen.get(two, "/whoami"), NOBODY)
        Visitor().get(one, "/login?user=bob&seconds=2")
        report.becomes(f"{name}: an idle session expires", lambda: ask(second, "DBSIZE"), 0)
    system.start_node(leader)
    system.wait_ready()


def two_regions(report: Report, name: str) -> None:
    with sites.Regions().start() as system:
        port = proc.free_base_port([0, 1, 2])
        sites.create(system.nodes[0], "sessions", "--conditions", "site", "--port", port)
        clients = [sites.log_in(node, "sessions") for node in system.nodes[:2]]
        with instance(COMMANDS[name], port) as eu, instance(COMMANDS[name], port + 1) as us:
            ann, bob, cy = Visitor(), Visitor(), Visitor()
            ann.get(eu, "/login?user=ann&seconds=3600")
            cy.get(eu, "/login?user=cy&seconds=3600")
            stolen = Visitor(cy.cookie)
            sites.synchronize(*clients)
            with system.cut():
                bob.get(eu, "/login?user=bob&seconds=3600")
                cy.get(us, "/logout")
                for _ in range(30):
                    last = [ann.get(us, "/visit"), bob.get(eu, "/visit")]
                    time.sleep(0.2)
                expected = [{"user": user, "visits": 30} for user in ("ann", "bob")]
                report.equal(f"{name}: both regions serve while they are cut apart", last, expected)
                report.equal(f"{name}: the cut holds", Visitor(bob.cookie).get(us, "/whoami"), NOBODY)
            sites.synchronize(*clients)
            found = [ann.get(eu, "/whoami"), bob.get(us, "/whoami"), stolen.get(eu, "/whoami")]
            report.equal(f"{name}: visits, logins and logouts reach the other region", found, [*expected, NOBODY])


def spring_commands(report: Report, system: Nodes) -> None:
    """The commands of Spring Session's default and indexed repositories, with a subscriber on another node."""
    old, new, index = "spring:session:sessions:a", "spring:session:sessions:b", "spring:session:index:ann"
    shadow, created = "spring:session:sessions:expires:b", "spring:session:event:0:created:b"
    script = [
        (["CONFIG", "GET", "notify-keyspace-events"], [b"notify-keyspace-events", b""]),
        (["CONFIG", "SET", "notify-keyspace-events", "Egx"], "OK"),
        (["HMSET", old, "sessionAttr:user", b"\xac\xed\x00\x05"], "OK"),
        (["PEXPIREAT", old, int(time.time() * 1000) + 1_800_000], 1),
        (["EXISTS", old], 1),
        (["RENAME", old, new], "OK"),
        (["HGETALL", new], [b"sessionAttr:user", b"\xac\xed\x00\x05"]),
        (["SADD", index, "b"], 1),
        (["SMEMBERS", index], [b"b"]),
        (["SREM", index, "b"], 1),
        (["PERSIST", new], 1),
        (["PUBLISH", created, "x"], 1),
        (["DEL", new], 1),
        (["APPEND", shadow, ""], 0),
        (["PEXPIRE", shadow, 100], 1),
    ]
    with Connection(system.nodes[0].redis) as client, Connection(system.nodes[1].redis) as subscriber:
        subscriber.call("PSUBSCRIBE", "spring:session:event:0:created:*")
        for event in ("del", "expired"):
            subscriber.call("SUBSCRIBE", f"__keyevent@0__:{event}")
        report.equal("Spring's commands", [client.call(*words) for words, _ in script], [reply for _, reply in script])
        events = {tuple(word.decode() for word in subscriber.read()[-2:]) for _ in range(4)}
    wanted = {
        (created, "x"),
        *(("__keyevent@0__:del", key) for key in (index, new)),
        ("__keyevent@0__:expired", shadow),
    }
    report.equal("Spring's events reach another node", events, wanted)


def body(report: Report) -> None:
    # Node.js looks for packages beside the file that names them.
    shutil.copy(APPS / "express-app.mjs", PACKAGES)
    with Nodes({}) as system:
        system.start()
        for name in COMMANDS:
            report.run(name, application, report, system, name)
        report.run("Spring", spring_commands, report, system)
    for name in COMMANDS:
        report.run(f"{name} in two regions", two_regions, report, name)


if __name__ == "__main__":
    main("session-stores", body)
