"""Libraries and tools that take a cluster for one server or for a Sentinel deployment: redis_exporter, Socket.IO, BullMQ, redis-py, ioredis."""

import json
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from .bullmq import PACKAGES, SHOP
from .harness import proc
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ask

SCRIPT = SHOP.with_name("one-server.mjs")
EXPORTER = "prometheus-redis-exporter"
DASHBOARD = "share/doc/prometheus-redis-exporter/examples/grafana_prometheus_redis_dashboard.json"


def node_script(case, system):
    """Starts a case of the Node.js script."""
    command = ["node", SCRIPT.name, case, *(str(node.redis) for node in system.nodes)]
    return subprocess.Popen(command, cwd=PACKAGES, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def exporter(report, system):
    """A follower yields every metric of the dashboard that comes with the exporter."""
    node = system.nodes[(system.leader() + 1) % len(system.nodes)]
    for line in ("SET plain 1", "SET brief 1 EX 1000", "GET plain", "GET nothing"):
        ask(node.redis, *line.split())
    dashboard = Path(shutil.which(EXPORTER)).parents[1] / DASHBOARD
    drawn = set(re.findall(r"redis_\w+", " ".join(re.findall(r'"expr":.*', dashboard.read_text(encoding="utf-8")))))
    address = f"127.0.0.1:{proc.free_base_port([0])}"

    def scrape():
        try:
            with urllib.request.urlopen(f"http://{address}/metrics", timeout=proc.DEADLINE_SECONDS) as page:
                return page.read().decode()
        except OSError:
            return None

    with subprocess.Popen(
        [EXPORTER, f"-redis.addr=127.0.0.1:{node.redis}", f"-web.listen-address={address}"]
    ) as process:
        try:
            proc.wait_for("the exporter", scrape)
            samples = dict(line.rsplit(" ", 1) for line in scrape().splitlines() if line.startswith("redis_"))
        finally:
            process.terminate()
    missing = drawn - {name.split("{")[0] for name in samples}
    report.check(f"the exporter yields the dashboard's {len(drawn)} metrics", drawn and not missing, missing)
    wanted = {
        "redis_up": "1",
        'redis_db_keys{db="db0"}': "2",
        'redis_db_keys_expiring{db="db0"}': "1",
        "redis_keyspace_hits_total": "1",
        "redis_keyspace_misses_total": "1",
    }
    for name, value in wanted.items():
        report.equal(name, samples.get(name), value)


def applications(report, system):
    """Each application has one process per node."""
    for case, wanted in (("socket.io", [[0, 1, 2]] * 3), ("bullmq", [3, 3, 3])):
        with node_script(case, system) as script:
            report.equal(f"{case} sees all nodes from each", json.loads(script.stdout.readline()), wanted)


def sentinel_clients(report, system):
    """redis-py and ioredis write through the leader, before and after it is killed."""
    system.settle()
    old = system.nodes[system.leader()]
    addresses = [(node.host, node.redis) for node in system.nodes]
    retry = Retry(ConstantBackoff(0.1), 100)
    sentinels = [
        redis.Sentinel(addresses, protocol=protocol, sentinel_kwargs={"protocol": protocol}) for protocol in (2, 3)
    ]
    masters = [sentinel.master_for("mymaster", retry=retry) for sentinel in sentinels]
    followers = sorted(address for address in addresses if address[1] != old.redis)
    report.equal(
        "redis-py finds the replicas", [sorted(s.discover_slaves("mymaster")) for s in sentinels], [followers] * 2
    )
    with node_script("sentinel", system) as script:

        def ports(count):
            counts = [master.incr(f"redis-py:{n}") for n, master in enumerate(masters)]
            script.stdin.write("write\n")
            script.stdin.flush()
            ioredis = json.loads(script.stdout.readline())
            report.equal(f"write {count} of each client", [*counts, ioredis["count"], ioredis["read"]], [count] * 4)
            report.check(
                "ioredis reads from another node than the master", ioredis["replica"] != ioredis["master"], ioredis
            )
            return [*(master.info("server")["tcp_port"] for master in masters), ioredis["master"]]

        report.equal("redis-py and ioredis connect to the leader", ports(1), [old.redis] * 3)
        system.kill_node(old.index)
        after = ports(2)
        new = int(ask(followers[0][1], "SENTINEL", "get-master-addr-by-name", "default")[1])
        report.check("and follow a failover", after == [new] * 3 and new != old.redis, (after, new))


def body(report):
    """The part."""
    # Node.js looks for packages beside the file that names them.
    shutil.copy(SCRIPT, PACKAGES)
    with Nodes({"sentinel_mode": "true", "namespaces.cluster.shards": 1}) as system:
        system.start()
        system.settle()
        for case in (exporter, applications, sentinel_clients):
            report.run(case.__name__, case, report, system)
        report.equal("stops cleanly", system.stop(), 0)


if __name__ == "__main__":
    main("redis-tools", body)
