"""The own test suites of client libraries and frameworks, as their source archives have them, against a cluster of three nodes.

Suites expect their server where Redis listens by default, so each run has a network namespace to itself, with a cluster on those
ports. What is left out stands in tests/suites with its reason.

    python3 -m e2e.suites               the runs of every day
    python3 -m e2e.suites all           all runs without faults
    python3 -m e2e.suites standalone    those of the plain Redis port
    python3 -m e2e.suites kills         those of frameworks, while a leader is killed every 20 s
    python3 -m e2e.suites RUN...        those named
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

from .harness import cluster, namespace, proc, skips
from .harness.faults import Faults, crashed
from .harness.nodes import Nodes
from .harness.report import main

TESTS = Path(__file__).resolve().parents[1]
SOURCES = Path(os.environ.get("E2E_SUITES", TESTS.parent / ".cache/suites"))
# Where suites look for one server, and redis-py for a cluster. Those of etcd's clients find the etcd port of the same nodes at 2379.
PLAIN_PORT = 6379
CLUSTER_PORT = 16379
# A run waits for replies, and for time to pass, most of the time, so several share the cores well.
RUNS_AT_ONCE = 3
# All runs together end after so long, or shortly before the whole test does, and what hangs is named. The last part is for further runs.
# Who names runs may wait for twice as long.
PART_SECONDS = 3000
SPARE_SECONDS = 60
AGAIN_SECONDS = 300
TEST_SECONDS = 60
# The tests of one program in Rust take half a minute.
PROGRAM_SECONDS = 200
# A suite that is out of time hangs if nothing has come of it for so long; else the machine is slow.
HANG_SECONDS = 600
# Stands for the tests that had no time.
REST = "the rest"
KILL_EVERY_SECONDS = 20


@dataclass(frozen=True)
class Run:
    """One run of a suite."""

    name: str
    # Its folder below the sources.
    source: str
    # What pytest is told.
    words: tuple
    # The list in tests/suites of what is left out.
    skips: str
    # The port of the first node.
    base: int = PLAIN_PORT
    # Whether it runs every day.
    daily: bool = True
    # Whether it asks for etcd.
    etcd: bool = False
    # What has to remain of the tests that apply: those that a suite does not leave out by itself for a server of this version.
    share: float = 0.97
    # Whether leaders are killed meanwhile.
    kills: bool = False


def redis_py(name, protocol, port, files, daily=True):
    """redis-py's tests that ask a server; in its others it plays the server itself, and they say nothing about this one."""
    sharded = port == CLUSTER_PORT
    marks = "not onlynoncluster" if sharded else "not onlycluster"
    base = port - cluster.CLUSTER_OFFSET if sharded else port
    left_out = "redis-py-cluster.txt" if sharded else "redis-py-asyncio.txt" if "asyncio" in files else "redis-py.txt"
    nodes = "6" if cluster.against_redis() else "3"
    words = ("--redis-url", f"redis://localhost:{port}/0", "--protocol", protocol, "--redis-cluster-nodes", nodes)
    words += ("-m", f"{marks} and not redismod and not ssl and not cp_integration")
    return Run(name, "redis-8.1.0", (*words, *(f"tests/test_{file}.py" for file in files.split())), left_out, base, daily)


COMMON = "commands pipeline lock pubsub keyspace_notifications scripting function encoding monitor hash"
ALONE = f"{COMMON} client connection connection_pool multiprocessing"
SHARDED = "cluster cluster_transaction"
ASYNC = " ".join(f"asyncio/test_{file}" for file in f"{COMMON} connection connection_pool".split() if file != "function")

# Tests in Rust are programs.
PROGRAMS = Path(os.environ.get("E2E_SUITES_RUST", TESTS.parent / ".cache/suites-rust"))

# The longest first.
RUNS = (
    Run("rq", "rq-3.0.1", ("tests",), "rq.txt"),
    Run("django-redis", "django_redis-7.0.0", ("tests",), "django-redis.txt"),
    redis_py("redis-py RESP2", "2", PLAIN_PORT, ALONE),
    redis_py("redis-py RESP3", "3", PLAIN_PORT, ALONE),
    redis_py("redis-py cluster RESP3", "3", CLUSTER_PORT, SHARDED),
    redis_py("redis-py cluster RESP2", "2", CLUSTER_PORT, f"{SHARDED} {COMMON}", daily=False),
    redis_py("redis-py cluster RESP3, the rest", "3", CLUSTER_PORT, COMMON, daily=False),
    redis_py("redis-py asyncio", "3", PLAIN_PORT, ASYNC, daily=False),
    # Without its plugin Hypothesis lets a test have fixtures that are made once, as it did when these were written.
    Run("python-etcd3", "etcd3-0.12.0", ("-p", "no:hypothesispytest", "tests"), "python-etcd3.txt", etcd=True, share=0.9),
    Run("Rust etcd-client", "etcd-client", ("client", "namespace"), "rust-etcd-client.txt", etcd=True, share=0.85),
)
WITH_KILLS = tuple(replace(run, name=f"{run.name} with kills", kills=True) for run in RUNS if run.name in ("rq", "django-redis"))


class Pifpaf(Nodes):
    """Nodes that look like the etcds that pifpaf starts, as python-etcd3 wants them: it looks for them in the list of processes, and pauses two."""

    def launcher(self, index):
        """The words that start a node under a name."""
        return ["bash", "-c", 'exec -a "$0" "$@"', f"polder --name pifpaf{index}", *self.command]


def server(run):
    """What a suite asks."""
    if run.etcd:
        return Pifpaf({}, base=run.base).start()
    # As many shards as nodes, as in a Redis Cluster: tests have keys that are to be on different nodes.
    return cluster.start(base=run.base, arguments=["--shards", "3"])


def run_alone(run, scratch, end, number=1, only=()):
    """Runs a suite, or only some of its tests, in a namespace of its own: what became of each test, and what was printed. At `end` it is
    ended, if it has not come to that by itself, and what it had told until then counts."""
    if time.monotonic() > end:
        return {REST: ("late", "")}, ""
    name, began = f"{run.name} {number}", time.time()
    result = Path(scratch) / f"{name}.json"
    inside = [sys.executable, "-m", __spec__.name, "--inside", run.name, str(result), *only]
    output, rest = Path(scratch) / f"{name}.txt", {}
    with open(output, "wb") as out, subprocess.Popen(namespace.enter(inside), stdout=out, stderr=out) as child:
        try:
            child.wait(max(end - time.monotonic(), 0))
        except subprocess.TimeoutExpired:
            child.terminate()
            result = result if result.exists() else result.with_suffix(".part")
            silent = time.time() - (result.stat().st_mtime if result.exists() else began)
            hangs = ("failed", f"it hangs: nothing came for {silent:.0f} s")
            rest = {REST: hangs if silent > HANG_SECONDS else ("late", "")}
    # Of a suite that ended before its end nothing counts.
    outcomes = json.loads(result.read_text(encoding="utf-8")) if result.exists() else {}
    return outcomes | rest, output.read_text(encoding="utf-8", errors="replace")


def run_again(report, run, scratch, end, outcomes, printed):
    """Many tests go by fractions of a second, which a busy machine does not keep: those that failed, in pytest three times in a row, have one
    more run with no other suite beside them. So has a suite of which nothing came. Every rerun is reported."""
    failed = [test for test, (verdict, _) in outcomes.items() if verdict == "failed" and test != REST]
    if (outcomes and not failed) or time.monotonic() > end:
        return outcomes, printed
    report.rerun(f"{run.name}, alone: {', '.join(failed) or 'all tests'}")
    more, printed = run_alone(run, scratch, end, 2, failed)
    return outcomes | {test: more[test] for test in failed or more if test in more}, printed


def inside(run, result, only):
    """In the namespace: the cluster, and the suite's own runner."""
    # Told to end, unwind, so that no cluster is left behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    namespace.prepare()
    with server(run) as system:
        # Then the first node leads the keyspace: suites for etcd ask no other one, and want to move leadership from there.
        system.settle()
        with Faults(system, crashed, KILL_EVERY_SECONDS / 2) if run.kills else nullcontext() as faults:
            code = (run_rust if run.source == "etcd-client" else run_pytest)(run, result, only)
        if faults:
            print(f"{faults.count} leaders killed")
        return code or system.stop()


def run_pytest(run, result, only):
    """Tests in Python."""
    scripts = Path(sys.executable).parent
    environment = {
        **os.environ,
        "PATH": f"{scripts}{os.pathsep}{os.environ['PATH']}",
        # One test of python-etcd3 looks for a module in the folder of the package.
        "PYTHONPATH": os.pathsep.join(map(str, (SOURCES / run.source, SOURCES / run.source / "etcd3", TESTS))),
        "SUITE_RESULT": result,
        "SUITE_SKIPS": str(TESTS / "suites" / run.skips),
        # What pifpaf would say, for python-etcd3.
        "PYTHON_ETCD_HTTP_URL": f"http://localhost:{run.base + cluster.ETCD_OFFSET}",
        "TEST_ETCD_VERSION": "v3.4.0",
    }
    options = ["-q", "-p", "e2e.harness.pytest_plugin", "-p", "no:cacheprovider", "-p", "no:warnings", "--tb", "native"]
    # Some tests go by fractions of a second that a busy machine does not keep, or pack values together with the second.
    options += ["--timeout", str(TEST_SECONDS), "--reruns", "2", "--reruns-delay", "1"]
    words = [word for word in run.words if not only or not word.startswith("tests")]
    command = [sys.executable, "-m", "pytest", *options, *words, *only]
    return subprocess.run(command, cwd=SOURCES / run.source, env=environment, check=False).returncode


def run_rust(run, result, only):
    """Tests in Rust, also those that their authors leave out because they ask for a newer etcd than they have."""
    # They want somebody who may do everything.
    for words in ("user add root:rootpwd", "role add root", "user grant-role root root"):
        subprocess.run(["etcdctl", *words.split()], env={**os.environ, "ETCDCTL_API": "3"}, check=False)
    lines = skips.read(TESTS / "suites" / run.skips)
    outcomes, code = {}, 0
    for program in run.words:
        listed = subprocess.run([PROGRAMS / program, "--list"], capture_output=True, text=True, check=True).stdout
        names = re.findall(r"^(\S+): test$", listed, re.M)
        chosen = [name for name in names if name in only]
        if only and not chosen:
            continue
        left_out = {name: what for name in names for what in lines if skips.means(what, name)}
        words = [word for name in left_out for word in ("--skip", name)]
        command = [PROGRAMS / program, "--include-ignored", "--exact", *words, *chosen]
        ended, said = run_program(command)
        # One that ends before all of its tests, or hangs, says nothing of some.
        outcomes |= dict.fromkeys(chosen or names, ("failed", "it came to no end"))
        outcomes |= {name: ("skipped", f"{what}\t{lines[what]}") for name, what in left_out.items()}
        for name, verdict in re.findall(r"^test (\S+) .*?\b(ok|FAILED)$", said, re.M):
            why = re.search(rf"^---- {re.escape(name)} stdout ----\n+(.*(?:\n.+)*)", said, re.M)
            outcomes[name] = ("passed", "") if verdict == "ok" else ("failed", " ".join(why[1].split())[:400] if why else "")
        code = code or ended
    Path(result).write_text(json.dumps(outcomes), encoding="utf-8")
    return code


def run_program(command):
    """Runs tests in Rust for as long as they may take: the exit code, and what they printed until then."""
    environment, limit = {**os.environ, "RUST_BACKTRACE": "0"}, PROGRAM_SECONDS
    try:
        done = subprocess.run(command, env=environment, capture_output=True, timeout=limit, check=False)
        code, said, complained = done.returncode, done.stdout, done.stderr
    except subprocess.TimeoutExpired as error:
        code, said, complained = 1, error.stdout or b"", error.stderr or b""
    print(said.decode(errors="replace"), complained.decode(errors="replace"))
    return code, said.decode(errors="replace")


def count_kills(report, run, printed):
    """Suites know one node, which mostly leads: a test that meets its death sees a connection break, and is run again."""
    kills, reruns = (sum(map(int, re.findall(rf"(\d+) {what}", printed))) for what in ("leaders killed", "rerun"))
    report.check(f"{run.name}: leaders were killed meanwhile", kills > 0)
    report.note(f"{run.name}: {kills} leaders killed, {reruns} times a test was run again")


def judge(report, run, outcomes, printed):
    """Says what became of a run; returns how many of the tests that apply are left out, and how many there are."""
    verdicts = Counter(verdict for verdict, _ in outcomes.values())
    if verdicts["late"]:
        report.skip(f"{run.name}: {REST}", "no time was left for it")
    elif not report.check(f"{run.name} ran", verdicts["passed"] > 0, printed[-1500:]):
        return 0, 0
    report.count(verdicts["passed"], f"{run.name}'s own tests passed")
    for test, (verdict, reason) in outcomes.items():
        if verdict == "failed":
            report.check(f"{run.name}: {test}", False, reason)
    left_out = Counter(reason for verdict, reason in outcomes.values() if verdict == "skipped" and "\t" in reason)
    for line, count in left_out.items():
        what, reason = line.split("\t")
        report.exclude(f"{run.name}: {what} ({count})", reason)
    applicable = verdicts["passed"] + verdicts["failed"] + left_out.total()
    report.note(f"{run.name}: {verdicts['passed']} of {applicable} that apply; {len(outcomes) - applicable} left out by itself")
    return left_out.total(), applicable


def body(report, names=()):
    """The part."""
    runs = [run for run in RUNS if run.name in names or "all" in names or (not names and run.daily)]
    runs += WITH_KILLS if "kills" in names else ()
    runs += [run for run in RUNS if "standalone" in names and not run.etcd and "cluster" not in run.name]
    runs = [run for run in runs if not (run.etcd and cluster.against_redis())]
    end = time.monotonic() + proc.seconds_left(PART_SECONDS * (2 if names else 1), SPARE_SECONDS)
    with tempfile.TemporaryDirectory(prefix="polder-suites-") as scratch, ThreadPoolExecutor(RUNS_AT_ONCE) as pool:
        done = list(pool.map(lambda run: run_alone(run, scratch, end - AGAIN_SECONDS), runs))
        for run, (_, printed) in zip(runs, done):
            if run.kills:
                count_kills(report, run, printed)
        done = [run_again(report, run, scratch, end, *results) for run, results in zip(runs, done)]
        for file in sorted(Path(scratch).glob("*.reruns")):
            for test in file.read_text(encoding="utf-8").splitlines():
                report.rerun(f"{file.stem}: {test}")
    counts = {run: judge(report, run, *results) for run, results in zip(runs, done)}
    whole = {run: outcomes for run, (outcomes, _) in zip(runs, done) if REST not in outcomes}
    for file in sorted({run.skips for run in RUNS}):
        judge_list(report, file, whole, counts)


def judge_list(report, file, whole, counts):
    """Whether a list leaves out little, once its runs of every day have come to their end; and whether it needs each of its lines, once all
    of its runs have."""
    users = [run for run in RUNS if run.skips == file]
    ran = [run for run in users if run in whole]
    if ran and all(run in ran for run in users if run.daily):
        left_out, applicable = (sum(column) for column in zip(*(counts[run] for run in ran)))
        skips.check_share(report, file, left_out, applicable, min(run.share for run in users))
    if ran == users:
        unused = skips.unused(skips.read(TESTS / "suites" / file), [test for run in ran for test in whole[run]])
        report.equal(f"lines of {file} that match no test", unused, [])


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"]:
        sys.exit(inside(next(run for run in RUNS + WITH_KILLS if run.name == sys.argv[2]), sys.argv[3], sys.argv[4:]))
    main("suites", lambda report: body(report, sys.argv[1:]))
