"""The console's server side without a browser: its files, sessions and CSRF, Redis commands and etcd keys over HTTP, and previews."""

import base64
import http.client
import json
from typing import NamedTuple

from .harness import audit_log
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask
from .harness.secure import SecureNodes

PASSWORD = "correct horse"
BINARY_KEY = {"base64": base64.b64encode(b"\xff\x00\r\n").decode()}


class Answer(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: object

    @property
    def code(self):
        """The code of an error, or the status of a success."""
        return self.body["error"]["code"] if self.status >= 400 else self.status


class Client:
    """A client of one node's HTTP port that sends the same headers each time."""

    def __init__(self, system, index=0, certificate=None, **headers):
        self.system, self.index, self.certificate = system, index, certificate
        self.headers = {name.replace("_", "-"): value for name, value in headers.items()}

    def but(self, **headers):
        """A copy with other headers. None removes one."""
        copy = Client(self.system, self.index, self.certificate, **headers)
        copy.headers = {name: value for name, value in (self.headers | copy.headers).items() if value is not None}
        return copy

    def send(self, method, path, body=None):
        node = self.system.nodes[self.index]
        if isinstance(self.system, SecureNodes):
            context = self.system.context(self.certificate)
            connection = http.client.HTTPSConnection(node.host, node.http, timeout=60, context=context)
        else:
            connection = http.client.HTTPConnection(node.host, node.http, timeout=60)
        try:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"} | self.headers)
            answer = connection.getresponse()
            data = answer.read()
        finally:
            connection.close()
        is_json = answer.headers["Content-Type"] == "application/json"
        return Answer(answer.status, answer.headers, json.loads(data) if is_json else data)

    def get(self, path):
        return self.send("GET", f"/api/v1{path}")

    def post(self, path, **body):
        return self.send("POST", f"/api/v1{path}", body)

    def redis(self, *commands, namespace="default", **options):
        """The replies, with errors as their codes; or the code that refuses the request. A command may be a line."""
        words = [command.split() if isinstance(command, str) else command for command in commands]
        answer = self.post("/data/redis", namespace=namespace, commands=words, **options)
        if answer.status != 200:
            return answer.code
        lines = lambda reply: isinstance(reply, dict) and (reply.get("status") or reply.get("error"))
        return [lines(reply).split()[0] if lines(reply) else reply for reply in answer.body["replies"]]

    def etcd(self, operation, **body):
        return self.post(f"/data/etcd/{operation}", **{"namespace": "coordination"} | body)

    def log_in(self, user, password=PASSWORD):
        """A client with a new session."""
        answer = self.post("/session", user=user, password=password)
        assert answer.status == 201, answer
        return self.but(Cookie=answer.headers["Set-Cookie"].split(";")[0], Polder_Session=answer.body["key"])


def set_up(root):
    rules = ["~cart:*", "+@read", "+@write"]
    answers = [
        root.post("/namespaces", name="shop", layout="single"),
        root.post("/roles", name="carts", namespaces=["shop", "coordination"], rules=rules),
        root.send("PATCH", "/api/v1/audit", {"enabled": True}),
        root.post("/audit/rules", keys="cart:*", writes=True),
    ]
    for name, role in (("ada", "admin"), ("vic", "viewer"), ("tom", "carts"), ("rita", "reader"), ("eve", "viewer")):
        answers.append(root.post("/users", name=name, password=PASSWORD, roles=[role]))
    assert all(answer.status < 300 for answer in answers), answers


def files(report, nobody):
    page = nobody.send("GET", "/ui/")
    policy = page.headers["Content-Security-Policy"]
    report.equal("the page needs no login", (page.status, page.headers["X-Content-Type-Options"]), (200, "nosniff"))
    report.check("its policy is strict", "frame-ancestors 'none'" in policy and "unsafe" not in policy, policy)
    report.equal("/ leads to it", nobody.send("GET", "/").headers["Location"], "ui/")
    report.equal("it is revalidated", nobody.but(If_None_Match=page.headers["ETag"]).send("GET", "/ui/").status, 304)
    paths = ["/ui/../Cargo.toml", "/ui/%2e%2e/build.rs", "/ui/pages", "/ui//main.js"]
    report.equal("other paths are not found", [nobody.send("GET", path).status for path in paths], [404] * 4)


def sessions(report, nobody, root):
    report.equal("nobody is logged in", nobody.get("/session").body["user"], None)
    challenges = lambda client: [line.split()[0] for line in client.get("/status").headers.get_all("WWW-Authenticate")]
    report.equal("other clients are offered Basic", challenges(nobody), ["Basic", "Bearer"])
    report.equal("the console is not", challenges(nobody.but(Polder_Session="none")), ["Bearer"])
    wrong = nobody.post("/session", user="ada", password="wrong")
    report.equal("a wrong password", (wrong.code, wrong.headers["Set-Cookie"]), ("unauthenticated", None))
    flags = set(nobody.post("/session", user="ada", password=PASSWORD).headers["Set-Cookie"].split("; "))
    report.check("the cookie is protected", {"HttpOnly", "SameSite=Strict", "Secure"} <= flags, flags)

    ada = nobody.log_in("ada")
    report.equal("a session has its user", ada.get("/whoami").body["name"], "ada")
    for what, changes, code in (
        ("the cookie alone", {"Polder_Session": None}, "unauthenticated"),
        ("the key alone", {"Cookie": None}, "unauthenticated"),
        ("another key", {"Polder_Session": nobody.log_in("vic").headers["Polder-Session"]}, "unauthenticated"),
        ("another origin", {"Origin": "https://page.example"}, "forbidden_origin"),
        ("another port of the same site", {"Sec_Fetch_Site": "same-site"}, "forbidden_origin"),
        ("a form's content type", {"Content_Type": "text/plain"}, "unsupported_media_type"),
    ):
        report.equal(f"CSRF: {what}", ada.but(**changes).redis("SET forged 1"), code)
    report.equal("nothing was written", ada.redis("EXISTS forged"), [0])
    foreign = nobody.but(Sec_Fetch_Site="cross-site").post("/session", user="ada", password=PASSWORD)
    report.equal("another site cannot log the browser in", foreign.code, "forbidden_origin")
    ada.send("DELETE", "/api/v1/session")
    report.equal("logging out ends it on the node", ada.get("/whoami").code, "unauthenticated")

    idle = nobody.log_in("eve")
    switched = [root.send("PATCH", "/api/v1/users/eve", {"enabled": enabled}).status for enabled in (False, True)]
    report.equal("enabling a user revives no session", (switched, idle.get("/status").status), ([200, 200], 401))

    token = root.post("/api-tokens", user="eve").body
    for what, secret, change in (
        ("its token", token["token"], ("DELETE", f"/api/v1/api-tokens/{token['id']}")),
        ("its password", PASSWORD, ("PATCH", "/api/v1/users/eve", {"password": "another horse"})),
        ("its user", "another horse", ("DELETE", "/api/v1/users/eve")),
    ):
        eve = nobody.log_in("eve", secret)
        before = eve.get("/status").code
        root.send(*change)
        report.equal(f"a session ends with {what}", (before, eve.get("/status").code), (200, "unauthenticated"))
    first, *_, last = [nobody.log_in("rita") for _ in range(34)]
    report.equal("a user's sessions are bounded", [first.get("/whoami").status, last.get("/whoami").status], [401, 200])


def redis(report, nobody, root):
    replies = root.redis(
        ["SET", BINARY_KEY, BINARY_KEY], ["GET", BINARY_KEY], "GET absent", "RPUSH l a é", "LRANGE l 0 -1"
    )
    report.equal("replies are binary-safe", replies, ["OK", BINARY_KEY, None, 2, ["a", "é"]])
    report.equal(
        "errors are replies", root.redis("GET l", "NOSUCH", "GET", "PING"), ["WRONGTYPE", "ERR", "ERR", "PONG"]
    )
    report.equal("databases", [root.redis("EXISTS l", db=db) for db in (0, 1, 99)], [[1], [0], "invalid_argument"])
    report.equal("a transaction", root.redis("INCR n", "INCR n", transaction=True), [1, 2])
    aborted = root.redis("INCR n", "GET", transaction=True)
    report.equal("one that aborts", (aborted, root.redis("GET n")), (["EXECABORT", "ERR"], ["2"]))
    lines = ["BLPOP l 0", "XREAD BLOCK 0 STREAMS s $", "SUBSCRIBE c", "MONITOR", "MULTI", "WATCH k", "AUTH a b"]
    lines += ["HELLO 3", "SELECT 1", "CLIENT REPLY OFF", "QUIT", "SYNC", "WAIT 9 0", "", ["GET", {"base64": "?"}]]
    report.equal(
        "what needs a connection is refused", {root.redis("INCR n", line) for line in lines}, {"invalid_argument"}
    )
    report.equal("with the whole request", root.redis("GET n", "XREAD STREAMS s 0"), ["2", None])
    large = root.redis("SETRANGE big 9000000 x", "GET big", "PING")
    report.equal("replies are bounded", large, [9000001, "UNKNOWNOUTCOME", "UNKNOWNOUTCOME"])
    report.equal("an unknown namespace", root.redis("PING", namespace="absent"), "namespace_not_found")

    keys = [f"key:{n}" for n in range(300)]
    written = root.redis(*(f"SET {key} 1" for key in keys), "DBSIZE", namespace="cluster")
    report.equal("one node reaches every shard", written, ["OK"] * 300 + [300])
    found, cursor = [], None
    while cursor != "0":
        [[cursor, page]] = root.redis(f"SCAN {cursor or 0} COUNT 50", namespace="cluster")
        found += page
    report.equal("also in a scan", sorted(found), sorted(keys))
    report.equal("each request's connection ends", root.redis("CLIENT LIST")[0].count("\n"), 1)

    tom = nobody.log_in("tom")
    listed = lambda client: {
        each["name"]: each["writable"] for each in client.get("/data/namespaces").body["namespaces"]
    }
    report.equal("a tenant sees its namespaces", listed(tom), {"shop": True, "coordination": True})
    report.equal("and its keys", tom.redis("SET cart:1 a", "GET other", namespace="shop"), ["OK", "NOPERM"])
    refused = [tom.redis("GET l", namespace=name) for name in ("default", "absent")]
    report.equal("and nothing of others", refused, ["permission_denied"] * 2)
    without_multi = (
        tom.redis("SET cart:2 a", namespace="shop", transaction=True),
        tom.redis("GET cart:2", namespace="shop"),
    )
    report.equal("without MULTI, a transaction does not run", without_multi, ("permission_denied", [None]))
    rita, vic = nobody.log_in("rita"), nobody.log_in("vic")
    report.equal("a reader", (set(listed(rita).values()), rita.redis("GET n", "DEL n")), ({False}, ["2", "NOPERM"]))
    report.equal("a viewer", (listed(vic), vic.redis("GET n")), ({}, "permission_denied"))


def etcd(report, nobody, root):
    for n in range(25):
        root.etcd("put", key=f"page/{n:02}", value=BINARY_KEY)
    created = root.etcd("put", key="pagf", value="1", if_mod_revision=0).body["revision"]
    found, page = [], {"more": True}
    while page["more"]:
        page = root.etcd("range", key="page/", prefix=True, limit=10, after=found[-1] if found else None).body
        found += [entry["key"] for entry in page["entries"]]
    report.equal("pages cover a prefix", found, [f"page/{n:02}" for n in range(25)])
    report.equal("values are binary-safe", page["entries"][0]["value"], BINARY_KEY)
    report.check("and have no size unless it is asked for", "value_bytes" not in page["entries"][0])
    attempts = [root.etcd("put", key="pagf", value="2", if_mod_revision=at).code for at in (0, created, created)]
    report.equal("a put compares", attempts, ["conflict", 200, "conflict"])
    attempts = [root.etcd("delete", key="pagf", if_mod_revision=at).code for at in (created, created + 1)]
    report.equal(
        "so does a delete", (attempts, root.etcd("range", key="pagf").body["entries"]), (["conflict", 200], [])
    )
    for n in range(4):
        root.etcd("put", key=f"large/{n}", value="x" * 600_000)
    sized = root.etcd("range", key="large/", prefix=True, limit=1000, keys_only=True, sizes=True).body
    shown = {(entry["value"], entry["value_bytes"]) for entry in sized["entries"]}
    report.equal("sizes come without values, from a bounded read", (shown, sized["more"]), ({(None, 600_000)}, True))
    bad = [root.etcd("put", key="", value=""), root.etcd("range", key="a", limit=0), root.etcd("range", key=1)]
    report.equal("bad requests", {answer.code for answer in bad}, {"invalid_argument"})
    report.equal("the system shard", root.etcd("range", key="a", namespace="system").code, "namespace_not_found")
    tom = nobody.log_in("tom")
    codes = [tom.etcd("put", key=key, value="").code for key in ("cart:9", "page/00")]
    codes += [tom.etcd("range", key=key, prefix=True).code for key in ("cart:", "")]
    codes += [nobody.log_in(user).etcd("delete", key="cart:9").code for user in ("rita", "vic")]
    report.equal("roles apply", codes, [200, "permission_denied", 200] + ["permission_denied"] * 3)


def audited(report, system):
    audit_log.flush(system)
    records = {(each["port"], each["action"], each["outcome"]) for each in audit_log.query(system, "--user", "tom")}
    wanted = {("http", action, "success") for action in ("login", "set", "KV/Txn")} | {("http", "get", "denied")}
    report.equal("logins and access to data are audited", wanted - records, set())


def previews(report, root):
    before = root.get("/cluster/map").body["namespaces"]
    preview = root.post("/cluster/preview", command="set-replicas", namespace="shop", replicas=1).body
    moves = [(len(move["from"]), len(move["to"])) for move in preview["moves"] if move["namespace"] == "shop"]
    report.equal("a preview follows all steps of a move", moves, [(3, 1)])
    report.equal("and changes nothing", root.get("/cluster/map").body["namespaces"], before)
    report.equal(
        "it fails as the command would", root.post("/cluster/preview", command="drain", node=9).code, "node_not_found"
    )


def without_login(report):
    """Without `auth.required`, HTTP serves no client that the other ports would not. A proxy's header stands for another machine."""
    system = Nodes({"protected_mode": "false", "namespaces.cluster.shards": 1}, nodes=1)
    node = system.nodes[0]
    system.settings |= {"listen.redis": f"0.0.0.0:{node.redis}", "listen.redis_cluster": f"0.0.0.0:{node.cluster}"}
    with system.start():
        local = Client(system)
        remote = local.but(X_Forwarded_For="192.0.2.1")
        report.equal(
            "this machine is served", (local.redis("PING"), local.etcd("range", key="a").code), (["PONG"], 200)
        )
        pages = [local.but(Host="page.example"), local.but(Origin="http://page.example")]
        report.equal(
            "web pages are not", [page.redis("PING") for page in pages], ["forbidden_host", "forbidden_origin"]
        )
        report.equal("nor other machines", remote.redis("PING"), "permission_denied")
        system.stop_node(0)
        system.settings["http.remote_data"] = "true"
        system.start()
        report.equal("unless http.remote_data is set", remote.redis("PING"), ["PONG"])
        report.equal("but not for a port on loopback", remote.etcd("range", key="a").code, "permission_denied")
        ask(node.redis, "CONFIG", "SET", "protected-mode", "yes")
        report.equal("nor in protected mode", remote.redis("PING"), "permission_denied")
        ask(node.redis, "CONFIG", "SET", "requirepass", PASSWORD)
        report.equal("the default user's password is needed", local.redis("PING"), "unauthenticated")
        report.equal("and is enough", remote.log_in("default").redis("PING"), ["PONG"])


def body(report):
    with SecureNodes({"auth.required": "true"}).start() as system:
        nobody, root = Client(system), Client(system, certificate="root")
        set_up(root)
        report.run("files", files, report, nobody)
        for case in (sessions, redis, etcd):
            report.run(case.__name__, case, report, nobody, root)
        report.run("audit", audited, report, system)
        report.run("previews", previews, report, root)
    report.run("without a login", without_login, report)


if __name__ == "__main__":
    main("data-api", body)
