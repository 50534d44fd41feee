"""Orders and their queue, over the HTTP data API.

Each write is one atomic command that can be repeated, so a caller that gets no answer just sends it again.

    place ─▶ queue ─ BLMOVE ─▶ packing ─ ship ─▶ shipments
"""

from cluster import Cluster

QUEUE, PACKING, SHIPMENTS = "shop:queue", "shop:packing", "shop:shipments"
POLL_SECONDS = 1

# KEYS: the user's orders, the queue. ARGV: order ID, item, queue entry.
PLACE = """
if redis.call('HSETNX', KEYS[1], ARGV[1], ARGV[2]) == 1 then redis.call('RPUSH', KEYS[2], ARGV[3]) end
return redis.call('HGET', KEYS[1], ARGV[1])
"""
# KEYS: the packing list, all shipments, the user's shipments. ARGV: queue entry, order ID, worker.
SHIP = """
if redis.call('LREM', KEYS[1], 1, ARGV[1]) == 0 then return 0 end
redis.call('HSET', KEYS[3], ARGV[2], ARGV[3])
return redis.call('RPUSH', KEYS[2], ARGV[1])
"""


def place(data: Cluster, user: str, order: str, item: str) -> bool:
    """Stores and queues an order, unless it exists. Returns False if the ID belongs to an order for another item."""
    stored: str = data.redis("EVAL", PLACE, "2", f"shop:orders:{user}", QUEUE, order, item, f"{user}/{order}")
    return stored == item


def of_user(data: Cluster, user: str) -> list[dict[str, str | None]]:
    """A user's orders, each with the worker that shipped it."""
    items, workers = (_read_hash(data, f"shop:{kind}:{user}") for kind in ("orders", "shipped"))
    return [{"id": order, "item": item, "shipped_by": workers.get(order)} for order, item in sorted(items.items())]


def work(data: Cluster, worker: str) -> None:
    """Ships one order, or waits a moment for one. An order that a dead worker was packing comes first."""
    entry = data.redis("LINDEX", PACKING, "0")
    if entry is None:
        data.poll("BLMOVE", QUEUE, PACKING, "LEFT", "RIGHT", str(POLL_SECONDS))
        return
    user, order = entry.split("/")
    data.redis("EVAL", SHIP, "3", PACKING, SHIPMENTS, f"shop:shipped:{user}", entry, order, worker)


def _read_hash(data: Cluster, key: str) -> dict[str, str]:
    fields = data.redis("HGETALL", key)
    return dict(zip(fields[::2], fields[1::2], strict=True))
