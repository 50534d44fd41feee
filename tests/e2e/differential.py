"""The tests of crates/core/state that give random requests to the evaluators and to a real etcd and Redis 7.2, and compare each answer."""

import os
import subprocess
from urllib.parse import urlsplit

from .etcd import Etcd
from .harness import cluster
from .harness.report import main
from .later_commands import reference

# Each with the file that it stands in.
TESTS = {"answers_are_those_of_etcd": "etcd", "redis_says_the_same": "redis", "streams_travel_both_ways": "redis"}


def run(report):
    """The part."""
    with Etcd() as etcd, reference("redis-7.2", "redis-server") as port:
        addresses = {"POLDER_ETCD_ADDR": urlsplit(etcd.endpoint).netloc, "POLDER_REDIS_ADDR": f"127.0.0.1:{port}"}
        for name, file in TESTS.items():
            # Selected so that it shares what was built for the tests of the workspace.
            words = [os.environ.get("CARGO", "cargo"), "test", "--workspace", "--quiet"]
            words += ["--test", "it", "--", "--ignored", "--exact", f"{file}::{name}"]
            done = subprocess.run(words, cwd=cluster.ROOT, env={**os.environ, **addresses}, stdout=subprocess.PIPE, text=True, check=False)
            if not report.check(name.replace("_", " "), done.returncode == 0 and " 1 passed" in done.stdout):
                print(done.stdout, flush=True)


if __name__ == "__main__":
    main("differential", run)
