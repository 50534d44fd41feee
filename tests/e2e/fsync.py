"""No write is acknowledged before a majority of its replicas has synced it.

kill -9 cannot show this, because the page cache outlives the process, and the simulator does not run the server's
own log writer. Here a preloaded library blocks `fdatasync` on a majority of the nodes. A write must then end in an
error at its deadline, however long that takes, and succeed once the syncs return.
"""

from concurrent.futures import ThreadPoolExecutor

from . import etcd
from .harness import cluster, proc
from .harness.client import SAFE, UNKNOWN, Client
from .harness.nodes import Nodes
from .harness.report import main
from .harness.resp import ReplyError, ask
from .harness.syncs import SlowSyncs


class HeldNodes(Nodes):
    """Nodes whose syncs a test can block."""

    def __init__(self, syncs, nodes):
        super().__init__({"when_unavailable": "error"}, nodes=nodes)
        self.syncs = syncs

    def launcher(self, index):
        return [*self.syncs.launcher(index), *self.command]


def redis_write(node):
    """The reply to a SET, or the code of its error."""
    try:
        return ask(node.redis, "SET", "synced", "yes")
    except ReplyError as error:
        return error.code


def etcd_write(node):
    """Whether a put is acknowledged."""
    put = {"key": etcd.b64("synced"), "value": etcd.b64("yes")}
    return etcd.ask(f"http://127.0.0.1:{node.etcd}", "/v3/kv/put", put) is not None


def without_syncs(report, system, name, choose):
    """Writes through the leader of the plain port while the nodes `choose(leader)` cannot sync."""
    system.wait_ready()
    system.settle()
    leader = system.wait_leader()
    node = system.nodes[leader]
    with system.syncs.held(choose(leader)), ThreadPoolExecutor() as pool:
        redis_reply, etcd_acknowledged = pool.submit(redis_write, node), pool.submit(etcd_write, node)
        reply = redis_reply.result()
        report.check(f"{name}: SET is not acknowledged", reply in {*SAFE, UNKNOWN}, reply)
        report.check(f"{name}: an etcd put is not acknowledged", not etcd_acknowledged.result())
    report.equal(f"{name}: SET after the syncs return", Client([node.redis]).patiently("SET", "synced", "yes"), "OK")
    proc.wait_for("an etcd put after the syncs return", lambda: etcd_write(node))


def body(report):
    if cluster.against_redis():
        report.skip("fsync", "it is about a majority of replicas")
        return
    with SlowSyncs() as syncs:
        with HeldNodes(syncs, 1).start() as system:
            without_syncs(report, system, "a single node", lambda _: [0])
        with HeldNodes(syncs, 3).start() as system:
            without_syncs(report, system, "only the leader syncs", lambda leader: [(leader + 1) % 3, (leader + 2) % 3])
            without_syncs(report, system, "only one follower syncs", lambda leader: [leader, (leader + 1) % 3])


if __name__ == "__main__":
    main("fsync", body)
