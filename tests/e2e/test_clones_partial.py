"""`polder data clone` on copies that lack shards or sites, and killed at each of its durable steps."""

import itertools
import json
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .harness import contents
from .harness.cluster import ADMIN_SECONDS, BINARY
from .harness.nodes import Nodes

FAILED, USAGE = 1, 2


def polder(*words: object, before: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
    command = [*before, str(BINARY), *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)


class Clone(Nodes):
    """One node that starts from the directory `path`."""

    def __init__(self, path: Path) -> None:
        super().__init__({}, nodes=1, later=1)
        self.path = path
        self.make = ("data", "clone", "--data-dir", path, "--base-port", self.nodes[0].redis)

    def start_node(self, index: int) -> None:
        self.folder(index).mkdir(parents=True, exist_ok=True)
        with open(self.folder(index) / "log.txt", "ab") as log:
            command = [*self.command, "start", "--config", self.path / "clone.toml"]
            self.processes[index] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)


@contextmanager
def copy_of(system: Nodes, index: int) -> Iterator[Clone]:
    with Clone(system.data / "copy") as clone:
        shutil.copytree(system.data_of(index), clone.path)
        yield clone
    shutil.rmtree(clone.path)


def fill(system: Nodes) -> list[dict]:
    for sharded in (False, True):
        with contents.connect(system.nodes[0], sharded=sharded) as client:
            contents.fill(client)
    contents.Etcd(system.nodes[0]).fill()
    return dump(system)


def dump(system: Nodes) -> list[dict]:
    with contents.connect(system.nodes[0]) as single, contents.connect(system.nodes[0], sharded=True) as sharded:
        return [contents.dump(single), contents.dump(sharded), contents.Etcd(system.nodes[0]).dump()]


def assert_equal(expected: list[dict], clone: Clone) -> None:
    assert list(map(contents.differing, expected, dump(clone.start()))) == [[], [], []]


def test_copies_of_five_nodes() -> None:
    with Nodes({"namespaces.cluster.shards": 5}, nodes=5) as system:
        system.start()
        assert system.admin(0, "cluster", "pause")[0] == 0
        expected, shards = fill(system), system.status(0)["shards"]
        system.kill_everything()
        first = shards[0]["replicas"][0]
        others = [word for index in range(5) if index != first - 1 for word in ("--with", system.data_of(index))]
        with copy_of(system, first - 1) as clone:
            assert json.loads(polder(*clone.make, *others, "--json").stdout)["shards_without_majority"] == []
            assert_equal(expected, clone)

        missing = [shard["id"] for shard in shards if first not in shard["replicas"]]
        with copy_of(system, first - 1) as clone:
            refused = polder(*clone.make)
            assert (refused.returncode, f"s{missing[0]} " in refused.stderr) == (USAGE, True), refused.stderr
            assert set(json.loads(polder(*clone.make, "--allow-missing", "--json").stdout)["missing_shards"]) & {
                *missing
            }
            clone.start()
            with contents.connect(clone.nodes[0], sharded=True) as client:
                assert all(client.set(f"key-{n}", n) for n in range(200))


def test_an_available_namespace_keeps_one_site() -> None:
    with Nodes({}, zones=["eu", "us", "ap"]) as system:
        system.start()
        create = "namespace create carts --layout single --replicas 1 --site eu --site us"
        assert system.admin(0, *create.split())[0] == 0
        with contents.connect(system.nodes[1], "carts") as client:
            client.set("cart", "full")
        system.kill_everything()
        with copy_of(system, 1) as clone:
            assert "site eu of namespace carts is left out" in polder(*clone.make).stdout
            with contents.connect(clone.start().nodes[0], "carts") as client:
                assert (client.get("cart"), client.set("cart", "empty")) == (b"full", True)


def test_a_killed_command_is_repeated() -> None:
    with Nodes({"namespaces.cluster.shards": 3, "limits.log.segment": "4MiB"}, nodes=1) as system:
        expected = fill(system.start())
        system.kill_everything()
        unfinished = 0
        for step in itertools.count(1):
            kill = ("strace", "-fo", "/dev/null", "-e", "fsync", "-e", f"inject=fsync:signal=KILL:when={step}")
            with copy_of(system, 0) as clone:
                make = (*clone.make, "--set", "limits.log.segment=4MiB")
                code = polder(*make, before=kill).returncode
                assert code in (0, -signal.SIGKILL)
                if "cloning" in json.loads((clone.path / "identity.json").read_text()):
                    started = polder(
                        "start", "--config", system.folder(0) / "polder.toml", f"--set=data_dir={clone.path}"
                    )
                    assert (started.returncode, "is not finished" in started.stderr) == (FAILED, True), started.stderr
                    unfinished += 1
                repeated = polder(*make)
                assert "becomes cluster disks-clone, a clone of disks:" in repeated.stdout, repeated.stderr
                assert_equal(expected, clone)
            if code == 0:
                break
        assert unfinished > 5
