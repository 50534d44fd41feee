"""Corners of everyday commands. Each case runs on Polder and on Valkey 9.1."""

import itertools

import pytest

from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError
from .later_commands import reference


@pytest.fixture(scope="module")
def ports():
    with Nodes({}, nodes=1).start() as system, reference("valkey-9.1", "valkey-server") as valkey:
        yield system.nodes[0].redis, valkey


def replies(port, lines):
    with Connection(port) as client:
        client.call("FLUSHALL")
        answers = client.pipeline([line.split() for line in lines])
    return [str(answer) if isinstance(answer, ReplyError) else answer for answer in answers]


def numbers(count, form="{}"):
    return " ".join(form.format(n * 7919 % 1000 - 300) for n in range(count))


def sorts():
    yield from (f"RPUSH list {numbers(400)}", f"ZADD zset {numbers(400, '{0} m{0}')}", "RPUSH short a b c")
    for key, offset, limit, order in itertools.product(
        ("list", "zset", "short"), (-1, 0, 2, 395, 400), (-1, 0, 1, 10), ("ASC", "DESC")
    ):
        yield f"SORT {key} BY nosort LIMIT {offset} {limit} {order}"


def weights():
    yield from ("ZADD a 3 x 2 y inf z", "ZADD b inf x -inf y 1 z 0 more")
    for command, pair, how in itertools.product(("ZINTER", "ZUNION"), ("1 0", "0 1", "0 0"), ("SUM", "MIN", "MAX")):
        yield f"{command} 2 a b WEIGHTS {pair} AGGREGATE {how} WITHSCORES"


CASES = {
    "refused-exec": ["EXEC x", "WATCH k", "MULTI", "SET k 1", "EXEC x", "GET k", "SET k 2", "MULTI", "GET k", "EXEC"],
    "idle-ltrim": ["RPUSH l a b", "WATCH l", "LTRIM l 0 -1", "MULTI", "LLEN l", "EXEC"],
    "infinite-scores": list(weights()),
    "integer-sets": [f"SADD a {numbers(20)}", f"SADD b {numbers(500)}", "SMEMBERS a", "SMEMBERS b", "SINTER a b"],
    "unsorted-pages": list(sorts()),
}


@pytest.mark.parametrize("name", CASES)
def test_replies_equal_valkeys(ports, name):
    ours, theirs = (list(zip(CASES[name], replies(port, CASES[name]), strict=True)) for port in ports)
    assert ours == theirs


@pytest.mark.parametrize(
    ("fill", "draw"),
    [("SADD s", "SRANDMEMBER s"), ("HSET h", "HRANDFIELD h"), ("ZADD z", "ZRANDMEMBER z"), ("MSET", "RANDOMKEY")],
)
def test_draws_in_a_pipeline_are_independent(ports, fill, draw):
    for port in ports:
        replies(port, [f"{fill} {numbers(1000, '{0} {0}')}"])
        with Connection(port) as client:
            assert len(set(client.pipeline([draw.split()] * 20))) > 10
