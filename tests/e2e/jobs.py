"""Job queues with default settings on a node that stays up: Celery and Sidekiq while leaders are killed, and a large job."""

import contextlib
import hashlib
import json
import os
import subprocess
import sys
import time

from .failover import GATEWAY, leader_of, metric, restart, start
from .harness import proc
from .harness.cluster import ROOT
from .harness.report import main
from .harness.resp import ask

APPLICATIONS = ROOT / "tests/jobs"
KILLS = 6
KILL_EVERY_SECONDS = 20
JOB_BYTES = 1_000_000
# Sidekiq adds up to 10 s to the delay of a retry, and first polls its retries up to 15 s after it starts.
RETRY_SECONDS = 90


@contextlib.contextmanager
def running(command, environment, log, stdin=None, stdout=None):
    """A process in the folder of the applications."""
    with open(log, "ab") as out:
        process = subprocess.Popen(
            command, cwd=APPLICATIONS, env=environment, stdin=stdin, stdout=stdout or out, stderr=out
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait(proc.DEADLINE_SECONDS)


def kill_leaders(system, every=KILL_EVERY_SECONDS):
    """Kills and restarts the leaders of the default namespace's shards in turn."""
    for kill in range(KILLS):
        time.sleep(every)
        victim = system.wait_leader("default", kill % len(system.shards("default")))
        system.kill_node(victim)
        leader_of(system, "default")
        restart(system, victim)


def celery(report, system):
    """Two workers, and a client that starts workflows until the last kill is over."""
    port = system.nodes[GATEWAY].redis
    environment = {**os.environ, "BROKER": f"redis://127.0.0.1:{port}/0"}
    worker = [sys.executable, "-m", "celery", "--app", "celery_app", "worker", "--concurrency", "2", "--hostname"]
    drive = [sys.executable, "-c", "import celery_app; celery_app.drive()"]
    log = system.folder(GATEWAY) / "celery.txt"
    with (
        running([*worker, "a"], environment, log) as first,
        running([*worker, "b"], environment, log) as second,
        running(drive, environment, log, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client,
    ):
        kill_leaders(system)
        said, _ = client.communicate(timeout=2 * proc.DEADLINE_SECONDS)
        report.equal("no worker quits", [first.poll(), second.poll()], [None, None])
    if not report.check("the client runs to its end", said, log.read_text()[-2000:]):
        return
    rounds, wrong = json.loads(said)
    report.equal(f"{3 * rounds} workflows end right through {KILLS} leader kills", wrong, [])
    report.equal("each task has run once", ask(port, "HVALS", "runs"), [b"1"] * (9 * rounds))
    report.check("no worker lost its connection", "onnection to" not in log.read_text(), log.read_text()[-2000:])
    report.check("requests were in flight", metric(system, GATEWAY, "polder_requests_resent_total") >= KILLS)


def sidekiq(report, system):
    """A job of 1 MB fails once, and is retried whole. Small jobs run once each through leader kills."""
    port = system.nodes[GATEWAY].redis
    environment = {**os.environ, "REDIS_URL": f"redis://127.0.0.1:{port}/0"}
    with running(["sidekiq", "--require", "./sidekiq_app.rb"], environment, system.folder(GATEWAY) / "sidekiq.txt"):
        push = ["ruby", "-r", "./sidekiq_app.rb", "-e", f"Checksum.perform_async('x' * {JOB_BYTES})"]
        subprocess.run(push, cwd=APPLICATIONS, env=environment, check=True, timeout=proc.DEADLINE_SECONDS)
        wanted = hashlib.sha256(b"x" * JOB_BYTES).hexdigest().encode()
        report.becomes("Sidekiq retries a job of 1 MB", lambda: ask(port, "GET", "checksum"), wanted, RETRY_SECONDS)
        report.equal("once", (ask(port, "GET", "attempts"), ask(port, "ZCARD", "retry")), (b"2", 0))
        drive, log = [*push[:-1], "Tally.drive"], system.folder(GATEWAY) / "sidekiq.txt"
        with running(drive, environment, log, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            kill_leaders(system, every=2)
            pushed = int(client.communicate(timeout=proc.DEADLINE_SECONDS)[0])
        name = f"{pushed} Sidekiq jobs run once through {KILLS} leader kills"
        report.becomes(name, lambda: ask(port, "HVALS", "tally"), [b"1"] * pushed, RETRY_SECONDS)


def body(report):
    """The cases that the arguments name, or both."""
    with start() as system:
        system.add_gateway(GATEWAY)
        for case in (sidekiq, celery):
            if case.__name__ in sys.argv[1:] or not sys.argv[1:]:
                report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("jobs", body)
