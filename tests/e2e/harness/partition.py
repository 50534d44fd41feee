"""Partitions without root: every peer link goes through a TCP proxy that can hold its bytes."""

import socket
import struct
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

from . import proc
from .gateway import EVERY, WithGateway

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1
# Of the inode in a reply: behind the netlink header, at the end of `inet_diag_msg`.
INODE_OFFSET = 16 + 68


def _remote_inode(connection: socket.socket) -> int:
    """The inode of the other end of a local IPv4 connection, by sock_diag(7).

    /proc/net/tcp lists every socket of the machine. Beside other tests, reading it can outlast a peer's handshake.
    """
    (source, source_port), (target, target_port) = connection.getpeername(), connection.getsockname()
    any_state = no_cookie = -1
    request = struct.pack("=BB2xi", socket.AF_INET, socket.IPPROTO_TCP, any_state)
    addresses = socket.inet_aton(source), socket.inet_aton(target)
    request += struct.pack("!HH16s16s4xq", source_port, target_port, *addresses, no_cookie)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST) + request)
        reply = kernel.recv(4096)
    if struct.unpack_from("=4xH", reply) != (SOCK_DIAG_BY_FAMILY,):
        raise ConnectionError("the other end is gone")
    return struct.unpack_from("=I", reply, INODE_OFFSET)[0]


def _has_socket(pid: int, inode: int) -> bool:
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            if str(descriptor.readlink()) == f"socket:[{inode}]":
                return True
    return False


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
                inbound, _ = self.listeners[index].accept()
                threading.Thread(target=self._link, args=(inbound, index), daemon=True).start()

    def _link(self, inbound, index):
        with inbound, suppress(OSError):
            inode = _remote_inode(inbound)
            dialers = [node for node, process in list(self.processes.items()) if _has_socket(process.pid, inode)]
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
