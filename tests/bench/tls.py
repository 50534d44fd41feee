"""The share of their plain rate that SET and GET keep with TLS: three Polder nodes beside Valkey 9.1 with `appendfsync always`."""

import os
from collections.abc import Iterator, Sequence

from e2e.harness.nodes import Nodes
from e2e.harness.secure import SecureNodes

from .endpoint import Credentials, System
from .generators import redis_benchmark
from .meter import Sample, alternate
from .results import Bench, Result
from .systems import Polder
from .valkey import Valkey, valkey_program

# The command, the requests of one run, and the depth of the pipeline.
WORK = [("set", 200_000, 1), ("set", 1_000_000, 16), ("get", 400_000, 1), ("get", 2_000_000, 16)]
CLIENTS = 50
SETTINGS = {"namespaces.cluster.shards": 16, "workers": max(1, os.cpu_count() // 2)}


class Cluster(Polder):
    """Three nodes; secure ones use TLS between each other too, and require a login by certificate."""

    def __init__(self, is_secure):
        self.cluster = SecureNodes(SETTINGS | {"auth.required": "true"}) if is_secure else Nodes(SETTINGS)
        if isinstance(self.cluster, SecureNodes):
            self.credentials = Credentials(self.cluster.trusted, *self.cluster.authority.client("root"))
        self.name = "Polder, TLS" if is_secure else "Polder, plain"


def measurements(bench: Bench, systems: Sequence[System]) -> Iterator[tuple[str, int, list[Sample]]]:
    """For each row of `WORK`: its command, its pipeline depth, and the median of each system."""

    def run(runs: int, test: str, requests: int, pipeline: int) -> list[Sample]:
        count, program = bench.size(requests), [valkey_program("benchmark")]
        return alternate(runs, systems, lambda at: redis_benchmark(at, test, CLIENTS, count, pipeline, program=program))

    # Not counted: it creates the keys.
    run(1, "set", 300_000, 16)
    for test, requests, pipeline in WORK:
        yield test, pipeline, run(bench.runs, test, requests, pipeline)


def share(plain, secure):
    figures = f"{secure.rate:,.0f}/s of {plain.rate:,.0f}/s · {secure.cpu:.1f} µs CPU against {plain.cpu:.1f}"
    return secure.rate / plain.rate, f"{secure.rate / plain.rate:.0%}: {figures}"


def rows(bench):
    """The four systems take turns in every run."""
    with Cluster(False) as plain, Cluster(True) as secure, Valkey(False) as other, Valkey(True) as other_secure:
        for test, pipeline, medians in measurements(bench, (plain, secure, other, other_secure)):
            (ours, shown), (theirs, beside) = share(*medians[:2]), share(*medians[2:])
            work = f"{test.upper()}, pipeline {pipeline}: share kept with TLS"
            yield Result(work, shown, beside, f"{ours / theirs:.2f} ×", "1 ×", ours >= theirs)
