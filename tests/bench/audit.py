"""What the audit log costs: SET with admin commands audited and with every write audited, each beside the log turned off."""

import json
from collections.abc import Iterator

from . import generators
from .endpoint import Endpoint
from .generators import redis_benchmark
from .meter import Sample
from .results import Bench, Result, rates
from .systems import Polder


class Auditing(Endpoint):
    """One cluster under one audit policy, which is set before each run."""

    def __init__(self, system: Polder, name: str, *command: str) -> None:
        super().__init__(name, system.port, system.pids)
        self.system, self.command = system, command

    def audit(self, *words: str) -> dict:
        """Runs `polder audit`."""
        return json.loads(self.system.admin("audit", *words, "--json"))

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
