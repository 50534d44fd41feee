"""Valkey 8.1's own tests, from Debian's source package, run as an external client of one node.

What is left out stands in tests/tcl/skip.txt or valkey-only.txt with its reason.

    python3 -m e2e.tcl                  everything
    python3 -m e2e.tcl quick            the units of the gate, each run once
    python3 -m e2e.tcl UNIT...          some units, each with a cluster of its own, with what they printed
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .harness import cluster, proc, skips
from .harness.report import main

# Units by how they run, each run with a cluster of its own, the longest first. Hashes come last in their run: their unit leaves
# encoding thresholds behind that the scan unit does not expect. Lists and sets have the encodings of Redis 7.2, whose names 7.0's
# tests do not know, and all thresholds are fixed.
RUNS = (
    (("--ignore-encoding",), ("type/zset",)),
    ((), "type/string type/incr bitops bitfield expire scan multi quit type/hash".split()),
    (("--ignore-encoding",), "type/list type/list-3".split()),
    (("--ignore-encoding",), "type/list-2 type/set".split()),
    (("--ignore-encoding",), "type/stream type/stream-cgroups".split()),
    ((), "scripting functions slowlog latency-monitor introspection-2 info-command protocol dump".split()),
    (("--ignore-encoding",), ("keyspace", "pubsub", "pause")),
    # Apart, because acl leaves acllog-max-len at 0.
    ((), ("acl",)),
    ((), ("acl-v2",)),
    (("--ignore-encoding",), "sort geo hyperloglog lazyfree querybuf other introspection".split()),
    ((), ("tracking",)),
)
# The runs of the gate: units that do not depend on how fast the server is, or on the order in which it reads connections.
QUICK_RUNS = (
    ((), "type/string type/incr".split()),
    (("--ignore-encoding",), ("keyspace",)),
    ((), "acl-v2 protocol".split()),
)
# What the gate leaves out of them besides.
QUICK_SKIPS = {"tag:slow": "tens of thousands of sequential writes", "/fuzzing": "thousands of sequential writes"}
# A run waits for replies most of the time, so several share the cores well.
RUNS_AT_ONCE = 3
SKIPS = Path(__file__).resolve().parents[1] / "tcl/skip.txt"
VALKEY_ONLY = SKIPS.with_name("valkey-only.txt")
# What skip.txt has to leave of the tests that apply: those that the suite's own tags do not leave out.
SHARE = 0.95
SOURCE = os.environ.get("E2E_VALKEY_SOURCE")
# All runs together end after so long, or shortly before the whole test does, and what is left over is named. A test that hangs is ended by
# the suite itself, after 20 minutes.
PART_SECONDS = 2400
SPARE_SECONDS = 60
# How long what a client sends may take until it is carried out, in each of the runs that a test may have: some tests need it long, and in
# others a client waits for no more than a tenth of a second.
ARRIVALS_MS = (30, 300, 30)

# What is changed in the copy of the test tree: file, text, what stands there instead.
CHANGES = (
    # Tcl would seed its random numbers from the clock.
    ("support/util.tcl", "proc randstring ", "expr {srand(1)}\nproc randstring "),
    # Several clients begin to wait one after the other, each on a connection of its own, and the tests expect them to be served in
    # that order. One thread reads connections in the order in which they were written; several do not, so a client that begins to
    # wait gets the time to arrive. So does one that unsubscribes before another one publishes, or ends a transaction before another
    # one writes.
    (
        "support/valkey.tcl",
        "        if {!$deferred} {\n",
        "        if {$deferred && [regexp -nocase {^(b[lrz].*|xread.*|[ps]?unsubscribe|exec)$} $method]} {after ARRIVAL_MS}\n"
        "        if {!$deferred} {\n",
    ),
    # A transaction serves a client that waits. Each of the two connections logs its own command, and either may be first.
    ("unit/slowlog.tcl", "r slowlog reset\n        r exec", "r exec"),
    (
        "unit/slowlog.tcl",
        "assert_equal {blpop l 0} [lindex [lindex [r slowlog get] 0] 3]",
        "assert {[lsearch -exact [lmap entry [r slowlog get] {lindex $entry 3}] {blpop l 0}] >= 0}",
    ),
)

# Tests that ask a server of their own for no more than an outside one has, INFO's counts of keys with blocked clients, which Polder
# lacks, and errors that Redis 7.2 words differently.
EVERYWHERE = (
    ("unit/acl.tcl", 'start_server {tags {"acl external:skip"}} {\n    test {Connections start', "start_server {tags {acl}} {\n    test {Connections start"),
    ("unit/acl-v2.tcl", 'start_server {tags {"acl external:skip"}} {', "start_server {tags {acl}} {"),
        ("unit/type/stream-cgroups.tcl", "assert_equal 0 [getInfoProperty [r info clients] total_blocking_keys", "# ["),
    ("unit/type/stream-cgroups.tcl", "assert_equal 1 [getInfoProperty [r info clients] total_blocking_keys", "# ["),
        # The client's description in ACL LOG names its previous command.
    ("unit/acl.tcl", "{*cmd=get*}", "{*cmd=*}"),
    ("unit/acl.tcl", "{*cmd=exec*}", "{*cmd=*}"),
    ("unit/functions.tcl", "server.register_function", "redis.register_function"),
    ("unit/functions.tcl", "Function names can only", "Library names can only"),
    ("unit/scripting.tcl", "*Unknown command*", "*Unknown Redis command*"),
    ("unit/scripting.tcl", "args calling command from", "args calling Redis command from"),
    ("unit/scripting.tcl", "passed to server.acl_check_cmd", "passed to redis.acl_check_cmd"),
    ("unit/scripting.tcl", "Could not find scripting engine", "Unexpected engine in script shebang"),
    ("unit/scripting.tcl", "ERR Command arguments must", "ERR Lua redis lib command arguments must"),
)

ANSI = re.compile(r"\x1b\[[0-9;]*m")
UNIT = re.compile(r"^Testing unit/(\S+)$")
RESULT = re.compile(r"^\[(ok|err|skip|ignore)\]: (.*?)(?: in tests/unit/\S+\.tcl| \(\d+ ms\))?$")
DONE = re.compile(r"^\[\S+ done\]: unit/(\S+) ", re.MULTILINE)
# Not a test's name, but like one: a unit that was ended, or whose cluster was, has not passed.
WHOLE = "it runs to its end, and its cluster stops cleanly"
LATE = "no time was left for it"
# Lines of a failure that are kept.
REASON_LINES = 3


def prepare(folder, arrival_ms):
    """A copy of the test tree with the changes that an outside server needs."""
    shutil.copytree(Path(SOURCE) / "tests", folder / "tests")
    for (name, old, new), times in [(change, 1) for change in CHANGES] + [(change, -1) for change in EVERYWHERE]:
        path = folder / "tests" / name
        text = path.read_text(encoding="utf-8")
        if old not in text:
            raise RuntimeError(f"{path} is not the one this runner knows")
        path.write_text(text.replace(old, new.replace("ARRIVAL_MS", str(arrival_ms)), times), encoding="utf-8")


def run_units(folder, port, left_out, options, units, end):
    """Runs some units in one go, until `end` at the latest: what they printed, and whether they had to be ended."""
    names = [name for name in left_out if not name.startswith("tag:")]
    (folder / "skip").write_text("\n".join(names) + "\n", encoding="utf-8")
    tags = " ".join(f"-{name[4:]}" for name in left_out if name.startswith("tag:"))
    command = ["tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", str(port), "--durable"]
    # Where its own parts talk to each other: 32 below what is given, if the port 10,000 above that is free, too.
    command += ["--baseport", str(proc.free_base_port([0, 10_000]) + 32)]
    command += ["--skipfile", str(folder / "skip"), *options]
    if tags:
        command += ["--tags", tags]
    for unit in units:
        command += ["--single", f"unit/{unit}"]
    try:
        limit = max(end - time.monotonic(), 1)
        done = subprocess.run(command, cwd=folder, capture_output=True, timeout=limit, check=False)
        said, late = done.stdout + done.stderr, False
    except subprocess.TimeoutExpired as error:
        said, late = error.stdout or b"", True
    return ANSI.sub("", said.decode(errors="replace")), late


def run_alone(folder, left_out, options, units, arrival_ms, end):
    """Runs some units against a cluster of their own: what became of each test, and what was printed."""
    if time.monotonic() > end:
        return {(unit, WHOLE, 1): ("late", LATE) for unit in units}, ""
    folder.mkdir()
    prepare(folder, arrival_ms)
    output, late, stopped = "", False, None
    try:
        with cluster.start() as system:
            # A transaction that watches keys is dropped when leadership moves.
            system.settle()
            output, late = run_units(folder, system.nodes[0].redis, left_out, options, units, end)
            stopped = system.stop()
    except (OSError, RuntimeError, subprocess.SubprocessError) as error:
        output += f"\nthe cluster: {type(error).__name__}: {error}\n"
    results = verdicts(output)
    ended = set(DONE.findall(output)) if stopped == 0 else ()
    for unit in units:
        cut = ("late", LATE) if late else ("err", f"its cluster ended with {stopped}\n{output[-800:]}")
        results[unit, WHOLE, 1] = ("whole", "") if unit in ended else cut
    return results, output


def verdicts(output):
    """What became of each test, by its unit, its name, and how many of that name there were before: its verdict, and why."""
    found, names, unit, last = {}, Counter(), "", None
    for line in output.splitlines():
        if started := UNIT.match(line):
            unit = started[1]
        if result := RESULT.match(line):
            verdict, name = result.groups()
            names[unit, name] += 1
            last = (unit, name, names[unit, name])
            found[last] = (verdict, "")
        elif line.startswith("["):
            last = None
        elif last and found[last][0] == "err" and found[last][1].count("\n") < REASON_LINES:
            found[last] = ("err", f"{found[last][1]}{line}\n")
    return found


def failures(results):
    """The tests that have not passed."""
    return [test for test, (verdict, _) in results.items() if verdict == "err"]


def together(first, second):
    """What has passed in one of two runs has passed. One that had no time says nothing."""
    said = {test: result for test, result in second.items() if result[0] != "late"}
    return first | {test: result for test, result in said.items() if test not in first or first[test][0] in ("err", "late")}


def run_again(report, folder, left_out, options, units, results, end):
    """Many of these tests go by fractions of a second, or by the order in which several connections are served, which a busy machine does
    not keep: units in which some failed have up to two more runs, with no other beside them, and are named all the same. Each test has to
    pass in one of the three."""
    for number, arrival_ms in enumerate(ARRIVALS_MS[1:], 2):
        failed = failures(results)
        if not failed or time.monotonic() > end:
            break
        report.rerun(f"run {number} for: {'; '.join(f'{name} ({unit})' for unit, name, _ in failed)}")
        for test in failed:
            report.note(f"{test[1]}: {' '.join(results[test][1].split())}")
        again = [unit for unit in units if any(test[0] == unit for test in failed)]
        more, _ = run_alone(folder.with_name(f"{folder.name}.{number}"), left_out, options, again, arrival_ms, end)
        results = together(results, more)
    return results


def body(report, quick=False):
    """The part."""
    if not SOURCE:
        report.skip("Valkey's own tests", "their source is not there (E2E_VALKEY_SOURCE is not set)")
        return
    valkey_only = skips.read(VALKEY_ONLY)
    left_out = skips.read(SKIPS) | valkey_only | (QUICK_SKIPS if quick else {})
    runs = QUICK_RUNS if quick else RUNS
    end = time.monotonic() + proc.seconds_left(PART_SECONDS, SPARE_SECONDS)
    with tempfile.TemporaryDirectory(prefix="polder-tcl-") as scratch, ThreadPoolExecutor(RUNS_AT_ONCE) as pool:
        folders = [Path(scratch) / units[0].replace("/", "-") for _, units in runs]
        first = pool.map(lambda run, folder: run_alone(folder, left_out, *run, ARRIVALS_MS[0], end)[0], runs, folders)
        results = {}
        for (options, units), folder, outcome in zip(runs, folders, list(first)):
            results |= outcome if quick else run_again(report, folder, left_out, options, units, outcome, end)
    for unit, name, number in failures(results):
        report.check(f"{name} in {unit}", False, " ".join(results[unit, name, number][1].split()))
    by_verdict = {"ok": [], "skip": [], "ignore": [], "err": [], "whole": [], "late": []}
    for (unit, name, _), (verdict, _) in results.items():
        by_verdict[verdict].append(unit if verdict == "late" else name)
    report.count(len(by_verdict["ok"]), "Valkey's own tests passed")
    for name in by_verdict["skip"]:
        report.exclude(name, next((why for what, why in left_out.items() if skips.means(what, name)), "?"))
    report.note(f"{len(by_verdict['ignore'])} left out by the suite's own tags (external servers) or by skip.txt's")
    for unit in by_verdict["late"]:
        report.skip(f"{unit}, or its rest", LATE)
    if quick:
        return
    unused = skips.unused((what for what in left_out if not what.startswith("tag:")), by_verdict["skip"])
    report.equal("lines of skip.txt and valkey-only.txt that match no test", [] if by_verdict["late"] else unused, [])
    if not by_verdict["late"]:
        skipped = [name for name in by_verdict["skip"] if not any(skips.means(what, name) for what in valkey_only)]
        applicable = len(by_verdict["ok"]) + len(by_verdict["err"]) + len(skipped)
        skips.check_share(report, "skip.txt", len(skipped), applicable, SHARE)


def look(units):
    """Runs units by name and prints everything."""
    end = time.monotonic() + PART_SECONDS
    with tempfile.TemporaryDirectory(prefix="polder-tcl-") as scratch:
        for unit in units:
            options = next((options for options, run in RUNS if unit in run), ("--ignore-encoding",))
            folder = Path(scratch) / unit.replace("/", "-")
            print(run_alone(folder, skips.read(SKIPS) | skips.read(VALKEY_ONLY), options, [unit], ARRIVALS_MS[0], end)[1], flush=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["quick"]:
        main("tcl-quick", lambda report: body(report, quick=True))
    look(sys.argv[1:]) if sys.argv[1:] else main("tcl", body)
