"""etcd's gRPC API without generated code: protobuf by field number, calls through grpcio, and raw HTTP/2."""

import socket
from collections import defaultdict

import grpc
import h2.config
import h2.connection
import h2.events

SECONDS = 120
RANGE = "/etcdserverpb.KV/Range"
RANGE_STREAM = "/etcdserverpb.KV/RangeStream"
PUT = "/etcdserverpb.KV/Put"
DELETE = "/etcdserverpb.KV/DeleteRange"
TXN = "/etcdserverpb.KV/Txn"
WATCH = "/etcdserverpb.Watch/Watch"


def _varint(number):
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def encode(fields):
    """A message from {number: value}. A value is an integer, bytes, a nested dict, or a list of those."""
    parts = []
    for number, values in fields.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                parts += [_varint(number << 3), _varint(value)]
            else:
                data = encode(value) if isinstance(value, dict) else value
                parts += [_varint(number << 3 | 2), _varint(len(data)), data]
    return b"".join(parts)


def decode(message):
    """{number: [values]} of a message. Nested messages stay encoded, as views of the original."""
    fields, view, at = defaultdict(list), memoryview(message), 0

    def varint():
        nonlocal at
        number = shift = 0
        while True:
            byte, at = view[at], at + 1
            number, shift = number | (byte & 0x7F) << shift, shift + 7
            if byte < 0x80:
                return number

    while at < len(view):
        key, value = varint(), varint()
        if key & 7 == 2:
            value, at = view[at : at + value], at + value
        fields[key >> 3].append(value)
    return fields


def channel(target, **options):
    """A grpcio channel without a size limit. Options are named without their prefix `grpc.`."""
    options = {"max_receive_message_length": -1, "enable_http_proxy": 0, **options}
    return grpc.insecure_channel(target, [(f"grpc.{name}", value) for name, value in options.items()])


def call(connection, method, request, **options):
    """The decoded answer to a unary call."""
    return decode(connection.unary_unary(method)(encode(request), timeout=SECONDS, **options))


def stream(connection, method, requests, **options):
    """The encoded answers of a streaming call, which has `cancel()`."""
    return connection.stream_stream(method)(map(encode, requests), timeout=SECONDS, **options)


def outcome(action):
    """The code and text with which a call ends."""
    try:
        action()
    except grpc.RpcError as error:
        return error.code().name, error.details()
    return "OK", None


class RawConnection:
    """An HTTP/2 connection that sends exactly the frames that it is told to."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), SECONDS)
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(validate_outbound_headers=False))
        self.h2.initiate_connection()
        self.events = []

    def close(self):
        """Closes the socket."""
        self.socket.close()

    def begin(self, method, request, end=True):
        """Queues a call with one request, and returns its stream's number."""
        number = self.h2.get_next_available_stream_id()
        head = {":method": "POST", ":scheme": "http", ":path": method, ":authority": "localhost"}
        self.h2.send_headers(number, [*head.items(), ("content-type", "application/grpc"), ("te", "trailers")])
        message = encode(request)
        self.h2.send_data(number, b"\0" + len(message).to_bytes(4, "big") + message, end_stream=end)
        return number

    def flush(self):
        """Sends what is queued."""
        self.socket.sendall(self.h2.data_to_send())

    def answer(self, number):
        """The next message on a stream, which has to fit into one frame. `None` if the stream or connection ends."""
        while True:
            for event in self.events:
                if isinstance(event, h2.events.ConnectionTerminated):
                    return None
                if getattr(event, "stream_id", None) != number:
                    continue
                if isinstance(event, h2.events.DataReceived):
                    self.events.remove(event)
                    return decode(event.data[5:])
                if isinstance(event, h2.events.StreamEnded | h2.events.StreamReset):
                    return None
            self.flush()
            if not (received := self.socket.recv(1 << 16)):
                return None
            self.events += self.h2.receive_data(received)
