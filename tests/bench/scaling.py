"""The servers' CPU time for answers whose size stays the same while the data grows tenfold, beside etcd and Consul."""

import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

from e2e.harness import consul

from . import cpu
from .discovery import CATALOG_REGISTRATION, Consul, Registry, put, register
from .results import Bench, Result

# The environment that has grpcio.
ETCD_PYTHON = Path(__file__).parents[2] / ".cache/venv-etcd/bin/python"
RATIO_MOST = 2
INSTANCES = (1_000, 10_000)
AGENT_LISTS = 2_000


def cpu_seconds(pids: list[int], work: Callable[[], object]) -> float:
    """What the processes use for `work`, once they are idle."""
    cpu.quiet(lambda: pids)
    with cpu.cpu_seconds(pids) as used:
        work()
    return sum(used)


def result(work: str, ours: float, theirs: float) -> Result:
    """A row from both sides' CPU seconds."""
    ratio = ours / theirs
    return Result(work, f"{ours:.2f} s", f"{theirs:.2f} s", f"{ratio:.2f} ×", f"≤ {RATIO_MOST} ×", ratio <= RATIO_MOST)


def agent_lists(system: Registry | Consul, instances: int) -> float:
    """A caller with one instance lists it, among those of other nodes."""
    port = system.port
    register([port], instances, put("/v1/catalog/register", CATALOG_REGISTRATION))
    client = consul.Client(port)
    client.register("own", Check={"TTL": "1h", "Status": "passing"})

    def work() -> None:
        for path in ("agent/services", "agent/checks") * (AGENT_LISTS // 2):
            if not 1 <= len(client.get(path)) <= 2:
                raise RuntimeError(f"{path} does not list just the caller's own")

    return cpu_seconds(system.pids(), work)


def rows(_bench: Bench) -> Iterator[Result]:
    """Watches and lists of etcd's API, then Consul's agent lists."""
    with subprocess.Popen([ETCD_PYTHON, "-u", "-m", "bench.scaling_etcd"], stdout=subprocess.PIPE) as measuring:
        yield from (result(*json.loads(line)) for line in measuring.stdout)
    if measuring.returncode != 0:
        raise RuntimeError("the measurement of etcd's API failed")
    with Registry() as ours, Consul() as theirs:
        for count in INSTANCES:
            work = f"{AGENT_LISTS:,} agent lists among {count:,} instances"
            yield result(work, agent_lists(ours, count), agent_lists(theirs, count))
