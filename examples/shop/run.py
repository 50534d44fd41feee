"""Starts the shop with a three-node Polder cluster, and restarts every process that dies."""

import argparse
import fcntl
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from cluster import HOST

HERE = Path(__file__).resolve().parent
NODES = range(1, 4)
INSTANCES = range(1, 3)
# Distances from the shop's port. Node or instance N adds N.
WEB_OFFSET = 0
NODE_OFFSETS = {"http": 10, "consul": 20, "redis": 30, "redis_cluster": 40, "etcd": 50, "peer": 60}
RESTART_SECONDS = 1.0
STOP_SECONDS = 10.0


@dataclass
class Child:
    """A supervised process. It holds a lock on its PID file, so a later supervisor can tell whether it still runs."""

    name: str
    command: list[str]
    folder: Path
    inherited: tuple[int, ...] = ()
    process: subprocess.Popen[bytes] | None = None
    start_at: float = 0.0

    def keep_running(self) -> None:
        if self.process and self.process.poll() is not None:
            print(f"{self.name} ended with {self.process.returncode}; see {self.folder / self.name}.log", flush=True)
            self.process, self.start_at = None, time.monotonic() + RESTART_SECONDS
        if self.process is None and time.monotonic() >= self.start_at:
            self.start()

    def start(self) -> None:
        with (
            open(self.folder / f"{self.name}.pid", "w") as pid_file,
            open(self.folder / f"{self.name}.log", "a") as log,
        ):
            fcntl.flock(pid_file, fcntl.LOCK_EX)
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=(pid_file.fileno(), *self.inherited),
            )
            pid_file.write(str(self.process.pid))
        print(f"{self.name} runs as process {self.process.pid}", flush=True)


def try_lock(file: IO[str]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def stop_all(folder: Path) -> None:
    """Ends the processes of this folder, also those of a supervisor that was killed."""
    for path in sorted(folder.glob("*.pid")):
        with path.open() as pid_file:
            for how in (signal.SIGTERM, signal.SIGKILL):
                if try_lock(pid_file):
                    break
                os.kill(int(path.read_text()), how)
                deadline = time.monotonic() + STOP_SECONDS
                while not try_lock(pid_file) and time.monotonic() < deadline:
                    time.sleep(0.05)


def write_config(folder: Path, port: int, node: int) -> Path:
    def addresses(of: int, names: list[str]) -> list[str]:
        return [f'{name} = "{HOST}:{port + NODE_OFFSETS[name] + of}"' for name in names]

    lines = [f"node = {node}", 'cluster = "shop"', f'data_dir = "node-{node}"', "workers = 1"]
    lines += ["[listen]", *addresses(node, list(NODE_OFFSETS))]
    for peer in NODES:
        lines += [f"[peers.{peer}]", *addresses(peer, [name for name in NODE_OFFSETS if name != "consul"])]
    path = folder / f"node-{node}.toml"
    path.write_text("\n".join(lines) + "\n")
    return path


def plan(polder: str, folder: Path, port: int, listener: int) -> list[Child]:
    http, consul = ([f"--{api}", *(str(port + NODE_OFFSETS[api] + n) for n in NODES)] for api in ("http", "consul"))
    children = [
        Child(f"node-{n}", [polder, "start", "--config", str(write_config(folder, port, n))], folder) for n in NODES
    ]
    for n in INSTANCES:
        web = [sys.executable, str(HERE / "web.py"), "--name", f"web-{n}", "--port", str(port + WEB_OFFSET + n)]
        balancer = [sys.executable, str(HERE / "balancer.py"), "--socket", str(listener)]
        children.append(Child(f"web-{n}", web + http + consul, folder))
        children.append(Child(f"balancer-{n}", balancer + consul, folder, (listener,)))
    return children


def supervise(polder: str, folder: Path, port: int) -> None:
    try:
        # Held here and by both balancers, so the port stays open whichever of them dies.
        listener = socket.create_server((HOST, port), backlog=1024)
    except (OSError, OverflowError) as error:
        sys.exit(f"cannot listen on port {port}: {error}; choose another with --port")
    with listener:
        children = plan(polder, folder, port, listener.fileno())
        print(
            f"The shop is at http://{HOST}:{port}/ and the console at http://{HOST}:{port + NODE_OFFSETS['http'] + 1}/",
            flush=True,
        )
        while True:
            for child in children:
                child.keep_running()
            time.sleep(0.1)


def main() -> None:
    builds = (HERE.parents[1] / "target" / profile / "polder" for profile in ("release", "debug"))
    default = next((str(build) for build in builds if build.exists()), "polder")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8000, help="the shop's port; the 63 after it are reserved too")
    parser.add_argument("--data", type=Path, default=Path("polder-data/shop"), help="the folder for data and logs")
    parser.add_argument("--polder", default=default, help="the Polder binary")
    options = parser.parse_args()
    polder = shutil.which(options.polder) or sys.exit(f"{options.polder} was not found; build it, or pass --polder")
    polder, folder = os.path.abspath(polder), options.data.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    os.chdir(folder)
    with open("supervisor.lock", "w") as lock:
        if not try_lock(lock):
            sys.exit(f"a shop is running in {folder} already")
        stop_all(folder)
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            supervise(polder, folder, options.port)
        except KeyboardInterrupt:
            print("stopping", flush=True)
        finally:
            stop_all(folder)


if __name__ == "__main__":
    main()
