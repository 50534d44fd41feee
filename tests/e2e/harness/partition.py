"""Partitions without root: every peer link goes through a TCP proxy that can hold its bytes."""

import socket
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

from . import proc
from .gateway import EVERY, WithGateway


def _sockets_of(pid):
    """The local ports of a process's IPv4 TCP sockets."""
    links = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            links.add(str(descriptor.readlink()))
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    return {int(row[1].split(":")[1], 16) for row in rows if f"socket:[{row[9]}]" in links}


class Partitioned(WithGateway):
    """Each node announces a proxy's port as its peer address, and listens on another one."""

    def __init__(self, settings=None):
        super().__init__(settings)
        self.hidden_base = proc.free_base_port(EVERY)
        self.isolated = None
        self.changed = threading.Condition()
        self.listeners = [socket.create_server((node.host, node.peer)) for node in self.nodes]
        for index in EVERY:
            threading.Thread(target=self._accept, args=(index,), daemon=True).start()

    def options(self, index):
        return [*super().options(index), "--set", f"listen.peer=127.0.0.1:{self.hidden_base + index}"]

    def destroy(self):
        super().destroy()
        for listener in self.listeners:
            with listener, suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def cut_off(self, index):
        """No byte passes between one node and the others. Connections stay open, as when packets are dropped."""
        self._isolate(index)
        try:
            yield
        finally:
            self._isolate(None)

    def _isolate(self, index):
        with self.changed:
            self.isolated = index
            self.changed.notify_all()

    def _accept(self, index):
        with suppress(OSError):
            while True:
                inbound, (_, source_port) = self.listeners[index].accept()
                threading.Thread(target=self._link, args=(inbound, source_port, index), daemon=True).start()

    def _link(self, inbound, source_port, index):
        with inbound, suppress(OSError):
            dialers = [
                node for node, process in list(self.processes.items()) if source_port in _sockets_of(process.pid)
            ]
            if not dialers:
                return
            with socket.create_connection(("127.0.0.1", self.hidden_base + index)) as outbound:
                ends = {index, *dialers}
                back = threading.Thread(target=self._copy, args=(outbound, inbound, ends), daemon=True)
                back.start()
                self._copy(inbound, outbound, ends)
                back.join()

    def _copy(self, source, target, ends):
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                with self.changed:
                    self.changed.wait_for(lambda: self.isolated not in ends)
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
