"""Nodes that each run in a cgroup. It needs root."""

import os

from . import cgroups
from .nodes import Nodes


class Confined(Nodes):
    def confine(self, controller: str, v1: dict[str, object], v2: dict[str, object]) -> None:
        """Creates a cgroup for each node, as `cgroups.create` does."""
        names = [f"{os.getpid()}-{id(self)}-{index}" for index in range(self.count)]
        self.groups = [cgroups.create(controller, name, v1, v2) for name in names]

    def launcher(self, index: int) -> list[str]:
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.groups[index] / "cgroup.procs"), *self.command]

    def destroy(self) -> None:
        super().destroy()
        for group in self.groups:
            group.rmdir()
