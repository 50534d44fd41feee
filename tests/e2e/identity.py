"""One identity on the Redis and admin ports: credentials, roles, revocation, throttling, and the ways back in."""

import base64
import hashlib
import json
import os
import pty
import subprocess
import threading
import time
from functools import partial

from .harness import encrypted, proc
from .harness.cluster import ADMIN_SECONDS
from .harness.logins import outcome
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection, ask, encode
from .harness.secure import SecureNodes, client_context

PASSWORD = "marker: ann's pässword"
ROOT_PASSWORD = "marker-of-root"
WRONG = "marker-of-a-guess"
# What a revocation may take to end a connection.
REVOKED_SECONDS = 3.0


def basic(user, password):
    """The header for a user and password."""
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def polder(system, line, *more, stdin=None):
    """Runs a command as root on the first node, and returns its JSON. Fails unless it succeeds."""
    node = system.nodes[0]
    words = [
        *system.command,
        *line.split(),
        *more,
        "--json",
        "--http",
        f"https://{node.host}:{node.http}",
        *system.flags(),
    ]
    done = subprocess.run(words, input=stdin or "", capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)
    assert done.returncode == 0, f"{line}: {done.stderr}"
    return json.loads(done.stdout)


def logged_in(system, index, *credentials):
    """A connection without a certificate, after AUTH."""
    connection = system.connect(index, user=None)
    connection.call("AUTH", *credentials)
    return connection


def login(system, *credentials, index=2):
    """The outcome of AUTH."""
    with system.connect(index, user=None) as connection:
        return outcome(connection, "AUTH", *credentials)


def whoami(system, headers=None, user=None):
    """The name and method that the admin port finds, or the status of its refusal."""
    status, answer = system.request(2, "GET", "/api/v1/whoami", headers=headers, user=user)
    return (json.loads(answer)["name"], json.loads(answer)["method"]) if status == 200 else status


def credentials(report, system):
    """Each kind of credential, on a node that was not asked to create it. Returns ann's token."""
    polder(system, "namespace create shop --layout single")
    polder(system, "role create carts --namespace shop --access write --keys cart:* --channels news --rules +monitor")
    ann = polder(system, "user create ann --role carts --password-stdin", stdin=PASSWORD + "\r\n")
    report.equal("a chosen password is stored with Argon2id", ann["passwords"], ["argon2id"])
    token = polder(system, "user token create ann --label ci")["token"]
    logins = {"password": ("ann", PASSWORD), "token": (token,), "token with any name": ("shop/nobody", token)}
    for name, words in logins.items():
        with logged_in(system, 2, *words) as c:
            got = [outcome(c, *line.split()) for line in ("ACL WHOAMI", "SET cart:1 v", "SET other v", "FLUSHALL")]
            report.equal(f"Redis by {name}", got, ["ann", "OK", "NOPERM", "NOPERM"])
    with system.connect(2, "ann") as c:
        got = [outcome(c, *line.split()) for line in ("GET cart:1", "RESET", "ACL WHOAMI")]
        report.equal("Redis by certificate, also after RESET", got, ["v", "RESET", "ann"])
        script = "return redis.call('GET', 'other')"
        report.equal("a script has its caller's roles", outcome(c, "EVAL", script, 0), "ERR")
    with system.connect(2, user=None) as c:
        replies = c.pipeline([("HELLO", 3, "AUTH", "ann", PASSWORD), ("GET", "cart:1")])
        report.equal("a command behind HELLO waits for the hash", replies[1], b"v")
    got = [
        whoami(system, basic("ann", PASSWORD)),
        whoami(system, {"Authorization": f"Bearer {token}"}),
        whoami(system, user="ann"),
    ]
    report.equal("HTTP by all three", got, [("ann", "password"), ("ann", "token"), ("ann", "certificate")])
    refused = [
        ("ann", WRONG),
        ("default", "any"),
        (token[:-1] + "x",),
        (token, "x"),
        ("ann", "ey" + "J" * 8000 + ".a.b"),
    ]
    report.equal(
        "wrong ones are refused, and so is nopass", {login(system, *words) for words in refused}, {"WRONGPASS"}
    )
    report.equal("another namespace is refused", login(system, "default/ann", PASSWORD), "NOPERM")
    got = [whoami(system, headers) for headers in (None, basic("ann", WRONG), {"Authorization": "Basic !"})]
    report.equal("and on HTTP", got, [401] * 3)
    return token


def redis_rules(report, system):
    """Roles through ACL SETUSER."""
    with system.connect(1) as root:
        digest = hashlib.sha256(b"bob's").hexdigest()
        root.call("ACL", "SETUSER", "bob", "on", f"#{digest}", "roles=reader,viewer", "-role=viewer")
        fields = root.call("ACL", "GETUSER", "bob")
        got = [fields[fields.index(name) + 1] for name in (b"passwords", b"polder")]
        report.equal("ACL GETUSER shows the hash and the roles", got, [[digest.encode()], b"roles=reader"])
        report.equal("the API shows the same user", polder(system, "user show bob")["roles"], ["reader"])
        report.equal("who logs in", login(system, "bob", "bob's", index=1), "OK")
        cases = {("bob", "+role=nope"): "NOROLE", ("root", "on"): "ERR", ("delete role", "carts"): "ERR"}
        report.equal("bad changes", {words: outcome(root, "ACL", "SETUSER", *words) for words in cases}, cases)


def own_password(report, system, token):
    """A user changes its password at the prompt; a token is not enough for that."""
    polder(system, "user create cy --password-stdin", stdin="first password")
    node, (ours, theirs) = system.nodes[0], pty.openpty()
    words = ["user", "password", "--login", "cy", "--http", f"https://{node.host}:{node.http}", *system.flags(None)]
    environment = {**os.environ, "POLDER_PASSWORD": "first password"}
    with subprocess.Popen(
        [*system.command, *words], stdin=theirs, stdout=theirs, stderr=theirs, env=environment
    ) as child:
        os.close(theirs)
        screen = b""
        for prompt in (b"New password: ", b"Repeat it: ", b"is set"):
            while prompt not in screen:
                screen += os.read(ours, 1024)
            os.write(ours, b"second passwordx\x7f\n" if prompt.endswith(b" ") else b"")
    os.close(ours)
    report.check("the prompt shows no password", child.returncode == 0 and b"second" not in screen, screen)
    got = [whoami(system, basic("cy", f"{which} password")) for which in ("first", "second")]
    report.equal("only the new one works, although the old one was cached", got, [401, ("cy", "password")])
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    status, _ = system.request(0, "PUT", "/api/v1/whoami/password", '{"password": "by a token"}', headers, user=None)
    report.equal("a token cannot set a password", status, 403)


def busy_connections(connect):
    """An idle, a subscribed, a monitoring and a blocked connection."""
    _, subscriber, monitor, blocked = connections = [connect() for _ in range(4)]
    subscriber.call("SUBSCRIBE", "news")
    blocked.send(encode("BLPOP", "cart:queue", 0))
    monitor.call("MONITOR")
    return connections


def check_ended(report, name, connections, revoke):
    """All connections are open, and end after `revoke`."""
    alive = outcome(connections[0], "PING") == "PONG"
    revoke()
    began = time.monotonic()
    report.equal(
        f"{name} ends its connections",
        [alive] + [c.closed_by_peer() for c in connections],
        [True] * (1 + len(connections)),
    )
    report.within(name, time.monotonic() - began, REVOKED_SECONDS)


def revocation(report, system):
    """What is revoked on one node ends on another."""
    new_user = lambda name: polder(system, f"user create {name} --role carts --password-stdin", stdin=PASSWORD)
    new_user("dee")
    token = polder(system, "user token create dee")
    by_password = logged_in(system, 2, "dee", PASSWORD)
    by_token = busy_connections(lambda: logged_in(system, 2, token["token"]))
    check_ended(report, "revoking a token", by_token, lambda: polder(system, "user token revoke", token["id"]))
    report.equal("which logs in no more", login(system, token["token"]), "WRONGPASS")

    certificate = str(system.authority.client("dee")[0])
    by_certificate = busy_connections(lambda: system.connect(2, "dee"))
    by_certificate[0].call("AUTH", "ann", PASSWORD)
    check_ended(
        report, "revoking a certificate", by_certificate, lambda: polder(system, "user cert revoke", certificate)
    )
    with system.connect(1, "dee") as c:
        got = [outcome(c), whoami(system, basic("ann", PASSWORD), user="dee")]
        report.equal("which is refused even with a password", got, ["DENIED", 401])
    polder(system, "user cert restore", polder(system, "user cert list")["serials"][0].upper())
    report.equal("until it is restored", whoami(system, user="dee"), ("dee", "certificate"))
    report.equal("the user's other connection goes on", outcome(by_password, "PING"), "PONG")

    for change in ("user disable {}", "user delete {}", "user revoke {} carts"):
        name = change.split()[1]
        new_user(name)
        connections = busy_connections(partial(logged_in, system, 2, name, PASSWORD))
        check_ended(report, change.format("NAME"), connections, partial(polder, system, change.format(name)))


def restriction(report, system):
    """A role that shrinks, and credentials that expire."""
    polder(system, "role create wide --namespace shop --rules", "~* &* +@all")
    polder(system, "user create eve --role wide --no-password")
    idle, subscriber, monitor, blocked = busy_connections(lambda: system.connect(2, "eve"))
    proc.wait_for("the blocked client", lambda: b"flags=b" in idle.call("CLIENT", "LIST"))
    with system.connect(2, "eve") as c:
        c.call("HELLO", 3)
        c.call("SUBSCRIBE", "private")
        got = [outcome(c, "AUTH", "ann", PASSWORD), c.closed_by_peer()]
        report.equal("a new login cannot keep a subscription that it may not have", got, ["OK", True])
    polder(system, "role set wide --rules", "~other:* &* +@all -monitor -subscribe -ssubscribe")
    got = [
        outcome(blocked),
        outcome(blocked, "PING"),
        outcome(idle, "GET", "cart:1"),
        outcome(idle, "SET", "other:1", "v"),
    ]
    report.equal(
        "a smaller role ends a blocked command and restricts later ones", got, ["NOPERM", "PONG", "NOPERM", "OK"]
    )
    report.equal(
        "and ends subscribers and monitors", [subscriber.closed_by_peer(), monitor.closed_by_peer()], [True, True]
    )
    check_ended(report, "deleting a role", [idle], lambda: polder(system, "role delete wide"))

    pair = system.authority.new_client("ann", "5s")
    by_certificate = Connection(system.nodes[2].redis, tls=client_context(system.trusted, pair))
    token = polder(system, "user token create ann --ttl 3s")["token"]
    connections = [logged_in(system, 2, token), by_certificate]
    report.equal("credentials work until they expire", [outcome(c, "PING") for c in connections], ["PONG"] * 2)
    report.equal("and their connections end then", [c.closed_by_peer() for c in connections], [True] * 2)
    report.equal("an expired token is refused", login(system, token), "WRONGPASS")


def flood(report, system, token):
    """Many connections guess passwords; other clients go on, even from the same address."""
    node, stop, failures = system.nodes[1], threading.Event(), []
    context, mark = system.context(None), system.mark(1)

    def guess(name):
        with Connection(node.redis, source="127.0.0.2", tls=context) as connection:
            while not stop.is_set():
                failures.append(outcome(connection, "AUTH", name, WRONG))

    def connect(source, *words):
        with Connection(node.redis, source=source, tls=context) as connection:
            return [outcome(connection, "AUTH", *words), outcome(connection, "GET", "cart:1")]

    began = time.monotonic()
    guessers = [threading.Thread(target=guess, args=(name,)) for name in ("ann", "bob", WRONG) * 4]
    for thread in guessers:
        thread.start()
    try:
        proc.wait_for("the flood", lambda: len(failures) >= 30)
        got = [
            connect("127.0.0.3", "ann", PASSWORD),
            connect("127.0.0.2", token),
            connect("127.0.0.2", "ann", PASSWORD),
        ]
    finally:
        stop.set()
        for thread in guessers:
            thread.join()
    seconds = time.monotonic() - began
    report.equal("other clients log in during a flood", got, [["OK", "v"]] * 3)
    report.equal("every guess is refused", set(failures), {"WRONGPASS"})
    # Ten are free, and then each takes at least 100 ms. Ann's success gives her name a lane of its own.
    report.check(
        "guesses are slowed", len(failures) <= 2 * (11 + 10.5 * seconds), f"{len(failures)} in {seconds:.1f} s"
    )
    lines = system.log(1)[mark:].count("login refused")
    report.check("and logged at a bounded rate", 0 < lines <= 20 * (seconds // 10 + 2), f"{lines} lines")


def slow_bodies(report, system):
    """A request whose user is deleted before its body arrives is refused."""
    for path in ("/api/v1/cluster/tokens", "/cluster/tokens"):
        polder(system, "user create slow --role admin --password-stdin", stdin=PASSWORD)
        headers = {"Host": "localhost", "Content-Type": "application/json", "Content-Length": 16}
        head = "".join(f"{name}: {value}\r\n" for name, value in (headers | basic("slow", PASSWORD)).items())
        with system.connect(0, user=None, port=system.nodes[0].http) as c:
            # The node asks for the body once it has admitted the caller.
            c.send(f"POST {path} HTTP/1.1\r\n{head}Expect: 100-continue\r\n\r\n".encode())
            assert c.sock.recv(1024).split()[1] == b"100"
            polder(system, "user delete slow")
            polder(system, "user create slow --role admin --password-stdin", stdin=PASSWORD)
            c.send(b'{"ttl_ms":60000}')
            report.equal(f"{path} by a deleted user", c.sock.recv(1024).split()[1], b"401")
        polder(system, "user delete slow")


def secrets(report, system, token):
    """No secret is shown or stored."""
    with system.connect(2) as monitor, system.connect(2) as root:
        root.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
        monitor.call("MONITOR")
        with system.connect(2, user=None) as c:
            attempts = [("AUTH", token, "x"), ("AUTH", "ann", WRONG), ("HELLO", 3, token), ("AUTH", token)]
            shown = c.pipeline(attempts)
        shown.append(root.pipeline([("ACL", "SETUSER", "bob", f">{WRONG}", token), ("ECHO", "last")]))
        while "last" not in (line := monitor.read()):
            shown.append(line)
        shown += [root.call("SLOWLOG", "GET", -1), root.call("ACL", "LOG", 100), root.call("ACL", "LIST")]
    shown += [polder(system, "user list"), polder(system, "user token list"), *map(system.log, range(3))]
    text = repr(shown)
    report.check("MONITOR, SLOWLOG and ACL LOG have the logins", text.count("(redacted)") >= 5, text[:300])
    report.equal("no output has a secret", [secret for secret in ("marker", token[-64:]) if secret in text], [])
    stored = b"".join(encrypted.contents(system.data_of(0)).values())
    needles = [b"$argon2id$", b"marker", token[-64:].encode(), hashlib.sha256(PASSWORD.encode()).hexdigest().encode()]
    report.equal(
        "the disk has slow hashes and no secret", [needle in stored for needle in needles], [True, False, False, False]
    )


def lost_credentials(report, system):
    """Root's certificate is revoked; an admin with the disk gets back in. Then root recovers from the loss of a majority."""
    polder(system, "user cert revoke", str(system.authority.client("root")[0]))
    report.equal(
        "root is locked out",
        [system.get(0, "/status")[0], login(system, "root", ROOT_PASSWORD, index=0)],
        [401, "WRONGPASS"],
    )
    file = system.folder(0) / "root-password"
    file.write_bytes(f"\ufeff{ROOT_PASSWORD}\r\n".encode())
    system.stop_node(0)
    system.settings["auth.root_password_file"] = file
    system.start_node(0)
    node = system.nodes[0]
    words = [
        "--http",
        f"https://{node.host}:{node.http}",
        *system.flags(None),
        "--login",
        "root",
        "--login-password-file",
        file,
    ]

    def as_root(*line):
        return subprocess.run([*system.command, *line, *words], capture_output=True, text=True, check=False).returncode

    report.becomes("root's password file opens one node", lambda: as_root("user", "list"), 0)
    report.equal("and no other", whoami(system, basic("root", ROOT_PASSWORD)), 401)
    report.equal("root repairs the rest", as_root("user", "cert", "restore", system.authority.client("root")[0]), 0)
    system.wait_ready()
    system.wait_caught_up(0)

    system.kill_nodes([1, 2])
    report.equal("logins need no majority", login(system, "ann", PASSWORD, index=0), "OK")
    recover = ("cluster", "recover", "2", "3")
    report.becomes("a recovery is explained", lambda: system.admin(0, *recover)[0], 0)
    code, said = system.admin(0, *recover, "--accept-data-loss")
    report.check("root recovers without a majority", code == 0, said)
    report.equal("and the users are kept", polder(system, "user show ann")["roles"], ["carts"])


def waiting(report, system):
    """A node that waits for its peers tells only root why."""

    def answers():
        try:
            return system.request(0, "GET", "/livez", user=None)[0] == 200
        except OSError:
            return False

    system.start_node(0)
    proc.wait_for("the waiting node", answers)
    get = lambda path, user: system.request(0, "GET", path, user=user)
    report.equal("a waiting node's /readyz has no details", get("/readyz", None), (503, b"not ready\n"))
    report.equal(
        "its other routes need credentials", [get(path, None)[0] for path in ("/status", "/api/v1/status")], [401] * 2
    )
    report.equal(
        "only root learns why it waits",
        [b"unready" in get("/status", user)[1] for user in ("ann", "root")],
        [False, True],
    )
    for index in (1, 2):
        system.start_node(index)
    system.wait_ready()


def open_port(report):
    """Without auth.required the admin port is open, but gives no more power over users than the Redis ports do."""
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1).start() as system:
        port = system.nodes[0].redis

        def status(path, headers=None):
            with Connection(system.nodes[0].http) as c:
                lines = "".join(f"{name}: {value}\r\n" for name, value in (headers or {}).items())
                c.send(f"GET {path} HTTP/1.0\r\n{lines}\r\n".encode())
                return int(c.sock.recv(1024).split()[1])

        report.equal(
            "an open cluster's users can be managed",
            system.admin(0, "user", "create", "op", "--role", "operator", "--no-password")[0],
            0,
        )
        with Connection(port) as c:
            ask(port, "ACL", "SETUSER", "np", "on", "nopass", "roles=writer")
            c.call("AUTH", "np", "any")
            ask(port, "ACL", "SETUSER", "np", "off")
            report.check("disabling a user with a role and no password ends its connection", c.closed_by_peer())
        ask(port, "ACL", "SETUSER", "old", "on", ">secret", "+acl")
        ask(port, "CONFIG", "SET", "requirepass", "secret")
        got = [
            status("/status"),
            status("/status", basic("proxy", "x")),
            status("/api/v1/status", {"Authorization": "Negotiate x"}),
        ]
        report.equal("the port stays open, whatever a proxy sends", got, [200] * 3)
        got = [
            status("/api/v1/users", headers)
            for headers in (None, basic("default", "x"), basic("old", "secret"), basic("default", "secret"))
        ]
        report.equal("its users need the default user's password", got, [401, 401, 403, 200])
        with Connection(port) as c:
            c.call("AUTH", "old", "secret")
            changes = ("SETUSER new on >pw", "SETUSER old +role=admin", "SETUSER op >pw", "DELUSER op")
            got = [outcome(c, "ACL", *line.split()) for line in changes]
            report.equal("+acl manages users as in Redis, but not roles or their holders", got, ["OK"] + ["NOPERM"] * 3)


def body(report):
    """The part."""
    with SecureNodes({"auth.required": "true"}) as system:
        waiting(report, system)
        token = credentials(report, system)
        report.run("ACL rules", redis_rules, report, system)
        report.run("a user's own password", own_password, report, system, token)
        report.run("revocation", revocation, report, system)
        report.run("restriction", restriction, report, system)
        report.run("a flood", flood, report, system, token)
        report.run("slow bodies", slow_bodies, report, system)
        report.run("secrets", secrets, report, system, token)
        report.run("lost credentials", lost_credentials, report, system)
    report.run("an open port", open_port, report)


if __name__ == "__main__":
    main("identity", body)
