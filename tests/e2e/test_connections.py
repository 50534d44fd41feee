"""Clients that close early, or change their protocol, on every node and on Valkey 9.1."""

import contextlib
import socket

import pytest

from .harness.nodes import Nodes
from .harness.proc import wait_for
from .harness.resp import Connection, Lost, ask, encode
from .later_commands import reference


@pytest.fixture(scope="module")
def ports():
    with Nodes({}, nodes=3).start() as system, reference("valkey-9.1", "valkey-server") as valkey:
        yield [*(node.redis for node in system.nodes), valkey]


@pytest.fixture(params=range(4), ids=["n1", "n2", "n3", "valkey"])
def port(request, ports):
    ask(ports[request.param], "FLUSHALL")
    return ports[request.param]


def pipeline(*lines):
    return b"".join(encode(*line.split()) for line in lines)


def replies_until_closed(client):
    replies = []
    with contextlib.suppress(Lost):
        while True:
            replies.append(client.read())
    return replies


def half_closed(port, *lines):
    with Connection(port) as client:
        client.send(pipeline(*lines))
        client.sock.shutdown(socket.SHUT_WR)
        return replies_until_closed(client)


def blocked_clients(port):
    return sum(b" flags=b " in line for line in ask(port, "CLIENT", "LIST").splitlines())


def test_a_half_closed_client_gets_the_replies_before_a_blocked_command(port):
    assert half_closed(port, "INCR a", "INCR a", "BLPOP none 0", "INCR a") == [1, 2]
    assert half_closed(port, "INCR a", "WAIT 9 0", "INCR a") == [3]
    assert ask(port, "GET", "a") == b"3"


def test_a_half_closed_client_goes_on_behind_a_wait_that_is_met(port):
    first, _replicas, last = half_closed(port, "INCR a", "WAIT 0 0", "INCR a")
    assert [first, last] == [1, 2]


def test_a_half_closed_client_gets_every_element_that_it_pops(port):
    elements = [b"%d" % number for number in range(50)]
    ask(port, "RPUSH", "list", *elements)
    popped = [reply[1] for _ in elements for reply in half_closed(port, "BLPOP list 0")]
    assert popped + ask(port, "LRANGE", "list", 0, -1) == elements


@pytest.mark.parametrize("queued_bytes", [1, 70_000, 3_000_000])
def test_a_closed_client_stops_blocking_however_much_input_it_has_left(port, queued_bytes):
    with Connection(port) as client:
        client.send(pipeline("BLPOP list 0", "SET a " + "x" * queued_bytes))
        wait_for("the client to block", lambda: blocked_clients(port) == 1)
    wait_for("the client to go", lambda: blocked_clients(port) == 0)
    assert [ask(port, "RPUSH", "list", "v"), ask(port, "LLEN", "list"), ask(port, "EXISTS", "a")] == [1, 1, 0]


@pytest.mark.parametrize("port", range(3), ids=["n1", "n2", "n3"], indirect=True)
def test_input_behind_a_blocked_command_runs_after_it(port):
    with Connection(port) as client:
        client.send(pipeline("BLPOP list 0", *["APPEND a " + "x" * 1_000] * 300))
        wait_for("the client to block", lambda: blocked_clients(port) == 1)
        ask(port, "RPUSH", "list", "v")
        assert [client.read() for _ in range(301)] == [[b"list", b"v"], *range(1_000, 300_001, 1_000)]


def test_a_client_that_kills_itself_runs_no_further_command(port):
    with Connection(port) as client:
        client.send(pipeline(f"CLIENT KILL ID {client.call('CLIENT', 'ID')} SKIPME no", "INCR a"))
        assert replies_until_closed(client) == [1]
    assert ask(port, "EXISTS", "a") == 0


@pytest.mark.parametrize("switch", ["RESET", "HELLO 2"])
def test_queued_messages_keep_their_protocol(port, switch):
    def read_until(ending):
        received = b""
        while ending not in received:
            chunk = client.sock.recv(1 << 20)
            assert chunk, "the connection was closed"
            received += chunk
        return received

    with Connection(port) as client:
        client.send(pipeline("HELLO 3", "SUBSCRIBE c"))
        read_until(b"subscribe\r\n$1\r\nc\r\n:1\r\n")
        for _ in range(40):
            ask(port, "PUBLISH", "c", "x" * 100_000)
        client.send(pipeline(switch, "PING the-end"))
        assert read_until(b"the-end").count(b">3\r\n$7\r\nmessage") == 40
