"""Steps that the tests of keys, certificates and joining share."""

import json
import re
import ssl
from typing import Any

import redis

from . import proc
from .production import Operator, Production, commands

NODES = "docs/operate/nodes.md"
REPLACE = "Replace or change a node"
ENCRYPTION = "docs/secure/encryption.md"
TLS = "docs/secure/tls.md"
LISTENERS = ("redis", "redis_cluster", "peer", "http", "etcd", "consul", "dns")
PERSONAL_KEY = "user:ada:email"


def configure(cluster: Production, text: str) -> None:
    """Appends tables to the configuration of the initial nodes."""
    for number in cluster.numbers:
        cluster.operator.run(f"cat >> {cluster.name}/n{number}/polder.toml", text)


def join_command(cluster: Production, number: int) -> str:
    """Creates a token as the manual says, and returns the manual's command for the new node, with ports of its own."""
    places = {"db1.example": f"127.0.0.1:{cluster.port('peer')}", "/var/lib/polder": f"n{number}"}
    create, join = commands(NODES, "Add a node", places)
    ports = " ".join(f"--set listen.{kind}=127.0.0.1:{cluster.port(kind, number)}" for kind in LISTENERS)
    return f"env {join.replace('…', cluster.operator.run(create).split()[0])} {ports}"


def assert_fails(operator: Operator, command: str, code: int, text: str) -> None:
    done = operator.attempt(command)
    said = done.stdout + done.stderr
    assert (done.returncode, text in said) == (code, True), said


def without_token(join: str) -> str:
    return re.sub(r"POLDER_JOIN_TOKEN=\S+", "", join)


def _replacement(operator: Operator, number: int, member: str, flags: str = "") -> str:
    """The manual's command that replaces a stopped node, run in a folder that the operator cannot write."""
    places = {"db1.example": member, "/var/lib/polder": operator.home / f"n{number}", "node 3": f"node {number}{flags}"}
    _, create, join = commands(NODES, REPLACE, places)
    token = proc.wait_for(f"node {number} to count as stopped", lambda: operator.attempt(create).stdout, every=0.2)
    return f"env -C / {join.replace('…', token.strip())}"


def replace_command(cluster: Production, number: int, place: int) -> str:
    """The command that replaces a node, with the ports of node `place`."""
    ports = " ".join(f"--set listen.{kind}=127.0.0.1:{cluster.port(kind, place)}" for kind in LISTENERS)
    return f"{_replacement(cluster.operator, number, f'127.0.0.1:{cluster.port(LISTENERS[2])}')} {ports}"


def replace_disks_without_tls(operator: Operator, host: str) -> None:
    """A node joins another at `host`, and gets new disks: with its old token, with none, and with one that replaces it."""
    ports = Production(operator)
    member, http = f"{host}:{ports.port('peer')}", f" --http {host}:{ports.port('http')}"
    first, second = (" ".join(f"--set listen.{k}={host}:{ports.port(k, n)}" for k in LISTENERS) for n in (1, 2))

    def run(number: int, command: str) -> None:
        operator.start(f"n{number}", command)
        status = f"polder status --json --http {host}:{ports.port('http', number)}"
        proc.wait_for("readiness", lambda: json.loads(operator.attempt(status).stdout).get("ready"), every=0.2)

    run(1, f"polder start --set data_dir=n1 --set cluster=plain --set protected_mode=false {first}")
    # Shards have one replica, which must not move to a disk that is about to be lost.
    operator.run(f"polder cluster admission token{http}; polder cluster pause{http}")
    create, join = commands(NODES, "Add a node", {"db1.example": member, "/var/lib/polder": operator.home / "n2"})
    join = f"env -C / {join.replace('…', operator.run(create + http).strip())} {second}"
    run(2, join)
    with redis.Redis(host, ports.port("redis")) as client:
        client.set("kept", "value")
    for disk, command in enumerate((join, f"{without_token(join)} --set node=2 --set cluster=plain", None)):
        operator.kill("n2")
        operator.run(f"mv n2 old-disk-{disk}")
        run(2, command or f"{_replacement(operator, 2, member, http)} {second}")
        with redis.Redis(host, ports.port("redis", 2)) as client:
            assert client.get("kept") == b"value"
    operator.kill("n2")
    run(2, without_token(join))


def alert(cluster: Production, rule: str) -> str:
    """The summaries of a rule's firing alerts."""
    alerts = cluster.api("GET", "/alerts")["alerts"]
    return " ".join(found["summary"] for found in alerts if (found["rule"], found["state"]) == (rule, "firing"))


def wait_alert(cluster: Production, rule: str, text: str) -> None:
    proc.wait_for(f"{rule} to say {text!r}", lambda: text in alert(cluster, rule), 120, 0.2)


def wait_resolved(cluster: Production, rule: str) -> None:
    proc.wait_for(f"{rule} to be resolved", lambda: not alert(cluster, rule), every=0.2)


def findings(cluster: Production, check: str) -> list[str]:
    """The messages of one check of `polder doctor`."""
    found = json.loads(cluster.operator.attempt("polder doctor --json").stdout)["findings"]
    return [finding["message"] for finding in found if finding["check"] == check]


def served_certificate(cluster: Production, number: int = 1) -> dict[str, Any]:
    """The certificate that a node presents, as `polder cert show` describes it."""
    cluster.operator.write("served.crt", ssl.get_server_certificate(("127.0.0.1", cluster.port("http", number))))
    return cluster.operator.json("polder cert show served.crt")["certificates"][0]


def schedule_backups(cluster: Production) -> None:
    """Stores personal data, and backs it up with subject keys."""
    with cluster.redis("shop") as client:
        client.set(PERSONAL_KEY, "ada@example.org")
    cluster.operator.run("polder backup schedule --to backups --subject-keys subject-keys")


def assert_restores(cluster: Production, master_key: str) -> None:
    """All backups open with this key alone, and bring the personal data back."""
    source = f"--from backups --master-key '{master_key}'"
    cluster.operator.run(f"polder backup verify {source}")
    cluster.operator.run(f"polder backup restore {source} --subject-keys subject-keys --namespace shop --as copy")
    with cluster.redis("copy") as client:
        assert client.get(PERSONAL_KEY) == b"ada@example.org"
