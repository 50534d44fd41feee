"""Healthy sites do not wait for an absent one, and the tools around them know of sites."""

import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from .admin_api import call
from .harness import proc, subjects
from .harness.cluster import BINARY
from .harness.nodes import Nodes
from .harness.restores import succeeds
from .harness.sites import REGIONS, Regions, create, log_in, synchronize

INCOMPLETE = 4
SETTINGS = {"namespaces.cluster.shards": 1}
# A request that waits for the system shard outlasts the client's deadline.
ENDLESS_WAITS = {"POLDER_TIMEOUTS_REQUEST": "120s", "POLDER_TIMEOUTS_LEADER_WAIT": "110s"}


@pytest.fixture(scope="module")
def shared():
    with Regions(environment=ENDLESS_WAITS | {"POLDER_AUDIT_ENABLED": "true"}).start() as system:
        yield system


@pytest.fixture
def regions(shared):
    shared.wait_ready()
    return shared


def keys(node, namespace):
    with log_in(node, namespace) as connection:
        return sorted(connection.call("KEYS", "*"))


def test_backups_and_restores_use_a_reachable_site(tmp_path):
    scheduled, single = tmp_path / "scheduled", tmp_path / "single"
    with Nodes(SETTINGS | {"placement.repair_after": "3s"}, zones=REGIONS).start() as system:
        # The oldest site is on the third node, because the helpers ask the first.
        node = system.nodes[0]
        create(node, "carts", sites=("ap", "eu", "us"))
        eu, us, ap = (log_in(one, "carts") for one in system.nodes)
        succeeds(node, "backup", "schedule", "--to", scheduled)
        ap.call("SET", "before", 1)
        synchronize(eu, us, ap)
        before = subjects.restorable(system)

        system.kill_node(2)
        eu.call("SET", "after", 1)
        after = subjects.restorable(system)
        succeeds(node, "backup", "create", "--to", single)
        for name, source, expected in [
            ("early", (scheduled, "--at", before), [b"before"]),
            ("late", (scheduled, "--at", after), [b"after", b"before"]),
            ("once", (single,), [b"after", b"before"]),
        ]:
            succeeds(node, "backup", "restore", "--from", *source, "--namespace", "carts", "--as", name)
            assert keys(node, name) == expected
        replace = ("--namespace", "carts", "--replace", "--yes")
        succeeds(node, "backup", "restore", "--from", scheduled, "--at", before, *replace)
        assert keys(node, "carts") == [b"before"]

        system.start_node(2)

        def states():
            return {site["name"]: site["state"] for site in succeeds(node, "namespace", "show", "carts")["sites"]}

        proc.wait_for("all sites to serve", lambda: states() == dict.fromkeys(REGIONS, "serving"), every=0.2)
        system.wait_ready()
        assert keys(system.nodes[2], "carts@ap") == [b"before"]


def test_a_site_with_a_full_disk_is_not_ready():
    with Nodes(dict(SETTINGS), zones=REGIONS).start() as system:
        create(system.nodes[0], "carts")

        def restart_us(reserve):
            system.stop_node(1)
            system.settings["limits.log.reserve"] = reserve
            system.start_node(1)

        def says(index, namespace, text):
            try:
                return text in system.get(index, f"/readyz?namespace={namespace}")[1].decode()
            except OSError:
                return False

        # A reserve beyond the free space makes the disk count as full.
        restart_us("1024GiB")
        proc.wait_for("a full site", lambda: says(1, "carts", "has no majority with free disk space"))
        assert system.get(1, "/readyz?namespace=carts")[0] == 503
        proc.wait_for("the others", lambda: says(0, "carts", "ready\n") and says(1, "default", "ready\n"))
        restart_us("64MiB")
        proc.wait_for("free space", lambda: says(1, "carts", "ready\n"))


def test_audited_commands_run_in_a_cut_off_region_and_are_recorded_later(regions):
    create(regions.nodes[0], "audited")
    us = log_in(regions.nodes[1], "audited")
    us.call("SET", "k", 1)
    with regions.cut("us"):
        for command in ("FLUSHDB", "SCRIPT FLUSH", "CONFIG SET slowlog-max-len 7"):
            assert us.call(*command.split()) == "OK"
        assert us.call("DBSIZE") == 0

    def outcomes():
        lines = regions.admin(0, "audit", "tail", "--json")[1].splitlines()
        return [json.loads(line)["outcome"] for line in lines if "flushdb" in line]

    proc.wait_for("the records", lambda: outcomes() == ["started", "success"], every=0.2)


def test_a_dry_run_lists_what_cannot_merge(regions, tmp_path):
    node = regions.nodes[0]
    create(node, "imported")
    # An RDB file with the string `plain` and the list `queue`.
    dump = tmp_path / "dump.rdb"
    dump.write_bytes(b"REDIS0003\xfe\x00\x00\x05plain\x01v\x01\x05queue\x01\x01a\xff")

    def run(namespace, *flags):
        words = ("--to", f"127.0.0.1:{node.redis}", "--namespace", namespace, "--state", tmp_path / "state", *flags)
        done = subprocess.run([BINARY, "import", dump, *words, "--json"], capture_output=True, check=False)
        report = json.loads(done.stdout)
        return done.returncode, report["keys"], [one["named"] for one in report["not_moved"].values()]

    assert run("default", "--dry-run") == (0, 2, [])
    assert run("imported", "--dry-run") == (INCOMPLETE, 1, [["0: queue"]])
    assert keys(node, "imported") == []
    assert run("imported") == (INCOMPLETE, 1, [["0: queue"]])


def test_metered_traffic_is_what_the_links_carry(regions):
    node = regions.nodes[0]
    succeeds(node, "cost", "enable")
    create(node, "metered", sites=REGIONS)
    connections = [log_in(one, "metered") for one in regions.nodes]

    def carried():
        pages = "".join(regions.get(index, "/metrics")[1].decode() for index in range(regions.count))
        return sum(map(float, re.findall(r"^polder_peer_sent_bytes_total\S* (\S+)$", pages, re.MULTILINE)))

    def metered():
        status, answer = call(node, "POST", "/cost/usage/query", {"namespace": "metered"})
        return sum(record["usage"]["bytes_between_zones"] for record in answer["records"]) if status == 200 else 0

    before = carried()
    for number in range(150):
        connections[0].call("SET", number, os.urandom(100_000))
    synchronize(*connections)
    total = carried() - before
    assert total > 2 * 150 * 100_000
    proc.wait_for("the usage records", lambda: metered() > 0.9 * total, every=0.2)
    assert metered() < 1.1 * (carried() - before)


def test_an_idempotency_key_is_recorded_in_a_cut_off_site(regions):
    eu, us, _ = regions.nodes
    create(eu, "orders")

    def post(node, key, *commands, namespace="orders", scope="site"):
        headers = {"Idempotency-Key": key, "Polder-Idempotency-Scope": scope}
        body = {"namespace": namespace, "commands": [command.split() for command in commands]}
        status, answer = call(node, "POST", "/data/redis", body, headers)
        return answer["replies"] if status == 200 else answer["error"]["code"]

    with regions.cut("us"):
        with ThreadPoolExecutor(8) as pool:
            answers = list(pool.map(lambda _: post(us, "first", "INCR n", "INCRBYFLOAT f 0.5"), range(8)))
        assert answers == [[1, "0.5"]] * 8
        assert post(us, "first", "INCR other") == "idempotency_key_reused"
        assert [post(us, "read", "INCR n", "GET n") for _ in range(2)] == [[2, "2"], "response_not_stored"]
        assert post(us, "refused", "RPUSH list 1")[0]["error"].startswith("NOMERGE")
    synchronize(log_in(eu, "orders"), log_in(us, "orders"))
    assert post(eu, "first", "INCR n", "INCRBYFLOAT f 0.5") == [1, "0.5"]
    assert post(eu, "new", "INCR n", namespace="orders@us") == [3]
    assert post(eu, "new", "INCR n", namespace="default") == post(eu, "new", "INCR n", scope="eu") == "invalid_argument"
    with log_in(us, "orders") as connection:
        records = connection.call("KEYS", "polder:idempotency:*")
        assert len(records) >= 3
        assert all(0 < connection.call("TTL", record) <= 86_400 for record in records)


def test_a_wait_for_sites_does_not_confirm_what_a_restore_discards(tmp_path):
    with Nodes(dict(SETTINGS), zones=REGIONS).start() as system:
        node = system.nodes[0]
        create(node, "carts", sites=REGIONS)
        succeeds(node, "backup", "create", "--to", tmp_path)
        system.kill_node(2)
        eu = log_in(node, "carts")
        eu.call("SET", "paid", 1)
        with ThreadPoolExecutor(1) as pool:
            confirmed = pool.submit(eu.call, "POLDER", "WAITSITES", 2, 0)
            succeeds(node, "backup", "restore", "--from", tmp_path, "--namespace", "carts", "--replace", "--yes")
            system.start_node(2)
            assert confirmed.result() < 2
        assert keys(node, "carts") == []


def test_a_namespace_that_is_created_in_an_outage_starts_on_the_other_nodes():
    with Nodes(dict(SETTINGS), zones=REGIONS).start() as system:
        node = system.nodes[0]
        # The first creation waits until every node has registered.
        create(node, "early")
        system.kill_node(2)
        succeeds(node, "namespace", "create", "late", "--layout", "sharded", "--shards", 3, "--replicas", 1)
        late = [shard for shard in system.status(0)["shards"] if shard["namespace"] == "late"]
        assert len(late) == 3
        assert all(3 not in shard["replicas"] for shard in late)
        flags = ("--layout=single", "--replicas=1", "--site=eu", "--site=ap")
        code, said = system.admin(0, "namespace", "create", "far", *flags)
        assert code == 1
        assert "cannot start until nodes return: n3" in said
