"""The secure set-up on loopback: `polder cert`, `init`, profiles, joining with a token, `doctor` and `dev --secure`."""

import http.client
import http.server
import json
import shutil
import socket
import ssl
import stat
import threading
import time
from contextlib import contextmanager

from .harness import proc
from .harness.cluster import KINDS
from .harness.report import main
from .harness.secure import client_context
from .harness.setup import DOCTOR, Shell

# From a node's Redis port to its others.
RANGES = {"redis": 0, "redis_cluster": 1000, "peer": 2000, "http": 3000, "etcd": -4000}
USAGE, REFUSED, FINDINGS = 2, 6, 9


def free_base(nodes):
    """A Redis port from which so many nodes have all their ports free."""
    return proc.free_base_port([4000 + offset + node for offset in KINDS for node in range(nodes)]) + 4000


def says(report, name, outcome, code, *texts):
    """Checks a command's exit code, and that its output has each text."""
    report.check(name, outcome[0] == code and all(text in outcome[1] for text in texts), outcome)


def certificates(report, shell):
    certs = shell.folder / "certs"
    says(report, "a certificate needs a CA", shell.cli("cert", "client", "ada"), USAGE, "polder cert ca")
    for words in (["ca"], ["node", "DB1.example,10.0.0.1", "[fd00::1]"], ["client", "ada"], ["client", "../eve"]):
        says(report, f"cert {words[0]}", shell.cli("cert", *words), 0, "Wrote")
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in certs.glob("*.key")}
    names = ("ca.key", "node.key", "client.ada.key", "client..._eve.key")
    report.equal("keys are in the folder, and private", modes, dict.fromkeys(names, 0o600))
    shown = shell.json("cert", "show", "certs/node.crt")["certificates"][0]
    report.equal("cert show", (shown["name"], shown["hosts"]), ("node", ["db1.example", "10.0.0.1", "fd00::1"]))
    verify = ["openssl", "verify", "-x509_strict", "-CAfile", "certs/ca.crt", "-purpose"]
    cases = [("sslserver", "node"), ("sslclient", "node"), ("sslclient", "client.ada"), ("sslserver", "client.ada")]
    accepted = [shell.run(*verify, purpose, f"certs/{name}.crt")[0] == 0 for purpose, name in cases]
    report.equal("OpenSSL's strict checks pass, and a client is no server", accepted, [True, True, True, False])
    before = {path: path.read_bytes() for path in certs.iterdir()}
    says(report, "the CA is not overwritten", shell.cli("cert", "ca"), USAGE, "--force")
    says(report, "nor a certificate", shell.cli("cert", "client", "ada"), USAGE, "--force")
    says(report, "a client cannot be named node", shell.cli("cert", "client", "Node"), USAGE, "reserved")
    report.equal("refusals change no file", {path: path.read_bytes() for path in certs.iterdir()}, before)
    shell.cli("cert", "revoke", "certs/client.ada.crt")
    checked = shell.run(*verify, "sslclient", "-crl_check", "-CRLfile", "certs/crl.pem", "certs/client.ada.crt")
    report.check("OpenSSL reads the revocation list", "certificate revoked" in checked[1], checked)


def init(report, shell, base):
    """Returns the nodes of a running cluster."""
    says(report, "a repeated host", shell.cli("init", "--hosts", "a,b,A"), USAGE, "listed twice")
    report.check("a mistake writes nothing", not (shell.folder / "polder-cluster").exists())
    shell.cli("init", "--hosts", " db1.example, 10.0.0.2 ,fd00::3,", "--out", "remote")
    for number in (1, 2, 3):
        checked = shell.json("config", "check", "--config", f"remote/n{number}/polder.toml")
        report.equal(f"a name, IPv4 and IPv6: node {number} has no warning", checked.get("warnings"), [])
    nodes = shell.json("init", "--hosts", "localhost,localhost,localhost", "--base-port", base, "--out", "out")["nodes"]
    says(report, "init keeps an earlier cluster", shell.cli("init", "--hosts", "a", "--out", "out"), USAGE, "not empty")
    for node in nodes:
        folder = shell.folder / f"moved {node['id']}"
        shutil.move(shell.folder / node["dir"], folder)
        shell.start(f"n{node['id']}", "start", "--config", folder / "polder.toml")
    for node in nodes:
        shell.wait_ready(node["http"], "--profile", "out/admin")
    report.check("a moved folder works, and holds its data", (shell.folder / "moved 2/data/engine").is_dir())
    return nodes


def profiles(report, shell, nodes):
    at = ["--http", nodes[0]["http"]]
    trusting = [*at, "--cacert", "out/ca/ca.crt"]
    says(report, "plain against TLS", shell.cli("status", *at), 1, "speaks TLS", "--cacert")
    says(report, "an unknown CA", shell.cli("status", *at, "--cacert", "certs/ca.crt"), 1, "trusted CA", "--cacert")
    says(report, "no credentials", shell.cli("status", *trusting), 1, "401", "--profile")
    foreign = shell.cli("status", *trusting, "--cert", "certs/client.ada.crt")
    says(report, "a certificate of another CA", foreign, 1, "polder cert client")
    shutil.copytree(shell.folder / "out/admin", shell.folder / "handed")
    says(report, "profile add", shell.cli("profile", "add", "prod", "handed", "--use"), 0, "prod")
    shutil.rmtree(shell.folder / "handed")
    listed = [(p["name"], p["current"], p["login"]) for p in shell.json("profile", "list")["profiles"]]
    report.equal("profile list", listed, [("prod", True, "root (certificate)")])
    for line, text in {
        "status": "each with a leader",
        "cluster upgrade": "nothing is left to do",
        "namespace create shop --layout single": "--tls",
        "keyspace create locks": "is ready",
        "scale policy": "no scaling policy",
    }.items():
        says(report, f"{line} by the current profile", shell.cli(*line.split()), 0, text)
    says(report, "recover asks the other nodes", shell.cli("cluster", "recover", "3"), USAGE, "n3 runs")
    unlisted = shell.cli("status", "--http", nodes[0]["http"].replace("localhost", "127.0.0.1"))
    says(report, "the current profile is not used for another address", unlisted, 1, "speaks TLS")

    (shell.folder / "password").write_bytes(b"\xef\xbb\xbfcorrect horse battery\r\n")
    says(report, "a user", shell.cli("user", "create", "vi", "--role", "viewer", "--password-file", "password"), 0)
    by_file = shell.cli("status", "--login", "vi", "--login-password-file", "password")
    says(report, "a password from a file", by_file, 0, "each with a leader")
    viewer = {"POLDER_LOGIN": "vi", "POLDER_PASSWORD": "correct horse battery"}
    says(
        report,
        "a login replaces the profile's certificate",
        shell.cli("cluster", "pause", **viewer),
        1,
        "403",
        "operate",
    )
    wrong = shell.cli("status", POLDER_TOKEN="s3cret-but-wrong")
    report.check("a wrong token is named, not shown", "401" in wrong[1] and "s3cret" not in wrong[1], wrong)


@contextmanager
def impostor(shell, *flags):
    """An HTTPS server with a certificate of another CA, which offers the CA in `offer`. `requests` has what it received."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            server.requests.append((self.command, self.path, body))
            self.send_response(200)
            answer = json.dumps({"ca": (shell.folder / server.offer).read_text()}).encode()
            self.send_header("Content-Length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    shell.cli("cert", "node", "localhost", "--out", "impostor", "--force", *flags)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(shell.folder / "impostor/node.crt", shell.folder / "impostor/node.key")
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket, server.requests, server.offer = (
            context.wrap_socket(server.socket, server_side=True),
            [],
            "certs/ca.crt",
        )
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def handshake_errors(report, shell):
    """The remaining causes of a failed handshake, each with its remedy."""
    trusting = ["--cacert", "certs/ca.crt"]
    with impostor(shell) as server:
        wrong_name = shell.cli("status", "--http", f"127.0.0.1:{server.server_port}", *trusting)
        says(report, "a wrong name", wrong_name, 1, "but for localhost", "polder cert node")
    with impostor(shell, "--lifetime", "1s") as server:
        ask = lambda: shell.cli("status", "--http", f"localhost:{server.server_port}", *trusting)
        proc.wait_for("the certificate to expire", lambda: "expired" in ask()[1], every=0.3)
        says(report, "an expired certificate", ask(), 1, "expired at", "polder cert node --force")
    with socket.create_server(("127.0.0.1", 0)) as plain:
        threading.Thread(target=lambda: plain.accept()[0].close(), daemon=True).start()
        says(
            report,
            "TLS against plain",
            shell.cli("status", "--http", plain.getsockname()[1], *trusting),
            1,
            "write http://",
        )
    says(
        report,
        "a token is not sent in plain text",
        shell.cli("status", "--http", "db1.invalid", POLDER_TOKEN="t"),
        USAGE,
        "unencrypted",
    )


def join_words(nodes, base, index, folder):
    listeners = [f"--set=listen.{key}=127.0.0.1:{base + offset + index}" for key, offset in RANGES.items()]
    return ["join", nodes[1]["peer"], "--data-dir", folder, *listeners]


def ask_certificate(shell, node, token, key):
    """The status of a request for a certificate for the key in a file, without any other credential."""
    curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key]
    source = ["-key", key] if (shell.folder / key).exists() else curve
    shell.run("openssl", "req", "-new", *source, "-subj", "/CN=root", "-out", "request.csr")
    body = {"token": token, "request": (shell.folder / "request.csr").read_text(), "hosts": ["db9"]}
    connection = http.client.HTTPSConnection(node["http"], context=client_context(shell.folder / "out/ca/ca.crt"))
    connection.request("POST", "/api/v1/join/certificate", json.dumps(body), {"Content-Type": "application/json"})
    return connection.getresponse().status


def joining(report, shell, nodes, base):
    brief, made = shell.json("cluster", "token", "--ttl", "1s", "--node", "8")["token"], time.monotonic()
    token = shell.json("cluster", "token", "--node", "4")["token"]
    ca = shell.json("cert", "show", "out/ca/ca.crt")["certificates"][0]
    report.check("the token pins the CA", token.endswith(f".ca-{ca['sha256']}"), token)
    with impostor(shell) as server:
        words = [*join_words(nodes, base, 3, "misled"), "--http", f"localhost:{server.server_port}"]
        says(report, "a server with another CA", shell.cli(*words, POLDER_JOIN_TOKEN=token), REFUSED, "was not sent")
        server.offer = "out/ca/ca.crt"
        says(report, "one that only shows the right CA", shell.cli(*words, POLDER_JOIN_TOKEN=token), 1, "trusted CA")
        report.equal("neither gets the token", server.requests, [("GET", "/api/v1/join/ca", b"")] * 2)

    shell.start("n4", *join_words(nodes, base, 3, "n4"), POLDER_JOIN_TOKEN=token)
    address = f"127.0.0.1:{base + 3003}"
    report.equal("a node joins", shell.wait_ready(address, "--profile", "prod")["tls"]["peers"], "require")
    says(report, "it demands a login", shell.cli("status", "--http", address, "--cacert", "out/ca/ca.crt"), 1, "401")
    report.equal("it stops", shell.stop("n4"), 0)
    shell.start("n4", *join_words(nodes, base, 3, "n4"), POLDER_JOIN_TOKEN=token)
    report.equal("the same command starts it again", shell.wait_ready(address, "--profile", "prod")["node"], 4)

    time.sleep(max(0, made + 1.5 - time.monotonic()))
    guessed = token.replace(token.split(".")[2], "0" * 40)
    for name, bad, text in (
        ("used", token, "already"),
        ("expired", brief, "expired"),
        ("wrong", guessed, "no such token"),
    ):
        says(
            report,
            f"a token that is {name}",
            shell.cli(*join_words(nodes, base, 4, name), POLDER_JOIN_TOKEN=bad),
            REFUSED,
            text,
        )
        report.equal("gets no certificate", list((shell.folder / name).rglob("node.crt")), [])
    token = shell.json("cluster", "token")["token"]
    asked = [ask_certificate(shell, node, token, key) for node, key in zip(nodes, ("one.key", "two.key", "one.key"))]
    report.equal("a token certifies one key, on whichever node", asked, [201, 403, 201])

    recorded = lambda: (
        {
            (event["outcome"], "serial" in event.get("detail", ""))
            for event in map(
                json.loads, shell.cli("audit", "query", "--action", "issue-certificate", "--json")[1].splitlines()
            )
        }
        >= {("success", True), ("denied", False)}
    )
    report.becomes("the audit log has the serial numbers, and the refusals", recorded, True)

    token = shell.json("cluster", "token", "--gateways")["token"]
    for index in (4, 5):
        shell.start(f"gateway{index}", *join_words(nodes, base, index, "gateways"), POLDER_JOIN_TOKEN=token)
    statuses = [shell.wait_ready(f"127.0.0.1:{base + 3000 + index}", "--profile", "prod") for index in (4, 5)]
    serials = {status["tls"]["certificate"]["serial"] for status in statuses}
    report.equal("two gateways join with one token, each with its certificate", len(serials), 2)
    for index in (4, 5):
        shell.stop(f"gateway{index}")

    trusted = shell.folder / "moved 1/certs/ca.crt"
    assert shell.cli("cert", "ca", "--dir", "next")[0] == 0
    before = trusted.read_bytes()
    trusted.write_bytes(before + (shell.folder / "next/ca.crt").read_bytes())
    asked = sorted(ask_certificate(shell, node, token, "one.key") for node in nodes)
    report.equal("a node whose CAs have changed refuses an earlier token", asked, [201, 201, 403])
    trusted.write_bytes(before)


def scaling(report, shell):
    """The controller reads every node, takes its lock on the etcd port, and calls an HTTPS hook."""
    (shell.folder / "policy.json").write_text('{"nodes_min": 5, "nodes_max": 5}')
    says(report, "a scaling policy", shell.cli("scale", "policy", "policy.json"), 0)
    with impostor(shell) as hook:
        url = f"https://localhost:{hook.server_port}/scale"
        shell.start("scaler", "scale", "run", "--hook", url, "--hook-cacert", "certs/ca.crt")
        proc.wait_for("the hook to be called", lambda: hook.requests)
        shell.stop("scaler")
        report.equal("the scaler works over TLS", json.loads(hook.requests[0][2])["nodes"], 5)


def doctor(report, shell):
    def found(*flags):
        findings = shell.json(*DOCTOR, *flags)["findings"]
        return {(f["severity"], f["check"], *f["nodes"]) for f in findings if f["severity"] != "info"}

    says(report, "a cluster from init has no warning", shell.cli(*DOCTOR), 0, "ca-key-on-node on n1 n2 n3", "Remedy:")
    for path in ("", "moved 2", "moved 2/certs", "moved 2/certs/node.key"):
        (shell.folder / path).chmod(0o755)
    shell.cli("cluster", "pause")
    shell.cli("cert", "node", "localhost", "--dir", "out/ca", "--out", "moved 3/certs", "--force", "--lifetime", "10m")
    shell.stop("n1")
    wanted = {
        ("critical", "readable-secret", 2),
        ("critical", "certificate", 3),
        ("warning", "placement-paused"),
        ("warning", "not-checked", 1),
    }
    report.becomes("findings name their nodes, and the profile's next address is used", found, wanted)
    says(report, "findings give their exit code", shell.cli(*DOCTOR), FINDINGS, "2 critical, 2 warning")
    lenient = shell.cli(*DOCTOR, "--fail-on", "critical", "--ignore", "readable-secret,certificate")
    says(report, "--fail-on and --ignore", lenient, 0, "WARNING")


def dev(report, shell):
    base = free_base(10)
    shell.start("dev", "dev", "--secure", "--gateways", "1", "--shards", "3", "--base-port", base)
    proc.wait_for("the commands", lambda: "status --profile" in shell.log("dev"))
    report.check("dev --secure has its files", (shell.folder / "polder-data/certs/client.root.key").exists())
    printed = [line for line in shell.log("dev").splitlines() if "polder-data/certs" in line]
    endings = [(" set k kept", "OK"), (" set k kept", "OK"), ("", ""), (" -fsS", '"ready":true'), ("", "gateway")]
    endings.append((" -fsS", "{"))
    # The first one creates a user for the console, and would ask for its password.
    endings.insert(0, (" --no-password", ""))
    report.equal("it prints seven commands with certificates", len(printed), len(endings))
    for line, (ending, text) in zip(printed, endings):
        says(report, f"pasted: {line.split()[0].rsplit('/')[-1]}", shell.run("sh", "-c", line + ending), 0, text)
    nodes = shell.json("encryption", "status", "--profile", "polder-data/certs")["nodes"]
    report.equal("its nodes are encrypted", [node["enabled"] for node in nodes], [True] * 3)
    anonymous = shell.run("redis-cli", "-p", base, "--tls", "--cacert", "polder-data/certs/ca.crt", "get", "k")
    report.check("without a login nothing is served", "NOAUTH" in anonymous[1], anonymous)
    report.equal("it stops cleanly", shell.stop("dev"), 0)
    ca = (shell.folder / "polder-data/certs/ca.crt").read_bytes()
    (shell.folder / "policy.json").write_text('{"nodes_min": 4, "nodes_max": 4}')
    shell.start("dev", "dev", "--scale", "policy.json")
    proc.wait_for("the commands", lambda: "status --profile" in shell.log("dev"))
    says(report, "the directory remembers that it is secure", shell.run("sh", "-c", printed[1] + " get k"), 0, "kept")
    report.equal("with the same CA", (shell.folder / "polder-data/certs/ca.crt").read_bytes(), ca)
    grown = shell.wait_ready(f"127.0.0.1:{base + 3003}", "--profile", "polder-data/certs")
    report.equal("--scale adds a node with TLS", grown["tls"]["peers"], "require")
    report.equal("it stops cleanly again", shell.stop("dev"), 0)


def body(report):
    """The part's checks."""
    with Shell() as shell:
        base = free_base(6)
        certificates(report, shell)
        nodes = init(report, shell, base)
        profiles(report, shell, nodes)
        handshake_errors(report, shell)
        joining(report, shell, nodes, base)
        scaling(report, shell)
        doctor(report, shell)
    with Shell() as shell:
        dev(report, shell)


if __name__ == "__main__":
    main("secure-setup", body)
