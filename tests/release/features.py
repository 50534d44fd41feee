"""The interface of the features that need only one node: the JSON and exit codes of commands, and the Consul port."""

import json
import re
import socket

from e2e.harness.consul import Client
from e2e.harness.proc import wait_for

from . import fixture
from .clients import admin, fetch, redis_writes
from .lines import exit_code, json_paths, metrics, run_line

# These print the body of an operation, which openapi.py pins in full. Only their outermost fields are pinned here.
OPERATIONS = """
audit enable
audit rule add --writes --keys audited:*
audit retention --max-age 90d
audit key
namespace create shop --layout single
namespace set shop --rate 5000 --storage 1GiB
namespace show shop
namespace list
role create carts --namespace shop --access write --keys cart:*
role list
user create ann --role carts --no-password
user token create ann --ttl 30d
user token list
user list
user whoami
quota set user ann --connections 10
quota
session create ann --label laptop
session list ann
session revoke --all ann
service register api --address 192.0.2.1:80
service list
service show api
alerts set disk-filling --threshold 90%
alerts silence all --for 1h
alerts rules
cost enable
cost prices prices.csv --currency EUR
cost budget shop 500
cost report
cost usage
cost advise
privacy rule add default user:{{subject}}
privacy retention set default cart:* 30d
privacy hold add held --reason case
privacy tag default invoice 1
privacy report
backup schedule --to {folder}/backup
backup status
encryption status
cluster plan
cluster token
slow
namespace set shop --shards 2
role create shop-admins --namespace shop --right manage
user home ann shop
privacy hold add held --namespace shop --reason case
node list
version
"""

# These have JSON of their own.
COMMANDS = """
audit status
audit rule list
audit checkpoint
audit verify --public-key audit.pub
privacy export 1
backup list --from {folder}/backup
backup verify --from {folder}/backup --master-key master.key
restore --from {folder}/backup --master-key master.key --namespace default --as rescued
backup kit
backup restore --list
backup restore --from {folder}/backup --master-key master.key --namespace default --replace --dry-run
cluster check --wait
export --rdb dump.rdb
import dump.rdb --to {redis} --namespace shop
keyspace list
cluster upgrade
cluster upgrade --finish
scale policy
encryption new-key other.key
init --hosts 127.0.0.1
cert show certs/node.crt
cert client ann
cert renew certs/client.ann.crt
profile add local --http {http}
profile list
namespace delete rescued --accept-data-loss
namespace show absent
"""

# These come after the schedule's metrics, which they would disturb. Their inner fields depend on timing, and are left out.
LAST_COMMANDS = """
backup drill --master-key master.key --namespace default
backup pause
backup resume
backup stop
"""

MISTAKES = """
namespace create shop --layout single
namespace delete shop
user delete absent
role delete absent
service show absent
alerts set absent --disable
cost prices absent.csv
privacy erase held
audit verify prices.csv --public-key audit.pub
backup verify --from {folder}/backup --master-key other.key
restore --from {folder}/backup --master-key master.key --namespace default
restore --from {folder}/backup --master-key master.key --at 2001-01-01
encryption new-key master.key
backup drill --master-key other.key
namespace site add shop absent
status --profile absent
doctor --fail-on info
"""

CONSUL_READS = """
agent/self agent/members agent/services agent/checks agent/service/web agent/health/service/id/web
agent/health/service/name/web catalog/datacenters catalog/nodes catalog/service/web catalog/node/ip-127-0-0-1
catalog/node-services/ip-127-0-0-1 catalog/services health/service/web health/checks/web health/node/ip-127-0-0-1
health/state/passing kv/lock session/list session/node/ip-127-0-0-1 status/peers operator/raft/configuration
"""

# Series that appear some time after their feature was used.
MEASURED = (
    "polder_alerts_firing{",
    "polder_backup_restorable_timestamp_seconds{",
    "polder_backup_proven_timestamp_seconds",
    "polder_budget_spent_ratio{",
    "polder_encryption_bytes{",
    "polder_namespace_requests_total{",
    "polder_namespace_size_bytes{",
    "polder_probe_duration_seconds_count{",
    "polder_probes_total{",
    "polder_quota_used{",
    "polder_registry_members{",
)


def node(binary):
    """An encrypted node with all ports and optional TLS, not started yet."""
    system = fixture.Cluster(binary)
    system.discovery = True
    for line in ("encryption new-key master.key", "cert ca", "cert node 127.0.0.1"):
        run_line(system, line).check_returncode()
    files = {"tls.ca": "ca.crt", "tls.cert": "node.crt", "tls.key": "node.key"}
    system.settings |= {key: system.data / "certs" / name for key, name in files.items()} | {"tls.clients": "allow"}
    system.settings["encryption.key"] = system.data / "master.key"
    return system


def observe(system):
    """Uses each feature, and yields (kind, line)."""
    yield from (("consul-fields", line) for line in _consul(Client(system.nodes[0].consul)))
    (system.data / "prices.csv").write_text("resource,price\nrequests,0.20\n")
    redis_writes(system.nodes[0].redis, [("SET", "user:1", "Ada", "EX", 86_400)])
    for line in OPERATIONS.strip().splitlines():
        yield from _command(system, line, is_operation=True)
    (system.data / "audit.pub").write_text(admin(system, "audit", "key"))
    for line in COMMANDS.strip().splitlines():
        yield from _command(system, line, is_operation=False)
    yield from (("exit-codes", exit_code(system, line, folder=system.data)) for line in MISTAKES.strip().splitlines())
    yield from (("metrics", line) for line in _metrics(system))
    for line in LAST_COMMANDS.strip().splitlines():
        yield from _command(system, line, is_operation=True)


def _metrics(system):
    def page():
        text = fetch(system.nodes[0].http, "/metrics")[1]
        return all(series in text for series in MEASURED) and text

    consul = Client(system.nodes[0].consul)
    with socket.create_server(("127.0.0.1", 0)) as target:
        consul.register("probed", Check={"TCP": f"127.0.0.1:{target.getsockname()[1]}", "Interval": "1s"})
        measured = wait_for(f"the metrics {MEASURED}", page, every=0.25)
        consul.deregister("probed")
    return metrics("http", measured)


def _command(system, line, is_operation):
    done = run_line(system, f"{line} --json", folder=system.data)
    yield "exit-codes", f"{done.returncode} polder {line} --json"
    printed = json.loads(done.stdout or "{}")
    name = "polder " + re.split(r" --(?!finish)", line)[0] + " --json "
    paths = (f"{name}.{field}" for field in printed) if is_operation else json_paths(name, printed)
    yield from (("json-fields", path) for path in paths)


def _consul(consul):
    consul.register("web", Port=80, Tags=["v1"], Meta={"env": "test"}, Check={"TTL": "1h", "Status": "passing"})
    wait_for("the node to register itself", lambda: consul.passing("consul") and consul.passing("polder"))
    session = consul.put("session/create", {"Name": "lock", "TTL": "1h"})
    yield from json_paths("PUT /v1/session/create ", session)
    yield from json_paths("PUT /v1/session/renew/ID ", consul.put(f"session/renew/{session['ID']}"))
    yield from json_paths("GET /v1/session/info/ID ", consul.get(f"session/info/{session['ID']}"))
    consul.put("kv/lock", b"held", acquire=session["ID"])
    for key in ("lock", "absent"):
        answer = consul.request("PUT", "txn", [{"KV": {"Verb": "get", "Key": key}}])
        yield from json_paths(f"PUT /v1/txn {answer.status} ", answer.json())
    for path in CONSUL_READS.split():
        answer = consul.request("GET", path)
        yield from json_paths(f"GET /v1/{path} ", answer.json())
        headers = (name.lower() for name in answer.headers)
        yield from (f"GET /v1/{path} header {name}" for name in headers if name.startswith("x-consul-"))
