"""Running `polder export`, loading its files in real servers, and reading an export at one's own pace."""

import json
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import redis

from . import proc
from .cluster import ADMIN_SECONDS, BINARY
from .resp import Connection, ReplyError, encode


def export(*words, environment=None):
    """Runs `polder export` to its end."""
    command = [BINARY, "export", *map(str, words)]
    return subprocess.run(command, capture_output=True, check=False, timeout=ADMIN_SECONDS, env=environment)


def exported(port, path, *words):
    """The JSON summary of an export from a Redis port, which must succeed."""
    done = export("--from", f"127.0.0.1:{port}", "--rdb", path, "--force", "--json", *words)
    if done.returncode != 0:
        raise RuntimeError(f"polder export ends with {done.returncode}: {done.stderr}")
    return json.loads(done.stdout)


def fetch(cli, port, path, option="--rdb", *words):
    """Runs `redis-cli --rdb`, or the like: its exit code and what it says."""
    Path(path).unlink(missing_ok=True)
    command = [cli, "-p", str(port), *words, option, path]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)
    return done.returncode, done.stderr


@contextmanager
def loaded(server, path):
    """The port of a server that has loaded a file with all of its integrity checks on; `None` if it refuses the file."""
    port, path = proc.free_base_port([0]), Path(path)
    options = ["--bind", "127.0.0.1", "--port", str(port), "--dir", path.parent, "--dbfilename", path.name]
    options += ["--save", "", "--sanitize-dump-payload", "yes"]
    with subprocess.Popen([server, *options], stdout=subprocess.DEVNULL) as process:

        def is_settled():
            try:
                return process.poll() is not None or redis.Redis(port=port, retry=None).ping()
            except redis.ConnectionError:
                return False

        try:
            proc.wait_for(f"{server} to load {path.name}", is_settled, ADMIN_SECONDS)
            yield port if process.poll() is None else None
        finally:
            process.kill()


class SlowReader:
    """An export, requested as redis-cli does, of which only the first line is read until `finish`."""

    def __init__(self, port, login=None):
        self.connection = Connection(port, timeout=ADMIN_SECONDS)
        self.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        if login:
            self.connection.call("AUTH", *login)
        self.id = self.connection.call("CLIENT", "ID")
        self.connection.call("REPLCONF", "capa", "eof", "rdb-only", 1)
        self.connection.send(encode("SYNC"))
        self.stream = self.connection.sock.makefile("rb")
        while (line := self.stream.readline()) == b"\n":
            pass
        if not line.startswith(b"$EOF:"):
            self.close()
            raise ReplyError(line[1:].decode().strip())
        self.mark = line[5:].strip()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        """Disconnects."""
        self.stream.close()
        self.connection.close()

    def finish(self):
        """The file; `None` if it ends without its mark."""
        data = self.stream.read()
        return data.removesuffix(self.mark) if data.endswith(self.mark) else None


def export_threads(pid):
    """How many export sessions of a node hold snapshots."""
    count = 0
    for name in Path(f"/proc/{pid}/task").glob("*/comm"):
        try:
            count += name.read_text() == "export\n"
        except OSError:
            continue
    return count
