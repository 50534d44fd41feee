"""`etcdctl check perf`: for a minute each, the requests of a small and of a medium deployment, and etcd's own verdict on the answers."""

import os
import subprocess

from .harness import cluster
from .harness.report import main

# Small: 50 clients and 150 writes a second. Medium: 200 clients and 1,000. etcd wants nine tenths of them done, none in more than half a
# second, and a standard deviation below a tenth.
LOADS = ("s", "m")
CHECK_SECONDS = 120


def body(report):
    """The part."""
    if cluster.against_redis():
        return report.skip("etcd-perf", "there is nothing of it in Redis")
    with cluster.DevCluster().start() as system:
        system.settle()
        endpoints = ",".join(f"127.0.0.1:{node.etcd}" for node in system.nodes)
        for load in LOADS:
            words = ["etcdctl", f"--endpoints={endpoints}", "check", "perf", f"--load={load}"]
            environment = {**os.environ, "ETCDCTL_API": "3"}
            done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=CHECK_SECONDS, check=False)
            # A bar of progress is drawn over and over before the verdicts.
            verdicts = [line for line in done.stdout.replace("\r", "\n").splitlines() if line.startswith(("PASS", "FAIL"))]
            for line in verdicts:
                report.note(f"{load}: {line}")
            report.check(f"check perf --load={load}", done.returncode == 0 and verdicts[-1:] == ["PASS"], done.stderr[-500:])


if __name__ == "__main__":
    main("etcd-perf", body)
