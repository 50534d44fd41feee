"""The web console in headless Chromium, on a cluster of three nodes with TLS and logins."""

import json
import re

from playwright.sync_api import expect

from .harness import proc
from .harness.browser import Console, chromium
from .harness.report import main
from .harness.secure import SecureNodes

PASSWORD = "correct horse"
MARKUP = b"<script>document.title='pwned'</script><img src=x onerror=alert(1)>"
# Keys, and how the console shows them.
ODD_KEYS = {
    MARKUP: MARKUP.decode(),
    b"odd\x1b[31m\r\n": r"odd\x1b[31m\r\n",
    b"odd\xff\xc3(\xc3\xa9\\": "odd\\xff\\xc3(é\\\\",
    "odd\u202egnp".encode(): r"odd\xe2\x80\xaegnp",
}
CHANGES = re.compile(
    "New|Add|Edit|Delete|Change|Rename|Expiry|Drain|Pause|Split|Merge|Compare|Silence|Back up|Schedule|Turn|Revoke"
    "|Maintenance|Deregister"
)


def api(system, method, path, body=None):
    """A request as root that must succeed."""
    text = body and json.dumps(body)
    status, answer = system.request(0, method, f"/api/v1{path}", text, {"Content-Type": "application/json"})
    assert status < 300, (path, answer)
    return answer and json.loads(answer)


def set_up(system, redis):
    api(system, "PATCH", "/audit", {"enabled": True})
    # These depend on the machine that runs the test, or on the failures that it causes.
    for rule in ("disk-filling", "slow-disk", "error-rate"):
        api(system, "PATCH", f"/alerts/rules/{rule}", {"enabled": False})
    for name, roles in (("ada", ["admin"]), ("vic", ["viewer", "reader"])):
        api(system, "POST", "/users", {"name": name, "password": PASSWORD, "roles": roles})
    for key in ODD_KEYS:
        redis.call("HSET", key, key, key)
    redis.call("SELECT", 1)
    redis.call("MSET", *(word for n in range(250) for word in (f"many:{n}", n)))
    redis.call("RPUSH", "long", *range(250))
    redis.call("SELECT", 0)


def audit_screen(report, console, name):
    report.equal(f"{name}: nothing is clipped on a laptop", console.clipped_on_laptop(name), [])
    report.equal(f"{name}: no serious axe findings in either theme", console.violations(), [])
    report.check(f"{name}: fits a phone", not console.overflows_on_phone(f"{name} on a phone"))


def login(report, console):
    console.log_in("ada", "wrong")
    expect(console.page.get_by_role("alert")).to_contain_text("credentials are wrong")
    report.equal("a wrong password is the only complaint", ["401" in line for line in console.take_errors()], [True])
    audit_screen(report, console, "the login")
    console.log_in("ada", PASSWORD)
    expect(console.main).to_contain_text("The cluster is healthy")
    report.equal("scripts cannot read the cookie", console.page.evaluate("document.cookie"), "")
    forged = "async () => (await fetch('../api/v1/whoami', { headers: { 'Polder-Session': 'guess' } })).status"
    report.equal("and the cookie alone is no login", console.page.evaluate(forged), 401)
    console.page.reload()
    expect(console.main).to_contain_text("The cluster is healthy")
    console.take_errors()


def create(console, key, kind, fields):
    console.submit("New key", {"Key": key, "Type": kind, **fields}, "Create")
    expect(console.main.get_by_role("heading", name=key, exact=True)).to_be_visible()


def strings(report, console, redis):
    console.open("keys", namespace="default")
    create(console, "text", "string", {"Value": '{"id":12345678901234567890}', "Time to live": "1h"})
    expect(console.main.get_by_label("Value")).to_contain_text('"id": 12345678901234567890')
    console.submit("Edit", {"Format": "Hex", "Value": "00 ff 0d"}, "Review", "Save")
    report.equal(
        "a string keeps its expiry", (redis.call("GET", "text"), redis.call("TTL", "text") > 0), (b"\0\xff\r", True)
    )
    console.button("Edit").click()
    redis.call("SET", "text", "theirs")
    console.button("Review", console.dialog).click()
    console.button("Save", console.dialog).click()
    expect(console.dialog).to_contain_text("has changed since it was read")
    audit_screen(report, console, "a dialog")
    console.page.keyboard.press("Escape")
    report.equal("an edit does not overwrite another's", redis.call("GET", "text"), b"theirs")
    console.submit("Rename", {"New name": "renamed"}, "Rename")
    expect(console.main.get_by_role("heading", name="renamed")).to_be_visible()
    console.submit("Delete the key", {}, "Cancel")
    report.equal("a cancelled delete", redis.call("EXISTS", "renamed"), 1)
    console.submit("Delete the key", {}, "Delete")
    report.equal("a confirmed one", redis.call("EXISTS", "renamed", "text"), 0)


def collections(report, console, redis):
    console.open("keys", namespace="default")
    create(console, "h", "hash", {"Field": "a", "Value": "1"})
    console.submit("Add field", {"Field": "b", "Value": "2"}, "Add")
    console.submit("Edit field b", {"Value": "3"}, "Review", "Save")
    console.submit("Delete field a", {}, "Delete")
    report.equal("a hash", redis.call("HGETALL", "h"), [b"b", b"3"])
    create(console, "l", "list", {"Element": "x"})
    for element in "yx":
        console.submit("Add element", {"Element": element}, "Add")
    console.submit("Edit element 1", {"Element": "z"}, "Review", "Save")
    console.submit("Delete element 2", {}, "Delete")
    report.equal("a list loses the right duplicate", redis.call("LRANGE", "l", 0, -1), [b"x", b"z"])
    create(console, "s", "set", {"Member": "a"})
    console.submit("Add member", {"Member": "b"}, "Add")
    console.submit("Edit member b", {"Member": "c"}, "Review", "Save")
    console.submit("Delete member a", {}, "Delete")
    report.equal("a set", redis.call("SMEMBERS", "s"), [b"c"])
    create(console, "z", "zset", {"Member": "a", "Score": "1"})
    console.submit("Add member", {"Member": "b", "Score": "2"}, "Add")
    console.submit("Edit member b", {"Score": "2.5"}, "Review", "Save")
    console.submit("Delete member a", {}, "Delete")
    report.equal("a sorted set", redis.call("ZRANGE", "z", 0, -1, "WITHSCORES"), [b"b", b"2.5"])
    audit_screen(report, console, "a collection")


def refused(console, reason, *buttons):
    """Presses the open dialog's buttons, expects it to fail, and closes it."""
    for name in buttons:
        console.button(name, console.dialog).click()
    expect(console.dialog).to_contain_text(reason)
    console.page.keyboard.press("Escape")
    expect(console.dialog).to_have_count(0)


def careful_edits(report, console, redis):
    for write, fields in ((("SADD", "gone", "a"), {"Member": "b"}), (("ZADD", "gone", 1, "a"), {"Score": "2"})):
        redis.call(*write)
        console.open("keys", namespace="default", key="gone")
        console.button("Edit member a").click()
        console.fill(fields)
        redis.call("DEL", "gone")
        refused(console, "has changed since it was read", "Review", "Save")
        report.equal(f"an edit revives no key of {write[0]}", redis.call("EXISTS", "gone"), 0)

    redis.call("SETRANGE", "bitmap", 200_000, "x")
    console.open("keys", namespace="default", key="bitmap")
    console.submit("Edit", {"Format": "Hex", "Value": "01"}, "Review", "Save")
    console.button("New key").click()
    console.fill({"Key": "bitmap", "Value": "mine", "Time to live": "1h"})
    refused(console, "key of that name exists", "Create")
    stored = (redis.call("GET", "bitmap"), redis.call("TTL", "bitmap"))
    report.equal("a large bitmap is edited, and a new key does not replace it", stored, (b"\x01", -1))

    redis.call("HSET", "wide", *(word for n in range(101) for word in (f"f{n}", "old")))
    console.open("keys", namespace="default", key="wide")
    detail = console.main.get_by_label("The chosen key", exact=True)
    console.button("Next page", detail).click()
    expect(detail.locator("tbody tr")).to_have_count(1)
    field = detail.locator("td[data-label='Field']").text_content()
    console.submit(f"Edit field {field}", {"Value": "new"}, "Review", "Save")
    expect(detail.locator("td[data-label='Value']")).to_have_text("new")
    redis.call("DEL", "bitmap", "wide")


def streams(report, console, redis):
    console.open("keys", namespace="default")
    create(console, "jobs", "stream", {"Field": "task", "Value": "one"})
    for task in ("two", "three"):
        console.submit("Add entry", {"Field": "task", "Value": task}, "Add")
    console.submit(f"Delete entry {redis.call('XRANGE', 'jobs', '-', '+')[0][0].decode()}", {}, "Delete")
    report.equal("a stream", [fields[1] for _, fields in redis.call("XRANGE", "jobs", "-", "+")], [b"two", b"three"])
    console.button("Consumer groups").click()
    console.submit("Add group", {"Name": "workers", "It reads": "0"}, "Add")
    console.submit("Policy of group workers", {"Deliveries at most": "1", "Dead-letter stream": "dead"}, "Save")
    redis.call("XREADGROUP", "GROUP", "workers", "w1", "COUNT", 1, "STREAMS", "jobs", ">")
    redis.call("XAUTOCLAIM", "jobs", "workers", "w2", 0, 0)
    console.open("keys", namespace="default", key="jobs")
    console.button("Consumer groups").click()
    cell = lambda column: console.main.locator(f"td[data-label='{column}']").text_content()
    report.equal("its group's lag and dead letters", (cell("Lag"), cell("Dead letters")[:9]), ("1", "1 in dead"))
    console.main.get_by_role("link", name="dead").click()
    expect(console.main.get_by_role("table")).to_contain_text("deadletter.consumer")


def etcd(report, console, system):
    stored = lambda: api(system, "POST", "/data/etcd/range", {"namespace": "coordination", "key": "/a"})["entries"]
    console.open("keys", namespace="coordination")
    console.submit("New key", {"Key": "/a", "Value": "one"}, "Create")
    console.submit("Edit", {"Value": "two"}, "Review", "Save")
    expect(console.main.get_by_label("Value")).to_have_text("two")
    report.equal("an etcd key", [(entry["value"], entry["version"]) for entry in stored()], [("two", 2)])
    console.submit("Delete the key", {}, "Delete")
    report.equal("is deleted", stored(), [])


def odd_keys(report, console, redis):
    console.open("keys", namespace="default")
    for key, shown in ODD_KEYS.items():
        console.main.get_by_role("listitem").filter(has_text=shown).get_by_role("button").click()
        expect(console.main.get_by_role("heading", name=shown, exact=True)).to_be_visible()
        cells = console.main.locator("td:not(.buttons)").all_text_contents()
        report.equal(f"{shown} stays text", cells, [shown, shown])
        console.submit("Add field", {"Field": f"{shown}2", "Value": "v"}, "Add")
        report.equal("and round-trips", redis.call("HGET", key, key + b"2"), b"v")
    planted = console.page.locator("body script, main img").count()
    report.equal("no markup ran", (console.page.title(), planted), ("Keys · Polder", 0))


def paging(report, console):
    console.open("keys", namespace="default", db=1, key="long")
    listing, detail = (console.main.get_by_label(name, exact=True) for name in ("Keys", "The chosen key"))
    names = listing.locator(".name").all_text_contents()
    for page in (2, 3):
        for part in (listing, detail):
            console.button("Next page", part).click()
            expect(part).to_contain_text(f"Page {page}")
        names += listing.locator(".name").all_text_contents()
    report.equal("pages show each key once", (len(names), len(set(names))), (251, 251))
    report.equal("and the end of a list", detail.locator("tbody tr").count(), 50)
    console.page.keyboard.press("/")
    console.page.keyboard.insert_text("many:24")
    console.page.keyboard.press("Enter")
    expect(listing.get_by_role("listitem")).to_have_count(11)


def command_line(report, console):
    console.open("command-line", namespace="cluster")
    lines = {
        r'set "a b" "\xff\n"': "OK",
        "get 'a b'": r'"\xff\n"',
        "incrby big 9007199254740993": "(integer) 9007199254740993",
        "multi": "OK",
        "incr n": "QUEUED",
        "exec": "1) (integer) 1",
        "blpop l 0": "(error) Over HTTP, blocking commands need timeouts above 0",
        'get "open': "(error) A quote is not closed",
    }
    for line in lines:
        console.main.get_by_label("Command").fill(line)
        console.page.keyboard.press("Enter")
    replies = console.main.locator(".reply")
    expect(replies).to_have_count(len(lines))
    starts = [reply[: len(wanted)] for reply, wanted in zip(replies.all_text_contents(), lines.values(), strict=True)]
    report.equal("the command line answers like redis-cli", starts, list(lines.values()))
    report.equal("only BLPOP was refused", ["400" in line for line in console.take_errors()], [True])


def administration(report, console, system):
    console.open("namespaces")
    console.submit("New namespace", {"Name": "shop"}, "Create")
    console.button("Replicas of shop").click()
    console.fill({"Replicas of each shard": "1"})
    console.button("Review", console.dialog).click()
    expect(console.dialog.get_by_label("Moves")).to_contain_text("shop")
    console.button("Cancel", console.dialog).click()
    report.equal("a preview changes nothing", api(system, "GET", "/namespaces/shop")["replicas"], 3)
    console.submit("Delete shop", {"Type shop to confirm": "shop"}, "Delete")
    console.open("shards")
    console.submit("Pause placement", {}, "Pause")
    report.equal("an operation runs after its preview", api(system, "GET", "/cluster/plan")["paused"], True)
    console.submit("Resume placement", {}, "Resume")
    console.open("alerts")
    console.submit("New silence", {"Rule": "slow-disk", "Comment": MARKUP.decode()}, "Silence")
    expect(console.main.get_by_label("Silences")).to_contain_text(MARKUP.decode())
    unevaluated = {**api(system, "GET", "/alerts"), "evaluator": None}
    with console.answering("/api/v1/alerts", unevaluated):
        expect(console.main).to_contain_text("No node evaluates the rules")
    expect(console.main).not_to_contain_text("No node evaluates the rules")
    console.open("users")
    console.submit("New user", {"Name": "<b>bob"}, "Create")
    expect(console.main.get_by_role("cell", name="<b>bob", exact=True)).to_be_visible()
    console.open("audit")
    expect(console.main.get_by_label("Records")).to_contain_text("create-user")


def sessions(report, console, system):
    create = lambda user, **fields: api(system, "POST", "/sessions", {"user": user, **fields})["session"]["handle"]
    left = lambda user: len(api(system, "POST", "/sessions/query", {"user": user})["sessions"])
    odd = create(MARKUP.decode(), label="odd\u202egnp", data={"note": MARKUP.decode()})
    first, *_ = (create("ann") for _ in range(3))
    create(None)
    console.open("sessions")
    rows = console.main.locator("tbody tr")
    expect(rows).to_have_count(5)
    expect(rows.filter(has_text=odd)).to_contain_text(MARKUP.decode() + ODD_KEYS["odd\u202egnp".encode()])
    console.button(f"Show session {odd}").click()
    expect(console.dialog.get_by_label("Value")).to_contain_text(MARKUP.decode())
    audit_screen(report, console, "a session")
    console.page.keyboard.press("Escape")
    console.submit(f"Revoke session {first}", {}, "Revoke")
    expect(rows).to_have_count(4)
    report.equal("one session is revoked", left("ann"), 2)
    console.main.get_by_label("User", exact=True).fill("ann")
    console.button("Search").click()
    expect(rows).to_have_count(2)
    console.submit("Revoke all", {}, "Revoke")
    expect(console.main).to_contain_text("No sessions")
    report.equal("and then all of one user", (left("ann"), left(None)), (0, 2))


def services(report, console, system):
    counts = lambda: api(system, "GET", "/services/web")["counts"]
    console.open("services")
    for number in (1, 2):
        fields = {"Service": "web", "ID": f"web-{number}", "Address": "192.0.2.1", "Port": f"808{number}"}
        console.submit("New instance", fields, "Register")
    console.main.get_by_role("link", name="web", exact=True).click()
    console.submit("Maintenance of web-1 on ip-192-0-2-1", {"Reason": MARKUP.decode()}, "Begin")
    expect(console.main.get_by_role("table")).to_contain_text(MARKUP.decode())
    report.equal("an instance is in maintenance", (counts()["maintenance"], counts()["passing"]), (1, 1))
    console.main.get_by_label("State").select_option("passing")
    expect(console.main.locator("tbody tr")).to_have_count(1)
    console.main.get_by_label("State").select_option("all")
    console.submit("End maintenance of web-1 on ip-192-0-2-1", {}, "End")
    console.submit("Deregister web-2 on ip-192-0-2-1", {}, "Deregister")
    report.equal("it is back, and the other is gone", (counts()["maintenance"], counts()["passing"]), (0, 1))

    name = MARKUP.decode() + "\u202e#?" + "long" * 50
    shown = name.replace("\u202e", r"\xe2\x80\xae")
    odd = {"name": name, "node": name, "tags": [name], "meta": {"note": name}, "checks": [{"kind": "ttl"}]}
    api(system, "POST", "/services", odd)
    console.open("services")
    console.main.get_by_role("link", name=shown, exact=True).click()
    expect(console.main.locator("td[data-label='Instance']")).to_have_text(shown * 2)
    audit_screen(report, console, "a service with a hostile name")
    console.button(f"Show {shown} on {shown}").click()
    expect(console.dialog).to_contain_text(f"note={shown}")
    audit_screen(report, console, "an instance")
    report.equal("its name stays text", console.page.locator("body script, main img, dialog img").count(), 0)
    console.page.keyboard.press("Escape")


def cost(report, console, system):
    console.open("cost")
    expect(console.main).to_contain_text("This cluster does not meter")
    api(system, "PATCH", "/cost", {"enabled": True})
    api(system, "PUT", "/cost/budgets/default", {"amount": "10"})
    console.open("cost")
    console.submit("Edit budget of default", {"Monthly budget": "1.250,50"}, "Save")
    expect(console.main).to_contain_text("of 1,250.50")
    report.equal("a budget is saved", api(system, "GET", "/cost")["budgets"], {"default": "1250.50"})


def paths_in_menu(console):
    links = console.page.get_by_role("navigation").get_by_role("link")
    expect(links.first).to_be_visible()
    return [link.get_attribute("href").removeprefix("#/") for link in links.all()]


def every_page(report, console):
    report.equal("an admin has all pages", len(paths_in_menu(console)), 18)
    for path in console.page.evaluate("async () => (await import('./pages.js')).PAGES.map(({ path }) => path)"):
        console.open(path, id=1)
        if path == "overview":
            expect(console.main.locator(".plot .line")).to_have_count(9 * 3)
        audit_screen(report, console, path)
    report.equal("nothing came from elsewhere", [url for url in console.requested if console.origin not in url], [])


def viewer(report, browser, system):
    with Console(browser, system, 1) as console:
        console.log_in("vic", PASSWORD)
        paths = paths_in_menu(console)
        report.equal("a viewer has no users and no audit log", {"users", "audit"} & set(paths), set())
        for path, params in (
            [(path, {}) for path in paths]
            + [("keys", {"key": key}) for key in ("h", "jobs")]
            + [("services", {"service": "web"})]
        ):
            console.open(path, **params)
            if params:
                expect(console.main.get_by_role("table")).to_be_visible()
            report.equal(
                f"and no control on {path} {params}", console.main.get_by_role("button", name=CHANGES).count(), 0
            )
        console.open("command-line")
        console.main.get_by_label("Command").fill("del h")
        console.page.keyboard.press("Enter")
        expect(console.main.get_by_role("log")).to_contain_text("NOPERM")
        report.equal("the viewer's browser has no complaint", console.take_errors(), [])
        api(system, "PATCH", "/users/vic", {"password": "another horse"})
        expect(console.main).to_contain_text("Your session has ended")


def failures(report, console, system):
    console.open("overview")
    third = console.main.get_by_role("group", name="Node 3", exact=True)
    system.kill_node(2)
    expect(third).to_have_class(re.compile(r"\bbad\b"))
    expect(console.main).to_contain_text("Node 3 is unreachable")
    system.start_node(2)
    expect(third).to_have_class(re.compile(r"\bgood\b"))
    expect(console.main).to_contain_text("The cluster is healthy")
    report.equal("a killed node turns red and recovers, without a complaint", console.take_errors(), [])

    system.kill_nodes([1, 2])
    console.button("Log out", console.page).click()
    expect(console.main).to_contain_text("Log in to Polder")
    console.log_in("ada", PASSWORD)
    expect(console.page.get_by_text("Node 1 reaches no majority")).to_be_visible()
    expect(console.main).to_contain_text("Start nodes 2, 3 again")
    expect(console.main).to_contain_text("Node 2: no answer")
    audit_screen(report, console, "a lost majority")
    console.open("events")
    expect(console.main).to_contain_text("This leaves out nodes 2, 3")
    report.equal("login, overview and events need no majority", console.take_errors(), [])
    system.kill_node(0)
    expect(console.page.get_by_text(re.compile("Node 1 does not answer. This view is from"))).to_be_visible()


def waiting(browser):
    """A node whose peers have never started serves the console, which says why it waits."""
    system = SecureNodes()
    with system:
        system.start_node(0)
        proc.wait_for("the HTTP port", lambda: proc.listening_inodes(system.nodes[0].http))
        with Console(browser, system) as console:
            console.page.goto(console.origin)
            expect(console.main).to_contain_text("This node is waiting for its peers")


def body(report):
    system = SecureNodes({"auth.required": "true"}, zones=["a", "b", "c"], discovery=True)
    with chromium() as browser:
        with system.start(), system.connect(0) as redis, Console(browser, system) as console:
            set_up(system, redis)
            login(report, console)
            cases = [(case, redis) for case in (strings, collections, careful_edits, streams, odd_keys)]
            cases += [
                (etcd, system),
                (paging,),
                (command_line,),
                (administration, system),
                (sessions, system),
                (cost, system),
                (every_page,),
            ]
            cases.insert(-1, (services, system))
            for case, *more in cases:
                report.run(case.__name__, case, report, console, *more)
                report.equal(f"{case.__name__}: the browser has no complaint", console.take_errors(), [])
            report.run("viewer", viewer, report, browser, system)
            report.run("failures", failures, report, console, system)
        report.run("waiting", waiting, browser)


if __name__ == "__main__":
    main("console", body)
