/* Preloaded into a node. Once it has written the text SYNC_HOLD_MARKER, fdatasync blocks while SYNC_HOLD_FILE exists.
 * Earlier syncs pass: a log thread that was stuck in one of them would never reach the write under test. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int has_written_marker;

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    const char *marker = getenv("SYNC_HOLD_MARKER");
    if (memmem(bytes, count, marker, strlen(marker))) {
        has_written_marker = 1;
    }
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

int fdatasync(int file) {
    while (has_written_marker && access(getenv("SYNC_HOLD_FILE"), F_OK) == 0) {
        usleep(10 * 1000);
    }
    return syscall(SYS_fdatasync, file);
}
