"""What the balancer and the web instances share as HTTP servers."""

import logging
import os
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

log = logging.getLogger(__name__)

BODY_BYTES_MAX = 4096


class Server(ThreadingHTTPServer):
    request_queue_size = 128


class Handler(BaseHTTPRequestHandler):
    """Reads one request from a connection, and passes it to `respond`."""

    timeout = 10

    def respond(self, body: bytes) -> None:
        raise NotImplementedError

    def do_GET(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            self.send_error(413)
            return
        body = self.rfile.read(int(length))
        if len(body) == int(length):
            self.respond(body)

    do_POST = do_PUT = do_DELETE = do_GET

    def reply(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        try:
            self.end_headers()
            self.wfile.write(body)
        except ConnectionError:
            log.info("the client of %r left", self.requestline)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Keeps no access log."""


def start_thread(task: Callable[[], None]) -> None:
    """Runs an endless task. If it fails, the process ends, and the supervisor starts a new one."""

    def run() -> None:
        try:
            task()
        except Exception:
            log.exception("a background task failed")
        os._exit(1)

    threading.Thread(target=run, daemon=True).start()


def set_up_logging() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
