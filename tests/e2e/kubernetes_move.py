"""A running Kubernetes control plane moves from etcd to Polder. Only the kube-apiserver restarts."""

import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .etcd import Etcd
from .harness import conda, proc
from .harness.apiserver import NAMESPACE, TOKEN, Api, ApiServer, version_of
from .harness.cluster import STOP_SECONDS
from .harness.nodes import Nodes
from .harness.report import Report, main

PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
REPLICAS = 3
# The controller manager backs off while the apiserver is down.
PODS_SECONDS = 120


@contextmanager
def controller_manager(server: ApiServer) -> Iterator[subprocess.Popen[bytes]]:
    """A kube-controller-manager without leader election, which would end it while the apiserver is down."""
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {"name": "c", "cluster": {"server": f"https://127.0.0.1:{server.port}", "insecure-skip-tls-verify": True}}
        ],
        "users": [{"name": "u", "user": {"token": TOKEN}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    }
    path = server.folder / "kubeconfig"
    path.write_text(json.dumps(config), encoding="utf-8")
    words = [conda.program("kubernetes-1.34", "kube-controller-manager"), f"--kubeconfig={path}", "--secure-port=0"]
    words += ["--leader-elect=false", "--controllers=deployment,replicaset,serviceaccount"]
    with open(server.folder / "manager.txt", "wb") as log, subprocess.Popen(words, stdout=log, stderr=log) as process:
        try:
            yield process
        finally:
            process.kill()


def deploy(api: Api, name: str) -> int:
    """Creates a Deployment and waits for its pods. Returns its version."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "none"}]}}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    _, made = api.ask("POST", DEPLOYMENTS, {"metadata": {"name": name}, "spec": spec})
    proc.wait_for(
        f"the pods of {name}",
        lambda: len(api.get(PODS, labelSelector=f"app={name}")["items"]) == REPLICAS,
        PODS_SECONDS,
    )
    return version_of(made)


def etcd_errors(endpoint: str, folder: Path) -> list[str]:
    """What kubeadm's preflight checks find wrong with an external etcd."""
    config = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "kubernetesVersion": "v1.34.3",
        "etcd": {"external": {"endpoints": [endpoint]}},
    }
    address = {"apiVersion": config["apiVersion"], "kind": "InitConfiguration"} | {
        "localAPIEndpoint": {"advertiseAddress": "192.0.2.1"}
    }
    (folder / "kubeadm.yaml").write_text(f"{json.dumps(address)}\n---\n{json.dumps(config)}\n", encoding="utf-8")
    words = [conda.program("kubernetes-1.34", "kubeadm"), "init", "phase", "preflight", "--dry-run"]
    done = subprocess.run([*words, "--config", folder / "kubeadm.yaml"], capture_output=True, text=True, check=False)
    return [line for line in done.stderr.splitlines() if "ExternalEtcd" in line]


def body(report: Report) -> None:
    """The part."""
    with tempfile.TemporaryDirectory() as name, Etcd() as etcd, Nodes({}).start() as system:
        folder, endpoints = Path(name), [f"http://127.0.0.1:{node.etcd}" for node in system.nodes]
        report.check("kubeadm refuses the old etcd", bool(etcd_errors(etcd.endpoint, folder)))
        report.equal("kubeadm accepts Polder", etcd_errors(endpoints[0], folder), [])
        with ApiServer([etcd.endpoint], folder) as server, controller_manager(server) as manager:
            api = Api(server.port)
            api.ask("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
            before, pods = deploy(api, "before"), api.get(PODS)["items"]
            server.process.terminate()
            server.process.wait(4 * STOP_SECONDS)
            words = ["import", etcd.endpoint.replace("http", "etcd"), "--to", f"127.0.0.1:{system.nodes[0].etcd}"]
            report.equal("the import succeeds", subprocess.run([*system.command, *words], check=False).returncode, 0)
            etcd.process.kill()
            server.endpoints = endpoints
            server.start()
            api = Api(server.port)
            report.equal("the pods are unchanged, with their versions", api.get(PODS)["items"], pods)
            report.check("a new Deployment gets its pods, and a higher version", deploy(api, "after") > before)
            report.equal("the controller manager has kept running", manager.poll(), None)


if __name__ == "__main__":
    main("kubernetes-move", body)
