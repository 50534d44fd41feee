"""The pages on backups and recovery, typed by an unprivileged operator on a cluster with every protection on."""

import shutil
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Self

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from e2e.harness import dig, proc
from e2e.harness.cluster import ADMIN_SECONDS
from e2e.harness.listings import differences, listings
from e2e.harness.production import Operator, Production, commands

BACKUPS, DRILLS, RECOVERY, STANDBY = (
    f"docs/operate/{name}.md" for name in ("backups", "drills", "recovery", "standby")
)
USAGE = 2
SETUP = """
polder role create apps --namespace shop,coordination --access write
polder user create app --role apps --no-password
echo 'a long password' | polder user create ann --role apps --password-stdin
polder cert client app --dir polder-cluster/ca --out clients && cp polder-cluster/ca/ca.crt clients
polder cert client app --dir polder-cluster/ca --out stolen
polder cert revoke stolen/client.app.crt --dir polder-cluster/ca
polder user cert revoke 1f
polder quota set user ann --bandwidth 10MB
polder quota fair-shares off
polder privacy hold add 1042 --reason 'Case 17-204'
polder audit retention --max-age 90d
polder alerts set disk-filling --threshold 99% --for 5m
polder alerts silence node-down --for 2h --comment 'new disk'
polder cluster admission token
polder cluster token --gateways --ttl 365d
polder service register web --address 127.0.0.1:8080
polder cost enable
"""


@pytest.fixture
def operator() -> Iterator[Operator]:
    with Operator() as operator:
        yield operator


def places(cluster: Production) -> dict[str, object]:
    """The test's hosts and paths for those of the pages."""
    mount = f"{cluster.operator.home}/mnt/"
    return {"/mnt/": mount, "s3://": mount, "/etc/polder/master.key": cluster.master_key, "db1,db2,db3": cluster.hosts}


class Application:
    """Appends rising numbers to a list, and asks DNS, at whichever cluster answers. It is never reconfigured."""

    def __init__(self, name: str, clusters: list[Production], **login: str) -> None:
        ca = str(clusters[0].operator.home / "clients/ca.crt")
        options = {"ssl": True, "ssl_ca_certs": ca, "socket_timeout": ADMIN_SECONDS, "retry": Retry(NoBackoff(), 0)}
        self.clients = [redis.Redis("127.0.0.1", cluster.port("redis", 2), **options, **login) for cluster in clusters]
        self.key, self.dns = f"user:{name}:orders", clusters[-1].port("dns")
        self.acknowledged_ms: dict[int, float] = {}
        self.stopped, self.thread = threading.Event(), threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        self.thread.join()

    def _run(self) -> None:
        number = failures = 0
        while not self.stopped.wait(0.02):
            number += 1
            try:
                self.clients[failures % len(self.clients)].rpush(self.key, number)
                self.acknowledged_ms[number] = time.time() * 1000
            except redis.RedisError:
                failures += 1
                with socket.socket(type=socket.SOCK_DGRAM) as resolver:
                    resolver.sendto(dig.query(1, "web.service.consul"), ("127.0.0.1", self.dns))
                self.stopped.wait(1)

    def wait_until_served(self) -> None:
        count = len(self.acknowledged_ms)
        proc.wait_for(f"a write to {self.key}", lambda: len(self.acknowledged_ms) > count)

    def check(self, cluster: Production, lost_from_ms: float, lost_until_ms: float) -> None:
        """Every write that was acknowledged outside this span is there, once and in order."""
        due = {n for n, at_ms in self.acknowledged_ms.copy().items() if not lost_from_ms <= at_ms <= lost_until_ms}
        stored = [int(number) for number in cluster.redis("shop").lrange(self.key, 0, -1)]
        assert stored == sorted(set(stored))
        assert min(self.acknowledged_ms) in due
        assert due <= set(stored)


def etcdctl(cluster: Production) -> str:
    login = "--cacert clients/ca.crt --cert clients/client.app.crt --key clients/client.app.key"
    return f"etcdctl --endpoints https://127.0.0.1:{cluster.port('etcd')} {login} --command-timeout 60s"


def schedule(cluster: Production) -> dict:
    [job] = [job for job in cluster.api("GET", "/backups")["jobs"] if job["state"] == "running"]
    return job


def wait_until_archived(cluster: Production) -> None:
    now_ms = time.time() * 1000
    proc.wait_for("the archive", lambda: (schedule(cluster)["restorable_until_ms"] or 0) > now_ms, every=0.3)


def start_empty(new: Production) -> list[str]:
    """Follows the steps of a rebuild up to the restore, and returns the remaining commands."""
    steps = commands(RECOVERY, "Rebuild a lost cluster", places(new))
    while not steps[0].startswith("polder backup restore"):
        step = steps.pop(0)
        if step.startswith("polder start"):
            for number in new.numbers:
                new.operator.start(new.process(number), step.replace("/n1/", f"/n{number}/"))
            new.wait_ready()
        else:
            new.operator.run(step)
    return steps


def standby_command(new: Production, heading: str) -> str:
    keys = f"--master-key kit/master.key --subject-keys {new.operator.home}/mnt/subject-keys"
    return f"{commands(STANDBY, heading, places(new))[0]} {keys}"


@pytest.mark.parametrize("way", ["restore", "standby"])
def test_a_destroyed_cluster_comes_back_whole(operator: Operator, way: str) -> None:
    old = Production(operator).create()
    # A rebuilt cluster takes over the addresses. Clients know those of a standby from the start.
    new = Production(operator, "rebuilt", base=old.base if way == "restore" else 0)
    new.master_key = str(operator.home / "rebuilt.key")
    operator.run(SETUP)
    operator.run(f"{etcdctl(old)} put leader db1")
    token = operator.json("polder user token create ann")["token"]
    session = old.api("POST", "/sessions", {"user": "1042", "data": "cart"})["id"]
    operator.follow(RECOVERY, "Prepare for a total loss", places(old))
    if way == "standby":
        start_empty(new)
        operator.start("follower", standby_command(new, "Start a standby"))
        proc.wait_for("the standby", lambda: new.api("GET", "/restores")["restores"], every=0.3)
    # A standby must also get what changes after its start.
    operator.run("polder quota set user app --rate 900 --profile polder-cluster")
    operator.run("polder audit rule add --reads --keys 'secret:*' --profile polder-cluster")

    files = {
        "ssl_certfile": f"{operator.home}/clients/client.app.crt",
        "ssl_keyfile": f"{operator.home}/clients/client.app.key",
    }
    with (
        Application("certificate", [old, new], username="shop/app", password="", **files) as first,
        Application("password", [old, new], username="shop/ann", password="a long password") as second,
        Application("token", [old, new], username="shop/ann", password=token) as third,
    ):
        for application in (first, second, third):
            application.wait_until_served()
        before, policy = listings(old), schedule(old)["schedule"]
        wait_until_archived(old)
        old.destroy()
        Path(old.master_key).unlink()
        if way == "restore":
            shutil.rmtree(operator.home / ".config")
            dry_run, last_step = start_empty(new)
            proc.wait_for(
                "a DNS query to open the registry", lambda: new.api("GET", "/services")["services"], every=0.3
            )
            assert "schedule is paused" in operator.run(dry_run)
        else:
            last_step = standby_command(new, "Promote")
            keyless = operator.attempt(last_step.partition(" --master-key")[0]).stderr
            assert "--master-key" in keyless
            assert "--without-archive" not in keyless
        restored_ms = operator.json(last_step)["time_ms"]
        back_ms = time.time() * 1000
        for application in (first, second, third):
            application.wait_until_served()
            application.check(new, restored_ms, back_ms)

    assert operator.json("polder backup status")["paused"]["inherited"]
    for flags in ("", "--to mnt/other", "--to mnt/backups --subject-keys mnt/other-keys"):
        assert operator.attempt(f"polder backup resume {flags}").returncode == USAGE
    assert "subject keys belong" in operator.attempt("polder backup resume --to mnt/other").stderr
    assert "--subject-keys" in operator.run("polder backup status")
    assert "WARNING backup-paused" in operator.attempt("polder doctor").stdout
    operator.follow(RECOVERY, "After the restore", places(new))
    assert schedule(new)["schedule"] == policy
    # The old nodes leave the registry when their leases end.
    with suppress(TimeoutError):
        proc.wait_for("equal listings", lambda: listings(new) == before, every=1)
    assert differences(before, listings(new)) == []

    assert operator.run(f"{etcdctl(new)} get leader --print-value-only") == "db1\n"
    assert new.api("POST", "/sessions/read", {"id": session})["data"] == "cart"
    assert "Case 17-204" in operator.attempt("polder privacy erase 1042").stderr
    stolen = operator.attempt("polder user whoami --cert stolen/client.app.crt --key stolen/client.app.key")
    assert "revoked" in stolen.stderr


def test_the_other_commands_of_both_pages_work(operator: Operator) -> None:
    cluster = Production(operator).create()
    cluster.redis().set("greeting", "hello")
    ca, cert, key = cluster.root_files()
    # What the page says to add on an encrypted and on a secure cluster.
    replace = places(cluster) | {
        f"backup {verb} --from": f"backup {verb} --master-key {cluster.master_key} --from"
        for verb in ("verify", "restore")
    }
    replace["--user rescued/default --pass any"] = (
        f"-p {cluster.port('redis')} --tls --cacert {ca} --cert {cert} --key {key} --user rescued/root --pass ''"
    )
    assert operator.attempt("polder backup pause").returncode == USAGE
    assert "there is no backup" in operator.attempt("polder backup kit").stdout
    operator.follow(BACKUPS, "Back up and restore", replace)
    assert operator.follow(BACKUPS, "Restore", replace)[-1] == "hello\n"
    with_key = replace | {"backup drill": f"backup drill --master-key {cluster.master_key}"}
    assert all("has passed" in output for output in operator.follow(DRILLS, "Rehearse a restore", with_key))
    operator.follow(BACKUPS, "Regions", replace)

    before, (pause, resume) = schedule(cluster), commands(BACKUPS, "Pause a schedule")
    operator.run(pause)
    assert all(job["state"] == "stopped" for job in cluster.api("GET", "/backups")["jobs"])
    assert "is paused" in operator.run("polder backup status")
    operator.run(resume)
    assert all(schedule(cluster)[name] == before[name] for name in ("destination", "schedule", "region", "encrypted"))
    assert "paused" not in operator.json("polder backup status")

    operator.kill(cluster.process(2), cluster.process(3))
    [recover] = commands(RECOVERY, "Continue without a majority", {"3 4 5": "2 3"})
    proc.wait_for("the loss to be noticed", lambda: "--accept-data-loss" in operator.attempt(recover).stdout, every=0.5)
    operator.run(f"{recover} --accept-data-loss")
    assert cluster.wait_ready(1).redis("rescued").get("greeting") == b"hello"


def test_a_kit_is_checked_private_and_names_what_it_lacks(operator: Operator) -> None:
    operator.write("root-password", "a long password")
    operator.environment["POLDER_AUTH_ROOT_PASSWORD_FILE"] = str(operator.home / "root-password")
    Production(operator, nodes=1).create()
    operator.run("polder privacy erase 7; polder backup create --to backups")
    operator.run("polder cert ca --dir other; polder encryption new-key other.key")
    for command, why in [
        ("backup kit --out kit --ca-dir other", "does not trust"),
        ("backup kit --out kit --master-key other.key", "no node and no backup uses"),
        ("backup kit --out backups/kit", "inside the backups"),
        ("backup kit --out other", "not an empty folder"),
        ("init --hosts localhost --out kit --ca-dir polder-cluster/admin", "has no ca.key"),
    ]:
        refused = operator.attempt(f"polder {command}")
        assert (refused.returncode, why in refused.stderr) == (USAGE, True), refused
    assert not (operator.home / "kit").exists()

    items = operator.json("polder backup kit --out kit")["items"]
    lacking = {item["what"]: item["which"] for item in items if not item["file"]}
    assert {"CA", "master key"} <= lacking.keys()
    assert "root-password" in lacking["file or secret of a setting"]
    assert operator.run("find kit -perm /077") == ""
    operator.run("polder privacy verify kit/erasures/1.json --public-key kit/audit.pub")


def test_a_kit_names_the_hosts_and_the_keys_of_every_destination(operator: Operator) -> None:
    Production(operator, nodes=1).create("--extra-hosts lb.example")
    name = operator.json("polder encryption new-key yearly.key")["master_key"]
    operator.run("polder backup create --to deleted && rm -r deleted")
    operator.run("polder backup create --to yearly --master-key yearly.key")
    operator.run("polder backup schedule --to backups")
    items = operator.json("polder backup kit --out kit --master-key yearly.key")["items"]
    assert {
        ("backups, and access to them", f"{operator.home}/backups", None),
        ("other backups", f"{operator.home}/yearly", None),
        ("other backups (not readable here)", f"{operator.home}/deleted", None),
        ("master key", name, "master.key"),
        ("host names in the certificates", "lb.example", "README.txt"),
    } <= {(item["what"], item["which"], item["file"]) for item in items}
    assert "lb.example" in operator.run("cat kit/README.txt")
