"""Idempotency keys while nodes are killed: no `INCR` runs twice, and no response is invented."""

import collections
import http.client
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from .data_api import Client
from .data_requests import records, result, run, wait_blocked
from .harness import proc
from .harness.nodes import Nodes
from .harness.report import main

CLIENTS = 8
KILLS = 6
# Requests that must finish between two kills.
REQUESTS_PER_ROUND = 100
HOUR_MS = 3_600_000


def settle(system, key, *lines, first=0):
    """Repeats a request on one node after another, as a client should, until its answer is final."""
    indices = itertools.count(first)

    def attempt():
        try:
            answer = run(Client(system, next(indices) % 3, Idempotency_Key=key), *lines)
        except (OSError, http.client.HTTPException):
            return None
        if answer.status != 200:
            return None if answer.body["error"]["retryable"] else answer.code
        errors = [reply["error"] for reply in answer.body["replies"] if isinstance(reply, dict)]
        return None if errors and all("nothing was written" in error for error in errors) else result(answer)

    return proc.wait_for(f"a final answer for {key}", attempt, 120)


def restart(system, index):
    system.start_node(index)
    system.wait_ready()


def under_load(report, system):
    """Each request increments a counter of its own, so every run of it can be counted."""
    outcomes, stop = {}, threading.Event()

    def client(number):
        for n in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            key = f"{number}-{n}"
            outcomes[key] = settle(system, key, f"HINCRBY runs {key} 1", first=number + n)

    def wait_for_progress():
        wanted = len(outcomes) + REQUESTS_PER_ROUND
        proc.wait_for("requests to finish", lambda: len(outcomes) >= wanted, 120)

    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(client, number) for number in range(CLIENTS)]
        try:
            for kill in range(KILLS):
                wait_for_progress()
                leaders = [system.wait_leader(), system.wait_leader("idempotency")]
                victim = [*leaders, min({0, 1, 2} - set(leaders))][kill % 3]
                system.kill_node(victim)
                wait_for_progress()
                restart(system, victim)
        finally:
            stop.set()
        for each in clients:
            each.result()

    [fields] = Client(system).redis("HGETALL runs")
    runs = dict(zip(fields[::2], fields[1::2], strict=True))
    report.equal("no request ran twice", set(runs.values()), {"1"})
    answered = {key for key, outcome in outcomes.items() if outcome in (([1], False), ([1], True))}
    report.equal("every acknowledged request ran", answered - set(runs), set())
    rest = [outcome for key, outcome in outcomes.items() if key not in answered]
    is_unknown = lambda outcome: outcome == "outcome_unknown" or "UNKNOWNOUTCOME" in str(outcome)
    report.equal("all others were reported as unknown", [each for each in rest if not is_unknown(each)], [])
    report.check("at most one for each client and kill", len(rest) <= CLIENTS * KILLS, len(rest))
    repeats = collections.Counter(str(settle(system, key, f"HINCRBY runs {key} 1")) for key in answered)
    report.check("a later repeat never runs", set(repeats) <= {"([1], True)", "outcome_unknown"}, repeats)
    report.note(f"{len(outcomes)} requests through {KILLS} kills, {len(rest)} unknown; later repeats: {dict(repeats)}")


def serving_node_dies(report, system):
    """The blocking command holds the request between its `INCR` and the storing of its response."""
    lines, other = ("INCR once", "BLPOP never 20"), Client(system, 1, Idempotency_Key="dies")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(run, Client(system, 0, Idempotency_Key="dies"), *lines)
        wait_blocked(system.nodes[0])
        proc.wait_for("the INCR", lambda: Client(system, 1).redis("GET once") == ["1"])
        proc.wait_for("a heartbeat", lambda: any(key.endswith("/seen") for key in records(other, "request/")))
        report.equal("while its node lives, a request is in progress", run(other, *lines).code, "request_in_progress")
        system.kill_node(0)
    report.equal("after its death, the outcome is unknown", settle(system, "dies", *lines), "outcome_unknown")
    restart(system, 0)
    report.equal("also on the restarted node", settle(system, "dies", *lines), "outcome_unknown")
    report.equal("and it ran once", other.redis("GET once"), ["1"])


def shard_is_down(report, system):
    Client(system).post("/namespaces", name="lone", layout="single", replicas=1)
    holder = proc.wait_for("a leader", lambda: [index for index in [system.leader("lone")] if index is not None])[0]
    client = Client(system, (holder + 1) % 3)
    system.kill_node(holder)
    proc.wait_for("the shard to be down", lambda: client.redis("GET n", namespace="lone") == ["CLUSTERDOWN"])
    keyed = client.but(Idempotency_Key="down")
    report.becomes("a write without a leader fails", lambda: keyed.redis("INCR n", namespace="lone"), ["CLUSTERDOWN"])
    restart(system, holder)
    report.equal("and its repeat runs", result(run(keyed, "INCR n", namespace="lone")), ([1], False))


def expiry(report, system):
    """Moves claims into the past in the sweeper's index, and kills the node that sweeps."""
    client = Client(system)
    for key in ("old", "young"):
        before = set(records(client, "claimed/"))
        settle(system, key, f"INCR {key}")
        [entry] = set(records(client, "claimed/")) - before
        claimed_ms = int(time.time() * 1000) - {"old": 25, "young": 23}[key] * HOUR_MS
        client.etcd("delete", namespace="idempotency", key=entry)
        moved = f"claimed/{claimed_ms:016x}/{entry.rsplit('/', 1)[1]}"
        client.etcd("put", namespace="idempotency", key=moved, value="")
    leader = system.wait_leader("idempotency")
    system.kill_node(leader)
    report.becomes("a key of 25 hours runs again", lambda: settle(system, "old", "INCR old")[0], [2])
    report.equal("one of 23 hours is replayed", settle(system, "young", "INCR young"), ([1], True))
    restart(system, leader)


def body(report):
    with Nodes({"namespaces.cluster.shards": 1}).start() as system:
        settle(system, "first", "INCR first")
        for case in (expiry, serving_node_dies, shard_is_down, under_load):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("idempotency", body)
