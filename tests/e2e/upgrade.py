"""A rolling upgrade: nodes of an older program end one by one and go on with this one, while clients of Redis and of etcd write and read.

`E2E_OLD_BIN` is the older program. `cargo xtask test --long` builds each release in tests/release, and runs this part from it.

Before that, `polder cluster upgrade` leads through an upgrade of nodes of this very program, which act as an earlier version: one that
knows only the first level of a cluster.
"""

import base64
import http.client
import importlib
import json
import os
import re
import threading
import time
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path

from release.fixture import differences

from . import upgrade_histories
from .etcd import ask, b64
from .harness import cluster, proc, rolling
from .harness.client import SAFE, Client
from .harness.history import History
from .harness.nodes import REBUILD_SECONDS, Nodes, order
from .harness.report import main
from .harness.resp import Connection, Lost, NotSent, ReplyError
from .kills import Load, check_history, groups_of

GIVEN = os.environ.get("E2E_OLD_BIN")
OLD = Path(GIVEN).resolve() if GIVEN else None

# The first node is to lead every namespace that is one shard. So the old program leads these with a new follower, then the new one with an
# old follower.
ORDER = (1, 0, 2)
NAMESPACES = {"default", "cluster", "coordination"}
# Leadership goes back to a node some seconds after it has caught up.
LEAD_SECONDS = 30.0
# Two looks at a leader that are so far apart see that it takes writes.
LOOK_SECONDS = 0.5

PUT_SECONDS = 8.0
PUT_PAUSE = 0.01
PUTS_PER_KEY = 50
# A client that counts waits for longer than a node does, which then says what became of a request.
COUNT_SECONDS = 10.0
COUNT_PAUSE = 0.005
COUNTS_MIN = 50
# Exit codes of `polder cluster upgrade`: it was refused, and no node may be restarted at the moment.
REFUSED = 2
NOT_NOW = 7
# What etcd's clients try again, elsewhere: `Unavailable`.
UNAVAILABLE = 503
# The cluster version that each command needs. Releases from that version on have the command.
LATER_COMMANDS = {("DELEX", "k"): 16, ("MSETEX", 1, "k", "v"): 16, ("DIGEST", "k"): 16, ("XDELEX", "s", "IDS", 1, 1): 16}
# Namespaces, roles, API tokens and large values, and the cluster version that they need.
TENANTS = importlib.import_module("release.291a39f8.tenants")
TENANTS_VERSION = 17

# A value of each type, and how it is read.
VALUES = [
    (("SET", "kept:string", "text"), ("GET", "kept:string")),
    (("SET", "kept:brief", "text", "PX", "86400000"), ("GET", "kept:brief")),
    (("HSET", "kept:hash", "a", "1", "b", "2"), ("HMGET", "kept:hash", "a", "b")),
    (("RPUSH", "kept:list", "a", "b", "c"), ("LRANGE", "kept:list", "0", "-1")),
    (("SADD", "kept:set", "a"), ("SMEMBERS", "kept:set")),
    (("ZADD", "kept:sorted", "1", "a", "2.5", "b"), ("ZRANGE", "kept:sorted", "0", "-1", "WITHSCORES")),
    (("XADD", "kept:stream", "1-1", "a", "1"), ("XRANGE", "kept:stream", "-", "+")),
]


class Upgraded(Nodes):
    """Nodes that run the older program, but for those in `new`."""

    def __init__(self, zones=None):
        super().__init__({"region": "eu"}, zones=zones)
        self.new = set()

    def launcher(self, index):
        """The words that start the program that a node has by now."""
        return self.command if index in self.new else [str(OLD)]


class Acting(Nodes):
    """Nodes of this program, which act as an earlier version but for those in `new`."""

    def __init__(self):
        super().__init__({})
        self.new = set()

    def options(self, index):
        """How a node acts by now."""
        return [] if index in self.new else ["--knows", "1"]


class Puts:
    """A client of etcd that counts up one key after the other. A key ends early with a put whose outcome is unknown."""

    def __init__(self, system):
        self.endpoints = [f"http://127.0.0.1:{node.etcd}" for node in system.nodes]
        self.history = History()
        self.errors = Counter()
        self.surprises = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._write, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join(PUT_SECONDS + 5)

    def _write(self):
        home = 0
        while not self.stopping.is_set():
            counter = self.history.open(f"counted/{len(self.history.counters)}")
            for _ in range(PUTS_PER_KEY):
                value = self.history.begin_write(counter)
                if not self._put(self.endpoints[home], counter.key, value):
                    self.history.give_up(counter)
                    break
                self.history.acknowledge(counter)
                time.sleep(PUT_PAUSE)
            # The next key goes through another node.
            home = (home + 1) % len(self.endpoints)

    def _put(self, endpoint, key, value):
        """Whether a put was acknowledged."""
        body = json.dumps({"key": b64(key), "value": b64(str(value))}).encode()
        try:
            with urllib.request.urlopen(f"{endpoint}/v3/kv/put", body, timeout=PUT_SECONDS) as answer:
                answer.read()
                return True
        except urllib.error.HTTPError as error:
            said = f"{error.code}: {error.read().decode(errors='replace').strip()}"
            self.errors[said] += 1
            if error.code != UNAVAILABLE:
                self.surprises.append(said)
        except (OSError, http.client.HTTPException) as error:
            self.errors[type(error).__name__] += 1
        time.sleep(0.05)
        return False

    def lost(self, endpoint):
        """What is wrong with the keys as one node has them."""
        prefix = {"key": b64("counted/"), "range_end": b64("counted0")}
        answer = proc.wait_for("an answer to a range", lambda: ask(endpoint, "/v3/kv/range", prefix), 20)
        pairs = [[base64.b64decode(pair[part]).decode() for part in ("key", "value")] for pair in answer.get("kvs", [])]
        return self.history.lost(dict(pairs))


class Counts:
    """Clients at both ports of every node, which send INCR again whenever docs/reference/errors.md says that it was not carried out: after a clean
    error, and when a node that ends has closed the connection. Each answer has to be one more than the one before."""

    def __init__(self, system):
        kinds = [[node.redis for node in system.nodes], [node.cluster for node in system.nodes]]
        clients = [Client(ports, home, COUNT_SECONDS, faithful=True) for ports in kinds for home in range(system.count)]
        self.counted = {f"count:{client.home}": 0 for client in clients}
        self.retries = []
        self.failures = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._count, args=pair, daemon=True) for pair in zip(clients, self.counted)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _count(self, client, key):
        errors = []
        while not self.stopping.wait(COUNT_PAUSE):
            began = time.monotonic()
            try:
                count = client.call("INCR", key)
            except (NotSent, Lost) as error:
                (self.failures if "timed out" in str(error) else self.retries).append(type(error).__name__)
                errors.append(f"{error!r} after {time.monotonic() - began:.1f} s")
            except ReplyError as error:
                (self.retries if error.code in SAFE else self.failures).append(error.code)
                errors.append(error.text)
            else:
                if count != self.counted[key] + 1:
                    self.failures.append(f"{key}: {count} after {self.counted[key]}, sent again after {errors[:5]}")
                self.counted[key], errors = count, []

    def check(self, report):
        """What they saw, once they have stopped."""
        report.note(f"clients that retry: {sum(self.counted.values())} requests; sent again after {dict(Counter(self.retries))}")
        report.check("clients that retry: each made progress", min(self.counted.values()) >= COUNTS_MIN, self.counted)
        report.equal("clients that retry: no request failed, has an unknown outcome or was done twice", self.failures[:5], [])


def restart(report, system, index, what):
    """A node ends when it is told to and starts again. Waits until it is ready and has applied what the others had by then."""
    report.equal(f"{what}: it ends cleanly", system.stop_node(index), 0)
    system.start_node(index)
    system.wait_ready()
    wanted = Counter()
    for other in range(system.count):
        wanted |= Counter(system.applied(other) or {})

    def caught_up():
        mine = system.applied(index)
        return mine and system.ready(index) and all(mine.get(shard, 0) >= applied for shard, applied in wanted.items())

    proc.wait_for(f"node {index + 1} to have caught up", caught_up, REBUILD_SECONDS)


def led(system, index):
    """What is applied in each shard that a node leads by its own account, by namespace, shard and term."""
    status = system.status(index) or {"node": None, "shards": []}
    shards = [shard for shard in status["shards"] if shard["leader"] == status["node"]]
    return {(shard["namespace"], shard["id"], shard["term"]): shard["applied"] for shard in shards}


def serves(system, index):
    """The namespaces in which a node takes writes as a leader."""
    before = led(system, index)
    time.sleep(LOOK_SECONDS)
    return {shard[0] for shard, applied in led(system, index).items() if applied > before.get(shard, applied)} & NAMESPACES


def mixed(report, system):
    """While some nodes are upgraded: the first one leads every kind of shard, and one with the other program leads, too."""
    other = next(index for index in range(system.count) if (index in system.new) != (0 in system.new))
    for index, wanted in ((0, NAMESPACES), (other, {"cluster"})):
        program = "new" if index in system.new else "old"
        name = f"{len(system.new)} of {system.count} nodes upgraded: the {program} program leads {', '.join(sorted(wanted))}"
        report.becomes(name, lambda index=index, wanted=wanted: serves(system, index) & wanted, wanted, LEAD_SECONDS)


def later_commands_wait(report, system, version):
    """An upgraded node refuses the commands that need a higher cluster version, also in a transaction, and serves the others."""
    commands = [*LATER_COMMANDS, ("MULTI",), *LATER_COMMANDS, ("EXEC",), ("SET", "k", "v")]
    with Connection(system.nodes[ORDER[0]].redis) as connection:
        replies = list(zip(commands, connection.pipeline(commands), strict=True))
    errors = [words[0] if "needs cluster version" in str(reply) else reply.code for words, reply in replies if isinstance(reply, ReplyError)]
    waiting = [words[0] for words, needed in LATER_COMMANDS.items() if needed > version]
    wanted = [*waiting, *waiting, "EXECABORT"] if waiting else []
    report.equal(f"at cluster version {version}, {len(waiting)} commands wait for the end of the upgrade", (errors, replies[-1][1]), (wanted, "OK"))


def read_values(node):
    """The values of all types, as one node answers."""
    client = Client([node.redis])
    return [client.patiently(*read) for _, read in VALUES]


def add_tenants(report, system, batches, batch):
    """The running program adds a batch, and reads it together with those of the programs before it."""
    if system.status(0)["level"] >= TENANTS_VERSION:
        system.settle()
        batches.append(batch)
        TENANTS.write(system, batches)
        report.equal(f"namespaces and users of {batches}", differences(TENANTS.read(system, batches))[:5], [])


def roll(report, system, install, *flags):
    """`polder cluster upgrade --exec` restarts every node, after `install` has changed its program."""

    def command(index):
        install(index)
        system.stop_node(index)
        system.start_node(index)

    done = rolling.run(system, command, *flags)
    what = " ".join(["--exec", *flags])
    report.check(f"{what} succeeds", done.code == 0, done.stderr)
    report.equal(f"{what} restarts each node once", sorted(done.turns), list(range(system.count)))


def roll_back(report, system):
    """Takes every node back. If the new program has no higher cluster version, the upgrade counts as finalized, and that takes `--restart`."""
    versions, supported = levels(system)
    if versions == {supported}:
        refused = rolling.run(system, lambda _: 1, "--rollback")
        got = (refused.code, refused.turns, "--restart" in refused.stderr)
        report.equal("at the same cluster version, --rollback is refused and names --restart", got, (REFUSED, [], True))
        roll(report, system, system.new.discard, "--restart")
    else:
        roll(report, system, system.new.discard, "--rollback")


def rolling_upgrade(report):
    """One node after the other gets the new program by hand; then `--exec` rolls them all back, and upgrades them again."""
    with Upgraded() as system:
        system.start()
        old = system.status(0)
        report.note(f"the upgrade starts from Polder {old['version']} at cluster version {old['level']}")
        client = Client([system.nodes[0].redis])
        for write, _ in VALUES:
            client.patiently(*write)
        kept, batches = read_values(system.nodes[0]), []
        add_tenants(report, system, batches, "old")
        load = Load(system, groups_of(system))
        load.start()
        try:
            with Puts(system) as puts, Counts(system) as counts:
                for index in ORDER:
                    system.new.add(index)
                    restart(report, system, index, f"node {index + 1} is upgraded")
                    if len(system.new) < system.count:
                        mixed(report, system)
                        later_commands_wait(report, system, old["level"])
                add_tenants(report, system, batches, "upgraded")
                roll_back(report, system)
                add_tenants(report, system, batches, "rolled-back")
                roll(report, system, system.new.add)
        finally:
            load.finish()
        check_history(report, system, load, "Redis: ")
        counts.check(report)
        report.note(f"etcd: {puts.history.writes} acknowledged puts; other answers: {dict(puts.errors)}")
        report.check("etcd: puts made progress", puts.history.writes > 100)
        report.equal("etcd: unexpected errors", puts.surprises[:5], [])
        for node, endpoint in zip(system.nodes, puts.endpoints):
            report.equal(f"etcd: acknowledged puts lost, as node {node.index + 1} has it", puts.lost(endpoint)[:5], [])
            report.equal(f"what the old program wrote, as node {node.index + 1} has it", read_values(node), kept)
        report.equal("the cluster version stays until the upgrade is finalized", levels(system)[0], {old["level"]})
        finish(report, system)
        later_commands_wait(report, system, levels(system)[1])
        add_tenants(report, system, batches, "finalized")
        report.equal("all nodes stop cleanly", system.stop(), 0)
    if old["level"] >= upgrade_histories.VERSION:
        with Upgraded(upgrade_histories.ZONES).start() as system:
            upgrade_histories.upgrade_and_roll_back(report, system, OLD)


def levels(system):
    """The level of the cluster as each node has it, and the lowest that a node knows."""
    statuses = [system.status(index) or {} for index in range(system.count)]
    return {status.get("level") for status in statuses}, min(status.get("knows", 1) for status in statuses)


def finish(report, system):
    """`polder cluster upgrade --finish` raises the level to what all nodes know."""
    code, said = order(system, 0, "upgrade", "--finish")
    report.check("the upgrade can be finished", code == 0, said)
    level = levels(system)[1]
    report.becomes("all nodes have the level that all of them know", lambda: levels(system), ({level}, level))


def next_node(system, asked):
    """Whom `polder cluster upgrade --wait` has restarted next, as one node has it; nothing when all are upgraded."""
    code, said = order(system, asked, "upgrade", "--wait")
    found = re.search(r"^Restart n(\d+) with", said, re.MULTILINE)
    if code != 0 or not (found or "Every node runs" in said):
        raise RuntimeError(f"`polder cluster upgrade --wait` ends with {code}: {said}")
    return int(found[1]) - 1 if found else None


def go_on(report, system, index, what):
    """A node ends and starts again as what it is by now. Meanwhile no other one is to be restarted."""
    report.equal(f"{what}: it ends cleanly", system.stop_node(index), 0)
    other = (index + 1) % system.count
    code, said = order(system, other, "upgrade")
    is_missed = code == NOT_NOW and f"n{index + 1} does not answer" in said
    report.check(f"{what}: no other one is to be restarted meanwhile", is_missed, said)
    code, said = order(system, other, "upgrade", "--finish")
    report.check(f"{what}: the upgrade cannot be finished without it", code == REFUSED, said)
    system.start_node(index)


def refuses_to_start(report, system, index):
    """The earlier version does not start on what the later one has written, which stays as it is."""
    system.stop_node(index)
    system.new.discard(index)
    system.start_node(index)
    code = system.processes.pop(index).wait(REBUILD_SECONDS)
    said = system.log(index).splitlines()[-2:]
    report.equal("the earlier version does not start any more", code, 1)
    report.check("it says why", "its cluster was upgraded" in said[-1], said)
    system.new.add(index)
    system.start_node(index)
    report.equal("the later one does, and nothing is left to do", next_node(system, index), None)


def guided_upgrade(report):
    """`polder cluster upgrade` says whom to restart, until there is nobody left; one node goes back on the way."""
    with Acting() as system:
        system.start()
        load = Load(system, groups_of(system))
        load.start()
        try:
            restarted = []
            while (index := next_node(system, len(restarted) % system.count)) is not None:
                system.new.add(index)
                go_on(report, system, index, f"node {index + 1} is upgraded")
                restarted.append(index)
                if len(restarted) == 1:
                    next_node(system, index)
                    system.new.discard(index)
                    go_on(report, system, index, f"node {index + 1} goes back")
            wanted = sorted([*range(system.count), restarted[0]])
            report.equal("every node is named once, and the one that went back once more", sorted(restarted), wanted)
            report.equal("until the upgrade is finished the level is the first", levels(system)[0], {1})
            finish(report, system)
            refuses_to_start(report, system, restarted[0])
        finally:
            load.finish()
        check_history(report, system, load, "an upgrade with guidance: ")
        report.equal("all nodes stop cleanly", system.stop(), 0)


def body(report):
    """The part."""
    if cluster.against_redis():
        report.skip("a rolling upgrade", "it is from one Polder to another")
        return
    report.run("an upgrade with guidance", guided_upgrade, report)
    if not OLD:
        report.skip("a rolling upgrade", "there is no older program: give it as E2E_OLD_BIN")
        return
    report.run("a rolling upgrade", rolling_upgrade, report)


if __name__ == "__main__":
    main("upgrade", body)
