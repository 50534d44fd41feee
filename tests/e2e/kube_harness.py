"""Checks the test Kubernetes (`harness.kube`) with BusyBox pods, so that a failure of the chart's tests is the chart's."""

import json
import os
import socket
import urllib.request
from pathlib import Path

from .harness.kube import DEADLINE_SECONDS, Kubernetes, Object
from .harness.kube_layout import ZONES
from .harness.kube_node import KUBELET_SYSCTLS
from .harness.report import Report, main

LABELS = {"app": "web"}
USER = 10001
PORT = 8080
# Each pod appends its name to a file on its volume at every start, and serves that file.
SERVE = f"hostname >> /data/index.html; trap exit TERM; httpd -f -p {PORT} -h /data & wait"


def objects(image: str) -> list[Object]:
    """A StatefulSet of three, with a headless Service, a plain one, a disruption budget and the right to list pods."""
    container = {
        "name": "web",
        "image": image,
        "command": ["sh", "-c", SERVE],
        "readinessProbe": {"httpGet": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 10},
        "resources": {"limits": {"memory": "64Mi", "cpu": "500m"}, "requests": {"cpu": "10m"}},
        "securityContext": {"readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    selector = {"matchLabels": LABELS}
    spread = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}
    pod = {
        "securityContext": {"runAsUser": USER, "fsGroup": USER, "seccompProfile": {"type": "RuntimeDefault"}},
        "topologySpreadConstraints": [spread | {"labelSelector": selector}],
        "containers": [container],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    stateful = {
        "replicas": 3,
        "serviceName": "peers",
        "podManagementPolicy": "Parallel",
        "selector": selector,
        "template": {"metadata": {"labels": LABELS}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    service = {"selector": LABELS, "ports": [{"port": PORT}]}
    rbac = "rbac.authorization.k8s.io/v1"
    binding = {"roleRef": {"kind": "Role", "name": "web"}, "subjects": [{"kind": "ServiceAccount", "name": "default"}]}
    rows = [
        ("apps/v1", "StatefulSet", "web", {"spec": stateful}),
        ("v1", "Service", "peers", {"spec": service | {"clusterIP": "None"}}),
        ("v1", "Service", "web", {"spec": service}),
        ("policy/v1", "PodDisruptionBudget", "web", {"spec": {"minAvailable": 3, "selector": selector}}),
        (rbac, "Role", "web", {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}),
        (rbac, "RoleBinding", "web", binding),
    ]
    return [{"apiVersion": api, "kind": kind, "metadata": {"name": name}, **rest} for api, kind, name, rest in rows]


def page(host: str) -> str:
    """What a host serves, or the error."""
    try:
        with urllib.request.urlopen(f"http://{host}:{PORT}/", timeout=10) as response:
            return response.read().decode()
    except OSError as error:
        return str(error)


def network(report: Report, kube: Kubernetes, namespace: str) -> None:
    pods = kube.pods(namespace)
    nodes = [kube.get(f"/api/v1/nodes/{pod['spec']['nodeName']}") for pod in pods.values()]
    zones = sorted(node["metadata"]["labels"]["topology.kubernetes.io/zone"] for node in nodes)
    report.equal("the pods are in three zones", zones, list(ZONES))
    for name in pods:
        host = f"{name}.peers.{namespace}.svc.cluster.local"
        report.becomes(f"the test reaches {name} by name", lambda host=host: page(host), f"{name}\n")
    served = {f"{name}\n" for name in pods}
    seen: set[str] = set()
    report.becomes("a Service leads to every pod", lambda: seen.add(page(f"web.{namespace}")) or seen & served, served)
    fetch = ["exec", "-n", namespace, "web-0", "--", "wget", "-qO-"]
    report.equal("a pod reaches another by name", kube.kubectl(*fetch, f"http://web-1.peers:{PORT}"), "web-1\n")
    report.check("a pod reaches a Service", kube.kubectl(*fetch, f"http://web:{PORT}") in served)


def service_account(report: Report, kube: Kubernetes, namespace: str) -> None:
    """BusyBox's TLS client is too limited for the API server, so curl runs in the pod's network with the pod's files."""
    uid = kube.pods(namespace)["web-0"]["metadata"]["uid"]
    pid = next(pid for pid in os.listdir("/proc") if pid.isdigit() and is_in_pod(pid, uid))
    account = Path(f"/proc/{pid}/root/var/run/secrets/kubernetes.io/serviceaccount")
    curl = ["nsenter", f"--net=/proc/{pid}/ns/net", "curl", "--silent", "--show-error", "--cacert", account / "ca.crt"]
    curl += ["--header", f"Authorization: Bearer {(account / 'token').read_text()}"]
    api = f"https://{socket.gethostbyname('kubernetes.default')}/api/v1/namespaces/{namespace}"
    report.equal("its account lists pods", len(json.loads(kube.run([*curl, f"{api}/pods"]).stdout)["items"]), 3)
    report.equal("but not Secrets", json.loads(kube.run([*curl, f"{api}/secrets"]).stdout)["code"], 403)


def is_in_pod(pid: str, uid: str) -> bool:
    """Whether a process is the web server of the pod with this UID."""
    try:
        return uid in Path(f"/proc/{pid}/cgroup").read_text() and Path(f"/proc/{pid}/comm").read_text() == "httpd\n"
    except OSError:
        return False


def disruptions(report: Report, kube: Kubernetes, namespace: str) -> None:
    host = f"web-2.peers.{namespace}"
    report.equal("the budget refuses an eviction", kube.evict(namespace, "web-2"), 429)
    with kube.stopped("kube-apiserver"):
        report.equal("the API server can be stopped", kube.request("GET", "/readyz")[0], 0)
        report.equal("pods and names work without it", page(host), "web-2\n")
    folder = kube.volume(namespace, "data-web-2")
    report.equal("fsGroup owns the volume", folder.stat().st_gid, USER)
    kube.kubectl("delete", "pod", "-n", namespace, "web-2")
    report.becomes("a volume outlives its pod", lambda: page(host), "web-2\nweb-2\n", DEADLINE_SECONDS)
    kube.kubectl("delete", "-n", namespace, "pvc/data-web-2", "pod/web-2")
    report.becomes("a deleted claim takes its folder along", folder.exists, False, DEADLINE_SECONDS)
    report.becomes("and the pod gets an empty volume", lambda: page(host), "web-2\n", DEADLINE_SECONDS)
    report.check("the diagnosis has the containers' logs", f"{namespace}_web-0 web 0.log" in kube.diagnose())


def machine_state() -> dict[str, object]:
    """What a cluster must not change."""
    links = sorted(name for _, name in socket.if_nameindex())
    sysctls = {name: Path("/proc/sys", name).read_text() for name in KUBELET_SYSCTLS}
    return {"links": links, "resolver": Path("/etc/resolv.conf").read_text(), **sysctls}


def body(report: Report) -> None:
    before = machine_state()
    with Kubernetes() as kube:
        kube.load_image(kube.layout.folder / "busybox.tar", "web:1", "web:2")
        namespace = kube.create_namespace("harness")
        kube.apply(namespace, *objects("web:2"))
        kube.wait_ready(namespace, "app=web", 3)
        for case in (network, service_account, disruptions):
            report.run(case.__name__, case, report, kube, namespace)
        cgroups = (kube.layout.folder / "cgroups").read_text().splitlines()
    report.equal("the machine is as it was", machine_state(), before)
    if "E2E_KUBE" not in os.environ:
        left = [path for path in (*cgroups, kube.layout.folder) if os.path.exists(path)]
        report.equal("no cgroup or folder is left", left, [])


if __name__ == "__main__":
    main("kube-harness", body)
