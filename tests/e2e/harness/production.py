"""A cluster as the manual sets it up for production, and an unprivileged operator who types the manual's commands.

with Operator() as operator:
    cluster = Production(operator).create()
    operator.follow("docs/operate/backups.md", "Back up and restore", {"/mnt/backups": operator.home / "backups"})
"""

import http.client
import json
import os
import pwd
import re
import shlex
import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from . import proc
from .cluster import ADMIN_SECONDS, BINARY, KINDS, READY_SECONDS, ROOT, STOP_SECONDS
from .setup import SMALL

# This only ends hangs. Some commands wait for a whole backup or restore.
COMMAND_SECONDS = 180
# Ports are reserved for this many nodes that join later.
SPARE_NODES = 2
POLICIES = [
    "polder namespace create shop --layout single",
    "polder audit rule add --writes --namespace shop --keys 'payment:*'",
    "polder quota set namespace shop --rate 5000 --storage 1GiB --connections 200",
    "polder privacy rule add shop 'user:{subject}:*'",
    "polder privacy retention set shop 'cart:*' 30d",
]

_BLOCK_OR_HEADING = re.compile(r"(?m)^ *```(\w*)\n((?s:.*?))^ *```|^#+ (.+)$")


def commands(page: str, heading: str | None = None, replace: Mapping[str, object] | None = None) -> list[str]:
    """The commands in the `sh` and `console` blocks of a page, or in those between a heading and the next one.

    `replace` maps the page's example paths and hosts to those of the test.
    """
    found, current = [], None
    for language, block, title in _BLOCK_OR_HEADING.findall((ROOT / page).read_text(encoding="utf-8")):
        current = title or current
        lines = [line.strip() for line in block.replace("\\\n", "").splitlines() if heading in (None, current)]
        if language == "sh":
            found += [line for line in lines if line and not line.startswith("#")]
        elif language == "console":
            found += [line.removeprefix("$ ") for line in lines if line.startswith("$ ")]
    assert found, f"{page} has no commands under {heading!r}"
    if not replace:
        return found
    examples = re.compile("|".join(map(re.escape, sorted(replace, key=len, reverse=True))))
    return [examples.sub(lambda example: str(replace[example[0]]), line) for line in found]


class Operator:
    """Runs commands in a temporary home, as `nobody` if the tests run as root. Its processes end with it."""

    def __enter__(self) -> Self:
        self.home = Path(tempfile.mkdtemp(prefix="polder-production-")).resolve()
        self.processes: dict[str, subprocess.Popen] = {}
        self._account: dict[str, Any] = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self._account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            os.chown(self.home, nobody.pw_uid, nobody.pw_gid)
        # The checkout may be closed to that user.
        programs = self.home / "bin"
        programs.mkdir()
        try:
            os.link(BINARY.resolve(), programs / "polder")
        except OSError:
            shutil.copy(BINARY, programs / "polder")
        self.environment = {**SMALL, "HOME": str(self.home), "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}"}
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.kill(*self.processes)
        for name in self.processes if kind else []:
            print(f"---- end of {name}'s log ----", *self.log(name).splitlines()[-15:], sep="\n")
        shutil.rmtree(self.home)

    def attempt(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a line in bash."""
        return subprocess.run(
            ["bash", "--norc", "-euo", "pipefail", "-c", command],
            cwd=self.home,
            env=self.environment,
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            check=False,
            timeout=COMMAND_SECONDS,
            **self._account,
        )

    def run(self, command: str, stdin: str = "") -> str:
        """The output of a line that must succeed."""
        done = self.attempt(command, stdin)
        assert done.returncode == 0, f"$ {command}\n{done.stdout}{done.stderr}exit code {done.returncode}"
        return done.stdout

    def json(self, command: str) -> Any:
        """The output of a `polder` command with `--json`."""
        return json.loads(self.run(f"{command} --json"))

    def follow(self, page: str, heading: str, replace: Mapping[str, object] | None = None) -> list[str]:
        """Runs the `commands` of a section, each in a new shell, and returns their outputs."""
        return [self.run(command) for command in commands(page, heading, replace)]

    def write(self, path: Path | str, text: str) -> None:
        """Writes a private file that the operator owns."""
        self.run(f"umask 077; cat > {shlex.quote(str(path))}", text)

    def start(self, name: str, command: str) -> None:
        """Starts one program in the background."""
        assert name not in self.processes or self.processes[name].poll() is not None, f"{name} is running"
        with open(self.home / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                ["bash", "--norc", "-c", f"exec {command}"],
                cwd=self.home,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                **self._account,
            )

    def stop(self, name: str) -> int:
        """Ends a background program with SIGTERM, and returns its exit code."""
        self.processes[name].terminate()
        return self.processes[name].wait(STOP_SECONDS)

    def kill(self, *names: str) -> None:
        """Ends background programs together, with SIGKILL."""
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes[name].wait()

    def log(self, name: str) -> str:
        """What a background program has printed."""
        proc.wait_logs_written(proc.children(os.getpid()))
        return (self.home / f"{name}.log").read_text(errors="replace")


class Production:
    """The nodes of one `polder init`. `name` is its output folder and its profile. Nodes are numbered from 1."""

    def __init__(self, operator: Operator, name: str = "polder-cluster", nodes: int = 3, base: int = 0) -> None:
        self.operator, self.name, self.numbers = operator, name, range(1, nodes + 1)
        self.folder = operator.home / name
        self.base = base or proc.free_base_port([kind + n for kind in KINDS for n in range(nodes + SPARE_NODES)])
        self.hosts = ",".join(f"127.0.0.1:{self.port('redis', number)}" for number in self.numbers)
        self.master_key = str(operator.home / "master.key")

    def create(self, flags: str = "", master_key: str | None = None) -> Self:
        """A running cluster with TLS, logins, encryption, and audit, quota and privacy rules for namespace `shop`."""
        self.init(flags, master_key).start().use()
        for command in POLICIES:
            self.operator.run(command)
        return self

    def init(self, flags: str = "", master_key: str | None = None) -> Self:
        """Only writes the folders. Without `master_key`, the operator's clusters share one key file."""
        if master_key:
            self.master_key = master_key
        elif not Path(self.master_key).exists():
            self.operator.run(f"polder encryption new-key {self.master_key}")
        key = shlex.quote(self.master_key)
        self.operator.run(f"polder init --hosts {self.hosts} --out {self.name} --encryption-key {key} {flags}")
        return self

    def start(self, *numbers: int) -> Self:
        """Starts these nodes, or all, and waits until they are ready."""
        for number in numbers or self.numbers:
            self.operator.start(self.process(number), f"polder start --config {self.name}/n{number}/polder.toml")
        return self.wait_ready(*numbers)

    def wait_ready(self, *numbers: int) -> Self:
        """Waits until these nodes, or all, know a leader for every shard."""

        def is_ready(number: int) -> bool:
            try:
                return self.request("GET", "/ready", node=number)[0] == http.client.NO_CONTENT
            except OSError:
                return False

        proc.wait_for(
            f"{self.name} to be ready", lambda: all(map(is_ready, numbers or self.numbers)), READY_SECONDS, 0.2
        )
        return self

    def use(self) -> Self:
        """Points the operator's commands at this cluster, as root."""
        self.operator.run(f"polder profile add {self.name} {self.name}/admin --use --force")
        return self

    def destroy(self) -> None:
        """Kills the nodes, and deletes their data and everything that `polder init` wrote."""
        self.operator.kill(*map(self.process, self.numbers))
        shutil.rmtree(self.folder)

    def process(self, number: int) -> str:
        """The operator's name for a node's process."""
        return f"{self.name}-n{number}"

    def port(self, kind: str, node: int = 1) -> int:
        """A node's port, by its key in `[listen]`."""
        kinds = ("redis", "redis_cluster", "peer", "http", "etcd", "consul", "dns")
        return self.base + KINDS[kinds.index(kind)] + node - 1

    def root_files(self) -> list[str]:
        """The CA's certificate, and root's certificate and key."""
        return [str(self.folder / "admin" / name) for name in ("ca.crt", "client.root.crt", "client.root.key")]

    def request(self, method: str, path: str, body: object = None, node: int = 1) -> tuple[int, Any]:
        """Calls the admin API as root. Returns the status, and the body as JSON or else as text."""
        ca, cert, key = self.root_files()
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(cert, key)
        port, encoded = self.port("http", node), None if body is None else json.dumps(body)
        with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=ADMIN_SECONDS, context=context)) as client:
            client.request(method, f"/api/v1{path}", encoded, {"Content-Type": "application/json"})
            response = client.getresponse()
            text = response.read().decode()
        return response.status, json.loads(text) if "json" in response.getheader("Content-Type", "") else text

    def api(self, method: str, path: str, body: object = None, node: int = 1) -> Any:
        """The answer to a request that must succeed."""
        status, answer = self.request(method, path, body, node)
        assert status < http.client.MULTIPLE_CHOICES, f"{method} {path}: {status} {answer}"
        return answer

    def redis(self, namespace: str = "default", node: int = 1) -> redis.Redis:
        """A Redis client that is root in a namespace, and never retries."""
        ca, cert, key = self.root_files()
        return redis.Redis(
            "127.0.0.1",
            self.port("redis", node),
            username=f"{namespace}/root",
            password="",
            ssl=True,
            ssl_ca_certs=ca,
            ssl_certfile=cert,
            ssl_keyfile=key,
            socket_timeout=ADMIN_SECONDS,
            retry=Retry(NoBackoff(), 0),
        )
