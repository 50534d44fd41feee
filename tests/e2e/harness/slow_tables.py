"""A slow disk without a page cache, under the engine's tables.

A preloaded library delays and counts each `pread` of a table. It also installs a seccomp filter under which `preadv2`, the node's
read from the page cache, never finds anything. A stall holds only the reads that return `MARKER`, so that the cluster's own
bookkeeping goes on.
"""

import mmap
import struct
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from .nodes import Nodes

SOURCE = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct { _Atomic long delay_us, is_stalled, reads, in_flight, most_in_flight; } *disk;

__attribute__((constructor)) static void attach(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_preadv2, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EAGAIN),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    disk = mmap(NULL, sizeof *disk, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("SLOW_TABLES"), O_RDWR), 0);
    if (disk == MAP_FAILED || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) {
        perror("slow tables");
        abort();
    }
}

ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    char link[32], path[1024];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path), read = syscall(SYS_pread64, file, buffer, count, offset);
    if (read > 0 && length > 0 && memmem(path, length, ".table", 6)) {
        long in_flight = ++disk->in_flight;
        disk->reads++;
        if (in_flight > disk->most_in_flight) disk->most_in_flight = in_flight;
        if (disk->delay_us) usleep(disk->delay_us);
        while (disk->is_stalled && memmem(buffer, read, "<cold>", 6)) usleep(5000);
        disk->in_flight--;
    }
    return read;
}
"""
MARKER = b"<cold>"
FIELDS = ("delay_us", "is_stalled", "reads", "in_flight", "most_in_flight")


class SlowTables:
    """The settings and counters of the disk, by the names in `FIELDS`. All nodes share it."""

    def __init__(self, folder: Path) -> None:
        source, library, state = folder / "slow.c", folder / "slow.so", folder / "state"
        source.write_text(SOURCE, encoding="utf-8")
        subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", library, source], check=True)
        state.write_bytes(bytes(8 * len(FIELDS)))
        with open(state, "r+b") as file:
            self.state = mmap.mmap(file.fileno(), 0)
        self.launcher = ["env", f"LD_PRELOAD={library}", f"SLOW_TABLES={state}"]

    def __getitem__(self, name: str) -> int:
        return int(struct.unpack_from("q", self.state, 8 * FIELDS.index(name))[0])

    def __setitem__(self, name: str, value: int) -> None:
        struct.pack_into("q", self.state, 8 * FIELDS.index(name), value)

    @contextmanager
    def stalled(self) -> Iterator[None]:
        """No table read with `MARKER` returns inside this block."""
        self["is_stalled"] = 1
        try:
            yield
        finally:
            self["is_stalled"] = 0


class SlowNodes(Nodes):
    """Nodes on such a disk."""

    def __init__(self, disk: SlowTables, settings: Mapping[str, object], nodes: int) -> None:
        super().__init__(settings, nodes=nodes)
        self.disk = disk

    def launcher(self, index: int) -> list[str]:
        return [*self.disk.launcher, *self.command]


@contextmanager
def slow_cluster(settings: Mapping[str, object], nodes: int) -> Iterator[SlowNodes]:
    """A running cluster whose disk has no delay yet."""
    with (
        tempfile.TemporaryDirectory(prefix="polder-e2e-tables-") as folder,
        SlowNodes(SlowTables(Path(folder)), settings, nodes).start() as system,
    ):
        yield system
