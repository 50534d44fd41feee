"""What the console's lists of keys, users and costs show. `console_operations` runs it."""

from datetime import UTC, datetime

from playwright.sync_api import Browser, Locator, expect

from .console import PASSWORD, api, audit_screen
from .harness.browser import Console
from .harness.nodes import Nodes
from .harness.report import Report
from .harness.secure import SecureNodes


def listed(console: Console, part: str) -> Locator:
    return console.main.get_by_label("Keys", exact=True).locator(f"li .{part}")


def key_sizes(report: Report, console: Console, system: SecureNodes) -> None:
    writes = [
        ["HSET", "cart:1", *(word for n in range(2000) for word in (f"item:{n}", "1"))],
        ["SET", "page:home", "x" * 20_000, "EX", "3600"],
        ["SET", "visits", "7"],
    ]
    usage = [["MEMORY", "USAGE", write[1]] for write in writes]
    cart, page, visits = api(system, "POST", "/data/redis", {"commands": writes + usage})["replies"][3:]
    sizes = [f"{cart / 1024:.3g} KiB", f"{page / 1024:.3g} KiB", f"{visits} B"]
    console.open("keys", namespace="default", key="cart:1")
    report.equal("Redis keys have sizes", listed(console, "size").all_text_contents(), sizes)
    audit_screen(report, console, "the sizes of keys")

    for user, rules, wanted in (
        ("sam", ["~*", "+scan"], ["–"] * 3),
        ("sue", ["~*", "+scan", "+memory|usage"], sizes),
    ):
        api(system, "POST", "/roles", {"name": f"role-of-{user}", "namespaces": ["default"], "rules": rules})
        api(system, "POST", "/users", {"name": user, "password": PASSWORD, "roles": [f"role-of-{user}"]})
        with Console(console.context.browser, system) as other:
            other.log_in(user, PASSWORD)
            other.open("keys", namespace="default")
            expect(listed(other, "name")).to_have_text([write[1] for write in writes])
            report.equal(f"the sizes for {rules}", listed(other, "size").all_text_contents(), wanted)
            other.save_screenshot(f"the keys of {user}")
            other.main.get_by_label("Search keys").fill("visits")
            other.page.keyboard.press("Enter")
            expect(listed(other, "name")).to_have_text(["visits"])
            report.equal("whose browser has no complaint", other.take_errors(), [])


def etcd_sizes(report: Report, console: Console, system: SecureNodes) -> None:
    for key, length in (("/a", 0), ("/b", 200 * 1024), ("/c", 8)):
        api(system, "POST", "/data/etcd/put", {"namespace": "coordination", "key": key, "value": "x" * length})
    console.open("keys", namespace="coordination")
    report.equal("etcd keys have sizes", listed(console, "size").all_text_contents(), ["2 B", "200 KiB", "10 B"])


def users(report: Report, console: Console, system: SecureNodes) -> None:
    console.open("users")
    expect(console.cell("default", "State")).to_contain_text("cannot log in")
    expect(console.cell("default", "Password")).to_have_text("none")
    expect(console.cell("ada", "State")).to_have_text("enabled")
    audit_screen(report, console, "a user who cannot log in")
    with Console(console.context.browser, system) as other:
        other.log_in("default", "anything")
        expect(other.page.get_by_role("alert")).to_contain_text("credentials are wrong")
    api(system, "POST", "/api-tokens", {"user": "default", "label": "test"})
    console.open("users")
    expect(console.cell("default", "State")).to_have_text("enabled")


def large_costs(report: Report, console: Console, system: SecureNodes) -> None:
    api(system, "PATCH", "/cost", {"enabled": True})
    usage = dict.fromkeys(("bytes_in", "bytes_out", "bytes_between_zones", "storage_kib_seconds"), 987 << 30)
    usage |= {"requests": 12_345_678_901, "cpu_ns": 2 * 10**15, "refused": 0}
    row = {"namespace": "checkout-production", "cost": "12345.67", "budget": "10000", "usage": usage}
    costs = api(system, "POST", "/cost/report/query", {"month": f"{datetime.now(UTC):%Y-%m}"})
    costs |= {"currency": "USD", "namespaces": [row | {"days": [], "lines": []}]}
    with console.answering("/api/v1/cost/report/query", costs):
        console.open("cost")
        expect(console.cell("checkout-production", "Budget")).to_contain_text("123%")
        audit_screen(report, console, "large costs")


def open_user(report: Report, browser: Browser) -> None:
    with Nodes({"namespaces.cluster.shards": 1}, nodes=1).start() as system, Console(browser, system) as console:
        console.page.goto(console.origin)
        console.open("users")
        shown = [console.cell("default", column).inner_text() for column in ("State", "Password")]
        report.equal("without auth.required, default is open", shown, ["open to anybody", "nopass"])


def run(report: Report, browser: Browser) -> None:
    with SecureNodes({"auth.required": "true"}, nodes=1).start() as system, Console(browser, system) as console:
        api(system, "POST", "/users", {"name": "ada", "password": PASSWORD, "roles": ["admin"]})
        console.log_in("ada", PASSWORD)
        for case in (key_sizes, etcd_sizes, users, large_costs):
            report.run(case.__name__, case, report, console, system)
            report.equal(f"{case.__name__}: the browser has no complaint", console.take_errors(), [])
    report.run("open_user", open_user, report, browser)
