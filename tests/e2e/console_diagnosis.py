"""What the console shows of faults: the banner, the list of nodes and the matrix of links. `console_operations` runs it."""

import re
from typing import Any

from playwright.sync_api import Browser, Locator, expect

from .console import MARKUP, audit_screen
from .harness.browser import Console
from .harness.nodes import Nodes
from .harness.report import Report
from .harness.syncs import SlowSyncs

HEALTHY = "The cluster is healthy"
ROUND_TRIP = re.compile(r"^[\d.]+ ms$")
SLOW_DISK = re.compile(r"Node 2 has a slow disk: a sync takes \d+ ms")
LINK_FAULTS = ("interrupted", "down", "one-way", "flapping", "restarting", "drops-large-packets")


class SlowableNodes(Nodes):
    """Three nodes in three zones, whose disks can be slowed."""

    def __init__(self, syncs: SlowSyncs) -> None:
        super().__init__({"namespaces.cluster.shards": 2}, zones=["a", "b", "c"])
        self.syncs = syncs

    def launcher(self, index: int) -> list[str]:
        return [*self.syncs.launcher(index), *self.command]


def status_of(console: Console) -> Any:
    return console.page.evaluate("async () => (await fetch('../api/v1/status')).json()")


def node_cell(console: Console, node: int, column: str) -> Locator:
    rows = console.main.get_by_label("Nodes", exact=True).locator("tbody tr")
    return rows.nth(node - 1).locator(f"td[data-label='{column}']")


def link_cell(console: Console, source: int, target: int) -> Locator:
    return console.main.locator(f".matrix td[title^='Node {source} to node {target}:']")


def link_faults(console: Console) -> Locator:
    return console.main.get_by_label("Faulty links").get_by_role("listitem")


def sound_nodes(report: Report, console: Console, _: SlowableNodes) -> None:
    console.open("nodes")
    expect(console.main.locator(".matrix td:not(.self)")).to_have_text([ROUND_TRIP] * 6)
    expect(link_faults(console)).to_have_text(["Every link is up."])
    version = status_of(console)["version"]
    for node in (1, 2, 3):
        expect(node_cell(console, node, "Version")).to_have_text(version)
        expect(node_cell(console, node, "Uptime")).to_have_text(re.compile(r"^\d+[sm]"))
        expect(node_cell(console, node, "CPU")).to_have_text(re.compile(r"^\d+%$"))
        expect(node_cell(console, node, "Disk")).to_have_text(re.compile(r"^\d+% [\d.]+ [MGT]iB free$"))
    audit_screen(report, console, "sound nodes")


def slow_disk(report: Report, console: Console, system: SlowableNodes) -> None:
    console.open("overview")
    banner = console.main.locator(".verdict")
    system.syncs.delay(1, 400)
    try:
        expect(banner.get_by_role("heading")).to_have_text(SLOW_DISK)
        expect(banner.locator("p")).to_contain_text("Look for other users of the disk")
        expect(banner).not_to_contain_text("healthy")
        audit_screen(report, console, "the banner of a slow disk")
        banner.get_by_role("heading").get_by_role("link").click()
        expect(console.page).to_have_title("Node 2 · Polder")
        expect(console.main.get_by_label("Problems")).to_contain_text(SLOW_DISK)
        console.wait_loaded()
        audit_screen(report, console, "a node with a slow disk")
        console.open("nodes")
        expect(console.main.get_by_label("Problems")).to_contain_text(SLOW_DISK)
        expect(node_cell(console, 2, "State")).to_contain_text(re.compile("degraded|slow"))
    finally:
        system.syncs.delay(1, 0)
    expect(console.main.get_by_label("Problems").get_by_text(SLOW_DISK)).to_have_count(0)


def killed_node(report: Report, console: Console, system: SlowableNodes) -> None:
    console.open("nodes")
    system.kill_node(2)
    expect(link_faults(console)).to_have_text(["× down from nodes 1, 2 to node 3", "? no report from node 3"])
    expect(link_cell(console, 1, 3)).to_have_text("× down")
    expect(link_cell(console, 3, 1)).to_have_text("? no report")
    expect(link_cell(console, 1, 2)).to_have_text(ROUND_TRIP)
    for column in ("Version", "Uptime", "CPU", "Disk"):
        expect(node_cell(console, 3, column)).to_have_text("–")
    audit_screen(report, console, "nodes after a kill")
    console.open("overview")
    banner = console.main.locator(".verdict")
    expect(banner.get_by_role("heading")).to_have_text("Node 3 is unreachable.")
    expect(banner).to_contain_text("lack a replica")
    expect(banner).not_to_contain_text("Node 3 is down")
    system.start_node(2)
    console.open("nodes")
    expect(link_cell(console, 3, 1)).to_have_text(ROUND_TRIP)


def quiet_status(console: Console) -> Any:
    """The real status, without whatever the machine's load has put into it."""
    status = status_of(console)
    nodes = [node | {"state": "alive", "alive": True, "evidence": []} for node in status["nodes"]]
    return status | {"nodes": nodes, "shards": [], "problems": [], "unready": [], "warnings": []}


def order_of_problems(report: Report, console: Console, _: SlowableNodes) -> None:
    """A fault of a link changes no node's state. It leads even if something worse follows."""
    fault = {"nodes": [1, 2], "cause": "flapping", "summary": f"{MARKUP.decode()}.", "remedy": "Run `polder top`."}
    status = quiet_status(console) | {"problems": [fault]}
    banner = console.main.locator(".verdict")
    for differences, urgency in (([], "needs attention"), (["shard 1"], "needs help now")):
        with console.answering("/api/v1/status", status | {"differences": differences}):
            console.open("overview")
            expect(banner).to_contain_text(urgency)
            expect(banner.get_by_role("heading")).to_have_text(fault["summary"])
            expect(banner.locator("p code")).to_have_text("polder top")
            report.check(f"a cluster that {urgency} is not called healthy", HEALTHY not in banner.inner_text())
    report.equal("a summary stays text", banner.locator("script, img").count(), 0)


def unfinished_upgrade(report: Report, console: Console, _: SlowableNodes) -> None:
    status = quiet_status(console)
    for node in status["nodes"]:
        node.pop("report", None)
    with console.answering("/api/v1/status", status):
        console.open("nodes")
        expect(console.main).to_contain_text("No node reports its links")
        expect(node_cell(console, 2, "Version")).to_have_text(status["version"])
        report.equal("without reports, only versions are known", node_cell(console, 2, "CPU").text_content(), "–")


def made_up_node(template: Any, node: int, count: int) -> Any:
    """Ten nodes share a region. Node 17 is unreachable, and node 5 has each fault on one link."""

    def link(to: int) -> Any:
        state = "down" if to == 17 else dict(enumerate(LINK_FAULTS, 21)).get(to, "up") if node == 5 else "up"
        round_trip_us = 240 + 10 * to + 61_000 * abs((node - 1) // 10 - (to - 1) // 10)
        return {"to": to, "state": state, "round_trip_us": round_trip_us if state == "up" else None}

    own = {
        "version": "10.12.3",
        "uptime_seconds": 86_400 * 123 + 3600 * node,
        "cpu_percent": 3.3 * node,
        "disk_used_bytes": node << 35,
        "disk_free_bytes": (32 - node) << 35,
        "links": [link(to) for to in range(1, count + 1) if to != node],
    }
    region = ("ap-southeast-1", "eu-central-1", "us-east-1")[(node - 1) // 10]
    address = f"polder-{node}.polder-headless.production.svc.cluster.local:6379"
    described = {"id": node, "region": region, "zone": f"{region}a", "redis": address, "report": own}
    return template | described | ({"report": None, "alive": False, "state": "dead"} if node == 17 else {})


def many_nodes(report: Report, console: Console, _: SlowableNodes) -> None:
    status = quiet_status(console)
    for count in (8, 30):
        nodes = [made_up_node(status["nodes"][0], node, count) for node in range(1, count + 1)]
        with console.answering("/api/v1/status", status | {"nodes": nodes}):
            console.open("nodes")
            expect(console.main.locator(".matrix td")).to_have_count(count * count)
            audit_screen(report, console, f"{count} nodes")
            if count == 30:
                large_matrix(report, console)


def large_matrix(report: Report, console: Console) -> None:
    shown = [link_cell(console, 1, to).text_content() for to in (2, 11, 30)]
    report.equal("round trips have two digits", shown, ["0.26 ms", "61 ms", "120 ms"])
    symbols = {link_cell(console, 5, to).locator("b").text_content() for to in range(21, 21 + len(LINK_FAULTS))}
    report.equal("each fault has a symbol of its own", len(symbols), len(LINK_FAULTS))
    expect(link_faults(console).first).to_have_text("× down from nodes 1–4, 6–16, 18–30 to node 17")
    expect(link_faults(console).filter(has_text="large packets")).to_contain_text("from node 5 to node 26")
    with console.on_phone():
        matrix = console.main.get_by_label("Links", exact=True)
        matrix.evaluate("(box) => { box.scrollIntoView({ block: 'center' }); box.scrollTo(9999, 9999); }")
        expect(link_cell(console, 30, 29)).to_be_in_viewport()
        expect(matrix.get_by_role("rowheader", name="Node 30")).to_be_in_viewport()
        expect(matrix.get_by_role("columnheader", name="Node 29")).to_be_in_viewport()


def run(report: Report, browser: Browser) -> None:
    with SlowSyncs() as syncs, SlowableNodes(syncs).start() as system, Console(browser, system) as console:
        console.page.goto(console.origin)
        for case in (sound_nodes, order_of_problems, unfinished_upgrade, many_nodes, slow_disk, killed_node):
            report.run(case.__name__, case, report, console, system)
            report.equal(f"{case.__name__}: the browser has no complaint", console.take_errors(), [])
