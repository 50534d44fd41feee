"""Process 1 of the test Kubernetes: builds the network, then starts and stops the components.

It runs in new PID, network and mount namespaces, so the kernel removes every process, link and mount when it exits."""

import os
import subprocess
import sys
import time
from pathlib import Path

from . import kube_control, kube_node, proc
from .kube_layout import CONTROL_PLANE, SERVICE_NETWORK, Layout, Node

POLL_SECONDS = 0.2
API_START_SECONDS = 300


def ip(lines: list[str], inside: list[str] | None = None) -> None:
    subprocess.run([*(inside or []), "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def create_node(layout: Layout, node: Node) -> list[str]:
    """Creates a node's namespaces and connects them to the bridge. Returns the prefix that runs a command there."""
    kube_node.write_files(layout, node)
    words = [sys.executable, "-m", kube_node.__name__, str(layout.folder), str(node.number)]
    holder = subprocess.Popen(words, stdout=subprocess.PIPE)
    if not holder.stdout.readline():
        raise RuntimeError(f"the namespaces of {node.name} could not be created")
    # A process that only entered the cgroup namespace would stay outside the node's cgroups.
    join = 'for procs in /sys/fs/cgroup/*/cgroup.procs; do echo $$ > "$procs"; done; exec "$@"'
    enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount", "--uts", "--cgroup"]
    ip(
        [
            f"link add {node.name} type veth peer name eth0 netns {holder.pid}",
            f"link set {node.name} master nodes up",
            f"route add {node.pod_network} via {node.address}",
        ]
    )
    routes = [f"route add {other.pod_network} via {other.address}" for other in layout.nodes() if other != node]
    own = ["link set lo up", f"addr add {node.address}/24 dev eth0", "link set eth0 up"]
    ip([*own, *routes, f"route add default via {CONTROL_PLANE}"], enter)
    return [*enter, "sh", "-c", join, "sh"]


class Supervisor:
    """Runs each component unless the test has stopped it. A component that exits by itself stays down."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self.commands: dict[str, list[str]] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def add(self, commands: dict[str, list[str]]) -> None:
        self.commands |= commands
        self.step()

    def step(self) -> None:
        for name, words in self.commands.items():
            is_wanted = not (self.layout.stopped / name).exists()
            if is_wanted and name not in self.processes:
                with open(self.layout.logs / f"{name}.log", "ab") as log:
                    self.processes[name] = subprocess.Popen(words, stdout=log, stderr=log)
                (self.layout.running / name).touch()
            elif not is_wanted and name in self.processes:
                process = self.processes.pop(name)
                process.kill()
                process.wait()
                (self.layout.running / name).unlink(missing_ok=True)
        self._reap()

    def _reap(self) -> None:
        """Collects exited components, and the orphans that process 1 inherits."""
        while pid := os.waitpid(-1, os.WNOHANG)[0]:
            for name, process in self.processes.items():
                if process.pid == pid and process.returncode is None:
                    process.poll()
                    (self.layout.running / name).rename(self.layout.exited / name)


def main(layout: Layout) -> None:
    kube_control.write_files(layout)
    kube_node.mount("--bind", layout.resolv_conf, "/etc/resolv.conf")
    bridge = ["link add nodes address 02:00:00:00:00:fe type bridge", f"addr add {CONTROL_PLANE}/24 dev nodes"]
    ip(["link set lo up", *bridge, "link set nodes up"])
    supervisor = Supervisor(layout)
    supervisor.add(kube_control.storage_and_api(layout))
    later = kube_control.controllers(layout)
    for node in layout.nodes():
        inside = create_node(layout, node)
        commands = {f"{node.name}-{name}": inside + words for name, words in kube_node.components(layout, node).items()}
        supervisor.add({f"{node.name}-containerd": commands.pop(f"{node.name}-containerd")})
        later |= commands
    # The first node's kube-proxy serves the test's connections to Services.
    ip([f"route add {SERVICE_NETWORK} via {layout.nodes()[0].address}"])

    def is_api_ready() -> bool:
        supervisor.step()
        return layout.request("GET", "/readyz")[0] == 200

    proc.wait_for("the API server", is_api_ready, API_START_SECONDS, POLL_SECONDS)
    supervisor.add(later)
    while True:
        supervisor.step()
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main(Layout(Path(sys.argv[1])))
