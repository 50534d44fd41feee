"""Application patterns on aged data, on one node beside Valkey: CPU time at two sizes, and the hit rates of caches."""

import itertools
import random
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from e2e.harness.nodes import Nodes
from e2e.harness.resp import Connection, ReplyError

from .results import Bench, Result
from .valkey import Valkey

PIPELINE = 50
SIZE = 10_000
FEW = 20
CPU_RATIO_MAX = 5
GROWTH_MAX = 2
HIT_POINTS_MAX = 3
TTLS = (3_600, 86_400, 1_209_600)
POLICIES = [f"{keys}-{how}" for keys in ("allkeys", "volatile") for how in ("lru", "lfu", "random")]


@dataclass
class Pattern:
    """Commands, separated by `;`. `fill` runs `size` times, and `step` is measured after it.

    `{i}` counts the rounds of both and `{step}` those of `step`. `{old}` is 200 rounds back, `{any}` is random below
    `size`, and `{few}` cycles through `FEW` numbers.
    """

    name: str
    fill: str
    step: str
    start: str = "PING"
    rounds: int = 2_000


CAPPED = "ZADD z {any} m{i}; ZREMRANGEBYRANK z 0 -201"
DELAYED = "ZADD z {i} job{i}; ZREM z job{old}"
CONSUMED = "XADD s {i}-1 f v; XREADGROUP GROUP g c STREAMS s >; XACK s g {old}-1"
SESSION = "SET session:{i} {value} EX {ttl}"
TAGGED = "SET {{cache}}:{i} {value}"
LIST, SET, ZSET = "RPUSH l e{i}", "SADD s m{i}", "ZADD z {any} m{i}"
VISITED = "PFADD h user:{i}"
DELIVERED = "XADD s * f v; XREADGROUP GROUP g c STREAMS s >"
RENEWED = "EXPIRE page:{few} {ttl}"
PAGES = "; ".join(f"SET page:{n} {'v' * 500_000} EX {TTLS[0]}" for n in range(FEW))
NEW_PAGE_COUNT = 500
NEW_PAGES = "; ".join(f"SET new:{n} {'v' * 100_000}" for n in range(NEW_PAGE_COUNT))
PATTERNS = [
    Pattern("capped leaderboard", CAPPED, f"{CAPPED}; ZREVRANGE z 0 9"),
    Pattern("delay queue", DELAYED, f"{DELAYED}; ZRANGEBYSCORE z -inf {{i}} LIMIT 0 10"),
    Pattern("priority queue", ZSET, f"{ZSET}; ZPOPMIN z"),
    Pattern("sliding window", DELAYED, "ZADD z {i} job{i}; ZREMRANGEBYSCORE z 0 {old}; ZCARD z"),
    Pattern("rank of a player", ZSET, "ZINCRBY z 5 m{any}; ZREVRANK z m{any}"),
    Pattern("SMEMBERS after churn", "SADD s user:{i}; SREM s user:{old}", "SMEMBERS s", rounds=300),
    Pattern("HGETALL after churn", "HSET h user:{i} v; HDEL h user:{old}", "HGETALL h", rounds=300),
    Pattern("KEYS after churn", "SET k{i} v; DEL k{old}", "KEYS *", rounds=300),
    Pattern("pending entries", CONSUMED, "XREADGROUP GROUP g c COUNT 10 STREAMS s 0", "XGROUP CREATE s g 0 MKSTREAM"),
    Pattern("XPENDING of a consumer", DELIVERED, "XPENDING s g - + 10 c", "XGROUP CREATE s g 0 MKSTREAM"),
    Pattern("capped stream", "XADD s MAXLEN 200 * f v", "XADD s MAXLEN 200 * f v; XRANGE s - + COUNT 10"),
    Pattern("timeline", "LPUSH l e{i}; LTRIM l 0 199", "LPUSH l e{i}; LTRIM l 0 199; LRANGE l 0 9"),
    Pattern("reliable queue", LIST, f"{LIST}; LMOVE l busy LEFT RIGHT; LPOP busy"),
    Pattern("LREM in the middle", LIST, "LREM l 1 e{any}", rounds=20),
    Pattern("LINSERT in the middle", LIST, "LINSERT l BEFORE e{any} new", rounds=20),
    Pattern("unsorted page", LIST, "SORT l BY nosort LIMIT 0 10"),
    Pattern("SPOP", SET, f"{SET}; SPOP s"),
    Pattern("600 random members", SET, "SRANDMEMBER s -600", rounds=100),
    Pattern("RANDOMKEY in one hash tag", TAGGED, "RANDOMKEY"),
    Pattern("sliding sessions", SESSION, "GETEX session:{any} EX {ttl}"),
    Pattern("EXPIRE of 500 kB", RENEWED, RENEWED, PAGES),
    Pattern("first EXPIRE of 100 kB", "PING", "EXPIRE new:{step} {ttl}", NEW_PAGES, rounds=NEW_PAGE_COUNT - 1),
    Pattern("PFADD of a new element", VISITED, VISITED),
    Pattern("PFADD to 20 keys in turn", "PFADD h{few} user:{i}", "PFADD h{few} user:{i}"),
    Pattern("PFADD of a known element", VISITED, "PFADD h user:{any}"),
    Pattern("PFCOUNT", VISITED, "PFCOUNT h"),
    Pattern("volatile-lru, three TTLs", SESSION, SESSION, "CONFIG SET maxmemory 2mb maxmemory-policy volatile-lru"),
    Pattern("allkeys-lru, one hash tag", TAGGED, TAGGED, "CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru"),
]


class Server:
    """A connection, and the process behind it."""

    def __init__(self, client: Connection) -> None:
        self.client = client
        self.pid = self.info("process_id")

    def info(self, field: str) -> int:
        return int(self.client.call("INFO").decode().split(f"\n{field}:")[1].split()[0])

    def cpu_us(self) -> float:
        threads = Path(f"/proc/{self.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1000

    def run(self, lines: Iterable[str]) -> list[object]:
        commands, replies = (command.split() for line in lines for command in line.split(";")), []
        while batch := list(itertools.islice(commands, PIPELINE)):
            replies += self.client.pipeline(batch)
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise reply
        return replies


@contextmanager
def polder() -> Iterator[Server]:
    with Nodes({}, nodes=1).start() as system, Connection(system.nodes[0].redis) as client:
        yield Server(client)


@contextmanager
def valkey() -> Iterator[Server]:
    with Valkey() as system, Connection(system.port) as client:
        yield Server(client)


def cost(server: Server, pattern: Pattern, size: int) -> float:
    """The CPU time of one step in µs."""
    rng = random.Random(1)

    def lines(template: str, rounds: range) -> Iterator[str]:
        for i in rounds:
            numbers = {"i": i, "step": i - size, "old": max(i - 200, 0), "any": rng.randrange(size), "few": i % FEW}
            yield template.format(**numbers, ttl=TTLS[i % 3], value="v" * 200)

    server.run([pattern.start, *lines(pattern.fill, range(size))])
    # The first scan of a memtable sorts it.
    server.run(lines(pattern.step, range(size, size + 1)))
    before = server.cpu_us()
    server.run(lines(pattern.step, range(size + 1, size + 1 + pattern.rounds)))
    return (server.cpu_us() - before) / pattern.rounds


def hit_rate(server: Server, policy: str, size: int) -> float:
    """The percentage of hits with room for `size` of ten times as many Zipf keys. Half of them share a hash tag."""
    rng, keys = random.Random(1), range(10 * size)
    names = [f"{{tag}}:{n:07}" if n % 2 else f"plain:{n:07}" for n in keys]

    def store(numbers: Iterable[int]) -> None:
        server.run(f"SET {names[n]} {'v' * 500} EX {TTLS[n % 3]}" for n in numbers)

    server.run([f"CONFIG SET maxmemory 100gb maxmemory-policy {policy}"])
    store(keys[-size:])
    server.run([f"CONFIG SET maxmemory {server.info('used_memory')}"])
    requests, hits = rng.choices(keys, [(n + 1) ** -0.9 for n in keys], k=15 * size), []
    for at in range(0, len(requests), PIPELINE):
        batch = requests[at : at + PIPELINE]
        hits += [value is not None for value in server.run(f"GET {names[n]}" for n in batch)]
        store(n for n, is_hit in zip(batch, hits[at:], strict=True) if not is_hit)
    return 100 * sum(hits[5 * size :]) / (10 * size)


def rows(bench: Bench) -> Iterator[Result]:
    """Every measurement has a new server."""
    size = bench.size(SIZE)
    for pattern in PATTERNS:
        costs = []
        for start, factor in itertools.product((polder, valkey), (1, 10)):
            with start() as server:
                costs.append(cost(server, pattern, factor * size))
        small, large, their_small, their_large = costs
        ratio = large / their_large
        is_reached = ratio <= CPU_RATIO_MAX and large / small <= GROWTH_MAX * max(1, their_large / their_small)
        ours, theirs = f"{small:.1f} → {large:.1f} µs", f"{their_small:.1f} → {their_large:.1f} µs"
        yield Result(pattern.name, ours, theirs, f"{ratio:.1f} ×", f"≤ {CPU_RATIO_MAX} × CPU", is_reached)
    for policy in [*POLICIES, "volatile-ttl"]:
        with polder() as first, valkey() as second:
            hits, their_hits = hit_rate(first, policy, size), hit_rate(second, policy, size)
        cells = f"{hits:.1f} %", f"{their_hits:.1f} %", f"{hits - their_hits:+.1f} points", f"-{HIT_POINTS_MAX} points"
        yield Result(f"hit rate, {policy}", *cells, their_hits - hits <= HIT_POINTS_MAX)
