"""Key versions and tokens of a real Vault, and certificates that run out while nodes serve."""

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from .harness import conda, proc, upkeep
from .harness.nodes import Nodes
from .harness.production import Operator, Production, commands
from .harness.restores import polder, succeeds
from .harness.standby import Follower
from .harness.vault import VAULT_TOKEN, Vault

RULE = "master-key-failing"
POLICY = 'path "transit/+/polder" { capabilities = ["update"] }'
TOKEN_SECONDS = 30


@pytest.fixture
def operator() -> Iterator[Operator]:
    with Operator() as user:
        yield user


@pytest.fixture
def vault_key(operator: Operator) -> Iterator[str]:
    """The URL of a transit key, whose token is in the file `token`. The operator's `vault` command is logged in."""
    with ExitStack() as stack:
        vault = Vault(stack, SimpleNamespace(data=operator.home, environment=operator.environment))
        vault.new_key("polder")
        shutil.copy(conda.program("vault-2.0", "vault"), operator.home / "bin")
        operator.write(ca := operator.home / "vault-ca.pem", vault.ca.read_text())
        operator.environment |= {"VAULT_ADDR": vault.origin, "VAULT_CACERT": str(ca), "VAULT_TOKEN": VAULT_TOKEN}
        operator.run("vault policy write polder -", POLICY)
        new_token(operator, "-period=72h")
        yield f"vault:{vault.origin}/transit/polder?token_file={operator.home}/token"


def new_token(operator: Operator, flags: str) -> None:
    operator.run(f"vault token create -orphan -policy=polder -field=token {flags} > next; mv next token")


def needed_versions(operator: Operator) -> set[str]:
    timelines = operator.json("polder backup list --from backups")["timelines"]
    labels = (label for timeline in timelines for label in timeline["master_key_versions"])
    return {label.removeprefix("vault:transit/polder@") for label in labels}


def test_backups_are_restored_after_vault_has_retired_their_version(operator: Operator, vault_key: str) -> None:
    cluster = Production(operator).create(master_key=vault_key)
    upkeep.schedule_backups(cluster)
    operator.run("polder backup create --to backups; polder backup create --to forgotten")
    operator.run("polder backup schedule --full-every 6s")
    proc.wait_for("merged objects", lambda: any((operator.home / "backups").rglob("*.pack")), 120, 1)
    assert needed_versions(operator) == {"v1"}

    example = "vault:https://vault.example:8200/transit/polder"
    said = operator.follow(upkeep.ENCRYPTION, "Rotate a key in Vault", {example: f"'{vault_key}'"})
    assert "Oldest master key needed: vault:transit/polder@v2\n" in said[-2]
    operator.run("vault write transit/keys/polder/config min_encryption_version=2")
    operator.run("vault write transit/keys/polder/trim min_available_version=2")
    operator.kill(*map(cluster.process, cluster.numbers))
    upkeep.assert_restores(cluster.start(), vault_key)
    assert needed_versions(operator) == {"v2"}
    refusal = operator.attempt(f"polder backup verify --from forgotten --master-key '{vault_key}'").stderr
    assert "polder@v1, and Vault has retired" in refusal


def test_a_rotation_in_vault_alone_reaches_the_writers(operator: Operator, vault_key: str) -> None:
    operator.environment["POLDER_ENCRYPTION_CHECK_INTERVAL"] = "1s"
    cluster = Production(operator, nodes=1).create(master_key=vault_key)
    upkeep.schedule_backups(cluster)
    rotate, rewrap_nodes, *_, retire = commands(upkeep.ENCRYPTION, "Rotate a key in Vault")
    operator.run(rotate)
    proc.wait_for("the new version", lambda: needed_versions(operator) == {"v1", "v2"}, every=0.5)
    assert operator.json("polder backup list")["oldest_master_key"] == "vault:transit/polder@v1"

    operator.run(f"polder alerts set {RULE} --for 0s; {retire}")
    upkeep.wait_alert(cluster, RULE, "Vault has retired")
    operator.run(rewrap_nodes)
    upkeep.wait_resolved(cluster, RULE)


def test_a_token_is_renewed_and_its_end_is_announced(operator: Operator, vault_key: str) -> None:
    new_token(operator, f"-period={TOKEN_SECONDS}s")
    cluster = Production(operator, nodes=1).create(master_key=vault_key)
    time.sleep(1.5 * TOKEN_SECONDS)
    operator.stop(cluster.process(1))
    cluster.start()

    operator.run(f"polder alerts set {RULE} --for 0s")
    new_token(operator, "-ttl=90s -explicit-max-ttl=90s")
    upkeep.wait_alert(cluster, RULE, "the Vault token cannot be renewed")
    upkeep.wait_alert(cluster, RULE, "Vault answered 403")
    new_token(operator, "-period=72h")
    upkeep.wait_resolved(cluster, RULE)


def test_a_follower_renews_its_token(tmp_path: Path) -> None:
    with Nodes({}, nodes=1).start() as source, Nodes({}, nodes=1).start() as standby, ExitStack() as stack:
        vault = Vault(stack, source)
        key, _ = vault.new_key("polder")
        vault.call("sys/policies/acl/polder", {"policy": POLICY})
        succeeds(source.nodes[0], "backup", "schedule", "--to", tmp_path / "a", "--master-key", key)

        def archive_with(token: str) -> tuple:
            vault.call("auth/token/create-orphan", {"id": token, "policies": ["polder"], "period": f"{TOKEN_SECONDS}s"})
            (tmp_path / token).write_text(token)
            return "--from", tmp_path / "a", "--master-key", key.replace(str(vault.token), str(tmp_path / token))

        renewed, unused = archive_with("renewed"), archive_with("unused")
        with Follower(standby, *renewed) as follower:
            follower.catch_up()
            time.sleep(1.5 * TOKEN_SECONDS)
            message = polder(standby.nodes[0], "restore", "--promote", *unused)[1]["error"]["message"]
            assert ("Vault answered 403" in message, "--without-archive" in message) == (True, False)
            succeeds(standby.nodes[0], "restore", "--promote", *renewed)


def test_a_key_that_only_the_schedule_uses_is_tried(operator: Operator, vault_key: str) -> None:
    operator.environment["POLDER_ENCRYPTION_CHECK_INTERVAL"] = "1s"
    cluster = Production(operator, nodes=1).create()
    operator.run(f"polder alerts set {RULE} --for 0s; polder backup schedule --to backups --master-key '{vault_key}'")
    assert upkeep.findings(cluster, RULE) == []
    operator.run("vault token revoke $(cat token)")
    upkeep.wait_alert(cluster, RULE, "Vault answered 403")


def test_nodes_outlive_their_certificates(operator: Operator) -> None:
    cluster = Production(operator, "cluster", nodes=1).create("--extra-hosts lb.example")
    operator.start("n2", join := upkeep.join_command(cluster, 2))
    cluster.wait_ready(2)
    files = "cluster/n1/certs/node.crt n2/join-certs/node.crt"
    brief = operator.json(f"polder cert renew {files} --dir cluster/ca --lifetime 60s")["certificates"]
    time.sleep(max(0, datetime.fromisoformat(brief[1]["not_after"]).timestamp() + 2 - time.time()))
    for number, old in enumerate(brief, 1):
        new = upkeep.served_certificate(cluster, number)
        assert (new["hosts"], new["not_after"] > old["not_after"]) == (old["hosts"], True)
    operator.stop("n2")
    operator.start("n2", join)
    cluster.wait_ready(1, 2)
    assert f"succeeds {brief[1]['serial']}" in operator.run("polder audit query --action renew-certificate --json")

    operator.run("rm cluster/n1/certs/ca.key")
    events = lambda: operator.run("polder events --kind certificate-renewal-failed")
    proc.wait_for("the event", lambda: "no reachable node has the CA's key" in events(), 120, 1)
