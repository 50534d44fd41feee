"""A release's folder: its data directory, the description of the data, and its pinned interface."""

import contextlib
import importlib
import json
import os
import tarfile
from pathlib import Path

from e2e.harness import proc
from e2e.harness.nodes import Nodes

from .clients import fetch

HERE = Path(__file__).resolve().parent

# The data is written in batches. The release flushed the first to the engine and left the second only in the log.
ENGINE, LOG = "engine", "log"

# Small segments keep the archive small.
SETTINGS = {"cluster": "release", "region": "eu", "namespaces.cluster.shards": 2, "limits.log.segment": "1MiB"}

# Nodes and admin commands run in the cluster's temporary folder. Under this name, stored paths fit every machine.
WORKING_DIRECTORY = "/proc/self/cwd"


class DataDirectory:
    """An archived data directory, and the module that describes its contents."""

    def __init__(self, release, name, module):
        self.name = f"{release}/{name}"
        self.archive = HERE / release / f"{name}.tar.xz"
        self.contents = importlib.import_module(f"release.{release}.{module}")
        self.is_encrypted = name == "encrypted"
        # The module that takes and restores a backup of the data, if there is one.
        self.backup = getattr(self.contents, "backup", None)
        self.backup_archive = HERE / release / "backup.tar.xz"

    def cluster(self, binary):
        """An empty node with the settings that the data needs, not started yet."""
        system = Cluster(binary)
        if hasattr(self.contents, "configure"):
            self.contents.configure(system)
        return system

    def unpack(self, system):
        """Gives the first node the data directory, and the backup that it refers to."""
        unpack(self.archive, system.data_of(0).parent)
        if self.backup:
            unpack(self.backup_archive, system.data)

    def places_of(self, batch, data_dir):
        """Which of engine and log have the marker of a batch in their files, as plaintext."""
        marker = self.contents.marker(batch).encode()
        folders = {ENGINE: data_dir / "engine", LOG: data_dir / "log-0"}
        return {place for place, folder in folders.items() if any(marker in data for data in read_files(folder))}


class Release:
    """The folder `tests/release/NAME`."""

    def __init__(self, name):
        self.name = name
        self.interface = HERE / name / "interface"
        self.data = DataDirectory(name, "data", "contents")
        self.directories = [self.data]
        if (HERE / name / "encrypted.py").exists():
            self.directories.append(DataDirectory(name, "encrypted", "encrypted"))
        # The module that describes a cluster with an available namespace, if there is one.
        has_sites = (HERE / name / "sites.py").exists()
        self.sites = importlib.import_module(f"release.{name}.sites") if has_sites else None
        self.sites_archive = HERE / name / "sites.tar.xz"

    @staticmethod
    def all():
        """Every release that has a folder."""
        return [Release(path.parent.name) for path in sorted(HERE.glob("*/contents.py"))]

    def pinned(self):
        """The pinned lines of each kind of interface."""
        return {path.stem: set(path.read_text().splitlines()) for path in sorted(self.interface.glob("*.txt"))}

    def pin(self, lines_by_kind):
        """Writes one sorted file for each kind."""
        self.interface.mkdir(exist_ok=True)
        for kind, lines in lines_by_kind.items():
            (self.interface / f"{kind}.txt").write_text("".join(f"{line}\n" for line in sorted(lines)))


def differences(reads):
    """Describes each (what, got, wanted) that differs."""
    return [f"{what}: got {got!r:.200}, wanted {wanted!r:.200}" for what, got, wanted in reads if got != wanted]


def pack(path, folder):
    """Archives a folder, without the owners and times of its files."""

    def anonymous(member):
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(path, "w:xz") as archive:
        archive.add(folder, folder.name, filter=anonymous)


def unpack(path, parent):
    """Extracts an archived folder into `parent`."""
    with tarfile.open(path) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(parent)


def read_files(folder):
    """The contents of every file below a folder, except those that a running node removes meanwhile."""
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with contextlib.suppress(FileNotFoundError):
            yield path.read_bytes()


class Cluster(Nodes):
    """Nodes of the given program on free ports, not started yet; `later` more can join."""

    def __init__(self, binary, count=1, later=0, base=None):
        super().__init__(dict(SETTINGS), nodes=count, later=later, base=base)
        self.command = [str(Path(binary).resolve())]

    def launcher(self, index):
        """Runs the node in the cluster's folder; see `WORKING_DIRECTORY`."""
        return ["env", "-C", str(self.data), *self.command]

    def map(self):
        """The cluster map, as the first node has it."""
        return json.loads(fetch(self.nodes[0].http, "/cluster/map")[1])

    def wait_ready(self, seconds=proc.DEADLINE_SECONDS):
        """Also waits until each node has reported its engine: until then no shard can be split or created."""
        super().wait_ready(seconds)
        proc.wait_for("each node to report", lambda: all("engine" in n for n in self.map()["nodes"].values()), seconds)
