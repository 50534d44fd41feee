"""An application on BullMQ (tests/bullmq/shop.mjs) on three nodes: undisturbed, then while the leader is killed again and again."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from .harness.faults import Faults, killed
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask

SHOP = Path(__file__).resolve().parents[1] / "bullmq/shop.mjs"
# Where its packages are installed.
PACKAGES = Path(os.environ.get("E2E_BULLMQ", SHOP.parents[2] / ".cache/bullmq"))
# How long orders come in while leaders are killed, and how often that happens; each stays down for half of that time.
SECONDS = int(os.environ.get("E2E_BULLMQ_SECONDS", "20"))
KILL_EVERY_SECONDS = float(os.environ.get("E2E_KILL_EVERY", "8"))
ORDERS_PER_SECOND = 10
QUIET_ORDERS = 20
TIMEOUT_SECONDS = 300


def shop(report, name, system, orders, seconds):
    """Runs the application to its end, and takes over what it says."""
    command = ["node", "shop.mjs", str(orders), str(seconds), *(str(node.redis) for node in system.nodes)]
    limit = seconds + TIMEOUT_SECONDS
    done = subprocess.run(command, cwd=PACKAGES, capture_output=True, text=True, timeout=limit, check=False)
    lines = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    report.check(f"{name}: the application ran to its end", done.returncode == 0 and lines, done.stderr[-800:])
    for line in lines:
        if "note" in line:
            report.note(f"{name}: {line['note']}")
        else:
            report.check(f"{name}: {line['name']}", line["holds"], line["detail"])


def body(report):
    """The part."""
    # Node.js looks for packages beside the file that names them.
    shutil.copy(SHOP, PACKAGES)
    with Nodes({}) as system:
        system.start()
        system.settle()
        shop(report, "undisturbed", system, QUIET_ORDERS, 1)
        ask(system.nodes[0].redis, "FLUSHALL")
        with Faults(system, killed, KILL_EVERY_SECONDS / 2) as kills:
            shop(report, "with kills", system, SECONDS * ORDERS_PER_SECOND, SECONDS)
        report.check("leaders were killed meanwhile", kills.count > 0, kills.count)
        report.note(f"{kills.count} leaders killed, one every {KILL_EVERY_SECONDS:g} s")
        system.wait_ready()
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("bullmq", body)
