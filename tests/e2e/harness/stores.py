"""MinIO, and a proxy in front of it that fails on demand."""

import http.client
import os
import subprocess
import tempfile
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from . import conda, proc

BUCKET = "backups"
ACCESS_KEY, SECRET_KEY = "polder-test", "polder-test-secret"
ERRORS = {"busy": (503, "SlowDown"), "full": (507, "XMinioStorageFull")}
SLOW_SECONDS = 1.5


class Minio:
    """A server with one bucket."""

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory(prefix="polder-minio-")
        root = Path(self.folder.name)
        (root / "data" / BUCKET).mkdir(parents=True)
        self.credentials = root / "credentials"
        self.credentials.write_text(
            f"[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n"
        )
        self.port = proc.free_base_port([0])
        variables = {
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
        }
        words = ["server", "--quiet", "--address", f"127.0.0.1:{self.port}", root / "data"]
        self.process = subprocess.Popen(
            [conda.program("minio-2025", "minio"), *words],
            env=os.environ | variables | {"HOME": str(root)},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            proc.wait_for("MinIO", self._is_ready, 60)
        except BaseException:
            self.__exit__()
            raise
        return self

    def _is_ready(self):
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=5)) as server:
                server.request("GET", "/minio/health/cluster")
                return server.getresponse().status == 200
        except OSError:
            return False

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.folder.cleanup()

    def url(self, prefix, port=None, bucket=BUCKET, credentials=None):
        return f"s3://{bucket}/{prefix}?endpoint=http://127.0.0.1:{port or self.port}&credentials={credentials or self.credentials}"


class FaultyProxy:
    """Relays to a store. `mode` is `None`, `slow`, `away`, `busy`, `full`, or `mute`, in which requests succeed without an answer."""

    def __init__(self, store):
        self.store, self.mode, self.faults = store, None, 0
        proxy = self

        class Handler(BaseHTTPRequestHandler):
            def relay(self):
                proxy.relay(self)

            do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = relay

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self.server.server_port

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def relay(self, request):
        body, mode = request.rfile.read(int(request.headers.get("Content-Length", 0))), self.mode
        self.faults += mode is not None
        if mode == "away":
            return
        if mode in ERRORS:
            status, code = ERRORS[mode]
            answer, headers = f"<Error><Code>{code}</Code><Message>injected</Message></Error>".encode(), []
        else:
            time.sleep(SLOW_SECONDS if mode == "slow" else 0)
            with closing(http.client.HTTPConnection("127.0.0.1", self.store.port, timeout=60)) as store:
                store.request(request.command, request.path, body, dict(request.headers))
                response = store.getresponse()
                status, answer = response.status, response.read()
                headers = [
                    pair
                    for pair in response.getheaders()
                    if pair[0].lower() in ("etag", "last-modified", "content-type")
                ]
        if mode == "mute" and request.command == "PUT":
            return
        try:
            request.send_response(status)
            for name, value in [*headers, ("Content-Length", str(len(answer)))]:
                request.send_header(name, value)
            request.end_headers()
            request.wfile.write(answer)
        except OSError:
            request.close_connection = True
