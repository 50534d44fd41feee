"""The cases of `one_server` about INFO."""

from .harness import proc
from .harness.gateway import EVERY, GATEWAY
from .harness.logins import logged_in
from .harness.resp import Connection, ask


def parse(text):
    """The fields of INFO."""
    return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)


def info(system, *names):
    """Some fields of each node's INFO."""
    all_ = [parse(ask(node.redis, "INFO")) for node in system.nodes]
    return [tuple(fields.get(name) for name in names) for fields in all_]


def database(text):
    """The numbers in a line of INFO keyspace."""
    return {name: int(value) for name, value in (pair.split("=") for pair in text.split(","))}


def keyspace(report, system):
    """Every node reports acknowledged writes."""
    ask(system.nodes[0].redis, "FLUSHALL")
    for n, node in enumerate(system.nodes, 1):
        with Connection(node.redis) as connection:
            *_, text = connection.pipeline(
                [("SET", f"plain{n}", 1), ("SET", f"e{n}", 1, "EX", 1000), ("INFO", "keyspace")]
            )
        db = database(parse(text)["db0"])
        holds = (db["keys"], db["expires"]) == (2 * n, n) and 900_000 < db["avg_ttl"] <= 1_000_000
        report.check(f"INFO keyspace on node {n}", holds, db)
    with Connection(system.nodes[GATEWAY].redis) as connection:
        connection.pipeline([("SELECT", 3), ("HSET", "h", "f", 1), ("HEXPIRE", "h", 1000, "FIELDS", 1, "f")])
        connection.call("EVAL", "for i = 1, 2500 do redis.call('set', i, 1, 'ex', 1000) end", 0)
        report.check(
            "a hash whose field expires has no TTL",
            parse(connection.call("INFO"))["db3"].startswith("keys=2501,expires=2500,"),
        )
        script = "redis.call('set', 'own', 1, 'ex', 1000) return redis.call('info', 'keyspace')"
        report.check(
            "a script sees its own writes",
            parse(connection.call("EVAL", script, 0))["db3"].startswith("keys=2502,expires=2501,"),
        )
        report.equal(
            "and may call COMMAND", connection.call("EVAL", "return redis.call('command', 'info', 'get')[1][2]", 0), 2
        )
    with logged_in(system.nodes[1].redis, "shop/tenant") as tenant:
        fields = parse(tenant.call("INFO"))
        report.equal(
            "another namespace has its own figures", (fields.get("db0"), fields["keyspace_misses"]), (None, "0")
        )
    ask(system.nodes[0].redis, "FLUSHALL")
    report.equal("a flush is seen at once", info(system, "db0", "db3"), [(None, None)] * len(EVERY))


def counters(report, system):
    """Hits, misses and expired keys of the namespace, and the node's rate of commands."""
    with Connection(system.nodes[GATEWAY].redis) as connection:
        connection.call("CONFIG", "RESETSTAT")
        lines = "SET s 1; HSET h f 1; INCR s; GET s; GET no; MGET s no no; HGET h no; EXISTS s no; LRANGE no 0 1; GETEX s; SET e 1 PX 1"
        connection.pipeline([line.split() for line in lines.split("; ")])
        names = ("keyspace_hits", "keyspace_misses", "expired_keys")
        report.becomes("hits, misses and expired keys", lambda: info(system, *names), [("5", "5", "1")] * len(EVERY))
        connection.call("CONFIG", "RESETSTAT")
        report.equal("CONFIG RESETSTAT clears them", info(system, *names), [("0", "0", "0")] * len(EVERY))

        def is_busy():
            connection.pipeline([("PING",)] * 500)
            return int(parse(connection.call("INFO", "stats"))["instantaneous_ops_per_sec"]) >= 100

        proc.wait_for("instantaneous_ops_per_sec to rise", is_busy)
        connection.call("CONFIG", "SET", "maxmemory", "1gb")
        report.equal(
            "maxmemory and replicas", info(system, "maxmemory", "connected_slaves"), [(str(1 << 30), "2")] * len(EVERY)
        )
        connection.call("CONFIG", "SET", "maxmemory", 0)
        report.becomes(
            "connected_clients agrees with CLIENT LIST",
            lambda: parse(ask(system.nodes[0].redis, "INFO"))["connected_clients"],
            "2",
        )


CASES = (keyspace, counters)
