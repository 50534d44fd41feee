"""Every command that destroys data has a preview, and asks on a terminal only. The commands come from the running node."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import audit_log, proc
from e2e.harness.managed import QUESTION, Managed

USAGE = 2
MIB = 1 << 20
# They need several nodes, so the named files test them.
ELSEWHERE = {"cluster recover": "recovery.py", "namespace site remove": "test_sites_admin.py"}


@dataclass
class Case:
    """A command line, a word of its preview, and what it changes. `accept` is what a script has to add."""

    line: str
    shown: str
    state: Callable[[], Any]
    accept: str = ""


@dataclass
class Stage:
    """Each method prepares something to destroy under a new `name`."""

    system: Managed
    folder: Path
    name: str

    def listing(self, path: str) -> Callable[[], Any]:
        return lambda: self.system.ok("GET", path)

    def names(self) -> list[str]:
        return [namespace["name"] for namespace in self.system.ok("GET", "/namespaces")["namespaces"]]

    def fill(self) -> str:
        self.system.polder(f"namespace create {self.name} --layout single")
        self.system.redis(self.name, f"SET user:{self.name}:a v")
        return f"user:{self.name}:a"

    def namespace_delete(self) -> Case:
        return Case(f"namespace delete {self.name}", self.fill(), self.names, "--accept-data-loss")

    def keyspace_delete(self) -> Case:
        self.system.polder(f"keyspace create {self.name}")
        self.system.ok("POST", "/data/etcd/put", {"namespace": self.name, "key": "leader", "value": "v"})
        return Case(f"keyspace delete {self.name}", "leader", self.names, "--accept-data-loss")

    def history(self, command: str) -> Case:
        self.system.polder(f"keyspace create {self.name}")
        line = f"{command} {self.name} --history 6m"
        return Case(line, "at most 6 minutes", lambda: self.system.polder("keyspace list"))

    def erase(self) -> Case:
        key = self.fill()
        self.system.polder(f"privacy rule add {self.name} user:{{subject}}:*")

        def erasures() -> int:
            return len(self.system.ok("POST", "/privacy/erasures/query", {})["erasures"])

        return Case(f"privacy erase {self.name} --namespace {self.name} --no-wait", key, erasures)

    def retention(self) -> Case:
        return Case(f"privacy retention set {self.name} user:* 1h", self.fill(), self.listing("/privacy"))

    def audit_retention(self) -> Case:
        self.system.polder("audit retention --max-age 365d")
        return Case("audit retention --max-age 90m", "90 minutes", self.listing("/audit"))

    def restore(self) -> Case:
        self.fill()
        self.system.polder(f"backup create --namespace {self.name} --to {self.folder}")
        self.system.redis(self.name, "SET later v")
        line = f"backup restore --from {self.folder} --namespace {self.name} --replace"
        return Case(line, "later", lambda: self.system.keys(self.name))

    def cancel_restore(self) -> Case:
        namespaces = [{"name": self.name, "layout": "single", "first_slots": [0]}]
        request = {"request_id": hash(self.name) % 2**48, "time_ms": 1, "timeout_ms": 600_000, "namespaces": namespaces}
        number = self.system.ok("POST", "/restores", request)["restore"]["id"]

        def running() -> list[int]:
            return [restore["id"] for restore in self.system.ok("GET", "/restores")["restores"]]

        return Case(f"backup restore --cancel {number}", self.name, running)

    def schedule(self, command: str) -> Case:
        self.system.polder(f"backup schedule --to {self.folder} --namespace default --keep 7d --no-wait")
        if command == "resume":
            self.system.polder("backup pause")

        def schedules() -> list[Any]:
            return [job["schedule"] for job in self.system.ok("GET", "/backups")["jobs"]]

        return Case(f"backup {command} --keep 2d --skip-grace --no-wait", "2 days", schedules)

    def user_delete(self) -> Case:
        self.system.polder(f"user create {self.name} --role auditor --no-password")
        return Case(f"user delete {self.name}", "auditor", self.listing("/users"))

    def role_delete(self) -> Case:
        self.system.polder(f"role create {self.name} --right view")
        self.system.polder(f"user create holder-{self.name} --role {self.name} --no-password")
        return Case(f"role delete {self.name}", f"holder-{self.name}", self.listing("/roles"))

    def token_revoke(self) -> Case:
        self.system.polder(f"user create {self.name} --no-password")
        self.system.polder(f"user token create {self.name} --label deploys")
        token = self.system.ok("GET", f"/users/{self.name}")["tokens"][0]["id"]
        return Case(f"user token revoke {token}", "deploys", self.listing("/api-tokens"))

    def session_revoke(self, of_user: bool) -> Case:
        handle = self.system.ok("POST", "/sessions", {"user": self.name, "label": "phone"})["session"]["handle"]

        def sessions() -> int:
            return len(self.system.ok("POST", "/sessions/query", {"user": self.name})["sessions"])

        return Case(f"session revoke --all {self.name}" if of_user else f"session revoke {handle}", "phone", sessions)


CASES: dict[str, Callable[[Stage], Case]] = {
    "namespace delete": Stage.namespace_delete,
    "keyspace delete": Stage.keyspace_delete,
    "namespace set": lambda stage: stage.history("namespace set"),
    "keyspace limit": lambda stage: stage.history("keyspace limit"),
    "privacy erase": Stage.erase,
    "privacy retention set": Stage.retention,
    "audit retention": Stage.audit_retention,
    "backup restore --replace": Stage.restore,
    "backup restore --cancel": Stage.cancel_restore,
    "backup schedule": lambda stage: stage.schedule("schedule"),
    "backup resume": lambda stage: stage.schedule("resume"),
    "user delete": Stage.user_delete,
    "role delete": Stage.role_delete,
    "user token revoke": Stage.token_revoke,
    "session revoke": lambda stage: stage.session_revoke(of_user=False),
    "session revoke --all": lambda stage: stage.session_revoke(of_user=True),
}
NUMBERS = count()


@pytest.fixture(scope="module")
def system() -> Iterator[Managed]:
    with Managed().start() as node:
        yield node


def test_every_command_of_the_table_has_a_case(system: Managed) -> None:
    operations = [op for methods in system.ok("GET", "/openapi.json")["paths"].values() for op in methods.values()]
    commands = {line for op in operations for line in op.get("x-polder-destroys", {}).get("commands", [])}
    assert commands == {name.split(" --")[0] for name in CASES} | ELSEWHERE.keys()


@pytest.mark.parametrize("command", CASES)
def test_it_has_a_preview_and_asks_only_on_a_terminal(system: Managed, tmp_path: Path, command: str) -> None:
    def prepare() -> tuple[Case, Any]:
        name = f"doomed{next(NUMBERS)}"
        case = CASES[command](Stage(system, tmp_path / name, name))
        return case, case.state()

    case, before = prepare()
    assert case.shown in system.polder(f"{case.line} --dry-run")
    assert system.printed_json(f"{case.line} --dry-run --json")["dry_run"]
    code, screen = system.on_terminal(case.line, "")
    assert code == USAGE and case.shown in screen.split(QUESTION.decode())[0], screen
    assert not case.accept or system.script(case.line)[0] == USAGE
    assert case.state() == before
    assert system.on_terminal(case.line, "y")[0] == 0
    assert case.state() != before

    case, before = prepare()
    assert QUESTION.decode() not in system.polder(f"{case.line} {case.accept}")
    assert case.state() != before


def test_raising_a_limit_asks_nothing(system: Managed) -> None:
    system.polder("keyspace create longer")
    for line in ("audit retention --max-age 400d", "namespace set longer --history unlimited"):
        code, screen = system.on_terminal(line, "n")
        assert code == 0 and QUESTION.decode() not in screen, screen


def test_the_preview_counts_the_audit_records_that_retention_removes(system: Managed) -> None:
    def log() -> Any:
        return system.printed_json("audit status --json")

    system.polder("audit rule add --writes --namespace default")
    while log()["bytes"] < 2 * MIB:
        for _ in range(10):
            system.redis("default", *(f"SET {number:0200} v" for number in range(100)))
    audit_log.flush(system)
    assert system.printed_json("audit retention --max-age 1h --dry-run --json")["removed"] == 0
    assert system.script("audit retention --max-size 1KiB --dry-run")[0] == USAGE
    preview = system.printed_json("audit retention --max-size 1MiB --dry-run --json")
    assert log()["base_seq"] == 0 < preview["removed"] < preview["records"]
    system.polder("audit retention --max-size 1MiB")
    proc.wait_for("the removal", lambda: log()["base_seq"] > 0)
    # The records of these commands push out further ones.
    assert preview["removed"] <= log()["base_seq"] <= preview["removed"] * 1.2
