"""Processes seen through /proc: who listens where, who is whose child, what they cost."""

import os
import random
import socket
import time
from pathlib import Path

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")

# Whether measured times are judged against their documented bounds, as `cargo xtask test --long` asks. The gate only records them.
JUDGE_TIMES = os.environ.get("E2E_JUDGE_TIMES") == "1"
# How long a test waits for something that has no bound. It ends hangs, and is far above what a busy machine needs.
DEADLINE_SECONDS = 60.0


def seconds_left(most, spare=0):
    """How long this part may go on: `most`, or until `spare` seconds before the moment at which `cargo xtask test` takes the
    part for hung."""
    end = os.environ.get("E2E_END")
    return max(float(end) - time.time() - spare, 1) if end else most


def wait_for(what, condition, seconds=DEADLINE_SECONDS, every=0.05):
    """Waits until `condition()` is true and returns its value; raises `TimeoutError` with `what` after `seconds`."""
    end = time.monotonic() + seconds
    while True:
        # The last look begins when the time is up: this process may have stood still since the one before.
        over = time.monotonic() > end
        value = condition()
        if value:
            return value
        if over:
            raise TimeoutError(f"waited {seconds:g} s for {what}")
        time.sleep(every)


def port_is_free(port):
    """Whether a listener could be bound on loopback, for TCP and for UDP."""
    with socket.socket() as probe, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
            datagrams.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


# Sockets that are named after the ports of this process's clusters. No two in a network namespace have the same name, so nobody else
# who runs these tests is given such a port while the cluster is down; and none outlives its process.
_ports_given = []


def _reserve(port):
    """The socket that reserves a port; `None` when somebody has it."""
    name = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        name.bind(f"\0polder-e2e-port-{port}")
        if port_is_free(port):
            return name
    except OSError:
        pass
    name.close()
    return None


def release_ports():
    """Gives back the ports of all clusters that this process has had."""
    while _ports_given:
        _ports_given.pop().close()


def free_base_port(offsets):
    """A port number P below the ephemeral range such that P + o is free for each offset, and is given to no other cluster, whichever
    process of these tests runs it."""
    for _ in range(500):
        base = random.randrange(15000, 32000 - max(offsets))
        names = []
        for offset in set(offsets):
            name = _reserve(base + offset)
            if name is None:
                break
            names.append(name)
        else:
            _ports_given.extend(names)
            return base
        for name in names:
            name.close()
    raise RuntimeError("no free port range was found")


def children(pid):
    """The direct children of a process."""
    found = []
    for task in Path(f"/proc/{pid}/task").glob("*/children"):
        try:
            found += [int(child) for child in task.read_text().split()]
        except OSError:
            continue
    return found


def wait_logs_written(pids):
    """Waits until these processes and their children have written the log lines that they have queued. A node's thread for that sleeps
    only when its queue is empty."""

    def is_writing(task):
        try:
            name, _, rest = task.read_text().partition("(")[2].rpartition(") ")
            return name == "stderr" and rest[0] in "RD"
        except OSError:
            return False

    for pid in pids:
        wait_for("the log", lambda p=pid: not any(map(is_writing, Path(f"/proc/{p}/task").glob("*/stat"))), every=0.005)
        wait_logs_written(children(pid))


def alive(pid):
    """Whether a process exists and is not a zombie. One whose first thread has ended is alive, with its sockets, while
    others have not."""
    try:
        ended = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] in "ZX"
        return not ended or len(os.listdir(f"/proc/{pid}/task")) > 1
    except OSError:
        return False


def listening_inodes(port):
    """Inodes of TCP sockets that listen on the port."""
    found = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        for line in Path(table).read_text().splitlines()[1:]:
            fields = line.split()
            if fields[3] == "0A" and int(fields[1].rsplit(":", 1)[1], 16) == port:
                found.add(fields[9])
    return found


def listener(port, among):
    """Which of the processes listens on the port; `None` when none does."""
    inodes = {f"socket:[{inode}]" for inode in listening_inodes(port)}
    for pid in among:
        try:
            for fd in Path(f"/proc/{pid}/fd").iterdir():
                if os.readlink(fd) in inodes:
                    return pid
        except OSError:
            continue
    return None


def cpu_seconds(pid):
    """User plus system time of a process so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_SECOND


def rss_bytes(pid):
    """Resident memory of a process."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    return 0


def peak_rss_bytes(pid):
    """The most resident memory that a process has had."""
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) * 1024


def disk_bytes(path):
    """Blocks that the files below a path occupy, in bytes."""
    total = 0
    for folder, _, files in os.walk(path):
        for name in files:
            try:
                total += os.lstat(os.path.join(folder, name)).st_blocks * 512
            except OSError:
                continue
    return total
