"""Damage to whole tables, their metadata and the manifest, on two of three nodes."""

import shutil

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection, ask
from .test_bad_bits import KEYS, SETTINGS, assert_every_replica_is_right, run, stop, written

VICTIMS = (0, 1)
LONG_KEY = "long" * 20_000


@pytest.fixture
def system():
    with Nodes(SETTINGS).start() as nodes:
        yield nodes


def flip_at(path, offset):
    """Flips a bit in place. A negative offset counts from the end."""
    content = path.read_bytes()
    with path.open("r+b") as file:
        file.seek(offset % len(content))
        file.write(bytes([content[offset] ^ 1]))


def tables(system):
    return [path for index in VICTIMS for path in system.data_of(index).glob("engine/*.table")]


def assert_heals(system, model, damaged):
    """The damaged files are replaced, and the two victims then serve everything by themselves."""
    assert damaged
    proc.wait_for("a check to begin", lambda: system.admin(2, "cluster", "check")[0] == 0)
    proc.wait_for("the findings", lambda: all("table-damaged" in system.log(index) for index in VICTIMS))
    proc.wait_for("the files to go", lambda: not any(path.exists() for path in damaged))
    proc.wait_for("the repairs", lambda: "damaged" not in run(system, "cluster", "plan"), every=0.5)
    assert_every_replica_is_right(system, model)
    assert not any("engine-damaged" in system.log(index) for index in VICTIMS)
    system.stop_node(2)
    model.reconnect()
    model.write_patiently(KEYS)
    assert model.wrong() == []


@pytest.mark.parametrize("offset", [3, 45, -40, -3, None], ids=["header", "records", "root", "footer", "missing"])
def test_every_table_and_the_manifest_are_damaged(system, offset):
    model = written(system)
    stop(system)
    damaged = tables(system)
    for path in damaged:
        if offset is None:
            path.unlink()
        else:
            flip_at(path, offset)
    for index in VICTIMS:
        flip_at(system.data_of(index) / "engine/MANIFEST", offset or 0)
    system.start()
    assert_heals(system, model, damaged)
    assert all("MANIFEST is damaged" in system.log(index) for index in VICTIMS)


def test_a_long_key_is_damaged_while_the_nodes_run(system):
    model = written(system)
    ask(system.nodes[0].redis, "SET", LONG_KEY, "value")
    stop(system)
    system.start()
    # The marker is longer than the head of a key, so only its pieces have it.
    hits = {path: at for path in tables(system) if (at := path.read_bytes().find(LONG_KEY[:1000].encode())) >= 0}
    for path, at in hits.items():
        flip_at(path, at)
    assert_heals(system, model, hits)
    for index in VICTIMS:
        with Connection(system.nodes[index].redis) as connection:
            connection.call("POLDER", "CONSISTENCY", "eventual")
            assert connection.call("KEYS", "long*") == [LONG_KEY.encode()]


def test_tables_cannot_be_read(system):
    model = written(system)
    stop(system)
    damaged = tables(system)
    strace = ["strace", "-Df", "--seccomp-bpf", "-o", "/dev/null", "--trace=pread64", "--inject=pread64:error=EIO"]
    system.launcher = lambda _: [*strace, *(f"--trace-path={path}" for path in damaged), *system.command]
    system.start()
    assert_heals(system, model, damaged)
    assert "Input/output error" in system.log(0)


@pytest.mark.parametrize("lost", ["engine", "engine/MANIFEST"])
def test_two_lost_engines_need_a_recovery(system, lost, tmp_path):
    model = written(system)
    stop(system)
    for index in VICTIMS:
        shutil.move(system.data_of(index) / lost, tmp_path / str(index))
    system.start(ready=False)

    def advises(*words):
        return "polder cluster recover" in " ".join(system.admin(2, *words)[1].split())

    proc.wait_for("the way out", lambda: advises("cluster", "plan") and advises("doctor"), every=0.5)
    system.kill_nodes(VICTIMS)
    recover = ("cluster", "recover", "1", "2", "--accept-data-loss")
    proc.wait_for("the recovery", lambda: system.admin(2, *recover)[0] == 0, every=1)
    proc.wait_for("the survivor", lambda: system.ready(2))
    with Connection(system.nodes[2].redis) as connection:
        assert model.wrong_at(connection) == ([], 0)
