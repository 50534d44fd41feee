"""PostgreSQL made highly available by Patroni, which keeps its leader in Polder as in an etcd: three machines, each with a node of Polder, a
Patroni and a PostgreSQL. Machines, nodes and servers fail; there is never more than one primary, and soon one again. With the word `users`
Polder has users, and Patroni logs in."""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from .etcd import b64
from .etcd_users import Client
from .harness import cluster, namespace, proc
from .harness.machines import NETWORK, Machines, NodesOnMachines
from .harness.primaries import PORT, TABLE, Primaries, connect
from .harness.reigns import at_once, reigns
from .harness.report import main

MACHINES = 3
REST_PORT = 8008
# Patroni's own settings, in seconds, the least that it takes: a primary renews its lease each LOOP, and it runs out after TTL.
TTL = 20
LOOP = 5
RETRY = 5
# A Patroni that can still be heard gives its key up, and another one takes over within TTL. That of one which is cut off stays until its lease
# has run out, and a new leader of Polder gives every lease its whole time again: so an election comes before TTL.
FREE_SECONDS = TTL + 3
# What follows is Patroni's: it notices within a LOOP, and waits 2 s for an answer of the former primary.
CUT_OFF_SECONDS = FREE_SECONDS + LOOP + 2
READY_SECONDS = 90
# How long nobody may be able to write while Polder, but nothing else, elects a leader.
UNDISTURBED_SECONDS = 1.0
PAUSE_SECONDS = 8
# Roles and states of a cluster that lacks nothing.
WHOLE = [("leader", "running"), ("replica", "streaming"), ("replica", "streaming")]
# What Patroni's keys begin with, and who it is where Polder has users.
PREFIX = "/service/"
LEADER_KEY = f"{PREFIX}shop/leader"
USER = {"username": "patroni", "password": "patroni's password"}
# PostgreSQL refuses to run as root; what the tests' own folders and Python hold may still be read.
AS_POSTGRES = "setpriv --reuid=postgres --regid=postgres --clear-groups --inh-caps=+dac_read_search --ambient-caps=+dac_read_search"


class Postgres:
    """Patroni and its PostgreSQL on each machine."""

    def __init__(self, machines, system, user):
        self.machines = machines
        self.system = system
        self.user = user
        self.folders = [system.data / f"pg{machine + 1}" for machine in range(MACHINES)]
        self.patronis = []

    def __enter__(self):
        for machine, folder in enumerate(self.folders):
            folder.mkdir()
            shutil.chown(folder, "postgres", "postgres")
            config = folder / "patroni.json"
            # JSON is YAML.
            config.write_text(json.dumps(self.settings(machine)), encoding="utf-8")
            words = [*self.machines.inside(machine), *AS_POSTGRES.split(), sys.executable, "-m", "patroni", str(config)]
            environment = {**os.environ, "HOME": str(folder)}
            environment.pop("PYTHONPATH", None)
            with open(folder / "log.txt", "wb") as log:
                self.patronis.append(subprocess.Popen(words, stdout=log, stderr=log, cwd=folder, env=environment))
        return self

    def __exit__(self, kind, *_):
        for patroni in self.patronis:
            patroni.kill()
            patroni.wait()
        for machine, folder in enumerate(self.folders):
            self.kill(machine)
            if kind is not None:
                tail = (folder / "log.txt").read_text(errors="replace").splitlines()[-40:]
                print(f"  ---- end of {folder.name}/log.txt ----\n  " + "\n  ".join(tail), flush=True)

    def settings(self, machine):
        """The configuration of one Patroni."""
        address, folder = self.machines.addresses[machine], self.folders[machine]
        users = {"superuser": "postgres", "replication": "replicator"}
        return {
            "scope": "shop",
            "name": f"pg{machine + 1}",
            "restapi": {"listen": f"{address}:{REST_PORT}", "connect_address": f"{address}:{REST_PORT}"},
            "etcd3": {"hosts": [f"{node.host}:{node.etcd}" for node in self.system.nodes], **self.user},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL,
                    "loop_wait": LOOP,
                    "retry_timeout": RETRY,
                    # A primary that crashed is replaced, not started again.
                    "primary_start_timeout": 0,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, "data-checksums"],
            },
            "postgresql": {
                "listen": f"{address}:{PORT}",
                "connect_address": f"{address}:{PORT}",
                "data_dir": str(folder / "data"),
                "bin_dir": str(max(Path("/usr/lib/postgresql").glob("*/bin"))),
                "use_unix_socket": True,
                "authentication": {kind: {"username": user, "password": user} for kind, user in users.items()},
                "pg_hba": ["local all all trust"]
                + [f"host {what} all {NETWORK}.0/24 trust" for what in ("all", "replication")],
                # No machine loses its power here.
                "parameters": {"unix_socket_directories": str(folder), "fsync": "off", "shared_buffers": "16MB", "log_min_messages": "log"},
                "remove_data_directory_on_diverged_timelines": True,
            },
        }

    def members(self, machine):
        """The members as one Patroni sees them; nothing when it does not answer."""
        try:
            url = f"http://{self.machines.addresses[machine]}:{REST_PORT}/cluster"
            with urllib.request.urlopen(url, timeout=2) as answer:
                return json.loads(answer.read())["members"]
        except (OSError, ValueError):
            return []

    def wait_whole(self):
        """Waits until all see the same primary, which the others follow; its machine."""

        def primary():
            if any(patroni.poll() is not None for patroni in self.patronis):
                raise RuntimeError("a Patroni has ended")
            views = [self.members(machine) for machine in range(MACHINES)]
            whole = all(sorted((member["role"], member["state"]) for member in view) == WHOLE for view in views)
            leaders = {(member["name"], member.get("timeline")) for view in views for member in view if member["role"] == "leader"}
            return leaders.pop()[0] if whole and len(leaders) == 1 else None

        return int(proc.wait_for("a primary and its replicas", primary, READY_SECONDS, every=0.5)[2:]) - 1

    def kill(self, machine):
        """kill -9 of a PostgreSQL server."""
        try:
            pid = int((self.folders[machine] / "data/postmaster.pid").read_text().split()[0])
            os.kill(pid, signal.SIGKILL)
        except (OSError, IndexError):
            # It does not run.
            return


def taken_over(report, name, primaries, since, former, seconds=TTL):
    """Another server accepts writes in time."""
    found = proc.wait_for(f"{name}: a new primary", lambda: primaries.first(since, former), 3 * seconds)
    report.within(f"{name}: another server takes writes", found.ended - since, seconds)
    report.note(f"{name}: {found.ended - since:.1f} s to the next write")
    return found


def switchover(report, postgres, primaries):
    """The primary hands over to a server that is named."""
    former = postgres.wait_whole()
    wanted = (former + 1) % MACHINES
    words = [str(Path(sys.executable).parent / "patronictl"), "-c", str(postgres.folders[0] / "patroni.json"), "switchover"]
    words += ["--leader", f"pg{former + 1}", "--candidate", f"pg{wanted + 1}", "--force"]
    began = time.monotonic()
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=READY_SECONDS)
    report.check("patronictl switchover", done.returncode == 0, done.stdout + done.stderr)
    found = taken_over(report, "a switchover", primaries, began, former)
    report.equal("the new primary is the one that was named", found.server, wanted)


@contextmanager
def killed(system, node):
    """kill -9 of a node of Polder, which is started again at the end."""
    system.kill_node(node)
    yield
    time.sleep(LOOP)
    system.start_node(node)


@contextmanager
def paused(system, node):
    """SIGSTOP of a node of Polder, and SIGCONT at the end."""
    os.kill(system.processes[node].pid, signal.SIGSTOP)
    yield
    time.sleep(PAUSE_SECONDS)
    os.kill(system.processes[node].pid, signal.SIGCONT)


def only_polder_elects(report, postgres, primaries, system, fault):
    """PostgreSQL does not notice when Polder's leader fails."""
    name = f"Polder's leader is {fault.__name__}"
    primary, victim = postgres.wait_whole(), system.leader("coordination")
    before, began = system.shards("coordination")[0]["term"], time.monotonic()
    with fault(system, victim):
        proc.wait_for("another leader", lambda: system.shards("coordination")[0]["term"] > before, 15)
    system.wait_ready()
    # Each Patroni has renewed its lease since.
    time.sleep(LOOP)
    report.equal(f"{name}: the primary stays", {write.server for write in primaries.accepted if write.began > began}, {primary})
    report.within(f"{name}: writes go on", primaries.longest_pause(began), UNDISTURBED_SECONDS)


def primary_killed(report, postgres, primaries):
    """kill -9 of the PostgreSQL that takes the writes."""
    primary = postgres.wait_whole()
    began = time.monotonic()
    postgres.kill(primary)
    taken_over(report, "the primary is killed", primaries, began, primary)


def endpoint(node):
    """Where a node of Polder serves etcd's protocol."""
    return f"http://{node.host}:{node.etcd}"


def with_users(system):
    """Gives Polder users: from here on Patroni may use its own keys and nothing else. The client of one who may do everything."""
    root = Client(endpoint(system.nodes[0]))
    for name, password in (("root", "secret"), USER.values()):
        root.ask("auth/role/add", {"name": name})
        root.ask("auth/user/add", {"name": name, "password": password})
        root.ask("auth/user/grant", {"user": name, "role": name})
    own = {"permType": "READWRITE", "key": b64(PREFIX), "range_end": b64(PREFIX[:-1] + "0")}
    root.ask("auth/role/grant", {"name": USER["username"], "perm": own})
    root.ask("auth/enable", {})
    return Client(root.endpoint, "root", "secret")


def lead_on(system, machine, root):
    """Has Polder's leader on a machine, for the seconds until leaderships are balanced again."""

    def leads():
        leader = system.leader("coordination")
        if leader not in (None, machine):
            with suppress(OSError):
                root.at(endpoint(system.nodes[leader])).ask("maintenance/transfer-leadership", {"targetID": machine + 1})
        return leader == machine

    proc.wait_for("Polder's leader to move", leads, 15, every=0.2)


def primary_cut_off(report, postgres, primaries, system, root):
    """The primary's machine is cut off, with its Patroni and with Polder's leader, which must not tell it that it still leads."""
    primary = postgres.wait_whole()
    lead_on(system, primary, root)
    other = root.at(endpoint(system.nodes[(primary + 1) % MACHINES]))
    holders = lambda: [kv["value"] for kv in other.ask("kv/range", {"key": b64(LEADER_KEY), "serializable": True}).get("kvs", [])]
    held, began = holders(), time.monotonic()
    with system.machines.cut_off(primary):
        proc.wait_for("the leader's key to be free", lambda: holders() != held, 3 * FREE_SECONDS, every=0.1)
        report.note(f"its key is free after {time.monotonic() - began:.1f} s")
        report.within("the key of a primary that is cut off is free", time.monotonic() - began, FREE_SECONDS)
        found = taken_over(report, "the primary's machine is cut off", primaries, began, primary, CUT_OFF_SECONDS)
        alone = primaries.last(primary)
        report.note(f"the primary that was cut off took writes for {alone.ended - began:.1f} s more")
        report.check("it gave up before another one began", alone.began < found.ended, alone.began - found.ended)
    report.check("it follows once it is back", postgres.wait_whole() != primary)


def body(report, has_users):
    """The part."""
    if cluster.against_redis():
        return report.skip("patroni", "there is no etcd in Redis")
    with Machines(MACHINES) as machines, NodesOnMachines(machines) as system:
        system.start()
        system.settle()
        root = with_users(system) if has_users else Client(endpoint(system.nodes[0]))
        began = time.monotonic()
        with Postgres(machines, system, USER if has_users else {}) as postgres:
            first = postgres.wait_whole()
            report.check("a primary and two replicas after the bootstrap", True)
            report.note(f"bootstrap in {time.monotonic() - began:.0f} s")
            with connect(postgres.folders[first]) as connection:
                connection.execute(TABLE)
            with Primaries(postgres.folders) as primaries:
                proc.wait_for("the first write", lambda: primaries.accepted, 10)
                report.run("switchover", switchover, report, postgres, primaries)
                report.run("a Polder killed", only_polder_elects, report, postgres, primaries, system, killed)
                report.run("a Polder paused", only_polder_elects, report, postgres, primaries, system, paused)
                report.run("a primary killed", primary_killed, report, postgres, primaries)
                report.run("a partition", primary_cut_off, report, postgres, primaries, system, root)
                postgres.wait_whole()
            report.equal("never two primaries at once", at_once(primaries.accepted), [])
            report.check("there were several primaries", len(reigns(primaries.accepted)) > 3, reigns(primaries.accepted))
            report.note(f"{len(primaries.accepted)} writes in {len(reigns(primaries.accepted))} reigns")
        if has_users:
            refused = Client(endpoint(system.nodes[0])).ask("kv/range", {"key": b64(PREFIX), "range_end": b64("\0")})
            report.equal("nobody else may read what Patroni keeps", refused.get("refused"), "etcdserver: user name is empty")


if __name__ == "__main__":
    if "--inside" not in sys.argv:
        # Machines and ports of its own.
        words = namespace.enter([sys.executable, "-u", "-m", __spec__.name, *sys.argv[1:], "--inside"])
        os.execvp(words[0], words)
    namespace.prepare()
    users = "users" in sys.argv
    main("patroni-users" if users else "patroni", partial(body, has_users=users))
