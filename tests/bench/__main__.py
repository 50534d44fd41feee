"""Runs the rows and writes their tables into the documentation."""

import argparse
import sys

from . import sections
from .results import Bench
from .rows import ROWS
from .speed import table as speed
from .speed.options import Options

QUICK_SCALE = 0.1


def table(results):
    """The results as markdown."""
    lines = ["| work | Polder | beside | ratio | at least | |", "|---|---|---|---|---|---|"]
    for r in results:
        mark = {True: "reached", False: "**falls short**", None: ""}[r.reached]
        lines.append(f"| {r.work} | {r.ours} | {r.beside} | {r.ratio} | {r.least} | {mark} |")
    return "\n".join(lines)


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
    if speed_table.failed:
        sys.exit(f"failed rows: {', '.join(speed_table.failed)}")


if __name__ == "__main__":
    main()
