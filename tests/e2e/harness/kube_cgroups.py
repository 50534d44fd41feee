"""The cgroup subtree of a test Kubernetes. Each node sees its own branch as the root, in a cgroup namespace."""

import hashlib
import os
import subprocess
from pathlib import Path

from . import proc
from .kube_layout import Layout, Node

ROOT = Path("/sys/fs/cgroup")
# The subtree holds dozens of processes. With the default weight they would together get the CPU time of one.
CPU_SHARES = 8192


def _is_v2() -> bool:
    return (ROOT / "cgroup.controllers").exists()


def _v1_hierarchies() -> dict[str, str]:
    """This process's cgroup in each mounted v1 hierarchy, by the hierarchy's controllers."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {names: path for _, names, path in rows if names and _mount_point(names).is_dir()}


def _mount_point(controllers: str) -> Path:
    return ROOT / controllers.removeprefix("name=")


def _subtrees(layout: Layout) -> list[Path]:
    return [Path(line) for line in (layout.folder / "cgroups").read_text().splitlines()]


def _delegate(cgroup: Path) -> None:
    """Enables all controllers of a v2 cgroup for its children."""
    controllers = (cgroup / "cgroup.controllers").read_text().split()
    (cgroup / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))


def create(layout: Layout) -> None:
    """Creates the subtree: below the caller's cgroups in v1, and below the root in v2, where a cgroup with processes
    cannot pass controllers on."""
    name = "polder-kube-" + hashlib.sha256(bytes(layout.folder)).hexdigest()[:12]
    parents = [ROOT] if _is_v2() else [_mount_point(c) / path.lstrip("/") for c, path in _v1_hierarchies().items()]
    (layout.folder / "cgroups").write_text("".join(f"{parent / name}\n" for parent in parents))
    for subtree in _subtrees(layout):
        subtree.mkdir(exist_ok=True)
        if _is_v2():
            _delegate(subtree)
            continue
        if (subtree / "cpuset.cpus").exists():
            for setting in ("cpuset.cpus", "cpuset.mems"):
                (subtree / setting).write_text((subtree.parent / setting).read_text())
            (subtree / "cgroup.clone_children").write_text("1")
        if (subtree / "cpu.shares").exists():
            (subtree / "cpu.shares").write_text(str(CPU_SHARES))


def join(layout: Layout, node: Node) -> None:
    """Moves this process into a node's branch."""
    for subtree in _subtrees(layout):
        (subtree / node.name).mkdir(exist_ok=True)
        (subtree / node.name / "cgroup.procs").write_text("0")


def remount() -> None:
    """Replaces /sys with a read-only one that shows this process's network and cgroup namespaces."""
    is_v2, hierarchies = _is_v2(), _v1_hierarchies()
    subprocess.run(["umount", "--lazy", "/sys"], check=True)
    subprocess.run(["mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys"], check=True)
    if is_v2:
        subprocess.run(["mount", "-t", "cgroup2", "cgroup2", ROOT], check=True)
        (ROOT / "system").mkdir()
        (ROOT / "system/cgroup.procs").write_text("0")
        _delegate(ROOT)
        return
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", ROOT], check=True)
    for controllers in hierarchies:
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        _mount_point(controllers).mkdir()
        subprocess.run(["mount", "-t", "cgroup", "-o", options, "cgroup", _mount_point(controllers)], check=True)


def remove(layout: Layout) -> None:
    """Removes the subtree, once its processes have exited."""

    def removed(subtree: Path) -> bool:
        try:
            for folder, _, _ in os.walk(subtree, topdown=False):
                os.rmdir(folder)
        except OSError:
            return False
        return True

    if (layout.folder / "cgroups").exists():
        for subtree in _subtrees(layout):
            proc.wait_for(f"{subtree} to be empty", lambda subtree=subtree: removed(subtree))
