"""A node returns the memory that a burst has used, also when nothing else happens."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import ReplyError, ask

SETTINGS = {"limits.memory.total": "128MiB", "namespaces.cluster.shards": 1, "timeouts.request": "60s"}
CLIENTS = 8


def test_an_idle_node_serves_large_reads_again_after_a_burst():
    value = os.urandom(8 << 20)
    with Nodes(SETTINGS | {"timeouts.busy": "60s"}, nodes=1).start() as system, ThreadPoolExecutor(CLIENTS) as pool:
        port = system.nodes[0].redis
        writes = pool.map(lambda key: ask(port, "SET", key, value, timeout=proc.DEADLINE_SECONDS), range(CLIENTS))
        assert list(writes) == ["OK"] * CLIENTS

        def read():
            with suppress(ReplyError):
                return ask(port, "GET", 0)

        assert proc.wait_for("a large read", read, every=0.5) == value
