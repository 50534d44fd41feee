"""Metering and cost: usage against the clients' own counts through kills, prices, bills, budgets, advice and bad input.

`cost kills` keeps every client busy for a minute, and kills leaders without regard to what they have flushed.
"""

import csv
import io
import itertools
import json
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial

from .admin_api import call, error_of, polder
from .harness import proc
from .harness.alerting import firing
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.resp import Connection, Lost, NotSent, ReplyError, encode

SETTINGS = {"namespaces.cluster.shards": 1, "alerts.interval": "200ms"}
USERS = ["ann", "bob", "=1+1"]
COUNTED = ["requests", "bytes_in", "bytes_out"]
PIPELINE = 20
VALUE = "v" * 100
DAY_MS = 86_400_000
SHEET = (
    "Prices;;\r\n\r\nResource;Price;Unit\r\nRequests;200,00 €;million\r\nStorage;0,10;GiB-month\r\nNode;70;month\r\n"
)
SHOP_ADVICE = ["never-expiring-prefix", "large-prefix", "zone-traffic"]
KILLS_SECONDS, KILL_EVERY_SECONDS = 60, 12


def reply_bytes(reply: object) -> int:
    """The size of a bulk string, a null, a status or an error on the wire."""
    if isinstance(reply, bytes):
        return len(f"${len(reply)}\r\n\r\n") + len(reply)
    return len("$-1\r\n" if reply is None else f"+{reply}\r\n")


class Client:
    """One user's connection to one node. `counts` has the answered requests and their bytes, and `sent` all requests."""

    def __init__(self, system: Nodes, index: int, user: str) -> None:
        self.port, self.user = system.nodes[index].redis, user
        self.connection: Connection | None = None
        self.counts: Counter = Counter()
        self.sent = 0

    def exchange(self, commands: list) -> None:
        self.sent += len(commands)
        replies = self.connection.pipeline(commands)
        size = sum(len(encode(*command)) for command in commands)
        self.counts.update(requests=len(commands), bytes_in=size, bytes_out=sum(map(reply_bytes, replies)))

    def round(self) -> bool:
        """Sends one pipeline, and returns whether it was answered."""
        try:
            if not self.connection:
                self.connection = Connection(self.port)
                # A refused login belongs to no user.
                login = ["AUTH", f"shop/{self.user}", "secret"]
                self.sent += 1
                reply = self.connection.call(*login)
                self.counts.update(requests=1, bytes_in=len(encode(*login)), bytes_out=reply_bytes(reply))
            self.exchange([["SET", f"cart:{self.user}", VALUE], ["GET", f"cart:{self.user}"]] * (PIPELINE // 2))
        except (Lost, NotSent, ReplyError):
            self.connection = None
            time.sleep(0.05)
            return False
        return True

    def run(self, rounds: int) -> None:
        for _ in range(rounds):
            proc.wait_for("an answered pipeline", self.round)


def ask(system: Nodes, *words: str) -> tuple[int, str]:
    """`polder cost …` at a running node: its exit code and text."""
    return system.admin(min(system.processes), "cost", *words)


def cost(system: Nodes, line: str) -> dict:
    """The JSON of a `polder cost …` that must succeed."""
    code, answer = polder(system, f"cost {line}", min(system.processes))
    assert code == 0, answer
    return answer


def usage(system: Nodes, namespace: str, users: Iterable[str]) -> Counter:
    """The sum of these users' hourly records; empty while they cannot be read."""
    status, answer = call(system.nodes[min(system.processes)], "POST", "/cost/usage/query", {"namespace": namespace})
    records = answer["records"] if status == 200 else []
    return sum((Counter(record["usage"]) for record in records if record["user"] in users), Counter())


def metered(system: Nodes, users: Iterable[str] = USERS, namespace: str = "shop") -> Counter:
    """The quantities that a client can count too."""
    found = usage(system, namespace, users)
    return Counter({name: found[name] for name in COUNTED})


def wait_flushed(system: Nodes, index: int) -> None:
    """Waits until a node has written what it has counted so far: a later request is in the records."""
    before = proc.wait_for("the records", lambda: usage(system, "shop", ["", "marker"]))["requests"]
    marker = Client(system, index, "marker")
    marker.run(1)
    proc.wait_for("a flush", lambda: metered(system, ["marker"])["requests"] >= before + marker.counts["requests"])


def counted(clients: list[Client]) -> Counter:
    return sum((client.counts for client in clients), Counter())


def deviations(system: Nodes, clients: list[Client]) -> dict[str, float]:
    found, wanted = metered(system, {client.user for client in clients}), counted(clients)
    return {name: found[name] / wanted[name] - 1 for name in COUNTED}


def check_counts(report: Report, name: str, system: Nodes, clients: list[Client]) -> None:
    beyond = lambda: {name: off for name, off in deviations(system, clients).items() if abs(off) > 0.01}
    report.becomes(f"{name}: requests and bytes are within 1 % of the clients' counts", beyond, {})
    found, sent = metered(system)["requests"], sum(client.sent for client in clients)
    report.check(f"{name}: no more requests than were sent", found <= sent, f"{found} of {sent}")
    shown = ", ".join(f"{name} {off:+.3%}" for name, off in deviations(system, clients).items())
    report.note(f"{name}: {counted(clients)['requests']} requests; {shown}")


def check_sums(report: Report, name: str, answer: dict) -> None:
    total = lambda parts: sum(Decimal(part["cost"]) for part in parts)
    requests = lambda parts: sum(part["usage"]["requests"] for part in parts)
    sums = [(total(answer["namespaces"]), Decimal(answer["cost"]))]
    sums += [(requests(answer["namespaces"]), answer["usage"]["requests"])]
    for namespace in answer["namespaces"]:
        sums += [(total(namespace["lines"]), Decimal(namespace["cost"]))]
        sums += [(requests(namespace[parts]), namespace["usage"]["requests"]) for parts in ("lines", "days")]
        sums += [(sum(map(Decimal, line["charges"].values())), Decimal(line["cost"])) for line in namespace["lines"]]
    wrong = [pair for pair in sums if pair[0] != pair[1]]
    report.check(f"{name}: every total is the sum of its parts", Decimal(answer["cost"]) > 0 and not wrong, wrong)


def set_up(system: Nodes) -> list[Client]:
    """Two namespaces, and a client on each node."""
    for name in ("shop", "attic"):
        assert polder(system, f"namespace create {name} --layout single")[0] == 0
    with Connection(system.nodes[0].redis) as root:
        for user in [*USERS, "loader", "marker"]:
            root.call("ACL", "SETUSER", user, "on", ">secret", "allnamespaces", "~*", "+@all")
    return [Client(system, index, user) for index, user in enumerate(USERS)]


def set_prices(system: Nodes) -> dict:
    sheet = system.data / "prices.csv"
    sheet.write_bytes(SHEET.encode("cp1252"))
    return cost(system, f"prices {sheet}")


def at_once(clients: list[Client], work: Callable[[Client], None]) -> None:
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, clients))


def stored_keys(system: Nodes, prefix: str) -> list:
    request = {"namespace": "metering", "key": f"\0metering/{prefix}", "prefix": True, "keys_only": True}
    return call(system.nodes[0], "POST", "/data/etcd/range", request)[1]["entries"]


def enabling(report: Report, system: Nodes) -> None:
    code, said = ask(system, "report")
    report.check("a report says how to start metering", code == 2 and "polder cost enable" in said, said)
    report.equal("the settings say that it is off", cost(system, "prices")["enabled"], False)
    report.equal("and there is no namespace", call(system.nodes[0], "GET", "/namespaces/metering")[0], 404)
    report.equal("enabling twice", [cost(system, "enable")["enabled"] for _ in range(2)], [True, True])


def kills(report: Report, system: Nodes, clients: list[Client]) -> None:
    """A killed node may lose what it has not flushed. Here that is a few pipelines, so the result does not depend on timing."""
    at_once(clients, lambda client: client.run(300))
    for client in clients:
        own = partial(metered, system, [client.user])
        report.becomes(f"before any kill, the records of {client.user} are exact", own, client.counts)
    for namespace in ("metering", "shop"):
        victim = system.wait_leader(namespace)
        survivors = [client for index, client in enumerate(clients) if index != victim]
        wait_flushed(system, victim)
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(at_once, survivors, lambda client: client.run(100))
            clients[victim].run(1)
            system.kill_node(victim)
            load.result()
        system.start_node(victim)
        system.wait_ready()
    check_counts(report, "after two leader kills", system, clients)

    clients[2].run(50)
    report.equal("a node stops cleanly", system.stop_node(2), 0)
    check_counts(report, "it has flushed first", system, clients)
    system.start_node(2)
    system.wait_ready()
    report.becomes("the journal is folded away", lambda: stored_keys(system, "journal/"), [])
    check_counts(report, "after folding", system, clients)


def pricing(report: Report, system: Nodes) -> None:
    month = datetime.now(UTC).strftime("%Y-%m")
    settings, wanted = set_prices(system), {"requests": "200.00", "storage": "0.10", "node": "70.00"}
    report.equal("a sheet as Excel saves it", (settings["currency"], settings["prices"]), ("EUR", {month: wanted}))
    priced = cost(system, "report")
    check_sums(report, "by prices", priced)
    shop = next(namespace for namespace in priced["namespaces"] if namespace["namespace"] == "shop")
    ann = next(line for line in shop["lines"] if line["user"] == "ann")
    report.equal("a charge is quantity times price", Decimal(ann["cost"]), Decimal(ann["usage"]["requests"]) / 5000)

    cost(system, f"bill 1.000,01 --month {month}")
    divided = cost(system, "report")
    check_sums(report, "by the bill", divided)
    report.equal("the shares make the bill", (divided["basis"], divided["cost"]), ("bill", "1000.01"))
    rows = list(csv.DictReader(io.StringIO(ask(system, "report", "--format", "csv")[1])))
    report.equal("and so do the rows of the CSV", sum(Decimal(row["cost"]) for row in rows), Decimal("1000.01"))
    report.equal("its last column is clean", {row["currency"] for row in rows}, {"EUR"})
    report.check("a name is no formula there", r"\x3d1+1" in {row["user"] for row in rows}, rows)
    report.check("the table ends with the total", ask(system, "report")[1].split()[-1] == "1000.01")
    cost(system, f"bill --remove --month {month}")


def budgets(report: Report, system: Nodes) -> None:
    summary = lambda: firing(system, 1).get("budget-spent", {}).get("summary", "")
    cost(system, "budget shop 0.50")
    report.becomes("a spent budget fires an alert", lambda: "% by shop" in summary(), True)
    page = lambda: system.get(system.wait_leader("metering"), "/metrics")[1].decode()
    report.becomes("and has a metric", lambda: 'polder_budget_spent_ratio{namespace="shop"}' in page(), True)
    report.equal("it is listed", [budget["budget"] for budget in cost(system, "budget")["budgets"]], ["0.50"])
    cost(system, "budget shop 5000")
    report.becomes("a larger budget resolves the alert", summary, "")


def advice(report: Report, system: Nodes) -> None:
    with Connection(system.nodes[0].redis) as loader:
        loader.call("AUTH", "shop/loader", "secret")
        loader.pipeline([["SET", f"log:{n}", "x" * 1000] for n in range(300)])
        loader.pipeline([["SET", f"page:{n}", "x" * 3000, "EX", 900] for n in range(300)])
    client, found = Client(system, 1, "bob"), {}
    kinds = lambda line: {(it["kind"], it["namespace"]): it for it in cost(system, f"advise {line}")["advice"]}
    wanted = {("idle-namespace", "attic"), *((kind, "shop") for kind in SHOP_ADVICE)}

    def lacking() -> set:
        # The window is the current hour, which may just have begun.
        client.run(1)
        found.clear()
        found.update(kinds("--last 1s --min-size 1KiB"))
        return wanted - set(found)

    report.becomes("idleness, prefixes and zones get advice", lacking, set())
    report.check("a used namespace is not idle", ("idle-namespace", "shop") not in found)
    evidence = found["never-expiring-prefix", "shop"]["evidence"]
    report.check("the evidence names the prefix", 'under "log:"' in evidence, evidence)
    report.check("a minute of records shows no idle week", ("idle-namespace", "attic") not in kinds(""))


def history(report: Report, system: Nodes) -> None:
    """Records of the past are written through the etcd API, in the documented format."""
    year = datetime.now(UTC).year - 1
    day = int(datetime(year, 3, 1, tzinfo=UTC).timestamp()) * 1000
    for start, requests in ((day - DAY_MS, 1), (day, 1_000_000), (day + 30 * DAY_MS, 500_000), (day + 31 * DAY_MS, 1)):
        key, value = f"\0metering/day/{start:020}/gone/ann", json.dumps({"requests": requests})
        call(system.nodes[0], "POST", "/data/etcd/put", {"namespace": "metering", "key": key, "value": value})
    march = lambda: cost(system, f"report --month {year}-03 --namespace gone")
    report.equal("later prices leave a month alone", (march()["basis"], march()["cost"]), ("unpriced", "0.00"))
    call(system.nodes[0], "PUT", f"/cost/prices/{year}-01", {"sheet": "resource,price\nrequests,3"})
    report.equal("it has its own days and prices", (march()["usage"]["requests"], march()["cost"]), (1_500_000, "4.50"))


def bad_input(report: Report, system: Nodes) -> None:
    before, sheet = cost(system, "prices"), system.data / "bad.csv"
    for content, cause in [
        (b"resource,price\ncpu,-1\n", 'line 2: "-1" is negative'),
        (b"resource;price\ncpu;1.234\n", "is ambiguous"),
        (b"resource,price\ncpu,1e20\n", "is too large"),
        (b"resource,price\ncpu,1 USD\n", "are in EUR"),
        (b"PK\x03\x04", "save it as CSV"),
        (bytes(range(256)), "no header"),
    ]:
        sheet.write_bytes(content)
        code, said = ask(system, "prices", str(sheet))
        report.check(f"the sheet {content[:30]!r} is refused", code == 2 and cause in said, said)
    for line, cause in [
        ("budget shop -5", "is negative"),
        ("budget shop 0", "above zero"),
        ("prices --currency USD", "nothing is converted"),
        ("budget nowhere 5", "nowhere"),
        ("budget attic --remove", "no budget"),
        ("bill 1,234 --month 2026-03", "is ambiguous"),
        ("report --month 2026-13", "not a month"),
        ("report --namespace nowhere", "nowhere"),
        ("usage --namespace nowhere", "nowhere"),
        ("advise --last 90d", "31 days"),
    ]:
        code, said = ask(system, *line.split())
        report.check(f"`{line}` is refused", code == 2 and cause in said, said)
    backwards = error_of(system.nodes[0], "POST", "/cost/usage/query", {"from_ms": 2**64 - 1, "until_ms": 5})
    report.equal("so is a range that ends before it begins", backwards, (400, "invalid_argument"))
    report.equal("none of that changes the settings", cost(system, "prices"), before)


def gate(report: Report) -> None:
    with Nodes(SETTINGS, zones="abc").start() as system:
        clients = set_up(system)
        enabling(report, system)
        report.run("kills", kills, report, system, clients)
        for case in (pricing, budgets, history, bad_input, advice):
            report.run(case.__name__, case, report, system)


def steady_kills(report: Report) -> None:
    with Nodes(SETTINGS).start() as system:
        clients, stop = set_up(system), threading.Event()
        cost(system, "enable")
        set_prices(system)

        def work(client: Client) -> None:
            while not stop.is_set():
                client.round()

        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(at_once, clients, work)
            try:
                for namespace in itertools.islice(
                    itertools.cycle(["shop", "metering"]), KILLS_SECONDS // KILL_EVERY_SECONDS
                ):
                    time.sleep(KILL_EVERY_SECONDS)
                    victim = system.wait_leader(namespace)
                    system.kill_node(victim)
                    system.start_node(victim)
                    system.wait_ready()
            finally:
                stop.set()
            load.result()
        report.becomes("the journal is folded away", lambda: stored_keys(system, "journal/"), [])
        check_counts(report, "five leader kills under steady load", system, clients)
        check_sums(report, "by prices", cost(system, "report"))


if __name__ == "__main__":
    main(*(("cost-kills", steady_kills) if sys.argv[1:] == ["kills"] else ("cost", gate)))
