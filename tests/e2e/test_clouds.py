"""Backups and restores on emulators of the clouds' stores, directly and through a proxy."""

import os
import subprocess
from contextlib import contextmanager, nullcontext
from email.utils import formatdate

import pytest

from .harness import proc
from .harness.clouds import azurite, google, send
from .harness.nodes import Nodes
from .harness.outside import forward_proxy, scripted
from .harness.resp import ask
from .harness.restores import polder, succeeds
from .harness.schedules import ARCHIVE_SECONDS, archived, job
from .harness.stores import ACCESS_KEY, BUCKET, SECRET_KEY, Minio

LARGE = os.urandom(3 << 20)


@pytest.fixture(autouse=True)
def no_credentials_of_this_machine(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))


def cluster(settings=None):
    return Nodes({"namespaces.cluster.shards": 1, **(settings or {})}, nodes=1).start()


@contextmanager
def minio(_):
    with Minio() as store:
        yield store.port, store.url("").partition("?")[2]


def round_trip(url, settings=None, variables=None):
    """A schedule writes, merges and expires objects; another cluster is refused there, and restores."""
    environment = os.environ | (variables or {})
    with cluster(settings) as source:
        node = source.nodes[0]
        ask(node.redis, "SET", "large", LARGE)
        first = succeeds(node, "backup", "schedule", "--to", url, "--interval=1s", "--full-every=2s", "--keep=1s")
        oldest = first["restorable_from_ms"]
        proc.wait_for("retention", lambda: job(source)["restorable_from_ms"] > oldest, ARCHIVE_SECONDS)
        ask(node.redis, "SET", "state", "later")
        archived(source)
        assert job(source)["problem"] is None
        succeeds(node, "backup", "stop")
    with cluster(settings) as target:
        node = target.nodes[0]
        code, output = polder(node, "backup", "create", "--to", url)
        assert code == 2
        assert "another cluster" in output["error"]["message"]
        succeeds(node, "restore", "--from", url, "--replace", environment=environment)
        assert ask(node.redis, "MGET", "large", "state") == [LARGE, b"later"]


@pytest.mark.parametrize("is_proxied", [False, True], ids=["direct", "proxy"])
@pytest.mark.parametrize(("scheme", "store"), [("az", azurite), ("gs", google), ("s3", minio)])
def test_backup_and_restore(scheme, store, is_proxied, tmp_path):
    with store(tmp_path) as (port, options), forward_proxy(port) if is_proxied else nullcontext() as proxy:
        url = f"{scheme}://{BUCKET}/a/b?{options}"
        round_trip(url, proxy and {"outbound.proxy": proxy.url}, proxy and {"POLDER_OUTBOUND_PROXY": proxy.url})
        if proxy:
            assert set(proxy.seen) == {port}
            wrong = os.environ | {"POLDER_OUTBOUND_PROXY": proxy.url.replace("ops:", "nobody:")}
            with cluster({"outbound.proxy": wrong["POLDER_OUTBOUND_PROXY"]}) as system:
                assert "407" in polder(system.nodes[0], "backup", "create", "--to", url)[1]["error"]["message"]


@pytest.mark.parametrize(("scheme", "store"), [("az", azurite), ("s3", minio)])
def test_an_aged_marker_is_rewritten_conditionally(scheme, store, tmp_path):
    rewrites = []

    def age(request):
        status, headers, body = send(port, request.method, request.path, request.body, dict(request.headers))
        if request.headers["If-Match"]:
            rewrites.append((request.path.rpartition("/")[2], status // 100))
        return status, headers | {"Last-Modified": formatdate(0, usegmt=True)}, body

    with store(tmp_path) as (port, options), scripted(age) as front, cluster() as system:
        url = f"{scheme}://{BUCKET}/a?{options}".replace(f":{port}", f":{front.port}")
        succeeds(system.nodes[0], "backup", "schedule", "--to", url)
        assert proc.wait_for("the rewrite", lambda: rewrites)[0] == ("polder-backup.json", 2)
        assert succeeds(system.nodes[0], "backup", "verify")["ok"]


def test_azure_names_a_wrong_key_and_a_missing_container(tmp_path):
    with azurite(tmp_path) as (_, options), cluster() as system:

        def refusal(container):
            return polder(system.nodes[0], "backup", "create", "--to", f"az://{container}?{options}")[1]["error"][
                "message"
            ]

        assert "the container does not exist" in refusal("absent")
        (tmp_path / "azure").write_text("AccountName=poldertest;AccountKey=d3Jvbmc=")
        assert "Authorization" in refusal(BUCKET)


@pytest.mark.parametrize("answer", [501, 200], ids=["refused", "ignored"])
def test_a_store_without_conditional_writes(answer):
    def relay(request):
        if "If-None-Match" not in request.headers:
            return send(store.port, request.method, request.path, request.body, dict(request.headers))
        return answer, {"ETag": '"1"'}, b""

    with Minio() as store, scripted(relay) as front:
        url = store.url("a", port=front.port)
        with cluster() as system:
            code, output = polder(system.nodes[0], "backup", "create", "--to", url)
        assert code == 2
        assert "conditional_writes=false" in output["error"]["message"]
        front.seen.clear()
        round_trip(url + "&conditional_writes=false")
        assert not [request for request in front.seen if "If-None-Match" in request.headers]
        assert any(request.method == "POST" and b"job-" in request.body for request in front.seen), "objects expire"


def test_a_bucket_with_object_lock():
    def curl(path, *words):
        login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}"]
        unsigned = ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        url = f"http://127.0.0.1:{store.port}/{path}"
        subprocess.run(["curl", "-fsS", "--noproxy", "*", "-X", "PUT", *login, *unsigned, *words, url], check=True)

    def relay(request):
        """Unlike MinIO, AWS demands a checksum under a default retention."""
        if request.method == "PUT" and "x-amz-checksum-sha256" not in request.headers:
            return (
                400,
                {},
                b"<Error><Code>InvalidRequest</Code><Message>required with Object Lock parameters</Message></Error>",
            )
        return send(store.port, request.method, request.path, request.body, dict(request.headers))

    retention = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
    lock = (
        f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{retention}</ObjectLockConfiguration>"
    )
    with Minio() as store, scripted(relay) as front:
        curl("locked", "--header", "x-amz-bucket-object-lock-enabled: true")
        curl("locked?object-lock=", "--data-binary", lock)
        url = store.url("a", port=front.port, bucket="locked")
        with cluster() as system:
            assert "checksum=true" in polder(system.nodes[0], "backup", "create", "--to", url)[1]["error"]["message"]
        round_trip(url + "&checksum=true")
