"""Fair shares on real nodes: who is paced, endless scripts, what passes a full queue, priorities and cache shares."""

import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .harness import proc
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.resp import Connection
from .harness.scrapes import Scrape
from .harness.tenants import ENDLESS, Flood, Offer, Quiet, add_user, counting_script, log_in, polder
from .quotas import attempt, http

SETTINGS = {"namespaces.cluster.shards": 1, "when_unavailable": "error"}
CACHE_BYTES = 8 << 20


def total(system, metric, **labels):
    return sum(Scrape(system, index).sum(metric, **labels) for index in range(system.count))


def pacing(report: Report, system: Nodes) -> None:
    def delayed():
        return total(system, "polder_requests_delayed_total", cause="fair_share")

    with Flood(system, "noisy", Offer([counting_script(100_000)] * 12, 16)) as flood, Quiet(system, "quiet"):
        report.becomes("a heavy tenant is paced beside a light one", lambda: delayed() > 0, True)
        before = flood.counts[0]
        report.becomes("it is still served", lambda: flood.counts[0] > before + 12 * 16, True)
        polder(system, "quota", "fair-shares", "off")
        report.becomes("turning fair shares off ends the pacing", lambda: total(system, "polder_tenants_paced"), 0)
    polder(system, "quota", "fair-shares", "on")


def endless_scripts(report: Report, system: Nodes) -> None:
    script = ("EVAL", f"redis.call('SET', KEYS[1], 1) {ENDLESS}", 1, "looped")
    follower = system.wait_leader() + 1
    with log_in(system, follower, "looper") as looper, log_in(system, follower, "loner") as other:
        said = [attempt(other, *script) for _ in range(2)]
        report.check(
            "a user who is alone keeps the time limit", all("exceeded its time limit" in each for each in said), said
        )
        with Quiet(system, "quiet") as quiet:
            proc.wait_for("the quiet tenant's requests", lambda: len(quiet.requests) > 300)
            report.becomes(
                "beside a writer, its scripts are cut short after a timeout",
                lambda: "may run for only 2 ms" in attempt(looper, *script),
                True,
            )
            report.equal("they are undone", other.call("GET", "looped"), None)
            report.becomes("its short scripts still run", lambda: attempt(looper, "EVAL", "return 7", 0), "7")
            said = attempt(other, *script)
            report.check("other users keep the time limit", "exceeded its time limit" in said, said)


def full_queue(report: Report) -> None:
    with Nodes({**SETTINGS, "limits.worker_queue": 16}, nodes=1).start() as system:
        port = system.nodes[0].etcd
        # Pacing would keep the queue from filling.
        polder(system, "quota", "fair-shares", "off")
        add_user(system, "noisy")
        with log_in(system, 0, "noisy") as connection:
            connection.call("RPUSH", "list", *range(5_000))
        lease = json.dumps({"ID": json.loads(http(port, "POST", "/v3/lease/grant", b'{"TTL": 600}')[2])["ID"]}).encode()
        puts, renewals, changes = [], [], []
        offer = Offer([("LREM", "list", 0, "missing")] * 64)
        with Connection(system.nodes[0].redis) as admin, Flood(system, "noisy", offer):

            def has_refused_puts():
                puts.append(http(port, "POST", "/v3/kv/put", b'{"key": "aw=="}')[2])
                renewals.append(http(port, "POST", "/v3/lease/keepalive", lease)[2])
                changes.append(attempt(admin, "ACL", "SETUSER", f"user{len(changes)}"))
                return sum("too many requests" in put for put in puts) >= 5

            report.becomes("a full queue refuses ordinary writes", has_refused_puts, True)
            report.equal("but no lease renewal", [said for said in renewals if '"600"' not in said], [])
            report.equal("and no write to the system shard", set(changes), {"OK"})
            code, said = system.admin(0, "quota", "set", "user", "noisy", "--rate", "10")
            report.check("an operator can limit the tenant meanwhile", code == 0, said)


def background_threads(pid):
    """The names of the threads that have a lower priority than their process."""
    names = set()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if os.getpriority(os.PRIO_PROCESS, int(task.name)) > os.getpriority(os.PRIO_PROCESS, pid):
                names.add((task / "comm").read_text().strip())
    return names


def priorities(report: Report, system: Nodes) -> None:
    seen = set()

    def back_up():
        with ThreadPoolExecutor(1) as pool:
            backup = pool.submit(polder, system, "backup", "create", "--to", str(system.data / "backups"))
            while not backup.done():
                seen.update(background_threads(system.pids()[0]))
            backup.result()
        return "backup" in seen

    report.becomes("backups run at a lower priority than requests", back_up, True)
    report.check("so do the copies of replica moves", "copy" in seen, seen)


def cache_shares(report: Report, system: Nodes) -> None:
    keys = [f"key:{number}" for number in range(CACHE_BYTES // 4096)]
    with Connection(system.nodes[0].redis) as connection:

        def write(value):
            for first in range(0, len(keys), 64):
                connection.call("MSET", *[word for key in keys[first : first + 64] for word in (key, value * 4096)])

        def read():
            return set(connection.pipeline([("GET", key) for key in keys]))

        def cached():
            return total(system, "polder_memory_cache_bytes") / CACHE_BYTES

        def filled():
            read()
            return cached()

        write("a")
        report.becomes("without a share, one namespace fills the cache", lambda: filled() > 0.5, True)
        polder(system, "namespace", "set", "default", "--cache", "80%")
        report.becomes("a share is taken from what the others may use", lambda: cached() < 0.2, True)
        write("b")
        report.becomes("its namespace fills it", lambda: filled() > 0.5, True)
        polder(system, "namespace", "set", "default", "--cache", "10%")
        report.becomes("and does not exceed a smaller one", lambda: filled() < 0.3, True)
        polder(system, "quota", "remove", "namespace", "default")
        report.becomes("a removed share returns to the common cache", lambda: filled() > 0.5, True)
        report.equal("which serves no value from before", read(), {b"b" * 4096})


def body(report: Report) -> None:
    """The part."""
    # A paced user waits 25 times as long as its scripts ran.
    with Nodes({**SETTINGS, "limits.script.time": "200ms"}).start() as system:
        for user in ("quiet", "noisy", "loner", "looper"):
            add_user(system, user)
        for case in (endless_scripts, pacing):
            report.run(case.__name__, case, report, system)
    report.run("full_queue", full_queue, report)
    small = {"limits.memory.cache": f"{CACHE_BYTES}B", "limits.memory.active_table": "1MiB"}
    with Nodes({**SETTINGS, **small}, nodes=1).start() as system:
        for case in (cache_shares, priorities):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("fair_shares", body)
