"""The load: redis-benchmark for what it can do, the project's own closed loop for the rest. Both sides get the same."""

import json
import os
import re
import subprocess
from collections.abc import Iterable, Sequence
from typing import Any

from e2e.harness.cluster import BINARY

from .endpoint import System
from .meter import Sample, measure
from .valkey import valkey_program

VALUE_BYTES = 128
KEYS = 100_000
LOAD = os.environ.get("E2E_LOAD", "target/release/load")
# Ends a run that hangs.
TIMEOUT_SECONDS = 3600
TLS_WARMUP_SECONDS = 1
# After a count: so many SETs, then a wait until the primary and one replica have synced them.
CONFIRMED_SETS = ("SET", "key:__rand_int__", "__data__", ";", "WAITAOF", "1", "1", "0")
SUMMARY = re.compile(
    r"(\d+) requests completed in .*throughput summary: (\S+) .*max\s+\S+\s+\S+\s+(\S+)\s+\S+\s+(\S+)\s+(\S+)",
    re.DOTALL,
)

# The name of one of redis-benchmark's tests, or the words of a command.
Test = str | Sequence[str]


def _output(command: Sequence[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} exited with {done.returncode}: {done.stdout[-300:]}{done.stderr[-300:]}")
    return done.stdout


def _is_confirmed(system: System, test: Test) -> bool:
    return test == "set" and system.needs_waitaof


def redis_benchmark_words(system: System, test: Test, clients: int, pipeline: int, keys: int) -> list[str]:
    """The last arguments of redis-benchmark or valkey-benchmark. Random numbers are below `keys`."""
    words = [*system.flags, "-c", str(clients), "-d", str(VALUE_BYTES), "-r", str(keys)]
    words += ["--cluster"] if system.is_sharded else []
    if _is_confirmed(system, test):
        return [*words, "--", str(pipeline), *CONFIRMED_SETS]
    return [*words, "-P", str(pipeline), *(["-t", test] if isinstance(test, str) else test)]


def _benchmark(
    program: Sequence[str], system: System, test: Test, clients: int, pipeline: int, keys: int, warmup: int = 0
) -> Sample:
    def run() -> Sample:
        output = _output([*program, *redis_benchmark_words(system, test, clients, pipeline, keys)])
        summary = SUMMARY.search(output)
        if summary is None or not float(summary[2]):
            raise RuntimeError(f"{system.name} answered no request of {program[0]} in time: {output[-300:]}")
        requests, rate, p50, p99, longest = map(float, summary.groups())
        # The servers' CPU time includes the warm-up, so its requests count too, at the measured rate.
        requests += rate * warmup if warmup else 0
        share = pipeline / (pipeline + 1) if _is_confirmed(system, test) else 1
        return Sample(rate * share, requests * share, p50, p99, longest)

    return measure(system, run)


def redis_benchmark(
    system: System,
    test: Test,
    clients: int,
    requests: int,
    pipeline: int = 1,
    *,
    keys: int = KEYS,
    program: Sequence[str] = ("redis-benchmark",),
) -> Sample:
    """A run of so many requests. An error reply ends it. `program` may include further options."""
    return _benchmark([*program, "-n", str(requests)], system, test, clients, pipeline, keys)


def timed_benchmark(
    system: System, test: Test, seconds: int, clients: int = 64, pipeline: int = 1, *, keys: int = KEYS
) -> Sample:
    """A timed run, which needs valkey-benchmark. With TLS, a warm-up keeps the handshakes out of the figures."""
    warmup = TLS_WARMUP_SECONDS if system.credentials else 0
    program = [valkey_program("benchmark"), "--duration", str(seconds), *(["--warmup", str(warmup)] if warmup else [])]
    return _benchmark(program, system, test, clients, pipeline, keys, warmup)


def load_command(job: str, ports: Iterable[int], *options: object) -> list[str]:
    """The command line of a job of the project's load generator."""
    return [LOAD, job, "--ports", ",".join(map(str, ports)), *map(str, options)]


def run_job(job: str, ports: Iterable[int], *options: object) -> Any:
    """Runs such a job to its end, and returns its figures."""
    return json.loads(_output(load_command(job, ports, *options)))


def load(
    system: System, job: str, seconds: int, clients: int = 64, *options: str, keys: int = KEYS, warmup: int = 1
) -> Sample:
    """The project's closed loop. The CPU of its unmeasured warm-up is paid for by the requests of that time."""

    def run() -> Sample:
        words = ["--clients", clients, "--seconds", seconds, "--warmup", warmup, "--keys", keys, "--value", VALUE_BYTES]
        result = run_job(job, [system.port], *words, *options)
        requests = result["rate"] * (seconds + warmup)
        return Sample(result["rate"], requests, result["p50_ms"], result["p99_ms"], result["max_ms"])

    return measure(system, run)


def fill(port, job, keys, value=VALUE_BYTES):
    """Writes every key of a key space once."""
    run_job(job, [port], "--keys", keys, "--value", value)


def mixed_load(system: System, seconds: int, clients: int, read_percent: int, keys: int) -> Sample:
    """One run of `polder bench`. It loads keys of its own and deletes them again, so the sample has no CPU time."""
    words = [str(BINARY), "bench", "--json", "--to", f"127.0.0.1:{system.port}", "--reads", str(read_percent)]
    words += ["--keys", str(keys), "--value-size", str(VALUE_BYTES), "--clients", str(clients), "--threads", "1"]
    words += ["--duration", f"{seconds}s", "--warmup", "1s", *(system.credentials.flags if system.credentials else [])]
    result = json.loads(_output(words))
    requests, latency_ms = result["total"]["requests"], result["total"]["latency_ms"]
    return Sample(requests / result["seconds"], requests, latency_ms["p50"], latency_ms["p99"], latency_ms["max"])
