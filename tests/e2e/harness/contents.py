"""Writing every data type, and reading all of it back with clients that share no code with Polder: redis-py, and etcd's JSON API."""

import base64
import json
import random
import urllib.error
import urllib.request

import redis

from . import proc

LIBRARY = "#!lua name=shelf\nredis.register_function('answer', function() return 42 end)"
# Seconds that outlast any test.
LATER = 100_000
# Enough members for the general encoding of every collection.
MANY = [f"member-{n:04}-" + "x" * (n % 90) for n in range(600)]
READ = {
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: sorted(client.smembers(key)),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"hash": lambda client, key: _hash(client, key),
    b"stream": lambda client, key: _stream(client, key),
}


def connect(node, namespace=None, sharded=False, db=0, user="default", password=None):
    """A redis-py client of a namespace, or of the port's own."""
    options = {"socket_timeout": proc.DEADLINE_SECONDS}
    if namespace or password:
        options |= {"username": f"{namespace}/{user}" if namespace else user, "password": password or "any"}
    if sharded:
        return redis.RedisCluster(node.host, node.cluster, **options)
    return redis.Redis(node.host, node.redis, db=db, **options)


def fill(client, prefix=""):
    """Writes every type, small and large, with expiry times, consumer groups and a function. The client may be a cluster's."""
    rng = random.Random(prefix)
    client.function_load(LIBRARY, replace=True)
    client.set(prefix.encode() + b"\x00binary\xff\r\n", bytes(range(256)))
    client.set(f"{prefix}expiring", "later", ex=LATER)
    client.set(f"{prefix}large", rng.randbytes(1_500_000))
    client.set(f"{prefix}long-" + "k" * 70_000, "a long key")
    client.incrby(f"{prefix}counter", 42)
    client.setbit(f"{prefix}bits", 100_001, 1)
    client.pfadd(f"{prefix}hll", *range(2000))
    client.geoadd(f"{prefix}geo", (13.361389, 38.115556, "Palermo"))
    for size, words in (("small", ["a", "b", "7"]), ("large", MANY)):
        name = f"{prefix}{size}"
        client.rpush(f"{name}:list", *words)
        client.sadd(f"{name}:set", *words)
        client.zadd(f"{name}:zset", {word: n / 3 for n, word in enumerate(words)})
        client.hset(f"{name}:hash", mapping=dict(enumerate(words)))
        client.hexpire(f"{name}:hash", LATER, *range(0, len(words), 2))
        pipe = client.pipeline(transaction=False)
        for n, word in enumerate(words, 1):
            pipe.xadd(f"{name}:stream", {"word": word}, id=f"{n}-1")
        pipe.execute()
        client.xgroup_create(f"{name}:stream", "readers", "0")
        client.xreadgroup("readers", "one", {f"{name}:stream": ">"}, count=2)


def _hash(client, key):
    fields = client.hgetall(key)
    return fields, client.hpexpiretime(key, *sorted(fields))


def _stream(client, key):
    groups = [(group["name"], group["last-delivered-id"], group["entries-read"]) for group in client.xinfo_groups(key)]
    pending = [
        (name, entry["message_id"], entry["consumer"], entry["times_delivered"])
        for name, *_ in groups
        for entry in client.xpending_range(key, name, "-", "+", 1_000_000)
    ]
    return client.xrange(key), client.xinfo_stream(key)["last-generated-id"], groups, pending


def _leaders(nodes):
    """For each node, the address of every slot range's leader as that node sees it."""
    return [sorted((slots[0], *slots[2][:2]) for slots in _slots(node)) for node in nodes]


def _slots(node):
    # Two words, so that the client does not parse the reply.
    return node.execute_command("CLUSTER", "SLOTS")


def _listing(nodes):
    return {key for node in nodes for key in node.scan_iter(count=1000)}, sum(node.dbsize() for node in nodes)


def listing(client):
    """All key names, and the number of keys that the server reports.

    A node of a sharded namespace lists the shards that it leads. So a pass over the nodes counts only if they agree on the leaders
    before and after it.
    """
    if not isinstance(client, redis.RedisCluster):
        return _listing([client])

    def undisturbed_pass():
        client.nodes_manager.initialize()
        asked = {(client.get_encoder().decode(node.host.encode()), node.port) for node in client.get_primaries()}
        nodes = [client.get_redis_connection(node) for node in client.get_primaries()]
        try:
            before, found, after = _leaders(nodes), _listing(nodes), _leaders(nodes)
        except redis.ConnectionError:
            # The leader has ended.
            return None
        is_stable = all(view == before[0] for view in before + after)
        return is_stable and {leader[1:] for leader in before[0]} == asked and found

    return proc.wait_for("a pass over all shards without a change of leaders", undisturbed_pass)


def dump(client):
    """Every key with its type, expiry time and value; and under `None` the number of keys and the functions."""
    found, (keys, count) = {}, listing(client)
    for key in keys:
        kind = client.type(key)
        found[key] = (kind, client.pexpiretime(key), READ[kind](client, key))
    server = client.get_default_node().redis_connection if isinstance(client, redis.RedisCluster) else client
    return found | {None: (count, sorted(server.function_list(withcode=True), key=repr))}


def differing(expected, actual):
    """The first few keys in which two dumps differ."""
    return [repr(key)[:60] for key in expected.keys() | actual.keys() if expected.get(key) != actual.get(key)][:5]


def _encoded(text):
    return base64.b64encode(text if isinstance(text, bytes) else text.encode()).decode()


class Etcd:
    """One etcd namespace of a node."""

    def __init__(self, node, namespace=None):
        self.url = f"http://{node.host}:{node.etcd}/v3"
        self.headers = {"polder-keyspace": namespace} if namespace else {}

    def call(self, path, **fields):
        """The answer to a request, which may be an error. Keys and values are given as text or bytes."""
        body = {name: _encoded(v) if name in ("key", "value", "range_end") else v for name, v in fields.items()}
        request = urllib.request.Request(f"{self.url}/{path}", json.dumps(body).encode(), self.headers)
        try:
            with urllib.request.urlopen(request, timeout=proc.DEADLINE_SECONDS) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            return json.load(error)

    def put(self, key, value, **fields):
        """Writes a key, and returns its revision."""
        return int(self.call("kv/put", key=key, value=value, **fields)["header"]["revision"])

    def fill(self, prefix=""):
        """Writes small, large, overwritten and deleted keys, and one under a lease."""
        for n in range(20):
            self.put(f"{prefix}key-{n % 15}", f"value-{n}" * (100 if n % 3 else 1))
        self.call("kv/deleterange", key=f"{prefix}key-7")
        self.put(f"{prefix}leased", "held", lease=self.call("lease/grant", TTL=LATER)["ID"])

    def dump(self):
        """Every key with its value, revisions, version and lease; and under `None` the leases with their granted times."""
        answer = self.call("kv/range", key=b"\0", range_end=b"\0")
        if "header" not in answer:
            raise RuntimeError(f"the keys cannot be read: {answer}")
        ids = [lease["ID"] for lease in self.call("lease/leases").get("leases", [])]
        leases = {lease: self.call("lease/timetolive", ID=lease)["grantedTTL"] for lease in ids}
        return {base64.b64decode(kv["key"]): kv for kv in answer.get("kvs", [])} | {None: leases}
