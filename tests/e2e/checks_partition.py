"""Health checks while one node is cut off from its peers, from the targets, or from both; and names that change or do not resolve.

The part runs as root in network and mount namespaces of its own, with private resolver files. Every target is a loopback listener of
this test. nftables tells a node's packets by the group that the node runs in.
"""

import http.client
import itertools
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from .harness import namespace, proc, report
from .harness.check_targets import Checks, Target, probes
from .harness.consul import Client, Refused
from .harness.nodes import Nodes
from .harness.report import Report

TARGET_HOST = "127.0.0.2"
DENIED_HOST = "127.0.9.1"
NODES = range(3)
# Enough that every node has some of each group.
GROUP_SIZE = 24
WRITERS = 8
TIMEOUT_SECONDS = 5
TTL_SECONDS = 15
# More than a takeover, a confirmation or a TTL takes.
PARTITION_SECONDS = 25
# The least `DeregisterCriticalServiceAfter`.
DEREGISTER_SECONDS = 60
UNRESOLVED_NAMES = 100
# The resolver's threads, and a few for the node's other blocking work.
EXTRA_THREADS_MAX = 32 + 8


class Background:
    """Calls functions again and again, each in a thread of its own, for use with `with`."""

    def __init__(self, every: float, *steps: Callable[[], None]) -> None:
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(every, step), daemon=True) for step in steps]

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        for thread in self.threads:
            thread.join()

    def _run(self, every: float, step: Callable[[], None]) -> None:
        while not self.ended.wait(every):
            # A request may fail around a partition.
            with suppress(OSError, Refused, http.client.HTTPException):
                step()


@contextmanager
def partition(system: Nodes, victim: int, peers: bool, targets: str | None) -> Iterator[None]:
    """Drops the victim's packets to and from its peers. `targets` is nftables' verdict on those to the targets."""
    own = f"meta skgid {system.group(victim)}"
    ports = ", ".join(str(node.peer) for node in system.nodes)
    rules = [f"{own} ip daddr {TARGET_HOST} {targets}"] if targets else []
    if peers:
        rules += [f"{own} tcp {end} {{ {ports} }} drop" for end in ("sport", "dport")]
        rules += [f"tcp dport {system.nodes[victim].peer} drop"]
    lines = ["add table ip cut", "add chain ip cut out { type filter hook output priority 0; }"]
    subprocess.run(["nft", "; ".join(lines + [f"add rule ip cut out {rule}" for rule in rules])], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete table ip cut"], check=True)


def register(client: Client, name: str, **check: object) -> None:
    """Registers instances of one service with the same check."""
    timing = {} if "TTL" in check else {"Interval": "1s", "Timeout": f"{TIMEOUT_SECONDS}s"}
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(lambda n: client.register(name, ID=f"{name}-{n}", Check=timing | check), range(GROUP_SIZE)))


def statuses(client: Client, name: str, **query: str) -> list[str]:
    """The status of each instance of a service."""
    return [check["Status"] for check in client.get(f"health/checks/{name}", **query)]


class Healthy:
    """Instances that stay healthy throughout, and what each node says about them."""

    SERVICES = ("http", "tcp", "ttl")

    def __init__(self, system: Nodes, web: Target) -> None:
        self.clients = [Client(node.consul) for node in system.nodes]
        self.beat_through = 0
        self.answers = [0 for _ in NODES]
        self.wrong: list[str] = []
        self.web = web
        self.rounds = 0
        register(self.clients[0], "ttl", TTL=f"{TTL_SECONDS}s", DeregisterCriticalServiceAfter="1m")
        self.spread()

    def spread(self) -> None:
        """Registers the probed instances with a slightly different timeout, which returns their checks to the hashed nodes."""
        self.rounds += 1
        options = {"Timeout": f"{TIMEOUT_SECONDS * 1000 - self.rounds}ms", "DeregisterCriticalServiceAfter": "1m"}
        for name, target in (("http", {"HTTP": self.web.url}), ("tcp", {"TCP": self.web.address})):
            register(self.clients[0], name, **target, **options)
        checks = lambda: self.clients[0].get("health/state/any", consistent="")
        proc.wait_for("new outputs", lambda: all(c["Output"] for c in checks() if c["ServiceName"] in ("http", "tcp")))

    def beat(self) -> None:
        """Sends the heartbeats through a node that has a majority."""
        for number in range(GROUP_SIZE):
            self.clients[self.beat_through].put(f"agent/check/pass/service:ttl-{number}")

    def not_passing(self, indices: Iterable[int] = NODES) -> list[str]:
        """The instances that are missing or not passing in the replicas of these nodes."""
        found = []
        for index, name in itertools.product(indices, self.SERVICES):
            checks = self.clients[index].get(f"health/checks/{name}", stale="")
            found += [f"node {index + 1} has {len(checks)} of {name}"] if len(checks) != GROUP_SIZE else []
            found += [f"node {index + 1}, {c['CheckID']}: {c['Output']}" for c in checks if c["Status"] != "passing"]
        return found

    def observe(self, index: int) -> None:
        """Records what one node lists wrongly."""
        self.wrong += self.not_passing([index])
        self.answers[index] += 1

    def versions(self) -> dict[str, int]:
        """The `ModifyIndex` of each check. A change of status between two observations would raise it."""
        checks = (
            check for name in self.SERVICES for check in self.clients[0].get(f"health/checks/{name}", consistent="")
        )
        return {check["CheckID"]: check["ModifyIndex"] for check in checks}


def failed_probes(system: Nodes, index: int) -> float:
    """The TCP probes that failed on one node. Every TCP target is healthy, so a partition caused them."""
    return probes(system, index, kind="tcp") - probes(system, index, kind="tcp", result="passing")


def cut_off(results: Report, system: Nodes, web: Target, healthy: Healthy, case: tuple[str, bool, str | None]) -> None:
    """One partition: nothing healthy goes down, failures are noticed, and new instances pass."""
    role, peers, targets = case
    title = f"{role} without {' and '.join(['peers'] * peers + [f'targets ({targets})'] * bool(targets))}"
    victim = (system.wait_leader("registry") + (role != "leader")) % len(NODES)
    healthy.beat_through = (victim + 1) % len(NODES)
    client = healthy.clients[healthy.beat_through]
    web.scripts["/fails"] = lambda: 200
    register(client, "fails", HTTP=f"{web.url}/fails")
    proc.wait_for("the instances to pass", lambda: statuses(client, "fails") == ["passing"] * GROUP_SIZE)
    versions, failed, answers = healthy.versions(), failed_probes(system, victim), list(healthy.answers)
    with partition(system, victim, peers, targets):
        began = time.monotonic()
        if peers:
            alive = lambda: sum(node["alive"] for node in system.status(healthy.beat_through)["nodes"])
            results.becomes(f"{title}: the peers miss it", alive, len(NODES) - 1)
        web.scripts["/fails"] = lambda: 500
        failing = lambda: statuses(client, "fails", stale="")
        results.becomes(f"{title}: real failures are noticed", failing, ["critical"] * GROUP_SIZE)
        results.within(f"{title}: all failures", time.monotonic() - began, PARTITION_SECONDS)
        register(client, "new", HTTP=web.url)
        results.becomes(f"{title}: new instances pass", lambda: statuses(client, "new"), ["passing"] * GROUP_SIZE)
        time.sleep(max(0.0, began + PARTITION_SECONDS - time.monotonic()))
        if targets:
            results.check(f"{title}: its own probes failed", failed_probes(system, victim) > failed)
        observed = [now > before for now, before in zip(healthy.answers, answers, strict=True)]
    # What the victim found while it was cut off must not be written once it is back.
    system.wait_ready()
    proc.wait_for("the node to rejoin", lambda: len(healthy.clients[victim].passing("consul")) == len(NODES))
    time.sleep(TIMEOUT_SECONDS + 2)
    results.equal(f"{title}: every node was asked meanwhile", observed, [True] * len(NODES))
    results.equal(f"{title}: no node listed a healthy instance as down", healthy.wrong, [])
    changed = [check for check, version in healthy.versions().items() if versions[check] != version]
    results.equal(f"{title}: no healthy check was changed", changed, [])
    healthy.wrong.clear()
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(client.deregister, [f"{name}-{n}" for name in ("fails", "new") for n in range(GROUP_SIZE)]))
    healthy.spread()


def partitions(results: Report, system: Nodes, web: Target) -> None:
    """Every kind of partition, while instances that stay critical are removed."""
    healthy = Healthy(system, web)
    client = healthy.clients[0]
    with Background(2, healthy.beat):
        if not results.becomes("every node lists the healthy instances as passing", healthy.not_passing, []):
            return
        registered, first_removal = time.monotonic(), []
        register(client, "dead", HTTP=f"{web.url}/status/500", DeregisterCriticalServiceAfter="1s")
        proc.wait_for("the dead instances", lambda: len(statuses(client, "dead", stale="")) == GROUP_SIZE)

        def watch_removals() -> None:
            if len(statuses(client, "dead", stale="")) < GROUP_SIZE and not first_removal:
                first_removal.append(time.monotonic() - registered)

        with Background(0.25, watch_removals, *(lambda index=index: healthy.observe(index) for index in NODES)):
            for role, verdict in (("follower", "drop"), ("leader", "reject")):
                for case in ((role, False, verdict), (role, True, None), (role, True, verdict)):
                    cut_off(results, system, web, healthy, case)
    results.becomes("instances that stay critical are deregistered", lambda: statuses(client, "dead"), [])
    results.check("none before a minute", first_removal and first_removal[0] >= DEREGISTER_SECONDS, str(first_removal))


def new_dns_answer(results: Report, system: Nodes, web: Target, hosts: Path) -> None:
    """The guard judges what a name resolves to at each probe."""
    checks = Checks(system)
    with Target(DENIED_HOST, web.port) as denied:
        hosts.write_text(f"{DENIED_HOST} web.example\n{TARGET_HOST} web.example\n")
        checks.add("named", HTTP=f"http://web.example:{web.port}/")
        results.becomes(
            "of a denied and an allowed address, the second is used", lambda: checks.status("named"), "passing"
        )
        hosts.write_text(f"{DENIED_HOST} web.example\n")
        results.becomes("a new answer is refused", lambda: "registry.checks.deny" in checks.result("named")[1], True)
        results.equal("the check is critical", checks.status("named"), "critical")
        hosts.write_text(f"{TARGET_HOST} web.example\n127.0.0.1 node.example\n")
        results.becomes("it passes with an allowed answer", lambda: checks.status("named"), "passing")
        results.equal("the denied listener got no connection", denied.accepted, [])
    checks.add("own", TCP=f"node.example:{system.nodes[1].redis}")
    results.check("a name for a node's port is refused", "Polder's own ports" in checks.result("own")[1])


def silent_name_server(results: Report, system: Nodes, web: Target, _: Path) -> None:
    """Names whose lookups hang take a bounded number of threads, and other checks go on."""
    checks = Checks(system)

    def threads() -> int:
        return max(len(os.listdir(f"/proc/{pid}/task")) for pid in system.pids())

    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 53))
        before, version = threads(), checks.read("named")["ModifyIndex"]
        names = [f"lost-{number}" for number in range(UNRESOLVED_NAMES)]
        for name in names:
            checks.add(name, TCP=f"{name}.example:{web.port}", Timeout="500ms", Status="passing")
        outputs = {checks.result(name)[1].split(": ", 1)[1] for name in names}
        results.equal("hanging lookups time out", outputs, {"timeout while resolving the name"})
        results.check("their threads are bounded", threads() <= before + EXTRA_THREADS_MAX, f"{before} to {threads()}")
        checks.add("literal", TCP=web.address)
        results.becomes("a check of an address passes meanwhile", lambda: checks.status("literal"), "passing")
        results.equal("a name that resolved before stays passing", checks.read("named")["ModifyIndex"], version)
        checks.remove(*names)


def single_node(results: Report, web: Target) -> None:
    """A node that listens on every address refuses its port on each, unless `allow` names it. It decides alone."""
    system = Nodes({"protected_mode": "false"}, nodes=1, discovery=True)
    port = system.nodes[0].http
    system.settings |= {"listen.http": f"0.0.0.0:{port}", "registry.checks.allow": f"127.0.0.0/24,127.0.0.6:{port}"}
    with system.start(), Target("127.0.1.1") as outside:
        checks = Checks(system)
        for target, cause in ((f"127.0.0.5:{port}", "own ports"), (outside.address, "not in registry.checks")):
            check = {"TCP": target, "Interval": "1s"}
            answer = checks.client.request("PUT", "agent/service/register", {"Name": "no", "Check": check})
            results.check(f"{target} is refused", answer.status == 400 and cause in answer.text, answer.text)
        checks.add("own", TCP=f"127.0.0.6:{port}")
        results.becomes("an exact entry allows a node's port", lambda: checks.status("own"), "passing")
        checks.add("failing", HTTP=f"{web.url}/status/500", Status="passing")
        results.becomes("a single node marks a failure", lambda: checks.status("failing"), "critical")


def body(results: Report) -> None:
    """All cases, in the namespaces."""
    namespace.prepare()
    # Lets /etc/hosts give a name several addresses.
    os.environ["RESOLV_MULTI"] = "on"
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for name, text in (("hosts", ""), ("resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:1\n")):
            (folder / name).write_text(text)
            subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
        web = stack.enter_context(Target(TARGET_HOST))
        results.run("single_node", single_node, results, web)
        system = stack.enter_context(Nodes({"registry.checks.deny": DENIED_HOST}, discovery=True).start())
        proc.wait_for("all nodes in the registry", lambda: len(Checks(system).client.passing("consul")) == len(NODES))
        results.run("partitions", partitions, results, system, web)
        for case in (new_dns_answer, silent_name_server):
            results.run(case.__name__, case, results, system, web, folder / "hosts")


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, "-u", "-m", __spec__.name, "--inside"])
    report.main("checks-partition", body)
