"""Cluster users on the etcd port: every method's refusals, credentials, key ranges, revocation and audit records.

The methods come from the .proto files and the server's table. One that is missing from `NEEDS` fails the part.
"""

import json
import re
import subprocess
import threading
from contextlib import closing, contextmanager

import grpc

from .harness import etcd_wire as wire
from .harness.cluster import ROOT
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask
from .harness.secure import SecureNodes

NEEDS = {
    "public": "Authenticate Health/Check Health/List Health/Watch",
    "login": "MemberList Alarm Status AuthStatus UserGet RoleGet",
    "data": "Range RangeStream Txn Watch LeaseTimeToLive LeaseLeases Leader Observe",
    "write": "Put DeleteRange Compact LeaseGrant LeaseRevoke LeaseKeepAlive Lock Unlock Campaign Proclaim Resign Import/Write",
    "root": """MemberAdd MemberRemove MemberUpdate MemberPromote Defragment Hash HashKV Snapshot MoveLeader Downgrade AuthEnable
        AuthDisable UserAdd UserList UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleList RoleDelete
        RoleGrantPermission RoleRevokePermission""",
}
# The users, who log in by certificate. `None` presents none, `unknown` is not a user, and `tenant` has another namespace.
CALLERS = {
    None: "public",
    "unknown": "public",
    "tenant": "public",
    "operator": "public login",
    "reader": "public login data",
    "writer": "public login data write",
    "admin": "public login data write root",
}
# These pass the gate, and the keyspace then refuses them: only root may ask about a user or role that is not its own.
ABOUT_OTHERS = {"UserGet", "RoleGet"}
# With an empty request, these would wait or fail for its empty user name. The lease 1 does not exist.
REQUESTS = {"Watch": {1: {1: b"k"}}, "Observe": {1: b"shop"}, "Lock": {1: b"l", 2: 1}, "Campaign": {1: b"l", 2: 1}}
REQUESTS["UserAdd"] = {1: b"new", 3: {1: 1}}
DENIED = "etcdserver: permission denied"
INVALID = "etcdserver: invalid auth token"
WRONG = "etcdserver: authentication failed, invalid user ID or password"
REFUSALS = {DENIED, INVALID, WRONG, "etcdserver: user name is empty"}
PASSWORD = "correct-horse-battery"


def methods():
    """The gRPC name of every method, with its JSON routes."""
    found = {}
    for path in (ROOT / "crates/core/etcd/proto").glob("*.proto"):
        text = path.read_text()
        package = re.search(r"^package ([\w.]+);", text, re.MULTILINE)[1]
        for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", text, re.MULTILINE | re.DOTALL):
            found |= {f"{package}.{service}/{name}": [] for name in re.findall(r"rpc (\w+)", body)}
    table = (ROOT / "crates/ports/etcd/src/lib.rs").read_text()
    for name, routes in re.findall(r'"([\w.]+/\w+)",\s*&\[([^\]]*)\]', table):
        found[name] = re.findall(r'"([^"]+)"', routes)
    return found


def short(method):
    """A method's name in `NEEDS`."""
    return method.split(".")[-1] if method.startswith(("grpc.", "polder.")) else method.split("/")[1]


def channel(system, index, user):
    """A gRPC channel with a user's certificate, or without one."""
    pair = [path.read_bytes() for path in reversed(system.authority.client(user))] if user else []
    credentials = grpc.ssl_channel_credentials(system.trusted.read_bytes(), *pair)
    return grpc.secure_channel(f"127.0.0.1:{system.nodes[index].etcd}", credentials, [("grpc.enable_http_proxy", 0)])


def first_error(answers):
    """The error with which a call ends before its first answer, or None."""
    try:
        next(answers, None)
    except grpc.RpcError as error:
        return error.details()
    finally:
        answers.cancel()
    return None


def post(system, route, body, user=None, token=None, index=0):
    """The answer to a JSON request, or its error's text."""
    headers = {"Authorization": token} if token else {}
    port = system.nodes[index].etcd
    answer = json.loads(system.request(index, "POST", f"/v3/{route}", json.dumps(body), headers, user, port)[1])
    return answer.get("message", answer)


def manage(system, line, *more):
    """The output of a `polder` command that must succeed."""
    code, said = system.admin(0, *line.split(), *more)
    assert code == 0, said
    return said


def set_up(system):
    """The users of `CALLERS`, and `ann`, who has a password and the keys below shop/."""
    (system.data / "password").write_text(PASSWORD)
    manage(system, "keyspace create other")
    manage(system, "role create other --namespace other --access write")
    manage(system, "role create shop --namespace coordination --rules", "~shop/* %R~shared +@all")
    manage(system, "user create ann --role shop --password-file", str(system.data / "password"))
    manage(system, "user create tenant --role other --no-password")
    for role in ("operator", "reader", "writer", "admin"):
        manage(system, f"user create {role} --role {role} --no-password")


def every_method(report, system):
    """Each caller is refused exactly the methods that need more than it has."""
    needs = {name: need for need, names in NEEDS.items() for name in names.split()}
    served = methods()
    report.equal("every method is classified", sorted(map(short, served)), sorted(needs))
    for user, has in CALLERS.items():
        expected = {name for name, need in needs.items() if need not in has.split()}
        with channel(system, 1, user) as connection:
            errors = {
                short(name): first_error(wire.stream(connection, f"/{name}", [REQUESTS.get(short(name), {})]))
                for name in served
            }
        refused = {name for name, error in errors.items() if error in REFUSALS} - {"Authenticate"}
        report.equal(f"gRPC, {user}", refused ^ (expected | (ABOUT_OTHERS if user != "admin" else set())), set())
        routes = [route for name in served if short(name) in expected for route in served[name]]
        open_routes = [route for route in routes if str(post(system, route, {}, user)) not in REFUSALS]
        report.equal(f"JSON, {user}", open_routes, [])
    get = lambda path, user: system.request(0, "GET", path, user=user, port=system.nodes[0].etcd)[0]
    plain = re.findall(r'\.route\("(/\w+)"', (ROOT / "crates/ports/etcd/src/lib.rs").read_text())
    report.equal(
        "public routes", [p for p in plain if get(p, None) == 200], ["/version", "/health", "/livez", "/readyz"]
    )
    report.equal("metrics need the right view", [get("/metrics", user) for user in ("writer", "operator")], [403, 200])


def credentials(report, system):
    """A password, an API token and a certificate give the same permissions, on any node."""
    token = re.search(r"\S*_\S{20,}", manage(system, "user token create ann"))[0]
    for how, flags, user in [
        ("password", f"--user=ann:{PASSWORD}", None),
        ("API token", f"--user=any:{token}", None),
        ("certificate", "", "ann"),
    ]:
        lines = [
            "put shop/a 1",
            "get shop/ --prefix --print-value-only",
            "get shared",
            "put shared 1",
            "get shop --prefix",
        ]
        said = [system.etcdctl(n % 3, f"{flags} {line}", user) for n, line in enumerate(lines)]
        report.equal(how, said, ["OK", "1", "", f"Error: {DENIED}", f"Error: {DENIED}"])
    for name in (f"ann:{PASSWORD}x", "nobody:x", "default:x"):
        report.equal(f"--user={name[:7]}", system.etcdctl(0, f"--user={name} get shop/a", None), f"Error: {WRONG}")
    read = {"key": "c2hvcC9h"}
    report.equal("a made-up token opens nothing", post(system, "kv/range", read, token="AAAA"), INVALID)
    issued = post(system, "auth/authenticate", {"name": "ann", "password": PASSWORD})["token"]
    report.equal("a token holds on another node", post(system, "kv/range", read, token=issued, index=2)["count"], "1")
    report.equal("but not in another keyspace", post(system, "kv/range", read, token=f"other:{issued}"), DENIED)
    (system.data / "password").write_text(PASSWORD + "-2")
    manage(system, "user password ann --password-file", str(system.data / "password"))
    report.becomes("a new password ends it", lambda: post(system, "kv/range", read, token=issued, index=2), INVALID)
    the_map = "--user=system/any:{} get / --prefix --keys-only"
    report.equal(
        "the cluster map needs the right view", system.etcdctl(0, the_map.format(token), None), f"Error: {DENIED}"
    )
    logs = b"".join((system.folder(index) / "log.txt").read_bytes() for index in range(3))
    report.equal("no secret is logged", [secret for secret in (PASSWORD, token, issued) if secret.encode() in logs], [])


class Silence:
    """Requests of which none comes until it is closed."""

    def __init__(self):
        self.closed = threading.Event()
        self.close = self.closed.set

    def __iter__(self):
        self.closed.wait()
        yield from ()


@contextmanager
def watching(system, user=None, token=None):
    """A created watcher of shop/a on the last node. Yields a function that waits for the error that ends its stream."""
    with channel(system, 2, user) as connection:
        metadata = [("token", token)] if token else []
        answers = wire.stream(connection, wire.WATCH, [{1: {1: b"shop/a"}}], metadata=metadata)
        assert wire.decode(next(answers))[3] == [1], "the watcher is created"
        yield lambda: first_error(answers)


def revocation(report, system):
    """Streams and waiting calls end on another node."""
    token = re.search(r"\S*_\S{20,}", manage(system, "user token create ann"))[0]
    with watching(system, token=token) as end:
        manage(system, "user token revoke", token)
        report.equal("a revoked token ends a watch", end(), INVALID)
    with watching(system, token=re.search(r"\S*_\S{20,}", manage(system, "user token create ann --ttl 8s"))[0]) as end:
        report.equal("so does its expiry", end(), INVALID)
    with watching(system, "reader") as end:
        manage(system, "user revoke reader reader")
        report.equal("and a lost role", end(), "Polder: the user's permissions have changed")
    with channel(system, 2, "writer") as connection:
        leases = [wire.call(connection, "/etcdserverpb.Lease/LeaseGrant", {1: 600})[2][0] for _ in range(2)]
        wire.call(connection, "/v3lockpb.Lock/Lock", {1: b"lock", 2: leases[0]})
        waiting = wire.stream(connection, "/v3lockpb.Lock/Lock", [{1: b"lock", 2: leases[1]}])
        count = lambda: len(system.etcdctl(0, "get lock/ --prefix --keys-only").split())
        report.becomes("a second client waits for a lock", count, 2)
        manage(system, "user cert revoke", str(system.authority.client("writer")[0]))
        report.equal("a revoked certificate ends the wait", first_error(waiting), INVALID)
        report.becomes("and gives up its place", count, 1)
    said = system.etcdctl(0, f"--user=ann:{PASSWORD}-2 get shop/a", "writer")
    report.equal("a password does not make up for it", said, f"Error: {WRONG}")
    with channel(system, 2, "admin") as connection, closing(Silence()) as silence:
        unasked = wire.stream(connection, wire.RANGE_STREAM, silence)
        wire.call(connection, wire.RANGE, {1: b"k"})
        manage(system, "user delete admin")
        report.check("a stream that has not asked yet ends too", first_error(unasked) in (INVALID, WRONG))


def without_required_logins(report):
    """Whoever has the Redis password can create cluster users, so those do not open a keyspace."""
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1).start() as system:
        node = system.nodes[0]

        def etcdctl(line):
            words = ["etcdctl", f"--endpoints=127.0.0.1:{node.etcd}", "--command-timeout=60s", *line.split()]
            return subprocess.run(words, capture_output=True, check=False).returncode == 0

        assert all(map(etcdctl, ["user add root:one", "user grant-role root root", "auth enable"]))
        ask(node.redis, "ACL", "SETUSER", "eve", "on", ">pw", "roles=admin")
        token = re.search(r"\S*_\S{20,}", system.admin(0, "user", "token", "create", "eve")[1])[0]
        got = [etcdctl(f"--user={user} get k") for user in ("root:one", "eve:pw", f"eve:{token}")]
        report.equal("without auth.required only the keyspace's users log in", got, [True, False, False])
        with wire.channel(f"127.0.0.1:{node.etcd}") as connection:
            asked = wire.stream(connection, wire.RANGE, [{1: b"k"}], metadata=[("token", token)])
            report.equal("and an API token is no auth token", first_error(asked), INVALID)


def keyspace_users(report, system):
    """etcd's auth API works beside the cluster's users."""
    for line in [
        "user add root:one",
        "user grant-role root root",
        "user add bob:two",
        "role add shop",
        "role grant-permission shop read shop/ --prefix",
        "user grant-role bob shop",
    ]:
        system.etcdctl(0, line)
    report.equal("no login before auth enable", system.etcdctl(1, "--user=bob:two get shop/a", None), f"Error: {WRONG}")
    report.equal("auth enable", system.etcdctl(0, "auth enable"), "Authentication Enabled")
    said = [system.etcdctl(1, f"--user=bob:two {line}", None) for line in ("get shop/a", "put shop/a 2")]
    report.equal("a keyspace's user has its permissions", said, ["shop/a\n1", f"Error: {DENIED}"])
    report.equal("and so has a cluster user", system.etcdctl(1, "put shop/a 2", "ann"), "OK")
    report.equal(
        "its root removes no node", system.etcdctl(0, "--user=root:one member remove 3", None), f"Error: {DENIED}"
    )
    report.check("auth stays enabled", "auth.required" in system.etcdctl(0, "auth disable"))
    with watching(system, token=post(system, "auth/authenticate", {"name": "bob", "password": "two"})["token"]) as end:
        system.etcdctl(0, "user delete bob")
        report.equal("deleting the user ends its watch", end(), INVALID)


def records(report, system):
    """Logins, refusals, admin commands and selected accesses are in the audit log, without values."""
    manage(system, "audit rule add --namespace coordination --keys shop/* --writes")
    system.etcdctl(0, "put shop/b a-private-value", "ann")
    system.etcdctl(0, "put unselected 1")
    system.etcdctl(0, "defrag")
    system.etcdctl(0, "member remove 3")
    expected = {
        ("ann", "KV/Put", "shop/b", "success"),
        ("etcd:bob", "KV/Put", "shop/a", "denied"),
        ("etcd:bob", "login", "", "success"),
        ("root", "Auth/UserGrantRole", "bob shop", "started"),
        ("root", "Auth/UserGrantRole", "bob shop", "success"),
        ("root", "Cluster/MemberRemove", "3", "failure"),
        ("root", "Maintenance/Defragment", "", "success"),
    }

    def missing():
        lines = [json.loads(line) for line in manage(system, "audit query --format jsonl").splitlines()]
        return expected - {
            (r["user"], r["action"], " ".join(r["keys"]), r["outcome"]) for r in lines if r["port"] == "etcd"
        }

    report.becomes("the audit log has the etcd port's records", missing, set())
    exported = manage(system, "audit export")
    report.equal(
        "and nothing else", [w for w in ("a-private-value", "unselected", PASSWORD, "$2") if w in exported], []
    )


def body(report):
    with SecureNodes({"auth.required": "true", "audit.enabled": "true"}).start() as system:
        set_up(system)
        for case in (credentials, keyspace_users, records, every_method, revocation):
            report.run(case.__name__, case, report, system)
    report.run("an open node", without_required_logins, report)


if __name__ == "__main__":
    main("etcd-identity", body)
