"""A backup schedule that is encrypted and sealed. A subject was erased after its full backup."""

import hashlib
import json
import time

from e2e.harness.proc import wait_for
from e2e.harness.schedules import archived

from ..clients import admin, api, columns, redis_reads, redis_writes, run
from ..fixture import ENGINE, WORKING_DIRECTORY
from . import privacy, tenants

FOLDER = "backup"
DESTINATION, SUBJECT_KEYS = (f"{WORKING_DIRECTORY}/{FOLDER}/{name}" for name in ("store", "subject-keys"))
MASTER_KEY = f"{WORKING_DIRECTORY}/master.key"
WITH_MASTER_KEY, WITH_SUBJECT_KEYS = ("--master-key", MASTER_KEY), ("--subject-keys", SUBJECT_KEYS)
RESTORE = ("restore", "--from", DESTINATION)
REFUSED = 2


def write_master_key(system):
    """Creates the file `MASTER_KEY`."""
    path = system.data / "master.key"
    path.touch(0o600)
    path.write_text(hashlib.sha256(b"the master key of a test fixture").hexdigest())


def start(system):
    """Starts the schedule, and waits for its full backup."""
    admin(system, "backup", "schedule", "--to", DESTINATION, "--region", "eu", *WITH_MASTER_KEY, *WITH_SUBJECT_KEYS)


def finish(system):
    """Stops the schedule once it has archived every write, so that its retention never removes anything."""
    now_ms = time.time() * 1000
    wait_for("the archived log", lambda: (_jobs(system)[0]["restorable_until_ms"] or 0) > now_ms + 1000)
    admin(system, "backup", "stop")


def _jobs(system):
    return api(system.nodes[0], "GET", "backups")["jobs"]


def packs(system):
    """Which of the folders `data` and `rounds` have merged objects."""
    store = system.data / FOLDER / "store"
    return {pack.relative_to(store).parts[1] for pack in store.rglob("*.pack")}


def restore_oldest(system, name="rescued"):
    """Restores the namespace with personal data under another name, as of before the erasure."""
    timelines = json.loads(admin(system, "backup", "list", "--from", DESTINATION, "--json"))["timelines"]
    oldest_ms = min(timelines, key=lambda timeline: timeline["name"])["restorable_from_ms"]
    choice = ("--at", str(oldest_ms), "--namespace", privacy.REDIS, "--as", name)
    admin(system, *RESTORE, *WITH_MASTER_KEY, *WITH_SUBJECT_KEYS, *choice)


def _read_oldest(system, name):
    return redis_reads(name, system.nodes[0].redis, [(tenants.login(name), "OK"), *privacy.redis_values([ENGINE])])


def _verify(system):
    verified = json.loads(admin(system, "backup", "verify", "--from", DESTINATION, *WITH_MASTER_KEY, "--json"))
    return "backup verify", (verified["ok"], verified["problems"]), (True, [])


def restore(system):
    """Restores the newest time into an empty cluster, and the oldest beside it. Yields (what, got, wanted)."""
    yield _verify(system)
    for given, missing in [(WITH_MASTER_KEY, WITH_SUBJECT_KEYS), (WITH_SUBJECT_KEYS, WITH_MASTER_KEY)]:
        done = run(system.command[0], *RESTORE, *given, "--http", f"127.0.0.1:{system.nodes[0].http}", cwd=system.data)
        yield f"a restore without {missing[0]}", (done.returncode, missing[0] in done.stderr), (REFUSED, True)
    # A node with the Consul port has registered itself, so its registry is not empty.
    admin(system, *RESTORE, *WITH_MASTER_KEY, *WITH_SUBJECT_KEYS, "--replace")
    restore_oldest(system, "oldest")
    yield from _read_oldest(system, "oldest")


def resume(system):
    """Starts the schedule again. The archive then restores a new write, and still its oldest time."""
    port = system.nodes[0].redis
    admin(system, "backup", "schedule", "--to", DESTINATION, "--keep", "36500d")
    redis_writes(port, [tenants.login(privacy.REDIS), ("SET", "resumed", "yes")])
    archived(system)
    yield _verify(system)
    admin(system, *RESTORE, *WITH_MASTER_KEY, *WITH_SUBJECT_KEYS, "--namespace", privacy.REDIS, "--as", "newest")
    yield from redis_reads("newest", port, [(tenants.login("newest"), "OK"), (("GET", "resumed"), "yes")])
    restore_oldest(system, "oldest")
    yield from _read_oldest(system, "oldest")


def read(system, _batches):
    """The namespace that the release itself restored."""
    return _read_oldest(system, "rescued")


def read_not_backed_up(system, _batches):
    """The job's record."""
    jobs = columns(_jobs(system), "state", "destination", "subject_keys", "encrypted", "region")
    yield "backup jobs", jobs, [("stopped", DESTINATION, SUBJECT_KEYS, True, "eu")]
