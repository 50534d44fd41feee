"""`polder chaos` on other systems: a Redis Cluster whose master is cut off loses writes, and an etcd does not."""

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from .harness import namespace, proc
from .harness.chaos import FAILED, PASSED, fault_file, findings, pause, run
from .harness.redis_cluster import NODE_TIMEOUT_MS, RedisCluster
from .harness.report import Report, main

BUS_OFFSET = 10_000
# The namespace is the test's own, so any port is free.
ETCD_MEMBERS = {node: (2370 + node, 2380 + node) for node in (1, 2, 3)}


def redis_cli(port: int, *words: str) -> str:
    """The output of a command that may be redirected."""
    return subprocess.check_output(["redis-cli", "-c", "-p", str(port), *words], text=True).strip()


def cut_off(cluster: RedisCluster) -> dict:
    """A fault that drops all traffic between a server and the others, while clients still reach it."""
    servers = f"{cluster.group(0)}-{cluster.group(cluster.count - 1)}"
    victim = f"$(({cluster.group(0)} + CHAOS_PORT - {cluster.ports[0]}))"
    rules = [
        "add table ip cut",
        "add chain ip cut out { type filter hook output priority 0; }",
        f"add rule ip cut out meta skgid {servers} tcp dport {{ $CHAOS_PORT, $((CHAOS_PORT + {BUS_OFFSET})) }} drop",
        f"add rule ip cut out meta skgid {victim} tcp sport != $CHAOS_PORT drop",
    ]
    # The open replication link leaves the master's client port, so no rule can tell it from a client's connection.
    inject = f'nft "{"; ".join(rules)}" && redis-cli -p $CHAOS_PORT CLIENT KILL TYPE replica'
    return {"name": "cut-off", "inject": inject, "undo": "nft delete table ip cut", "duration": "10s"}


def redis_cluster(report: Report) -> None:
    """The master acknowledges writes until its node timeout, and its replica is promoted without them."""
    with RedisCluster().start() as cluster:
        entry = cluster.ports[0]
        redis_cli(entry, "SET", "mine", "1")
        proc.wait_for(
            "the replicas", lambda: all("link_status:down" not in redis_cli(p, "INFO") for p in cluster.ports)
        )
        commands = fault_file(cluster.data / "faults.toml", cut_off(cluster))
        code, result = run("--redis", f"127.0.0.1:{entry}", "--commands", commands, "--seconds", 15, "--seed", 1)
        report.check("Redis Cluster fails", (code, result["verdict"]) == (FAILED, "failed"), findings(result))
        report.check("its lost writes are counted", 0 < result["writes_lost"] < result["writes_traced"])
        report.equal("everything could be checked", (result["undecided"], result["left_behind"]), ([], []))
        (fault,) = result["faults"]
        timeline = result["timeline"]
        losses = [
            at * timeline["interval_seconds"] for at, one in enumerate(timeline["intervals"]) if one["writes_lost"]
        ]
        is_explained = all(fault["injected_at"] - 1 < at < fault["recovered_at"] for at in losses)
        report.check("each was acknowledged during the partition", losses and is_explained, f"{losses} {fault}")
        report.note(
            f"node timeout {NODE_TIMEOUT_MS} ms: {result['writes_lost']} of {result['writes_traced']} traced writes lost, "
            f"violations in {', '.join(one['workload'] for one in result['violations'])}"
        )
        masters = [cluster.ports[shard["leader"]] for shard in cluster.shards("cluster")]
        report.equal(
            "only the user's key is left", " ".join(redis_cli(p, "KEYS", "*") for p in masters).split(), ["mine"]
        )


def etcdctl(*words: str) -> subprocess.CompletedProcess:
    """A command on any member."""
    endpoints = ",".join(f"127.0.0.1:{client}" for client, _ in ETCD_MEMBERS.values())
    return subprocess.run(["etcdctl", "--endpoints", endpoints, *words], capture_output=True, text=True, check=False)


def write_start_scripts(folder: Path) -> None:
    """One script for each member, which starts it in the background and notes its process ID."""
    peers = ",".join(f"m{node}=http://127.0.0.1:{peer}" for node, (_, peer) in ETCD_MEMBERS.items())
    for node, ports in ETCD_MEMBERS.items():
        client, peer = (f"http://127.0.0.1:{port}" for port in ports)
        (folder / f"start-{node}").write_text(
            f"etcd --name m{node} --data-dir {folder}/m{node} --initial-cluster {peers} --listen-client-urls {client} "
            f"--advertise-client-urls {client} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} "
            f">>{folder}/log-{node} 2>&1 &\necho $! >{folder}/pid-{node}\n"
        )


def etcd(report: Report, folder: Path) -> None:
    """Three members with logins, other keys and a compacted history."""
    write_start_scripts(folder)
    for node in ETCD_MEMBERS:
        subprocess.run(["sh", folder / f"start-{node}"], check=True)
    proc.wait_for("etcd", lambda: etcdctl("endpoint", "health").returncode == 0)
    for line in (
        "put mine 0",
        "put mine 1",
        "compact 3",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ):
        assert etcdctl(*line.split()).returncode == 0, line
    kill = {
        "name": "kill",
        "inject": f"kill -9 $(cat {folder}/pid-$CHAOS_NODE)",
        "undo": f"sh {folder}/start-$CHAOS_NODE",
    }
    commands = fault_file(folder / "faults.toml", pause(folder), kill)
    members = ",".join(f"127.0.0.1:{client}" for client, _ in ETCD_MEMBERS.values())
    words = ("--etcd", members, "--login", "root", "--commands", commands, "--seconds", 34, "--seed", 1)
    code, result = run(*words, POLDER_PASSWORD="secret")
    report.check("etcd passes", (code, result["verdict"]) == (PASSED, "passed"), findings(result))
    report.equal("under both faults", {fault["fault"] for fault in result["faults"]}, {"kill", "pause"})
    report.note(f"{result['plan']['target']}: {result['writes_lost']} of {result['writes_traced']} traced writes lost")
    keys = etcdctl("--user", "root:secret", "get", "", "--prefix", "--keys-only").stdout.split()
    report.equal("only the user's key is left in etcd", keys, ["mine"])


def body(report: Report) -> None:
    """The part, in its network namespace."""
    namespace.prepare()
    report.run("redis_cluster", redis_cluster, report)
    with tempfile.TemporaryDirectory(prefix="polder-e2e-etcd-") as name:
        try:
            report.run("etcd", etcd, report, Path(name))
        finally:
            for pid in (int(file.read_text()) for file in Path(name).glob("pid-*")):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                proc.wait_for("etcd to end", lambda pid=pid: not proc.alive(pid))


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        os.execvp("unshare", namespace.enter([sys.executable, "-m", __spec__.name, "--inside"]))
    main("chaos-redis", body)
