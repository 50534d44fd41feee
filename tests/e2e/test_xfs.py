"""A node on XFS, which reserves space behind the end of a growing file. Mounting it needs root."""

import os
import subprocess

import pytest

from .harness import proc
from .harness.nodes import Nodes
from .harness.resp import Connection

MIB = 1 << 20
VALUE_BYTES = 100_000


@pytest.fixture
def xfs(tmp_path):
    image, mount = tmp_path / "image", tmp_path / "mount"
    mount.mkdir()
    with open(image, "wb") as file:
        file.truncate(2048 * MIB)
    subprocess.run(["/usr/sbin/mkfs.xfs", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, mount], check=True)
    yield mount
    subprocess.run(["umount", mount], check=True)
    image.unlink()


def excess_bytes(stat):
    return stat.st_blocks * 512 - stat.st_size


def test_a_finished_table_takes_no_more_than_its_size(xfs):
    with open(xfs / "growing", "wb", buffering=0) as file:
        file.writelines(bytes(MIB) for _ in range(20))
        os.fsync(file.fileno())
        assert excess_bytes(os.fstat(file.fileno())) > MIB, "this XFS reserves nothing, so the test would show nothing"

    settings = {"namespaces.cluster.shards": 1, "limits.memory.active_table": "20MiB"}
    with Nodes(settings, disks=[xfs], nodes=1).start() as system:
        with Connection(system.nodes[0].redis) as connection:
            for number in range(700):
                assert connection.call("SET", f"key{number:04}", os.urandom(VALUE_BYTES)) == "OK"

        def tables_fit():
            with system.frozen(0):
                tables = [path.stat() for path in (system.data_of(0) / "engine").glob("*.table")]
            return sum(table.st_size for table in tables) > 40 * MIB and sum(map(excess_bytes, tables)) < MIB

        # A table that is being written may have more. XFS itself takes the space back only after five minutes.
        proc.wait_for("the tables to take no more than their size", tables_fit, 60, every=0.2)
