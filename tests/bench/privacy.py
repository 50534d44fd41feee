"""What a privacy rule costs a write, and how the times of an export and an erasure depend on the store's size."""

import itertools
import statistics
import time
from collections.abc import Iterator

from e2e.admin_api import call
from e2e.harness import proc
from e2e.harness.nodes import Nodes
from e2e.harness.resp import Connection
from e2e.harness.tenants import polder

from .generators import VALUE_BYTES
from .results import Bench, Result
from .telemetry import START_SECONDS, CountedNode, taking_turns

RULE = "user:{subject}:*"
VALUE = "v" * VALUE_BYTES
WRITES, DEPTH = 8_000, 16
# The row, its keys' prefix, whether they are new, and the highest ratio.
WORK = [
    ("SET of a new key under a rule", "user", True, 1.3),
    ("SET of an existing key under a rule", "user", False, 1.3),
    ("SET of a new key outside the rule", "item", True, 1.03),
]
SUBJECTS = (100_000, 1_000_000)
ERASED, EXPORTED, GROWTH_MAX = 1_000, 200, 2


def write(system: Nodes, prefix: str, subjects: range, depth: int) -> None:
    """One key for each subject."""
    with Connection(system.nodes[0].redis) as connection:
        for at in range(0, len(subjects), depth):
            replies = connection.pipeline([("SET", f"{prefix}:{n}:profile", VALUE) for n in subjects[at : at + depth]])
            if set(map(str, replies)) != {"OK"}:
                raise RuntimeError(f"SET answers {set(map(str, replies))}")


def add_rule(system: Nodes) -> None:
    """Returns when the existing keys are indexed."""

    def is_indexed() -> bool:
        return all(each["indexed"] for each in call(system.nodes[0], "GET", "/privacy/report")[1]["namespaces"])

    polder(system, "privacy", "rule", "add", "default", RULE)
    proc.wait_for("the index", is_indexed, START_SECONDS)


def write_costs(bench: Bench, has_rule: bool) -> list[float]:
    """The median instructions of a write, for each row of `WORK`."""
    with taking_turns(), CountedNode({}) as node:
        node.start(ready=False)
        node.wait_ready(START_SECONDS)
        if has_rule:
            add_rule(node)
        starts = itertools.count(0, WRITES)

        def cost(prefix: str, is_new: bool) -> float:
            first = next(starts) if is_new else 0
            node.spent()
            write(node, prefix, range(first, first + WRITES), DEPTH)
            return node.spent() / WRITES

        return [statistics.median(cost(prefix, is_new) for _ in range(bench.runs)) for _, prefix, is_new, _ in WORK]


def times(subjects: int) -> list[float]:
    """The seconds of indexing, one export, and the deletion and whole erasure of many subjects."""
    with Nodes({}).start() as system:
        node, exports = system.nodes[0], []
        write(system, "user", range(subjects), 1_000)
        began = time.monotonic()
        add_rule(system)
        indexing = time.monotonic() - began
        for subject in range(0, subjects, subjects // EXPORTED):
            began = time.monotonic()
            page = call(node, "POST", "/privacy/export", {"subject": str(subject)})[1]
            exports.append(time.monotonic() - began)
            if len(page["items"]) != 1:
                raise RuntimeError(f"the export of {subject} is {page}")

        def last() -> dict:
            return call(node, "POST", "/privacy/erasures/query", {"after": ERASED - 1})[1]["erasures"][0]

        began = time.monotonic()
        call(node, "POST", "/privacy/erasures", {"subjects": [str(n * (subjects // ERASED)) for n in range(ERASED)]})
        proc.wait_for("the deletions", lambda: last()["deleted"] == 1, START_SECONDS)
        deleting = time.monotonic() - began
        proc.wait_for("the certificates", lambda: last()["certificate"], START_SECONDS)
        return [indexing, statistics.median(exports), deleting, time.monotonic() - began]


def rows(bench: Bench) -> Iterator[Result]:
    """Writes with a rule beside none, and a large store beside a small one."""
    for (work, *_, most), ours, beside in zip(WORK, write_costs(bench, True), write_costs(bench, False), strict=True):
        figures = f"{ours:,.0f} instructions", f"{beside:,.0f} without a rule", f"{ours / beside:.2f} ×", f"≤ {most} ×"
        yield Result(work, *figures, ours / beside <= most)
    few, many = (int(count * bench.scale) for count in SUBJECTS)
    works = [
        ("Indexing existing keys", None),
        ("Exporting one subject", GROWTH_MAX),
        (f"Deleting {ERASED:,} subjects", GROWTH_MAX),
        ("The same until their certificates", None),
    ]
    for (work, most), large, small in zip(works, times(many), times(few), strict=True):
        figures = f"{large:.3g} s among {many:,}", f"{small:.3g} s among {few:,}", f"{large / small:.2f} ×"
        yield Result(work, *figures, f"≤ {most} ×" if most else "", most and large / small <= most)
