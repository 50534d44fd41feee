"""Nodes with encryption at rest."""

import json
import subprocess
from pathlib import Path

from .cluster import ADMIN_SECONDS, BINARY
from .nodes import Nodes

# Small segments and tables, so that little data fills, recycles and flushes many.
SMALL_FILES = {"limits.log.segment": "1MiB", "limits.memory.active_table": "1MiB", "namespaces.cluster.shards": 2}


class EncryptedNodes(Nodes):
    """`keys` has, by node, the master key and then the previous ones. A node without any is not encrypted."""

    def __init__(self, settings, nodes=3):
        super().__init__(settings, nodes=nodes)
        self.keys = {}
        self.environment = {k: v for k, v in self.environment.items() if not k.startswith(("AWS_", "VAULT_"))}

    def new_key(self, name):
        """Makes a key file; its path, and the key's name."""
        command = [BINARY, "encryption", "new-key", self.data / name, "--json"]
        made = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=ADMIN_SECONDS).stdout)
        return made["file"], made["master_key"]

    def configure(self, index, *keys):
        """Changes a node's configuration file, also while it runs."""
        self.keys[index] = keys
        self.folder(index).mkdir(parents=True, exist_ok=True)
        (self.folder(index) / "polder.toml").write_text(self._config(index), encoding="utf-8")

    def _config(self, index):
        keys = self.keys.get(index)
        table = f"[encryption]\nkey = {json.dumps(keys[0])}\nprevious_keys = {json.dumps(keys[1:])}\n" if keys else ""
        return super()._config(index) + table

    def encryption(self, *words):
        """The nodes' answers to a `polder encryption` command that must succeed."""
        code, said = self.admin(min(self.processes), "encryption", *words, "--json")
        if code != 0:
            raise RuntimeError(f"polder encryption {words[0]}: {said}")
        return json.loads(said)["nodes"]

    def refusal(self, index):
        """Starts a node that must end by itself: its exit code, what it logged, and the files that it changed."""
        before, logged = contents(self.data_of(index)), self.mark(index)
        self.start_node(index)
        code = self.processes[index].wait(ADMIN_SECONDS)
        del self.processes[index]
        after = contents(self.data_of(index))
        return (
            code,
            self.log(index)[logged:],
            sorted(name for name in before | after if before.get(name) != after.get(name)),
        )


def contents(folder):
    """Every file below a folder, by its relative path."""
    found = {}
    for path in Path(folder).rglob("*"):
        try:
            found[str(path.relative_to(folder))] = path.read_bytes()
        except (FileNotFoundError, IsADirectoryError):
            continue
    return found


def summary(nodes):
    """Of each node's status: the master key, the data keys, the plaintext bytes, and whether it is rewriting."""
    return [
        (n["master_key"], [key["id"] for key in n["data_keys"]], n["plaintext_bytes"], n["rewriting"]) for n in nodes
    ]
