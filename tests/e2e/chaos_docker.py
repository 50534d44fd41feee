"""`polder chaos` with the Docker driver, against deploy/compose under a real engine. Needs root."""

import time
from functools import partial

from .harness import proc
from .harness.chaos import INTERRUPTED, USAGE
from .harness.chaos_platform import NOT_TESTED, Operator
from .harness.cluster import BINARY
from .harness.docker import IMAGE, Engine
from .harness.report import Report, main

PROJECT = ("--compose", "polder")
NODES = [f"polder-n{number}-1" for number in (1, 2, 3)]
FAULTS = ("kill", "restart", "pause", "partition")


def condition(engine: Engine) -> dict[str, object]:
    """What faults change and must restore: each node's state, networks, aliases and fixed addresses."""

    def of(name: str) -> object:
        found = engine.inspect(name)
        networks = found["NetworkSettings"]["Networks"].items()
        kept = {net: (set(own["Aliases"]), (own["IPAMConfig"] or {}).get("IPv4Address")) for net, own in networks}
        return found["State"]["Status"], kept

    return {name: of(name) for name in NODES}


def operator_of(engine: Engine, container: str) -> Operator:
    ca, password = (engine.docker("exec", container, "polder", "container", what) for what in ("ca", "password"))
    variables = {name: value for name, value in engine.environment.items() if name.startswith("DOCKER_")}
    return Operator(engine.folder, ca, password, **variables, DOCKER_CONTEXT="")


def plan_and_mistakes(report: Report, engine: Engine, operator: Operator) -> None:
    plan = operator.plan(*PROJECT)
    wanted = [engine.host, *(f"{name} (n{number})" for number, name in enumerate(NODES, 1))]
    report.check("the plan names the engine and the containers", all(w in plan for w in wanted), plan)
    listed = operator.plan("--docker", ",".join(reversed(NODES)))
    report.check("a list of containers gives the same", all(w in listed for w in wanted), listed)
    refuses = partial(operator.refuses, report)
    refuses("an unknown project", ["--compose", "other"], NOT_TESTED, "docker compose ls")
    refuses("an unknown container", ["--docker", "nothing"], NOT_TESTED, "No such container: nothing")
    refuses("a name is not an option", ["--docker=--help"], NOT_TESTED, "No such container: --help")
    refuses("a node without a container", ["--docker", ",".join(NODES[:2])], NOT_TESTED, "n3 at n3:8379 is in none")
    refuses("a fault of another driver", [*PROJECT, "--faults", "evict"], USAGE, ", ".join(FAULTS))
    refuses("no docker program", PROJECT, NOT_TESTED, "cannot be started", PATH="/nonexistent")


def all_faults(report: Report, engine: Engine, operator: Operator) -> None:
    before, since = condition(engine), time.time()
    operator.survives(report, FAULTS, *PROJECT, "--seconds", "27", "--fault-seconds", "3", "--clients", "2")
    window = ["--since", f"{since:.3f}", "--until", f"{time.time():.3f}"]
    events = set(engine.docker("events", *window, "--format", "{{.Action}}").splitlines())
    report.check("the engine saw them", {"die", "stop", "pause", "unpause", "disconnect", "start"} <= events, events)
    report.equal("the containers are as they were", condition(engine), before)


def interrupted(report: Report, engine: Engine, operator: Operator) -> None:
    before = condition(engine)
    for fault in ("kill", "pause", "partition"):
        code = operator.interrupt(lambda: condition(engine) != before, *PROJECT, "--faults", fault)
        report.equal(f"Ctrl-C undoes {fault}", (code, condition(engine)), (INTERRUPTED, before))
    namespaces = engine.docker("exec", NODES[0], "polder", "namespace", "list")
    report.check("no scratch namespace is left", "chaos-" not in namespaces, namespaces)


def compose(report: Report, engine: Engine) -> None:
    engine.compose("up", "--detach", "--wait")
    # A second network, with fixed addresses and aliases that a partition must restore.
    engine.docker("network", "create", "--internal", "--subnet", "10.86.0.0/24", "second")
    for number, name in enumerate(NODES, 1):
        engine.docker("network", "connect", "--ip", f"10.86.0.{number + 10}", "--alias", f"db{number}", "second", name)
    operator = operator_of(engine, NODES[0])
    for case in (plan_and_mistakes, all_faults, interrupted):
        report.run(case.__name__, case, report, engine, operator)
    engine.compose("down", "--volumes")


def removed_on_stop(report: Report, engine: Engine) -> None:
    """One node with `--rm`, which publishes only its HTTP port, and under another number."""
    options = ["--publish", "127.0.0.1:19379:9379", "--env", "POLDER_TLS_CLIENTS=require"]
    engine.docker("run", "--detach", "--rm", "--name", "single", *options, IMAGE)
    proc.wait_for("the node", lambda: engine.inspect("single")["State"]["Health"]["Status"] == "healthy", every=0.5)
    operator, words = operator_of(engine, "single"), ("--docker=single", "--http=127.0.0.1:19379")
    operator.refuses(
        report, "a container with --rm is never killed", [*words, "--faults=kill"], USAGE, "pause, partition"
    )
    operator.survives(report, ["pause"], *words, "--faults=pause", "--seconds=1", "--clients=1")


def body(report: Report) -> None:
    with Engine() as engine:
        engine.build_image(BINARY)
        with engine.entered():
            for case in (compose, removed_on_stop):
                report.run(case.__name__, case, report, engine)


if __name__ == "__main__":
    main("chaos-docker", body)
