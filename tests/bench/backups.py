"""Backup and restore beside a synced copy of a file, the memory that they take, and what clients keep meanwhile."""

import os
import shutil
import subprocess
import threading
import time

from e2e.harness import proc, schedules
from e2e.harness.cluster import BINARY
from e2e.harness.standby import Follower

from . import generators
from .meter import median
from .results import Result
from .systems import Polder

VALUE_BYTES = 1024
SIZES = (200 << 20, 2 << 30)
CLIENTS = 50
REQUESTS = {"set": 300_000, "get": 600_000}
LOAD_SECONDS = 15
FIRST_LOAD_SECONDS = 900


def copy_rate(folder, size):
    """Bytes per second of copying a file of random bytes and syncing the copy."""
    source, target, block = folder / "source", folder / "target", os.urandom(1 << 20)
    with open(source, "wb") as file:
        file.writelines(block for _ in range(size >> 20))
        os.fsync(file.fileno())
    began = time.monotonic()
    shutil.copyfile(source, target)
    with open(target, "rb+") as file:
        os.fsync(file.fileno())
    took = time.monotonic() - began
    source.unlink()
    target.unlink()
    return size / took


def words(system, *arguments):
    return [BINARY, *map(str, arguments), "--http", f"127.0.0.1:{system.cluster.nodes[0].http}"]


def timed(system, *arguments):
    """The seconds of a command, and the most memory in MiB that it took and that a node gained."""
    before = {pid: proc.rss_bytes(pid) for pid in system.cluster.pids()}
    began, own, gained = time.monotonic(), 0, 0
    process = subprocess.Popen(words(system, *arguments), stdout=subprocess.DEVNULL)
    while process.poll() is None:
        own = max(own, proc.rss_bytes(process.pid) or 0)
        gained = max(gained, *(proc.rss_bytes(pid) - rss for pid, rss in before.items()))
        time.sleep(0.02)
    if process.returncode != 0:
        raise RuntimeError(f"polder {arguments[0]} ends with {process.returncode}")
    return time.monotonic() - began, own >> 20, gained >> 20


def speed(work, size, copied, measured):
    took, own, gained = measured
    ours = f"{size / took / 1e6:.0f} MB/s · command {own} MiB · a node +{gained} MiB"
    ratio = size / took / copied
    print(f"    {work}: {ours}", flush=True)
    return Result(
        f"{work}, {size >> 20:,} MiB",
        ours,
        f"synced copy: {copied / 1e6:.0f} MB/s",
        f"{ratio:.2f} ×",
        "0.25 ×",
        ratio >= 0.25,
    )


def during(system, folder, job, requests):
    """The clients' rate without a job, and while full backups follow each other."""
    plain = generators.redis_benchmark(system, job, CLIENTS, requests)
    system.settle()
    timed(system, "backup", "schedule", "--to", folder, "--full-every", "1s", "--keep", "1s", "--detach")
    busy = generators.redis_benchmark(system, job, CLIENTS, requests)
    timed(system, "backup", "stop")
    system.settle()
    return plain, busy


def lag(system, folder):
    """The most seconds by which the restorable time trails the present while clients write, and their rate."""
    timed(system, "backup", "schedule", "--to", folder)
    samples = []
    load = threading.Thread(target=lambda: samples.append(generators.load(system, "redis-set", LOAD_SECONDS)))
    load.start()
    most = 0
    while load.is_alive():
        most = max(most, time.time() - schedules.job(system.cluster)["restorable_until_ms"] / 1000)
        time.sleep(0.2)
    ours = f"{most:.1f} s at {samples[0].rate:,.0f} SET/s, p99 {samples[0].p99:.1f} ms"
    return Result("the restorable time trails by at most", ours, "", "", "≤ 10 s", most <= 10)


def rows(bench):
    """Three nodes back up. The restore goes into a new cluster of one node, and of three."""
    for size in (int(size * bench.scale) for size in SIZES):
        with Polder() as system:
            data = system.cluster.data
            generators.fill(system.port, "redis-fill", size // VALUE_BYTES, VALUE_BYTES)
            system.settle()
            copied = copy_rate(data, size)
            yield speed("backup", size, copied, timed(system, "backup", "create", "--to", data / "single"))
            for nodes in (1, 3):
                with Polder(nodes=nodes) as target:
                    restored = timed(target, "restore", "--from", data / "single")
                    yield speed(f"restore into {nodes} node{'s' * (nodes > 1)}", size, copied, restored)
            if size < int(SIZES[-1] * bench.scale):
                continue
            for job in ("set", "get"):
                runs = [during(system, data / "schedule", job, bench.size(REQUESTS[job])) for _ in range(bench.runs)]
                plain, busy = (median(samples) for samples in zip(*runs, strict=True))
                share = busy.rate / plain.rate
                shown = [f"{sample.rate:,.0f}/s · p99 {sample.p99:.1f} ms" for sample in (busy, plain)]
                yield Result(
                    f"{job.upper()} during a full backup",
                    shown[0],
                    f"without: {shown[1]}",
                    f"{share:.2f} ×",
                    "0.7 ×",
                    share >= 0.7,
                )
            yield lag(system, data / "schedule")


def standby_lag(source, standby, size):
    """The most seconds by which a standby trails while clients write as fast as they can."""
    samples, most = [], 0
    load = threading.Thread(target=lambda: samples.append(generators.load(source, "redis-set", 2 * LOAD_SECONDS)))
    load.start()
    while load.is_alive():
        most = max(most, schedules.metric(standby.cluster, "polder_standby_lag_seconds"))
        time.sleep(0.2)
    ours = f"{most:.1f} s at {samples[0].rate:,.0f} SET/s"
    return Result(f"a standby trails by at most, {size >> 20:,} MiB", ours, "", "", "≤ 15 s", most <= 15)


def standby_rows(bench):
    """Three nodes follow three others, and are promoted once those are killed."""
    promotions = []
    for size in (int(size * bench.scale) for size in SIZES):
        with Polder() as source, Polder() as standby:
            folder = source.cluster.data / "schedule"
            generators.fill(source.port, "redis-fill", size // VALUE_BYTES, VALUE_BYTES)
            timed(source, "backup", "schedule", "--to", folder)
            with Follower(standby.cluster, "--from", folder) as follower:
                follower.catch_up(FIRST_LOAD_SECONDS)
                # Also with the time that the first load took.
                follower.catch_up()
                yield standby_lag(source, standby, size)
                follower.catch_up(FIRST_LOAD_SECONDS)
                source.cluster.kill_everything()
                took = timed(standby, "restore", "--promote", "--from", folder)[0]
        promotions.append(took)
        limit = promotions[0] + 1
        yield Result(f"promotion, {size >> 20:,} MiB", f"{took:.2f} s", "", "", f"≤ {limit:.2f} s", took <= limit)
