"""A node of the test Kubernetes: containerd, kubelet and kube-proxy in namespaces of their own.

Run as a program, this module creates a node's namespaces and keeps them alive."""

import ctypes
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

from . import kube_cgroups
from .kube_control import command
from .kube_layout import BUSYBOX_IMAGE, CONTROL_PLANE, DOMAIN, POD_NETWORK, Layout, Node

CLONE_NEWNS, CLONE_NEWCGROUP, CLONE_NEWUTS, CLONE_NEWNET = 0x20000, 0x2000000, 0x4000000, 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
KUBELET_SYSCTLS = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)


def syscall(name: str, *arguments: int) -> None:
    """Calls `unshare` or `setns`, which Python 3.11 lacks."""
    if getattr(LIBC, name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", "--no-mtab", *arguments], check=True)


def write_files(layout: Layout, node: Node) -> None:
    """Writes the configuration of a node's components."""
    for name in ("lib", "log", "cni"):
        (node.folder / name).mkdir()
    (node.folder / "containerd.toml").write_text(
        f"""version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[grpc]
address = "{node.containerd_socket}"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BUSYBOX_IMAGE}"
# Lowering an OOM score needs CAP_SYS_RESOURCE.
restrict_oom_score_adj = true
disable_apparmor = true
stats_collect_period = 300
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{node.folder / "cni"}"
"""
    )
    addresses = {"type": "host-local", "subnet": node.pod_network, "routes": [{"dst": "0.0.0.0/0"}]}
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    (node.folder / "cni/pods.conflist").write_text(json.dumps(network))
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": f"unix://{node.containerd_socket}",
        "featureGates": {"KubeletCrashLoopBackOffMax": True},
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "tlsCertFile": str(layout.pki / "api.crt"),
        "tlsPrivateKeyFile": str(layout.pki / "api.key"),
        "clusterDNS": [CONTROL_PLANE],
        "clusterDomain": DOMAIN,
        "resolvConf": "",
        "volumePluginDir": "/var/lib/kubelet/volume-plugins",
        "failSwapOn": False,
        "oomScoreAdj": 0,
        # The disk is shared with the machine: how full it is must not evict pods or delete images.
        "evictionHard": {"memory.available": "1Mi"},
        "imageGCHighThresholdPercent": 100,
        "localStorageCapacityIsolation": False,
        "nodeLeaseDurationSeconds": 120,
        # Changed Secrets and ConfigMaps reach a pod within about this time.
        "syncFrequency": "20s",
        "crashLoopBackOff": {"maxContainerRestartPeriod": "10s"},
    }
    (node.folder / "kubelet.json").write_text(json.dumps(kubelet))


def components(layout: Layout, node: Node) -> dict[str, list[str]]:
    """The command lines of a node's components, by name. They must run in the node's namespaces."""
    shared = {"kubeconfig": layout.kubeconfig, "hostname-override": node.name}
    kubelet = {
        "config": node.folder / "kubelet.json",
        "node-ip": node.address,
        "node-labels": f"topology.kubernetes.io/zone={node.zone},topology.kubernetes.io/region=test",
        "housekeeping-interval": "60s",
    }
    proxy = {
        "proxy-mode": "iptables",
        "cluster-cidr": POD_NETWORK,
        # Zero leaves the kernel's connection tracking settings alone; some of them are machine-wide.
        "conntrack-max-per-core": 0,
        "conntrack-tcp-timeout-established": 0,
        "conntrack-tcp-timeout-close-wait": 0,
        "oom-score-adj": 0,
        "iptables-sync-period": "5m",
    }
    return {
        "containerd": ["containerd", "--config", str(node.folder / "containerd.toml")],
        "kubelet": command("kubelet", shared | kubelet),
        "kube-proxy": command("kube-proxy", shared | proxy),
    }


def hold_namespaces(layout: Layout, node: Node) -> None:
    """Creates the node's namespaces, prints a line, and sleeps."""
    kube_cgroups.join(layout, node)
    syscall("unshare", CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWNET)
    mount("--make-rprivate", "/")
    socket.sethostname(node.name)
    mount("-t", "tmpfs", "tmpfs", "/run")
    mount("--bind", node.folder / "lib", "/var/lib")
    mount("--bind", node.folder / "log", "/var/log")
    kube_cgroups.remount()
    # Only the network's sysctls belong to the node. The kubelet gets plain files in place of those that it sets.
    mount("--bind", "/proc/sys/net", "/proc/sys/net")
    mount("--rbind", "/proc/sys", "/proc/sys")
    mount("-o", "remount,bind,ro", "/proc/sys")
    for name in KUBELET_SYSCTLS:
        real, private = Path("/proc/sys", name), Path("/run", name.replace("/", "."))
        private.write_text(real.read_text())
        mount("--bind", private, real)
    mount("--make-rshared", "/")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    print("ready", flush=True)
    signal.pause()


if __name__ == "__main__":
    cluster = Layout(Path(sys.argv[1]))
    hold_namespaces(cluster, cluster.nodes()[int(sys.argv[2]) - 1])
