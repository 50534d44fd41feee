"""Workloads on the etcd, Consul, DNS and ZooKeeper ports, besides the counters."""

import base64
import json
import os
import random
import socket
import subprocess

from e2e.harness import dig
from e2e.harness.zookeeper_wire import Change, Mode, Op, add_watch, create, delete, exists, request

from .clients import Https, UnavailableError, encoded, zookeeper
from .cluster import USER, Cluster
from .load import Steps

# Leases outlast a fault, so that a request never finds its own lease expired.
LEASE_SECONDS = 30
INSTANCES = 10
SERVFAIL = 2
WATCHED = "counter-etcd-"


def etcd_leases(cluster: Cluster) -> Steps:
    """Takes locks in a transaction, under leases that are revoked or left to expire."""
    with Https(cluster, "etcd") as client:
        while True:
            lease = client.call("POST", "/v3/lease/grant", {"TTL": LEASE_SECONDS})["ID"]
            key = encoded(f"expiring:{lease}")
            is_free = {"key": key, "target": "CREATE", "create_revision": 0}
            lock = {"compare": [is_free], "success": [{"request_put": {"key": key, "lease": lease}}]}
            assert client.call("POST", "/v3/kv/txn", lock)["succeeded"]
            yield
            # A new leader restarts every lease, so abandoned ones pile up while faults go on.
            if random.random() < 0.9:
                client.call("POST", "/v3/lease/revoke", {"ID": lease})
            yield


class EtcdWatcher:
    """Follows the counters over gRPC, and resumes at any node. The versions of each key must be consecutive."""

    def __init__(self) -> None:
        self.revision = 0
        self.versions: dict[str, int] = {}

    def run(self, cluster: Cluster) -> Steps:
        line = f"watch {WATCHED} --prefix --rev {self.revision + 1} --write-out json"
        command = cluster.etcdctl_command(random.randrange(cluster.count), line, USER)
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            try:
                os.set_blocking(process.stdout.fileno(), False)
                rest = b""
                while process.poll() is None:
                    *responses, rest = (rest + (process.stdout.read() or b"")).split(b"\n")
                    for response in responses:
                        self._receive(json.loads(response))
                    yield
                raise UnavailableError(process.stderr.read())
            finally:
                process.kill()

    def _receive(self, response: dict) -> None:
        assert not response["CompactRevision"], f"revision {self.revision + 1} is compacted: {response}"
        for event in response["Events"] or []:
            key, version = base64.b64decode(event["kv"]["key"]).decode(), event["kv"]["version"]
            last, self.versions[key], self.revision = self.versions.get(key, 0), version, event["kv"]["mod_revision"]
            assert version == last + 1, f"version {version} of {key} follows {last}"

    def stored_versions(self, cluster: Cluster) -> dict[str, int]:
        found = json.loads(cluster.etcdctl(0, f"get {WATCHED} --prefix --write-out json"))["kvs"]
        return {base64.b64decode(kv["key"]).decode(): kv["version"] for kv in found}


def register_database(cluster: Cluster) -> None:
    """The instance that `dns` asks for."""
    with Https(cluster, "consul") as client:
        client.call("PUT", "/v1/agent/service/register", {"Name": "db", "Address": "127.0.0.1", "Port": 5432})


def consul_services(cluster: Cluster) -> Steps:
    """Replaces instances that have TTL checks. A blocking query from before a change must return it."""
    with Https(cluster, "consul") as client:
        while True:
            name, tag = f"web-{random.randrange(INSTANCES)}", os.urandom(8).hex()
            client.call("GET", "/v1/health/service/web")
            index = client.headers["X-Consul-Index"]
            instance = {"Name": "web", "ID": name, "Tags": [tag], "Check": {"TTL": "5s"}}
            client.call("PUT", "/v1/agent/service/register", instance)
            yield
            found = client.call("GET", f"/v1/health/service/web?consistent&index={index}&wait=30s")
            assert [tag] in [entry["Service"]["Tags"] for entry in found]
            change = random.choice((f"check/pass/service:{name}", f"service/deregister/{name}"))
            client.call("PUT", f"/v1/agent/{change}")
            yield


def dns(cluster: Cluster) -> Steps:
    """Asks over UDP for an instance that is always there."""
    with dig.connect(random.choice(cluster.nodes).dns, socket.SOCK_DGRAM) as resolver:
        # A datagram that a killed node had received gets neither an answer nor an error.
        resolver.settimeout(5)
        while True:
            resolver.send(dig.query(1, "db.service.consul"))
            _, code, answers = dig.header(resolver.recv(512))
            if code == SERVFAIL:
                raise UnavailableError("SERVFAIL")
            assert (code, answers) == (0, 1)
            yield


def zookeeper_watches(cluster: Cluster) -> Steps:
    """One session creates and deletes ephemeral znodes. Another must get each event before it sees the change."""
    with zookeeper(cluster) as writer, zookeeper(cluster) as watcher:
        watcher.ok(add_watch("/", recursive=True))
        while True:
            path = writer.ok(create("/lock-", mode=Mode.EPHEMERAL_SEQUENTIAL))
            yield
            writer.ok(delete(path))
            watcher.pipeline([request(Op.SYNC, "/"), exists(path)])
            assert [event.change for event in watcher.events if event.path == path] == [Change.CREATED, Change.DELETED]
            yield
