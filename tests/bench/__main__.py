"""Runs the rows and writes their tables into the documentation."""

import argparse
import sys

from .results import Bench
from .rows import ROWS
from .runner import Runner
from .speed import table as speed

QUICK_SCALE = 0.1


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
    if options.secure and any(name in ROWS for name in chosen):
        parser.error(f"--secure applies only to the rows of the speed table: {', '.join(speed.ROWS)}")
    scale = QUICK_SCALE if options.quick else 1
    bench = Bench(options.runs, scale, options.seconds, options.queue_elements, options.secure)
    if failed := Runner(bench, writes_page=not (options.only_print or options.quick)).run(chosen):
        sys.exit(f"failed rows: {', '.join(failed)}")


if __name__ == "__main__":
    main()
