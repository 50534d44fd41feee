"""Behind a balancer that sends its PROXY header with the client's first bytes, as AWS' does, and that drops idle flows."""

import select
import socket
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from .harness import dig, proc
from .harness.nodes import Nodes
from .harness.resp import encode
from .harness.secure import SecureNodes
from .test_consul_agents import LOOPBACK, PROXY, STRANGER, V1, V2, exchange, get

SETTINGS = {"trusted_proxies.proxy_protocol": PROXY, "namespaces.cluster.shards": 1}
CLIENT = b" addr=127.0.0.77:4711 "
# Longer than a header may take once it has begun.
SILENCE_SECONDS = 4


@pytest.fixture(scope="module")
def node():
    with Nodes(SETTINGS, nodes=1, discovery=True).start() as system:
        yield system.nodes[0]


@pytest.fixture
def connect():
    """Opens a connection that lasts until the end of the test."""
    with ExitStack() as stack:
        yield lambda port, source=PROXY: stack.enter_context(
            socket.create_connection((LOOPBACK, port), proc.DEADLINE_SECONDS, (source, 0))
        )


def answer(connection, request):
    connection.sendall(request)
    return connection.recv(65536)


def closed(connections):
    """The positions of the silent connections that the node has ended."""
    poll = select.poll()
    for connection in connections:
        poll.register(connection, select.POLLIN)
    ended = dict(poll.poll(0))
    return [position for position, connection in enumerate(connections) if connection.fileno() in ended]


def test_a_header_may_come_late_but_not_slowly(node, connect):
    cases = [
        (connect(node.redis), encode("CLIENT", "INFO"), CLIENT),
        (connect(node.cluster), encode("CLIENT", "INFO"), CLIENT),
        (connect(node.consul), get("/v1/agent/self"), b'"NodeName":"ip-127-0-0-77"'),
        (connect(node.http), get("/livez"), b" 200 "),
        (connect(node.etcd), get("/version"), b" 200 "),
        (connect(node.dns), dig.framed(dig.query(7, "c0000201.addr.consul")), bytes([192, 0, 2, 1])),
    ]
    with SecureNodes(SETTINGS, nodes=1).start() as secure:
        before_tls, direct, stalled = connect(secure.nodes[0].redis), connect(node.redis), connect(node.redis)
        stalled.sendall(V1[:20])
        time.sleep(SILENCE_SECONDS)
        before_tls.sendall(V2)
        with secure.context().wrap_socket(before_tls, server_hostname=LOOPBACK) as connection:
            assert CLIENT in answer(connection, encode("CLIENT", "INFO"))
    for connection, request, expected in cases:
        assert expected in answer(connection, V2 + request)
    assert f" addr={PROXY}:".encode() in answer(direct, encode("CLIENT", "INFO"))
    proc.wait_for("the end of the incomplete header's connection", lambda: closed([stalled]))


def test_silent_connections_keep_nobody_waiting_and_stay_usable(node, connect):
    silent = [connect(node.redis) for _ in range(600)]
    assert CLIENT in exchange(node.redis, PROXY, V1 + encode("CLIENT", "INFO"))
    assert exchange(node.redis, STRANGER, encode("PING")) == b"+PONG\r\n"
    assert closed(silent) == []
    assert all(CLIENT in answer(connection, V1 + encode("CLIENT", "INFO")) for connection in silent)


def test_silent_connections_count_in_the_limit_and_the_oldest_give_way(connect):
    with Nodes({**SETTINGS, "limits.max_clients": 100}, nodes=1).start() as system:
        node = system.nodes[0]
        served = [connect(node.redis) for _ in range(40)]
        assert all(answer(connection, V1 + encode("PING")) == b"+PONG\r\n" for connection in served)
        # The Redis ports share one limit.
        silent = [connect(node.redis) for _ in range(50)]
        assert exchange(node.redis, STRANGER, encode("PING")) == b"+PONG\r\n"
        silent += [connect(node.cluster) for _ in range(50)]
        assert exchange(node.cluster, STRANGER, encode("PING")) == b"+PONG\r\n"
        proc.wait_for("the oldest to be closed", lambda: set(closed(silent)) >= set(range(41)))
        assert closed(silent[50:] + served) == []

        # 32 more may wait to be refused.
        silent = [connect(node.etcd) for _ in range(150)]
        assert b" 200 " in exchange(node.etcd, STRANGER, get("/version"))
        proc.wait_for("the oldest to be closed", lambda: closed(silent) == list(range(151 - 132)))


def test_an_idle_connection_is_probed_within_30_seconds(node, connect):
    def seconds_to_probe(port, connection):
        ends = f"0100007F:{port:04X} 0100007F:{connection.getsockname()[1]:04X} 01 "
        line = next(line for line in Path("/proc/net/tcp").read_text().splitlines() if ends in line)
        kind, hundredths = line.split()[5].split(":")
        assert kind == "02", "the timer is not that of keepalive"
        return int(hundredths, 16) / 100

    for port in (node.etcd, node.consul, node.http):
        assert seconds_to_probe(port, connect(port, LOOPBACK)) <= 30
