"""The manual's steps for replacing a node, a master key and certificates, typed by an unprivileged operator."""

import re
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from .harness import proc, upkeep
from .harness.alerting import Receiver
from .harness.cluster import BINARY, READY_SECONDS, ROOT
from .harness.encrypted import SMALL_FILES, EncryptedNodes, contents
from .harness.production import POLICIES, Operator, Production, commands
from .harness.upkeep import ENCRYPTION, NODES, TLS, assert_fails

USAGE, REFUSED = 2, 6


@pytest.fixture
def operator() -> Iterator[Operator]:
    with Operator() as user:
        user.environment |= {"POLDER_ENCRYPTION_CHECK_INTERVAL": "1s", "POLDER_ALERTS_INTERVAL": "300ms"}
        yield user


def test_a_replacement_works_like_the_node_that_it_replaces(operator: Operator) -> None:
    with Receiver() as hook:
        cluster = Production(operator).init()
        upkeep.configure(cluster, f'[alerts.webhook]\nurl = "{hook.url}"\n[placement]\nrepair_after = "1h"\n')
        cluster.start().use()
        operator.run("\n".join(POLICIES))
        upkeep.schedule_backups(cluster)
        join = upkeep.join_command(cluster, 4)

        assert_fails(operator, f"{join} --set encryption.key=", REFUSED, "the cluster is encrypted")
        operator.run("mv master.key kept.key")
        assert_fails(operator, join, REFUSED, "cannot read the key file")
        operator.run("polder encryption new-key master.key")
        assert_fails(operator, join, REFUSED, "and the cluster's is fingerprint:")
        operator.run("mv kept.key master.key")

        operator.kill(cluster.process(3))
        operator.start("n4", join)
        cluster.wait_ready(4)
        assert re.search(r"Problem: node 3 is missing: [^\\]*\n", operator.attempt("polder backup kit").stdout)
        remove = " && ".join(f"{{ {line}\n}}" for line in commands(NODES, "Remove a node", {" 4": " 3"}))
        proc.wait_for("the repair", lambda: operator.attempt(remove).returncode == 0, 180, 1)
        assert upkeep.findings(cluster, "settings-differ") == []
        assert "join.token" not in operator.run("polder backup kit --out kit")
        inherited = operator.run("cat kit/nodes/n4.toml")
        for setting in ('placement.repair_after = "1h"', "encryption.key = ", "alerts.webhook.url is set"):
            assert setting in inherited

        assert operator.stop("n4") == 0
        assert [name for name, data in contents(operator.home / "n4").items() if b"ada@example" in data] == []
        operator.start("n4", f"{join} --set registry.datacenter=dc2")
        cluster.wait_ready(4)
        nodes = operator.json("polder encryption status")["nodes"]
        assert {node["node"]: node["master_key"] for node in nodes} == dict.fromkeys((1, 2, 4), nodes[0]["master_key"])
        differs = ['registry.datacenter is "dc1" on n1 n2, and "dc2" on n4']
        proc.wait_for("the finding", lambda: upkeep.findings(cluster, "settings-differ") == differs, every=0.5)
        operator.run("polder backup create --to backups")
        upkeep.assert_restores(cluster, "master.key")

        new_node = f"--profile {cluster.name} --http https://127.0.0.1:{cluster.port('http', 4)}"
        operator.run(f"polder alerts set node-down --for 0s {new_node}")
        operator.kill(cluster.process(1), cluster.process(2))
        proc.wait_for("an alert from the new node", lambda: hook.statuses("node-down/n1"))


def test_a_node_that_cannot_back_up_joins_only_on_request(operator: Operator) -> None:
    cluster = Production(operator, nodes=1).create()
    operator.run("polder encryption new-key backup.key")
    operator.run("polder backup schedule --to backups --master-key /proc/self/cwd/backup.key")
    join = upkeep.join_command(cluster, 2)
    # In another folder, only the new node misses the key.
    assert_fails(operator, f"mkdir elsewhere; cd elsewhere; {join}", REFUSED, "it cannot take part in the backups")
    operator.start("n2", f"env -C elsewhere {join} --set join.inherit=false")
    cluster.wait_ready(2)
    differs = ["encryption.key is not set on n2, and set on n1"]
    proc.wait_for("the finding", lambda: upkeep.findings(cluster, "settings-differ") == differs, every=0.5)


def test_a_node_that_joins_while_encryption_is_turned_on_is_encrypted() -> None:
    with Receiver() as hook, EncryptedNodes({**SMALL_FILES, "alerts.webhook.url": hook.url}) as system:
        path, name = system.new_key("master.key")
        system.start().stop_node(1)
        system.configure(1, path)
        system.start_node(1)
        system.wait_ready()
        assert "encryption.key is not set on n1 n3, and set on n2" in system.admin(0, "doctor")[1]

        system.kill_node(2)
        system.data_of(2).rename(system.data / "lost")
        settings, system.settings = system.settings, SMALL_FILES
        system.start_node(2)
        assert system.processes[2].wait(READY_SECONDS) == REFUSED, "no secret is sent without TLS"
        assert "it lacks `alerts.webhook.url`" in system.log(2)
        system.settings = settings
        system.start_node(2)
        system.wait_ready()
        assert [node["master_key"] for node in system.encryption("status")] == [None, name, name]


def test_the_old_master_key_can_be_destroyed_after_a_change(operator: Operator) -> None:
    cluster = Production(operator, nodes=1).create()
    upkeep.schedule_backups(cluster)
    new_key, *rotation = commands(ENCRYPTION, "Change the master key", {"/etc/polder": operator.home})
    name = operator.json(new_key)["master_key"]
    assert_fails(operator, "polder backup rewrap --master-key next.key", 1, "--previous-key")
    assert_fails(operator, rotation[1], 1, "the schedule still writes with")

    table = re.findall(r"(?s)### Change the master key.*?```toml\n(.*?)```", (ROOT / ENCRYPTION).read_text())[0]
    table = textwrap.dedent(table).replace("/etc/polder", str(operator.home))
    config = cluster.folder / "n1/polder.toml"
    operator.write(config, re.sub(r"\[encryption\]\n.*\n", table, config.read_text()))
    assert f"Oldest master key needed: {name}\n" in operator.run("\n".join(rotation))
    kept = operator.json("polder backup kit --out kit")["items"]
    assert re.search(r'(?m)^encryption.key = ".*/next.key"$', operator.run("cat kit/nodes/n1.toml"))
    assert [item["which"] for item in kept if item["what"] == "master key"] == [name]
    operator.run(f"rm master.key; sed -i /previous_keys/d {config}")
    operator.stop(cluster.process(1))
    upkeep.assert_restores(cluster.start(), "next.key")

    operator.run("polder alerts set master-key-failing --for 0s; mv next.key kept.key")
    upkeep.wait_alert(cluster, "master-key-failing", "cannot read the key file")
    operator.run("polder encryption new-key next.key")
    upkeep.wait_alert(cluster, "master-key-failing", "the data keys do not unwrap")
    assert len(upkeep.findings(cluster, "master-key-failing")) == 1
    operator.run("mv kept.key next.key")
    upkeep.wait_resolved(cluster, "master-key-failing")


def test_renewal_keeps_names_and_owner(operator: Operator) -> None:
    cluster = Production(operator, "cluster", nodes=1).create("--extra-hosts lb.example")
    certs, first = cluster.folder / "n1/certs", upkeep.served_certificate(cluster)
    assert "lb.example" in first["hosts"]

    def assert_loaded() -> None:
        serial = operator.json(f"polder cert show {certs}/node.crt")["certificates"][0]["serial"]
        proc.wait_for("the reload", lambda: upkeep.served_certificate(cluster)["serial"] == serial, every=0.3)
        assert serial != first["serial"]
        assert upkeep.served_certificate(cluster)["hosts"] == first["hosts"]

    operator.follow(TLS, "Renew a node's certificate", {"/etc/polder/certs": certs})
    assert_loaded()
    # As the user of the tests, who may be root.
    subprocess.run([BINARY, "cert", "renew", certs / "node.crt", "--dir", certs, "--new-key"], check=True)
    key = (certs / "node.key").stat()
    assert (key.st_uid, key.st_mode & 0o777) == (operator.home.stat().st_uid, 0o600)
    assert_loaded()

    root = Path(cluster.root_files()[1])
    before = root.read_bytes()
    operator.follow(TLS, "Renew a client's certificate")
    assert root.read_bytes() != before
    operator.run("polder status --profile prod")

    operator.follow(TLS, "Revocation and expiry", {"client.app.crt": f"{root} {root}.previous"})
    operator.run("polder cert ca --dir other")
    assert_fails(operator, f"polder cert renew {root} --dir cluster/ca", USAGE, "it is revoked")
    assert_fails(operator, f"polder cert renew {root} --dir other", USAGE, "another CA")
    assert_fails(operator, "polder cert renew other/ca.crt --dir other", USAGE, "not a node's or client's")


def test_an_alert_names_users_until_they_have_a_later_certificate(operator: Operator) -> None:
    cluster, rule = Production(operator, "cluster", nodes=1).create(), "client-certificate-expiring"

    def connect(user: str) -> redis.Redis:
        stem = cluster.folder / f"ca/client.{user}"
        files = {"ssl_ca_certs": cluster.root_files()[0], "ssl_certfile": f"{stem}.crt", "ssl_keyfile": f"{stem}.key"}
        client = redis.Redis("127.0.0.1", cluster.port("redis"), ssl=True, **files)
        assert client.ping()
        return client

    for user, days in (("ada", 3), ("bob", 5)):
        operator.run(f"polder user create {user} --role admin --no-password")
        operator.run(f"polder cert client {user} --dir cluster/ca --lifetime {days}d")
        connect(user).close()
    upkeep.wait_alert(cluster, rule, "expire: ada (in 3.0 days), bob (in 5.0 days).")
    operator.stop(cluster.process(1))
    cluster.start()
    operator.run(f"polder alerts set {rule} --threshold 4")
    upkeep.wait_alert(cluster, rule, "expire: ada (in 3.0 days).")

    with connect("ada"):
        operator.run("polder cert renew cluster/ca/client.ada.crt --dir cluster/ca --lifetime 365d")
        connect("ada").close()
        operator.run(f"polder alerts set {rule} --reset")
        upkeep.wait_alert(cluster, rule, "expire: ada (in 3.0 days), bob")
    upkeep.wait_alert(cluster, rule, "expire: bob")
    operator.run("polder user delete bob")
    upkeep.wait_resolved(cluster, rule)
