"""`polder cluster upgrade --exec` on three nodes and a gateway: halts and resumption, then an upgrade, a rollback and a
restart under load.

The earlier release is this program with `--knows`, from before the engine's migration.
"""

import json
import time
from collections import Counter

from .harness import proc, rolling
from .harness.gateway import EVERY, GATEWAY, STORAGE, WithGateway
from .harness.nodes import order
from .harness.report import Report, main
from .kills import OPERATIONS_LEAST, Load, check_history, groups_of

EARLIER = 19
FAILED, USAGE, NOT_NOW = 1, 2, 7
# For waits that cannot succeed.
BRIEFLY = ("--timeout", "1s")
# A restart that begins this long after its command has returned would be missed by a run that does not wait for it.
LATE_SECONDS = 0.3


class Releases(WithGateway):
    """Nodes that run the earlier release, but for those in `new`."""

    def __init__(self) -> None:
        super().__init__()
        self.zones = ["a", "b", "c", "a"]
        self.new: set[int] = set()
        # What the others had applied when the last node was started.
        self.applied_at_start: Counter[int] = Counter()
        self.unsafe: list[str] = []

    def options(self, index: int) -> list[str]:
        return super().options(index) + ([] if index in self.new else ["--knows", str(EARLIER)])

    def restart(self, index: int) -> None:
        if index in self.processes:
            self.stop_node(index)
        for other in STORAGE:
            self.applied_at_start |= Counter(self.applied(other) or {})
        self.start_node(index)

    def upgrade(self, index: int) -> None:
        self.new.add(index)
        self.restart(index)

    def downgrade(self, index: int) -> None:
        self.new.discard(index)
        self.restart(index)

    def audit(self, index: int) -> None:
        """Notes every reason why it is not safe to stop this node now."""
        for other in set(STORAGE) - {index}:
            if self.applied_at_start - Counter(self.applied(other) or {}):
                self.unsafe.append(f"node {index + 1}'s turn came while node {other + 1} was away or behind")

    def knows(self) -> list[int]:
        return [self.status(index)["knows"] for index in EVERY]

    def wait_safe(self) -> None:
        """Waits until a node may be restarted, so that a short timeout applies only to what follows."""
        code, said = order(self, 0, "upgrade", "--wait")
        if code != 0:
            raise RuntimeError(said)


def halts(report: Report, what: str, done: rolling.Outcome, code: int, turns: int, message: str) -> None:
    holds = (done.code, len(done.turns)) == (code, turns) and message in done.stderr
    report.check(f"{what}: exit code {code} after {turns} command(s), and says why", holds, done)


def mistakes(report: Report, system: Releases) -> None:
    for flags, message in [
        (["--exec", " "], "the command is empty"),
        (["--rollback"], "--exec"),
        (["--exec", "false", "--finish"], "cannot be used with"),
        (["--exec", "false", "--restart", "--rollback"], "cannot be used with"),
        (["--exec", "false", "--skip", "n9"], "no node n9"),
        (["--exec", "false", "--timeout", "10"], "unit"),
    ]:
        code, said = order(system, 0, "upgrade", *flags)
        report.check(f"{' '.join(flags)} is refused", code == USAGE and message in said, said)


def failures(report: Report, system: Releases) -> None:
    """Each kind of failure halts the run at its first node."""
    done = rolling.run(system, lambda _: 3, "--json")
    halts(report, "a command that fails", done, FAILED, 1, "exit status: 3")
    result = json.loads(done.stdout)
    seen = (
        result["done"],
        result["restarted"],
        len(result["remaining"]),
        "exit status: 3" in result["error"]["message"],
    )
    report.equal("its JSON has the error and the remaining nodes", seen, (False, [], len(EVERY), True))
    report.check("the command's output goes to standard error", rolling.NOISE in done.stderr, done.stderr)

    system.wait_safe()
    halts(
        report, "a command that restarts nothing", rolling.run(system, lambda _: 0, *BRIEFLY), FAILED, 1, "same process"
    )
    halts(report, "a command that installs nothing", rolling.run(system, system.restart), FAILED, 1, "has to install")

    system.wait_safe()
    gateway = f"n{system.status(GATEWAY)['node']}"
    done = rolling.run(system, system.kill_node, *BRIEFLY, "--skip", gateway)
    halts(report, "a node that does not return", done, FAILED, 1, "did not return within 1s")
    [down] = done.turns
    entry = next(index for index in STORAGE if index != down)
    done = rolling.run(system, system.upgrade, *BRIEFLY, "--skip", str(down + 1), entry=entry)
    halts(report, "while it is down, no other node is touched", done, NOT_NOW, 0, f"n{down + 1} does not answer")

    done = rolling.run(system, lambda index: system.upgrade(index) if index == down else 1, entry=entry)
    halts(report, "the next run, which fails at its second node", done, FAILED, 2, "run this again to resume")
    report.equal("it began with the node that was down", (done.turns[0], system.new), (down, {down}))


def succeeds(report: Report, what: str, done: rolling.Outcome, nodes: set[int]) -> None:
    report.check(f"{what} succeeds", done.code == 0, done)
    report.equal(f"{what} restarts each of its nodes once", sorted(done.turns), sorted(nodes))


def upgrade_and_rollback(report: Report, system: Releases) -> None:
    pending = set(EVERY) - system.new
    done = rolling.run(system, system.audit, "--json", afterwards=system.upgrade)
    succeeds(report, "the resumed upgrade", done, pending)
    result = json.loads(done.stdout)
    ids = [int(turn["NODE"]) for turn in done.variables]
    seen = (result["done"], [node["id"] for node in result["restarted"]], result["remaining"], result["can_finish"])
    report.equal("its JSON lists them", seen, (True, ids, [], True))
    status = system.status(GATEWAY)
    wanted = [str(status["node"]), "127.0.0.1", f"127.0.0.1:{system.nodes[GATEWAY].http}", "gateway", "a", "upgrade"]
    report.equal(
        "the gateway goes first, with its variables", [*done.variables[0].values()], [*wanted, status["version"]]
    )
    report.check("every node runs the new release", min(system.knows()) > EARLIER, system.knows())
    succeeds(report, "a second upgrade", rolling.run(system, system.upgrade), set())

    def late(index: int) -> None:
        time.sleep(LATE_SECONDS)
        system.downgrade(index)

    succeeds(report, "the rollback", rolling.run(system, system.audit, "--rollback", afterwards=late), set(EVERY))
    report.equal("every node runs the earlier release", set(system.knows()), {EARLIER})
    succeeds(report, "the upgrade after it", rolling.run(system, system.audit, afterwards=system.upgrade), set(EVERY))


def finish_and_migrate(report: Report, system: Releases) -> None:
    code, said = order(system, 0, "upgrade", "--finish")
    report.check("the upgrade is finished", code == 0, said)
    halts(report, "a rollback after that", rolling.run(system, system.downgrade, "--rollback"), USAGE, 0, "is finished")

    codes = iter([0, 0, 1])
    first = rolling.run(system, lambda index: next(codes) or system.restart(index), "--restart")
    skip = ",".join(sorted((turn["NODE"] for turn in first.variables[:2]), key=int))
    halts(report, "a restart that fails at its third node", first, FAILED, 3, f"--skip {skip} to resume")
    rest = rolling.run(system, system.audit, "--restart", "--skip", skip, afterwards=system.restart)
    succeeds(report, "the resumed restart", rest, set(EVERY) - set(first.turns[:2]))
    migrated = [index for index in STORAGE if "the engine is migrated" in system.log(index)]
    report.equal("it has migrated every engine", migrated, list(STORAGE))


def body(report: Report) -> None:
    with Releases() as system:
        system.start()
        mistakes(report, system)
        failures(report, system)
        load = Load(system, groups_of(system))
        load.start()
        try:
            upgrade_and_rollback(report, system)
            finish_and_migrate(report, system)
            proc.wait_for("a long history", lambda: min(load.history.writes, load.history.reads) > OPERATIONS_LEAST)
        finally:
            load.finish()
        report.equal("no turn came before the other nodes had caught up", system.unsafe, [])
        check_history(report, system, load)


if __name__ == "__main__":
    main("rolling", body)
