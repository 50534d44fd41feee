"""Runs the rows and writes their tables into the documentation."""

import argparse
import sys
from pathlib import Path

from e2e.harness.cluster import BINARY

from . import sections
from .generators import KEYS, VALUE_BYTES
from .results import Bench
from .rows import ROWS
from .speed import table as speed
from .speed.options import Options
from .systems import version

ROOT = Path(__file__).resolve().parents[2]
# Rows that have a page of their own; `sections` and `speed` publish the others.
PAGES = {
    "docs/tls.md": ["tls"],
    "docs/encryption.md": ["encryption"],
    "docs/backups.md": ["backups"],
    "docs/metrics.md": ["telemetry"],
    "docs/fair-shares.md": ["tenants"],
    "docs/quotas.md": ["tenant-cost"],
    "docs/privacy.md": ["privacy"],
}
# What each page says of its load, where a row says nothing else.
VALUES = f"Medians of {{runs}} alternating runs; values of {VALUE_BYTES} bytes; keys drawn from {KEYS:,}."
LOADS = {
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
}
BEGIN, END = "<!-- measured: written by `cargo xtask bench` -->", "<!-- end of what is measured -->"
QUICK_SCALE = 0.1


def table(results):
    """The results as markdown."""
    lines = ["| work | Polder | beside | ratio | at least | |", "|---|---|---|---|---|---|"]
    for r in results:
        mark = {True: "reached", False: "**falls short**", None: ""}[r.reached]
        lines.append(f"| {r.work} | {r.ours} | {r.beside} | {r.ratio} | {r.least} | {mark} |")
    return "\n".join(lines)


def peers():
    """The versions of the programs that a page compares with."""
    return f"{version(['redis-server', '--version'])}; {version(['etcd', '--version'])}"


def measured(page, results, runs, scale):
    """The part of a page that is written by this program."""
    facts = [
        f"Built with the profile `{BINARY.parent.name}`, measured on {sections.machine()}.",
        f"Peers: {peers()}.",
        LOADS[page].format(runs=runs),
    ]
    if scale != 1:
        facts.append(f"A quick run, with {scale:g} of the requests and keys: good for a look, not for a claim.")
    return "\n".join([BEGIN, "", *facts, "", table(results), "", END])


def main():
    """The program."""
    parser = argparse.ArgumentParser(prog="cargo xtask bench")
    parser.add_argument("rows", nargs="*", choices=[[], "all", *speed.ROWS, *ROWS], help="the speed table without any")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--print", action="store_true", dest="only_print")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--queue-elements", type=int, default=10_000_000)
    parser.add_argument("--secure", action="store_true")
    options = parser.parse_args()
    chosen = [*speed.ROWS, *ROWS] if "all" in options.rows else options.rows or speed.ROWS
    others = [name for name in chosen if name in ROWS]
    if options.secure and others:
        parser.error(f"--secure applies only to the rows of the speed table: {', '.join(speed.ROWS)}")
    writes = not (options.only_print or options.quick)
    bench = Bench(options.runs, QUICK_SCALE if options.quick else 1)
    speed_options = Options(bench.runs, bench.scale, options.seconds, options.queue_elements, options.secure)
    speed_table = speed.Table(speed_options, writes)
    speed_table.run(chosen)
    results = {}
    for name in others:
        print(f"── {name}", flush=True)
        results[name] = []
        for result in ROWS[name](bench):
            print(f"  {result.work}: {result.ours}  |  {result.beside}  |  {result.ratio}", flush=True)
            results[name].append(result)
        if writes:
            sections.publish(name, results[name], options.runs)
        print("\n" + table(results[name]))
        for page, names in PAGES.items():
            if writes and names == [name]:
                write(page, measured(page, results[name], options.runs, bench.scale))
    if speed_table.failed:
        sys.exit(f"failed rows: {', '.join(speed_table.failed)}")


def write(page, text):
    """Replaces what was measured on a page."""
    document = ROOT / page
    before, rest = document.read_text(encoding="utf-8").split(BEGIN)
    document.write_text(before + text + rest.split(END)[1], encoding="utf-8")
    print(f"\nwritten to {page}")


if __name__ == "__main__":
    main()
