"""Disks whose syncs take as long as a test wants. A library that is loaded into a node stands between it and libc, through which Rust's
standard library syncs the log."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int fdatasync(int file) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    const char *name = getenv("SYNC_DELAY_FILE");
    FILE *delay = name ? fopen(name, "r") : NULL;
    unsigned ms = 0;
    if (delay) {
        if (fscanf(delay, "%u", &ms) != 1) {
            ms = 0;
        }
        fclose(delay);
    }
    usleep(ms * 1000);
    return next(file);
}
"""


class SlowSyncs:
    """The library, and the delay of each node."""

    def __init__(self):
        self.folder = Path(tempfile.mkdtemp(prefix="polder-e2e-syncs-"))
        self.library = self.folder / "syncs.so"

    def __enter__(self):
        source = self.folder / "syncs.c"
        source.write_text(SOURCE, encoding="utf-8")
        try:
            subprocess.run(["cc", "-shared", "-fPIC", "-o", str(self.library), str(source), "-ldl"], check=True)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        shutil.rmtree(self.folder, ignore_errors=True)

    def launcher(self, index):
        """The words before those that start a node."""
        return ["env", f"LD_PRELOAD={self.library}", f"SYNC_DELAY_FILE={self._file(index)}"]

    def delay(self, index, ms):
        """From here on each sync of a node takes so many milliseconds longer, less than a thousand."""
        # Renamed into place: a node reads the earlier number or this one, never half of it.
        unfinished = self.folder / "unfinished"
        unfinished.write_text(str(ms), encoding="utf-8")
        os.replace(unfinished, self._file(index))

    def _file(self, index):
        return self.folder / f"n{index + 1}"
