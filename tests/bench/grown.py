"""A `single` namespace on several shards, beside the same namespace on one."""

import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from e2e.bullmq import PACKAGES, SHOP
from e2e.harness import cgroups, proc
from e2e.harness.confined import Confined
from e2e.harness.nodes import Nodes
from e2e.harness.resp import Connection, ask
from e2e.harness.restores import succeeds
from e2e.harness.schedules import metric
from e2e.harness.slots import tag_for
from e2e.harness.transfers import Transfers

from . import generators
from .cpu import cpu_seconds
from .endpoint import Endpoint
from .results import Bench, Result

SETTINGS = {"namespaces.cluster.shards": 1}
SECONDS = 4
# Six nodes with this quota leave the load generator a third of two cores.
CPU_QUOTA_US, CPU_PERIOD_US = 4_000, 20_000
VALUE_BYTES = 1024
GROWTH_SECONDS = 900
WORKERS, JOBS = 20, 1_500


def grow(system: Nodes, shards: int) -> None:
    succeeds(system.nodes[0], "namespace", "set", "default", "--shards", shards, "--no-wait")
    proc.wait_for("the growth", lambda: len(system.shards("default")) == shards, GROWTH_SECONDS, every=0.5)


def compare(
    bench: Bench, work: str, sides: list, measure: Callable, least: float | None, peer_name: str = "one shard"
) -> Result:
    """The median rates of two sides, which run in turn."""
    runs = [[measure(side) for side in sides] for _ in range(bench.runs)]
    ours, peer = map(statistics.median, zip(*runs, strict=True))
    wanted, reached = (f"{least} ×", ours >= least * peer) if least else ("", None)
    return Result(work, f"{ours:,.0f}/s", f"{peer_name}: {peer:,.0f}/s", f"{ours / peer:.2f} ×", wanted, reached)


def jobs_per_second(port: int, queue: str) -> float:
    command = ["node", shutil.copy(SHOP.with_name("rate.mjs"), PACKAGES), str(port), queue, str(SECONDS)]
    return float(subprocess.run(command, capture_output=True, check=True, timeout=proc.DEADLINE_SECONDS).stdout)


def ordered_by_key(bench: Bench, grown: Endpoint) -> Result:
    """Beside the `sharded` layout, whose clients send each pipeline to one shard's leader."""

    def rate(side: Endpoint) -> float:
        return generators.redis_benchmark(side, "set", 64, bench.size(200_000), 16).rate

    with Nodes({"namespaces.cluster.shards": 8}).start() as system:
        system.settle()
        sharded = Endpoint("sharded", system.nodes[0].cluster, system.pids, is_sharded=True)
        ask(grown.port, "ACL", "SETUSER", "default", "order=key")
        work = "SET, 64 clients, pipelines of 16, order by key"
        result = compare(bench, work, [grown, sharded], rate, 0.85, "`sharded`")
        ask(grown.port, "ACL", "SETUSER", "default", "order=connection")
    return result


def job_cpu_us(side: Endpoint, queues: list[str]) -> float:
    """The nodes' CPU time for a job. One producer fills the queues in turn, and each worker waits for all of them."""

    def work() -> None:
        with Connection(side.port) as worker:
            while worker.call("BRPOP", *queues, 0)[1] != b"stop":
                pass

    with cpu_seconds(side.pids()) as used, ThreadPoolExecutor(WORKERS) as pool, Connection(side.port) as producer:
        workers = [pool.submit(work) for _ in range(WORKERS)]
        for number in range(JOBS):
            producer.call("LPUSH", queues[number % len(queues)], number)
        producer.call("LPUSH", queues[-1], *["stop"] * WORKERS)
        for worker in workers:
            worker.result()
    return sum(used) * 1e6 / JOBS


def requests(bench: Bench) -> Iterator[Result]:
    """Clients ask one of three nodes. With one shard, that node is a follower."""
    with Nodes(SETTINGS).start() as grown, Nodes(SETTINGS).start() as whole:
        grow(grown, 8)
        sides = []
        for system in (grown, whole):
            system.settle()
            sides.append(Endpoint("Polder", system.nodes[system.wait_leader() - 1].redis, system.pids))
        for test, depth, least in (("set", 1, 0.9), ("get", 1, 0.9), ("set", 16, 0.5), ("get", 16, 0.7)):

            def rate(side: Endpoint, test: str = test, depth: int = depth) -> float:
                count = bench.size(50_000 if depth == 1 else 200_000)
                return generators.redis_benchmark(side, test, 64, count, depth).rate

            work = f"{test.upper()}, 64 clients" + (f", pipelines of {depth}" if depth > 1 else "")
            yield compare(bench, work, sides, rate, least)
        counters = ["INCR", "counter:__rand_int__"]

        def counted(side: Endpoint) -> float:
            return generators.redis_benchmark(side, counters, 64, bench.size(200_000), 16, keys=50).rate

        yield compare(bench, "INCR of 50 counters, 64 clients, pipelines of 16", sides, counted, 0.4)

        yield ordered_by_key(bench, sides[0])
        other = next(shard for shard in range(8) if grown.wait_leader(shard=shard) != grown.wait_leader())
        first, second = (tag_for(*grown.shards("default")[shard]["slots"], "k") for shard in (0, other))
        commands = (["MSET", first, "v", second, "v"], ["SET", first, "v"])
        runs = [[generators.redis_benchmark(sides[0], c, 1, 1000).p50 for c in commands] for _ in range(bench.runs)]
        two, one = map(statistics.median, zip(*runs, strict=True))
        work = "MSET of two shards with different leaders, p50"
        yield Result(work, f"{two:.2f} ms", f"SET: {one:.2f} ms", f"{two / one:.1f} ×", "≤ 3.5 ×", two <= 3.5 * one)
        queues = [tag_for(*shard["slots"], "jobs") for shard in grown.shards("default")[:6]]
        runs = [[job_cpu_us(side, queues) for side in sides] for _ in range(bench.runs)]
        six, one = map(statistics.median, zip(*runs, strict=True))
        work = "CPU time of a job through `BRPOP` on six queues"
        yield Result(work, f"{six:,.0f} µs", f"one shard: {one:,.0f} µs", f"{six / one:.1f} ×", "≤ 3 ×", six <= 3 * one)
        for queue, work, least in (("mail", "BullMQ jobs", 0.5), ("{mail}", "BullMQ jobs, with a hash tag", None)):
            yield compare(bench, work, sides, lambda side, queue=queue: jobs_per_second(side.port, queue), least)


class Throttled(Confined):
    """Nodes with equal quotas of CPU time. It needs root."""

    def __init__(self, nodes: int) -> None:
        super().__init__({**SETTINGS, "workers": 1, "io_threads": 1}, nodes=nodes)
        self.confine("cpu", *cgroups.cpu_quota(CPU_QUOTA_US, CPU_PERIOD_US))

    def sets_per_second(self) -> float:
        ports = [node.redis for node in self.nodes]
        return generators.run_job("redis-set", ports, "--clients", 128 * self.count, "--seconds", SECONDS)["rate"]


def scaling(bench: Bench) -> Iterator[Result]:
    with Throttled(6).start() as six, Throttled(3).start() as three:
        grow(six, 12)
        six.settle()
        yield compare(bench, "SET, 6 nodes and 12 shards beside 3 nodes", [six, three], Throttled.sets_per_second, 1.8)


def growing(bench: Bench) -> Iterator[Result]:
    """Any error of the load fails the row."""
    with Nodes({**SETTINGS, "limits.memory.total": "1GiB"}).start() as system:
        port, keys = system.nodes[0].redis, bench.size(1 << 20)
        generators.fill(port, "redis-fill", keys, VALUE_BYTES)
        budget = int(metric(system, "polder_memory_budget_bytes"))
        for shards, change in ((8, "grow"), (4, "shrink")):
            with Transfers(lambda: Connection(port)) as load:
                began = time.monotonic()
                grow(system, shards)
                seconds = time.monotonic() - began
            with Connection(port) as connection:
                assert connection.call("DBSIZE") == keys
            peak, pause = max(map(proc.peak_rss_bytes, system.pids())), load.longest_seconds
            work = f"{keys * VALUE_BYTES >> 20:,} MiB {change} to {shards} shards under load"
            found = f"{seconds:.0f} s, longest pause {pause:.2f} s, {peak >> 20} of {budget >> 20:,} MiB of memory"
            yield Result(work, found, "", "", "pause ≤ 1 s", pause <= 1 and peak <= budget)
