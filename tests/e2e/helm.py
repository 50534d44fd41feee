"""The chart and its controller on a Kubernetes with real kubelets. Clients write throughout, and lose nothing.

Arguments choose scenarios by name; each begins and ends with three ready nodes."""

import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path
from secrets import token_hex

from .harness import docker, proc
from .harness.cluster import BINARY
from .harness.helm import HELM_3, Load, Release
from .harness.kube import DEADLINE_SECONDS, POLL_SECONDS, Kubernetes, is_ready
from .harness.report import Report, main
from .harness.setup import DOCTOR

# The first image plays an earlier release: it supports one cluster version less.
OLD_VERSION = 21
OLD = {"image.tag": "old", "nodes.extraArgs": [f"--knows={OLD_VERSION}"]}
NEW = {"image.tag": "new", "nodes.extraArgs": []}
GRANTED, REFUSED = 201, 429
CLAIMS = [f"data-polder-{ordinal}" for ordinal in range(3)]


def wait(what: str, condition: Callable[[], object]) -> None:
    proc.wait_for(what, condition, DEADLINE_SECONDS, POLL_SECONDS)


def uids(release: Release, component: str = "node") -> dict[str, str]:
    return {name: pod["metadata"]["uid"] for name, pod in release.pods(component).items()}


def images(release: Release) -> list[str]:
    return [pod["spec"]["containers"][0]["image"] for pod in release.pods().values()]


def wait_replaced(release: Release, pod: str, uid: str) -> None:
    """Waits until another pod of this name is ready."""

    def is_back() -> bool:
        found = release.pods().get(pod)
        return bool(found) and found["metadata"]["uid"] != uid and is_ready(found)

    wait(f"another {pod}", is_back)


def settle(release: Release) -> None:
    """Waits until every node has caught up, and the controller agrees."""
    release.kube.wait_ready(release.namespace, "app.kubernetes.io/component=node", 3)
    release.kubectl("exec", "polder-0", "--", "polder", "cluster", "upgrade", "--wait")
    release.wait_status(state="Ready")


def install(report: Report, kube: Kubernetes) -> Release:
    for kind in ("ServiceMonitor", "PrometheusRule"):
        names = {"kind": kind, "plural": f"{kind.lower()}s"}
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        version = {"name": "v1", "served": True, "storage": True, "schema": schema}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": [version]}
        definition = {"metadata": {"name": f"{names['plural']}.{spec['group']}"}, "spec": spec}
        kube.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    release = Release(kube)
    # All machines of the test share this folder.
    backups = kube.layout.folder / release.namespace
    backups.mkdir()
    shutil.chown(backups, 10001, 10001)
    release.apply(
        OLD
        | {
            "gateways.imageTag": "old",
            "metrics.serviceMonitor.enabled": True,
            "metrics.rules.enabled": True,
            "extraVolumes": [{"name": "shared", "hostPath": {"path": str(backups)}}],
            "extraVolumeMounts": [{"name": "shared", "mountPath": "/backups"}],
        }
    )
    report.equal("helm install --wait returns when the cluster is ready", release.status()["state"], "Ready")
    zones = sorted((node["zone"], node["region"]) for node in release.members().values())
    report.equal("each node has its machine's zone", zones, [(f"zone-{zone}", "test") for zone in "abc"])
    kube.wait_ready(release.namespace, "app.kubernetes.io/component=gateway", 2)
    tested = release.helm("test", "polder", "--logs").stdout
    report.check("helm test reads through 3 nodes and 2 gateways", "5 nodes and gateways read" in tested, tested)
    tls = ssl.create_default_context(cadata=release.secret("tls", "ca.crt"))
    token = {"Authorization": f"Bearer {release.secret('metrics', 'token')}"}
    with urllib.request.urlopen(
        urllib.request.Request(f"https://{release.host}:9379/metrics", headers=token), context=tls
    ) as page:
        report.check("the ServiceMonitor's token reads the metrics", b"polder_shards" in page.read())
    # Only the nodes play an earlier release.
    doctor = release.polder(*DOCTOR, "--fail-on", "critical", "--ignore", "mixed-versions,unfinished-upgrade")
    report.equal("polder doctor has no warning", [f for f in doctor["findings"] if f["severity"] != "info"], [])
    return release


def scale(report: Report, release: Release, _: Load) -> None:
    before = uids(release)
    release.apply({"replicas": 5})
    held = {node for shard in release.polder("status")["shards"] for node in shard["replicas"]}
    report.equal("3 → 5: all five nodes hold replicas", held, {1, 2, 3, 4, 5})
    revision = release.revision()
    release.polder("namespace", "create", "wide", "--layout", "single", "--replicas", "4")
    release.apply({"replicas": 3}, wait=False)
    message = release.wait_event("ScaleRefused")["message"]
    report.check("scaling below a replication factor is refused", "namespace wide" in message, message)
    report.equal("and all five nodes stay", (len(release.members()), len(release.claims())), (5, 5))
    release.helm("rollback", "polder", revision)
    release.polder("namespace", "delete", "wide", "--accept-data-loss")
    release.apply({"replicas": 3}, wait=False)
    release.wait_event("Draining")
    release.kubectl("delete", "pod", "--selector", "app.kubernetes.io/component=controller", "--wait=false")
    release.wait_status(state="Ready", nodes="3")
    wait("two claims to go", lambda: sorted(release.claims()) == CLAIMS)
    report.equal("5 → 3, with the controller stopped midway", sorted(release.members()), [1, 2, 3])
    steps = [event["reason"] for event in release.events()]
    steps = [step for step in steps if step in ("RemovingNode", "ScalingIn", "DeletingClaim")]
    report.equal(
        "a node is removed before its pod and claim", steps, ["RemovingNode", "ScalingIn", "DeletingClaim"] * 2
    )
    report.equal("scaling restarts no pod", uids(release), before)


def autoscale(report: Report, release: Release, _: Load) -> None:
    policy = {"enabled": True, "maxReplicas": 4, "cpuPercent": 0, "requestsPerSecond": 1, "coolDown": "5s"}
    release.apply({f"autoscaling.{name}": value for name, value in policy.items()}, wait=False)
    release.wait_status(state="Ready", nodes="4")
    message = release.events("ScalingOut")[-1]["message"]
    report.check("the policy adds a node, under an ID that was removed before", "requests a second" in message, message)
    release.apply({"autoscaling.requestsPerSecond": 100_000}, wait=False)
    release.wait_status(state="Ready", nodes="3")
    report.equal("and removes it when the load allows", sorted(release.members()), [1, 2, 3])
    release.apply({"autoscaling.enabled": False})


def by_hand(report: Report, release: Release, _: Load) -> None:
    claims, uid = release.claims(), uids(release)["polder-2"]
    release.kubectl("scale", "statefulset", "polder", "--replicas=2")
    release.wait_event("ScaleReverted")
    wait_replaced(release, "polder-2", uid)
    settle(release)
    report.equal("kubectl scale is reverted, and every claim stays", release.claims(), claims)
    uid = uids(release)["polder-0"]
    release.kubectl("annotate", "pod", "polder-0", "polder/restart=now")
    wait_replaced(release, "polder-0", uid)
    settle(release)
    report.check("an annotation restarts a pod", "polder/restart" in release.events("Restarting")[-1]["message"])


def eviction(report: Report, release: Release, _: Load) -> None:
    kube, namespace, uid = release.kube, release.namespace, uids(release)["polder-1"]
    wait("the budget to grant an eviction", lambda: kube.evict(namespace, "polder-1") == GRANTED)
    report.equal("the budget refuses a second eviction", kube.evict(namespace, "polder-2"), REFUSED)
    wait_replaced(release, "polder-1", uid)
    settle(release)
    budget = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/polder"
    allowed = lambda: kube.get(budget)["status"]["disruptionsAllowed"]
    report.becomes("and allows one once the node has caught up", allowed, 1, DEADLINE_SECONDS)


def broken_image(report: Report, release: Release, load: Load) -> None:
    revision, values, good = release.revision(), dict(release.values), images(release)
    release.apply({"image.tag": "broken", "gateways.imageTag": ""}, wait=False)
    message = release.wait_event("RolloutHalted")["message"]
    report.check("an image that does not start halts the rollout, and the event says why", "exited" in message, message)
    [healthy, *_] = [name for name, pod in release.pods().items() if is_ready(pod)]
    report.equal("one node has it", images(release).count("polder:broken"), 1)
    report.equal("no other can be evicted", release.kube.evict(release.namespace, healthy), REFUSED)
    load.wait_for_writes()
    report.equal("clients saw no error", load.errors, [])
    uid = uids(release)[healthy]
    release.kubectl("delete", "pod", healthy, "--wait=false")
    wait_replaced(release, healthy, uid)
    report.equal("a deleted pod comes back on the image that works", images(release).count("polder:broken"), 1)
    release.helm("rollback", "polder", revision)
    release.values = values
    release.wait_status(state="Ready")
    report.equal("helm rollback repairs the node", images(release), good)


def refused_template(report: Report, release: Release, load: Load) -> None:
    revision, values, before = release.revision(), dict(release.values), uids(release)
    release.apply({"priorityClassName": "missing"}, wait=False)
    message = release.wait_status(reason="RolloutHalted")["message"]
    report.check("a template that admission refuses halts the rollout", "created no pod" in message, message)
    release.kube.wait_ready(release.namespace, "app.kubernetes.io/component=node", 3)
    release.kubectl("exec", "polder-0", "--", "polder", "cluster", "upgrade", "--wait")
    after = uids(release)
    report.equal("one node was restarted, and is back", sum(after[name] != before[name] for name in before), 1)
    release.helm("rollback", "polder", revision)
    release.values = values
    release.wait_status(state="Ready")
    report.equal("no other is restarted, nor that one again", uids(release), after)
    report.equal("clients saw no error", load.errors, [])


def upgrade(report: Report, release: Release, load: Load) -> None:
    revision, gateways = release.revision(), uids(release, "gateway")
    release.apply(NEW)
    report.equal("helm upgrade --wait returns when all nodes run the new image", images(release), ["polder:new"] * 3)
    report.equal("the cluster version has not risen", release.status()["clusterVersion"], str(OLD_VERSION))
    release.helm("rollback", "polder", revision, "--wait", "--timeout", "9m")
    report.equal("helm rollback brings the old image back", images(release), ["polder:old"] * 3)
    release.apply(NEW | {"upgrade.finalize": "new"})
    status = release.polder("status")
    report.check(
        "upgrade.finalize raises the cluster version",
        status["level"] == status["knows"] > OLD_VERSION,
        str(status["level"]),
    )
    report.equal("the gateways stayed up", uids(release, "gateway"), gateways)
    report.equal("their clients saw no error in nine restarts", load.errors, [])
    report.within("their longest wait", load.longest_wait, 1)


def lost_volume(report: Report, release: Release, _: Load) -> None:
    claim, uid = release.get("persistentvolumeclaims/data-polder-1"), uids(release)["polder-1"]
    volume = f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}"
    release.kube.request("DELETE", volume)
    release.kubectl(
        "patch", "pv", claim["spec"]["volumeName"], "--type=merge", "-p", '{"metadata":{"finalizers":null}}'
    )
    message = release.wait_event("ReplacingVolume")["message"]
    report.check("a lost volume is replaced, and the event says why", "PersistentVolume is gone" in message, message)
    wait_replaced(release, "polder-1", uid)
    settle(release)
    report.check("the node has a new claim", release.claims()["data-polder-1"] != claim["metadata"]["uid"])
    report.equal(
        "and has rebuilt its replicas", len([s for s in release.polder("status", pod=1)["shards"] if s["applied"]]), 6
    )


def lost_machine(report: Report, release: Release, _: Load) -> None:
    pod, claim = release.pods()["polder-1"], release.claims()["data-polder-1"]
    machine = pod["spec"]["nodeName"]
    release.apply({"controller.replaceVolumeAfter": "5s"})
    release.kubectl("cordon", machine)
    try:
        release.kubectl("delete", "pod", "polder-1", "--wait=false")
        wait_replaced(release, "polder-1", pod["metadata"]["uid"])
    finally:
        release.kubectl("uncordon", machine)
    settle(release)
    message = release.events("ReplacingVolume")[-1]["message"]
    report.check("a volume that no machine can mount is replaced", "no machine can mount" in message, message)
    report.check("by a new claim", release.claims()["data-polder-1"] != claim)
    labels = release.kube.get(f"/api/v1/nodes/{release.pods()['polder-1']['spec']['nodeName']}")["metadata"]["labels"]
    report.equal("and the node has its new zone", release.members()[2]["zone"], labels["topology.kubernetes.io/zone"])
    release.apply({"controller.replaceVolumeAfter": "30m"})


def two_replicas(report: Report, release: Release, load: Load) -> None:
    release.polder("namespace", "create", "pair", "--layout", "single", "--replicas", "2")
    release.apply({"controller.replaceVolumeAfter": "20s"})
    settle(release)
    [holders] = [shard["replicas"] for shard in release.polder("status")["shards"] if len(shard["replicas"]) == 2]
    name = f"polder-{max(holders) - 1}"
    pod, claims = release.pods()[name], release.claims()
    release.kubectl("cordon", pod["spec"]["nodeName"])
    try:
        release.kubectl("delete", "pod", name)
        message = release.wait_status(reason="VolumeNeeded")["message"]
        report.equal("the volume of one of two replicas is kept", release.claims(), claims)
        gateways = [is_ready(gateway) for gateway in release.pods("gateway").values()]
        report.equal("gateways stay in the Service while that shard has no leader", gateways, [True, True])
        load.wait_for_writes()
        release.kubectl(*message.split("`")[1].split()[1:])
        wait_replaced(release, name, pod["metadata"]["uid"])
    finally:
        release.kubectl("uncordon", pod["spec"]["nodeName"])
    settle(release)
    report.check("the command in the event replaces it", release.claims()[f"data-{name}"] != claims[f"data-{name}"])
    release.polder("namespace", "delete", "pair", "--accept-data-loss")
    release.apply({"controller.replaceVolumeAfter": "30m"})


def certificates(report: Report, release: Release, _: Load) -> None:
    before, ca = uids(release), release.secret("tls", "ca.crt")
    release.apply({"tls.extraHosts": ["db.example"]})
    wait("the new certificate", lambda: "db.example" in release.polder("status")["tls"]["certificate"]["hosts"])
    report.equal("nodes load a certificate with another host, without a restart", uids(release), before)
    report.equal("from the same CA", release.secret("tls", "ca.crt"), ca)


def old_volume(report: Report, release: Release, load: Load) -> None:
    kube, claim = release.kube, "data-polder-2"
    data, claim_uid = kube.volume(release.namespace, claim) / "data", release.claims()[claim]
    copy = data.with_name("old")
    # Without the controller manager, no pod takes the place of a deleted one while its volume is changed.
    for change in (["cp", "-a", data, copy], ["sh", "-c", f"rm -r {data} && mv {copy} {data}"]):
        settle(release)
        load.wait_for_writes()
        uid = uids(release)["polder-2"]
        with kube.stopped("kube-controller-manager"):
            release.kubectl("delete", "pod", "polder-2")
            subprocess.run(change, check=True)
        if copy.exists():
            wait_replaced(release, "polder-2", uid)
    message = release.wait_event("NodeRefused")["message"]
    report.check("an old volume is refused, and the event says why", "has run since this copy" in message, message)
    load.wait_for_writes()
    report.equal("the controller keeps it", release.claims()[claim], claim_uid)
    release.kubectl("delete", "pvc", claim, "--wait=false")
    settle(release)
    report.check("deleting its claim brings the node back", release.claims()[claim] != claim_uid)


def api_server(report: Report, release: Release, load: Load) -> None:
    kube, before, zone = release.kube, uids(release), release.members()[2]["zone"]
    pod = release.pods()["polder-1"]
    [node] = [node for node in kube.layout.nodes() if node.name == pod["spec"]["nodeName"]]
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    logs = node.folder / f"log/pods/{release.namespace}_polder-1_{pod['metadata']['uid']}/polder"
    with kube.stopped("kube-apiserver"):
        kube.run(["ctr", "-a", node.containerd_socket, "-n", "k8s.io", "tasks", "kill", "--signal", "KILL", container])

        def has_restarted() -> bool:
            texts = [log.read_text() for log in logs.glob("*.log")]
            return any("of the last start" in text and '"event":"starting"' in text for text in texts)

        wait("the node to restart without the API server", has_restarted)
        load.wait_for_writes()
    release.wait_event("ApiServerUnreachable")
    settle(release)
    report.equal("a node restarts without the API server, in its zone", release.members()[2]["zone"], zone)
    report.equal("the controller changed nothing", uids(release), before)


def backup(report: Report, release: Release, _: Load) -> None:
    release.apply({"backup.destination": "/proc/backups"}, wait=False)
    message = release.wait_event("StepFailed")["message"]
    report.check("a destination that cannot be written is reported", "/proc/backups" in message, message)
    release.apply({"backup.destination": "/backups/polder", "backup.keep": "2d"})
    job = lambda: release.polder("backup", "status")["jobs"][-1]
    wait("the first full backup", lambda: job()["restorable_until_ms"])
    report.equal(
        "the values become a schedule", job()["schedule"], {"full_every_ms": 86_400_000, "keep_ms": 172_800_000}
    )
    release.apply({"backup.destination": ""})
    report.equal("which ends with them", job()["state"], "stopped")


def reinstall(report: Report, release: Release, _: Load) -> None:
    password = release.secret("root", "password")
    release.helm("uninstall", "polder", "--wait")
    wait("the pods to go", lambda: not release.pods())
    report.equal("the claims outlast helm uninstall", sorted(release.claims()), CLAIMS)
    tag = release.values["image.tag"]
    release.apply({"image.tag": "broken"}, wait=False)
    wait("a pod with the wrong image", release.pods)
    release.apply({"image.tag": tag})
    report.equal("an installation with a wrong image is repaired by an upgrade", images(release), [f"polder:{tag}"] * 3)
    record = release.get("configmaps/polder-bootstrap")
    uid = record["metadata"]["ownerReferences"][0]["uid"]
    recorded = [event for event in release.events("Bootstrapped") if event["involvedObject"]["uid"] == uid]
    report.equal(
        "the claims rule out a second bootstrap from the start", (record["data"]["done"], recorded), ("true", [])
    )
    report.equal("root's password is the same", release.secret("root", "password"), password)


def helm_3(report: Report, kube: Kubernetes) -> None:
    """One encrypted node without gateways grows to three, with Helm 3 and the user's own Secret."""
    release = Release(kube, HELM_3)
    secrets = [f"--from-literal={key}={token_hex(32)}" for key in ("password", "master.key")]
    release.kubectl("create", "secret", "generic", "polder-root", *secrets)
    own = {"auth.existingSecret": "polder-root", "encryption.existingSecret": "polder-root"}
    installed = release.apply(
        own | {"image.tag": "old", "replicas": 1, "replicationFactor": 1, "gateways.enabled": False}
    )
    report.check("the node is encrypted", (kube.volume(release.namespace, CLAIMS[0]) / "data/keyring.json").exists())
    report.check(
        "the pods meet the restricted Pod Security Standard", "PodSecurity" not in installed.stderr, installed.stderr
    )
    with Load(release) as load:
        load.wait_for_writes()
        release.apply({"replicas": 3, "replicationFactor": 3})
        sizes = {len(shard["replicas"]) for shard in release.polder("status")["shards"]}
        report.equal("Helm 3: one node grows to three replicas of every shard", sizes, {3})
        release.apply({"image.tag": "new"})
        report.equal("Helm 3: an upgrade", images(release), ["polder:new"] * 3)
        uid = uids(release)["polder-0"]
        release.kubectl("delete", "pvc", "data-polder-0", "--wait=false")
        wait_replaced(release, "polder-0", uid)
        settle(release)
        report.equal("the only initial member joins again with an empty volume", sorted(release.members()), [1, 2, 3])
    report.equal("Helm 3: no write is lost", load.missing(), [])
    release.helm("uninstall", "polder")


SCENARIOS = [
    scale,
    autoscale,
    by_hand,
    eviction,
    broken_image,
    refused_template,
    upgrade,
    lost_volume,
    lost_machine,
    two_replicas,
    certificates,
    old_volume,
    api_server,
    backup,
    reinstall,
]


def body(report: Report) -> None:
    known = {scenario.__name__.replace("_", "-"): scenario for scenario in [*SCENARIOS, helm_3]}
    if unknown := set(sys.argv[1:]) - set(known):
        raise ValueError(f"no scenario {' '.join(unknown)}; there are {' '.join(known)}")
    chosen = [known[name] for name in sys.argv[1:] or known]
    with tempfile.TemporaryDirectory() as folder:
        archive = Path(folder, "image.tar")
        docker.save_image(BINARY, archive)
        with Kubernetes() as kube:
            kube.load_image(archive, "polder:old", "polder:new")
            kube.load_image(kube.layout.folder / "busybox.tar", "polder:broken")
            if scenarios := [scenario for scenario in chosen if scenario is not helm_3]:
                run(report, install(report, kube), scenarios)
            if helm_3 in chosen:
                helm_3(report, kube)


def run(report: Report, release: Release, scenarios: list[Callable[[Report, Release, Load], None]]) -> None:
    loads = []
    for scenario in scenarios:
        with Load(release) as load:
            load.wait_for_writes()
            scenario(report, release, load)
            load.wait_for_writes()
        loads.append(load)
        report.equal(f"{scenario.__name__}: no write is lost", [key for load in loads for key in load.missing()], [])
        counts = f"{len(load.acknowledged)} writes, {len(load.errors)} errors, longest wait {load.longest_wait:.2f} s"
        report.note(f"{scenario.__name__}: {counts}")
    release.helm("uninstall", "polder")


if __name__ == "__main__":
    main("helm", body)
