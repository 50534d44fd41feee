"""Clusters with TLS on every port, and their certificates.

with SecureNodes({"auth.required": "true"}).start() as system:
    system.connect(0).call("PING")                       # as root, by certificate
    system.connect(0, user="ann").call("PING")           # with a certificate for ann
    system.connect(0, user=None).call("AUTH", "ann", "secret")
    system.admin(0, "status"), system.get(0, "/status"), system.etcdctl(0, "get k")
"""

import http.client
import shutil
import ssl
import subprocess
from pathlib import Path

from . import proc
from .cluster import ADMIN_SECONDS, BINARY
from .nodes import Nodes
from .resp import Connection

HOSTS = ("127.0.0.1", "localhost")


class Authority:
    """A CA in a folder of its own, made by `polder cert`. A pair is the paths of a certificate and its key."""

    def __init__(self, folder):
        self.folder = Path(folder)
        self.ca = self.folder / "ca.crt"
        self.crl = self.folder / "crl.pem"
        self.issued = 0
        self.clients = {}
        self._cert("ca")
        self._cert("revoke")

    def _cert(self, *words):
        done = subprocess.run(
            [BINARY, "cert", *words, "--dir", self.folder], capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise RuntimeError(f"polder cert {words[0]}: {done.stdout}{done.stderr}")

    def _issue(self, words, lifetime):
        self.issued += 1
        out = self.folder / str(self.issued)
        self._cert(*words, "--out", out, *(["--lifetime", lifetime] if lifetime else []))
        return next(out.glob(f"{words[0]}*.crt")), next(out.glob(f"{words[0]}*.key"))

    def node(self, hosts=HOSTS, lifetime=None):
        """A new pair for a node."""
        return self._issue(["node", *hosts], lifetime)

    def new_client(self, user, lifetime=None):
        """A new pair for a user."""
        return self._issue(["client", user], lifetime)

    def client(self, user):
        """The same pair for a user each time."""
        if user not in self.clients:
            self.clients[user] = self.new_client(user)
        return self.clients[user]

    def revoke(self, *pairs):
        """Adds certificates to `crl`."""
        self._cert("revoke", *(pair[0] for pair in pairs))


def client_context(ca, pair=None):
    """A context that verifies the server's chain and name as strictly as Python 3.13 does, and presents `pair`."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if pair:
        context.load_cert_chain(*pair)
    return context


class SecureNodes(Nodes):
    """Nodes that require TLS. Each has the files node.crt, node.key, ca.crt and crl.pem in its folder; the revocation list and the
    CA file of clients are `authority.crl` and `trusted`. Helpers log in by the certificate of `user`, or with `None` present none."""

    def __init__(self, settings=None, **options):
        super().__init__({"namespaces.cluster.shards": 3, **(settings or {})}, **options)
        self.authority = Authority(self.data / "ca")
        self.trusted = self.data / "trusted.crt"
        shutil.copy(self.authority.ca, self.trusted)
        for node in self.nodes:
            self.folder(node.index).mkdir(parents=True)
            self.install_pair(node.index, self.authority.node({*HOSTS, node.host}))
            self.install(node.index, "ca.crt", self.authority.ca)
            self.install(node.index, "crl.pem", self.authority.crl)

    def _config(self, index):
        return super()._config(index) + '[tls]\ncert = "node.crt"\nkey = "node.key"\nca = "ca.crt"\ncrl = "crl.pem"\n'

    def install(self, index, name, *sources):
        """Overwrites one of a node's files with the contents of others."""
        (self.folder(index) / name).write_bytes(b"".join(Path(source).read_bytes() for source in sources))

    def install_pair(self, index, pair):
        """Overwrites a node's certificate and key."""
        self.install(index, "node.crt", pair[0])
        self.install(index, "node.key", pair[1])

    def context(self, user="root"):
        """An `ssl.SSLContext` for clients."""
        return client_context(self.trusted, user and self.authority.client(user))

    def flags(self, user="root"):
        """The options that polder, etcdctl, redis-cli and curl have in common."""
        pair = user and self.authority.client(user)
        return ["--cacert", str(self.trusted), *(["--cert", str(pair[0]), "--key", str(pair[1])] if pair else [])]

    def connect(self, index, user="root", port=None):
        """A connection to a node's Redis port, or to another of its ports."""
        node = self.nodes[index]
        return Connection(port or node.redis, node.host, tls=self.context(user))

    def request(
        self, index, method, path, body=None, headers=None, user="root", port=None, timeout=proc.DEADLINE_SECONDS
    ):
        """One HTTPS request to a node's HTTP port, or to another of its ports: status code and body."""
        node = self.nodes[index]
        connection = http.client.HTTPSConnection(
            node.host, port or node.http, timeout=timeout, context=self.context(user)
        )
        try:
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            return answer.status, answer.read()
        finally:
            connection.close()

    def get(self, index, path, timeout=6.0):
        """An HTTPS GET as root: status code and body."""
        return self.request(index, "GET", path, timeout=timeout)

    def admin(self, index, *words):
        """A subcommand of `polder`, asked of one node as root: exit code and what it says."""
        node = self.nodes[index]
        command = [*self.command, *words, "--http", f"https://{node.host}:{node.http}", *self.flags()]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)
        return done.returncode, done.stdout + done.stderr

    def etcdctl_command(self, index, line, user="root", port=None):
        """The words of an etcdctl command."""
        node, patience = self.nodes[index], f"{proc.DEADLINE_SECONDS:g}s"
        options = [
            f"--endpoints=https://{node.host}:{port or node.etcd}",
            f"--command-timeout={patience}",
            f"--dial-timeout={patience}",
        ]
        return ["etcdctl", *options, *self.flags(user), *line.split()]

    def etcdctl(self, index, line, user="root", port=None):
        """The output of an etcdctl command, or its last error line if it fails."""
        done = subprocess.run(
            self.etcdctl_command(index, line, user, port), capture_output=True, text=True, check=False
        )
        return done.stdout.strip() if done.returncode == 0 else done.stderr.strip().splitlines()[-1]
