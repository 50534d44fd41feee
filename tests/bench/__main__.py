"""Runs the rows and writes their tables into the documentation."""

import argparse
import os
import platform
from pathlib import Path

from e2e.harness import consul
from e2e.harness.cluster import BINARY

from . import coordination, discovery, structures
from .generators import KEYS, VALUE_BYTES, redis_benchmark_words
from .results import Bench
from .rows import ROWS
from .systems import version

ROOT = Path(__file__).resolve().parents[2]
# Rows that have a page of their own; the others are on the first.
PAGES = {
    "docs/benchmarks.md": [],
    "docs/structure-benchmarks.md": ["structures", "depth", "bitmap", "delete"],
    "docs/placement-benchmarks.md": ["move", "hot", "plan"],
    "docs/etcd-benchmarks.md": ["coordination"],
    "docs/discovery-benchmarks.md": ["registry-writes", "registry-reads", "registry-blocking", "registry-checks", "sessions"],
    "docs/tls.md": ["tls"],
    "docs/encryption.md": ["encryption"],
    "docs/backups.md": ["backups"],
    "docs/metrics.md": ["telemetry"],
    "docs/fair-shares.md": ["tenants"],
    "docs/quotas.md": ["tenant-cost"],
    "docs/privacy.md": ["privacy"],
}
PAGES["docs/benchmarks.md"] = [name for name in ROWS if name not in sum(PAGES.values(), [])]
# What each page says of its load, where a row says nothing else.
VALUES = f"Medians of {{runs}} alternating runs; values of {VALUE_BYTES} bytes; keys drawn from {KEYS:,}."
LOADS = {
    "docs/benchmarks.md": f"{VALUES}\n`redis-benchmark -p PORT {' '.join(redis_benchmark_words('set', 50, 200_000))}` and the like.",
    "docs/structure-benchmarks.md": (
        f"Rates are medians of {{runs}} alternating runs of redis-benchmark, without pipelining, of {structures.REQUESTS:,} requests "
        f"({structures.WHOLE_REQUESTS:,} of HGETALL) with elements of at most 19 bytes. A key is removed once on each side."
    ),
    "docs/tls.md": f"{VALUES}\nvalkey-benchmark with 50 connections; beside Polder is Valkey 9.1 with `appendfsync always`.",
    "docs/encryption.md": f"{VALUES}\nvalkey-benchmark with 50 connections; beside three encrypted nodes are three plain ones.",
    "docs/backups.md": (
        "Three nodes and a folder on the same disk; one shard of 1 KiB values that do not compress. Backup and restore are measured once. "
        "The clients' rates are medians of {runs} runs of redis-benchmark with 50 connections, while full backups follow each other."
    ),
    "docs/metrics.md": f"Medians of {{runs}} runs of one node, with one connection and values of {VALUE_BYTES} bytes. Instructions are counted by callgrind.",
    "docs/quotas.md": f"Medians of {{runs}} runs of one node, with one connection and values of {VALUE_BYTES} bytes. Instructions are counted by callgrind.",
    "docs/privacy.md": (
        "Instructions are counted by callgrind on one node, with pipelines of 16 and values of 128 bytes (medians of {runs}). "
        "Times are measured once, on three nodes with 18 data shards and one key for each subject."
    ),
    "docs/fair-shares.md": "Three nodes and their clients share the cores and the disk. Each row is measured once.",
    "docs/discovery-benchmarks.md": f"Medians of {{runs}} alternating runs of {discovery.SECONDS} s, and longer with blocking queries.",
    "docs/placement-benchmarks.md": "A move is the median of {runs}; the other rows are measured once.",
    "docs/etcd-benchmarks.md": f"{VALUES}\nThe project's own closed loop (tests/load), for {coordination.SECONDS} s a run, and longer with watchers.",
}
BEGIN, END = "<!-- measured: written by `cargo xtask bench` -->", "<!-- end of what is measured -->"
QUICK_SCALE = 0.1


def machine():
    """What it ran on."""
    model = next((line.split(":")[1].strip() for line in open("/proc/cpuinfo") if line.startswith("model name")), "?")
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / (1 << 30)
    kernel = platform.release().split("-")[0]
    return f"{os.cpu_count()} cores ({model}), {memory:.0f} GiB, Linux {kernel}"


def table(results):
    """The results as markdown."""
    lines = ["| work | Polder | beside | ratio | at least | |", "|---|---|---|---|---|---|"]
    for r in results:
        mark = {True: "reached", False: "**falls short**", None: ""}[r.reached]
        lines.append(f"| {r.work} | {r.ours} | {r.beside} | {r.ratio} | {r.least} | {mark} |")
    return "\n".join(lines)


def peers(page):
    """The versions of the programs that a page compares with."""
    if page == "docs/discovery-benchmarks.md":
        return version([consul.program(), "version"])
    return f"{version(['redis-server', '--version'])}; {version(['etcd', '--version'])}"


def measured(page, results, runs, scale):
    """The part of a page that is written by this program."""
    facts = [
        f"Built with the profile `{BINARY.parent.name}`, measured on {machine()}.",
        f"Peers: {peers(page)}.",
        LOADS[page].format(runs=runs),
    ]
    if scale != 1:
        facts.append(f"A quick run, with {scale:g} of the requests and keys: good for a look, not for a claim.")
    return "\n".join([BEGIN, "", *facts, "", table(results), "", END])


def main():
    """The program."""
    parser = argparse.ArgumentParser(prog="cargo xtask bench")
    parser.add_argument("rows", nargs="*", choices=[[], *ROWS], help="all without any")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--print", action="store_true", dest="only_print")
    parser.add_argument("--quick", action="store_true")
    options = parser.parse_args()
    bench = Bench(options.runs, QUICK_SCALE if options.quick else 1)
    results = {}
    for name in options.rows or ROWS:
        print(f"── {name}", flush=True)
        results[name] = []
        for result in ROWS[name](bench):
            print(f"  {result.work}: {result.ours}  |  {result.beside}  |  {result.ratio}", flush=True)
            results[name].append(result)
    for page, names in PAGES.items():
        found = [result for name in names for result in results.get(name, [])]
        if found:
            print("\n" + table(found))
        if results.keys() >= set(names) and not (options.only_print or options.quick):
            write(page, measured(page, found, options.runs, bench.scale))


def write(page, text):
    """Replaces what was measured on a page."""
    document = ROOT / page
    before, rest = document.read_text(encoding="utf-8").split(BEGIN)
    document.write_text(before + text + rest.split(END)[1], encoding="utf-8")
    print(f"\nwritten to {page}")


if __name__ == "__main__":
    main()
