"""A real Kubernetes 1.34 for tests. Needs root.

    with Kubernetes() as kube:
        kube.load_image(archive, "polder:old", "polder:new")       # an archive from `docker save`
        namespace = kube.create_namespace("demo")
        kube.run([helm, "install", "db", chart, "--namespace", namespace])
        kube.wait_ready(namespace, "app.kubernetes.io/instance=db", 3)
        socket.create_connection((f"db.{namespace}.svc.cluster.local", 6379))

It has etcd, kube-apiserver (RBAC), the controller manager, the scheduler, CoreDNS, and three nodes in three zones, each
with a kubelet, containerd and kube-proxy. Claims get folders from a default StorageClass (`kube_volumes`). It lacks a
registry, a metrics server, load balancers, node-pressure eviction and an enforcer of NetworkPolicies. Nothing in it has
a route to the outside. The xtask prerequisites are `Root` and `KubernetesCluster`.

Inside the `with` block the calling thread is on the cluster's network, as are the threads and processes that it starts:
they reach pods and Services, resolve their names, and have `KUBECONFIG` and a matching kubectl in `PATH`. They do not
reach what listens on the machine's own loopback.

To keep a cluster between runs of a test (with PYTHONPATH=tests):

    python3 -m e2e.harness.kube start /tmp/k
    E2E_KUBE=/tmp/k python3 -m e2e.TEST          # attaches, and leaves the cluster running
    python3 -m e2e.harness.kube run /tmp/k kubectl get pods -A
    python3 -m e2e.harness.kube stop /tmp/k
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Self
from unittest import mock
from urllib.parse import quote

from . import conda, kube_cgroups, kube_images, proc
from .kube_layout import BUSYBOX_IMAGE, Layout
from .kube_node import CLONE_NEWNET, CLONE_NEWNS, mount, syscall

# Deadlines end hangs. They are far above what a busy machine needs.
DEADLINE_SECONDS = 300.0
POLL_SECONDS = 0.5
LOG_LINES = 30

Object = dict[str, Any]


def is_ready(thing: Object) -> bool:
    """Whether a pod or node is ready, and not being deleted."""
    conditions = {condition["type"]: condition["status"] for condition in thing["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in thing["metadata"]


class Kubernetes:
    """A cluster for the length of a `with` block: the one in `folder` or `E2E_KUBE` if it runs, otherwise a new one.

    An exception that leaves the block prints `diagnose()`. A new cluster is then removed, unless `keep` is set."""

    def __init__(self, nodes: int = 3, folder: Path | None = None, keep: bool = False) -> None:
        chosen = folder or os.environ.get("E2E_KUBE") or tempfile.mkdtemp(prefix="polder-kube-")
        self.layout = Layout(Path(chosen).resolve())
        self.request = self.layout.request
        self._nodes = nodes
        self._keep = keep
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as cleanup:
            is_new = _init_pid(self.layout) is None
            if is_new:
                if self.layout.folder.exists() and any(self.layout.folder.iterdir()):
                    raise RuntimeError(f"{self.layout.folder} is not empty, and no cluster runs there")
                removal = cleanup.enter_context(ExitStack())
                removal.callback(destroy, self.layout)
                self._launch()
            cleanup.enter_context(self._on_network())
            if is_new:
                self._wait_until_usable()
                if self._keep:
                    removal.pop_all()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with self._cleanup:
            if kind is not None and kind is not KeyboardInterrupt:
                print(self.diagnose(), flush=True)

    def run(
        self, words: Sequence[str | Path], stdin: str = "", check: bool = True, seconds: float = DEADLINE_SECONDS
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program, such as helm, against the cluster. With `check`, a failure raises with the program's output."""
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds, check=False)
        if check and done.returncode != 0:
            raise RuntimeError(f"{' '.join(map(str, words))}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def kubectl(self, *words: str, stdin: str = "") -> str:
        """The output of a kubectl command that must succeed."""
        return self.run(["kubectl", *words], stdin).stdout

    def apply(self, namespace: str, *objects: Object) -> None:
        listed = {"apiVersion": "v1", "kind": "List", "items": objects}
        self.kubectl("apply", "--namespace", namespace, "--validate=false", "-f", "-", stdin=json.dumps(listed))

    def get(self, path: str) -> Any:
        """The object at an API path. See `request` for other methods and for failures that are expected."""
        status, body = self.request("GET", path)
        if status != 200:
            raise RuntimeError(f"GET {path}: {status} {body}")
        return body

    def create_namespace(self, prefix: str) -> str:
        """Creates a namespace with a unique name. In a cluster that outlives the block, it is deleted at the end."""
        status, created = self.request("POST", "/api/v1/namespaces", {"metadata": {"generateName": f"{prefix}-"}})
        if status != 201:
            raise RuntimeError(f"creating a namespace: {status} {created}")
        path = f"/api/v1/namespaces/{created['metadata']['name']}"
        self._cleanup.callback(self.request, "DELETE", path)
        self._wait("a default service account", lambda: self.layout.items(f"{path}/serviceaccounts"))
        return created["metadata"]["name"]

    def pods(self, namespace: str, selector: str = "") -> dict[str, Object]:
        """The pods that match a label selector, by name."""
        found = self.get(f"/api/v1/namespaces/{namespace}/pods?labelSelector={quote(selector)}")
        return {pod["metadata"]["name"]: pod for pod in found["items"]}

    def wait_ready(self, namespace: str, selector: str, count: int, seconds: float = DEADLINE_SECONDS) -> None:
        """Waits until exactly `count` pods match the selector, all of them ready."""

        def are_ready() -> bool:
            return [is_ready(pod) for pod in self.pods(namespace, selector).values()] == [True] * count

        proc.wait_for(f"{count} ready pods with {selector}", are_ready, seconds, POLL_SECONDS)

    def evict(self, namespace: str, pod: str) -> int:
        """Asks for a pod's eviction: 201 if it is granted, 429 if a disruption budget refuses it."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return self.request("POST", f"/api/v1/namespaces/{namespace}/pods/{pod}/eviction", eviction)[0]

    def load_image(self, archive: Path, *tags: str) -> None:
        """Gives every node the image in an archive from `docker save`, under each tag. Pods must not pull `Always`."""
        with tempfile.NamedTemporaryFile(dir=self.layout.folder) as tagged:
            kube_images.retag(archive, Path(tagged.name), tags)
            for node in self.layout.nodes():
                self.run(["ctr", "-a", node.containerd_socket, "-n", "k8s.io", "images", "import", tagged.name])

    def volume(self, namespace: str, claim: str) -> Path:
        """The folder behind a bound claim. Copy it with `cp -a`, or empty it to lose the data; the folder itself must
        stay. Deleting the claim deletes it."""
        found = self.get(f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}")
        return self.layout.volumes / found["spec"]["volumeName"]

    @contextmanager
    def stopped(self, component: str) -> Iterator[None]:
        """Kills a component, and starts it again after the block. The names are those of the files in `logs`:
        `kube-apiserver`, `kube-controller-manager`, `coredns`, `node-2-kubelet` and so on."""
        running = self.layout.running / component
        if not running.exists():
            raise ValueError(f"no component {component} is running")
        (self.layout.stopped / component).touch()
        try:
            proc.wait_for(f"{component} to stop", lambda: not running.exists())
            yield
        finally:
            (self.layout.stopped / component).unlink()
            proc.wait_for(f"{component} to start", running.exists)
            self._wait("the API server", lambda: self.request("GET", "/readyz")[0] == 200)

    def diagnose(self) -> str:
        """Pods, recent events, the end of each container's log, and the logs of components that have exited."""
        sections = {f"{name} has exited": self._log(name) for name in self._exited()}
        for title, words in (("pods", "get pods -A -o wide"), ("events", "events -A")):
            done = self.run(["kubectl", "--request-timeout=20s", *words.split()], check=False)
            sections[title] = _tail(done.stdout + done.stderr, 2 * LOG_LINES)
        for node in self.layout.nodes():
            for log in sorted(node.folder.glob("log/pods/*/*/*.log")):
                with suppress(FileNotFoundError):
                    pod = log.parts[-3].rpartition("_")[0]
                    sections[f"{pod} {log.parent.name} {log.name}"] = _tail(log.read_text(errors="replace"))
        return "\n".join(f"---- {title} ----\n{text}" for title, text in sections.items())

    def _launch(self) -> None:
        self.layout.create(self._nodes)
        kube_cgroups.create(self.layout)
        tied = [] if self._keep else ["setpriv", "--pdeathsig", "KILL"]
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        words = [*tied, *unshare, sys.executable, "-m", f"{__package__}.kube_init", str(self.layout.folder)]
        with open(self.layout.logs / "init.log", "ab") as log:
            parent = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

        def has_started() -> bool:
            if parent.poll() is not None:
                raise RuntimeError(f"the cluster did not start:\n{self._log('init')}")
            for pid in proc.children(parent.pid):
                self.layout.pid_file.write_text(str(pid))
            return any(self.layout.running.iterdir())

        proc.wait_for("the cluster's first process", has_started)

    @contextmanager
    def _on_network(self) -> Iterator[None]:
        """Moves this thread to the cluster's network, with a private mount of the cluster's resolv.conf."""
        kubectl = Path(conda.program("kubectl-1.34", "kubectl"))
        variables = {
            "KUBECONFIG": str(self.layout.kubeconfig),
            "KUBECACHEDIR": str(self.layout.folder / "cache"),
            "PATH": f"{kubectl.parent}:{os.environ['PATH']}",
            "NO_PROXY": "*",
            "no_proxy": "*",
        }
        with ExitStack() as undo:
            own = undo.enter_context(open("/proc/thread-self/ns/net", "rb"))
            with open(f"/proc/{_init_pid(self.layout)}/ns/net", "rb") as cluster:
                syscall("setns", cluster.fileno(), CLONE_NEWNET)
            undo.callback(syscall, "setns", own.fileno(), CLONE_NEWNET)
            syscall("unshare", CLONE_NEWNS)
            mount("--make-rslave", "/")
            mount("--bind", self.layout.resolv_conf, "/etc/resolv.conf")
            undo.callback(subprocess.run, ["umount", "--no-mtab", "--lazy", "/etc/resolv.conf"], check=True)
            undo.enter_context(mock.patch.dict(os.environ, variables))
            yield

    def _wait_until_usable(self) -> None:
        def are_nodes_ready() -> bool:
            nodes = self.layout.items("/api/v1/nodes")
            return sum(is_ready(node) and not node["spec"].get("taints") for node in nodes) == self._nodes

        self._wait("ready nodes", are_nodes_ready)
        self._wait("the StorageClass", lambda: self.layout.items("/apis/storage.k8s.io/v1/storageclasses"))
        kube_images.write_busybox(self.layout.folder / "busybox.tar")
        self.load_image(self.layout.folder / "busybox.tar", BUSYBOX_IMAGE)

    def _wait(self, what: str, condition: Any) -> None:
        """Waits for a condition, and fails at once if a component exits."""

        def holds() -> Any:
            for name in self._exited():
                raise RuntimeError(f"{name} has exited:\n{self._log(name)}")
            return condition()

        proc.wait_for(what, holds, DEADLINE_SECONDS, POLL_SECONDS)

    def _exited(self) -> list[str]:
        """The components that have exited by themselves."""
        return sorted(path.name for path in self.layout.exited.iterdir()) if _init_pid(self.layout) else ["init"]

    def _log(self, component: str) -> str:
        return _tail((self.layout.logs / f"{component}.log").read_text(errors="replace"))


def _tail(text: str, lines: int = LOG_LINES) -> str:
    return "\n".join(text.splitlines()[-lines:])


def _init_pid(layout: Layout) -> int | None:
    """The ID of the cluster's first process, if it runs."""
    with suppress(OSError, ValueError):
        pid = int(layout.pid_file.read_text())
        if Path(f"/proc/{pid}/cmdline").read_bytes().endswith(b".kube_init\0" + bytes(layout.folder) + b"\0"):
            return pid
    return None


def destroy(layout: Layout) -> None:
    """Kills all of a cluster's processes, and removes its cgroups and its folder."""
    if pid := _init_pid(layout):
        os.kill(pid, signal.SIGKILL)
        proc.wait_for("the cluster's processes to exit", lambda: not proc.alive(pid))
    kube_cgroups.remove(layout)
    shutil.rmtree(layout.folder)


def main() -> int:
    parser = argparse.ArgumentParser(description="Keeps a test Kubernetes running between tests.")
    parser.add_argument("action", choices=("start", "run", "stop"))
    parser.add_argument("folder", type=Path)
    parser.add_argument("command", nargs=argparse.REMAINDER, help="for `run`")
    arguments = parser.parse_args()
    kube = Kubernetes(folder=arguments.folder, keep=True)
    if arguments.action != "start" and not kube.layout.pid_file.exists():
        parser.error(f"{arguments.folder} holds no cluster")
    if arguments.action == "stop":
        destroy(kube.layout)
        return 0
    with kube:
        return subprocess.run(arguments.command or ["kubectl", "get", "nodes"], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
