"""A receiver of alerts, and calls of `polder alerts` and `polder events`."""

import json
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from . import proc
from .cluster import ADMIN_SECONDS


class Receiver:
    """An HTTP server that keeps the JSON bodies that it accepts."""

    def __init__(self, tls=None, host="127.0.0.1"):
        self.status = 200
        # Cleared, it makes requests hang.
        self.answering = threading.Event()
        self.answering.set()
        self.attempts = 0
        self.accepted = []
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                receiver.attempts += 1
                status = receiver.status
                receiver.answering.wait()
                if status == 200:
                    receiver.accepted.append((self.path, self.headers, body))
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer((host, 0), Handler)
        self.server.handle_error = lambda *_: None
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://{host}:{self.server.server_port}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.answering.set()
        self.server.shutdown()
        self.server.server_close()

    def bodies(self):
        """The accepted bodies, in order."""
        return [body for _, _, body in list(self.accepted)]

    def statuses(self, fingerprint):
        """What a webhook was told about one alert, in order."""
        return [body["status"] for body in self.bodies() if body["fingerprint"] == fingerprint]


def polder(system, index, *words):
    """The JSON output of a command that must succeed."""
    command = [*system.command, *words, "--json", "--http", f"{system.nodes[index].host}:{system.nodes[index].http}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=ADMIN_SECONDS)
    if done.returncode:
        raise RuntimeError(f"polder {' '.join(words)}: {done.stderr}")
    return json.loads(done.stdout)


def alerts(system, index):
    """`GET /alerts`."""
    return json.loads(system.get(index, "/api/v1/alerts")[1])


def firing(system, index):
    """The firing alerts that a node knows, by fingerprint."""
    name = lambda alert: "/n".join([alert["rule"], *alert["labels"].values()])
    return {name(alert): alert for alert in alerts(system, index)["alerts"] if alert["state"] == "firing"}


def wait_delivered(system):
    """Waits until no running node knows of a queued notification. Only then can the evaluator be killed without a repeat."""
    queues = lambda: [
        receiver["queued"] for index in system.processes for receiver in alerts(system, index)["receivers"]
    ]
    proc.wait_for("empty queues", lambda: not any(queues()))


def evaluator(system):
    """The index of the evaluator, once all running nodes agree on one of them."""

    def agreed():
        named = {alerts(system, index)["evaluator"] for index in system.processes}
        return len(named) == 1 and (node := named.pop()) and node - 1 in system.processes and node

    return proc.wait_for("an evaluator", agreed) - 1


def events(system, index, *words):
    """The events of all reachable nodes, oldest first."""
    return polder(system, index, "events", "--limit", "2000", *words)["events"][::-1]
