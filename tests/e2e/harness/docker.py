"""A Docker engine of the test's own, and Polder's image. Needs root.

    with Engine() as engine:
        engine.build_image(BINARY)
        engine.docker("run", "--detach", "--publish", "127.0.0.1:6379:6379", IMAGE)
        engine.run("redis-cli", "PING")       # a program on the engine's "host"
        with engine.entered():                # the same for this thread's sockets
            ...

The engine has its own network and mount namespaces, so its bridges, firewall rules, published ports and mounts end with it. It
reaches no registry.
"""

import ctypes
import fcntl
import json
import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from . import cgroups, conda, proc
from .cluster import ROOT

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# The tag that deploy/compose and the chart use by default.
IMAGE = f"polder:{VERSION}"
# Stands in for debian:bookworm-slim.
BASE = "polder-test-base:bookworm"
CACHE = ROOT / ".cache/docker"
# Ends a command that hangs. Building an image on a busy machine takes a fraction of it.
COMMAND_SECONDS = 600
CLONE_NEWNET = 0x40000000
# A private /run keeps the engine from using the machine's containerd, and a private /etc/docker from reading its settings.
PREPARE = 'ip link set lo up && mount -t tmpfs none /run && mount -t tmpfs none /etc/docker && exec "$@"'


class CommandError(RuntimeError):
    """A command ended with an exit code other than 0."""


def base_archive() -> Path:
    """A minimal Debian with what the Dockerfile would install, as a tar file. It is made once."""
    archive, tree = CACHE / "base.tar", CACHE / "rootfs"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not archive.exists():
            print("        making a base image with debootstrap", flush=True)
            shutil.rmtree(tree, ignore_errors=True)
            # In a mount namespace, so that an interrupted run leaves nothing mounted in the tree.
            options = ["--variant=minbase", "--include=ca-certificates,binutils", "bookworm", tree]
            subprocess.run(["unshare", "--mount", "debootstrap", *options], check=True, stdout=subprocess.DEVNULL)
            unused = [f"--exclude=./{folder}" for folder in ("var/cache/apt", "var/lib/apt", "usr/share/locale")]
            subprocess.run(["tar", "-cf", CACHE / "partial.tar", *unused, "-C", tree, "."], check=True)
            (CACHE / "partial.tar").rename(archive)
            shutil.rmtree(tree)
    return archive


class Engine:
    """Starts dockerd, and removes it with all its containers, volumes and images."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="polder-docker-")))
            self.host = f"unix://{self.folder}/docker.sock"
            inherited = {k: v for k, v in os.environ.items() if not k.startswith(("DOCKER_", "COMPOSE_", "POLDER_"))}
            # With these variables, any program's `docker` and `docker compose` use this engine.
            self.environment = {**inherited, "DOCKER_HOST": self.host, "DOCKER_CONFIG": str(self.folder / "client")}
            self.environment["DOCKER_BUILDKIT"] = "0"
            plugins = self.folder / "client/cli-plugins"
            plugins.mkdir(parents=True)
            (plugins / "docker-compose").symlink_to(conda.ENVIRONMENTS / "compose-2.40/bin/docker-compose")
            self._start()
            stack.callback(self._stop)
            proc.wait_for("dockerd", self._answers, every=0.2)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with self.stack:
            if kind is not None:
                self.print_logs()

    def _start(self) -> None:
        # A relative parent is below the engine's own cgroup, which v2 does not allow.
        parent = self.folder.name if cgroups.own_v1() else f"/{self.folder.name}"
        daemon = [
            *("dockerd", "--host", self.host, "--pidfile", self.folder / "docker.pid"),
            *("--data-root", self.folder / "data", "--exec-root", self.folder / "exec"),
            *("--exec-opt", "native.cgroupdriver=cgroupfs", "--cgroup-parent", parent),
        ]
        # On SIGTERM dockerd stops its containers, so none outlives a test that is killed.
        isolated = ["unshare", "--net", "--mount", "setpriv", "--pdeathsig", "TERM", "sh", "-c", PREPARE, "sh"]
        with open(self.folder / "dockerd.log", "wb") as log:
            self.daemon = subprocess.Popen([*isolated, *daemon], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _answers(self) -> bool:
        if self.daemon.poll() is not None:
            raise CommandError(f"dockerd ended:\n{(self.folder / 'dockerd.log').read_text()[-2000:]}")
        return (self.folder / "docker.sock").exists() and self.attempt("docker", "version").returncode == 0

    def _stop(self) -> None:
        try:
            if self.daemon.poll() is None and (containers := self.containers()):
                self.attempt("docker", "rm", "--force", *containers)
        finally:
            self.daemon.terminate()
            self.daemon.wait()
        for parent in [cgroups.ROOT, *cgroups.ROOT.iterdir(), *cgroups.own_v1().values()]:
            with suppress(OSError):
                (parent / self.folder.name).rmdir()

    @property
    def namespace(self) -> str:
        """The path of the engine's network namespace, where published ports are."""
        return f"/proc/{self.daemon.pid}/ns/net"

    def inside(self) -> list[str]:
        """The words that run a command in that namespace; the process is the command's own."""
        return ["nsenter", f"--net={self.namespace}"]

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Moves the calling thread into that namespace. Sockets, threads and processes that it creates stay there."""
        with open("/proc/thread-self/ns/net") as own, open(self.namespace) as engines:
            _set_namespace(engines.fileno())
            try:
                yield
            finally:
                _set_namespace(own.fileno())

    def attempt(self, *words: object, cwd: Path | None = None, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs a program in that namespace, whatever its exit code."""
        return subprocess.run(
            [*self.inside(), *map(str, words)],
            cwd=cwd or self.folder,
            env={**self.environment, **variables},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=COMMAND_SECONDS,
        )

    def run(self, *words: object, cwd: Path | None = None, **variables: str) -> str:
        """The same for a program that must succeed: its standard output without the last line end."""
        done = self.attempt(*words, cwd=cwd, **variables)
        if done.returncode != 0:
            shown = " ".join(map(str, words))
            raise CommandError(f"`{shown}` ended with {done.returncode}: {(done.stdout + done.stderr)[-2000:]}")
        return done.stdout.removesuffix("\n")

    def docker(self, *words: object, **variables: str) -> str:
        """A `docker` command that must succeed."""
        return self.run("docker", *words, **variables)

    def compose(self, *words: object, **variables: str) -> str:
        """A `docker compose` command on deploy/compose that must succeed."""
        return self.run("docker", "compose", *words, cwd=ROOT / "deploy/compose", **variables)

    def containers(self) -> list[str]:
        """The names of all containers, running or not."""
        return self.docker("ps", "--all", "--format", "{{.Names}}").split()

    def inspect(self, name: str) -> dict:
        """What `docker inspect` says of a container, image, network or volume."""
        return json.loads(self.docker("inspect", name))[0]

    def logs(self, container: str) -> str:
        """A container's standard output followed by its standard error."""
        done = self.attempt("docker", "logs", container)
        return done.stdout + done.stderr

    def print_logs(self) -> None:
        """Shows the end of every container's log."""
        for name in self.containers():
            print(f"  ---- end of {name}'s log ----", *self.logs(name).splitlines()[-15:], sep="\n", flush=True)

    def import_base(self) -> None:
        """Gives the engine the image `BASE`."""
        if not self.docker("images", "--quiet", BASE):
            self.docker("import", base_archive(), BASE)

    def build_image(self, binary: Path, tag: str = IMAGE, save: Path | None = None) -> None:
        """Builds deploy/docker/Dockerfile around a binary, and writes the image to `save` in the format of `docker save`."""
        self.import_base()
        with tempfile.TemporaryDirectory(dir=self.folder) as name:
            context = Path(name)
            for source, place in [
                (ROOT / "deploy/docker/Dockerfile", "Dockerfile"),
                (binary, "prebuilt/bin/polder"),
                (ROOT / "LICENSE", "prebuilt/share/doc/polder/LICENSE"),
            ]:
                (context / place).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, context / place)
            bases = ["--build-arg", f"BASE={BASE}", "--build-arg", f"BUILDER={BASE}"]
            self.docker("build", "--network", "none", *bases, "--tag", tag, context)
        if save:
            self.docker("save", "--output", save.absolute(), tag)


def save_image(binary: Path, archive: Path, tag: str = IMAGE) -> None:
    """Writes the image of a binary to a tar file, for a test that needs no engine otherwise."""
    with Engine() as engine:
        engine.build_image(binary, tag, archive)


def _set_namespace(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns failed")
