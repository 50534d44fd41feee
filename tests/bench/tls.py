"""The share of their plain rate that SET and GET keep with TLS: three Polder nodes beside Valkey 9.1 with `appendfsync always`."""

import os
import subprocess
import tempfile

from e2e.harness import conda, proc
from e2e.harness.nodes import Nodes
from e2e.harness.secure import Authority, SecureNodes

from . import generators
from .results import Result, rate
from .systems import Polder, quiet

# The command, the requests of one run, and the depth of the pipeline.
WORK = [("set", 200_000, 1), ("set", 1_000_000, 16), ("get", 400_000, 1), ("get", 2_000_000, 16)]
CLIENTS = 50
SETTINGS = {"namespaces.cluster.shards": 16, "workers": max(1, os.cpu_count() // 2)}


class Cluster(Polder):
    """Three nodes; secure ones use TLS between each other too, and require a login by certificate."""

    def __init__(self, is_secure):
        self.cluster = SecureNodes(SETTINGS | {"auth.required": "true"}) if is_secure else Nodes(SETTINGS)
        self.flags = ["--tls", *self.cluster.flags()] if is_secure else []
        self.name = "Polder, TLS" if is_secure else "Polder, plain"


class Valkey:
    """One server. With TLS it demands a client certificate."""

    def __init__(self, is_secure):
        self.folder = tempfile.TemporaryDirectory(prefix="polder-bench-valkey-")
        self.port = proc.free_base_port([0])
        self.name = "Valkey, TLS" if is_secure else "Valkey, plain"
        self.words, self.flags = f"--port {self.port}", []
        if is_secure:
            authority = Authority(f"{self.folder.name}/ca")
            own, client = authority.node(), authority.client("root")
            self.words = f"--port 0 --tls-port {self.port} --tls-ca-cert-file {authority.ca}"
            self.words += f" --tls-cert-file {own[0]} --tls-key-file {own[1]}"
            self.flags = f"--tls --cacert {authority.ca} --cert {client[0]} --key {client[1]}".split()

    def __enter__(self):
        words = f"{self.words} --bind 127.0.0.1 --dir {self.folder.name} --appendonly yes --appendfsync always".split()
        program = conda.program("valkey-9.1", "valkey-server")
        self.process = subprocess.Popen([program, *words, "--save", ""], stdout=subprocess.DEVNULL)
        proc.wait_for("valkey-server", lambda: proc.listening_inodes(self.port))
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.folder.cleanup()

    def pids(self):
        return [self.process.pid]

    def settle(self):
        quiet(self.pids)


def measure(system, test, requests, pipeline):
    program = [conda.program("valkey-9.1", "valkey-benchmark"), *system.flags]
    sample = generators.redis_benchmark(system, test, CLIENTS, requests, pipeline, program=program)
    system.settle()
    print(f"    {system.name}: {rate(sample)}", flush=True)
    return sample


def share(plain, secure):
    figures = f"{secure.rate:,.0f}/s of {plain.rate:,.0f}/s · {secure.cpu:.1f} µs CPU against {plain.cpu:.1f}"
    return secure.rate / plain.rate, f"{secure.rate / plain.rate:.0%}: {figures}"


def rows(bench):
    """The four systems take turns in every run."""
    with Cluster(False) as plain, Cluster(True) as secure, Valkey(False) as other, Valkey(True) as other_secure:
        systems = (plain, secure, other, other_secure)
        for system in systems:
            # Not counted: it creates the keys.
            measure(system, "set", bench.size(300_000), 16)
        for test, requests, pipeline in WORK:
            runs = [[measure(s, test, bench.size(requests), pipeline) for s in systems] for _ in range(bench.runs)]
            medians = [generators.median(samples) for samples in zip(*runs, strict=True)]
            (ours, shown), (theirs, beside) = share(*medians[:2]), share(*medians[2:])
            work = f"{test.upper()}, pipeline {pipeline}: share kept with TLS"
            yield Result(work, shown, beside, f"{ours / theirs:.2f} ×", "1 ×", ours >= theirs)
