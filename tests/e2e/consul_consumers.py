"""Prometheus, Traefik and HAProxy follow instances that come, fail and go, also while Polder's nodes are killed. Then Patroni runs on the
Consul port. The argument `web` or `patroni` runs one half."""

import os
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from . import consul_patroni
from .harness import namespace, proc
from .harness.consul import LOOPBACK, Client
from .harness.consumers import (
    BEHIND_BALANCER,
    HAPROXY_PORT,
    TRAEFIK_PORT,
    WebServer,
    balancer,
    consumers,
    fetch,
    scraped,
)
from .harness.nodes import Nodes
from .harness.report import Report, main

# Enough requests in a row to reach every server of a round robin, although `traffic` takes turns too.
SAMPLE = 30
KV_SERVERS = "kv/traefik/http/services/listed/loadbalancer/servers"
PROXIES: dict[str, Callable[[], str]] = {
    "Traefik's catalog provider": partial(fetch, TRAEFIK_PORT, host="web.example"),
    "Traefik's KV provider": partial(fetch, TRAEFIK_PORT, host="listed.example"),
    "HAProxy": partial(fetch, HAPROXY_PORT),
}


class Fleet:
    """The instances of the service `web`. They are also listed in the KV store, which knows nothing of their health."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.servers: dict[str, WebServer] = {}
        self.started = 0

    def route(self) -> None:
        """Writes the router of the KV provider."""
        self.client.put("kv/traefik/http/routers/listed/rule", b"Host(`listed.example`)")
        self.client.put("kv/traefik/http/routers/listed/service", b"listed")

    def add(self) -> WebServer:
        """Starts and registers an instance."""
        self.started += 1
        server = WebServer(f"web-{self.started}")
        check = {"HTTP": f"{server.url}/health", "Interval": "1s"}
        fields = {"ID": server.name, "Address": LOOPBACK, "Port": server.server_port, "Tags": ["traefik.enable=true"]}
        self.client.register("web", **fields, Check=check)
        self.client.put(f"{KV_SERVERS}/{self.started}/url", server.url.encode())
        self.servers[server.name] = server
        return server

    def remove(self, server: WebServer) -> None:
        """Deregisters an instance, which keeps answering."""
        self.client.deregister(server.name)
        self.client.call("DELETE", f"{KV_SERVERS}/{server.name.removeprefix('web-')}/url")
        del self.servers[server.name]


def all_follow(report: Report, fleet: Fleet, change: str) -> None:
    """Every consumer comes to use exactly the instances that it should."""
    healthy = sorted(name for name, server in fleet.servers.items() if server.is_healthy)
    for name, request in PROXIES.items():
        wanted = sorted(fleet.servers) if "KV" in name else healthy
        report.becomes(f"{change}: {name}", lambda ask=request: sorted({ask() for _ in range(SAMPLE)}), wanted)
    report.becomes(f"{change}: Prometheus", scraped, healthy)


@contextmanager
def traffic(report: Report, name: str) -> Iterator[None]:
    """Sends requests through every proxy meanwhile. None may fail."""
    answers: Counter[tuple[str, str]] = Counter()
    done = threading.Event()

    def send() -> None:
        while not done.wait(0.05):
            answers.update((proxy, request()) for proxy, request in PROXIES.items())

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    try:
        yield
    finally:
        done.set()
        sender.join()
    failed = {key: count for key, count in answers.items() if key[1].startswith("failed")}
    report.check(f"{name}: none of {answers.total()} requests failed", bool(answers) and not failed, failed)


def life_cycle(report: Report, fleet: Fleet) -> None:
    """One change at a time."""
    with traffic(report, "without faults"):
        server = fleet.add()
        all_follow(report, fleet, "an instance comes")
        server.is_healthy = False
        all_follow(report, fleet, "it fails")
        server.is_healthy = True
        all_follow(report, fleet, "it recovers")
        fleet.remove(server)
        all_follow(report, fleet, "it goes")


def node_killed(report: Report, fleet: Fleet, system: Nodes, victim: int) -> None:
    """One instance fails at the moment of the kill. Others come and go while the node is down."""
    name = f"node {victim + 1}, the {'leader' if victim == system.wait_leader('registry') else 'follower'}, is killed"
    failing, leaving = fleet.add(), fleet.add()
    all_follow(report, fleet, f"before {name}")
    with traffic(report, name):
        began = time.monotonic()
        system.kill_node(victim)
        failing.is_healthy = False
        all_follow(report, fleet, f"{name} and an instance fails")
        report.note(f"{name}: all consumers dropped the failed instance after {time.monotonic() - began:.1f} s")
        arriving = fleet.add()
        fleet.remove(leaving)
        all_follow(report, fleet, f"{name}, one comes and one goes")
        system.start_node(victim)
        system.wait_ready()
        for server in (failing, arriving):
            fleet.remove(server)
        all_follow(report, fleet, f"node {victim + 1} is back and two go")


def web(report: Report) -> None:
    """Every node is killed once, the registry's leader first, so every consumer loses its connection."""
    with (
        Nodes({"namespaces.cluster.shards": 3, **BEHIND_BALANCER}, discovery=True).start() as system,
        balancer(system.data, system.nodes) as client,
    ):
        proc.wait_for("the nodes to register", lambda: len(client.passing("consul")) == len(system.nodes))
        # The consumers start on a registry that has neither the service nor the keys.
        with consumers(system.data, system.nodes):
            report.becomes("Prometheus starts without targets", scraped, [])
            report.becomes("Traefik starts without routes", PROXIES["Traefik's KV provider"], "failed: status 404")
            report.becomes("HAProxy starts without servers", PROXIES["HAProxy"], "failed: status 503")
            fleet = Fleet(client)
            fleet.add()
            fleet.route()
            all_follow(report, fleet, "the first instance")
            life_cycle(report, fleet)
            system.settle()
            leader = system.wait_leader("registry")
            for step in range(len(system.nodes)):
                node_killed(report, fleet, system, (leader + step) % len(system.nodes))


def body(report: Report) -> None:
    """The part."""
    halves = {"web": web, "patroni": consul_patroni.run}
    for name in [name for name in halves if name in sys.argv] or halves:
        report.run(name, halves[name], report)


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        words = namespace.enter([sys.executable, "-u", "-m", __spec__.name, *sys.argv[1:], "--inside"])
        os.execvp(words[0], words)
    namespace.prepare()
    main("consul-consumers", body)
