"""The web console with a million keys, keys of a million members, a thousand shards, and a drain."""

import threading
import time
from contextlib import contextmanager

from playwright.sync_api import expect

from .data_api import Client
from .harness.browser import Console, chromium
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import Connection

MILLION, STEP, PAGE = 1_000_000, 5_000, 100
NAMESPACES = 1_000
PAUSE_SECONDS_MAX = 0.5
RESPONSE_BYTES_MAX = 64 << 10
# The words that add member `n` to a key of each type.
MEMBERS = {
    "HSET": lambda n: (f"m{n}", n),
    "RPUSH": lambda n: (n,),
    "SADD": lambda n: (f"m{n}",),
    "ZADD": lambda n: (n, f"m{n}"),
}


def fill(redis):
    for start in range(0, MILLION, STEP):
        numbers = range(start, start + STEP)
        redis.call("MSET", *(word for n in numbers for word in (f"key:{n}", n)))
        for command, words in MEMBERS.items():
            redis.call(command, command.lower(), *(word for n in numbers for word in words(n)))


@contextmanager
def writer(port):
    """A client that writes in a loop. Yields the list of its latencies."""
    latencies, stop = [], threading.Event()

    def write():
        with Connection(port) as connection:
            while not stop.wait(0.005):
                began = time.monotonic()
                connection.call("INCR", "writes")
                latencies.append(time.monotonic() - began)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield latencies
    finally:
        stop.set()
        thread.join()


def large_data(report, browser):
    with Nodes({}, nodes=1).start() as system, Console(browser, system) as console:
        with Connection(system.nodes[0].redis) as redis:
            fill(redis)
        sizes = []
        console.page.on("response", lambda r: "/data/" in r.url and sizes.append(int(r.headers["content-length"])))
        console.page.goto(console.origin)
        listing, detail = (console.main.get_by_label(name, exact=True) for name in ("Keys", "The chosen key"))
        with writer(system.nodes[0].redis) as latencies:
            for command in MEMBERS:
                console.open("keys", namespace="default", key=command.lower())
                for part, rows in ((listing, listing.get_by_role("listitem")), (detail, detail.locator("tbody tr"))):
                    console.button("Next page", part).click()
                    expect(part).to_contain_text("Page 2")
                    report.equal(f"{command}: the second page is full", rows.count(), PAGE)
            console.page.keyboard.press("/")
            console.page.keyboard.insert_text("no such key")
            console.page.keyboard.press("Enter")
            expect(listing.get_by_role("listitem")).to_have_count(0)
            console.wait_loaded()
            expect(console.button("Next page", listing)).to_be_enabled()
        report.check("every response is small", max(sizes) <= RESPONSE_BYTES_MAX, max(sizes))
        report.within("another client's slowest write", max(latencies), PAUSE_SECONDS_MAX)
        report.equal("the browser has no complaint", console.take_errors(), [])


def many_namespaces(report, browser):
    with Nodes({}, nodes=1).start() as system, Console(browser, system) as console:
        client = Client(system)
        created = {client.post("/namespaces", name=f"team-{n}", layout="single").status for n in range(NAMESPACES)}
        report.equal("the namespaces are created", created, {201})
        console.page.goto(console.origin)
        expect(console.main).to_contain_text("The cluster is healthy")
        for path in ("shards", "namespaces"):
            console.open(path)
            rows = console.main.get_by_role("table").first.locator("tbody tr")
            report.check(f"{path} are paged", 0 < rows.count() <= PAGE, rows.count())
            console.page.keyboard.press("/")
            console.page.keyboard.insert_text("team-999")
            expect(rows).to_have_count(1)
        report.equal("the browser has no complaint", console.take_errors(), [])


def drain(report, browser):
    with Nodes({"namespaces.cluster.shards": 2}, nodes=4).start() as system, Console(browser, system) as console:
        console.page.goto(console.origin)
        console.open("nodes")
        console.button("Drain node 3").click()
        expect(console.dialog.get_by_label("Moves").locator("tbody tr")).not_to_have_count(0)
        console.button("Drain", console.dialog).click()
        console.submit("Remove node 3", {}, "Remove")
        nodes = lambda: [node["id"] for node in Client(system).get("/status").body["nodes"]]
        report.becomes("a drained node is removed", nodes, [1, 2, 4])
        report.equal("the browser has no complaint", console.take_errors(), [])


def body(report):
    with chromium() as browser:
        for case in (large_data, many_namespaces, drain):
            report.run(case.__name__, case, report, browser)


if __name__ == "__main__":
    main("console-large", body)
