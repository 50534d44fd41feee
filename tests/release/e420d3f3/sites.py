"""What sites.tar.xz holds: two nodes that were killed while each site had writes that the other lacked.

It also has the archive of their schedule, which was running. The writes never change.
"""

import json

from e2e.harness.proc import wait_for
from e2e.harness.schedules import ARCHIVE_SECONDS, archived, job
from e2e.harness.sites import log_in, synchronize

from ..c818b2e.redis_data import EXPIRY_MS, LARGE
from ..clients import admin, columns, redis_reads, redis_writes
from ..fixture import WORKING_DIRECTORY, Cluster

NAME = "carts"
SITES = EU, US = 0, 1
ZONES = ("eu", "us")
DESTINATION = f"{WORKING_DIRECTORY}/data/backup"
MEMBERS = {f"member {n}" for n in range(LARGE)}

# Both sites have these.
SHARED = [
    ("MSET", "value", "shared", "counter", 10, "deleted in eu", 1, "deleted in us", 1, "expiring", 1),
    ("HSET", "hash", "shared", 1),
    ("SADD", "set", "added again", "removed"),
    ("SADD", "large set", *sorted(MEMBERS)),
    ("ZADD", "scores", 1, "ann"),
]
# The site us wrote later.
UNMERGED = {
    EU: [
        ("MSET", "value", "eu", "from eu", 1),
        ("INCRBY", "counter", 5),
        ("DEL", "deleted in eu", "large set"),
        ("HSET", "hash", "eu", 1),
        ("SADD", "set", "added again"),
        ("ZINCRBY", "scores", 2, "ann"),
        ("PEXPIREAT", "expiring", EXPIRY_MS),
    ],
    US: [
        ("MSET", "value", "us", "from us", 1),
        ("DECR", "counter"),
        ("DEL", "deleted in us"),
        ("HSET", "hash", "us", 1),
        ("SREM", "set", "added again", "removed"),
        ("SADD", "large set", "late"),
        ("ZINCRBY", "scores", "0.5", "ann"),
    ],
}
STRINGS = ("MGET", "value", "counter", "from eu", "from us", "deleted in eu", "deleted in us")
# A read, and its reply before the sites were apart, in eu and in us while they were, and after the merge.
READS = [
    (
        STRINGS,
        ["shared", "10", None, None, "1", "1"],
        ["eu", "15", "1", None, None, "1"],
        ["us", "9", None, "1", "1", None],
        ["us", "14", "1", "1", None, None],
    ),
    (("HKEYS", "hash"), {"shared"}, {"shared", "eu"}, {"shared", "us"}, {"shared", "eu", "us"}),
    (("SMEMBERS", "set"), {"added again", "removed"}, {"added again", "removed"}, set(), {"added again"}),
    (("SMEMBERS", "large set"), MEMBERS, set(), MEMBERS | {"late"}, {"late"}),
    (("ZSCORE", "scores", "ann"), "1", "3", "1.5", "3.5"),
    (("PEXPIRETIME", "expiring"), -1, EXPIRY_MS, -1, EXPIRY_MS),
]
STATES = ("shared", *ZONES, "merged")


class TwoSites(Cluster):
    """The second node has joined later, and is no member of the system shard. So both can change their addresses."""

    def __init__(self, binary, base=None):
        super().__init__(binary, later=1, base=base)
        self.zones = ZONES
        del self.settings["region"]

    def options(self, index):
        """Names the data directory by a path that fits every machine."""
        return ["--set", f"data_dir={WORKING_DIRECTORY / self.data_of(index).relative_to(self.data)}"]


def _login(namespace):
    return "AUTH", f"{namespace}/default", "any"


def _reads(node, namespace, state):
    reads = [(command, replies[STATES.index(state)]) for command, *replies in READS]
    return redis_reads(f"{namespace}, {state}", node.redis, [(_login(namespace), "OK"), *reads])


def _start_alone(system, site):
    system.start_node(site)
    wait_for("the site to serve", lambda: _serves(system, site))


def _serves(system, site):
    return system.status(site) and system.get(site, f"/readyz?namespace={NAME}")[0] == 200


def _synchronize(system):
    with log_in(system.nodes[EU], f"{NAME}@eu") as eu, log_in(system.nodes[US], f"{NAME}@us") as us:
        for connection in (eu, us):
            connection.call("INCR", "meetings")
        synchronize(eu, us)


def write(system):
    """Starts the nodes, and leaves them killed. Yields (what, got, wanted)."""
    system.start()
    system.join_node()
    system.wait_ready()
    admin(system, "namespace", "create", NAME, "--layout=single", "--replicas=1", "--site=eu", "--site=us")
    redis_writes(system.nodes[EU].redis, [_login(f"{NAME}@eu"), *SHARED])
    _synchronize(system)
    # A merge ends where a full backup begins.
    admin(system, "backup", "schedule", "--to", DESTINATION, "--keep", "36500d", "--full-every", "3s")
    wait_for("a merge", lambda: list(system.data.glob("data/backup/*/data/*/*.pack")), ARCHIVE_SECONDS)
    admin(system, "backup", "schedule", "--full-every", "36500d")
    archived(system)
    system.stop_node(US)
    for site in SITES:
        if site == US:
            _start_alone(system, US)
        redis_writes(system.nodes[site].redis, [_login(f"{NAME}@{ZONES[site]}"), *UNMERGED[site]])
        yield from _reads(system.nodes[site], f"{NAME}@{ZONES[site]}", ZONES[site])
        system.kill_node(site)


def read_apart(system):
    """Starts each node without the other, and leaves the first one running."""
    for site in (US, EU):
        system.kill_everything()
        _start_alone(system, site)
        yield from _reads(system.nodes[site], f"{NAME}@{ZONES[site]}", ZONES[site])


def read_merged(system):
    """Waits until the sites of the running nodes have merged each other's writes."""
    _synchronize(system)
    for site in SITES:
        yield from _reads(system.nodes[site], f"{NAME}@{ZONES[site]}", "merged")
    sites = json.loads(admin(system, "namespace", "show", NAME, "--json"))["sites"]
    yield "sites", columns(sites, "name", "state"), [(zone, "serving") for zone in ZONES]


def read_archive(system, name):
    """The release's schedule goes on. Restores its oldest and its newest time as copies, whose names begin with `name`."""
    archived(system)
    yield "the schedule", columns([job(system)], "id", "state"), [(1, "running")]
    verified = json.loads(admin(system, "backup", "verify", "--from", DESTINATION, "--json"))
    yield "backup verify", (verified["ok"], verified["problems"]), (True, [])
    timelines = json.loads(admin(system, "backup", "list", "--from", DESTINATION, "--json"))["timelines"]
    oldest_ms = min(timelines, key=lambda timeline: timeline["name"])["restorable_from_ms"]
    for state, at in [("shared", str(oldest_ms)), ("merged", "latest")]:
        admin(system, "restore", "--from", DESTINATION, "--at", at, "--namespace", NAME, "--as", f"{name}-{state}")
        yield from _reads(system.nodes[EU], f"{name}-{state}", state)
