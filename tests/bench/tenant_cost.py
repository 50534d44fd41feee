"""What metering and quotas cost a request, in instructions.

Accounting has no switch. The baseline is therefore the same run minus the calls of the accounting functions, which the
server keeps from being inlined. A quota's cost is the growth of those calls. That of a storage quota is spread over the
shard's code, so its row compares the totals of two runs.
"""

import re
import statistics
from collections import Counter
from collections.abc import Iterator

from e2e.harness.resp import Connection
from e2e.harness.tenants import polder

from .generators import VALUE_BYTES
from .results import Bench, Result
from .telemetry import COST_MAX, KEYS, START_SECONDS, WORK, CountedNode, compared, taking_turns

# None of these calls another. The tick is periodic, and weighs too much because callgrind slows the requests down.
ENTRY_POINTS = re.compile(
    r"(?:gateway::.*::(admit_tenant_at_once|admit_tenant)"
    r"|port_redis::task::(begin_wake)"
    r"|redis_connection::tenant::(count_wake|count_request|count_reply)(?:::<.*>)?"
    r"|host::worker::tenant::BatchTimer>?::(begin_batch|end_batch)"
    r"|host::process::tenants::Ticker>?::(tick))(?:'\d+)?$"
)
EXPECTED = {
    "GET": {"admit_tenant_at_once", "begin_wake", "count_wake"},
    "SET": {"admit_tenant_at_once", "begin_wake", "count_wake", "count_request", "count_reply", "end_batch", "tick"},
}
DISTANT_LIMITS = ("--rate", "10000000", "--bandwidth", "10GB", "--connections", "1000", "--script-time", "500ms")


def accounting(profile: str) -> Counter:
    """The instructions of each entry point and all that it calls, from a callgrind profile."""
    names = dict(re.findall(r"^c?fn=\((\d+)\) (.+)$", profile, re.MULTILINE))
    costs = Counter()
    for callee, cost in re.findall(r"^cfn=\((\d+)\).*\ncalls=.*\n\S+ (\d+)$", profile, re.MULTILINE):
        if found := ENTRY_POINTS.search(names[callee]):
            costs[found[found.lastindex]] += int(cost)
    return costs


def measure(bench: Bench, node: CountedNode, command: str, depth: int, requests: int) -> tuple[float, float]:
    """The median instructions per request, with and without accounting."""
    requests, totals, parts = int(requests * bench.scale / 2) // depth * depth, [], []
    for _ in range(bench.runs):
        totals.append(node.measure(command, depth, requests))
        costs = accounting((node.data / f"counts.{node.dumps}").read_text())
        if missing := EXPECTED[command] - costs.keys():
            raise RuntimeError(f"the profile lacks {sorted(missing)}: the binary is stripped, or they were renamed")
        parts.append(costs.total() / requests)
    details = ", ".join(f"{name} {cost / requests:.0f}" for name, cost in costs.most_common())
    print(f"    {command}, pipeline {depth}: {details}", flush=True)
    return statistics.median(totals), statistics.median(totals) - statistics.median(parts)


def rows(bench: Bench) -> Iterator[Result]:
    """Without a quota, under quotas that are not reached, and under a storage quota as well."""
    with taking_turns(), CountedNode({}) as node:
        node.start(ready=False)
        node.wait_ready(START_SECONDS)
        with Connection(node.nodes[0].redis) as connection:
            for first in range(0, KEYS, 64):
                connection.pipeline([("SET", f"key:{key:012}", "v" * VALUE_BYTES) for key in range(first, first + 64)])
        ours, bare = zip(*[measure(bench, node, *work) for work in WORK], strict=True)
        yield from compared("metered beside no accounting", ours, bare)
        polder(node, "namespace", "set", "default", *DISTANT_LIMITS)
        ours, bare = zip(*[measure(bench, node, *work) for work in WORK], strict=True)
        yield from compared("metered and under quotas beside no accounting", ours, bare)
        polder(node, "namespace", "set", "default", "--storage", "1GB")
        # The totals of single SETs vary by more than the bound.
        (command, depth, requests), baseline = WORK[1], bare[1]
        total, _ = measure(bench, node, command, depth, requests)
        figures = f"{total:,.0f} instructions", f"{baseline:,.0f}", f"{total / baseline:.3f} ×", f"≤ {COST_MAX} ×"
        yield Result(f"{command}, pipeline {depth}, also under a storage quota", *figures, total <= COST_MAX * baseline)
