"""Nodes that each run in a cgroup. It needs root."""

import os

from . import cgroups
from .nodes import Nodes


class Confined(Nodes):
    def confine(self, controller: str, v1: dict[str, object], v2: dict[str, object]) -> None:
        """Creates the cgroups with the files of the host's version. A host without swap lacks the files for it."""
        is_v1 = (cgroups.ROOT / controller).is_dir()
        parent = cgroups.own_v1().get(controller, cgroups.ROOT / controller) if is_v1 else cgroups.ROOT
        self.groups = [parent / f"polder-e2e-{os.getpid()}-{id(self)}-{index}" for index in range(self.count)]
        for group in self.groups:
            group.mkdir()
            for name, value in (v1 if is_v1 else v2).items():
                if "swap" not in name or (group / name).exists():
                    (group / name).write_text(str(value))

    def launcher(self, index: int) -> list[str]:
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.groups[index] / "cgroup.procs"), *self.command]

    def destroy(self) -> None:
        super().destroy()
        for group in self.groups:
            group.rmdir()
