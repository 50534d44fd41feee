"""What a restore must not bring back, and what must not stand in its way."""

import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path

import pytest

from e2e.harness import proc
from e2e.harness.cluster import ADMIN_SECONDS, CONSUL_OFFSET
from e2e.harness.contents import Etcd, connect
from e2e.harness.nodes import Nodes
from e2e.harness.resp import ask
from e2e.harness.restores import polder, succeeds

SETTINGS = {"namespaces.cluster.shards": 1}
# With the longest user names that are stored inline, these take more than one page of the comparison.
MANY_SESSIONS = 1000


@pytest.fixture
def node() -> Iterator:
    with Nodes(SETTINGS, nodes=1, discovery=True).start() as system:
        yield system.nodes[0]


def call(port: int, path: str, body: object = None, method: str | None = None):
    """The JSON answer, or `None` for 404."""
    data, headers = None if body is None else json.dumps(body).encode(), {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=ADMIN_SECONDS) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code != HTTPStatus.NOT_FOUND:
            raise
        return None


def sessions(node, path: str = "", **body: object):
    return call(node.http, f"/api/v1/sessions{path}", body)


def data_of(node, *ids: str) -> list:
    return [(sessions(node, "/read", id=one) or {}).get("data") for one in ids]


def access(node) -> list:
    listings = [call(node.http, f"/api/v1/{path}") for path in ("users", "roles", "api-tokens", "revoked-certificates")]
    return [*listings, ask(node.redis, "ACL", "LIST")]


def test_revocations_of_cluster_users_outlive_a_rollback(node, tmp_path: Path) -> None:
    succeeds(node, "role", "create", "support", "--right", "view")
    succeeds(node, "user", "create", "admin", "--role", "admin", "--no-password")
    ask(node.redis, "ACL", "SETUSER", "ann", "on", ">old", "~*", "+@all")
    succeeds(node, "user", "grant", "ann", "admin", "support")
    succeeds(node, "user", "token", "create", "ann")
    connect(node).set("state", "before")
    at = succeeds(node, "backup", "create", "--to", tmp_path)["restorable_until_ms"]

    succeeds(node, "user", "delete", "admin")
    succeeds(node, "role", "delete", "support")
    succeeds(node, "user", "revoke", "ann", "admin")
    succeeds(node, "user", "token", "revoke", succeeds(node, "user", "token", "list")["tokens"][0]["id"])
    succeeds(node, "user", "cert", "revoke", "1f")
    ask(node.redis, "ACL", "SETUSER", "ann", "resetpass", ">new")
    connect(node).set("state", "after")
    revoked = access(node)

    succeeds(node, "restore", "--from", tmp_path, "--at", at, "--replace")
    assert access(node) == revoked
    assert connect(node, user="ann", password="new").get("state") == b"before"

    undone = succeeds(node, "restore", "--from", tmp_path, "--replace", "--replace-users")
    assert undone["access"]["users"]["added"] == ["admin"]
    assert "undoes the revocations" in str(undone["notes"])


def test_revoked_sessions_stay_revoked(node, tmp_path: Path) -> None:
    large, crowd = "x" * 1000, "c" * 180
    kept, revoked, rotated = (sessions(node, user="ann", data=large)["id"] for _ in range(3))
    crowd_ids = [sessions(node, user=crowd, data=1)["id"] for _ in range(MANY_SESSIONS)]
    succeeds(node, "backup", "create", "--to", tmp_path)
    sessions(node, "/update", id=kept, data="later")
    sessions(node, "/revoke", id=revoked)
    sessions(node, "/rotate", id=rotated)
    for one in crowd_ids[:20]:
        sessions(node, "/revoke", id=one)
    survivors = sessions(node, "/query", user=crowd, limit=1000)["sessions"]

    restore = ["restore", "--from", tmp_path, "--replace"]
    succeeds(node, *restore)
    assert data_of(node, kept, revoked, rotated) == [large, None, None]
    assert sessions(node, "/query", user=crowd, limit=1000)["sessions"] == survivors
    assert sessions(node, "/revoke-all", user=crowd)["revoked"] == MANY_SESSIONS - 20

    succeeds(node, *restore, "--namespace", "sessions")
    assert [one["user"] for one in sessions(node, "/query")["sessions"]] == ["ann"]

    succeeds(node, "namespace", "delete", "sessions", "--accept-data-loss")
    assert "no sessions" in str(succeeds(node, *restore)["notes"])
    assert data_of(node, kept, revoked) == [None, None]
    succeeds(node, *restore, "--replace-users")
    assert data_of(node, kept, revoked) == [large, large]


def test_revocations_of_etcd_users_outlive_a_rollback(node, tmp_path: Path) -> None:
    def etcdctl(line: str) -> bool:
        options = [f"--endpoints=127.0.0.1:{node.etcd}", "--command-timeout=60s", "--dial-timeout=60s"]
        return subprocess.run(["etcdctl", *options, *line.split()], capture_output=True, check=False).returncode == 0

    for name in ("root", "ann", "bob", "cy"):
        assert etcdctl(f"user add {name}:old")
        assert etcdctl(f"user grant-role {name} root")
    succeeds(node, "backup", "create", "--to", tmp_path)
    for line in ("user delete ann", "user delete bob", "user add bob:new", "user grant-role bob root"):
        assert etcdctl(line)
    assert etcdctl("user revoke-role cy root")
    assert etcdctl("auth enable")

    succeeds(node, "restore", "--from", tmp_path, "--replace")
    logins = ["root:old", "ann:old", "bob:old", "bob:new", "cy:old", ""]
    assert [login for login in logins if etcdctl(f"--user={login} get key")] == ["root:old", "bob:new"]


def test_a_copy_keeps_its_keys_despite_a_wrong_retention_rule(node, tmp_path: Path) -> None:
    connect(node).set("order:1", "paid")
    Etcd(node).put("order:1", "paid")
    succeeds(node, "backup", "create", "--to", tmp_path)
    rollback = ("restore", "--from", tmp_path, "--replace", "--dry-run")
    assert "retention" not in str(succeeds(node, *rollback)["notes"])
    for name in ("default", "coordination"):
        succeeds(node, "privacy", "retention", "set", name, "order:*", "1s")
        done = succeeds(node, "restore", "--from", tmp_path, "--namespace", name, "--as", f"{name}-2")
        assert "does not get the retention rules" in str(done["notes"])
        assert f'{name} has retention rules for "order:*"' in " ".join(succeeds(node, *rollback)["notes"])

    # These are younger than the copies.
    connect(node).set("order:2", "paid")
    Etcd(node).put("order:2", "paid")
    proc.wait_for("the rules to delete", lambda: not connect(node).keys() and list(Etcd(node).dump()) == [None])
    assert connect(node, "default-2").ttl("order:1") == -1
    assert b"order:1" in Etcd(node, "coordination-2").dump()


def test_a_rebuilt_cluster_ignores_reads_and_keeps_its_revocations(node, tmp_path: Path) -> None:
    call(node.redis + CONSUL_OFFSET, "/v1/kv/flag", 1, "PUT")
    succeeds(node, "user", "create", "admin", "--role", "admin", "--no-password")
    succeeds(node, "audit", "rule", "add", "--writes", "--keys", "payment:*")
    succeeds(node, "privacy", "hold", "add", "ann", "--reason", "case 7")
    session = sessions(node, user="ann", data=1)["id"]
    succeeds(node, "backup", "create", "--to", tmp_path)

    with Nodes(SETTINGS, discovery=True).start() as system:
        # The first node leads the system shard, so this one forwards every step.
        new = system.nodes[2]
        consul = new.redis + CONSUL_OFFSET
        proc.wait_for("the nodes in the registry", lambda: call(consul, "/v1/catalog/nodes"))
        assert (connect(new).get("key"), data_of(new, session), Etcd(new).dump()) == (None, [None], {None: {}})
        call(consul, "/v1/kv/written", 1, "PUT")
        assert polder(new, "restore", "--from", tmp_path)[1]["error"]["code"] == "namespace_not_empty"
        call(consul, "/v1/kv/written", method="DELETE")
        # With this, the new cluster has a key of pseudonyms before the hold arrives.
        call(new.http, "/api/v1/privacy/erasures/query", {"subject": "ann"})
        succeeds(new, "restore", "--from", tmp_path)
        assert polder(new, "privacy", "erase", "ann")[1]["error"]["code"] == "legal_hold"
        assert (call(consul, "/v1/kv/flag?raw"), data_of(new, session)) == (1, [1])

        succeeds(new, "user", "delete", "admin")
        sessions(new, "/revoke", id=session)
        succeeds(new, "privacy", "hold", "remove", 1)
        revoked = access(new)
        succeeds(new, "restore", "--from", tmp_path, "--replace")
        assert (access(new), data_of(new, session)) == (revoked, [None])
        assert call(new.http, "/api/v1/privacy")["holds"] == []
