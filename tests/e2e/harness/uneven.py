"""A seeded Redis workload on uneven data, whose replies are the same on every correct server.

The data has one huge list, a large hash, sorted sets with long members, strings of up to 30 kB, dense HyperLogLogs, one
busy hash tag, and keys and fields that expire all the time. The names of the latter begin with `due:`, and replies that
depend on them are not compared.
"""

import hashlib
from random import Random

Command = tuple[str | int, ...]

DUE = "due:"
DUE_KEYS = 1_500
LINKS = 60
HUGE, LARGE, SESSIONS = "list:huge", "hash:large", "sessions"
SKETCHES = ("visits:0", "visits:1", "visits:{hot}0", "visits:{hot}1")
LIBRARY = """#!lua name=uneven
local setting
redis.register_function('copy_setting', function(keys)
  setting = setting or redis.call('GET', 'setting') or 'default'
  return {redis.call('SET', keys[1], setting), setting}
end)"""
CACHED = "return redis.call('INCRBY', KEYS[1], redis.call('STRLEN', KEYS[2]))"
CACHED_SHA = hashlib.sha1(CACHED.encode()).hexdigest()


class Workload:
    """Draws requests. A request is the commands that belong together, such as a whole `MULTI`."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.messages = 0

    def fill(self) -> list[Command]:
        """The initial data."""
        commands: list[Command] = [("SET", "setting", "real"), ("SET", "step", 7), ("FUNCTION", "LOAD", LIBRARY)]
        for first in range(0, 2_000, 250):
            numbers = range(first, first + 250)
            commands.append(("RPUSH", HUGE, *(long_member(n) for n in numbers)))
            commands.append(("HSET", LARGE, *(word for n in numbers for word in (f"f{n}", n))))
        commands += [("SET", f"link:{n}", f"link:{(n * 7 + 1) % LINKS}") for n in range(LINKS)]
        commands += [("PFADD", key, *(f"{key}{n}" for n in range(4_000))) for key in SKETCHES]
        commands.append(("EVAL", CACHED, 2, "counter:0", "setting"))
        return commands + [self.command() for _ in range(200)]

    def expiring(self) -> list[Command]:
        """Keys and fields of which one expires every few milliseconds, for some seconds."""
        keys: list[Command] = [("SET", f"{DUE}{n}", n, "PX", 1 + 4 * n) for n in range(0, DUE_KEYS, 3)]
        fields = (
            "for n = 1, ARGV[1] do redis.call('HSET', KEYS[1], ARGV[2] .. n, n) "
            "redis.call('HPEXPIRE', KEYS[1], 4 * n, 'FIELDS', 1, ARGV[2] .. n) end"
        )
        return [*keys, ("EVAL", fields, 1, SESSIONS, DUE_KEYS, DUE)]

    def request(self) -> list[Command]:
        """One command, script or transaction."""
        draws = (self.command, self.script, self.publish, self.expiring_read, self.long_string)
        kinds = self.rng.choices(draws, (12, 3, 2, 1, 3), k=self.rng.choice((1, 1, 1, 2, 5)))
        commands = [kind() for kind in kinds]
        return commands if len(commands) == 1 else [("MULTI",), *commands, ("EXEC",)]

    def key(self, kind: str) -> str:
        """Half of all keys share one hash tag. Now and then a key has another type than its name says."""
        if self.rng.random() < 0.02:
            kind = self.rng.choice(("text", "list", "hash", "set", "zset"))
        return f"{kind}:{self.rng.choice(('', '{hot}'))}{self.rng.randrange(6)}"

    def member(self) -> str:
        """A short or a long one."""
        number = self.rng.randrange(300)
        return long_member(number) if number % 3 == 0 else f"m{number}"

    def command(self) -> Command:
        """A command on one or several keys."""
        rng, key, member = self.rng, self.key, self.member
        number = rng.randrange(2_000)
        members = [member() for _ in range(rng.choice((1, 2, 40)))]
        choices: list[Command] = [
            ("SET", key("text"), member()),
            ("APPEND", key("text"), member()),
            ("MSET", key("text"), member(), key("text"), member()),
            ("MSETNX", key("text"), 1, key("text"), 2),
            ("MGET", key("text"), key("text"), key("counter")),
            ("INCRBY", key("counter"), number),
            ("DEL", key("text"), key("set")),
            ("EXISTS", key("list"), key("hash"), key("zset")),
            ("RENAME", key("hash"), key("hash")),
            ("COPY", key("zset"), key("zset"), "REPLACE"),
            ("RPUSH", key("list"), *members),
            ("LMOVE", key("list"), key("list"), "LEFT", "RIGHT"),
            ("LMPOP", 2, key("list"), key("list"), "LEFT", "COUNT", 3),
            ("LMOVE", HUGE, key("list"), "RIGHT", "LEFT"),
            ("LRANGE", HUGE, number, number + 2),
            ("LSET", HUGE, number // 2, member()),
            ("LREM", HUGE, 1, long_member(number % 50)),
            ("HSET", key("hash"), *(word for name in members for word in (name, number))),
            ("HGETALL", key("hash")),
            ("HINCRBY", LARGE, f"f{number}", 1),
            ("HINCRBY", SESSIONS, f"user{number % 20}", 1),
            ("SADD", key("set"), *members),
            ("SMOVE", key("set"), key("set"), member()),
            ("SINTER", key("set"), key("set")),
            ("SDIFFSTORE", key("set"), key("set"), key("set")),
            ("ZADD", key("zset"), *(word for name in members for word in (rng.randrange(100), name))),
            ("ZRANGE", key("zset"), 0, 4, "WITHSCORES"),
            ("ZUNIONSTORE", key("zset"), 2, key("zset"), key("zset"), "AGGREGATE", "MAX"),
            ("ZMPOP", 2, key("zset"), key("zset"), "MIN"),
            ("EVALSHA", CACHED_SHA, 2, key("counter"), key("text")),
            ("FCALL", "copy_setting", 1, key("text")),
        ]
        return rng.choice(choices)

    def long_string(self) -> Command:
        """A command on strings that lie outside their keys' records."""
        rng, key = self.rng, self.key
        sketch, other = rng.sample(SKETCHES, 2)
        page = f"{rng.randrange(1_000):03}" * rng.choice((1_365, 1_366, 3_000, 3_000, 10_000))
        choices: list[Command] = [
            ("SET", key("text"), page),
            ("SET", key("text"), page, "KEEPTTL", "GET"),
            ("MSET", key("text"), page, key("text"), page[1:]),
            ("GETRANGE", key("text"), 8_000, 8_400),
            ("GETDEL", key("text")),
            ("RENAME", key("text"), key("text")),
            ("COPY", key("text"), key("text"), "REPLACE"),
            ("EXPIREAT", key("text"), 9_000_000_000 + rng.randrange(1_000)),
            ("EXPIRETIME", key("text")),
            ("PFADD", sketch, *(rng.getrandbits(40) for _ in range(rng.choice((1, 5, 200))))),
            ("PFCOUNT", sketch),
            ("PFCOUNT", sketch, other),
            ("PFMERGE", sketch, other),
        ]
        return rng.choice(choices)

    def expiring_read(self) -> Command:
        """A read of keys that expire while it runs."""
        return ("EXISTS", *(f"{DUE}{n}" for n in self.rng.sample(range(DUE_KEYS), 200)))

    def publish(self) -> Command:
        """A message that no other resembles."""
        self.messages += 1
        return ("PUBLISH", f"channel:{self.rng.randrange(3)}", self.messages)

    def script(self) -> Command:
        """A script of up to three loops, each steered by what it reads. It declares no key."""
        loops = "\n".join(f"do {self.loop()} end" for _ in range(self.rng.randint(1, 3)))
        return ("EVAL", f"local out = {{}}\n{loops}\nreturn out", 0)

    def loop(self) -> str:
        """Lua that appends to the table `out`."""
        rng, key = self.rng, self.key
        zset, queue, counts = key("zset"), key("list"), key("hash")
        self.messages += 1
        loops = (
            f"""while true do
                  local job = redis.call('ZRANGE', '{zset}', '-inf', {rng.randrange(40)}, 'BYSCORE', 'LIMIT', 0, 1)[1]
                  if not job then break end
                  redis.call('ZREM', '{zset}', job)
                  out[#out + 1] = redis.call('LPUSH', '{queue}', job)
                end""",
            f"""local link = 'link:{rng.randrange(LINKS)}'
                for _ = 1, {rng.choice((2, 5, 30))} do link = redis.call('GET', link) end
                out[#out + 1] = link""",
            f"""for _, name in ipairs(redis.call('LRANGE', '{queue}', 0, 9)) do
                  out[#out + 1] = redis.call('HINCRBY', '{counts}', name, redis.call('EXISTS', 'link:' .. #name % 70))
                end""",
            """local step, sum = tonumber(redis.call('GET', 'step')) or 0, 0
               while sum < 100 do sum = sum + step end
               out[#out + 1] = sum""",
            f"""local field = {rng.randrange(2_000)}
                for _ = 1, 15 do field = (redis.call('HINCRBY', '{LARGE}', 'f' .. field, 1) * 31) % 2000 end
                out[#out + 1] = field""",
            f"""local is_read, length = pcall(redis.call, 'LLEN', '{queue}')
                redis.call('PUBLISH', 'channel:0', '{self.messages}:' .. (is_read and length or 'other'))""",
            """local cursor, seen, count = '0', {}, 0
               repeat
                 local page = redis.call('SCAN', cursor, 'MATCH', 'link:*', 'COUNT', 300)
                 for _, name in ipairs(page[2]) do count = count + (seen[name] and 0 or 1) seen[name] = true end
                 cursor = page[1]
               until cursor == '0'
               out[#out + 1] = count""",
        )
        return rng.choices(loops, (4, 4, 4, 2, 3, 3, 1))[0]


def long_member(number: int) -> str:
    """400 bytes: too long for the compact form of a collection."""
    return f"{number:04}".ljust(400, "x")


def final_reads() -> list[Command]:
    """Reads everything that does not expire. Each key gets the reads of all types, since its name may mislead."""
    kinds = ("text", "counter", "list", "hash", "set", "zset")
    keys = [f"{kind}:{tag}{number}" for kind in kinds for tag in ("", "{hot}") for number in range(6)]
    reads = (("GET",), ("LRANGE", 0, -1), ("HGETALL",), ("SMEMBERS",), ("ZRANGE", 0, -1, "WITHSCORES"))
    commands: list[Command] = [(name, key, *rest) for key in (*keys, HUGE, LARGE) for name, *rest in reads]
    commands += [("PFCOUNT", key) for key in SKETCHES]
    return [*commands, ("HMGET", SESSIONS, *(f"user{number}" for number in range(20)))]
