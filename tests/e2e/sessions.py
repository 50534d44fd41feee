"""Application sessions on three nodes: operations, races, expiry, a leader kill, permissions, secrecy and bad input."""

import base64
import hashlib
import json
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .admin_api import call, polder
from .harness import audit_log, encrypted, proc
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.secure import SecureNodes
from .harness.sessions import SessionError, Sessions

GONE = "session_not_found"
MARKER = "marker-of-session-data"
WELL_FORMED_ID = "psid_" + "A" * 64


def at_once(count: int, work: Callable[[int], object], threads: int = 12) -> list:
    """The results of `work(0)` to `work(count - 1)`, run concurrently."""
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, range(count)))


def stored(system: Nodes, namespace: str) -> dict:
    """A namespace's keys and revision."""
    request = {"namespace": namespace, "key": "", "prefix": True, "keys_only": True, "limit": 1000}
    return call(system.nodes[0], "POST", "/data/etcd/range", request)[1]


def own_namespace(system: Nodes, name: str) -> list[Sessions]:
    """A client of each node, in a new namespace."""
    assert call(system.nodes[0], "POST", "/namespaces", {"name": name, "layout": "coordination"})[0] == 201
    return [Sessions(system, index, namespace=name) for index in range(3)]


def first_use(report: Report, system: Nodes, nodes: list[Sessions]) -> None:
    outcomes = [nodes[0].outcome("read", id=WELL_FORMED_ID), nodes[0].outcome("create", user=""), nodes[0].listed(None)]
    report.equal("before the first session", outcomes, [GONE, "invalid_argument", []])
    report.equal("none of that creates the namespace", call(system.nodes[0], "GET", "/namespaces/sessions")[0], 404)
    at_once(6, lambda n: nodes[n % 3].create("first"))
    report.equal("concurrent first creations on all nodes", len(nodes[1].listed("first")), 6)


def lifecycle(report: Report, nodes: list[Sessions]) -> None:
    one, two, three = nodes
    created = one.call("create", user="ann", label="laptop", data={"note": MARKER})
    old, handle = created["id"], created["session"]["handle"]
    wanted = {"session": created["session"], "data": {"note": MARKER}}
    report.equal("every node reads it", [node.call("read", id=old, touch=False) for node in nodes], [wanted] * 3)
    report.equal("and finds it by handle", two.call("inspect", handle=handle), wanted)
    forged = old[:-1] + ("B" if old[-1] == "A" else "A")
    attempts = [one.outcome("read", id=text) for text in (forged, handle)] + [one.call("revoke", id=forged)]
    report.equal("a handle or a wrong secret is no id", attempts, [GONE, GONE, {"revoked": 0}])

    exact = '{"z": 123456789012345678901234567890, "a": [1.10, "\\u00e9"]}'
    two.send("update", f'{{"id": "{old}", "data": {exact}, "if_version": 1}}'.encode())
    report.check(
        "data returns as it was sent", exact.encode() in three.send("read", json.dumps({"id": old}).encode())[1]
    )
    report.equal("a stale version", one.outcome("update", id=old, data=0, if_version=1), "version_mismatch")

    rotated = three.call("rotate", id=old)
    report.equal(
        "rotation keeps handle and version", [rotated["session"][f] for f in ("handle", "version")], [handle, 2]
    )
    uses = [one.outcome(name, id=old) for name in ("read", "touch", "rotate")] + [one.outcome("update", id=old, data=0)]
    report.equal("and ends the old id", (uses, two.is_live(rotated["id"])), ([GONE] * 4, True))
    revoked = [one.call("revoke", handle=handle)["revoked"] for _ in range(2)]
    report.equal("the handle revokes it once", (revoked, two.is_live(rotated["id"])), ([1, 0], False))

    visitor, phone = one.create(None, data={"cart": [7]}), one.create("bob")
    login = two.call("rotate", id=visitor, user="bob", max_sessions=1)
    found = three.call("read", id=login["id"])
    report.equal("a login keeps the data", (found["session"]["user"], found["data"]), ("bob", {"cart": [7]}))
    report.equal("and applies the cap", (login["evicted"], one.is_live(visitor), one.is_live(phone)), (1, False, False))

    users = ["cy", "cy/", "cy/x", "Cy", "cy\0é"]
    ids = [one.create(user) for user in users]
    kept = one.call("create", user="cy")
    report.equal(
        "revoking all but one",
        two.call("revoke-all", user="cy", **{"except": kept["session"]["handle"]}),
        {"revoked": 1},
    )
    report.equal("spares it and similar users", [one.is_live(i) for i in [*ids, kept["id"]]], [False] + [True] * 5)


def races(report: Report, nodes: list[Sessions]) -> None:
    counter = nodes[0].create("counter", data=0)

    def increment(n: int) -> None:
        while True:
            found = nodes[n % 3].call("read", id=counter)
            change = {"id": counter, "data": found["data"] + 1, "if_version": found["session"]["version"]}
            if (outcome := nodes[n % 3].outcome("update", **change)) != "version_mismatch":
                assert outcome == "ok", outcome
                return

    at_once(24, increment, 4)
    report.equal("compare-and-set loses no update", nodes[0].call("read", id=counter)["data"], 24)
    rotations = Counter(at_once(9, lambda n: nodes[n % 3].outcome("rotate", id=counter)))
    report.equal("one of nine rotations wins", rotations, {"ok": 1, GONE: 8})
    report.equal("nothing survives a revocation", sum(revoke_under_use(nodes, turn) for turn in range(12)), 0)


def revoke_under_use(nodes: list[Sessions], turn: int) -> int:
    """Revokes a session that is being updated and rotated. Returns how often a node finds it afterwards."""
    created = nodes[0].call("create", user="busy")
    ids, used, done = [created["id"]], threading.Event(), threading.Event()

    def use(n: int) -> None:
        while not done.is_set():
            try:
                if n == 0:
                    ids.append(nodes[n].call("rotate", id=ids[-1])["id"])
                else:
                    nodes[n].call("update", id=ids[-1], data=n)
                used.set()
            except SessionError as error:
                # A request can lose every attempt to the others.
                assert error.code in (GONE, "unavailable"), error

    with ThreadPoolExecutor(3) as pool:
        users = [pool.submit(use, n) for n in range(3)]
        try:
            assert used.wait(proc.DEADLINE_SECONDS)
            how = ("revoke-all", {"user": "busy"}) if turn % 2 else ("revoke", {"handle": created["session"]["handle"]})
            assert nodes[turn % 3].call(how[0], **how[1]) == {"revoked": 1}
            found = sum(node.is_live(ids[-1]) for node in nodes)
        finally:
            done.set()
        for user in users:
            user.result()
    return found + len(nodes[0].listed("busy"))


def caps(report: Report, nodes: list[Sessions]) -> None:
    one = nodes[0]
    ids = [nodes[n % 3].create("dee", max_sessions=3) for n in range(5)]
    report.equal("the oldest are evicted", [one.is_live(i) for i in ids], [False, False, True, True, True])
    evicted = at_once(12, lambda n: nodes[n % 3].call("create", user="eve", max_sessions=3)["evicted"])
    report.equal("concurrent logins stay within the cap", (len(one.listed("eve")), sum(evicted)), (3, 9))
    refusing = {"user": "fay", "max_sessions": 3, "on_limit": "refuse"}
    outcomes = Counter(at_once(12, lambda n: nodes[n % 3].outcome("create", **refusing)))
    report.equal("or are refused", outcomes, {"ok": 3, "session_limit_reached": 9})

    at_once(300, lambda n: nodes[n % 3].create("many"))
    handles = [session["handle"] for session in one.listed("many", limit=7)]
    report.equal("pages have each session once", (len(handles), handles), (300, sorted(set(handles))))
    for cap, wanted in ((201, 100), (90, 112)):
        created = one.call("create", user="many", max_sessions=cap)
        state = (created["evicted"], len(one.listed("many")), one.is_live(created["id"]))
        report.equal(f"a cap of {cap} evicts {wanted} at once", state, (wanted, cap, True))
    report.equal("revoking all", (one.call("revoke-all", user="many"), one.listed("many")), ({"revoked": 90}, []))


def coalescing(report: Report, system: Nodes) -> None:
    nodes = own_namespace(system, "counted")
    revision = lambda: stored(system, "counted")["revision"]
    busy = nodes[0].create("ann", idle_timeout_seconds=86_400)
    before = revision()
    at_once(150, lambda n: nodes[n % 3].call("read", id=busy))
    report.equal("150 early touches write nothing", revision() - before, 0)

    # A touch is due two seconds after each write.
    created = nodes[0].call("create", user="ann", idle_timeout_seconds=20)
    before, began, touches = revision(), time.time(), []

    def touch(n: int) -> None:
        while time.time() < began + 2.5:
            sent_ms = int(time.time() * 1000)
            touches.append((sent_ms, nodes[n % 3].call("touch", id=created["id"])["session"]))

    at_once(6, touch)
    last = nodes[0].call("touch", id=created["id"])["session"]
    writes, most = revision() - before, (last["touched_ms"] - created["session"]["touched_ms"]) // 2000
    report.check(f"{len(touches)} touches on all nodes take {writes} writes", 1 <= writes <= most, most)
    early = [session for sent_ms, session in touches if session["expires_ms"] < sent_ms + 20_000]
    report.equal("each is promised the whole idle timeout", early, [])
    report.equal(
        "and leaves the version alone", nodes[1].outcome("update", id=created["id"], data=1, if_version=1), "ok"
    )


def begin_expiry(report: Report, system: Nodes) -> None:
    """Leaves sessions of each kind for the sweeper."""
    nodes = own_namespace(system, "brief")
    one = nodes[0]
    call(system.nodes[0], "POST", "/data/etcd/put", {"namespace": "brief", "key": "sessions/own", "value": "x"})
    # An index entry that is due for a live session, as touches leave one.
    due = f"\0sessions/deadline/{1:020}/{nodes[1].call('create', user='lasting')['session']['handle']}"
    assert call(system.nodes[0], "POST", "/data/etcd/put", {"namespace": "brief", "key": due, "value": ""})[0] == 200
    nodes[2].call("revoke", id=one.create("revoked", idle_timeout_seconds=1))
    at_once(110, lambda n: nodes[n % 3].create(None, idle_timeout_seconds=1))
    idle = one.call("create", user="idle", idle_timeout_seconds=1)
    absolute = one.call("create", user="absolute", absolute_timeout_seconds=1)
    for name, created, use in (("idle", idle, {"touch": False}), ("absolute", absolute, {})):
        proc.wait_for("expiry", lambda created=created, use=use: one.outcome("read", id=created["id"], **use) == GONE)
        report.check(
            f"the {name} timeout ends a session, not early", time.time() * 1000 >= created["session"]["expires_ms"]
        )
    report.equal(
        "no touch revives it",
        ([node.outcome("touch", id=idle["id"]) for node in nodes], one.listed("idle")),
        ([GONE] * 3, []),
    )
    refusing = {"max_sessions": 1, "on_limit": "refuse", "idle_timeout_seconds": 1}
    report.equal("it does not count against a cap", one.outcome("create", user="idle", **refusing), "ok")


def finish_expiry(report: Report, system: Nodes) -> None:
    kinds = lambda: sorted(entry["key"].split("/")[1] for entry in stored(system, "brief")["entries"])
    wanted = ["data", "deadline", "own", "record", "salt"]
    report.becomes("the sweeper leaves one live session and the tenant's key", kinds, wanted, 120)


def bad_input(report: Report, nodes: list[Sessions]) -> None:
    one, live = nodes[0], nodes[0].create("ann")
    cases = [
        ("create", {"user": "u" * 257}),
        ("create", {"user": 7}),
        ("create", {"label": "l" * 513}),
        ("create", {"data": "d" * 65_535}),
        ("create", {"idle_timeout_seconds": 0}),
        ("create", {"idle_timeout_seconds": -1}),
        ("create", {"absolute_timeout_seconds": 2**64 - 1}),
        ("create", {"max_sessions": 1}),
        ("create", {"user": "ann", "max_sessions": 0}),
        ("create", {"user": "ann", "max_sessions": 1001}),
        ("create", {"id": live}),
        ("read", {}),
        ("update", {"id": live}),
        ("update", {"id": live, "data": "d" * 65_535}),
        ("rotate", {"id": live, "user": ""}),
        ("rotate", {"id": live, "max_sessions": 1}),
        ("query", {"limit": 0}),
        ("query", {"after": "z" * 32}),
        ("inspect", {"handle": live}),
        ("revoke", {}),
        ("revoke", {"id": live, "handle": "0" * 32}),
        ("revoke-all", {"user": ""}),
        ("revoke-all", {"user": "ann", "except": live}),
    ]
    accepted = [(name, list(fields)) for name, fields in cases if one.outcome(name, **fields) != "invalid_argument"]
    report.equal(f"{len(cases)} invalid requests", (accepted, one.is_live(live)), ([], True))
    cookies = ["", "é" * 69, WELL_FORMED_ID, live + "=", live[:-1], "x" * 500_000]
    report.equal("odd ids are unknown", {one.outcome("read", id=cookie) for cookie in cookies}, {GONE})
    one.call("update", id=live, data="d" * 65_534)
    report.equal("the largest data", len(nodes[1].call("read", id=live)["data"]), 65_534)
    outcomes = [one.outcome("create", namespace=name) for name in ("absent", "default")]
    report.equal("a missing namespace, and one of another layout", outcomes, ["namespace_not_found", "conflict"])
    report.equal("a proxied client without a login", one.send("query", b"{}", {"X-Forwarded-For": "192.0.2.1"})[0], 403)


def command_line(report: Report, system: Nodes, nodes: list[Sessions]) -> None:
    code, created = polder(system, "session create gus --data [1] --idle-timeout 1h --max-sessions 2")
    Sessions.issued.append(created["id"])
    handle = created["session"]["handle"]
    report.equal("create", (code, created["session"]["idle_timeout_seconds"]), (0, 3600))
    report.equal("show", polder(system, f"session show {handle}", 1)[1]["data"], [1])
    nodes[0].create("gus", label="\x1b[31mred")
    code, table = system.admin(2, "session", "list", "gus")
    report.check("list escapes labels", code == 0 and handle in table and "red" in table and "\x1b" not in table, table)
    report.equal("--no-evict", polder(system, "session create gus --max-sessions 2 --no-evict")[0], 2)
    report.equal("revoke --all", polder(system, f"session revoke --all gus --except {handle}"), (0, {"revoked": 1}))
    report.equal("revoke, and again", [polder(system, f"session revoke {handle}")[0] for _ in range(2)], [0, 2])


def leader_kill(report: Report, system: Nodes, nodes: list[Sessions]) -> None:
    leader = system.wait_leader("sessions")
    others = [node for index, node in enumerate(nodes) if index != leader]
    kept, before, after = (nodes[leader].call("create", user="hal") for _ in range(3))
    nodes[leader].call("revoke", id=before["id"])
    system.kill_node(leader)
    proc.wait_for("a new leader", lambda: others[0].outcome("revoke", id=after["id"]) == "ok")
    live = lambda node: [node.is_live(created["id"]) for created in (kept, before, after)]
    report.equal(
        "revocations hold after the leader is killed", [live(node) for node in others], [[True, False, False]] * 2
    )
    report.equal("deadlines stay", others[1].call("read", id=kept["id"], touch=False)["session"], kept["session"])
    system.start_node(leader)
    answers = []

    def is_served() -> bool:
        try:
            answers.append(nodes[leader].outcome("read", id=after["id"]))
        except OSError:
            return False
        return answers[-1] in ("ok", GONE)

    proc.wait_for("the restarted node", is_served)
    report.equal("its first answer knows a revocation that it missed", answers[-1], GONE)


def secrecy(report: Report, system: Nodes, nodes: list[Sessions]) -> None:
    last = nodes[0].create("ann", data=MARKER)
    raw = lambda session_id: base64.urlsafe_b64decode(session_id.removeprefix("psid_"))
    paths = ("/metrics", "/api/v1/slow-requests", "/api/v1/hot", "/api/v1/debug")
    said = b"".join(system.get(index, path)[1] for index in range(3) for path in paths)
    said += "".join(system.log(index) for index in range(3)).encode()
    report.equal("no data in logs, metrics or diagnostics", MARKER.encode() in said, False)
    files = (data for index in range(3) for data in encrypted.contents(system.data_of(index)).values())
    contents = said + b"".join(data.rstrip(b"\0") for data in files)
    report.check("the files have an id's hash", hashlib.sha256(raw(last)).digest() in contents)
    sample = Sessions.issued[::20] + [last]
    leaked = [i for i in sample if raw(i)[-32:] in contents]
    report.equal("and no id, as text or as bytes", (b"psid_" in contents, leaked), (False, []))


def permissions(report: Report) -> None:
    with SecureNodes({"auth.required": "true"}, nodes=1).start() as system:
        roles = {"app": ("write", "sessions/shop:*"), "support": ("read", "sessions/*")}
        root = Sessions(system)
        own, foreign = (root.call("create", user=user, data=MARKER) for user in ("shop:ann", "bank:ann"))
        for name, (access, keys) in roles.items():
            role = ("role", "create", name, "--namespace", "sessions", "--access", access, "--keys", keys)
            for words in (role, ("user", "create", name, "--role", name, "--no-password")):
                code, said = system.admin(0, *words)
                assert code == 0, said
        audit_log.audit(system, "rule", "add", "--writes", "--namespace", "sessions", "--keys", "sessions/shop:*")

        def allowed(login: str, created: dict) -> list[str]:
            session, client = created["session"], Sessions(system, login=login)
            by_id, by_user, by_handle = {"id": created["id"]}, {"user": session["user"]}, {"handle": session["handle"]}
            requests = {
                "read": by_id | {"touch": False},
                "inspect": by_handle,
                "query": by_user,
                "touch": by_id,
                "update": by_id | {"data": MARKER},
                "create": by_user,
                "rotate": by_id,
                "revoke": by_handle,
                "revoke-all": by_user,
            }
            outcomes = {name: client.outcome(name, **fields) for name, fields in requests.items()}
            assert set(outcomes.values()) <= {"ok", "permission_denied"}, outcomes
            return [name for name, outcome in outcomes.items() if outcome == "ok"]

        app = Sessions(system, login="app")
        report.equal("a reader only reads", allowed("support", own), ["read", "inspect", "query"])
        report.equal("a writer cannot use another user's session", allowed("app", foreign), [])
        escapes = [
            app.outcome("rotate", id=own["id"], user="bank:ann"),
            app.outcome("rotate", id=foreign["id"], user="shop:ann"),
            app.outcome("query"),
            app.outcome("query", namespace="coordination", user="shop:ann"),
            app.outcome("query", namespace="absent", user="shop:ann"),
        ]
        report.equal("nor move one, list all, or use another namespace", set(escapes), {"permission_denied"})
        report.equal("but does everything with its own", len(allowed("app", own)), 9)

        audit_log.flush(system)
        records = audit_log.query(system, "--user", "app")
        written = [
            record["action"]
            for record in records
            if record["outcome"] == "success" and record["keys"] == ["sessions/shop:ann"]
        ]
        wanted = [f"{verb}-user-session" for verb in ("touch", "update", "create", "rotate", "revoke")]
        report.equal("a rule records each write once", written, [*wanted, "revoke-all-user-sessions"])
        denied = [
            record for record in records if record["outcome"] == "denied" and record["keys"] == ["sessions/bank:ann"]
        ]
        report.check("refusals are recorded", denied, records)
        everything = json.dumps(audit_log.query(system))
        report.equal("no record has an id or data", ("psid_" in everything, MARKER in everything), (False, False))


def body(report: Report) -> None:
    with Nodes({"namespaces.cluster.shards": 1}) as system:
        system.start()
        nodes = [Sessions(system, index) for index in range(3)]
        first_use(report, system, nodes)
        report.run("expiry", begin_expiry, report, system)
        for case in (lifecycle, races, caps, bad_input):
            report.run(case.__name__, case, report, nodes)
        report.run("coalescing", coalescing, report, system)
        report.run("command line", command_line, report, system, nodes)
        report.run("sweeper", finish_expiry, report, system)
        for case in (leader_kill, secrecy):
            report.run(case.__name__, case, report, system, nodes)
    report.run("permissions", permissions, report)


if __name__ == "__main__":
    main("sessions", body)
