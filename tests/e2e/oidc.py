"""Logins with the JWTs of a real OpenID Connect provider, node's oidc-provider, on the Redis, etcd and HTTP ports and in the console."""

import json
import time

from playwright.sync_api import expect

from .harness.browser import Console, chromium
from .harness.oidc_provider import Provider
from .harness.report import main
from .harness.resp import Lost, ReplyError
from .harness.secure import SecureNodes


def redis(system, token, *words):
    """The reply to a command after a login, or the code of the first error."""
    with system.connect(1, user=None) as connection:
        replies = connection.pipeline([("AUTH", token), words])
    return next((reply.code for reply in replies if isinstance(reply, ReplyError)), replies[1])


def http(system, token, path="/api/v1/status"):
    """The status of a GET."""
    return system.request(2, "GET", path, headers={"Authorization": f"Bearer {token}"}, user=None)[0]


def accepted(system, token):
    """Whether each of the three ports accepts an admin's token."""
    etcd = system.etcdctl(0, f"--user=any:{token} put k v", None)
    return [redis(system, token, "SET", "k", "v") == "OK", etcd == "OK", http(system, token) == 200]


def roles(report, system, provider):
    """Groups become roles."""
    report.equal("an admin logs in on all three ports", accepted(system, provider.token("platform")), [True] * 3)
    shop = provider.token("shop")
    report.equal("the user is named by its subject", redis(system, shop, "ACL", "WHOAMI"), b"oidc:shop")
    report.equal(
        "Redis: its own keys only", [redis(system, shop, "SET", key, 1) for key in ("shop:1", "k")], ["OK", "NOPERM"]
    )
    said = [system.etcdctl(0, f"--user=any:{shop} put {key} 1", None) for key in ("shop:1", "k")]
    report.equal("etcd: likewise", said, ["OK", "Error: etcdserver: permission denied"])
    report.equal("HTTP: no admin right", http(system, shop), 403)
    as_root = provider.forged(sub="root", groups=["shop"])
    report.equal(
        "the subject root is not root", [redis(system, as_root, "GET", "k"), http(system, as_root)], ["NOPERM", 403]
    )
    many = provider.forged(groups=[f"group-number-{n}" for n in range(400)] + ["platform"])
    report.equal(f"a token of {len(many)} bytes", accepted(system, many), [True] * 3)


def bad_tokens(report, system, provider):
    """Each is refused on every port, and logged without the token."""
    valid = provider.forged()
    tokens = {
        "alg none": provider.forged({"alg": "none"}).rpartition(".")[0] + ".",
        "HMAC": provider.forged({"alg": "HS256"}),
        "another issuer": provider.forged(iss=provider.issuer + "/"),
        "no audience": provider.forged(aud=None),
        "another audience": provider.forged(aud="mail"),
        "an unknown key": provider.forged({"kid": "unknown"}),
        "expired": provider.forged(exp=time.time() - 1),
        "another token's signature": valid.rpartition(".")[0] + "." + provider.token("shop").rpartition(".")[2],
        "no mapped group": provider.token("sales"),
    }
    for name, token in tokens.items():
        report.equal(name, accepted(system, token), [False] * 3)
    report.equal("valid tokens go on working", accepted(system, valid), [True] * 3)
    logs = "".join((system.folder(index) / "log.txt").read_text() for index in range(3))
    report.check("refusals are logged with their cause", "login refused" in logs and "oidc.issuer" in logs)
    report.equal("no token is logged", [name for name, token in tokens.items() if token.split(".")[1] in logs], [])


def expiry(report, system, provider):
    """An open connection ends with its token."""
    with system.connect(1, user=None) as connection:
        connection.call("AUTH", provider.forged(exp=time.time() + 5))
        try:
            reply = connection.pipeline([("BLPOP", "nothing", 0)])[0]
        except Lost as lost:
            reply = lost
        report.check("a blocked client is cut off when its token expires", isinstance(reply, Lost | ReplyError), reply)
        report.check("and not by the test's own timeout", "timed out" not in str(reply), reply)


def sign_on(console, name):
    """Logs in at the provider, starting from a page other than the first."""
    console.page.goto(f"{console.origin}/ui/#/nodes")
    console.button("Log in with single sign-on").click()
    console.page.get_by_label("Name", exact=True).fill(name)
    console.page.keyboard.press("Enter")


def browsers(report, system, _):
    """The console's login: with the ID token of a public client on node 1, and the access token of a confidential one on node 3."""
    secret = system.data / "client-secret"
    secret.write_bytes(b"\xef\xbb\xbfs3cret+&%\r\n")
    system.settings |= {"oidc.client_id": "console", "oidc.client_secret_file": secret}
    system.stop_node(2)
    system.start_node(2)
    system.wait_ready()
    with chromium() as browser:
        for index in (0, 2):
            with Console(browser, system, index) as console:
                sign_on(console, "platform")
                expect(console.page.get_by_role("banner")).to_contain_text("oidc:platform")
                report.equal("the browser returns to its page", console.page.url, f"{console.origin}/ui/#/nodes")
                expect(console.button("Drain node 1")).to_be_visible()
                report.check("it holds no JWT", "eyJ" not in json.dumps(console.context.storage_state()["origins"]))
        with Console(browser, system) as console:
            sign_on(console, "sales")
            expect(console.page.get_by_role("alert")).to_contain_text("credentials are wrong")
    callback = {"oidc": {"code": "stolen", "state": "guess", "redirect_uri": "https://localhost/ui/"}}
    headers = {"Content-Type": "application/json"}
    status, _ = system.request(0, "POST", "/api/v1/session", json.dumps(callback), headers, user=None)
    report.equal("a code counts only in the browser that began the login", status, 401)
    report.check("the client's secret is not logged", "s3cret" not in (system.folder(2) / "log.txt").read_text())


def body(report):
    system = SecureNodes({"auth.required": "true"})
    provider = Provider(system.data / "provider", [f"https://{node.host}:{node.http}/ui/" for node in system.nodes])
    system.settings |= {
        "oidc.issuer": provider.issuer,
        "oidc.audience": "polder",
        "oidc.roles": "platform=admin, shop=shop",
        "oidc.client_id": "polder",
        "oidc.ca": provider.authority.ca,
    }
    with provider.running("first"):
        early = provider.token("platform")
    with system.start():
        system.admin(0, "role", "create", "shop", "--namespace", "*", "--rules", "~shop:* +@all -@admin")
        report.equal("nodes start while the provider is down, and say so", http(system, early), 503)
        with provider.running("first"):
            report.becomes("they fetch its keys when it is back", lambda: accepted(system, early), [True] * 3)
            for case in (roles, bad_tokens, expiry, browsers):
                report.run(case.__name__, case, report, system, provider)
        report.equal("known keys work while it is down", accepted(system, early), [True] * 3)
        with provider.running("second"):
            rotated = provider.token("platform")
            report.becomes("a new key is picked up", lambda: accepted(system, rotated), [True] * 3)
            report.equal("and the withdrawn one is dropped", accepted(system, early), [False] * 3)


if __name__ == "__main__":
    main("oidc", body)
