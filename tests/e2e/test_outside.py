"""What outside services demand: a proxy, pauses, one credential, their own certificates, and folders without hard links."""

import base64
import http.client
import json
import os
import socket
import ssl
import subprocess
from contextlib import closing
from email.utils import formatdate, parsedate_to_datetime
from urllib.parse import parse_qs, urlsplit

import pytest

from .harness import proc
from .harness.cluster import BINARY
from .harness.nodes import Nodes
from .harness.openssl import ELLIPTIC, issue, openssl, self_signed
from .harness.outside import forward_proxy, scripted
from .harness.resp import ask
from .harness.restores import polder, succeeds
from .harness.secure import SecureNodes
from .harness.setup import Shell

ONE_SHARD = {"namespaces.cluster.shards": 1}
DENIED = (403, {}, b"<Error><Code>AccessDenied</Code></Error>")


def node(settings=None):
    return Nodes(ONE_SHARD | (settings or {}), nodes=1)


@pytest.fixture(autouse=True)
def credentials(monkeypatch, tmp_path):
    """A file with dummy keys, and none of this machine's."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "credentials").write_text("[default]\naws_access_key_id=FILE\naws_secret_access_key=dummy\n")
    return tmp_path / "credentials"


def refusal(system, url, *words):
    return polder(system.nodes[0], "backup", "create", "--to", url, *words)[1]["error"]["message"]


def post(system, path, body, cookie=""):
    """The cookie and the answer."""
    with closing(http.client.HTTPConnection("127.0.0.1", system.nodes[0].http, timeout=30)) as server:
        server.request(
            "POST", f"/api/v1{path}", json.dumps(body), {"Content-Type": "application/json", "Cookie": cookie}
        )
        answer = server.getresponse()
        return answer.headers.get("Set-Cookie", "").partition(";")[0], json.load(answer)


def issuer(methods=()):
    """A provider that has no keys and refuses every code."""

    def answer(request):
        url = f"http://{request.headers['Host']}"
        document = {"issuer": url, "token_endpoint_auth_methods_supported": list(methods), "error": "invalid_grant"}
        document |= {name: f"{url}/{name}" for name in ("authorization_endpoint", "token_endpoint", "jwks_uri")}
        return 200, {}, json.dumps(document).encode()

    return scripted(answer)


def oidc(provider):
    return {
        "oidc.issuer": provider.url,
        "oidc.audience": "polder",
        "oidc.roles": "*=viewer",
        "oidc.client_id": "console",
    }


def test_every_service_is_reached_through_the_proxy_but_for_exceptions(credentials, tmp_path):
    def accepting():
        return scripted(lambda _: (200, {}, b""))

    def denying():
        return scripted(lambda _: DENIED)

    with (
        accepting() as webhook,
        accepting() as collector,
        issuer() as provider,
        denying() as store,
        denying() as kms,
        denying() as vault,
        denying() as excepted,
    ):
        services = [webhook, collector, provider, store, kms, vault]
        with forward_proxy(*(service.port for service in [*services, excepted])) as proxy:
            settings = {
                "outbound.proxy": proxy.url,
                "outbound.no_proxy": f"corp.example, 127.0.0.0/8:{excepted.port}",
                "alerts.webhook.url": webhook.url,
                "telemetry.otlp_endpoint": collector.url,
                "telemetry.sample_ratio": 1,
            }
            with node(settings | oidc(provider)).start() as system:
                for server in (store, excepted):
                    assert "access is denied" in refusal(
                        system, f"s3://b?endpoint={server.url}&credentials={credentials}"
                    )
                (tmp_path / "token").write_text("dummy")
                for key in (
                    f"awskms:k?endpoint={kms.url}&credentials={credentials}",
                    f"vault:{vault.url}/transit/k?token_file={tmp_path}/token",
                ):
                    assert "403" in refusal(system, tmp_path / "backups", "--master-key", key)
                succeeds(system.nodes[0], "alerts", "test")
                parts = ({"alg": "RS256", "kid": "a"}, {"iss": provider.url}, "signature")
                token = ".".join(
                    base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts
                )
                post(system, "/session", {"password": token})
                ask(system.nodes[0].redis, "SET", "k", "v")
                proc.wait_for("a request to each service", lambda: all(service.seen for service in services))
                assert set(proxy.seen) == {service.port for service in services}
                assert "ss-of-proxy" not in (system.folder(0) / "log.txt").read_text()


@pytest.mark.parametrize(
    ("setting", "hint"),
    [
        ("outbound.proxy=https://ops:hunter2@127.0.0.1:1", "must begin with http://"),
        ("outbound.proxy=ops:hunter2@127.0.0.1:1", "http://"),
        ("outbound.no_proxy=http://corp.example", "is not a host"),
        ("oidc.2.audience=polder", "`oidc.2.issuer` is missing"),
        ("oidc.required_claims=hd", "is not CLAIM=VALUE"),
        ("tls.clients_cert=public.crt", "needs `tls.cert`"),
    ],
)
def test_wrong_settings_are_named(setting, hint):
    done = subprocess.run([BINARY, "config", "check", "--set", setting], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert hint in done.stderr
    assert "hunter2" not in done.stdout + done.stderr


def test_a_credentials_file_combines_with_variables(credentials, monkeypatch):
    with scripted(lambda request: DENIED if request.method == "PUT" else empty_bucket(request)) as store:
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", store.url)
        # Should the first be dropped, the request still stays here, under another path.
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"{store.url}/general")
        monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "AES256")
        with node().start() as system:
            assert "access is denied" in refusal(system, f"s3://b?credentials={credentials}")
    upload = store.seen[-1]
    assert (upload.method, upload.path[:3], upload.headers["x-amz-server-side-encryption"]) == ("PUT", "/b/", "AES256")
    assert "Credential=FILE/" in upload.headers["Authorization"]


def empty_bucket(request):
    return (200, {}, b"<ListBucketResult></ListBucketResult>") if "list-type" in request.path else (404, {}, b"")


@pytest.mark.parametrize("as_date", [False, True], ids=["seconds", "date"])
def test_the_collector_is_left_alone_for_its_retry_after(as_date):
    due = []

    def answer(request):
        if due:
            return 200, {}, b""
        date = formatdate(request.at + 3, usegmt=True)
        due.append(parsedate_to_datetime(date).timestamp() if as_date else request.at + 2)
        return 429, {"Retry-After": date if as_date else 2}, b""

    with (
        scripted(answer) as collector,
        node({"telemetry.otlp_endpoint": collector.url, "telemetry.sample_ratio": 1}).start() as system,
    ):
        ask(system.nodes[0].redis, "SET", "k", "v")
        proc.wait_for("a second attempt", lambda: len(collector.seen) > 1)
    assert collector.seen[1].at >= due[0]
    assert collector.seen[1].body == collector.seen[0].body


@pytest.mark.parametrize(
    ("has_secret", "methods", "expected"),
    [
        (False, [], {"client_id"}),
        (True, ["client_secret_post", "client_secret_basic"], {"Authorization"}),
        (True, ["client_secret_post"], {"client_id", "client_secret"}),
    ],
)
def test_the_console_sends_one_credential(has_secret, methods, expected, tmp_path):
    (tmp_path / "secret").write_text("dummy")
    secret = {"oidc.client_secret_file": tmp_path / "secret"} if has_secret else {}
    with issuer(methods) as provider, node(oidc(provider) | secret).start() as system:
        redirect = {"redirect_uri": f"http://127.0.0.1:{system.nodes[0].http}/ui/"}
        cookie, begun = post(system, "/session/oidc", redirect)
        [state] = parse_qs(urlsplit(begun["url"]).query)["state"]
        post(system, "/session", {"oidc": redirect | {"code": "c", "state": state}}, cookie)
    redeemed = provider.seen[-1]
    sent = {*parse_qs(redeemed.body.decode()), *(name.title() for name in redeemed.headers)}
    assert sent & {"client_id", "client_secret", "Authorization"} == expected


def server_context(pair, ciphers=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*pair)
    if ciphers:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(ciphers)
    return context


def self_signed_for(folder, name, address):
    """Marked as a CA, as `openssl req -x509` does by default."""
    words = f"-newkey {ELLIPTIC} -nodes -subj /CN=store -addext subjectAltName=IP:{address}"
    openssl(folder, f"req -x509 {words} -keyout {name}.key -out {name}.crt")
    return folder / f"{name}.crt", folder / f"{name}.key"


def test_a_stores_certificate(credentials, tmp_path):
    good, twin = (self_signed_for(tmp_path, name, "127.0.0.1") for name in ("good", "twin"))
    elsewhere = self_signed_for(tmp_path, "elsewhere", "127.0.0.2")
    cases = [
        (server_context(good), good, "access is denied"),
        (server_context(twin), good, "is self-signed"),
        (server_context(elsewhere), elsewhere, "is not for 127.0.0.1"),
        (server_context(good, "ECDHE-ECDSA-AES128-SHA256"), good, "CBC ciphers are not supported"),
        (server_context(version_1(tmp_path, good)), good, "X.509 version 1; issue it again"),
    ]
    with node().start() as system:
        for context, trusted, hint in cases:
            with scripted(lambda _: DENIED, context) as store:
                assert hint in refusal(system, f"s3://b?endpoint={store.url}&credentials={credentials}&ca={trusted[0]}")


def test_the_ca_of_a_store_does_not_hide_that_of_sts(monkeypatch, tmp_path):
    own, public = (self_signed_for(tmp_path, name, "127.0.0.1") for name in ("own", "public"))
    fields = {
        "AccessKeyId": "ASSUMED",
        "SecretAccessKey": "s",
        "SessionToken": "t",
        "Expiration": "2999-01-01T00:00:00Z",
    }
    answer = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
    for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
        answer = f"<{tag}>{answer}</{tag}>"
    (tmp_path / "token").write_text("dummy")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::1:role/dummy")
    monkeypatch.setenv("AWS_CA_BUNDLE", str(public[0]))
    for of_sts in (public, own):
        with (
            scripted(lambda _: (200, {}, answer.encode()), server_context(of_sts)) as sts,
            scripted(lambda _: DENIED, server_context(own)) as store,
        ):
            monkeypatch.setenv("AWS_ENDPOINT_URL_STS", sts.url)
            command = [BINARY, "backup", "list", "--from", f"s3://b?endpoint={store.url}&ca={own[0]}"]
            assert "access is denied" in subprocess.run(command, capture_output=True, text=True, check=False).stderr
            assert "Credential=ASSUMED/" in store.seen[0].headers["Authorization"]


def version_1(folder, signer):
    """Current OpenSSL writes only version 3, so the version field is cut out. That is noticed before the signature."""
    cert, key = issue(folder, "old", "store", signer, "subjectAltName=IP:127.0.0.1")
    der = ssl.PEM_cert_to_DER_cert(cert.read_text())
    assert der[:2] + der[4:6] + der[8:13] == bytes.fromhex("3082 3082 a003020102")
    outer, inner = (int.from_bytes(der[at : at + 2]) - 5 for at in (2, 6))
    cert.write_text(ssl.DER_cert_to_PEM_cert(der[:2] + outer.to_bytes(2) + der[4:6] + inner.to_bytes(2) + der[13:]))
    return cert, key


def test_client_ports_have_a_certificate_of_their_own(tmp_path):
    public_ca = self_signed(tmp_path, "public-ca", "public")
    usage = "extendedKeyUsage=serverAuth\nsubjectAltName=DNS:db.example,IP:127.0.0.1"
    cert, key = issue(tmp_path, "public", "db.example", public_ca, usage)

    def presented(port, ca, name):
        context = ssl.create_default_context(cafile=ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname=name) as connection:
            return connection.getpeercert()["subject"][-1][0][1]

    system = SecureNodes(ONE_SHARD | {"tls.clients_cert": cert, "tls.clients_key": key}, nodes=2)
    system.trusted.write_bytes(system.trusted.read_bytes() + public_ca[0].read_bytes())
    with system.start():
        own = system.nodes[0]
        for port in (own.redis, own.cluster, own.etcd, own.http):
            assert (
                presented(port, public_ca[0], "db.example")
                == presented(port, public_ca[0], "127.0.0.1")
                == "db.example"
            )
            assert presented(port, system.authority.ca, "localhost") == "node"
        root = system.authority.client("root")
        flags = ["--cacert", system.authority.ca, "--cert", root[0], "--key", root[1]]
        subprocess.run(
            [BINARY, "status", "--http", f"https://127.0.0.1:{own.http}", *flags], check=True, capture_output=True
        )
        assert b'certificate="clients"' in system.get(0, "/metrics")[1]
        issue(tmp_path, "public", "renewed", public_ca, usage)
        proc.wait_for("the renewed pair", lambda: presented(own.redis, public_ca[0], "db.example") == "renewed")


@pytest.mark.parametrize("lacking", [[], ["--inject=renameat2:error=EINVAL"]], ids=["links", "links-and-noreplace"])
def test_a_folder_without_hard_links(lacking, tmp_path):
    system, calls, folder = node(), tmp_path / "calls", tmp_path / "backups"
    faults = ["--trace=linkat,renameat2", "--inject=linkat:error=EPERM", *lacking]
    system.command = ["strace", "-Df", "--seccomp-bpf", f"--output={calls}", *faults, *system.command]
    with system.start():
        ask(system.nodes[0].redis, "SET", "state", "saved")
        succeeds(system.nodes[0], "backup", "create", "--to", folder)
        ask(system.nodes[0].redis, "SET", "state", "changed")
        succeeds(system.nodes[0], "restore", "--from", folder, "--replace")
        assert ask(system.nodes[0].redis, "GET", "state") == b"saved"
    assert ("EPERM" in calls.read_text(), "EINVAL" in calls.read_text()) == (True, bool(lacking))
    assert [path for path in folder.rglob("*") if "#" in path.name or path.name == ".ballots"] == []


def test_a_node_joins_at_a_member_with_a_public_certificate(tmp_path):
    usage = "extendedKeyUsage=serverAuth\nsubjectAltName=IP:127.0.0.1"
    public_ca = self_signed(tmp_path, "public-ca", "public")
    cert, key = issue(tmp_path, "public", "db.example", public_ca, usage)
    system = SecureNodes(ONE_SHARD | {"tls.clients_cert": cert, "tls.clients_key": key}, nodes=1, later=1)
    system.settings["tls.ca_key"] = system.authority.folder / "ca.key"
    system.trusted.write_bytes(public_ca[0].read_bytes())
    with system.start(), Shell() as shell:
        member, new = system.nodes
        token = json.loads(system.admin(0, "cluster", "token", "--json")[1])["token"]
        ports = {"redis": new.redis, "redis_cluster": new.cluster, "peer": new.peer, "http": new.http, "etcd": new.etcd}
        listeners = [f"--set=listen.{name}=127.0.0.1:{port}" for name, port in ports.items()]
        shell.start("new", "join", f"127.0.0.1:{member.peer}", "--data-dir=new", *listeners, POLDER_JOIN_TOKEN=token)
        proc.wait_for("the new member", lambda: f":{new.peer}".encode() in system.get(0, "/api/v1/status")[1])


def test_a_health_check_trusts_a_self_signed_certificate(tmp_path):
    pair = self_signed_for(tmp_path, "target", "127.0.0.1")
    system = node({"registry.checks.ca": pair[0]})
    system.discovery = True
    with scripted(lambda _: (200, {}, b""), server_context(pair)) as target, system.start():
        service = json.dumps({"Name": "web", "Check": {"HTTP": target.url, "Interval": "1s"}})
        with closing(http.client.HTTPConnection("127.0.0.1", system.nodes[0].consul, timeout=30)) as consul:
            consul.request("PUT", "/v1/agent/service/register", service)
            assert consul.getresponse().status == 200
        proc.wait_for("a request behind the handshake", lambda: target.seen)


def test_urls_that_the_previous_release_lacks_wait_for_the_upgrade(credentials):
    system = node()
    system.options = lambda _: ["--knows", "24"]
    with scripted(lambda _: DENIED) as store, system.start():
        options = f"endpoint={store.url}&credentials={credentials}"
        for url in (f"gs://b?{options}", f"az://b?{options}", f"s3://b?{options}&conditional_writes=false"):
            assert "finalize the upgrade" in refusal(system, url)
        assert store.seen == []
        assert "access is denied" in refusal(system, f"s3://b?{options}")
