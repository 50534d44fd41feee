"""A receiver of OTLP over HTTP. It decodes exports with OpenTelemetry's own generated messages."""

import ssl
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1 import trace_pb2

from . import proc


@dataclass
class Span:
    """One span. IDs are hexadecimal, times are nanoseconds since the epoch."""

    trace: str
    id: str
    parent: str
    name: str
    kind: str
    node: int
    start: int
    end: int
    attributes: dict
    resource: dict
    failed: bool

    @property
    def seconds(self):
        """Its duration."""
        return (self.end - self.start) / 1e9

    def contains(self, other):
        """Whether the other span lies within this one."""
        return self.start <= other.start <= other.end <= self.end


class Trace:
    """The spans with one trace ID. Polder sends them in one export."""

    def __init__(self, spans):
        self.spans = spans
        self.by_id = {span.id: span for span in spans}
        self.roots = [span for span in spans if span.parent not in self.by_id]
        self.root = self.roots[0]

    def named(self, name):
        """The spans of one stage."""
        return [span for span in self.spans if span.name == name]

    def path(self, span):
        """The names from the root down to a span, such as `SET/forward/execute`."""
        return span.name if span in self.roots else f"{self.path(self.by_id[span.parent])}/{span.name}"

    def paths(self):
        """The distinct paths of all spans."""
        return {self.path(span) for span in self.spans}


def _attributes(pairs):
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in pairs}


def _decode(body):
    for of_node in ExportTraceServiceRequest.FromString(body).resource_spans:
        resource = _attributes(of_node.resource.attributes)
        for span in (span for scope in of_node.scope_spans for span in scope.spans):
            yield Span(
                trace=span.trace_id.hex(),
                id=span.span_id.hex(),
                parent=span.parent_span_id.hex(),
                name=span.name,
                kind=trace_pb2.Span.SpanKind.Name(span.kind).removeprefix("SPAN_KIND_"),
                node=int(resource["service.instance.id"]),
                start=span.start_time_unix_nano,
                end=span.end_time_unix_nano,
                attributes=_attributes(span.attributes),
                resource=resource,
                failed=span.status.code == trace_pb2.Status.STATUS_CODE_ERROR,
            )


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        receiver = self.server.receiver
        body = self.rfile.read(int(self.headers["Content-Length"]))
        receiver.answers.wait()
        status = receiver.statuses.pop(0) if receiver.statuses else 200
        if (self.path, self.headers["Content-Type"]) != ("/v1/traces", "application/x-protobuf"):
            status = 404
        if status == 200:
            receiver.headers = self.headers
            receiver.bodies.append(body)
            receiver.spans += list(_decode(body))
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class _Server(ThreadingHTTPServer):
    def handle_error(self, *_):
        """A node that is killed resets its connection. An export that cannot be decoded shows as a missing trace."""


class Receiver:
    """Listens on a free port, with TLS if it is given a certificate and its key."""

    def __init__(self, pair=None):
        self.spans, self.bodies, self.headers = [], [], None
        # The statuses of the next answers; 200 afterwards.
        self.statuses = []
        # While it is clear, the receiver hangs.
        self.answers = threading.Event()
        self.answers.set()
        self.server = _Server(("127.0.0.1", 0), _Handler)
        self.server.receiver = self
        if pair:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*pair)
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.url = f"{'https' if pair else 'http'}://127.0.0.1:{self.server.server_port}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.answers.set()
        self.server.shutdown()
        self.server.server_close()

    def find(self, trace_id):
        """The spans of a trace that have arrived."""
        return [span for span in self.spans if span.trace == trace_id]

    def trace(self, trace_id):
        """Waits for a trace."""
        return Trace(proc.wait_for(f"trace {trace_id}", lambda: self.find(trace_id)))
