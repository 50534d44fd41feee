"""Imports from etcd and Consul keep revisions, indexes and locks, and the Consul port behaves as its callers expect."""

import json
import os
import signal
import subprocess
import urllib.request
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest

from .etcd import Etcd, b64
from .etcd_users import Client as EtcdClient
from .harness import proc
from .harness.consul import LOOPBACK, Client, RealConsul
from .harness.nodes import Nodes
from .harness.resp import ask
from .harness.restores import succeeds

LOCKS = 10
ALL_KEYS = {"key": b64("\0"), "range_end": b64("\0")}
PASSING = {"TTL": "1h", "Status": "passing"}


@pytest.fixture
def system():
    with Nodes({}, nodes=1, discovery=True).start() as nodes:
        yield nodes


@pytest.fixture
def target(system):
    return EtcdClient(f"http://{LOOPBACK}:{system.nodes[0].etcd}")


@pytest.fixture
def source():
    """An etcd with a compacted history, later changes, and locks that each have a holder and a waiter."""
    with Etcd() as etcd:
        client = EtcdClient(etcd.endpoint)
        for number in range(60):
            put(client, f"config/{number % 20}", str(number))
        client.ask("kv/compaction", {"revision": 40})
        client.ask("kv/deleterange", {"key": b64("config/1"), "range_end": b64("config/2")})
        client.ask("kv/txn", {"success": [{"request_put": {"key": b64(key), "value": b64("both")}} for key in "ba"]})
        for lock in range(LOCKS):
            # The holder's key sorts after the waiter's in every other lock.
            for lease in sorted((100 + 2 * lock, 101 + 2 * lock), reverse=lock % 2 == 0):
                client.ask("lease/grant", {"ID": lease, "TTL": 600})
                put(client, f"lock{lock}/{lease:x}", "", lease=lease)
        yield client


def put(client, key, value, **more):
    return int(client.ask("kv/put", {"key": b64(key), "value": b64(value), **more})["header"]["revision"])


def contents(client, **more):
    return client.ask("kv/range", ALL_KEYS | more).get("kvs", [])


def revision(client):
    return int(client.ask("kv/range", {"key": b64("none")})["header"]["revision"])


def watch(client, start, count):
    """The first `count` events from a revision on, or "compacted"."""
    body = json.dumps({"create_request": ALL_KEYS | {"start_revision": start}}).encode()
    events = []
    with urllib.request.urlopen(f"{client.endpoint}/v3/watch", body, timeout=proc.DEADLINE_SECONDS) as stream:
        while len(events) < count:
            result = json.loads(stream.readline())["result"]
            if result.get("compact_revision"):
                return "compacted"
            events += result.get("events", [])
    return events[:count]


def import_words(system, location, port, *words):
    # The default progress file is in the working directory, which tests share.
    state = ["--state", system.data / "import.json"]
    return [*system.command, "import", location, "--to", f"{LOOPBACK}:{port}", *state, *words]


def run_import(system, location, port, *words):
    done = subprocess.run(import_words(system, location, port, *words), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def locate(source, kind, folder):
    if kind == "live":
        return source.endpoint.replace("http", "etcd")
    words = ["etcdctl", "--endpoints", source.endpoint, "snapshot", "save", folder / "etcd.db"]
    subprocess.run(words, check=True, capture_output=True, env={**os.environ, "ETCDCTL_API": "3"})
    return str(folder / "etcd.db")


@pytest.mark.parametrize("kind", ["snapshot", "live"])
def test_keys_keep_their_revisions_and_history(system, source, target, kind, tmp_path):
    run_import(system, locate(source, kind, tmp_path), system.nodes[0].etcd)
    last = revision(source)
    assert contents(target) == contents(source)
    assert contents(target, revision=50) == contents(source, revision=50)
    assert watch(target, 45, 40) == watch(source, 45, 40)
    assert watch(target, 30, 1) == "compacted"
    written = put(target, "after", "1")
    assert written > last
    assert int(watch(target, last + 1, 1)[0]["kv"]["mod_revision"]) == written


@pytest.mark.parametrize("kind", ["snapshot", "live"])
def test_no_lock_changes_hands(system, source, target, kind, tmp_path):
    run_import(system, locate(source, kind, tmp_path), system.nodes[0].etcd)
    with ThreadPoolExecutor(LOCKS) as pool:
        for lock in range(LOCKS):
            holder, waiter = sorted((100 + 2 * lock, 101 + 2 * lock), reverse=lock % 2 == 0)
            waiting = pool.submit(target.ask, "lock/lock", {"name": b64(f"lock{lock}"), "lease": waiter})
            held = target.ask("lock/lock", {"name": b64(f"lock{lock}"), "lease": holder})
            assert b64decode(held["key"]) == f"lock{lock}/{holder:x}".encode()
            released = int(target.ask("lease/revoke", {"ID": holder})["header"]["revision"])
            assert int(waiting.result()["header"]["revision"]) >= released


def test_an_import_into_the_redis_port_names_the_right_one(system, source):
    words = import_words(system, locate(source, "live", None), system.nodes[0].redis)
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert "name the port of listen.etcd" in done.stderr


def test_an_import_waits_for_a_bandwidth_quota_and_names_a_storage_quota(system, source, target, tmp_path):
    for number in range(3):
        put(source, f"large/{number}", "v" * 600_000)
    words = import_words(system, locate(source, "live", None), system.nodes[0].etcd)
    succeeds(system.nodes[0], "quota", "set", "namespace", "coordination", "--bandwidth", "700kB")
    subprocess.run(words, check=True, cwd=tmp_path)
    succeeds(system.nodes[0], "quota", "remove", "namespace", "coordination")
    assert contents(target) == contents(source)
    succeeds(system.nodes[0], "namespace", "set", "coordination", "--storage", "1MB")
    done = subprocess.run([*words, "--replace"], capture_output=True, text=True, check=False, cwd=tmp_path)
    assert "has reached its storage quota" in done.stderr


def test_a_target_with_data_goes_on_above_both(system, source, target):
    before = max(put(target, "own", str(number)) for number in range(200))
    assert before > revision(source)
    run_import(system, source.endpoint.replace("http", "etcd"), system.nodes[0].etcd, "--replace")
    assert [kv for kv in contents(target) if kv["key"] != b64("own")] == contents(source)
    assert watch(target, before + 1, 1) == "compacted"
    assert put(target, "after", "1") > before


def test_a_followed_etcd_is_copied_until_the_switch(system, source, target):
    words = import_words(system, source.endpoint.replace("http", "etcd"), system.nodes[0].etcd, "--follow")
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as follower:
        try:
            for number in range(3):
                put(source, f"late/{number}", "1")
                source.ask("lease/revoke", {"ID": 100 + number})
                proc.wait_for("the target to follow", lambda: contents(target) == contents(source))
        finally:
            follower.send_signal(signal.SIGINT)
        said = follower.communicate()[0]
    assert follower.returncode == 0, said
    leases = [sorted(lease["ID"] for lease in side.ask("lease/leases", {})["leases"]) for side in (target, source)]
    assert leases[0] == leases[1]


def test_pages_count_the_remaining_keys_as_in_etcd(source, target):
    def pages(client):
        for number in range(300):
            at = put(client, f"paged/{number:03}", "v")
        client.ask("kv/deleterange", {"key": b64("paged/1"), "range_end": b64("paged/2")})
        found = []
        for listed_at in (at, 0):
            start = b"paged/"
            while start:
                asked = {
                    "key": b64encode(start).decode(),
                    "range_end": b64("paged0"),
                    "limit": 70,
                    "revision": listed_at,
                }
                page = client.ask("kv/range", asked)
                found.append((page["count"], len(page["kvs"])))
                start = page.get("more") and b64decode(page["kvs"][-1]["key"]) + b"\0"
                put(client, f"paged/z{len(found)}", "meanwhile")
        return found

    assert pages(target) == pages(source)


def test_consul_keeps_its_indexes_and_locks(system):
    target = Client(system.nodes[0].consul)
    with RealConsul() as real:
        source = real.client()
        for number in range(150):
            source.put(f"kv/app/{number % 7}", str(number).encode())
        holder, waiter = (source.put("session/create", {"TTL": "10m", "LockDelay": "1ms"})["ID"] for _ in range(2))
        assert source.put("kv/lock", b"leader", acquire=holder)
        listed = source.request("GET", "kv/?recurse")
        run_import(system, f"consul://{LOOPBACK}:{source.port}", system.nodes[0].consul)
    assert target.get("kv/?recurse") == listed.json()
    assert (target.put("kv/lock", acquire=waiter), target.put(f"session/renew/{holder}")[0]["ID"]) == (False, holder)
    assert target.put("kv/app/0", b"changed", cas=listed.json()[0]["ModifyIndex"])
    assert target.request("GET", "kv/app/0", index=listed.index, wait="1h").index > listed.index
    target.put(f"session/destroy/{holder}")
    proc.wait_for("the waiter to get the lock", lambda: target.put("kv/lock", acquire=waiter))
    assert target.get("kv/lock")[0]["LockIndex"] == 2


def test_a_lock_outlasts_its_instances_registration_and_another_import_takes_nothing_back(system):
    target = Client(system.nodes[0].consul)
    with RealConsul() as real:
        source = real.client()
        source.register("web", Check=PASSING)
        proc.wait_for("Consul's catalog", lambda: source.get("health/checks/web"))
        session = source.put("session/create", {"Checks": ["serfHealth", "service:web"]})["ID"]
        assert all(source.put(f"kv/{key}", b"v", acquire=session) for key in ("kept", "released"))
        source.put("kv/same", b"v")
        location = f"consul://{LOOPBACK}:{source.port}"
        run_import(system, location, target.port)
        target.register("web", Check=PASSING)
        assert target.put("kv/released", b"v", release=session)
        assert all(target.put("kv/same", value) for value in (b"w", b"v"))
        before = target.get("kv/?recurse")
        again = subprocess.run(import_words(system, location, target.port), capture_output=True, text=True, check=False)
    assert "key released: the target has another value or holder" in again.stdout + again.stderr
    assert (target.get("kv/?recurse"), before[0]["Session"]) == (before, session)
    assert target.get(f"session/info/{session}")[0]["NodeChecks"] == ["serfHealth", "service:web"]
    target.put("agent/check/fail/service:web")
    proc.wait_for("the failed check to release the lock", lambda: "Session" not in target.get("kv/kept")[0])


def test_another_import_lowers_no_index_of_a_deleted_key_or_a_lock(system):
    target = Client(system.nodes[0].consul)
    with RealConsul() as real, ThreadPoolExecutor(1) as pool:
        source, location = real.client(), f"consul://{LOOPBACK}:{real.client().port}"
        source.put("kv/gone", b"v")
        run_import(system, location, target.port)
        for client in (source, target):
            assert client.put("kv/lock", b"v", acquire=client.put("session/create", {})["ID"])
        target.call("DELETE", "kv/gone")
        absent, [held] = target.request("GET", "kv/gone").index, target.get("kv/lock")
        blocked = pool.submit(target.get, "kv/gone", index=absent, wait="1h")
        run_import(system, location, target.port, "--replace")
        assert blocked.result()[0]["ModifyIndex"] > absent
    [lock] = target.get("kv/lock")
    assert (lock["LockIndex"], lock["CreateIndex"]) == (held["LockIndex"] + 1, held["CreateIndex"])


def test_a_replaced_key_gets_a_higher_index(system):
    target = Client(system.nodes[0].consul)
    with RealConsul() as real, ThreadPoolExecutor(1) as pool:
        location = f"consul://{LOOPBACK}:{real.client().port}"
        real.client().put("kv/key", b"old")
        run_import(system, location, target.port)
        target.put("kv/key", b"new")
        before = target.request("GET", "kv/key").index
        blocked = pool.submit(target.get, "kv/key", index=before, wait="1h")
        run_import(system, location, target.port, "--replace")
        [entry] = blocked.result()
    assert (entry["Value"], entry["ModifyIndex"] > before) == (b64("old"), True)


@pytest.mark.parametrize("path", ["catalog/deregister", "agent/force-leave/h4"])
def test_removing_a_node_releases_its_locks(system, path):
    consul = Client(system.nodes[0].consul)
    for node in ("h4", "h5"):
        check = {"CheckID": "serfHealth", "Name": "serf", "Status": "passing"}
        consul.put("catalog/register", {"Node": node, "Address": "192.0.2.4", "Check": check})
        assert consul.put(f"kv/{node}", acquire=consul.put("session/create", {"Node": node})["ID"])
    consul.put(path, {"Node": "h4"})
    proc.wait_for("the lock to be released", lambda: "Session" not in consul.get("kv/h4")[0])
    assert [session["Node"] for session in consul.get("session/list")] == ["h5"]


def test_callers_can_share_one_agent_and_settings_choose_the_versions():
    settings = {"registry.shared_agent": "central", "versions.redis": "7.2.4", "versions.etcd": "3.6.1"}
    with Nodes(settings | {"versions.consul": "1.15.2"}, nodes=1, discovery=True).start() as system:
        node = system.nodes[0]
        deployer, application, runner = (Client(node.consul, source=f"127.0.0.{last}") for last in (11, 12, 13))
        for caller in (deployer, runner):
            caller.register("web", ID="web-1", Address="127.0.0.12", Port=80, Check={"TTL": "1h"})
        application.put("agent/check/pass/service:web-1")
        assert (deployer.passing("web"), list(application.get("agent/services"))) == (["web-1"], ["web-1"])
        runner.deregister("web-1")
        assert deployer.get("catalog/service/web") == []

        assert b"redis_version:7.2.4\r\n" in ask(node.redis, "INFO", "server")
        assert EtcdClient(f"http://{LOOPBACK}:{node.etcd}").ask("maintenance/status", {})["version"] == "3.6.1"
        assert runner.get("agent/version")["HumanVersion"] == runner.get("agent/self")["Config"]["Version"] == "1.15.2"


def test_unusual_input_gets_consuls_status(system):
    def answers(consul):
        def register(name, **fields):
            return "agent/service/register", {"Name": name, **fields}

        requests = [
            register("float", Check={"TTL": 1.5e10}),
            register("both", Check={"HTTP": f"http://{LOOPBACK}:9/", "TCP": f"{LOOPBACK}:9", "Interval": "1h"}),
            register("local", Check={"TCP": ":9", "Interval": "1h"}),
            ("agent/service/register", b'{"Name": "trailing"} and more'),
            ("agent/service/register", b'{"Name": "latin", "Tags": ["caf\xe9"]}'),
            ("session/create", b"null"),
            ("txn", [{"KV": {"Verb": "set", "Key": "bytes", "Value": [104, 105]}}]),
        ]
        statuses = [consul.request("PUT", path, body).status for path, body in requests]
        return statuses, consul.request("OPTIONS", "kv/x").status, consul.get("kv/bytes")[0]["Value"]

    consul = Client(system.nodes[0].consul)
    with RealConsul() as real:
        assert answers(consul) == answers(real.client()) == ([200] * 7, 200, b64("hi"))
    consul.register("ported", Kind="typical", Ports=[{"Name": "http", "Port": 80, "Default": True}])
    assert consul.get("agent/services")["ported"]["Ports"] == [{"Name": "http", "Port": 80, "Default": True}]
    for count, status in ((128, 200), (129, 413)):
        operations = [{"KV": {"Verb": "set", "Key": f"many/{number}"}} for number in range(count)]
        assert consul.request("PUT", "txn", operations).status == status


def test_indexes_rise_with_every_change_of_a_result(system):
    consul = Client(system.nodes[0].consul)
    consul.register("web", Check=PASSING)
    consul.register("plain")
    for path, change in (
        ("catalog/service/web", "check/fail/service:web"),
        ("health/state/any", "service/deregister/plain"),
    ):
        before = consul.request("GET", path).index
        consul.put(f"agent/{change}")
        assert consul.request("GET", path, index=before, wait="1h").index > before
