"""The first half of the part `namespaces`: two tenants on each layout, used with redis-py and etcdctl."""

import json
import subprocess
from contextlib import ExitStack
from functools import partial

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .harness import proc
from .harness.contents import listing
from .harness.gateway import EVERY, GATEWAY, etcdctl, etcdctl_command, own_ports
from .harness.resp import ask

KEYS = [f"key:{number}" for number in range(20)]
LIBRARY = "#!lua name=library\nredis.register_function('whose', function() return '{}' end)"


class RedisTenant:
    """A namespace and its only user, who reaches it by login or by home."""

    def __init__(self, system, name, layout, by_home):
        self.name, self.is_sharded = name, layout == "sharded"
        self.ports = [node.cluster if self.is_sharded else node.redis for node in system.nodes]
        self.login = name if by_home else f"{name}/{name}"
        system.namespace(f"create {name} --layout {layout}" + (" --shards 2" if self.is_sharded else ""))
        grant = f"home={name}" if by_home else f"namespaces={name}"
        ask(self.ports[0], "ACL", "SETUSER", name, "on", ">secret", "~*", "&*", "+@all", grant)
        self.client, self.nodes = None, []

    def connect(self):
        """Opens the application's client through the gateway, and a plain client of each node."""
        options = {
            "username": self.login,
            "password": "secret",
            "client_name": self.name,
            "decode_responses": True,
            "socket_timeout": proc.DEADLINE_SECONDS,
            "retry": Retry(NoBackoff(), 0),
        }
        self.nodes = [redis.Redis("127.0.0.1", port, **options) for port in self.ports]
        proc.wait_for(f"the user {self.name} on every node", self._is_known)
        kind = redis.RedisCluster if self.is_sharded else redis.Redis
        self.client = kind("127.0.0.1", self.ports[GATEWAY], **options)

    def _is_known(self):
        try:
            return all(node.ping() for node in self.nodes)
        except redis.AuthenticationError:
            return False

    def serving(self, key):
        """The plain client of a node that serves a key."""
        if self.is_sharded:
            return self.nodes[self.ports.index(self.client.get_node_from_key(key).port)]
        return self.nodes[0]

    def fill(self):
        """Writes the keys that both tenants have, and one that only this one has."""
        for key in [*KEYS, self.name]:
            self.client.set(key, self.name)

    def contents(self):
        """Every key that a scan finds, with its value."""
        return {key: self.client.get(key) for key in listing(self.client)[0]}

    def is_intact(self):
        """Whether it holds exactly what `fill` wrote."""
        return self.contents() == dict.fromkeys([*KEYS, self.name], self.name)


def error_of(call):
    """The name and text of the error that a redis-py call raises."""
    try:
        return f"no error: {call()}"
    except redis.RedisError as error:
        return f"{type(error).__name__}: {error}"


def keys(report, pair):
    """The same key names hold different values."""
    for tenant in pair:
        tenant.fill()
    for tenant in pair:
        report.check(f"{tenant.name} scans and reads only its own keys", tenant.is_intact())
        everywhere = {"target_nodes": "primaries"} if tenant.is_sharded else {}
        report.equal(f"{tenant.name}: DBSIZE", tenant.client.dbsize(**everywhere), len(KEYS) + 1)


def hears_only_itself(report, what, pair, subscribe, send):
    """Each tenant sends its name twice, in turn. `subscribe(tenant)` returns its subscriptions."""
    with ExitStack() as stack:
        subscriptions = {tenant: [stack.enter_context(one) for one in subscribe(tenant)] for tenant in pair}
        heard = {tenant: set() for tenant in pair}

        def has_heard(tenant, text):
            for subscription in subscriptions[tenant]:
                while message := subscription.get_message():
                    heard[tenant].add(message["data"])
            return text in heard[tenant]

        for turn in ("first", "second"):
            for tenant in pair:
                send(tenant, f"{tenant.name}:{turn}")
                proc.wait_for(what, partial(has_heard, tenant, f"{tenant.name}:{turn}"), every=0.01)
    for tenant in pair:
        own = {f"{tenant.name}:first", f"{tenant.name}:second"}
        report.equal(f"{tenant.name} gets only its own {what}", heard[tenant], own)


def subscribed(node, command, channel):
    """A subscription that the node has confirmed."""
    subscription = node.pubsub()
    getattr(subscription, command)(channel)
    assert subscription.get_message(timeout=proc.DEADLINE_SECONDS)["type"] == command
    return subscription


def channels(report, pair):
    """Plain, pattern and sharded channels, their listings, and keyspace events."""

    def on_every_node(command, channel):
        return lambda tenant: [subscribed(node, command, channel) for node in tenant.nodes]

    def publish(tenant, text):
        tenant.nodes[1].publish("news", text)

    hears_only_itself(report, "messages", pair, on_every_node("subscribe", "news"), publish)
    hears_only_itself(report, "pattern messages", pair, on_every_node("psubscribe", "*"), publish)

    # Prefer a channel that both tenants have on the same node.
    channel = max(KEYS, key=lambda key: len({one.nodes.index(one.serving(key)) for one in pair}) == 1)
    hears_only_itself(
        report,
        "sharded messages",
        pair,
        lambda tenant: [subscribed(tenant.serving(channel), "ssubscribe", channel)],
        lambda tenant, text: tenant.client.spublish(channel, text),
    )

    for tenant in pair:
        tenant.nodes[0].config_set("notify-keyspace-events", "E$")
    events = on_every_node("subscribe", "__keyevent@0__:set")
    hears_only_itself(report, "keyspace events", pair, events, lambda tenant, key: tenant.client.set(key, ""))
    for tenant in pair:
        tenant.client.delete(f"{tenant.name}:first", f"{tenant.name}:second")

    node = pair[0].serving("listed")
    other = pair[1].nodes[pair[0].nodes.index(node)]

    def listing(client):
        counts = client.pubsub_numsub("listed") + client.pubsub_shardnumsub("listed")
        return client.pubsub_channels(), client.pubsub_shardchannels(), client.pubsub_numpat(), [n for _, n in counts]

    with ExitStack() as stack:
        for command in ("subscribe", "psubscribe", "ssubscribe"):
            stack.enter_context(subscribed(node, command, "listed"))
        report.becomes(f"{pair[0].name}: PUBSUB", partial(listing, node), (["listed"], ["listed"], 1, [1, 1]))
        report.becomes(f"{pair[1].name}: PUBSUB", partial(listing, other), ([], [], 0, [0, 0]))
        report.equal(f"{pair[1].name}: PUBLISH counts no receiver", other.publish("listed", ""), 0)


def scripts(report, pair):
    """Scripts and functions."""
    first, second = pair
    digest = first.client.script_load("return redis.call('GET', KEYS[1])")
    said = error_of(lambda: second.client.evalsha(digest, 1, KEYS[0]))
    report.check(f"{second.name} does not have the other's script", said.startswith("NoScriptError"), said)
    second.client.script_flush()
    report.equal("nor does it flush it", first.client.evalsha(digest, 1, KEYS[0]), first.name)
    first.nodes[0].function_load(LIBRARY.format(first.name))
    report.equal(f"{second.name} lists no function of the other", second.nodes[0].function_list(), [])
    second.nodes[0].function_load(LIBRARY.format(second.name))
    for tenant in pair:
        report.equal(f"{tenant.name} calls its own function", tenant.client.fcall("whose", 1, KEYS[0]), tenant.name)


def observers(report, pair):
    """MONITOR, the slow log and the clients of one node."""
    with ExitStack() as stack:
        monitors = [stack.enter_context(tenant.nodes[1].monitor()) for tenant in pair]
        for tenant in pair * 2:
            tenant.nodes[1].echo(tenant.name)
        for tenant, monitor in zip(pair, monitors):
            echoes = (entry["command"] for entry in monitor.listen() if entry["command"].startswith("ECHO"))
            seen = [next(echoes), next(echoes)]
            report.equal(f"{tenant.name}: MONITOR", seen, [f"ECHO {tenant.name}"] * 2)
    for tenant in pair:
        node = tenant.nodes[1]
        echoes = {entry["command"] for entry in node.slowlog_get(128) if b"ECHO" in entry["command"]}
        report.equal(f"{tenant.name}: SLOWLOG", echoes, {f"ECHO {tenant.name}".encode()})
        report.equal(f"{tenant.name}: CLIENT LIST", {client["name"] for client in node.client_list()}, {tenant.name})
    first, second = (tenant.nodes[1] for tenant in pair)
    victim = second.client_id()
    report.equal("CLIENT LIST ID finds no client of the other", first.client_list(client_id=[str(victim)]), [])
    killed = first.client_kill_filter(_id=victim) + first.client_kill_filter(user=pair[1].name)
    report.equal("CLIENT KILL finds none either", (killed, second.client_id()), (0, victim))
    first.client_pause(600_000, all=False)
    report.check("CLIENT PAUSE does not hold the other", pair[1].client.set(KEYS[0], pair[1].name))
    first.client_unpause()


def limits(report, pair):
    """FLUSHALL and maxmemory."""
    first, second = pair
    first.client.flushall()
    report.equal(f"FLUSHALL empties only {first.name}", (first.contents(), second.is_intact()), ({}, True))
    first.fill()
    first.nodes[0].config_set("maxmemory", "100")
    said = error_of(lambda: first.client.set(KEYS[0], first.name))
    report.check(f"{first.name} reaches its maxmemory", said.startswith("OutOfMemoryError"), said)
    second.fill()
    report.equal(f"{second.name} has no limit", second.nodes[0].config_get("maxmemory"), {"maxmemory": "0"})


def redis_survivors(report, pair):
    """Keys, functions and settings after a restart."""
    for tenant, limit in zip(pair, ("100", "0")):
        tenant.connect()
        report.check(f"{tenant.name} has its keys after kill -9", tenant.is_intact())
        report.equal("and its maxmemory", tenant.nodes[0].config_get("maxmemory"), {"maxmemory": limit})
        tenant.nodes[0].config_set("maxmemory", "0")
        report.equal("and its function", tenant.client.fcall("whose", 1, KEYS[0]), tenant.name)


class EtcdTenant:
    """A coordination namespace, reached by login or by its own port."""

    def __init__(self, system, name, by_port):
        self.name, self.user = name, "" if by_port else f"--user={name}/root:secret"
        first = own_ports() if by_port else system.nodes[0].etcd
        self.ports = [first + index for index in EVERY]
        system.namespace(f"create {name} --layout coordination" + (f" --port {first}" if by_port else ""))

    def run(self, line, index=GATEWAY):
        """The output of etcdctl."""
        return etcdctl(self.ports[index], f"{self.user} {line}")

    def is_intact(self, index=GATEWAY):
        """Whether it holds exactly the keys that it wrote."""
        return self.run("get --from-key a", index).split() == [self.name, "own", "key", self.name]


def coordination(report, pair):
    """Keys, revisions, events and leases."""
    first, second = pair
    for tenant in pair:
        tenant.run(f"put key {tenant.name}")
    for tenant in pair:
        revision = json.loads(tenant.run(f"put {tenant.name} own -w json"))["header"]["revision"]
        report.equal(f"{tenant.name} counts its own revisions", revision, 3)
    for tenant in pair:
        report.equal(f"{tenant.name} reads only its keys, on every node", [*map(tenant.is_intact, EVERY)], [True] * 4)
        command = etcdctl_command(tenant.ports[1], f"{tenant.user} watch --rev=1 a z")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
            try:
                events = [watch.stdout.readline().strip() for _ in range(6)]
            finally:
                watch.kill()
        report.equal("and watches only them", events, ["PUT", "key", tenant.name, "PUT", tenant.name, "own"])
    lease = first.run("lease grant 600").split()[1]
    said = second.run(f"put leased 1 --lease={lease}")
    report.check("a lease is unknown to the other", "lease not found" in said, said)


def etcd_survivors(report, pair):
    """Keys after a restart."""
    for tenant in pair:
        report.check(f"{tenant.name} has its keys after kill -9", tenant.is_intact())
    first, second = pair
    report.equal(
        "deleting every key leaves the other's", (first.run("del --from-key a"), second.is_intact()), ("2", True)
    )


def isolation(report, system):
    """All cases. Restarts the cluster."""
    pairs = [
        [RedisTenant(system, f"{layout}-{letter}", layout, by_home=letter == "b") for letter in "ab"]
        for layout in ("single", "sharded")
    ]
    etcd_pair = [EtcdTenant(system, f"etcd-{letter}", by_port=letter == "b") for letter in "ab"]
    system.settle()
    ask(system.nodes[1].redis, "CONFIG", "SET", "slowlog-log-slower-than", 0)
    for pair in pairs:
        for tenant in pair:
            tenant.connect()
        for case in (keys, channels, scripts, observers, limits):
            report.run(f"{pair[0].name}: {case.__name__}", case, report, pair)
    report.run("coordination", coordination, report, etcd_pair)
    standard = [ask(system.nodes[0].redis, "DBSIZE"), etcdctl(system.nodes[0].etcd, "get --from-key a")]
    report.equal("the standard namespaces are still empty", standard, [0, ""])

    system.kill_everything()
    system.start()
    # Listing keys node by node misses a shard whose leader moves meanwhile.
    system.settle()
    for pair in pairs:
        report.run(f"{pair[0].name}: after kill -9", redis_survivors, report, pair)
    report.run("etcd: after kill -9", etcd_survivors, report, etcd_pair)
