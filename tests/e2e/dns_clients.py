"""What docs/develop/discovery.md says of other programs and of wildcard addresses. It runs in a network namespace of its own."""

import csv
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from .dns import register
from .harness import cluster, conda, namespace, report
from .harness.consul import Client
from .harness.dig import NoReply, dig
from .harness.nodes import Nodes
from .harness.report import Report

PAGE = cluster.ROOT / "docs/develop/discovery.md"
DNS_PORT, STATS_PORT = 8600, 8404
# The addresses of the page's examples, and a pair of IPv6.
ADDRESSES = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1", "2001:db8::2"]
LATER_ADDRESS = "192.0.2.4"
COUNT = 40
# SRV records in 512 bytes.
SRV_TRUNCATED = 7

HAPROXY = """
defaults
    mode http
    timeout connect 1s
    timeout client 30s
    timeout server 30s
    default-server init-addr none resolve-prefer ipv4
resolvers small
    nameserver small 127.0.0.1:{dns}
resolvers large
    nameserver large 127.0.0.1:{dns}
    accepted_payload_size 8192
frontend stats
    bind 127.0.0.1:{stats}
    stats uri /
    stats show-legends
backend srv-small
    server-template s {count} _many._tcp.service.consul resolvers small
backend srv-large
    server-template s {count} _many._tcp.service.consul resolvers large
backend a-small
    server-template s {count} many.service.consul:80 resolvers small
backend a-large
    server-template s {count} many.service.consul:80 resolvers large
"""


@contextmanager
def running(*words: str) -> Iterator[None]:
    """Runs a program for the duration of a block."""
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def add_address(address: str) -> None:
    """Gives the namespace one more address."""
    subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)


def count_answers(port: int, *words: str, server: str = "127.0.0.1") -> int | None:
    """The number of A records of `many`; `None` without a response that dig accepts."""
    try:
        return len(dig(port, "many.service.consul", "+timeout=1", *words, server=server).answer)
    except NoReply:
        return None


def wildcard(r: Report) -> None:
    """The route to each client prefers another source than the address that was asked."""
    add_address(LATER_ADDRESS)
    for server, client in (("192.0.2.2", "192.0.2.1"), ("2001:db8::2", "2001:db8::1"), (LATER_ADDRESS, "192.0.2.1")):
        r.becomes(f"{server} responds", lambda s=server, c=client: count_answers(DNS_PORT, "-b", c, server=s), COUNT)


def coredns(r: Report, system: Nodes) -> None:
    """The page's block forwards, and a client gets all records of a response that was truncated."""
    config = system.data / "Corefile"
    config.write_text(re.search(r"```text\n(consul:53.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)[1])
    with running(conda.program("coredns-1.8", "coredns"), "-conf", str(config)):
        r.becomes("CoreDNS forwards", lambda: count_answers(53), COUNT)
        r.equal("without EDNS too", count_answers(53, "+noedns"), COUNT)
        r.equal("and negative answers", dig(53, "none.service.consul").negative(), "NXDOMAIN")


def resolved(backend: str) -> int:
    """How many servers of one of HAProxy's backends have an address."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{STATS_PORT}/;csv") as page:
            rows = csv.DictReader(page.read().decode().removeprefix("# ").splitlines())
    except OSError:
        return 0
    return sum(row["pxname"] == backend and row["addr"].startswith("127.") for row in rows)


def haproxy(r: Report, system: Nodes) -> None:
    """HAProxy with truncated and with whole responses."""
    config = system.data / "haproxy.cfg"
    config.write_text(HAPROXY.format(dns=DNS_PORT, stats=STATS_PORT, count=COUNT))
    with running("/usr/sbin/haproxy", "-f", str(config)):
        for backend in ("srv-large", "a-large"):
            r.becomes(f"with 8,192 bytes HAProxy has all servers of {backend}", lambda b=backend: resolved(b), COUNT)
        r.becomes("it uses truncated SRV responses", lambda: resolved("srv-small") >= SRV_TRUNCATED, True)
        r.equal("it discards truncated A responses", resolved("a-small"), 0)


def body(r: Report) -> None:
    """The part."""
    namespace.prepare()
    for address in ADDRESSES:
        add_address(address)
    with Nodes({"listen.dns": f"[::]:{DNS_PORT}"}, nodes=1, discovery=True).start() as system:
        for number in range(COUNT):
            register(
                Client(system.nodes[0].consul), "a", "127.0.0.1", "many", ID=str(number), Address=f"127.1.0.{number}"
            )
        r.run("a wildcard address", wildcard, r)
        r.run("CoreDNS", coredns, r, system)
        r.run("HAProxy", haproxy, r, system)


if __name__ == "__main__":
    if sys.argv[1:] != ["inside"]:
        words = namespace.enter([sys.executable, "-u", "-m", "e2e.dns_clients", "inside"])
        os.execvp(words[0], words)
    report.main("dns-clients", body)
