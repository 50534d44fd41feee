"""A running BullMQ application moves from Redis to Polder and back, by the manual's steps. A relay stands for its configuration."""

import shutil
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import redis

from .bullmq import ORDERS_PER_SECOND, PACKAGES, SHOP, shop
from .harness import proc
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.replicas import Relay, following, wait_until_caught_up
from .harness.report import Report, main
from .later_commands import reference

SECONDS = 30
# The application completes this many orders on each server.
ORDERS_PER_STAY = 40


def stay(server: Any) -> None:
    """Waits until the application has made progress on a server."""
    wanted = server.zcard("bull:orders:completed") + ORDERS_PER_STAY
    proc.wait_for("more orders to complete", lambda: server.zcard("bull:orders:completed") >= wanted, 2 * SECONDS)


def stop_writers(relay: Relay) -> None:
    """Cuts the application off."""
    relay.target = 0
    relay.cut()


def body(report: Report) -> None:
    """The part."""
    shutil.copy(SHOP, PACKAGES)
    with (
        reference("redis-8.8", "redis-server") as old,
        Nodes({}).start() as system,
        tempfile.TemporaryDirectory() as folder,
        ThreadPoolExecutor(1) as pool,
    ):
        relay, node = Relay(old), system.nodes[0]
        address = SimpleNamespace(nodes=[SimpleNamespace(redis=relay.port)])
        application = pool.submit(shop, report, "moving", address, SECONDS * ORDERS_PER_SECOND, SECONDS)
        words = [*system.command, "import", f"redis://127.0.0.1:{old}", "--to", f"127.0.0.1:{node.redis}", "--follow"]
        with subprocess.Popen(words, cwd=folder) as importer:
            stay(redis.Redis(port=old))
            stop_writers(relay)
            importer.send_signal(signal.SIGINT)
        report.equal("the import finds both sides equal", importer.returncode, 0)
        relay.target = node.redis
        with following("redis-8.8", node.redis, Path(folder)) as replica:
            stay(connect(node))
            stop_writers(relay)
            wait_until_caught_up(connect(node))
            replica.client().replicaof("NO", "ONE")
            relay.target = replica.port
            stay(replica.client())
            application.result()
            report.equal("the replica needed one snapshot", replica.snapshots(), 1)


if __name__ == "__main__":
    main("bullmq-move", body)
