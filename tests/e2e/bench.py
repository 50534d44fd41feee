"""`polder bench`: each port and workload, logins, Ctrl-C and bad input. Nothing here depends on how fast the machine is."""

import json
import os
import signal
import subprocess

from .harness import proc
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask
from .harness.secure import SecureNodes

# The flags of a small run, unless a case gives its own.
SMALL = {"--duration": "300ms", "--warmup": "0", "--keys": "200", "--clients": "4", "--timeout": "30s"}
USERS_KEYS = [b"polder-bench:mine", b"user:1"]
INCOMPLETE, INTERRUPTED = 4, 130


def command(*words):
    """The command line of a small run."""
    defaults = [word for flag, value in SMALL.items() if flag not in words for word in (flag, value)]
    return [BINARY, "bench", *map(str, words), *defaults]


def bench(*words, password=""):
    """Runs it to its end."""
    environment = {**os.environ, "POLDER_PASSWORD": password}
    return subprocess.run(
        command(*words), capture_output=True, text=True, timeout=ADMIN_SECONDS, env=environment, check=False
    )


def measured(report, name, *words, password=""):
    """Checks that a run succeeds, is silent on a pipe and deletes its keys. Returns its JSON."""
    done = bench(*words, "--json", password=password)
    result = json.loads(done.stdout)
    assert "error" not in result, done
    # A starved machine may lose a leader. The exit code must then say so.
    got = (done.returncode, done.stderr, result["cleanup"]["keys_left"])
    report.equal(name, got, (INCOMPLETE if result["errors"] else 0, "", 0))
    report.check("requests succeed", result["total"]["latency_ms"] is not None, result)
    return result


def refused(report, name, code, text, *words, password=""):
    """Checks that a run fails with an exit code and a message."""
    done = bench(*words, password=password)
    report.check(name, (done.returncode, done.stdout) == (code, "") and text in done.stderr, done)


def address(port):
    """A port of this machine."""
    return f"127.0.0.1:{port}"


def keys(system):
    """All keys of the standalone namespace."""
    return sorted(ask(system.nodes[0].redis, "KEYS", "*"))


def ports(report, system):
    """The standalone, sharded and etcd ports."""
    nodes = system.nodes
    result = measured(report, "a mix on the nodes that --http lists", "--http", address(nodes[0].http))
    report.equal(
        "the total is the sum", result["get"]["requests"] + result["set"]["requests"], result["total"]["requests"]
    )
    both = f"{address(nodes[1].redis)},{address(nodes[2].redis)}"
    result = measured(report, "pipelined reads on two nodes", "--to", both, "--workload", "get", "--pipeline", 8)
    report.equal("it names both and no writes", (",".join(result["addresses"]), result["set"]), (both, None))
    report.equal("every key was loaded", [e for e in result["errors"] if e["kind"] == "missing key"], [])
    latencies = [result["total"]["latency_ms"][name] for name in ("p50", "p90", "p99", "p99_9", "max")]
    report.equal("the percentiles rise", latencies, sorted(latencies))
    report.equal("only the user's keys are left", keys(system), USERS_KEYS)

    result = measured(report, "the sharded port", "--to", address(nodes[0].cluster), "--pipeline", 4)
    report.check("it routes by slot", result["sharded"], result)
    report.equal("no shard keeps a key", [ask(node.cluster, "DBSIZE") for node in nodes], [0, 0, 0])
    result = measured(report, "the etcd port", "--http", address(nodes[0].http), "--protocol", "etcd")
    report.equal("it names the protocol", result["protocol"], "etcd")


def open_loop(report, system):
    """A rate that one client cannot reach."""
    done = bench("--to", address(system.nodes[0].redis), "--rate", "5M", "--clients", 1)
    is_said = "NOT sustained" in done.stdout and "never sent" in done.stdout
    report.check("a rate that is too high is reported", done.returncode == INCOMPLETE and is_said, done)


def interrupted(report, system):
    """Ctrl-C while it measures."""
    words = command("--to", address(system.nodes[0].redis), "--workload", "set", "--duration", "1h", "--json")
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        try:
            # The checks before the measurement write one key.
            proc.wait_for("measured writes", lambda: len(keys(system)) > len(USERS_KEYS) + 20)
            process.send_signal(signal.SIGINT)
            result = json.loads(process.communicate(timeout=ADMIN_SECONDS)[0])
        finally:
            process.kill()
    got = (process.returncode, result["interrupted"], result["set"]["requests"] > 0)
    report.equal("Ctrl-C prints what was measured", got, (INTERRUPTED, True, True))
    report.equal("and deletes the benchmark's keys", keys(system), USERS_KEYS)


def bad_input(report, system):
    """Wrong values and wrong ports."""
    node = system.nodes[0]
    redis = address(node.redis)
    for flag, value in (("--clients", 0), ("--rate", 0), ("--keys", "999M"), ("--duration", 0), ("--reads", 101)):
        refused(report, f"{flag} {value}", 2, f"{flag} must be", "--to", redis, flag, value)
    refused(report, "nothing listens", 1, "cannot connect", "--to", address(proc.free_base_port([0])))
    refused(report, "the HTTP port", 1, "does not answer in the Redis protocol", "--to", address(node.http))
    refused(report, "etcd on a Redis port", 1, "the etcd protocol", "--to", redis, "--protocol", "etcd")
    refused(report, "two namespaces", 2, "do not serve the same keys", "--to", f"{redis},{address(node.cluster)}")
    ask(node.redis, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
    proc.wait_for("the policy", lambda: b"maxmemory_policy:allkeys-lru" in ask(node.redis, "INFO", "memory"))
    refused(report, "a namespace that evicts", 2, "--allow-eviction", "--to", redis)
    report.equal("the user's keys are unchanged", [ask(node.redis, "GET", key) for key in keys(system)], USERS_KEYS)


def secure(report):
    """TLS and logins."""
    with SecureNodes({"auth.required": "true"}, nodes=1).start() as system:
        node = system.nodes[0]
        with system.connect(0) as root:
            rules = ["on", ">secret", "allnamespaces", "~app:*", "+get", "+set", "+del"]
            root.call("ACL", "SETUSER", "ann", *rules)
        http = ["--http", f"https://{node.host}:{node.http}"]
        report.check("it uses TLS", measured(report, "a certificate", *http, *system.flags())["tls"])
        ann = [*system.flags(None), "--login", "ann"]
        token_file = system.data / "token.txt"
        token_file.write_text(json.loads(system.admin(0, "user", "token", "create", "ann", "--json")[1])["token"])
        token = [*system.flags(None), "--token-file", token_file]
        for protocol, port, wrong in (("redis", node.redis, "WRONGPASS"), ("etcd", node.etcd, "authentication failed")):
            target = ["--protocol", protocol, "--to", f"{node.host}:{port}"]
            measured(report, f"{protocol}: a token, two threads", *target, *token, "--prefix", "app:", "--threads", 2)
            words = [*target, *ann]
            measured(report, f"{protocol}: a password", *words, "--prefix", "app:", password="secret")
            refused(report, f"{protocol}: keys outside the user's rules", 1, "--prefix", *words, password="secret")
            refused(report, f"{protocol}: a wrong password", 1, wrong, *words, password="wrong")
        refused(report, "no TLS", 1, "--cacert", "--to", f"{node.host}:{node.redis}")


def body(report):
    """The part."""
    with Nodes({"namespaces.cluster.shards": 3}).start() as system:
        for key in USERS_KEYS:
            ask(system.nodes[0].redis, "SET", key, key)
        for case in (ports, open_loop, interrupted, bad_input):
            report.run(case.__name__, case, report, system)
    report.run("secure", secure, report)


if __name__ == "__main__":
    main("bench", body)
