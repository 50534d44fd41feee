"""A plain cluster becomes a secure one, then its certificates and its CA are replaced, while clients that never retry write.

Clients leave a node before it is restarted, as behind a load balancer, and reconnect between two requests when their own certificate
is replaced. Any error, closed connection or wrong count fails the test.
"""

import base64
import http.client
import json
import shutil
import threading
import time

from .harness import cluster, proc
from .harness.report import main
from .harness.resp import Connection
from .harness.secure import Authority, SecureNodes

NODES = range(3)
# Requests that every client makes after each step.
PROGRESS = 5
PAUSE_SECONDS = 0.005


class System(SecureNodes):
    """Nodes that begin without TLS. `modes` has the mode that each runs with, and `is_secure` tells clients to use TLS."""

    def __init__(self):
        super().__init__({"tls.ca_grace": "0s"})
        self.modes = dict.fromkeys(NODES, "off")
        self.is_secure = False

    def options(self, index):
        mode = self.modes[index]
        settings = [f"tls.clients={mode}", f"tls.peers={mode}", f"auth.required={mode == 'require'}"]
        return [word for setting in settings for word in ("--set", setting)]

    def get(self, index, path, timeout=6.0):
        return (SecureNodes if self.is_secure else cluster.DevCluster).get(self, index, path, timeout)

    def tls(self, index):
        return self.status(index)["tls"]


class Counter:
    """INCR on a connection that stays open."""

    def __init__(self, node, context, key):
        self.connection, self.key = Connection(node.redis, tls=context), key

    def request(self, number):
        return self.connection.call("INCR", self.key)

    def close(self):
        self.connection.close()


class Queue(Counter):
    """A blocking command, whose element is pushed after it was sent."""

    def __init__(self, node, context, key):
        super().__init__(node, context, key)
        self.pusher = Connection(node.redis, tls=context)

    def request(self, number):
        self.connection.send(f"BLPOP {self.key} 0\r\n".encode())
        time.sleep(10 * PAUSE_SECONDS)
        self.pusher.call("RPUSH", self.key, number)
        return int(self.connection.read()[1])

    def close(self):
        super().close()
        self.pusher.close()


class Visitor:
    """INCR with a new handshake each time."""

    def __init__(self, node, context, key):
        self.node, self.context, self.key = node, context, key

    def request(self, number):
        time.sleep(10 * PAUSE_SECONDS)
        with Connection(self.node.redis, tls=self.context) as connection:
            return connection.call("INCR", self.key)

    def close(self):
        pass


class Puts:
    """etcd puts on a connection that stays open. The key's version counts them."""

    def __init__(self, node, context, key):
        kind, options = (
            (http.client.HTTPSConnection, {"context": context}) if context else (http.client.HTTPConnection, {})
        )
        self.connection = kind(node.host, node.etcd, timeout=proc.DEADLINE_SECONDS, **options)
        self.body = json.dumps({"key": base64.b64encode(key.encode()).decode(), "prev_kv": True})

    def request(self, number):
        self.connection.request("POST", "/v3/kv/put", self.body)
        answer = self.connection.getresponse()
        body = json.loads(answer.read())
        return int(body.get("prev_kv", {}).get("version", 0)) + 1 if answer.status == 200 else body

    def close(self):
        self.connection.close()


class Load:
    """One client of each kind for each node. The answer to a client's nth request must be n."""

    def __init__(self, system):
        self.system, self.failures, self.stopping = system, [], False
        # The node to stay away from, and the clients' TLS context.
        self.route = (None, None)
        self.counts = {(kind, home): 0 for kind in (Counter, Queue, Visitor, Puts) for home in NODES}
        self.threads = [threading.Thread(target=self._run, args=client, daemon=True) for client in self.counts]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping = True
        for thread in self.threads:
            thread.join(proc.DEADLINE_SECONDS)

    def _run(self, kind, home):
        name = f"{kind.__name__}{home}"
        try:
            while not self.stopping:
                away, context = route = self.route
                client = kind(self.system.nodes[(home + (home == away)) % len(NODES)], context, name)
                while route is self.route and not self.stopping:
                    number = self.counts[kind, home] + 1
                    if (answer := client.request(number)) != number:
                        raise ValueError(f"request {number} was answered with {answer}")
                    self.counts[kind, home] = number
                    time.sleep(PAUSE_SECONDS)
                client.close()
        except Exception as error:  # noqa: BLE001 - every kind of failure counts
            self.failures.append(f"{name}: {type(error).__name__}: {error}")

    def progress(self):
        """Waits until every client has made some more requests."""
        before = dict(self.counts)

        def advanced():
            if self.failures:
                raise RuntimeError(f"failed requests: {self.failures}")
            return all(self.counts[client] >= count + PROGRESS for client, count in before.items())

        proc.wait_for("every client to go on", advanced)

    def reroute(self, away=None):
        """Has the clients reconnect with the current files, and leave the node `away`."""
        self.route = (away, self.system.context() if self.system.is_secure else None)
        self.progress()


def move_to_tls(report, system, load):
    for mode in ("allow", "prefer", "require"):
        for index in NODES:
            load.reroute(away=index)
            system.stop_node(index)
            system.modes[index] = mode
            system.start_node(index)
            system.wait_ready()
        system.is_secure = True
        load.reroute()
        report.equal(f"all nodes are at {mode}", {system.tls(index)["peers"] for index in NODES}, {mode})


def replace_pairs(system, load):
    """Gives each node a new pair, and returns the old ones."""
    old = []
    for index in NODES:
        old.append([shutil.copy(system.folder(index) / "node.crt", system.data / f"old{index}.crt")])
        serial = system.tls(index)["certificate"]["serial"]
        system.install_pair(index, system.authority.node())
        proc.wait_for("a new certificate", lambda i=index, s=serial: system.tls(i)["certificate"]["serial"] != s)
        load.progress()
    return old


def distribute(system, load, name, sources, is_loaded):
    """Overwrites a file on every node, and waits until they use it."""
    for index in NODES:
        system.install(index, name, *sources)
    proc.wait_for(f"the new {name}", lambda: all(is_loaded(system.tls(index)) for index in NODES))
    load.progress()


def links_are_replaced(report, system, load, marks, cause):
    def count():
        return [system.log(index)[marks[index] :].count('"link up"') >= len(NODES) - 1 for index in NODES]

    report.becomes(f"links are made anew when {cause}", count, [True] * len(NODES))
    load.progress()


def replace_certificates(report, system, load):
    system.authority.revoke(*replace_pairs(system, load))
    marks = [system.mark(index) for index in NODES]
    distribute(system, load, "crl.pem", [system.authority.crl], lambda tls: tls["revoked"] == len(NODES))
    links_are_replaced(report, system, load, marks, "the old certificates are revoked")


def replace_ca(report, system, load):
    old, new = system.authority, Authority(system.data / "new-ca")
    distribute(system, load, "ca.crt", [old.ca, new.ca], lambda tls: len(tls["authorities"]) == 2)
    system.trusted.write_bytes(old.ca.read_bytes() + new.ca.read_bytes())
    system.authority = new
    load.reroute()
    replace_pairs(system, load)
    shutil.copy(new.ca, system.trusted)
    load.reroute()
    marks = [system.mark(index) for index in NODES]
    distribute(system, load, "ca.crt", [new.ca], lambda tls: len(tls["authorities"]) == 1)
    links_are_replaced(report, system, load, marks, "the old CA is removed")


def rebuild_node(report, system, load):
    """A node with an empty directory asks its peers and receives its replicas, all over TLS."""
    load.reroute(away=2)
    system.stop_node(2)
    shutil.rmtree(system.data_of(2))
    system.start_node(2)
    system.wait_ready()
    load.reroute()
    report.check("an emptied node is rebuilt", all(system.applied(2).values()), system.applied(2))


def body(report):
    with System().start() as system, Load(system) as load:
        for step in (move_to_tls, replace_certificates, replace_ca, rebuild_node):
            step(report, system, load)
            report.equal(f"{step.__name__}: no failed request", load.failures, [])
        report.note(f"{sum(load.counts.values())} requests")


if __name__ == "__main__":
    main("tls-rotation", body)
