"""What the audit log costs: SET with admin commands audited and with every write audited, each beside the log turned off."""

import json
from collections.abc import Iterator

from . import generators
from .generators import Sample, redis_benchmark
from .results import Bench, Result, rates
from .systems import Polder


class Auditing:
    """One cluster under one audit policy, which is set before each run."""

    def __init__(self, system: Polder, name: str, *command: str) -> None:
        self.system, self.name, self.command = system, name, command
        self.pids, self.settle = system.pids, system.settle

    def audit(self, *words: str) -> dict:
        """Runs `polder audit`."""
        code, said = self.system.cluster.admin(0, "audit", *words, "--json")
        if code != 0:
            raise RuntimeError(said)
        return json.loads(said)

    def measure(self, requests: int, pipeline: int) -> Sample:
        """Runs SETs, and checks that a rule has recorded every one."""
        for rule in self.audit("rule", "list")["rules"]:
            self.audit("rule", "remove", str(rule["id"]))
        self.audit(*self.command)
        before = self.audit("status")
        sample = redis_benchmark(self.system, "set", 50, requests, pipeline)
        self.settle()
        recorded = self.audit("status")["head_seq"] - before["head_seq"]
        if before["policy"]["rules"] and recorded < requests:
            raise RuntimeError(f"only {recorded} of {requests} writes were recorded")
        return sample


def rows(bench: Bench) -> Iterator[Result]:
    """Both policies, with and without pipelining."""
    with Polder() as system:
        generators.fill(system.port, "redis-fill", generators.KEYS)
        off = Auditing(system, "audit log off", "disable")
        policies = [
            (Auditing(system, "admin commands audited", "enable"), 0.95),
            (Auditing(system, "every write audited", "rule", "add", "--writes"), 0.75),
        ]
        for pipeline, requests in ((1, bench.size(200_000)), (16, bench.size(1_000_000))):
            for policy, least in policies:
                pair = bench.alternate(policy, off, lambda side, n=requests, p=pipeline: side.measure(n, p))
                yield rates(f"SET, pipeline {pipeline}, {policy.name}, beside the audit log off", pair, least)
