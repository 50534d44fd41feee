"""The console's pages for operators in Chromium: nodes, sizes, quotas, restores, personal data, events and the audit log.

With `E2E_SCREENSHOTS=FOLDER`, it saves each screen that it checks with axe.
"""

import json
import math
import os
import re
import subprocess
import time
from datetime import UTC, datetime

from playwright.sync_api import expect

from . import console_diagnosis, console_listings
from .console import CHANGES, MARKUP, PASSWORD, api, audit_screen, refused
from .harness import proc
from .harness.browser import Console, chromium
from .harness.cluster import BINARY
from .harness.report import main
from .harness.secure import SecureNodes


def redis(system, namespace, *words):
    return api(system, "POST", "/data/redis", {"namespace": namespace, "commands": [words]})["replies"][0]


def row_of(console, text):
    return console.main.locator("tbody tr").filter(has=console.page.get_by_text(text, exact=True))


def cells(within, column):
    return within.locator(f"td[data-label='{column}']")


def local_time(seconds):
    """As the console prints it."""
    return datetime.fromtimestamp(seconds, UTC).astimezone().strftime("%Y-%m-%d %H:%M:%S")


def set_up(system):
    api(system, "PATCH", "/audit", {"enabled": True})
    for name, role in (("ada", "admin"), ("aud", "auditor")):
        api(system, "POST", "/users", {"name": name, "password": PASSWORD, "roles": [role]})
    api(system, "POST", "/namespaces", {"name": "shop", "layout": "single"})
    redis(system, "shop", "MSET", *(word for n in range(150) for word in (f"cart:{n}", "x")))
    redis(system, "shop", "MSET", "user:1:name", "Ann", "user:1:photo", os.urandom(25_000).hex(), "user:2:name", "Bob")


def sizes(report, console, system):
    console.open("namespaces")
    expect(cells(row_of(console, "shop"), "Keys")).to_have_text("153")
    expect(cells(row_of(console, "shop"), "Stored size")).to_contain_text("KiB")
    expect(cells(row_of(console, "coordination"), "Layout")).to_have_text(re.compile("^etcd"))

    def shows_load():
        api(system, "POST", "/data/redis", {"namespace": "shop", "commands": [["GET", "cart:1"]] * 20})
        return cells(row_of(console, "shop"), "Requests/s").text_content() != "0"

    proc.wait_for("the load", shows_load)
    report.equal("a laptop shows all of the namespaces", console.clipped_on_laptop("sized namespaces"), [])
    console.button("Delete shop").click()
    expect(console.dialog).to_contain_text("This deletes 153 keys")
    refused(console, "does not match", "Delete")
    console.open("shards")
    expect(cells(row_of(console, "shop"), "Keys")).to_have_text("153")
    report.equal("a laptop shows all of the shards", console.clipped_on_laptop("sized shards"), [])
    shard = cells(row_of(console, "cluster"), "Shard").first.text_content()
    console.submit(f"Split shard {shard}", {}, "Review", "Split")
    expect(row_of(console, "cluster")).to_have_count(4)


def key_tree(report, console, system):
    console.open("keys", namespace="shop")
    console.button("Tree").click()
    names = console.main.locator(".tree .name")
    expect(names).to_have_text(["user:", "cart:"])
    for name in ("user:", "1:", "name"):
        names.get_by_text(name, exact=True).click()
    expect(names).to_have_text(["user:", "1:", "photo", "name", "2:name", "cart:"])
    expect(console.main.get_by_label("Value")).to_have_text("Ann")
    photo = redis(system, "shop", "MEMORY", "USAGE", "user:1:photo")
    expect(console.main.get_by_role("button", name="photo")).to_contain_text(f"{photo / 1024:.3g} KiB")
    audit_screen(report, console, "the key tree")
    console.main.get_by_role("button", name="cart: 150 keys").click()
    console.button("50 more").click()
    expect(names).to_have_count(156)

    for key in ("/app/a", "/app/<b>", "/other"):
        api(system, "POST", "/data/etcd/put", {"namespace": "coordination", "key": key, "value": "123"})
    console.open("keys", namespace="coordination", view="tree")
    console.button("/app/ 2 keys 20 B").click()
    expect(names).to_have_text(["/app/", "<b>", "a", "/other"])

    redis(system, "default", "MSET", *(word for n in range(10_500) for word in (f"n:{n}", "")))
    console.open("keys", namespace="default", view="tree")
    expect(console.main).to_contain_text("Partial: 10,000 keys")
    console.button("Scan more").click()
    expect(console.main.get_by_role("button", name="n: 10,500 keys")).to_be_visible()
    redis(system, "default", "FLUSHALL")


def command_help(report, console, _):
    console.open("command-line", namespace="shop")
    line, hint = console.main.get_by_label("Command"), console.main.locator(".hint")
    for topic, answer in (("@hash", "HGETALL key"), ("nosuch", "(error)"), ("memory usage", "MEMORY USAGE key")):
        line.fill(f"help {topic}")
        line.press("Enter")
        expect(console.main.locator(".reply").last).to_contain_text(answer)
    line.fill("object enc")
    line.press("Tab")
    expect(line).to_have_value("OBJECT ENCODING ")
    line.fill("set")
    expect(hint).to_contain_text(re.compile("SET key value.*SETRANGE"))
    audit_screen(report, console, "help for commands")
    line.fill("flushall")
    line.press("Enter")
    expect(console.dialog).to_contain_text("153 keys")
    refused(console, "does not match", "Run")


def quotas(report, console, system):
    def limits():
        return {(one["name"], one["resource"]): one["limit"] for one in api(system, "GET", "/quotas")["limits"]}

    console.open("quotas")
    console.button("New quota").click()
    console.fill({"Name": "shop", "Storage": "10"})
    audit_screen(report, console, "the form of a quota")
    refused(console, "is not a size", "Review")
    console.submit("New quota", {"Name": "shop", "Rate": "5,000/s", "Storage": "1.5 MiB"}, "Review", "Save")
    fields = {"Tenant": "user", "Name": "aud", "Bandwidth": "10 MB/s", "Script time": "200 ms/s"}
    console.submit("New quota", fields, "Review", "Save")
    of_user = {("aud", "bandwidth"): 10**7, ("aud", "script-time"): 200}
    report.equal("quotas are set", limits(), {("shop", "rate"): 5000, ("shop", "storage"): 3 << 19, **of_user})
    expect(row_of(console, "shop")).to_contain_text("KiB of 1.5 MiB")
    console.button("Change the quota of namespace shop").click()
    api(system, "PATCH", "/quotas/namespaces/shop", {"weight": 2})
    console.fill({"Rate": "", "Storage": "1 KB"})
    console.button("Review", console.dialog).click()
    expect(console.dialog).to_contain_text("requests will be refused")
    console.button("Save", console.dialog).click()
    expect(row_of(console, "shop")).to_contain_text("at a limit")
    report.equal("an edit keeps another's", limits(), {("shop", "weight"): 2, ("shop", "storage"): 1000, **of_user})
    audit_screen(report, console, "quotas in use")
    console.submit("Delete the quota of namespace shop", {}, "Delete")
    report.equal("a quota is deleted", limits(), of_user)
    console.submit("Turn off", {}, "Turn off")
    report.equal("fair shares are off", api(system, "GET", "/quotas")["fair_shares"], False)


def restore(report, console, system):
    def restorable_until():
        return (api(system, "GET", "/backups")["jobs"][0]["restorable_until_ms"] or 0) / 1000

    def review(fields, namespace):
        console.button("Restore from job 1").click()
        console.fill({"Point in time": local_time(before), **fields})
        expect(console.dialog.get_by_label("gone", exact=True)).to_be_visible()
        console.dialog.get_by_label(namespace, exact=True).check()
        if not fields:
            audit_screen(report, console, "the form of a restore")
        console.button("Review", console.dialog).click()

    api(system, "POST", "/namespaces", {"name": "gone", "layout": "single"})
    redis(system, "gone", "SET", "key", "value")
    schedule = {"full_every_ms": 86_400_000, "keep_ms": 86_400_000}
    api(system, "POST", "/backups", {"destination": str(system.data / "backups"), "schedule": schedule})
    before = math.ceil(proc.wait_for("a restore point", restorable_until))
    proc.wait_for("a later one", lambda: restorable_until() > before)
    redis(system, "shop", "FLUSHALL")
    redis(system, "shop", "SET", "later", "1")
    api(system, "DELETE", "/namespaces/gone")
    after = time.time()
    proc.wait_for("one after the mistakes", lambda: restorable_until() > after)

    console.open("restore")
    review({}, "gone")
    expect(console.dialog).to_contain_text("Creates the namespace")
    console.button("Restore", console.dialog).click()
    expect(cells(console.main, "State")).to_have_text(["done"])
    report.equal("a deleted namespace is back as a copy", redis(system, "gone-restored", "GET", "key"), "value")
    review({"Restore as": "replace"}, "shop")
    expect(console.dialog).to_contain_text("Deletes 1 key")
    audit_screen(report, console, "the reach of a restore")
    console.button("Restore", console.dialog).click()
    expect(console.dialog).to_contain_text("does not match")
    report.equal("nothing starts unconfirmed", len(api(system, "GET", "/restore-jobs")["jobs"]), 1)
    console.fill({"Type shop to confirm": "shop"})
    console.button("Restore", console.dialog).click()
    expect(cells(console.main, "State")).to_have_text(["done", "done"])
    report.equal("a FLUSHALL is undone", redis(system, "shop", "MGET", "user:1:name", "later"), ["Ann", None])

    other = {"name": "other", "layout": "single", "first_slots": [0]}
    api(
        system,
        "POST",
        "/restores",
        {"request_id": 1, "time_ms": 1000 * before, "timeout_ms": 600_000, "namespaces": [other]},
    )
    expect(cells(console.main, "State")).to_have_text(["running", "done", "done"])
    audit_screen(report, console, "restores")
    console.submit("Stop restoring other", {}, "Stop")
    report.equal("another client's restore is stopped", api(system, "GET", "/restores")["restores"], [])
    api(system, "POST", "/backups", {"rate": 1 << 30, "schedule": {}})
    console.open("backups")
    console.page.get_by_text("Schedule 1").wait_for()
    console.submit("Schedule", {"Full backup every": "2d"}, "Save")
    [job] = api(system, "GET", "/backups")["jobs"]
    kept = (1 << 30, schedule | {"full_every_ms": 2 * 86_400_000})
    report.equal("a changed schedule keeps its other settings", (job["rate"], job["schedule"]), kept)
    api(system, "POST", "/backups/pause")
    expect(console.main).to_contain_text("is paused. Continue it with polder backup resume.")
    api(system, "POST", "/standby", {"follower": 2, "epoch": 1, "source": 3, "promotes": False})
    console.open("restore")
    expect(cells(console.main, "State")).to_have_text(["standby", "done", "done"])
    console.submit("Stop the standby", {}, "Stop")
    report.equal("a standby is given up", api(system, "GET", "/restores")["restores"], [])


def single_backup(report, console, system):
    console.open("backups")
    places = {"Destination": str(system.data / "single"), "Subject keys": str(system.data / "subject-keys")}
    console.submit("Back up now", {"Namespaces": "shop", **places}, "Start")
    job = api(system, "GET", "/backups")["jobs"][-1]
    report.check("a backup gets subject keys", job["subject_keys"].endswith("subject-keys"), job)
    console.open("restore")
    console.button(f"Restore from job {job['id']}").click()
    console.dialog.get_by_label("shop", exact=True).check()
    for name in ("Review", "Restore"):
        console.button(name, console.dialog).click()
    console.main.get_by_role("link", name="shop-restored").click()
    expect(console.main).to_contain_text("153 keys")


def tenant_restore(report, console, system):
    proc.wait_for("the backup", lambda: api(system, "GET", "/backups")["jobs"][-1]["restorable_until_ms"])
    job = api(system, "GET", "/backups")["jobs"][-1]["id"]
    api(system, "POST", "/namespaces", {"name": "spare", "layout": "single"})
    api(system, "POST", "/roles", {"name": "owner", "rights": ["manage"], "namespaces": ["shop", "spare"]})
    api(system, "POST", "/users", {"name": "tim", "password": PASSWORD, "roles": ["owner"]})
    redis(system, "spare", "SET", "stale", "1")
    with Console(console.context.browser, system) as tenant:
        tenant.log_in("tim", PASSWORD)
        tenant.open("restore")
        tenant.button(f"Restore from job {job}").click()
        tenant.fill({"Replace the data of": "spare"})
        tenant.dialog.get_by_label("shop", exact=True).check()
        tenant.button("Review", tenant.dialog).click()
        expect(tenant.dialog).to_contain_text("stale")
        tenant.fill({"Type spare to confirm": "spare"})
        tenant.button("Restore", tenant.dialog).click()
        expect(cells(tenant.main, "State")).to_have_text(["done", "done"])
        report.equal("a tenant's browser has no complaint", tenant.take_errors(), [])
    found = redis(system, "spare", "MGET", "user:1:name", "stale")
    report.equal("a tenant restores over its spare namespace", found, ["Ann", None])
    api(system, "DELETE", "/namespaces/spare")


def download(console, button):
    with console.page.expect_download() as started:
        console.button(button).click()
    return started.value.path()


def privacy_rules(report, console, system):
    console.open("personal-data")
    console.button("Add retention rule").click()
    console.fill({"Namespace": "shop", "Pattern": "cart:*", "Keep for": "6M"})
    refused(console, "write 6 minutes or 6 months", "Review")
    for opener, fields, reach, confirmation in (
        ("Add subject rule", {"Pattern": "user:{subject}:*"}, "3 keys", {}),
        (
            "Add retention rule",
            {"Pattern": "cart:*", "Keep for": "6 months"},
            "150 keys",
            {"Type shop to confirm": "shop"},
        ),
    ):
        console.button(opener).click()
        console.fill({"Namespace": "shop", **fields})
        console.button("Review", console.dialog).click()
        expect(console.dialog).to_contain_text(f"matches {reach}")
        console.fill(confirmation)
        console.button("Add", console.dialog).click()
        expect(row_of(console, fields["Pattern"])).to_be_visible()
    report.equal("a retention rule", api(system, "GET", "/privacy")["retention"][0]["max_age_seconds"], 180 * 86_400)
    console.submit("Add legal hold", {"Subject": " 1 ", "Reason": MARKUP.decode()}, "Add")
    expect(row_of(console, MARKUP.decode())).to_be_visible()


def erasure(report, console, system):
    api(system, "POST", "/sessions", {"user": "1", "data": {"id": 2**60 + 1}})
    proc.wait_for(
        "the index", lambda: all(one["indexed"] for one in api(system, "GET", "/privacy/report")["namespaces"])
    )
    console.open("personal-data")
    console.main.get_by_label("Subject", exact=True).fill("1\u00a0 ")
    console.button("Find").click()
    expect(console.main).to_contain_text("1 has 3 items")
    expect(console.main).to_contain_text(f"Legal hold 3 blocks the erasure of this subject: {MARKUP.decode()}")
    expect(console.button("Erase")).to_be_disabled()
    audit_screen(report, console, "a subject")
    records = api(system, "POST", "/audit/query", {"actions": ["find-subject", "export-subject"]})["records"]
    report.equal("a search is not audited as an export", {record["action"] for record in records}, {"find-subject"})
    listed = api(system, "POST", "/privacy/find", {"subject": "1"})["items"]
    report.equal("and returns no values", [item["value"] for item in listed], [None] * 3)
    exported = json.loads(download(console, "Export").read_text())["items"]
    printed = system.admin(0, "privacy", "export", "1")[1].partition("Warning:")[0]
    report.equal("the export is the command's", exported, json.loads(printed)["items"])
    console.submit("Delete legal hold 3", {}, "Delete")
    console.button("Find").click()
    console.button("Erase").click()
    expect(console.dialog).to_contain_text("This removes 3 items")
    audit_screen(report, console, "the reach of an erasure")
    console.button("Erase", console.dialog).click()
    expect(console.dialog).to_contain_text("does not match")
    console.fill({"Type 1 to confirm": "1"})
    api(system, "POST", "/privacy/holds", {"subject": "1", "reason": MARKUP.decode()})
    refused(console, "onerror", "Erase")
    report.equal("a later hold blocks the erasure", ["409" in line for line in console.take_errors()], [True])
    api(system, "DELETE", "/privacy/holds/4")
    console.submit("Erase", {"Type 1 to confirm": "1"}, "Erase")
    certificate, key = download(console, "Certificate of erasure 1"), api(system, "GET", "/audit/key")["public_key"]
    verified = subprocess.run(
        [BINARY, "privacy", "verify", certificate, "--public-key", key], capture_output=True, check=False
    )
    report.check("the certificate is valid", verified.returncode == 0, verified.stderr)
    report.equal(
        "only the subject is erased", redis(system, "shop", "MGET", "user:1:name", "user:2:name"), [None, "Bob"]
    )
    api(system, "POST", "/privacy/erasures", {"subjects": [f"absent-{n}" for n in range(11)]})
    expect(cells(console.main, "Erasure")).to_have_text([str(n) for n in range(12, 2, -1)])
    console.button("Next page").click()
    expect(cells(console.main, "Erasure")).to_have_text(["2", "1"])


def events_and_audit(report, console, system):
    console.open("events")
    console.main.get_by_label("Filter events").fill("create-namespace shop")
    expect(cells(console.main, "Event")).to_contain_text("User root ran create-namespace for shop.layout: single")
    shown = cells(console.main, "Time").text_content()
    said = system.admin(0, "events", "--since", shown, "--kind", "admin-command")[1]
    report.check("the command line reads the console's times", "ran create-namespace for shop" in said, said)
    console.open("audit", namespace="other")
    expect(row_of(console, "cancel-restore")).to_contain_text("other (ID ")
    console.open("audit", category="admin")
    console.main.get_by_role("link", name="ada").first.click()
    expect(console.main.get_by_label("User", exact=True)).to_have_value("ada")
    console.wait_loaded()
    report.equal("a click narrows the log", set(cells(console.main, "User").locator("a").all_text_contents()), {"ada"})
    for label, offset in (("Until", -7200), ("From", 7200)):
        console.main.get_by_label(label, exact=True).fill(local_time(time.time() + offset))
        console.button("Search").click()
        expect(console.main).to_contain_text("No records")
        console.button("Clear").click()
        expect(cells(console.main, "User").first).to_be_visible()
    console.main.get_by_label("From", exact=True).fill("soon")
    console.button("Search").click()
    expect(console.main).to_contain_text("is not a time such as")


def printed_times(report, console, _):
    script = """async (texts) => {
        const { parseTime, time } = await import("./lib/format.js");
        const read = (text) => { try { return parseTime(text); } catch { return null; } };
        return [...texts, time(1772373900000)].map(read);
    }"""
    valid = ["2026-03-01T14:05:00.000Z", "2026-03-01 14:05 UTC", "2026-03-01 9:05 -05:00"]
    invalid = ["2026-02-30 14:05", "2026-03-01 25:00", "01/02/2026", "1M ago", "5 ago", "UTC"]
    read = console.page.evaluate(script, invalid + valid)
    report.equal("time fields read what is printed", read, [None] * len(invalid) + [1772373900000] * (len(valid) + 1))


def banners(report, console, system):
    status = {**api(system, "GET", "/status"), "warnings": ["run `polder <b>doctor` now"]}
    with console.answering("/api/v1/status", status):
        console.open("overview")
        expect(console.main.locator(".verdict code", has_text="polder <b>doctor")).to_be_visible()
    for path in ("overview", "nodes", "alerts", "events", "personal-data"):
        console.open(path)
        report.check(f"{path} shows no backticks", "`" not in console.main.text_content())


def time_range(report, console, _):
    def query_after(action, is_wanted):
        with console.page.expect_request(
            lambda sent: "history" in sent.url and is_wanted(sent.post_data_json)
        ) as found:
            action()
        return found.value.post_data_json

    console.open("node", id=1)
    until = int(time.time()) - 5
    fields = {"From": local_time(until - 200), "Until": local_time(until)}
    console.button("Custom").click()
    console.fill({"From": fields["Until"], "Until": fields["From"]})
    refused(console, "before its end", "Show")
    query = query_after(lambda: console.submit("Custom", fields, "Show"), lambda query: "until_ms" in query)
    report.equal("plots take any range", query, {"range_seconds": 200, "until_ms": 1000 * until})
    report.equal("which survives a reload", query_after(console.page.reload, bool), query)
    expect(console.main.locator(".plot .line")).to_have_count(9)
    console.wait_loaded()
    plot = console.main.locator(".plot-canvas").first
    ends = {"source_position": {"x": 150, "y": 60}, "target_position": {"x": 250, "y": 60}}
    zoomed = query_after(lambda: plot.drag_to(plot, **ends), lambda other: other != query)
    report.check("a drag zooms in", 40 < zoomed["range_seconds"] < 100 and zoomed["until_ms"] < 1000 * until, zoomed)


def auditor(report, console, system):
    with Console(console.context.browser, system) as other:
        other.log_in("aud", PASSWORD)
        for path, text in (
            ("personal-data", "cart:*"),
            ("quotas", "200 ms/s"),
            ("node", "shop"),
            ("restore", "Not found"),
        ):
            other.open(path, id=1)
            expect(other.main).to_contain_text(text)
            controls = other.main.get_by_role("button", name=re.compile(f"{CHANGES.pattern}|Find"))
            report.equal(f"an auditor has no control on {path}", controls.count(), 0)
        report.equal("and meets no refusal", other.take_errors(), [])


def node(report, console, system):
    for unknown in ("9", "x"):
        console.open("node", id=unknown)
        expect(console.main).to_contain_text("There is no such node")
    console.open("node", id="n2")
    expect(console.page).to_have_title("Node 2 · Polder")
    console.open("nodes")
    console.main.get_by_label("Nodes", exact=True).get_by_role("link", name="Node 3").click()
    expect(console.page).to_have_title("Node 3 · Polder")
    summary = console.main.get_by_label("Summary")
    expect(summary).to_contain_text(str(system.nodes[2].redis))
    expect(summary).to_contain_text(api(system, "GET", "/status")["version"])
    expect(cells(row_of(console, "shop"), "Keys")).to_have_text("151")
    expect(console.main.locator(".legend")).to_have_text("Node 3")
    expect(console.button("Drain node 3")).to_be_visible()
    audit_screen(report, console, "a node")
    console.main.get_by_label("Filter events").fill("accepts")
    expect(cells(console.main, "Event")).to_contain_text("Node 3 accepts connections.")
    system.kill_node(2)
    expect(summary.locator(".badge")).to_have_class(re.compile(r"\bbad\b"))
    expect(cells(row_of(console, "shop"), "Stored size")).to_have_text("–")


CASES = (
    sizes,
    key_tree,
    command_help,
    quotas,
    restore,
    single_backup,
    tenant_restore,
    privacy_rules,
    erasure,
    events_and_audit,
    printed_times,
    banners,
    time_range,
    auditor,
    node,
)


def operations(report, browser):
    system = SecureNodes({"auth.required": "true"}, zones=["a", "b", "c"])
    with system.start(), Console(browser, system) as console:
        set_up(system)
        console.log_in("ada", PASSWORD)
        for case in CASES:
            report.run(case.__name__, case, report, console, system)
            report.equal(f"{case.__name__}: the browser has no complaint", console.take_errors(), [])


def body(report):
    with chromium() as browser:
        for cases in (operations, console_diagnosis.run, console_listings.run):
            cases(report, browser)


if __name__ == "__main__":
    main("console-operations", body)
