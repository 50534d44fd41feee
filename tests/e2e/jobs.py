"""Job queues with default settings on a node that stays up: Celery while the leader is killed, and Sidekiq with a large job."""

import contextlib
import hashlib
import importlib
import os
import subprocess
import sys
import threading
import time

from celery import chain, chord

from .failover import GATEWAY, leader_of, metric, restart, start
from .harness import proc
from .harness.cluster import ROOT
from .harness.report import main
from .harness.resp import ask

APPLICATIONS = ROOT / "tests/jobs"
KILLS = 6
KILL_EVERY_SECONDS = 20
RESULT_SECONDS = 60
JOB_BYTES = 1_000_000
# Sidekiq adds up to 10 s to the delay of a retry, and first polls its retries up to 15 s after it starts.
RETRY_SECONDS = 90


@contextlib.contextmanager
def running(command, environment, log):
    """A process in the folder of the applications."""
    with open(log, "ab") as out:
        process = subprocess.Popen(command, cwd=APPLICATIONS, env=environment, stdout=out, stderr=subprocess.STDOUT)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(proc.DEADLINE_SECONDS)


def workflows(tasks, n):
    """A chain, a chord and a task that is retried, each with its right result."""
    return [
        (chain(tasks.add.s(n, 1), tasks.add.s(2), tasks.add.s(3)), n + 6),
        (chord([tasks.add.s(n, part) for part in range(5)], tasks.total.s()), 5 * n + 10),
        (chain(tasks.reluctant.s(n), tasks.add.s(1)), n + 1),
    ]


def kill_leaders(system, errors):
    """Kills and restarts the leader of the default namespace."""
    try:
        for _ in range(KILLS):
            time.sleep(KILL_EVERY_SECONDS)
            victim = leader_of(system, "default")
            system.kill_node(victim)
            leader_of(system, "default")
            restart(system, victim)
    except Exception as error:  # noqa: BLE001 - reported by the main thread
        errors.append(repr(error))


def celery(report, system):
    """Two workers, and a client that starts workflows until the last kill is over."""
    port = system.nodes[GATEWAY].redis
    os.environ["BROKER"] = f"redis://127.0.0.1:{port}/0"
    sys.path.insert(0, str(APPLICATIONS))
    tasks = importlib.import_module("celery_app")
    command = [sys.executable, "-m", "celery", "--app", "celery_app", "worker", "--concurrency", "2", "--hostname"]
    log, errors, rounds = system.folder(GATEWAY) / "celery.txt", [], 0
    with running([*command, "a"], None, log) as first, running([*command, "b"], None, log) as second:
        killer = threading.Thread(target=kill_leaders, args=(system, errors), daemon=True)
        killer.start()
        while killer.is_alive():
            for result, wanted in [(workflow.delay(), wanted) for workflow, wanted in workflows(tasks, rounds)]:
                if (got := result.get(RESULT_SECONDS)) != wanted:
                    errors.append(f"round {rounds}: got {got}, wanted {wanted}")
            rounds += 1
        report.equal("no worker quits", [first.poll(), second.poll()], [None, None])
    report.equal(f"{3 * rounds} workflows end right through {KILLS} leader kills", errors, [])
    report.equal("each task has run once", ask(port, "HVALS", "runs"), [b"1"] * (9 * rounds))
    report.check("no worker lost its connection", "onnection to" not in log.read_text(), log.read_text()[-2000:])
    report.check("requests were in flight", metric(system, GATEWAY, "polder_requests_resent_total") >= KILLS)


def sidekiq(report, system):
    """A job of 1 MB fails once, and is retried whole."""
    port = system.nodes[GATEWAY].redis
    environment = {**os.environ, "REDIS_URL": f"redis://127.0.0.1:{port}/0"}
    with running(["sidekiq", "--require", "./sidekiq_app.rb"], environment, system.folder(GATEWAY) / "sidekiq.txt"):
        push = ["ruby", "-r", "./sidekiq_app.rb", "-e", f"Checksum.perform_async('x' * {JOB_BYTES})"]
        subprocess.run(push, cwd=APPLICATIONS, env=environment, check=True, timeout=proc.DEADLINE_SECONDS)
        wanted = hashlib.sha256(b"x" * JOB_BYTES).hexdigest().encode()
        report.becomes("Sidekiq retries a job of 1 MB", lambda: ask(port, "GET", "checksum"), wanted, RETRY_SECONDS)
        report.equal("once", (ask(port, "GET", "attempts"), ask(port, "ZCARD", "retry")), (b"2", 0))


def body(report):
    """The cases that the arguments name, or both."""
    with start() as system:
        system.add_gateway(GATEWAY)
        for case in (sidekiq, celery):
            if case.__name__ in sys.argv[1:] or not sys.argv[1:]:
                report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("jobs", body)
