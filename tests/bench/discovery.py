"""The registry beside three Consul servers that keep their data on disk: the same requests from the same generator."""

import json
import subprocess
import time
from collections.abc import Iterator
from typing import Self

from e2e.harness import consul, proc

from . import generators
from .cpu import cpu_seconds
from .endpoint import Endpoint, System
from .meter import Sample
from .results import Bench, Result, rate, rates
from .systems import Polder

SECONDS = 5
CLIENTS = 64
# The generator's `{group}` puts ten instances into each service.
INSTANCES, INSTANCES_PER_SERVICE = 1_000, 10
BLOCKING_QUERIES = 1_000
# A change is made about twice a second, and a p99 needs many.
BLOCKING_SECONDS = 15
BLOCKING_MS_MAX = 100
CHECKS, CHECK_INTERVAL_SECONDS = 10_000, 10
CHECK_PERCENT_MAX, CHECK_MIB_MAX = 20, 100
# The share of the due checks that must reach the target. Otherwise a low cost would mean nothing.
CHECKS_RUN_MIN = 0.95
CHECKS_SETTLE_SECONDS = 600
MIB = 1 << 20

INSTANCE = {"ID": "i{n}", "Tags": ["a"], "Port": 8080, "Meta": {"serial": "{serial}"}}
CATALOG_REGISTRATION = {
    "Node": "host{n}",
    "Address": "2001:db8::{n}",
    "Service": {**INSTANCE, "Service": "s{group}"},
    "Check": {"CheckID": "c{n}", "Name": "c{n}", "ServiceID": "i{n}", "Status": "passing"},
}
AGENT_REGISTRATION = {**INSTANCE, "Name": "a{group}", "Address": "2001:db8::{n}"}
AAAA, SRV = 28, 33


class Registry(Polder):
    """A development cluster, for clients of the node that leads the namespace `registry`."""

    namespace, protocol = "registry", "consul"

    def __enter__(self) -> Self:
        super().__enter__()
        self.nodes = self.cluster.nodes
        client = consul.Client(self.nodes[0].consul)
        proc.wait_for("the nodes to register", lambda: client.leader() and len(client.passing("consul")) == 3)
        self.cluster.settle()
        return self


class Consul(consul.RealConsul, System):
    """Three servers."""

    name = "Consul, 3 servers"

    def __init__(self) -> None:
        # By default Consul accepts only 200 connections from one address.
        super().__init__(servers=3, settings={"limits": {"http_max_conns_per_client": 2 * BLOCKING_QUERIES}})

    def leader(self) -> consul.Server:
        """The server that leads."""
        address = proc.wait_for("a leader", self.client().leader)
        return next(node for node in self.nodes if address.endswith(f":{node.server}"))

    @property
    def port(self) -> int:
        """The leader's HTTP port."""
        return self.leader().consul

    def pids(self) -> list[int]:
        """The servers' processes."""
        return [process.pid for process in self.processes.values()]


def put(path: str, body: dict | str) -> tuple[str, ...]:
    """The generator's options for a PUT."""
    return "--method", "PUT", "--path", path, "--body", body if isinstance(body, str) else json.dumps(body)


def register(ports: list[int], count: int, options: tuple[str, ...]) -> None:
    """Sends each of `count` registrations once."""
    generators.run_job("http-fill", ports, "--keys", count, *options, "--clients", 12)


def compare(bench: Bench, systems: tuple, job: str, options: tuple[str, ...], keys: int = INSTANCES) -> list:
    """The median samples of both systems under one job of the generator."""
    seconds = max(1, round(SECONDS * bench.scale))

    def measure(system: Registry | Consul) -> Sample:
        target = Endpoint(system.name, system.leader().dns, system.pids) if job == "dns" else system
        return generators.load(target, job, seconds, CLIENTS, *options, keys=keys)

    return bench.alternate(*systems, measure)


def writes(bench: Bench) -> Iterator[Result]:
    """Registrations that each change an instance, and KV writes."""
    jobs = (
        ("Registration, catalog API", put("/v1/catalog/register", CATALOG_REGISTRATION), INSTANCES),
        ("Registration, agent API", put("/v1/agent/service/register", AGENT_REGISTRATION), INSTANCES),
        ("KV write", (*put("/v1/kv/key{n}", "{value}"), "--expect", "true"), generators.KEYS),
    )
    with Registry() as ours, Consul() as theirs:
        for work, options, keys in jobs:
            yield rates(f"{work}, {CLIENTS} clients", compare(bench, (ours, theirs), "http", options, keys), 2)


def reads(bench: Bench) -> Iterator[Result]:
    """Health queries and DNS questions for services of ten instances."""
    health = ("--expect", '"passing"', "--path")
    question = ("--name", "s{n}.service.consul", "--answers", str(INSTANCES_PER_SERVICE), "--type")
    jobs = (
        ("Health query", "http", (*health, "/v1/health/service/s{n}?passing")),
        ("Health query, `stale`", "http", (*health, "/v1/health/service/s{n}?passing&stale")),
        ("DNS, AAAA", "dns", (*question, str(AAAA))),
        ("DNS, SRV", "dns", (*question, str(SRV))),
    )
    with Registry() as ours, Consul() as theirs:
        for system in (ours, theirs):
            register([system.port], INSTANCES, put("/v1/catalog/register", CATALOG_REGISTRATION))
            system.settle()
        for work, job, options in jobs:
            pair = compare(bench, (ours, theirs), job, options, INSTANCES // INSTANCES_PER_SERVICE)
            yield rates(f"{work}, {CLIENTS} clients", pair, 3)


def blocking(bench: Bench) -> Iterator[Result]:
    """From sending a registration to each response to the blocking queries for its service."""
    seconds = max(2, round(BLOCKING_SECONDS * bench.scale))

    def measure(system: Registry | Consul) -> Sample:
        return generators.load(system, "consul-blocking", seconds, BLOCKING_QUERIES)

    with Registry() as ours, Consul() as theirs:
        mine, other = bench.alternate(ours, theirs, measure)
    work, ratio = f"From a change to {BLOCKING_QUERIES:,} blocking queries", f"{mine.p99 / other.p99:.2f} × p99"
    yield Result(work, rate(mine), rate(other), ratio, f"p99 ≤ {BLOCKING_MS_MAX} ms", mine.p99 <= BLOCKING_MS_MAX)


class CheckTarget:
    """The generator as an HTTP server on loopback, which counts the checks that reach it."""

    def __enter__(self) -> Self:
        words = [generators.LOAD, "check-target"]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.port = json.loads(self.process.stdout.readline())["port"]
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def count(self) -> int:
        """The requests so far."""
        print(file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())["requests"]


class CheckCost:
    """Measures each node's CPU and memory while the system runs `count` HTTP checks that pass."""

    def __init__(self, system: Registry | Consul, count: int, seconds: int) -> None:
        with CheckTarget() as target:
            check = {"HTTP": f"http://127.0.0.1:{target.port}/{{n}}", "Interval": f"{CHECK_INTERVAL_SECONDS}s"}
            instance = {**AGENT_REGISTRATION, "Address": "127.0.0.1", "Port": target.port, "Check": check}
            # A Consul agent runs the checks that were registered with it, so each gets a third.
            register([node.consul for node in system.nodes], count, put("/v1/agent/service/register", instance))
            self._wait_until_all_pass(consul.Client(system.nodes[0].consul), count)
            pids = system.pids()
            checks_before = target.count()
            with cpu_seconds(pids) as used:
                time.sleep(seconds)
            self.percent = [each / seconds * 100 for each in used]
            self.per_second = (target.count() - checks_before) / seconds
            self.mib = [proc.rss_bytes(pid) / MIB for pid in pids]
        print(f"    {system.name}: {self}", flush=True)

    @staticmethod
    def _wait_until_all_pass(client: consul.Client, count: int) -> None:
        """Asks for one service at a time, so that no large response adds to the memory that is measured."""
        for group in range(count // INSTANCES_PER_SERVICE):
            proc.wait_for(
                "the checks to pass",
                lambda group=group: len(client.passing(f"a{group}")) == INSTANCES_PER_SERVICE,
                CHECKS_SETTLE_SECONDS,
                every=0.5,
            )

    def __str__(self) -> str:
        percent, mib = (", ".join(f"{value:.0f}" for value in values) for values in (self.percent, self.mib))
        return f"{percent} % of a core · {mib} MiB RSS · {self.per_second:,.0f} checks/s"


def checks(bench: Bench) -> Iterator[Result]:
    """What each node spends on many instances with an HTTP check."""
    count, seconds = bench.size(CHECKS), CHECK_INTERVAL_SECONDS * max(1, round(3 * bench.scale))
    costs = []
    for kind in (Registry, Consul):
        with kind() as system:
            costs.append(CheckCost(system, count, seconds))
    mine, other = costs
    ratio = f"{max(mine.percent) / max(other.percent):.2f} × CPU, {max(mine.mib) / max(other.mib):.2f} × RSS"
    reached = (
        max(mine.percent) < CHECK_PERCENT_MAX
        and max(mine.mib) < CHECK_MIB_MAX
        and mine.per_second >= CHECKS_RUN_MIN * count / CHECK_INTERVAL_SECONDS
    )
    work = f"{count:,} instances, each with an HTTP check every {CHECK_INTERVAL_SECONDS} s: each node"
    wanted = f"< {CHECK_PERCENT_MAX} % of a core, < {CHECK_MIB_MAX} MiB"
    yield Result(work, str(mine), str(other), ratio, wanted, reached)
