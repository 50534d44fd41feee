"""An available namespace with sites in two regions, beside a strong namespace in one of them."""

import statistics
import time
from collections.abc import Iterator

from e2e.harness import proc, sites
from e2e.harness.resp import Connection
from e2e.harness.restores import succeeds
from e2e.harness.scrapes import Scrape

from . import generators
from .endpoint import Endpoint
from .meter import Sample
from .results import Bench, Result

FAR_MS = 150
BUDGET_MIB = 1024
CHANGED_KEYS = 10_000
CATCH_UP_SECONDS = 600
PIPELINE = 1000


class Site(Endpoint):
    """A namespace's port at its leader. `remote` is the port of a node in us."""

    def __init__(self, system: sites.Regions, name: str, first_port: int) -> None:
        super().__init__(name, first_port + system.wait_leader(name), system.pids)
        self.remote = first_port + 1


def create(system: sites.Regions, name: str, replicas: int, places: tuple[str, ...] = ("eu", "us")) -> Site:
    """Creates `strong` or an available namespace, and returns its port at the leader in eu."""
    node, port = system.nodes[0], proc.free_base_port(list(range(system.count)))
    if name == "strong":
        succeeds(
            node,
            "namespace",
            "create",
            name,
            "--layout",
            "single",
            "--replicas",
            replicas,
            "--region",
            "eu",
            "--port",
            port,
        )
    else:
        sites.create(node, name, "--port", port, sites=places, replicas=replicas)
    system.settle()
    return Site(system, name, port)


def catch_up(port: int) -> None:
    with Connection(port, timeout=CATCH_UP_SECONDS) as connection:
        assert connection.call("POLDER", "WAITSITES", 1, 0) >= 1


def lag_ms(near: Connection, far: Connection, number: int) -> float:
    near.call("SET", "probe", number)
    began = time.monotonic()
    proc.wait_for("the write", lambda: far.call("GET", "probe") == b"%d" % number, every=0.001)
    return 1000 * (time.monotonic() - began)


def requests(bench: Bench) -> Iterator[Result]:
    """Three nodes in each region. The other site merges on the same cores."""
    with sites.Regions(nodes=9).start() as system:
        site, strong = (create(system, name, 3) for name in ("available", "strong"))

        def run(side: Site, test: str, clients: int, count: int) -> Sample:
            catch_up(site.port)
            return generators.redis_benchmark(side, test, clients, bench.size(count))

        for test, least in (("set", 0.5), ("incr", 0.5), ("get", 0.95)):
            runs = [[run(side, test, 64, 60_000).rate for side in (site, strong)] for _ in range(bench.runs)]
            ours, peer = map(statistics.median, zip(*runs, strict=True))
            yield Result(
                f"{test.upper()}, 64 clients",
                f"{ours:,.0f}/s",
                f"strong: {peer:,.0f}/s",
                f"{ours / peer:.2f} ×",
                f"{least} ×",
                ours >= least * peer,
            )

        def latency(delay_ms: int) -> float:
            system.link("delay", f"{delay_ms}ms")
            return run(site, "set", 1, 3000).p50

        near, far = map(
            statistics.median, zip(*[(latency(1), latency(FAR_MS)) for _ in range(bench.runs)], strict=True)
        )
        yield Result(
            f"SET with {FAR_MS} ms between regions, p50",
            f"{far:.2f} ms",
            f"with 1 ms: {near:.2f} ms",
            f"{far / near:.2f} ×",
            "≤ 1.1 ×",
            far <= 1.1 * near,
        )
        with Connection(site.port) as writer, Connection(site.remote) as reader:
            lags, limit = [lag_ms(writer, reader, number) for number in range(40)], 2 * FAR_MS + 50
        yield Result(
            f"Lag with {FAR_MS} ms between regions",
            f"p50 {statistics.median(lags):.0f} · longest {max(lags):.0f} ms",
            "",
            "",
            f"≤ {limit} ms",
            max(lags) <= limit,
        )


def catching_up(bench: Bench) -> Iterator[Result]:
    """Sites of one replica. The time runs from the end of a partition."""
    with sites.Regions(environment={"POLDER_LIMITS_MEMORY_TOTAL": f"{BUDGET_MIB}MiB"}).start() as system:
        site = create(system, "available", 1)
        system.link("delay", f"{FAR_MS}ms")

        def heal(work: str) -> Result:
            sent, began = Scrape(system, 0).sum("polder_peer_sent_bytes_total"), time.monotonic()
            system.link("heal")
            catch_up(site.port)
            seconds, sent = time.monotonic() - began, Scrape(system, 0).sum("polder_peer_sent_bytes_total") - sent
            peak = max(map(proc.peak_rss_bytes, system.pids())) >> 20
            return Result(
                work,
                f"{seconds:.1f} s, {sent / 1e6:.1f} MB, peak {peak} MiB",
                "",
                "",
                f"≤ {BUDGET_MIB} MiB",
                peak <= BUDGET_MIB,
            )

        for keys in (bench.size(100_000), bench.size(1_000_000)):
            system.link("cut", "us")
            generators.fill(site.port, "redis-fill", keys, 128)
            yield heal(f"Catching up with {keys:,} keys")
            system.link("cut", "us")
            generators.redis_benchmark(site, "set", 64, keys, 16, keys=CHANGED_KEYS)
            yield heal(f"Then with {keys:,} writes to {CHANGED_KEYS:,} keys")


def absence(bench: Bench) -> Iterator[Result]:
    """Sites of one replica in three regions. While ap is cut off, keys expire in one of two namespaces."""
    with sites.Regions(environment={"POLDER_LIMITS_MEMORY_TOTAL": f"{BUDGET_MIB}MiB"}).start() as system:
        aged, fresh = (create(system, name, 1, sites.REGIONS) for name in ("aged", "fresh"))
        keys = bench.size(1_000_000)
        system.link("cut", "ap")
        expiring(aged.port, keys)
        with Connection(aged.port) as connection:
            proc.wait_for("the keys to expire", lambda: connection.call("DBSIZE") == 0, CATCH_UP_SECONDS, every=0.2)

        def rate(side: Site) -> float:
            for namespace in (aged, fresh):
                catch_up(namespace.port)
            return generators.redis_benchmark(side, "set", 64, bench.size(100_000)).rate

        runs = [[rate(side) for side in (aged, fresh)] for _ in range(bench.runs)]
        ours, peer = map(statistics.median, zip(*runs, strict=True))
        peak = max(map(proc.peak_rss_bytes, system.pids())) >> 20
        yield Result(
            f"SET while a third site has missed {keys:,} expired keys",
            f"{ours:,.0f}/s, peak {peak} MiB",
            f"none missed: {peer:,.0f}/s",
            f"{ours / peer:.2f} ×",
            f"0.9 ×, ≤ {BUDGET_MIB} MiB",
            ours >= 0.9 * peer and peak <= BUDGET_MIB,
        )


def expiring(port: int, keys: int) -> None:
    """Writes keys that last 300 ms."""
    with Connection(port, timeout=CATCH_UP_SECONDS) as connection:
        for first in range(0, keys, PIPELINE):
            commands = [("SET", f"expiring:{n}", "v" * 128, "PX", 300) for n in range(first, first + PIPELINE)]
            assert set(connection.pipeline(commands)) == {"OK"}
