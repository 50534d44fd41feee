"""`polder chaos` with the Kubernetes driver, against the chart on real kubelets. Needs root."""

import json
import subprocess
import tempfile
from contextlib import suppress
from functools import partial
from pathlib import Path

from .harness import docker, proc
from .harness.chaos import INTERRUPTED, UNDECIDED, USAGE
from .harness.chaos_platform import LIGHT, NOT_TESTED, Operator
from .harness.cluster import BINARY
from .harness.helm import Release
from .harness.kube import DEADLINE_SECONDS, Kubernetes
from .harness.kube_layout import BUSYBOX_IMAGE
from .harness.report import Report, main

FAULTS = ("delete", "delete-now", "evict", "partition")
DEBUG = ("--debug-image", BUSYBOX_IMAGE)


def flags(release: Release) -> tuple[str, ...]:
    return "--kubernetes", release.name, "--kube-namespace", release.namespace


def partition_flags(release: Release) -> tuple[str, ...]:
    """A partition, with no `kubectl port-forward` at all."""
    return *flags(release), *DEBUG, "--faults=partition", "--direct", f"--http={release.host}"


def uids(release: Release, component: str = "node") -> dict[str, str]:
    return {name: pod["metadata"]["uid"] for name, pod in release.pods(component).items()}


def processes(word: str) -> list[Path]:
    """The /proc folders of the processes that have this argument."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if word.encode() in (folder / "cmdline").read_bytes().split(b"\0"):
                found.append(folder)
    return found


def in_every_pod(release: Release, line: str) -> str:
    """The output of shell commands in the network namespace of each node's pod."""
    nodes = set(processes(f"--namespace={release.namespace}")) & set(processes("--volume=/var/lib/polder"))
    if len(nodes) != 3:
        raise RuntimeError(f"there are {len(nodes)} node processes")
    run = partial(subprocess.run, capture_output=True, text=True, check=True)
    return "".join(run(["nsenter", f"--net={node}/ns/net", "sh", "-ec", line]).stdout for node in nodes)


def blackholes(release: Release) -> int:
    return in_every_pod(release, "ip route").count("blackhole")


def plan_and_mistakes(report: Report, release: Release, operator: Operator) -> None:
    own = flags(release)
    plan = operator.plan(*own)
    wanted = f"context test, namespace {release.namespace}, pods polder-0 (n1), polder-1 (n2), polder-2 (n3)"
    report.check("the plan names the context, the namespace and the pods", wanted in plan, plan)
    refuses = partial(operator.refuses, report)
    refuses("another namespace", own[:2], NOT_TESTED, "in context test, its default namespace")
    refuses("an unknown context", [*own, "--kube-context=nowhere"], NOT_TESTED, "nowhere")
    one = ["--kubernetes=statefulset.kubernetes.io/pod-name=polder-0", *own[2:]]
    refuses("a selector that misses a node", one, NOT_TESTED, "is in none of the pods")
    refuses("a partition needs an image", [*own, "--faults=partition"], USAGE, "delete, delete-now, evict")
    refuses("no kubectl program", own, NOT_TESTED, "cannot be started", PATH="/nonexistent")


def all_faults(report: Report, release: Release, operator: Operator) -> None:
    """Through `kubectl port-forward`, as from a laptop."""
    nodes, controller = uids(release), uids(release, "controller")
    operator.survives(report, FAULTS, *flags(release), *DEBUG, "--seconds=26", "--clients=2")
    report.check("pods were replaced", uids(release) != nodes)
    report.equal("the controller's pod was not", uids(release, "controller"), controller)
    report.equal("no route is left", blackholes(release), 0)
    forwards = set(processes("port-forward")) & set(processes(f"--namespace={release.namespace}"))
    report.equal("no kubectl is left", forwards, set())


def interrupted(report: Report, release: Release, operator: Operator) -> None:
    code = operator.interrupt(lambda: blackholes(release) == 2, *partition_flags(release))
    report.equal("Ctrl-C undoes a partition", (code, blackholes(release)), (INTERRUPTED, 0))
    report.check("no scratch namespace is left", "chaos-" not in json.dumps(release.polder("namespace", "list")))


def ineffective_partition(report: Report, release: Release, operator: Operator) -> None:
    """A routing rule makes the pods ignore their main table, as some network plugins do."""
    table = "ip route show default | while read route; do ip route add $route onlink table 100; done"
    in_every_pod(release, f"{table}; ip rule add preference 100 lookup 100")
    try:
        code, result = operator.result(*partition_flags(release), "--seconds=1", *LIGHT)
    finally:
        in_every_pod(release, "ip rule delete preference 100; ip route flush table 100")
    report.equal("a partition without effect is undecided", (code, result["faults"][0]["effect"]), (UNDECIDED, None))


def refused_eviction(report: Report, release: Release, operator: Operator) -> None:
    # The controller would open the budget again.
    release.kubectl("scale", "deployment/polder-controller", "--replicas=0")
    release.kube.wait_ready(release.namespace, "app.kubernetes.io/component=controller", 0)
    release.kubectl("patch", "pdb/polder", "--type=merge", '--patch={"spec": {"maxUnavailable": 0}}')
    before = uids(release)
    code, result = operator.result(*flags(release), "--faults=evict", "--seconds=1", *LIGHT)
    report.equal("a refused eviction is undecided", (code, uids(release)), (UNDECIDED, before))
    report.check("the report blames the budget", "disruption budget" in str(result["undecided"]), result["undecided"])


def killed(report: Report, release: Release, operator: Operator) -> None:
    with operator.during(lambda: blackholes(release) == 2, *partition_flags(release)) as run:
        run.process.kill()
    report.equal("kill -9 leaves the partition in place", blackholes(release), 2)
    proc.wait_for("the partition to heal by itself", lambda: blackholes(release) == 0, DEADLINE_SECONDS, every=2)
    report.count(1, "until it heals by itself")


def body(report: Report) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        docker.save_image(BINARY, folder / "image.tar")
        with Kubernetes() as kube:
            kube.load_image(folder / "image.tar", "polder:chaos")
            release = Release(kube)
            release.apply({"image.tag": "chaos", "gateways.enabled": False})
            operator = Operator(folder, release.secret("tls", "ca.crt"), release.secret("root", "password"))
            for case in (plan_and_mistakes, all_faults, interrupted, ineffective_partition, refused_eviction, killed):
                kube.wait_ready(release.namespace, "app.kubernetes.io/component=node", 3)
                report.run(case.__name__, case, report, release, operator)


if __name__ == "__main__":
    main("chaos-kubernetes", body)
