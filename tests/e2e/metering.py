"""Metering of every port, of storage and of traffic between zones; turning it off; and its records in a restore."""

import base64
import json
import os
import socket
import subprocess
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection

from .admin_api import call, polder
from .cost import Client, ask, cost, metered, set_up, usage, wait_flushed
from .harness import consul, dig, proc
from .harness.nodes import Nodes
from .harness.report import Report, main
from .harness.resp import Connection
from .harness.restores import succeeds
from .harness.sessions import Sessions

SETTINGS = {"namespaces.cluster.shards": 1, "limits.memory.active_table": "1MiB"}
VALUE = "v" * 20_000


def foreign_namespace(report: Report, system: Nodes) -> None:
    assert polder(system, "namespace create metering --layout coordination")[0] == 0
    key = {"namespace": "metering", "key": "gas"}
    assert call(system.nodes[0], "POST", "/data/etcd/put", key | {"value": "7"})[0] == 200
    code, said = ask(system, "enable")
    report.check("an application's namespace is not taken over", code == 2 and "holds other data" in said, said)
    call(system.nodes[0], "POST", "/data/etcd/delete", key)
    report.equal("an empty one is", cost(system, "enable")["enabled"], True)


def ports(report: Report, system: Nodes) -> None:
    """One write and one read of `VALUE` through each port. Framing adds far less than the value, so copies can be counted."""
    node, registry, sessions = system.nodes[0], consul.Client(system.nodes[0].consul), Sessions(system)

    def redis() -> None:
        with Connection(node.redis) as connection:
            connection.pipeline([["SET", "k", VALUE], ["GET", "k"]])

    def redis_cluster() -> None:
        with Connection(system.nodes[system.wait_leader("cluster")].cluster) as connection:
            connection.pipeline([["SET", "k", VALUE], ["GET", "k"]])

    def etcd() -> None:
        for words in (["put", "k", VALUE], ["get", "k"]):
            etcdctl = ["etcdctl", f"--endpoints={node.host}:{node.etcd}", f"--command-timeout={proc.DEADLINE_SECONDS}s"]
            subprocess.run([*etcdctl, *words], check=True, capture_output=True)

    def etcd_json() -> None:
        for path, more in (("put", {"value": base64.b64encode(VALUE.encode()).decode()}), ("range", {})):
            with closing(HTTPConnection(node.host, node.etcd, timeout=proc.DEADLINE_SECONDS)) as connection:
                connection.request("POST", f"/v3/kv/{path}", json.dumps({"key": "aw==", **more}))
                connection.getresponse().read()

    def data_api_etcd() -> None:
        for path, more in (("put", {"value": VALUE}), ("range", {})):
            call(node, "POST", f"/data/etcd/{path}", {"namespace": "coordination", "key": "k", **more})

    def data_api_redis() -> None:
        call(node, "POST", "/data/redis", {"namespace": "default", "commands": [["SET", "k", VALUE], ["GET", "k"]]})

    def consul_kv() -> None:
        registry.put("kv/k", VALUE.encode())
        registry.get("kv/k")

    def session() -> None:
        sessions.call("read", id=sessions.create("ann", data={"k": VALUE}), touch=False)

    # The first request creates its namespace, and is not metered.
    registry.register("web", Port=80)
    sessions.create("ann")
    for work, namespace in [
        (redis, "default"),
        (redis_cluster, "cluster"),
        (etcd, "coordination"),
        (etcd_json, "coordination"),
        (data_api_etcd, "coordination"),
        (data_api_redis, "default"),
        (consul_kv, "registry"),
        (session, "sessions"),
    ]:
        wait_flushed(system, 0)
        before = usage(system, namespace, ["default"])
        work()

        def added(namespace: str = namespace, before: Counter = before) -> list:
            found = usage(system, namespace, ["default"]) - before
            copies = {name: amount // len(VALUE) for name, amount in found.items()}
            # Two followers get the write. A gateway in another zone than the leader adds the write and the read.
            crosses = copies.get("bytes_between_zones") in (2, 3, 4)
            return [found["requests"], copies.get("bytes_in"), copies.get("bytes_out"), crosses, found["cpu_ns"] > 0]

        report.becomes(f"{work.__name__}: requests, bytes, zones and CPU", added, [2, 1, 1, True, True])


def dns(report: Report, system: Nodes) -> None:
    total = lambda: metered(system, ["default"], "registry")
    before = total()
    with dig.connect(system.nodes[0].dns, socket.SOCK_DGRAM) as client:
        sent = client.send(dig.query(1, "web.service.consul"))
        wanted = Counter(requests=1, bytes_in=sent, bytes_out=len(client.recv(4096)))
    report.becomes("dns: the question and both packets", lambda: total() - before, wanted)


def storage(report: Report, system: Nodes) -> None:
    """Both namespaces are measured at the same moments, so their ratio does not depend on time. They share table files."""
    with Connection(system.nodes[0].redis) as loader:
        for part in range(8):
            for namespace, values in (("shop", 5), ("attic", 100)):
                loader.call("AUTH", f"{namespace}/loader", "secret")
                loader.pipeline([["SET", f"{part}:{n}", os.urandom(10_000)] for n in range(values)])

    def stored() -> Counter:
        return Counter(
            {it["namespace"]: it["usage"]["storage_kib_seconds"] for it in cost(system, "report")["namespaces"]}
        )

    for index in range(system.count):
        wait_flushed(system, index)
    before = stored()
    added = proc.wait_for("a measurement", lambda: stored() - before)
    report.check(
        "twenty times the data costs about twenty times as much", 15 < added["attic"] / added["shop"] < 25, added
    )
    report.note(f"storage of 20 times the data: {added['attic'] / added['shop']:.1f} times")
    report.equal("the cluster's own data is free", [added["system"], added["metering"]], [0, 0])


def restore(report: Report, system: Nodes) -> None:
    client = Client(system, 0, "ann")
    client.run(5)
    report.becomes("requests are metered", lambda: metered(system), client.counts)
    cost(system, "budget shop 5")
    succeeds(system.nodes[0], "backup", "create", "--to", system.data / "backup")
    with Nodes(SETTINGS, nodes=1).start() as fresh:
        succeeds(fresh.nodes[0], "restore", "--from", system.data / "backup")
        report.equal("a new cluster gets the budgets", cost(fresh, "prices")["budgets"], {"shop": "5.00"})
        later = Client(fresh, 0, "ann")
        later.run(2)
        report.becomes("and continues the records", lambda: metered(fresh), client.counts + later.counts)

        cost(fresh, "disable")
        report.check("a report says that metering is off", "Metering is off" in ask(fresh, "report")[1])
        Client(fresh, 0, "bob").run(2)
        # A stopping node writes or discards all that it has counted.
        fresh.stop_node(0)
        fresh.start_node(0)
        fresh.wait_ready()
        report.becomes("disabled metering keeps its records only", lambda: metered(fresh), client.counts + later.counts)


def body(report: Report) -> None:
    with Nodes(SETTINGS, zones="abc", discovery=True).start() as system:
        set_up(system)
        for case in (foreign_namespace, ports, dns, storage, restore):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("metering", body)
