"""Steps that the tests of keys, certificates and joining share."""

import json
import ssl
from typing import Any

from . import proc
from .production import Production, commands

NODES = "docs/operate/nodes.md"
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
