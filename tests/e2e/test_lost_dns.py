"""Nodes that restart while their peers' names do not resolve. Each has a mount namespace, where only a private /etc/hosts has names."""

import re
import time

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import ask
from .harness.secure import HOSTS, SecureNodes

NAMES = [f"db{number}.test" for number in (1, 2, 3)]
MOUNT = 'mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/nsswitch.conf && shift 2 && exec "$@"'


class Named(Nodes):
    """Nodes that dial each other by name. Their peer ports have one number, and each its own IP address."""

    def __init__(self, *settings):
        super().__init__(*settings)
        self.ips = [f"127.0.0.{last}" for last in (11, 12, 13)]

    def resolve(self, *indexes):
        """From now on, only these nodes' names resolve."""
        (self.data / "nsswitch.conf").write_text("hosts: files\n")
        (self.data / "hosts").write_text("".join(f"{self.ips[index]} {NAMES[index]}\n" for index in indexes))

    def launcher(self, index):
        files = [self.data / "hosts", self.data / "nsswitch.conf"]
        return ["unshare", "--mount", "sh", "-c", MOUNT, "sh", *files, *self.command]

    def options(self, index):
        return ["--set", f"listen.peer={self.ips[index]}:{self.nodes[0].peer}"]

    def _endpoints(self, node):
        others = [line for line in super()._endpoints(node) if not line.startswith("peer ")]
        return [*others, f'peer = "{NAMES[node.index]}:{self.nodes[0].peer}"']

    def _config(self, index):
        # The first is that of [listen].
        return re.sub(r"(?m)^peer = .*\n", "", super()._config(index), count=1)


class NamedSecure(Named, SecureNodes):
    """The same with TLS."""


def wait_logged(system, index, since, pattern):
    proc.wait_for(f"a line with {pattern}", lambda: re.search(pattern, system.log(index)[since:]))


def start_and_lose_dns(system):
    system.resolve(0, 1, 2)
    system.start()

    def has_saved(index):
        file = system.data_of(index) / "addresses.bin"
        return file.exists() and file.read_bytes().count(b".test:") == 2

    proc.wait_for("the addresses to be saved", lambda: all(map(has_saved, range(3))))
    system.resolve()


def test_all_nodes_restart_and_certificates_must_still_hold_the_names():
    with NamedSecure() as system:
        for index, name in enumerate(NAMES):
            system.install_pair(index, system.authority.node([*HOSTS, name]))
        start_and_lose_dns(system)
        system.kill_everything()
        system.start()
        with system.connect(2) as connection:
            assert connection.call("SET", "k", "v") == "OK"

        system.kill_node(2)
        system.install_pair(2, system.authority.node(HOSTS))
        since = system.mark(0)
        system.start_node(2)
        wait_logged(system, 0, since, r"last known address 127\.0\.0\.13: TLS: .*certificate")
        assert "link up" not in system.log(0)[since:]


def test_a_node_that_has_taken_over_an_address_is_not_mistaken_for_the_peer():
    with Named({"namespaces.cluster.shards": 1}) as system:
        start_and_lose_dns(system)
        system.kill_everything()
        system.ips[1] = system.ips[2]
        system.resolve(1)
        since = system.mark(0)
        system.start_node(1)
        system.start_node(0)
        wait_logged(system, 0, since, "link up")
        wait_logged(
            system, 0, since, r"(?m)^(?=.*no link).*last known address 127\.0\.0\.13: the node that answered is n2"
        )
        # Node 1 dials node 3 at least once a second.
        time.sleep(3)
        assert "link down" not in system.log(0)[since:]
        proc.wait_for("a leader", lambda: system.ready(0))
        assert ask(system.nodes[0].redis, "SET", "k", "v") == "OK"
