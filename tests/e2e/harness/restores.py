"""Running `polder restore`, and holding one in the middle."""

import http.client
import json
import subprocess
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from . import proc
from .cluster import ADMIN_SECONDS, BINARY


def start(address, *words, environment=None):
    """Starts a command with `--json` against an admin port."""
    command = [BINARY, *map(str, words), "--json", "--http", address]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment)


def ended(process):
    """The exit code and the JSON output of a command. Without any, its error output stands in."""
    try:
        out, errors = process.communicate(timeout=ADMIN_SECONDS)
    finally:
        process.kill()
    return process.returncode, json.loads(out) if out else {"error": {"code": None, "message": errors}}


def polder(node, *words, environment=None):
    """Runs a command to its end."""
    return ended(start(f"{node.host}:{node.http}", *words, environment=environment))


def succeeds(node, *words, environment=None):
    """The JSON output of a command that must succeed."""
    code, output = polder(node, *words, environment=environment)
    if code != 0:
        raise RuntimeError(f"polder {' '.join(map(str, words))} ends with {code}: {output}")
    return output


class HeldRestore:
    """A restore behind a proxy, which lets its first part through and holds the later ones until `release`.

    The proxy also drops the answer to the first part, so that it is sent twice.
    """

    def __init__(self, node, *words, command=("restore",)):
        self.node, self.parts = node, 0
        self.is_held, self.is_released = threading.Event(), threading.Event()
        self.lock = threading.Lock()
        held = self

        class Handler(BaseHTTPRequestHandler):
            def relay(self):
                held.relay(self)

            do_GET = do_POST = do_PUT = do_DELETE = relay

            def log_message(self, *_):
                pass

        self.proxy = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.proxy.server_port}"
        threading.Thread(target=self.proxy.serve_forever, args=(0.01,), daemon=True).start()
        self.process = start(self.address, *command, *words)

    def __enter__(self):
        try:
            proc.wait_for(
                "a second part", lambda: self.is_held.is_set() or self.process.poll() is not None, ADMIN_SECONDS
            )
            if not self.is_held.is_set():
                raise RuntimeError(f"the restore has ended: {ended(self.process)}")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.is_released.set()
        self.proxy.shutdown()
        self.proxy.server_close()

    def release(self):
        """Lets the restore run to its end: its exit code and its output."""
        self.is_released.set()
        return ended(self.process)

    def relay(self, request):
        """Passes one request on to the node."""
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        with self.lock:
            self.parts += request.command == "PUT"
            part = self.parts if request.command == "PUT" else 0
        if part > 2:
            self.is_held.set()
            self.is_released.wait()
        try:
            with closing(http.client.HTTPConnection(self.node.host, self.node.http, timeout=ADMIN_SECONDS)) as node:
                node.request(request.command, request.path, body, dict(request.headers))
                response = node.getresponse()
                status, answer = response.status, response.read()
            if request.path.endswith("/cluster/map"):
                # Otherwise the parts would go straight to their leaders.
                found = json.loads(answer)
                found["nodes"] = {number: record | {"http": self.address} for number, record in found["nodes"].items()}
                answer = json.dumps(found).encode()
            if part != 1:
                request.send_response(status)
                request.send_header("Content-Length", str(len(answer)))
                request.end_headers()
                request.wfile.write(answer)
        except OSError:
            request.close_connection = True
