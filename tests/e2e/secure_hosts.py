"""Three hosts in network namespaces, set up by `polder init` alone. redis-py, etcdctl, the command line and a kube-apiserver work over
TLS, a fourth host joins with a token, and a capture of the hosts' links holds no key and no value. The same capture of a plain cluster
finds them on every port that carries data."""

import os
import shutil
import sys
from pathlib import Path

import redis

from .harness import namespace
from .harness.apiserver import NAMESPACE, Api, ApiServer, Resource
from .harness.capture import Capture
from .harness.machines import Machines
from .harness.report import main
from .harness.setup import DOCTOR, Shell

NAMES = [f"db{number}.polder.test" for number in (1, 2, 3)]
# It resolves to the first host, whose certificate does not hold it.
ALIAS = "alias.polder.test"
REDIS, CLUSTER, PEER, HTTP, ETCD = 6379, 7379, 8379, 9379, 2379
CLIENTS = ("redis", "cluster", "etcd", "kube")
MARKERS = [f"marker-{client}-{part}" for client in CLIENTS for part in ("key", "value")]


def name_hosts(shell, machines):
    """Gives the machines names, in this test's own mount namespace."""
    lines = [f"{address} {name}" for address, name in zip(machines.addresses, NAMES)]
    hosts = shell.folder / "hosts"
    hosts.write_text("\n".join(["127.0.0.1 localhost", *lines, f"{machines.addresses[0]} {ALIAS}", ""]))
    code, said = shell.run("mount", "--bind", hosts, "/etc/hosts")
    assert code == 0, said
    shell.stack.callback(shell.run, "umount", "/etc/hosts")


def write_markers(report, shell, label, admin):
    """Writes and reads the markers through each client. `admin` is the folder with root's certificate, or `None` for plain text."""
    ca, cert, key = (admin and str(admin / name) for name in ("ca.crt", "client.root.crt", "client.root.key"))
    tls = {"ssl": True, "ssl_check_hostname": True, "ssl_ca_certs": ca, "ssl_certfile": cert, "ssl_keyfile": key}
    options = {"decode_responses": True, **(tls if admin else {})}
    redis.Redis(NAMES[0], REDIS, **options).set("marker-redis-key", "marker-redis-value")
    read = [redis.Redis(name, REDIS, **options).get("marker-redis-key") for name in NAMES]
    report.equal(f"{label}: redis-py reads from every host", read, ["marker-redis-value"] * 3)

    sharded = redis.RedisCluster(NAMES[1], CLUSTER, **options)
    keys = [f"marker-cluster-key-{number}" for number in range(60)]
    for name in keys:
        sharded.set(name, "marker-cluster-value")
    report.equal(f"{label}: redis-py's cluster client", {sharded.get(name) for name in keys}, {"marker-cluster-value"})
    report.equal(f"{label}: it is sent to names", {node.host for node in sharded.get_nodes()}, set(NAMES))

    endpoints = [f"{'https' if admin else 'http'}://{name}:{ETCD}" for name in NAMES]
    flags = ["--cacert", ca, "--cert", cert, "--key", key] if admin else []
    shell.run("etcdctl", "--endpoints", endpoints[0], *flags, "put", "marker-etcd-key", "marker-etcd-value")
    got = shell.run("etcdctl", "--endpoints", endpoints[2], *flags, "get", "marker-etcd-key")
    report.equal(f"{label}: etcdctl", got, (0, "marker-etcd-key\nmarker-etcd-value\n"))
    code, said = shell.run("etcdctl", "--endpoints", endpoints[0], *flags, "endpoint", "health", "--cluster")
    report.check(f"{label}: etcdctl reaches the members", code == 0 and all(e in said for e in endpoints), said)

    storage = [f"--etcd-cafile={ca}", f"--etcd-certfile={cert}", f"--etcd-keyfile={key}"] if admin else []
    with ApiServer(endpoints, shell.folder / f"apiserver-{label}", storage) as server:
        api, maps = Api(server.port), Resource("v1", "ConfigMap", "configmaps", {"data": {"a": "marker-kube-value"}})
        api.ask(
            "POST", "/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
        )
        created = api.ask("POST", maps.path(), maps.object("marker-kube-key", 1))[0]
        found = api.get(maps.path("marker-kube-key"))["data"]
        report.equal(f"{label}: kube-apiserver", (created, found), (201, {"a": "marker-kube-value"}))
    return options


def secure(report, shell, machines):
    """Only `polder init`, copying, starting, and a token for the fourth host."""
    code, said = shell.cli("init", "--hosts", ", ".join(NAMES), "--zones", "a,b,c", "--out", "out")
    report.equal("polder init", code, 0)
    with Capture([f"port{machine}" for machine in range(4)]) as capture:
        for machine in range(3):
            folder = shutil.move(shell.folder / f"out/n{machine + 1}", shell.folder / f"host{machine}")
            shell.start(
                f"n{machine + 1}", "start", "--config", Path(folder, "polder.toml"), inside=machines.inside(machine)
            )
        shell.cli("profile", "add", "test", "out/admin", "--use")
        for name in NAMES:
            shell.wait_ready(name)
        options = write_markers(report, shell, "TLS", shell.folder / "out/admin")
        try:
            refusal = redis.Redis(ALIAS, REDIS, retry=None, **options).ping()
        except redis.ConnectionError as error:
            refusal = str(error)
        report.check("redis-py does verify names", "Hostname mismatch" in str(refusal), refusal)
        code, said = shell.cli(*DOCTOR)
        report.check("polder doctor has no warning", code == 0 and "Checked 3 of 3" in said, said)

        token = shell.json("cluster", "token")["token"]
        shell.start("n4", "join", NAMES[1], "--data-dir", "n4", inside=machines.inside(3), POLDER_JOIN_TOKEN=token)
        shell.wait_ready(machines.addresses[3], "--profile", "test")
        got = redis.Redis(machines.addresses[3], REDIS, **options).get("marker-redis-key")
        report.equal("a fourth host joins with a token and serves over TLS", got, "marker-redis-value")
        shell.cli("cluster", "drain", "1")
        report.becomes("replicas are copied to it", lambda: shell.json("cluster", "plan")["draining"], {"1": 0})
    report.equal("the capture lost no frame", capture.dropped, 0)
    sizes = {port: capture.bytes_at(port) for port in (REDIS, CLUSTER, PEER, HTTP, ETCD)}
    report.check("it has traffic of every port", all(sizes.values()), sizes)
    report.note(f"{sum(sizes.values()):,} bytes captured")
    secrets = [*MARKERS, token.split(".")[2]]
    report.equal(
        "it holds no key, no value and no token", [text for text in secrets if capture.holds(text.encode())], []
    )
    for number in range(1, 5):
        shell.processes[f"n{number}"].kill()
        shell.processes[f"n{number}"].wait()


def plain(report, shell, machines):
    """The control: without TLS, the same capture finds every marker."""
    ports = {"redis": REDIS, "redis_cluster": CLUSTER, "peer": PEER, "http": HTTP, "etcd": ETCD}
    lines = ["protected_mode = false", *(f'listen.{key} = "0.0.0.0:{port}"' for key, port in ports.items())]
    lines += [f'peers.{number}.host = "{name}"' for number, name in enumerate(NAMES, 1)]
    (shell.folder / "plain.toml").write_text("\n".join(lines))
    with Capture([f"port{machine}" for machine in range(3)]) as capture:
        for machine in range(3):
            own = {"POLDER_NODE": str(machine + 1), "POLDER_DATA_DIR": f"plain{machine}"}
            shell.start(f"plain{machine}", "start", "--config", "plain.toml", inside=machines.inside(machine), **own)
        shell.cli("profile", "use", "--none")
        for name in NAMES:
            shell.wait_ready(name)
        write_markers(report, shell, "plain", None)
    for marker in MARKERS:
        port = {"redis": REDIS, "cluster": CLUSTER}.get(marker.split("-")[1], ETCD)
        found = capture.ports_with(marker.encode())
        report.check(f"plain: {marker} is seen on port {port} and between the nodes", {port, PEER} <= found, found)
    critical = {f["check"] for f in shell.json("doctor", "--http", NAMES[0])["findings"] if f["severity"] == "critical"}
    wanted = {"plain-clients", "plain-peers", "auth-not-required", "default-user-open", "etcd-auth-off"}
    report.equal("polder doctor calls the plain cluster critical", critical, wanted)


def body(report):
    """The part's checks."""
    if os.geteuid() != 0:
        report.skip("three hosts", "network namespaces and packet capture need root")
        return
    namespace.prepare()
    with Machines(4) as machines, Shell() as shell:
        name_hosts(shell, machines)
        secure(report, shell, machines)
        plain(report, shell, machines)


if __name__ == "__main__":
    if os.geteuid() == 0 and "inside" not in sys.argv:
        words = namespace.enter(["--mount", sys.executable, "-m", __spec__.name, "inside"])
        os.execvp(words[0], words)
    main("secure-hosts", body)
