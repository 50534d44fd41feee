"""`polder container` and `polder health` as plain processes: a folder stands in for the volume, and no Docker is needed."""

import json
import re
import socket
import ssl
import stat
from collections.abc import Iterator
from pathlib import Path

from .harness import proc
from .harness.cluster import CONSUL_OFFSET, DNS_OFFSET, READY_SECONDS, ROOT
from .harness.report import Report, main
from .harness.resp import Connection, NotSent, ReplyError
from .harness.secure import Authority
from .harness.setup import DOCTOR, Shell

LISTENERS = ("redis", "redis_cluster", "peer", "http", "etcd")
FAILED, USAGE = 1, 2
PLAIN_TEXT = {"POLDER_TLS_CLIENTS": "prefer"}


class Container:
    """A volume, free ports, and the environment that every command in the container has."""

    def __init__(self, shell: Shell, name: str, **variables: str) -> None:
        self.shell, self.name, self.volume = shell, name, shell.folder / name
        base = proc.free_base_port([*range(len(LISTENERS)), CONSUL_OFFSET, DNS_OFFSET])
        self.consul, self.dns = base + CONSUL_OFFSET, base + DNS_OFFSET
        self.ports = {listener: base + offset for offset, listener in enumerate(LISTENERS)}
        self.variables = {f"POLDER_LISTEN_{key.upper()}": f"0.0.0.0:{port}" for key, port in self.ports.items()}
        self.variables["POLDER_LISTEN_PEER"] = f"127.0.0.1:{self.ports['peer']}"
        self.variables |= {"POLDER_VOLUME": str(self.volume), "HOME": str(self.volume), "HOSTNAME": name, **variables}

    def launch(self, **variables: str) -> None:
        self.shell.start(self.name, "container", **self.variables | variables)

    def wait_healthy(self) -> None:
        def is_healthy() -> bool:
            if self.shell.processes[self.name].poll() is not None:
                raise RuntimeError(f"{self.name} ended: {self.log()}")
            return self.cli("health")[0] == 0

        proc.wait_for(f"{self.name} to be healthy", is_healthy, READY_SECONDS)

    def start(self, **variables: str) -> None:
        self.launch(**variables)
        self.wait_healthy()

    def stop(self) -> int:
        return self.shell.stop(self.name)

    def restart(self, **variables: str) -> None:
        self.stop()
        self.start(**variables)

    def cli(self, *words: object, **variables: str) -> tuple[int, str]:
        return self.shell.cli(*words, **self.variables | variables)

    def log(self) -> str:
        return self.shell.log(self.name)

    def password(self) -> str:
        return self.cli("container", "password")[1].removesuffix("\n")

    def trust(self) -> ssl.SSLContext:
        return ssl.create_default_context(cadata=self.cli("container", "ca")[1])

    def call(self, login: tuple[str, ...], *words: str, tls: ssl.SSLContext | None = None) -> object:
        """A command's reply after a login, or the code of the first error."""
        try:
            with Connection(self.ports["redis"], tls=tls) as connection:
                if login:
                    connection.call("AUTH", *login)
                return connection.call(*words)
        except ReplyError as error:
            return error.code

    def certificate(self) -> dict:
        """The certificate that the node presents, verified."""
        with Connection(self.ports["redis"], tls=self.trust()) as connection:
            return connection.sock.getpeercert()

    def hosts(self) -> set[str]:
        return {host for _, host in self.certificate()["subjectAltName"]} - {"127.0.0.1", "0:0:0:0:0:0:0:1"}


def says(report: Report, name: str, outcome: tuple[int, str], code: int, *texts: str) -> None:
    """Checks a command's exit code, and that its output has each text."""
    report.check(name, outcome[0] == code and all(text in outcome[1] for text in texts), outcome)


def first_start(report: Report, node: Container) -> None:
    says(report, "health fails without a node", node.cli("health"), FAILED, str(node.ports["http"]), "not ready")
    node.start(**PLAIN_TEXT)
    password, trust = node.password(), node.trust()
    report.check("a password is generated and shown", len(password) == 32 and node.log().count(password) == 1)
    report.equal("a client without it is refused", node.call((), "PING"), "NOAUTH")
    report.equal("and one with another", node.call(("x" + password,), "PING"), "WRONGPASS")
    report.equal("once healthy, it works without a user name", node.call((password,), "SET", "k", "v"), "OK")
    report.equal("and for root over TLS", node.call(("root", password), "GET", "k", tls=trust), b"v")
    report.equal("the default user is no admin", node.call((password,), "ACL", "SETUSER", "eve", "on"), "NOPERM")
    says(report, "commands in the container act as root", node.cli("user", "whoami"), 0, "root")
    says(
        report, "the admin API needs a login", node.cli("status", "--http", node.ports["http"], HOME="/"), FAILED, "401"
    )
    report.equal(
        "the Consul and DNS ports are on", [proc.port_is_free(p) for p in (node.consul, node.dns)], [False] * 2
    )
    secrets = ["password", "default-password", "certs/ca.key", "certs/node.key"]
    report.equal("secrets are private", {stat.S_IMODE((node.volume / f).stat().st_mode) for f in secrets}, {0o600})
    is_explained = "may send it in plain text" in node.log() and "protected mode is off" not in node.log()
    report.check("the log says that plain text is accepted", is_explained, node.log())
    says(report, "a second container on the volume is refused", node.cli("container"), FAILED, "another container")
    report.equal("SIGTERM stops it cleanly", node.stop(), 0)

    node.start(HOSTNAME="second", POLDER_EXTRA_HOSTS="DB.example, 10.0.0.7", POLDER_ADVERTISE_HOST="localhost")
    report.equal(
        "a new container has the same CA, password and data", node.call((password,), "GET", "k", tls=trust), b"v"
    )
    report.check("it does not show the password", password not in node.log())
    report.equal("its certificate has its hosts", node.hosts(), {"localhost", "second", "db.example", "10.0.0.7"})
    node.restart()
    serial = node.certificate()["serialNumber"]
    node.restart()
    report.equal("a certificate that fits is kept", node.certificate()["serialNumber"], serial)
    report.check("probes cause no refusal", "refused" not in node.log(), node.log())
    report.equal("by default, plain text is refused", node.call((password,), "PING"), "ERR")
    report.check("and the log says how to allow it", "POLDER_TLS_CLIENTS=prefer" in node.log())
    findings = json.JSONDecoder().raw_decode(node.cli(*DOCTOR, "--json")[1])[0]["findings"]
    serious = {finding["check"] for finding in findings if finding["severity"] != "info"}
    report.equal("polder doctor finds nothing unsafe", serious, set())
    node.stop()


def passwords(report: Report, node: Container) -> None:
    def accepted(*logins: tuple[str, ...]) -> list[bool]:
        return [node.call(login, "PING", tls=node.trust()) == "PONG" for login in logins]

    first, second, file = "pässword $1 'one'", "the second one", node.shell.folder / "password.txt"
    node.start(POLDER_PASSWORD=first)
    report.equal("a given password works", accepted((first,), ("root", first)), [True, True])
    report.check("and is not shown", first not in node.log() and "Generated" not in node.log())
    file.write_text(f"{second}\r\n", encoding="utf-16")
    node.restart(POLDER_PASSWORD_FILE=str(file))
    logins = [(first,), ("root", first), (second,), ("root", second)]
    report.equal("one from a file replaces it for both users", accepted(*logins), [False, False, True, True])
    file.write_text("chosen by an admin")
    says(
        report,
        "an admin changes the default user's",
        node.cli("user", "password", "default", "--password-file", file),
        0,
    )
    node.restart(POLDER_PASSWORD=first)
    report.equal("that one stays", accepted(("chosen by an admin",), (first,), ("root", first)), [True, False, True])
    node.stop()


def renewal(report: Report, node: Container) -> None:
    node.start()
    node.stop()
    (node.volume / "certs/node.key").write_text("damaged")
    node.start()
    says(report, "a damaged key is replaced", node.cli("status"), 0)
    node.restart(POLDER_CERTIFICATE_LIFETIME="12s", HOSTNAME="short-lived")
    serial = node.shell.json("cert", "show", node.volume / "certs/node.crt")["certificates"][0]["serial"]

    def is_renewed() -> bool:
        try:
            return node.certificate()["serialNumber"].lower() != serial
        except NotSent:
            return False

    report.becomes("a running node renews its certificate", is_renewed, True)
    node.stop()
    ca = (node.volume / "certs/ca.crt").read_bytes()
    (node.volume / "certs/ca.key").unlink()
    says(report, "a CA without its key stops the start", node.cli("container"), USAGE, "ca.key", "restore")
    report.equal("and is not replaced", (node.volume / "certs/ca.crt").read_bytes(), ca)


def discovery_ports(report: Report, node: Container) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", node.dns))
        node.start(POLDER_LISTEN_CONSUL="off")
        warning = f"listen.dns is off: 0.0.0.0:{node.dns} is taken"
        report.check("a DNS port that is taken stays off, with a warning", warning in node.log(), node.log())
        report.check("the Consul port can be turned off", proc.port_is_free(node.consul))
        node.stop()
        named = node.cli("container", POLDER_LISTEN_DNS=f"0.0.0.0:{node.dns}")
        says(report, "a port that the user names must be free", named, FAILED, "DNS over UDP")


def own_certificate(report: Report, node: Container) -> None:
    authority = Authority(node.shell.folder / "own-ca")
    cert, key = authority.node(["localhost"])
    node.start(POLDER_TLS_CERT=str(cert), POLDER_TLS_KEY=str(key), POLDER_TLS_CA=str(authority.ca))
    report.check("with the user's certificate, no CA is made", not (node.volume / "certs").exists())
    says(report, "commands in the container work", node.cli("status"), 0)
    report.equal("TLS is required", node.call((node.password(),), "PING"), "ERR")
    cert.write_text("damaged")
    says(
        report,
        "health needs none of the node's files",
        node.cli("health", "--timeout", "60s", POLDER_TLS_CERT=str(cert)),
        0,
        "ready",
    )
    node.stop()


def mistakes(report: Report, node: Container) -> None:
    peers = {"POLDER_PEERS_1_HOST": "n1.invalid", "POLDER_PEERS_2_HOST": "n2.invalid"}
    for name, variables, text in [
        ("a short password", {"POLDER_PASSWORD": "short"}, "POLDER_PASSWORD has 5 characters"),
        ("two passwords", {"POLDER_PASSWORD": "long enough", "POLDER_PASSWORD_FILE": "f"}, "either"),
        ("a missing password file", {"POLDER_PASSWORD_FILE": "nowhere"}, "nowhere cannot be read"),
        ("a wrong host", {"POLDER_EXTRA_HOSTS": "a/b"}, "POLDER_EXTRA_HOSTS"),
        ("a wrong setting", {"POLDER_RAFT_TICK": "5"}, "POLDER_RAFT_TICK"),
        ("peers without a shared CA", peers, "need one CA"),
        ("secrets that were not prepared", {"POLDER_SECRETS": "nowhere"}, "polder container prepare"),
        ("a volume that is a file", {"POLDER_VOLUME": __file__}, "the volume"),
    ]:
        says(report, f"the error names {name}", node.cli("container", **variables), USAGE, text)
    report.check("no password is lost in such a start", not (node.volume / "password").exists())
    for name, variables in [
        ("logins", {"POLDER_AUTH_REQUIRED": "false"}),
        (
            "TLS on an open peer port",
            {"POLDER_TLS_PEERS": "off", "POLDER_LISTEN_PEER": f"0.0.0.0:{node.ports['peer']}"},
        ),
    ]:
        says(
            report,
            f"turning off {name} needs protected_mode = false",
            node.cli("container", **variables),
            USAGE,
            "protected_mode",
        )
    node.start(POLDER_AUTH_REQUIRED="false", POLDER_PROTECTED_MODE="false", POLDER_TLS_CLIENTS="off")
    report.equal("with it, a node serves without a login", node.call((), "PING"), "PONG")
    report.check("and warns", "protected mode is off" in node.log())
    node.stop()
    (node.volume / "engine").mkdir()
    says(report, "the data of `polder start` are not passed over", node.cli("container"), USAGE, "POLDER_DATA_DIR")


def probes(report: Report, node: Container) -> None:
    shell, http = node.shell, node.ports["http"]
    with socket.create_server(("127.0.0.1", http)):
        says(
            report,
            "a node that hangs is not alive",
            node.cli("health", "--live", "--timeout", "200ms"),
            FAILED,
            "timed out",
        )
    says(
        report,
        "a wrong listener is exit code 1 too",
        node.cli("health", POLDER_LISTEN_HTTP="a:b"),
        FAILED,
        "listen.http",
    )
    config = shell.folder / "plain.toml"
    config.write_text("[listen]\n" + "".join(f"{key} = {port}\n" for key, port in node.ports.items()))
    shell.start("plain", "start", "--config", config)
    report.becomes("a plain node is found by its file", lambda: shell.cli("health", "--config", config), (0, "ready\n"))
    report.check("and logs nothing about the probe", "TLS" not in shell.log("plain"), shell.log("plain"))
    shell.stop("plain")


def cluster(report: Report, shell: Shell) -> None:
    secrets, exported = str(shell.folder / "secrets"), shell.folder / "exported.crt"
    prepare = ["container", "prepare", "--volume", secrets, "--export-ca", exported]
    says(report, "prepare generates a password", shell.cli(*prepare), 0, "Generated password")
    before = {path: path.read_bytes() for path in Path(secrets).rglob("*") if path.is_file()}
    report.check("a second run shows none", "Generated" not in shell.cli(*prepare)[1])
    nodes = [Container(shell, f"n{id}", POLDER_NODE=str(id), POLDER_SECRETS=secrets) for id in (1, 2, 3)]
    for id, peer in enumerate(nodes, 1):
        for node in nodes:
            node.variables |= {f"POLDER_PEERS_{id}_{k.upper()}": f"127.0.0.1:{p}" for k, p in peer.ports.items()}
    first, second, _ = nodes
    first.launch()
    report.becomes("a node without its peers is alive", lambda: first.cli("health", "--live"), (0, "alive\n"))
    says(report, "but not ready", first.cli("health"), FAILED, "not ready")
    for node in nodes[1:]:
        node.launch()
    for node in nodes:
        node.wait_healthy()
    password, trust = first.password(), ssl.create_default_context(cafile=exported)
    report.equal(
        "the nodes share the CA and the password",
        [n.call((password,), "INCR", "k", tls=trust) for n in nodes],
        [1, 2, 3],
    )
    report.equal("nothing changed the secrets", {path: path.read_bytes() for path in before}, before)

    file = shell.folder / "token"
    says(report, "metrics-token", first.cli("container", "metrics-token", file), 0, "prometheus")
    token = file.read_text()
    report.check(
        "a token that works is kept",
        second.cli("container", "metrics-token", file)[0] == 0 and file.read_text() == token,
    )
    report.equal("it gives no data", first.call((token,), "GET", "k", tls=trust), "NOPERM")
    first.cli("user", "token", "revoke", token)
    first.cli("container", "metrics-token", file)
    says(report, "a revoked one is replaced", first.cli("user", "whoami", "--token-file", file), 0, "viewer")

    fourth = Container(shell, "n4", POLDER_ADVERTISE_HOST="127.0.0.1")
    join = {
        "POLDER_JOIN_ADDRESS": f"127.0.0.1:{first.ports['peer']}",
        "POLDER_JOIN_HTTP": f"127.0.0.1:{first.ports['http']}",
    }
    fourth.start(POLDER_JOIN_TOKEN=first.cli("cluster", "token")[1].split()[0], **join)
    report.equal("a container joins with only a token", fourth.call((password,), "GET", "k", tls=trust), b"3")
    # Shards are moving to it, and `status` exits with 3 while one is between leaders.
    report.becomes("and its commands work", lambda: fourth.cli("status")[0], 0)
    report.check("it logs no password", "Generated password" not in fourth.log())
    fourth.restart(POLDER_NODE="4")
    report.equal("it stays a member without the token", fourth.call((password,), "GET", "k", tls=trust), b"3")


def flatten(table: dict, prefix: str = "") -> Iterator[tuple[str, object]]:
    for name, value in table.items():
        yield from flatten(value, f"{prefix}{name}.") if isinstance(value, dict) else [(prefix + name, value)]


def environment(report: Report, shell: Shell) -> None:
    def variable(key: str) -> str:
        return "POLDER_" + key.replace(".", "_").upper()

    def as_variables(settings: dict) -> dict[str, str]:
        return {variable(k): ",".join(v) if isinstance(v, list) else str(v) for k, v in settings.items()}

    changed = {
        "http.allowed_hosts": ["a.example", "*.b.example"],
        "http.allowed_origins": ["https://a.example", "http://b.example:81"],
        "tls.peer_names": ["a", "b"],
        "oidc.issuer": "https://id.example",
        "oidc.audience": "polder",
        "oidc.roles": ["a=admin", "*=viewer"],
        "peers.1.host": "localhost",
        "peers.1.zone": "a",
        "peers.1.region": "b",
        **{f"peers.1.{name}": f"localhost:{port}" for port, name in enumerate(LISTENERS, 2001)},
    }
    settings = dict(flatten(shell.json("config", "print-default")["settings"])) | changed
    code, text = shell.cli("config", "check", **as_variables(settings))
    origins = dict(re.findall(r"^(\S+) = .* # environment (\w+)", text, re.MULTILINE))
    wanted = {key: variable(key) for key in settings if key != "peers.1.host"}
    report.check(
        f"all {len(wanted)} settings come from their variables",
        origins == wanted,
        (code, set(wanted) - set(origins), text[:500]),
    )
    shown = shell.cli("config", "check", "--json", **as_variables(settings))[1]
    values = dict(flatten(json.JSONDecoder().raw_decode(shown)[0]["settings"])) | {"peers.1.host": "localhost"}
    report.equal("lists and peers have the given values", {key: values[key] for key in changed}, changed)


def deploy_files(report: Report, shell: Shell) -> None:
    version = shell.cli("--version")[1].split()[1]
    files = ["deploy/compose/compose.yaml", "deploy/docker/Dockerfile", "docs/operate/docker.md"]
    tags = {tag for file in files for tag in re.findall(r"\bpolder:(\d+\.\d+\.[\w.-]+)", (ROOT / file).read_text())}
    report.equal("Compose and the docs name the image of this version", tags, {version})


def body(report: Report) -> None:
    for case in (first_start, passwords, renewal, discovery_ports, own_certificate, mistakes, probes):
        with Shell() as shell:
            report.run(case.__name__, case, report, Container(shell, "first"))
    for case in (cluster, environment, deploy_files):
        with Shell() as shell:
            report.run(case.__name__, case, report, shell)


if __name__ == "__main__":
    main("container", body)
