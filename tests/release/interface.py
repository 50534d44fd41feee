"""The interface of a program, as sets of lines: what one node shows, and a cluster that is used and then broken."""

import json
import re
import struct

from e2e.harness.proc import DEADLINE_SECONDS, wait_for
from e2e.harness.resp import Connection, ask

from . import features, fixture, openapi
from .clients import admin, api, fetch, run
from .lines import exit_code, json_paths, metrics
from .probes import PROBES

# Series that appear once a node has measured them.
MEASURED = ("polder_round_trip_microseconds{", "polder_stream_group_lag{", "polder_stream_group_pending{")
MEASURED += ("etcd_network_peer_round_trip_time_seconds_bucket{", "polder_replication_lag_seconds{")
MEASURED_OF_SITES = ("polder_site_lag_seconds{", "polder_site_tombstones{", "polder_site_tombstone_bytes{")


def observe(binary, candidates):
    """The lines of each kind that the program offers. Of the kinds in `PROBES`, only the candidates are tried."""
    lines = _observe_cluster(binary)
    for kind, line in _observe_sites(binary):
        lines[kind].add(line)
    with features.node(binary).start() as system:
        for kind, line in features.observe(system):
            lines.setdefault(kind, set()).add(line)
        lines["admin-api"] = set(openapi.lines(api(system.nodes[0], "GET", "openapi.json")))
        for kind, (probe, _) in PROBES.items():
            lines[kind] = {line for line in sorted(candidates[kind]) if probe(system, line)}
    return lines


def _observe_cluster(binary):
    with fixture.Cluster(binary, count=3, later=1).start() as system:
        exit_codes = {*_exit_codes_of_mistakes(system), *_use(system)}
        lines = _redis(system) | {"metrics": _metrics(system)}
        fields = {*_json_fields(system)}
        exit_codes |= {*_fourth_node_joins(system)}
        fields |= {*json_paths("http GET /cluster/map ", system.map())}
        exit_codes |= {*_nodes_leave(system)}
        fields |= {*_json_fields_without_a_majority(system)}
        exit_codes.add(f"{system.stop_node(0)} polder start  (SIGTERM)")
        return lines | {"json-fields": fields, "exit-codes": exit_codes}


def _observe_sites(binary):
    """Yields (kind, line) of a cluster with an available namespace."""

    def page():
        text = fetch(system.nodes[0].http, "/metrics")[1]
        return all(series in text for series in MEASURED_OF_SITES) and text

    system = fixture.Cluster(binary, count=2)
    system.zones = ("a", "b")
    with system.start():
        for line in [
            "namespace create carts --layout single --replicas 1 --site a --site b --conditions site",
            "namespace site add carts a",
        ]:
            yield "exit-codes", exit_code(system, line)
        measured = wait_for(f"the metrics {MEASURED_OF_SITES}", page, every=0.25)
        yield from (("metrics", line) for line in metrics("http", measured) if "polder_site" in line)
        yield "exit-codes", exit_code(system, "namespace site remove carts b --yes")


def _exit_codes_of_mistakes(system):
    (system.data / "broken.toml").write_text("[listen\n")
    (system.data / "broken.rdb").write_text("not an RDB file")
    # One string, whose key is longer than Polder allows. A checksum of zero is not verified.
    key = b"\x80" + struct.pack(">I", 5_000_000) + b"k" * 5_000_000
    (system.data / "long-key.rdb").write_bytes(b"REDIS0009\xfe\x00\x00" + key + b"\x01v\xff" + bytes(8))
    for line in [
        "absent",
        "status --absent",
        "dev --nodes 0",
        "config check --config absent.toml",
        "config check --config broken.toml",
        "config check --set absent=1",
        "config check --set raft.tick=soon",
        "start --config broken.toml",
        "join {peer}",
        "status --http {closed}",
        "cluster plan --http {closed}",
        "cluster drain 99 --http {http}",
        "cluster forget 1 --http {http}",
        "cluster replicas 9 --http {http}",
        "keyspace create default --http {http}",
        "keyspace delete default --http {http}",
        "import absent.rdb --to {redis}",
        "import broken.rdb --to {redis}",
        "import long-key.rdb --to {redis}",
        "scale simulate --policy broken.toml",
    ]:
        yield exit_code(system, line)
    config = system.folder(0) / "polder.toml"
    yield exit_code(system, "start --config {config} --set cluster=release", "it runs already", config=config)


def _use(system):
    """Gives optional fields and metrics something to show, and yields the exit codes of the commands."""
    (system.data / "policy.json").write_text("{}")
    for line in [
        "cluster plan",
        "cluster upgrade --wait",
        "cluster check",
        "keyspace create shop --quota 1GiB --history 30m --revisions 5000",
        "keyspace list",
        "scale policy policy.json",
        "cluster token --ttl 30m --node 97",
        "cluster admission token",
        "cluster reside default eu",
        "cluster split 2 --at 4096",
    ]:
        yield exit_code(system, line + " --http {http}")
    wait_for("the split", lambda: any(shard["slots"][0] == 4096 for shard in system.shards("cluster")))
    yield exit_code(system, "cluster replicas 2 --namespace coordination --http {http}")
    wait_for("a placement decision", lambda: _has_two_replicas(system.map(), "shop"))
    yield exit_code(system, "cluster pause --http {http}")
    wait_for("placement to rest", lambda: _is_at_rest(system.map()))
    system.wait_ready()
    with Connection(system.nodes[0].redis, timeout=DEADLINE_SECONDS) as connection:
        connection.pipeline([("XADD", "jobs", "*", "a", 1), ("XGROUP", "CREATE", "jobs", "all", 0), ("GET", "jobs")])
    fetch(system.nodes[0].etcd, "/v3/kv/put", {"key": "YQ=="})


def _has_two_replicas(cluster_map, keyspace):
    return any(s.get("keyspace") == keyspace and len(s["replicas"]) == 2 for s in cluster_map["shards"].values())


def _is_at_rest(cluster_map):
    return "placement_paused" in cluster_map and not any("moving" in s for s in cluster_map["shards"].values())


def _fourth_node_joins(system):
    """It is refused first, then admitted and drained. Yields exit codes."""
    system.start_node(3)
    yield f"{system.processes.pop(3).wait(DEADLINE_SECONDS)} polder start  (a new node without a token)"
    admin(system, "cluster", "admission", "open")
    system.start_node(3)
    wait_for("the fourth node to join", lambda: system.ready(3) and "4" in system.map()["nodes"])
    admin(system, "cluster", "drain", "4")
    wait_for("the first node to know of the drain", lambda: "draining" in system.map())


def _nodes_leave(system):
    """The fourth node is removed, and two of the other three die. Yields exit codes."""
    admin(system, "cluster", "forget", "4")
    yield f"{system.processes.pop(3).wait(DEADLINE_SECONDS)} polder start  (the node was removed)"
    system.kill_nodes([1, 2])
    wait_for("a shard without a leader", lambda: any(shard["leader"] is None for shard in system.status(0)["shards"]))
    yield exit_code(system, "status --http {http}", "no majority")
    yield exit_code(system, "cluster upgrade --http {http}", "no majority")


def _redis(system):
    node = system.nodes[0]
    commands = {command.decode() for command in ask(node.redis, "COMMAND", "LIST")}
    parameters = {parameter.decode() for parameter in ask(node.redis, "CONFIG", "GET", "*")[::2]}

    def info():
        reply = ask(node.redis, "INFO", "everything")
        return b"slave1:" in reply and reply

    fields = {*_info_fields("INFO", wait_for("INFO to list both followers", info))}
    fields |= {*_info_fields("CLUSTER INFO", ask(node.cluster, "CLUSTER", "INFO"))}
    fields |= {f"CLIENT INFO {name}" for name in re.findall(r"(\S+?)=\S*", ask(node.redis, "CLIENT", "INFO").decode())}
    return {"redis-commands": commands, "redis-config": parameters, "redis-info": fields}


def _info_fields(command, reply):
    section = command
    for line in filter(None, reply.decode().splitlines()):
        if line.startswith("# "):
            section = f"{command} {line[2:].lower()}"
            continue
        name, value = line.split(":", 1)
        # Of the fields that exist once for each command or error, one stands for all.
        if not name.startswith(("cmdstat_", "latency_percentiles_", "errorstat_")) or name.endswith(("_get", "TYPE")):
            yield f"{section} {name}"
            yield from (f"{section} {name} {part}" for part in re.findall(r"(?:^|,)([\w.]+)=", value))


def _metrics(system):
    def pages():
        found = [
            (port, fetch(getattr(node, port), "/metrics")[1]) for node in system.nodes[:3] for port in ("http", "etcd")
        ]
        return found if all(any(series in page for _, page in found) for series in MEASURED) else None

    return {line for port, page in wait_for(f"the metrics {MEASURED}", pages) for line in metrics(port, page)}


def _json_fields(system):
    node = system.nodes[0]
    for path in ("/status", "/cluster/map", "/cluster/plan", "/recovery/logs"):
        yield from json_paths(f"http GET {path} ", json.loads(fetch(node.http, path)[1]))
    token = fetch(node.http, "/cluster/tokens", {"ttl_ms": 1000, "node": 96})[1]
    yield from json_paths("http POST /cluster/tokens ", json.loads(token))
    for path in ("/version", "/health"):
        yield from json_paths(f"etcd GET {path} ", json.loads(fetch(node.etcd, path)[1]))
    for words in (["status", "--json"], ["scale", "policy"]):
        printed = run(system.command[0], *words, "--http", f"127.0.0.1:{node.http}").stdout
        yield from json_paths(f"polder {' '.join(words)} ", json.loads(printed))


def _json_fields_without_a_majority(system):
    def filled(path, field):
        body = json.loads(fetch(system.nodes[0].http, path)[1])
        return field(body) and body

    def has_figures(body):
        return any(evidence.get("value") and evidence.get("seconds") for evidence in body["nodes"][1]["evidence"])

    status = wait_for("evidence of a dead node", lambda: filled("/status", has_figures))
    yield from json_paths("http GET /status .nodes[].evidence", status["nodes"][1]["evidence"])
    plan = wait_for("shards without a majority", lambda: filled("/cluster/plan", lambda body: body["stuck"]))
    yield from json_paths("http GET /cluster/plan .stuck", plan["stuck"])
