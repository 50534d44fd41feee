"""A node's TLS files: what `polder config check` says about them, reloading, another CA, and imports over TLS."""

import os
import signal
import ssl
import subprocess
import tempfile
from pathlib import Path

from .harness import openssl, proc
from .harness.cluster import BINARY
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent
from .harness.secure import Authority, SecureNodes, client_context

NOT_USED = "a changed file is not used"


def check(folder, **settings):
    """The exit code and the complaints of `polder config check`. Two underscores in a name stand for a dot."""
    words = [word for key, value in settings.items() for word in ("--set", f"{key.replace('__', '.')}={value}")]
    done = subprocess.run([BINARY, "config", "check", *words], cwd=folder, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def mistakes(report, folder):
    authority = Authority(folder / "ca")
    issuer, (cert, key) = (authority.ca, authority.folder / "ca.key"), authority.node()
    good = {"tls__cert": cert, "tls__key": key, "tls__ca": authority.ca}

    def pair(files):
        return {"tls__cert": files[0], "tls__key": files[1]}

    def issued(extensions, name="node", **options):
        return pair(openssl.issue(tempfile.mkdtemp(dir=folder), "own", name, issuer, extensions, **options))

    def written(content):
        path = Path(tempfile.mkdtemp(dir=folder), "file.pem")
        path.write_bytes(content)
        return path

    openssl.openssl(folder, f"pkey -in {key} -aes128 -passout pass:secret -out encrypted.key")
    openssl.openssl(folder, f"pkcs12 -export -in {cert} -inkey {key} -passout pass: -out bundle.p12")
    text, secret = cert.read_bytes(), key.read_text().splitlines()[1]
    refused = [
        ({"tls__key": authority.node()[1]}, "is not the key of the first certificate"),
        ({"tls__key": "encrypted.key"}, "holds an encrypted private key"),
        (pair((key, cert)), "holds a private key, but no certificate"),
        ({"tls__cert": "bundle.p12"}, "PKCS #12"),
        ({"tls__cert": "missing.crt"}, "cannot be read"),
        ({"tls__cert": written(text[:300])}, "is incomplete or damaged"),
        ({"tls__key": written(key.read_bytes().replace(b"\nM", b"\n!", 1))}, "is incomplete or damaged"),
        ({"tls__key": key.read_text()}, "this is a file's content"),
        ({"tls__crl": authority.ca}, "holds a certificate, but no revocation list"),
        ({"tls__ca": written(b"\n")}, "holds nothing"),
        ({"tls__ca": ""}, "needs `tls.ca`"),
        ({"tls__cert": ""}, "needs `tls.cert`"),
        ({"tls__ca": Authority(folder / "other").ca}, "is not signed by a trusted CA"),
        (pair(issuer), "the certificate of a CA"),
        (pair(authority.client("ann")), "lacks the extended key usage serverAuth"),
        (issued(openssl.NODE, days=-1), "expired at"),
        (issued(openssl.NODE.replace(",clientAuth", "")), "lacks the extended key usage clientAuth"),
        (issued("extendedKeyUsage=serverAuth,clientAuth"), "has no subject alternative name"),
        (issued(openssl.NODE, name="web"), "tls.peer_names"),
        (issued(openssl.NODE, key="rsa:1024"), "not supported"),
        ({"listen__http": "10.0.0.1:9379"}, "secure it with auth.required = true"),
        ({"listen__peer": "10.0.0.1:8379", "tls__peers": "prefer"}, 'secure it with tls.peers = "require"'),
        ({"listen__etcd": "10.0.0.1:2379", "tls__clients": "prefer", "auth__required": "true"}, "in plain text"),
    ]
    for settings, message in refused:
        code, said = check(folder, **(good | settings))
        report.check(f"refused: {message}", code == 2 and message in said and secret[1:] not in said, said)
    accepted = {
        "a byte-order mark and CRLF": {"tls__cert": written(b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n"))},
        "UTF-16": {"tls__key": written(key.read_text().encode("utf-16"))},
        "indentation": {"tls__cert": written(b"  " + text.replace(b"\n", b"\n  "))},
        "DER": {"tls__cert": written(ssl.PEM_cert_to_DER_cert(text.decode()))},
        "one file for both": {"tls__cert": written(text.strip() + key.read_bytes()), "tls__key": ""},
        "RSA": issued(openssl.NODE, key="rsa:2048"),
        "Ed25519": issued(openssl.NODE, key="ed25519"),
        "no CA without peers": {"tls__ca": "", "tls__peers": "off"},
    }
    for name, settings in accepted.items():
        report.equal(f"accepted: {name}", check(folder, **(good | settings)), (0, ""))
    ports = {"redis": 6379, "redis_cluster": 7379, "peer": 8379, "http": 9379, "etcd": 2379}
    anywhere = {f"listen__{name}": f"0.0.0.0:{port}" for name, port in ports.items()} | {"advertise_host": "db.example"}
    code, said = check(folder, **good, **anywhere, auth__required="true")
    report.check("a secure node may listen anywhere", code == 0, said)
    report.check("and hears that its certificate lacks its host", "this node announces db.example" in said, said)
    code, said = check(folder, **anywhere, protected_mode="false")
    report.check("an open node is told the remedy", code == 0 and "to secure the cluster" in said, said)


def presented(system):
    with system.connect(0) as connection:
        return connection.sock.getpeercert(binary_form=True)


def der(pair):
    return ssl.PEM_cert_to_DER_cert(pair[0].read_text())


def is_served(system, pair):
    try:
        with Connection(system.nodes[0].redis, tls=client_context(system.trusted, pair)) as connection:
            return connection.call("PING") == "PONG"
    except (NotSent, Lost):
        return False


def reloading(report, system):
    authority, folder = system.authority, system.folder(0)
    old, new, revoked = presented(system), authority.node(), authority.new_client("root")

    def has_error(text):
        return any(text in error for error in system.status(0)["tls"]["reload_errors"])

    with system.connect(0) as connection:
        (folder / "node.crt").write_bytes(new[0].read_bytes()[:200])
        report.becomes("a half-written certificate is reported", lambda: has_error("incomplete"), True)
        authority.revoke(revoked)
        system.install(0, "crl.pem", authority.crl)
        report.becomes("and holds up no revocation", lambda: is_served(system, revoked), False)
        report.equal("it is logged once", system.log(0).count(NOT_USED), 1)
        system.install(0, "node.crt", new[0])
        (folder / "crl.pem").write_bytes(b"")
        report.becomes("so is a key that does not match", lambda: has_error("is not the key"), True)
        report.becomes("and an emptied list", lambda: has_error("holds nothing"), True)
        report.check("the earlier files stay in effect", presented(system) == old and not is_served(system, revoked))
        system.install(0, "node.key", new[1])
        system.install(0, "crl.pem", authority.crl)
        report.becomes("the complete pair is presented", lambda: presented(system), der(new))
        system.install(0, "ca.crt", Authority(system.data / "unrelated").ca)
        report.becomes("the node's own CA cannot be removed", lambda: has_error("lacks the CA of this node"), True)
        system.install(0, "ca.crt", authority.ca)
        for name in ("node.crt", "node.key"):
            (folder / name).unlink()
            (folder / name).symlink_to(f"..data/{name}")
        for _ in range(2):
            pair = authority.node()
            (folder / "..next").symlink_to(pair[0].parent)
            os.replace(folder / "..next", folder / "..data")
            report.becomes("a swapped link is followed, as in Kubernetes", lambda: presented(system), der(pair))
        reloads = system.log(0).count("the files were reloaded")
        system.signal(0, signal.SIGHUP)
        report.becomes("SIGHUP reloads", lambda: system.log(0).count("the files were reloaded") > reloads, True)
        report.equal("a connection outlives it all", connection.call("PING"), "PONG")


def another_ca(report, folder):
    """An RSA certificate from an intermediate CA, recognised by a wildcard; a version 1 list; a CA that is removed."""
    root = openssl.self_signed(folder, "root", "root")
    middle = openssl.issue(folder, "middle", "middle", root, openssl.INTERMEDIATE)
    node = openssl.issue(folder, "db", "db", middle, openssl.NODE + ",DNS:n1.db.example", key="rsa:2048")
    kept, lost = (openssl.issue(folder, file, "root", root, openssl.CLIENT) for file in ("kept", "lost"))
    system = SecureNodes({"tls.peer_names": "*.db.example", "tls.ca_grace": "2s"}, nodes=2)
    system.trusted = root[0]
    for index in range(2):
        system.install(index, "node.crt", node[0], middle[0])
        system.install(index, "node.key", node[1])
        system.install(index, "ca.crt", root[0], system.authority.ca)
        system.install(index, "crl.pem", system.authority.crl, openssl.revocation_list(folder, root, lost))
    with system.start():
        report.equal(
            "another CA: clients and its list", [is_served(system, kept), is_served(system, lost)], [True, False]
        )
        with system.connect(0) as connection:
            report.equal("its nodes replicate", connection.call("SET", "k", "v"), "OK")
            system.install(0, "ca.crt", root[0])
            report.becomes("a removed CA is refused", lambda: is_served(system, system.authority.client("root")), False)
            report.check("and its connections end after tls.ca_grace", connection.closed_by_peer())


def importing(report, system):
    authority, port = system.authority, proc.free_base_port([0])
    own, (cert, key) = authority.node(["localhost"]), authority.client("root")
    words = f"--port 0 --tls-port {port} --tls-cert-file {own[0]} --tls-key-file {own[1]} --requirepass se/cret"
    words += f" --tls-ca-cert-file {authority.ca} --dir {system.data} --bind 127.0.0.1"
    source = subprocess.Popen(["redis-server", *words.split()], stdout=subprocess.DEVNULL)
    (system.data / "password").write_bytes(b"se/cret\r\n")
    trust = ["--source-cacert", authority.ca, "--source-password-file", system.data / "password"]
    login = [*trust, "--source-cert", cert, "--source-key", key]
    target = ["--to", f"127.0.0.1:{system.nodes[0].redis}", "--replace"]

    def run(*words):
        done = subprocess.run([BINARY, "import", *words], cwd=system.data, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    try:
        proc.wait_for("redis-server", lambda: proc.listening_inodes(port))
        value = os.urandom(2_000_000)
        with Connection(port, "localhost", tls=system.context()) as connection:
            connection.pipeline([("AUTH", "se/cret"), ("SET", "large", value), ("HSET", "hash", "a", "b")])
        url = f"rediss://localhost:{port}"
        failures = [
            ([f"rediss://127.0.0.1:{port}", *login, *target, *system.flags()], "is not for 127.0.0.1"),
            ([url, *login[2:], *target, *system.flags()], "not signed by a trusted CA"),
            ([url, *trust, *target, *system.flags()], "certificate"),
            ([url, *login, *target], "requires TLS"),
        ]
        for words, message in failures:
            code, said = run(*words)
            report.check(f"an import fails: {message}", code != 0 and message in said and "se/cret" not in said, said)
        code, said = run(url, *login, *target, *system.flags())
        report.check("an import from rediss:// into a secure cluster", code == 0, said)
        with system.connect(0) as connection:
            report.check(
                "has the data", connection.pipeline([("GET", "large"), ("HGET", "hash", "a")]) == [value, b"b"]
            )
    finally:
        source.kill()
        source.wait()
    snapshot = system.data / "snapshot.db"
    for line in ("put imported yes", f"snapshot save {snapshot}", "del imported"):
        system.etcdctl(0, line)
    code, said = run(snapshot, "--to", f"https://127.0.0.1:{system.nodes[0].etcd}", "--replace", *system.flags())
    report.equal("an etcd snapshot over https://", (code, system.etcdctl(0, "get imported")), (0, "imported\nyes"))


def body(report):
    with tempfile.TemporaryDirectory(prefix="polder-e2e-") as folder:
        for case in (mistakes, another_ca):
            report.run(case.__name__, case, report, Path(folder))
    with SecureNodes({"auth.required": "true"}, nodes=1).start() as system:
        for case in (reloading, importing):
            report.run(case.__name__, case, report, system)


if __name__ == "__main__":
    main("tls-files", body)
