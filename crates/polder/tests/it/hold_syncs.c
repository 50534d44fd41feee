/* Preloaded into a node: fdatasync blocks while the file that SYNC_HOLD_FILE names exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    const char *hold = getenv("SYNC_HOLD_FILE");
    while (hold && access(hold, F_OK) == 0) {
        usleep(10 * 1000);
    }
    return syscall(SYS_fdatasync, file);
}
