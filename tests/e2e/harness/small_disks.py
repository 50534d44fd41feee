"""Disks that are soon full: one small tmpfs for each node."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

DISK_BYTES = 512 << 20


class SmallDisks:
    """Mounted for as long as this lasts."""

    def __init__(self, count):
        self.root = Path(tempfile.mkdtemp(prefix="polder-e2e-disks-"))
        self.mounts = [self.root / f"disk{n + 1}" for n in range(count)]
        self.mounted = []

    def __enter__(self):
        for path in self.mounts:
            path.mkdir()
            done = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "polder-e2e", str(path)],
                capture_output=True,
                text=True,
                check=False,
            )
            if done.returncode:
                self.__exit__()
                raise PermissionError(done.stderr.strip() or "mount failed")
            self.mounted.append(path)
        return self.mounts

    def __exit__(self, *_):
        for path in self.mounted:
            subprocess.run(["umount", "-l", str(path)], check=False)
        shutil.rmtree(self.root, ignore_errors=True)


def free_bytes(path):
    """What the file system below a path has left."""
    stat = os.statvfs(path)
    return stat.f_bavail * stat.f_frsize


def occupy(path, size):
    """A file of so many bytes, all of them taken from the disk."""
    with open(path, "wb") as out:
        if size:
            os.posix_fallocate(out.fileno(), 0, size)
