"""Scripts and small requests give the same answers on eight shards as on one, at a cost that follows what they use."""

import re
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest

from .harness import subjects
from .harness.contents import connect
from .harness.nodes import Nodes
from .harness.resp import Connection, ReplyError, ask
from .harness.restores import succeeds

# Each of these keys is on another shard.
A, B, C = "b", "c", "d"
LINKS = 300
# More instructions than a guess may use.
WORK = "for _ = 1, 2e6 do end"


@pytest.fixture(scope="module")
def grown():
    with Nodes(subjects.SETTINGS, nodes=1).start() as nodes:
        succeeds(nodes.nodes[0], "namespace", "set", "default", "--shards", 8)
        yield nodes.nodes[0]
        assert nodes.dead() == {}


@pytest.fixture
def client(grown):
    client = connect(grown)
    # Round trips count towards the time limit, and a busy machine makes them slow.
    client.config_set("busy-reply-threshold", 60_000)
    client.flushall()
    client.function_flush()
    return client


def load(client, variables, body):
    code = f"#!lua name=lib\n{variables}\nredis.register_function('f', function(keys, args) {body} end)"
    client.function_load(code, replace=True)


def chain(client, links=LINKS):
    client.mset({f"link:{n}": f"link:{n + 1}" for n in range(links)})


def test_library_variables_hold_only_true_values(client):
    client.mset({B: "real", C: "real"})
    client.hset("large", mapping={n: "real" for n in range(1_000)})
    for read in (f"'GET', '{B}'", f"'GET', '{C}'", "'HGET', 'large', 500"):
        load(client, "local cached", f"cached = cached or redis.call({read}) or 'default' return cached")
        assert [client.fcall("f", 2, A, "large") for _ in range(2)] == [b"real"] * 2


@pytest.mark.parametrize("keys", [(A,), (A, B)])
def test_a_function_runs_once(client, keys):
    chain(client, 20)
    follow = "local at = 'link:0' while at do at = redis.call('GET', at) end"
    for _ in range(2):
        load(client, "local calls = {}", f"calls[#calls + 1] = true {follow} redis.call('INCR', keys[1]) return #calls")
        assert [client.fcall("f", len(keys), *keys) for _ in range(3)] == [1, 2, 3]


def test_contending_functions_run_once_each(grown, client):
    # The calls share a coordinator. Some stay on its shard, and the others lose locks to the writers.
    load(client, "local n = 0", "n = n + 1 for _, key in ipairs(args) do redis.call('INCR', key) end return n")

    def call(number):
        with Connection(grown.redis) as connection:
            if number >= 6:
                return [connection.call("MSET", C, 0, B, 0) for _ in range(60)] and []
            others = [(), (B, C), (C, f"other:{number}", B)][number % 3]
            return [connection.call("FCALL", "f", 1, f"{{{A}}}:{number}", *others) for _ in range(30)]

    with ThreadPoolExecutor(8) as pool:
        assert sorted(n for numbers in pool.map(call, range(8)) for n in numbers) == list(range(1, 181))


@pytest.mark.parametrize(
    "loop",
    [
        "while step() do end",
        "while select(2, pcall(step)) do end",
        "for _ in step do end",
        "local t = setmetatable({}, {__index = step}) while t.next do end",
        "table.sort({1, 2}, function() while step() do end end)",
        "coroutine.wrap(function() while step() do end end)()",
    ],
)
def test_a_chain_is_followed_from_anywhere_in_lua(client, loop):
    chain(client)
    step = "local function step() at = at and redis.call('GET', at) or nil n = n + (at and 1 or 0) return at end"
    assert client.eval(f"local at, n = 'link:0', 0 {step} {loop} return n", 0) == LINKS


def test_a_script_does_its_work_once_however_long_its_chain(client):
    chain(client, 1_000)
    # Starting over at each link would repeat the work until the time limit.
    script = "for _ = 1, 5e7 do end local at, last = 'link:0' while at do last, at = at, redis.call('GET', at) end return last"
    assert client.eval(script, 2, A, B) == b"link:1000"


def test_a_loop_ends_as_it_would_on_true_values(client):
    jobs = [f"{n:0104}".encode() for n in range(100)]
    client.zadd("schedule", dict.fromkeys(jobs, 1))
    drain = """local n = 0 while true do
        local job = redis.call('ZRANGE', KEYS[1], 0, 0)[1]
        if not job then return n end
        redis.call('ZREM', KEYS[1], job) redis.call('RPUSH', KEYS[2], job) n = n + 1 end"""
    assert client.eval(drain, 2, "schedule", "queue") == len(jobs)
    assert client.lrange("queue", 0, -1) == jobs
    client.set(B, 10)
    count = f"local s, i = tonumber(redis.call('GET', '{B}')) or 0, 0 while i < 100 do i = i + s end return i"
    assert client.eval(count, 1, A) == 100


def runs(node):
    with urlopen(f"http://127.0.0.1:{node.http}/metrics") as page:
        return int(re.search(rb"^polder_cross_shard_runs_total (\d+)", page.read(), re.MULTILINE)[1])


def test_a_loop_over_a_sorted_set_fetches_its_jobs_together(grown, client):
    jobs = [f"job:{n:0100}" for n in range(500)]
    client.mset(dict.fromkeys(jobs, "payload"))
    client.zadd("schedule", dict.fromkeys(jobs, 1))
    drain = """local n = 0 while true do
        local job = redis.call('ZRANGE', 'schedule', 0, 0)[1]
        if not job then return n end
        redis.call('ZREM', 'schedule', job) redis.call('RPUSH', 'out:' .. job, redis.call('GET', job)) n = n + 1 end"""
    before = runs(grown)
    assert client.eval(drain, 0) == len(jobs)
    assert runs(grown) - before < len(jobs) / 2


def test_a_suspended_script_keeps_its_writes_and_counts(client):
    chain(client, 40)
    client.rpush(C, *range(1_000))
    script = f"""{WORK} local at = 'link:0'
        while at do
            redis.call('RPUSH', 'list:' .. at, string.rep('x', 5000), redis.call('LPOP', '{C}'))
            at = redis.call('GET', at)
        end
        return redis.call('DBSIZE')"""
    assert client.pipeline().set(A, 1).eval(script, 0).llen(C).execute() == [True, 83, 959]
    assert [client.lindex(f"list:link:{n}", 1) for n in range(41)] == [b"%d" % n for n in range(41)]


def test_what_only_a_guess_reads_does_not_fail_a_script(client):
    client.set(B, 1)
    for n in range(5):
        client.set(f"large:{n}", bytes(17 << 20))
    script = f"if not redis.call('GET', '{B}') then for n = 0, 4 do redis.call('GET', 'large:' .. n) end end return 1"
    assert client.eval(script, 1, A) == 1


@pytest.mark.parametrize("loop", ["while true do end", "for n = 1, math.huge do redis.call('INCR', 'n:' .. n) end"])
def test_an_endless_script_gets_the_time_limit(grown, client, loop):
    client.config_set("busy-reply-threshold", 300)
    with pytest.raises(ReplyError, match="time limit"):
        ask(grown.redis, "EVAL", f"redis.call('INCR', '{B}') {loop}", 1, A)
    assert client.dbsize() == 0


@pytest.mark.parametrize(
    ("setup", "writes", "is_noticed"),
    [
        (("HSET", B, "f", 1), [("HSET", B, "f", 1)], True),
        (("HSET", B, "f", 1), [("HINCRBY", B, "f", 0)], True),
        (("RPUSH", B, 1), [("LSET", B, 0, 1)], True),
        (("RPUSH", B, 1), [("RPOPLPUSH", B, B)], True),
        (("DEL", B), [("SET", B, 1), ("FLUSHDB",)], True),
        (("HSET", B, "f", 1), [("EVAL", f"{WORK} redis.call('HSET', '{B}', 'f', 1)", 0)], True),
        (("SET", B, 1), [("EVAL", f"{WORK} redis.call('SETNX', '{B}', 2)", 0)], False),
        (("SADD", B, 1), [("SADD", B, 1)], False),
    ],
)
def test_watch_notices_writes_that_change_no_byte(grown, client, setup, writes, is_noticed):
    with Connection(grown.redis) as watcher, Connection(grown.redis) as writer:
        watcher.pipeline([setup, ("WATCH", B)])
        writer.pipeline([("MULTI",), ("INCR", A), *writes, ("EXEC",)])
        assert watcher.pipeline([("MULTI",), ("INCR", C), ("EXEC",)])[-1] == (None if is_noticed else [1])


@pytest.mark.parametrize("name", ["key:%d", "{tag}:%d"])
def test_a_page_of_scan_has_its_count_and_the_runs_writes(client, name):
    keys = {(name % n).encode() for n in range(1_000)}
    client.mset(dict.fromkeys(keys, 1))
    page = "return redis.call('SCAN', ARGV[1], 'COUNT', 300)"
    cursor, pages = 0, []
    while cursor != b"0":
        cursor, names = client.eval(page, 0, cursor)
        pages.append(names)
    assert [len(names) for names in pages] == [300, 300, 300, 100]
    assert {key for names in pages for key in names} == keys
    purge = """redis.call('SET', 'new', 1) local cursor, n = '0', 0 repeat
        local page = redis.call('SCAN', cursor, 'MATCH', '*[e0-8]*', 'COUNT', 7)
        for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) end
        cursor = page[1] until cursor == '0' return n"""
    assert client.eval(purge, 0) + client.dbsize() == len(keys) + 1
    assert set(client.keys()) == {key for key in keys if not set(key) & set(b"e012345678")}


def test_randomkey_draws_anew_and_sees_the_runs_writes(client):
    keys = {f"{{tag}}:{n}".encode() for n in range(500)} | {f"key:{n}".encode() for n in range(500)}
    client.mset(dict.fromkeys(keys, 1))
    for is_transaction in (True, False):
        pipeline = client.pipeline(transaction=is_transaction)
        for _ in range(200):
            pipeline.randomkey()
        drawn = pipeline.execute()
        # Even draws give about 180 keys, of which half have the tag.
        assert set(drawn) <= keys and len(set(drawn)) > 120
        assert 50 < sum(b"tag" in key for key in drawn) < 150
    assert client.pipeline().flushdb().randomkey().set(B, 1).randomkey().execute()[1::2] == [None, B.encode()]
    client.mset(dict.fromkeys(range(60), 1))
    drain = "local n = 0 while true do local key = redis.call('RANDOMKEY') if not key then return n end n = n + redis.call('DEL', key) end"
    assert client.eval(drain, 0) == 61


def test_a_request_uses_a_part_of_more_than_it_may_fetch(client):
    elements = [b"%02d" % n * (1 << 19) for n in range(90)]
    for element in elements:
        client.rpush(B, element)
    client.rpush(B, "x", "y", "x")
    pipeline = client.pipeline().hset(A, "f", 1).lrem(B, 0, elements[45]).linsert(B, "BEFORE", "y", "x")
    pipeline.lpos(B, "x", count=0).lpos(B, "x", rank=-2).lrem(B, -2, "x").lpos(B, "z").lrange(B, -2, -1)
    assert pipeline.execute() == [1, 1, 93, [89, 90, 92], 90, 2, None, [b"x", b"y"]]
    assert (client.llen(B), client.lindex(B, 45)) == (91, elements[46])
