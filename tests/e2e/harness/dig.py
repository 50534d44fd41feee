"""DNS questions through `dig`, and raw packets for what no client would send."""

import re
import socket
import struct
import subprocess
from dataclasses import dataclass, field

from . import proc

LOOPBACK = "127.0.0.1"
HEADER = struct.Struct("!6H")
RESPONSE_FLAG, CODE_MASK = 0x8000, 0xF


@dataclass
class Reply:
    """A response as `dig` shows it. A record is "NAME TTL TYPE DATA"."""

    status: str
    flags: set[str]
    size: int
    has_edns: bool
    answer: list[str] = field(default_factory=list)
    authority: list[str] = field(default_factory=list)
    additional: list[str] = field(default_factory=list)

    def data(self) -> list[str]:
        """The sorted data of the answers."""
        return sorted(record.split(" ", 3)[3] for record in self.answer)

    def negative(self) -> str | None:
        """NXDOMAIN or NODATA, if the response has no answer and an SOA."""
        if self.answer or [record.split()[2] for record in self.authority] != ["SOA"]:
            return None
        return {"NOERROR": "NODATA"}.get(self.status, self.status)


class NoReply(Exception):
    """`dig` got no response, or one that it finds malformed."""


def dig(port: int, *words: str, server: str = LOOPBACK) -> Reply:
    """Asks once, as in `dig(8600, "web.service.consul", "SRV", "+tcp")`."""
    command = ["dig", "-r", f"@{server}", "-p", str(port), "+tries=1", f"+timeout={proc.DEADLINE_SECONDS:.0f}", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0 or re.search("malformed|extra bytes|bad packet|mismatch", done.stdout):
        raise NoReply(f"dig {' '.join(words)}: {done.stdout[-400:]}{done.stderr}")
    return _parse(done.stdout)


def _parse(text: str) -> Reply:
    status, flags, size = (re.search(p, text)[1] for p in (r"status: (\w+)", r";; flags:([a-z ]*);", r"rcvd: (\d+)"))
    reply, section = Reply(status, set(flags.split()), int(size), "; EDNS:" in text), None
    for line in text.splitlines():
        if heading := re.fullmatch(r";; (ANSWER|AUTHORITY|ADDITIONAL) SECTION:", line):
            section = getattr(reply, heading[1].lower())
        elif line and not line.startswith(";"):
            name, ttl, _class, *rest = line.split()
            section.append(" ".join([name, ttl, *rest]))
    return reply


def query(number: int, name: str, record_type: int = 1) -> bytes:
    """A packet with one question, whose id is `number`."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in [*name.split("."), ""])
    return HEADER.pack(number, 0, 1, 0, 0, 0) + labels + struct.pack("!2H", record_type, 1)


def header(packet: bytes) -> tuple[int, int, int]:
    """The id, the response code and the number of answers."""
    number, flags, _, answers, _, _ = HEADER.unpack_from(packet)
    return number, flags & CODE_MASK, answers


def connect(port: int, kind: socket.SocketKind) -> socket.socket:
    """A UDP or TCP socket that is connected to a port on loopback."""
    connection = socket.socket(socket.AF_INET, kind)
    connection.settimeout(proc.DEADLINE_SECONDS)
    connection.connect((LOOPBACK, port))
    return connection


def framed(packet: bytes) -> bytes:
    """A packet as TCP carries it."""
    return struct.pack("!H", len(packet)) + packet


def read_framed(connection: socket.socket) -> bytes | None:
    """The next packet of a TCP connection; `None` when the server has closed it."""
    try:
        length = int.from_bytes(_read(connection, 2))
        return _read(connection, length)
    except (EOFError, ConnectionResetError):
        return None


def _read(connection: socket.socket, length: int) -> bytes:
    received = b""
    while len(received) < length:
        if not (piece := connection.recv(length - len(received))):
            raise EOFError
        received += piece
    return received
