"""examples/shop under load, while each kind of its processes is killed."""

import collections
import contextlib
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .harness import proc
from .harness.cluster import BINARY, ROOT
from .harness.report import main
from .harness.resp import ask

SHOPPERS = 3
# Orders that must be acknowledged after each kill.
ORDERS_PER_ROUND = 15
HTTP, CONSUL, REDIS = 10, 20, 30
WEBS, NODES = {"web-1", "web-2"}, (1, 2, 3)


class Shop:
    """The example, started with its one command."""

    def __init__(self):
        self.port = proc.free_base_port([kind + n for kind in range(0, 70, 10) for n in range(4)])
        self.folder = Path(tempfile.mkdtemp(prefix="polder-e2e-"))
        self.supervisors = []

    def start(self):
        command = [sys.executable, ROOT / "examples/shop/run.py", "--polder", BINARY]
        command += ["--port", str(self.port), "--data", self.folder]
        with open(self.folder / "supervisor.log", "ab") as log:
            self.supervisors.append(subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True))

    def destroy(self):
        for supervisor in self.supervisors:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(supervisor.pid, signal.SIGKILL)
            supervisor.wait()
        if not os.environ.get("E2E_KEEP_DATA"):
            shutil.rmtree(self.folder, ignore_errors=True)

    def pid(self, name):
        return int((self.folder / f"{name}.pid").read_text() or 0)

    def pids(self):
        return {path.stem: self.pid(path.stem) for path in self.folder.glob("*.pid")}

    def call(self, offset, path, body=None, method=None):
        """The body of a successful answer from one of Polder's ports, or None."""
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.port + offset}{path}"
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            urllib.request.urlopen(request, timeout=30) as answer,
        ):
            return answer.read()
        return None

    def healthy(self):
        entries = json.loads(self.call(CONSUL + 1, "/v1/health/service/shop?passing") or "[]")
        return {entry["Service"]["ID"] for entry in entries}

    def leader(self):
        entries = json.loads(self.call(CONSUL + 1, "/v1/kv/shop/leader") or "[{}]")
        return "Session" in entries[0] and self.call(CONSUL + 1, "/v1/kv/shop/leader?raw").decode().strip('"')

    def wait_whole(self):
        ready = lambda: all(self.call(HTTP + n, "/readyz") for n in NODES)
        answers = lambda: all(self.call(n, "/health") for n in (1, 2))
        proc.wait_for("all nodes and instances", lambda: ready() and answers() and self.healthy() == WEBS, 120)


class Browser:
    """Sends a request again only if its connection breaks, as the page does. A refused connection is a failure."""

    def __init__(self, shop, user, broken):
        self.shop, self.user, self.broken, self.cookie = shop, user, broken, ""
        self.acknowledged, self.served_by = [], set()

    def send(self, method, path, body=None):
        while True:
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.shop.port, timeout=90)) as connection:
                connection.connect()
                try:
                    connection.request(method, path, json.dumps(body), {"Cookie": self.cookie})
                    answer = connection.getresponse()
                    content = json.loads(answer.read())
                except (ConnectionError, http.client.HTTPException, ValueError):
                    self.broken.append(path)
                    continue
            self.cookie = answer.headers.get("Set-Cookie", self.cookie).split(";")[0]
            self.served_by.add(answer.headers["Served-By"])
            return answer.status, content

    def succeed(self, method, path, body=None):
        status, content = self.send(method, path, body)
        assert status == 200, (self.user, method, path, status, content)
        return content

    def log_in(self):
        self.succeed("PUT", "/logins/first", {"user": self.user})
        return self

    def order(self):
        order = f"{len(self.acknowledged):05}"
        self.succeed("PUT", f"/orders/{order}", {"item": f"thé {order}"})
        self.acknowledged.append(order)


class Load:
    """Shoppers order without a pause, and visitors keep logging in."""

    def __init__(self, shop, pool):
        self.shop, self.broken, self.visitors, self.stop = shop, [], [], threading.Event()
        self.shoppers = [Browser(shop, f"shopper{n}", self.broken).log_in() for n in range(SHOPPERS)]
        self.tasks = [pool.submit(self.repeat, each.order) for each in self.shoppers]
        names = (f"visitor{n}" for n in itertools.count())
        visit = lambda: self.visitors.append(Browser(shop, next(names), self.broken).log_in())
        self.tasks.append(pool.submit(self.repeat, visit))

    def repeat(self, step):
        while not self.stop.wait(0.02):
            step()

    def orders(self):
        return [f"{each.user}/{order}" for each in self.shoppers for order in each.acknowledged]

    def wait_for_progress(self):
        orders, logins = len(self.orders()) + ORDERS_PER_ROUND, len(self.visitors) + 1

        def progressed():
            for task in self.tasks:
                if task.done():
                    task.result()
            return len(self.orders()) >= orders and len(self.visitors) >= logins

        proc.wait_for("orders and logins", progressed, 120)


def kill(report, shop, load, name, what):
    pid, broken = shop.pid(name), len(load.broken)
    os.kill(pid, signal.SIGKILL)
    load.wait_for_progress()
    report.becomes(f"{what} is restarted", lambda: shop.pid(name) not in (0, pid), True)
    shop.wait_whole()
    if not name.startswith("balancer"):
        report.equal("and no connection of a user broke", load.broken[broken:], [])


def kills(report, shop, load):
    load.wait_for_progress()
    for n in NODES:
        kill(report, shop, load, f"node-{n}", f"node {n}")
    leader = proc.wait_for("a leader", shop.leader)
    kill(report, shop, load, min(WEBS - {leader}), "the instance that follows")
    kill(report, shop, load, leader, "the instance that leads")
    for n in (1, 2):
        kill(report, shop, load, f"balancer-{n}", f"balancer {n}")
    report.check("a balancer breaks only requests in flight", len(load.broken) <= 2 * len(load.tasks), load.broken)
    shop.supervisors[0].kill()
    shop.supervisors[0].wait()
    load.wait_for_progress()
    report.equal("the shop serves without its supervisor", sum(map(proc.alive, shop.pids().values())), 7)


def nothing_lost_or_doubled(report, shop, load):
    everybody = load.shoppers + load.visitors
    pages = {each.user: each.send("GET", "/orders") for each in everybody}
    report.equal("every login works", [user for user, (_, page) in pages.items() if page.get("user") != user], [])
    listed = lambda user: json.loads(shop.call(HTTP + 1, "/api/v1/sessions/query", {"user": user}))["sessions"]
    report.equal("and has one session", [user for user in pages if len(listed(user)) != 1], [])
    stored = [f"{user}/{order['id']}" for user, (_, page) in pages.items() for order in page["orders"]]
    report.equal("the stored orders are the acknowledged ones", stored, load.orders())
    shipments = lambda: collections.Counter(ask(shop.port + REDIS + 1, "LRANGE", "shop:shipments", 0, -1))
    report.becomes("each shipped once", shipments, collections.Counter(map(str.encode, load.orders())), 180)
    report.equal("the queue is empty", ask(shop.port + REDIS + 1, "EXISTS", "shop:queue", "shop:packing"), 0)
    report.equal("both instances served each session", [each.served_by for each in load.shoppers], [WEBS] * SHOPPERS)
    report.note(f"{len(everybody)} logins and {len(stored)} orders; {len(load.broken)} broken connections")


def follows_the_registry(report, shop, browser):
    def serving():
        browser.served_by.clear()
        for _ in range(30):
            browser.succeed("GET", "/health")
        return browser.served_by

    for enable, wanted in (("true", {"web-2"}), ("false", WEBS)):
        shop.call(CONSUL + 1, f"/v1/agent/service/maintenance/web-1?enable={enable}", method="PUT")
        report.becomes(f"with maintenance {enable}, {sorted(wanted)} serve", serving, wanted)


def refusals(report, shopper):
    bad = [shopper.send("PUT", "/orders/00000", body)[0] for body in ({"item": "other"}, {"item": 1}, [])]
    report.equal("bad orders are refused", bad, [409, 400, 400])
    cookie = shopper.cookie
    shopper.succeed("DELETE", "/login")
    shopper.cookie = cookie
    report.equal("a logout ends the session", shopper.send("GET", "/orders")[0], 401)


def restarts(report, shop, shopper):
    orphans = shop.pids()
    shop.start()
    report.becomes("the next start stops the orphans", lambda: any(map(proc.alive, orphans.values())), False)
    shop.wait_whole()
    report.equal(
        "and keeps logins and orders", len(shopper.succeed("GET", "/orders")["orders"]), len(shopper.acknowledged)
    )
    shop.supervisors[-1].terminate()
    stopped = (shop.supervisors[-1].wait(120), any(map(proc.alive, shop.pids().values())))
    report.equal("SIGTERM stops everything", stopped, (0, False))


def body(report):
    shop = Shop()
    try:
        shop.start()
        shop.wait_whole()
        with ThreadPoolExecutor(SHOPPERS + 1) as pool:
            load = Load(shop, pool)
            try:
                kills(report, shop, load)
            finally:
                load.stop.set()
        report.equal("no user saw an error", [task.exception() for task in load.tasks if task.exception()], [])
        nothing_lost_or_doubled(report, shop, load)
        follows_the_registry(report, shop, load.shoppers[0])
        refusals(report, load.shoppers[0])
        restarts(report, shop, load.shoppers[1])
    except BaseException:
        for log in sorted(shop.folder.glob("*.log")):
            print(f"  ---- end of {log.name} ----", *log.read_text(errors="replace").splitlines()[-15:], sep="\n  ")
        raise
    finally:
        shop.destroy()


if __name__ == "__main__":
    main("shop", body)
