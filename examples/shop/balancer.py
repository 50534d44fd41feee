"""A load balancer that follows the registry. Several of them accept from one inherited socket."""

import argparse
import logging
import random
import socket
import time

import registry
from cluster import RETRY_PAUSE_SECONDS, Cluster, send
from serving import Handler, Server, set_up_logging, start_thread

log = logging.getLogger(__name__)

# How long a request is tried. It outlasts an instance's own attempts to reach Polder.
RETRY_SECONDS = 30.0
REQUEST_HEADERS = ("Content-Type", "Cookie")
RESPONSE_HEADERS = ("Content-Type", "Set-Cookie", "Served-By")


class Proxy(Handler):
    instances: tuple[tuple[str, int], ...] = ()

    def respond(self, body: bytes) -> None:
        """Tries instances until one answers. Every request of the shop is safe to repeat."""
        headers = {name: self.headers[name] for name in REQUEST_HEADERS if name in self.headers}
        deadline = time.monotonic() + RETRY_SECONDS
        while time.monotonic() < deadline:
            instances = Proxy.instances
            for host, port in random.sample(instances, len(instances)):
                response = send(host, port, (self.command, self.path, body), headers, RETRY_SECONDS)
                if response and response.status != 503:
                    passed = {name: response.headers[name] for name in RESPONSE_HEADERS if name in response.headers}
                    self.reply(response.status, response.body, passed)
                    return
            time.sleep(RETRY_PAUSE_SECONDS)
        self.reply(503, b'{"error": "no instance answers"}', {"Content-Type": "application/json"})


def follow(consul: Cluster) -> None:
    for instances in registry.watch_instances(consul):
        if tuple(instances) != Proxy.instances:
            log.info("instances: %s", instances)
        Proxy.instances = tuple(instances)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--socket", type=int, required=True, help="the file descriptor of the listening socket")
    parser.add_argument("--consul", type=int, nargs="+", required=True, help="the nodes' Consul ports")
    options = parser.parse_args()
    set_up_logging()
    start_thread(lambda: follow(Cluster(options.consul)))
    listener = socket.socket(fileno=options.socket)
    server = Server(listener.getsockname(), Proxy, bind_and_activate=False)
    server.socket.close()
    server.socket = listener
    server.serve_forever()


if __name__ == "__main__":
    main()
