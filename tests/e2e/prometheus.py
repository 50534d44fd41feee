"""Real Prometheus scrapes a secure cluster with the files of deploy/: lints, rules and their tests, and every dashboard query."""

import json
import math
import re
import shutil
import socket
import subprocess
import threading
import urllib.parse
import urllib.request
from contextlib import contextmanager

from .harness import proc
from .harness.cluster import ADMIN_SECONDS, BINARY, ROOT
from .harness.report import main
from .harness.scrapes import Scrape, documented, undocumented
from .harness.secure import SecureNodes

DEPLOY = ROOT / "deploy/prometheus"
VARIABLES = {"$job": "polder", "$instance": ".+", "$namespace": ".+", "$__rate_interval": "1m"}
# Names that promtool's lint dislikes. docs/reference/metrics.md says why they stay.
LINTED = [
    "polder_cpu_microseconds_total",
    "polder_log_sync_microseconds",
    "polder_round_trip_microseconds",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
]
# Only a standby exports these. The part `standby` checks them.
OF_STANDBYS = {"polder_standby_lag_seconds"}
# These need an available namespace. The part `sites-admin` checks them.
OF_SITES = {"polder_site_lag_seconds", "polder_site_tombstones", "polder_site_tombstone_bytes", "polder_sites_detached"}
# What the alerts and the dashboard of etcd's mixin read.
ETCD_MIXIN = [
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_sent_failures_total",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_client_grpc_received_bytes_total",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_bucket",
    "process_resident_memory_bytes",
]


def promtool(*words, **options):
    """The exit code and the output."""
    done = subprocess.run(
        ["promtool", *words], capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS, cwd=DEPLOY, **options
    )
    return done.returncode, done.stdout + done.stderr


def rules(report):
    """The rules are valid, and each has a test in which it fires, and a runbook."""
    for words in ("check config prometheus.yml", "check rules alerts.yml", "test rules alerts_test.yml"):
        code, said = promtool(*words.split())
        report.check(f"promtool {words}", code == 0, said)
    text, tests = ((DEPLOY / name).read_text() for name in ("alerts.yml", "alerts_test.yml"))
    alerts = re.findall(r"- alert: (\w+)", text)
    report.equal("every rule fires in a test", set(re.findall(r"- alertname: (\w+)", tests)), set(alerts))
    anchors = re.findall(r"runbook_url: docs/runbooks.md#(\S+)", text)
    headings = re.findall(r"^#+ `?([\w-]+)`?$", (ROOT / "docs/runbooks.md").read_text(), re.MULTILINE)
    report.equal("every rule has a runbook", (len(anchors), set(anchors) - set(headings)), (len(alerts), set()))
    return set(re.findall(r"polder_\w+", text))


class Prometheus:
    """A server with the example configuration, changed as its comments say."""

    def __init__(self, system):
        self.folder, self.port = system.data / "prometheus", proc.free_base_port([0])
        shutil.copytree(DEPLOY, self.folder)
        shutil.copy(system.authority.ca, self.folder / "ca.crt")
        system.admin(0, "user", "create", "prometheus", "--role", "viewer", "--no-password")
        address = f"https://127.0.0.1:{system.nodes[0].http}"
        with open(self.folder / "polder-token", "wb") as token:
            words = [BINARY, "user", "token", "create", "prometheus", "--ttl", "365d", "--http", address]
            subprocess.run([*words, *system.flags()], stdout=token, stderr=subprocess.DEVNULL, check=True)
        config = (DEPLOY / "prometheus.yml").read_text().replace("    ## ", "    ").replace("15s", "2s")
        for node in system.nodes:
            config = config.replace(f"db{node.index + 1}:9379", f"127.0.0.1:{node.http}")
        (self.folder / "prometheus.yml").write_text(config)

    def __enter__(self):
        words = [
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address=127.0.0.1:{self.port}",
        ]
        with open(self.folder / "log.txt", "wb") as log:
            self.process = subprocess.Popen(["prometheus", *words], cwd=self.folder, stdout=log, stderr=log)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def get(self, path, **parameters):
        """The data of an answer of its API; `None` while it starts, or if it refuses."""
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=proc.DEADLINE_SECONDS) as answer:
                return json.load(answer)["data"]
        except OSError:
            return None

    def values(self, query):
        """The finite values of a query."""
        found = (self.get("query", query=query) or {}).get("result", [])
        return [value for series in found if math.isfinite(value := float(series["value"][1]))]

    def without_data(self, queries):
        """The queries that have no finite value."""
        return [query for query in queries if not self.values(query)]


def dashboard_queries():
    """The queries of all panels, and the series behind all variables."""
    queries = []
    for path in sorted((ROOT / "deploy/grafana").glob("*.json")):
        dashboard = json.loads(path.read_text())
        queries += [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
        for variable in (v for v in dashboard["templating"]["list"] if v["type"] == "query"):
            series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            queries.append(f'label_replace({series}, "found", "yes", "{label}", ".+")')
    return [re.sub(r"\$\w+", lambda name: VARIABLES[name[0]], query) for query in queries]


@contextmanager
def load(system):
    """A little of everything that the dashboards show. Large values cause flushes, after which reads reach the caches."""
    done = threading.Event()

    def run():
        with system.connect(0) as redis:
            redis.pipeline([("XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")])
            number = 0
            while not done.wait(0.3):
                number += 1
                writes = [("SET", f"k{number}", "v" * 100_000), ("XADD", "jobs", "*", "n", number), ("INCR", "k1")]
                redis.pipeline([*writes, *(("STRLEN", f"k{old}") for old in range(number))])
                system.request(1, "POST", "/v3/kv/put", '{"key": "aw=="}', port=system.nodes[1].etcd)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def pages(report, system):
    """The pages of both ports pass the lint, and the reference describes exactly what the nodes export."""
    scrapes = [Scrape(system, index) for index in range(system.count)]
    etcd = system.request(1, "GET", "/metrics", port=system.nodes[1].etcd)[1].decode()
    for port, text in (("admin", scrapes[1].text), ("etcd", etcd)):
        code, said = promtool("check", "metrics", input=text)
        unexpected = [line for line in said.splitlines() if line.split(" ")[0] not in LINTED]
        report.check(f"promtool check metrics, {port} port", code in (0, 3) and not unexpected, unexpected)
    report.equal(
        "the etcd port has what etcd's mixin reads", [name for name in ETCD_MIXIN if f"\n{name}" not in etcd], []
    )
    report.equal(
        "docs/reference/metrics.md describes every metric", [undocumented(scrape) for scrape in scrapes], [[]] * 3
    )
    report.equal(
        "and no other",
        sorted(documented().keys() - OF_STANDBYS - OF_SITES - {name for s in scrapes for name in s.types}),
        [],
    )


def probe(report, system, port):
    """Probes have metrics only after the first one. Its result does not matter."""
    node = system.nodes[0]
    service = json.dumps({"Name": "web", "Check": {"TCP": f"127.0.0.1:{port}", "Interval": "1s"}})
    answer = system.request(0, "PUT", "/v1/agent/service/register", service, port=node.consul)
    report.check("a health check is registered", answer[0] == 200, answer)
    has_run = lambda: any("polder_probes_total" in Scrape(system, index).types for index in range(system.count))
    report.becomes("and runs", has_run, True)


def body(report):
    """The part."""
    used_by_rules = [name for name in rules(report) if name not in OF_STANDBYS | OF_SITES]
    system = SecureNodes({"auth.required": "true", "limits.memory.active_table": "1MiB"}, discovery=True)
    key = system.data / "master.key"
    subprocess.run([BINARY, "encryption", "new-key", key], check=True, capture_output=True)
    system.settings["encryption.key"] = key
    target = socket.create_server(("127.0.0.1", 0))
    with target, system.start(), Prometheus(system) as prometheus, load(system):
        code, said = system.admin(0, "backup", "schedule", "--to", str(system.data / "backups"))
        report.check("a backup schedule starts", code == 0, said)
        codes = [system.admin(0, "cost", *line.split())[0] for line in ("enable", "budget default 100")]
        report.equal("a budget is set", codes, [0, 0])
        report.equal("and a quota", system.admin(0, "namespace", "set", "default", "--rate", "1000000")[0], 0)
        report.becomes("Prometheus scrapes every node", lambda: prometheus.values("up"), [1, 1, 1])
        queries = dashboard_queries()
        report.note(f"{len(queries)} dashboard queries")
        report.becomes("every dashboard query returns data", lambda: prometheus.without_data(queries), [], 120)
        report.equal("every metric of the rules exists", prometheus.without_data(used_by_rules), [])
        report.equal("Prometheus has what etcd's mixin reads", prometheus.without_data(ETCD_MIXIN), [])
        health = {rule["health"] for group in prometheus.get("rules")["groups"] for rule in group["rules"]}
        report.equal("Prometheus evaluates every rule", health, {"ok"})
        probe(report, system, target.getsockname()[1])
        pages(report, system)
        system.kill_node(2)
        firing = 'ALERTS{alertname="PolderNodeDown", alertstate="firing"}'
        report.becomes("a killed node fires its alert", lambda: prometheus.values(firing), [1], 120)


if __name__ == "__main__":
    main("prometheus", body)
