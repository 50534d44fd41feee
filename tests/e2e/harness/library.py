"""redis-py in the place of the tests' own client, with nothing but its own retries."""

import redis
from redis.cluster import ClusterNode

from .resp import Lost, ReplyError
from .versions import Model


class Library:
    """Its client of a cluster, or of the first of the nodes. Its errors are told as those of our own client."""

    def __init__(self, nodes, sharded):
        self.nodes, self.sharded, self.redis = nodes, sharded, None

    def connect(self):
        """The client itself."""
        if self.redis is None and self.sharded:
            self.redis = redis.RedisCluster(startup_nodes=[ClusterNode(node.host, node.cluster) for node in self.nodes])
        elif self.redis is None:
            self.redis = redis.Redis(host=self.nodes[0].host, port=self.nodes[0].redis)
        return self.redis

    def call(self, *words):
        """One command, as applications send it."""
        try:
            return self.connect().execute_command(*words)
        except (redis.ConnectionError, redis.TimeoutError, redis.exceptions.RedisClusterException, redis.exceptions.ClusterError) as error:
            raise Lost(f"{type(error).__name__}: {error}") from error
        except redis.exceptions.TryAgainError as error:
            raise ReplyError(f"TRYAGAIN {error}") from error
        except redis.RedisError as error:
            raise ReplyError(str(error)) from error

    def close(self):
        """Closes all connections."""
        if self.redis:
            self.redis.close()


class Application(Model):
    """Versions of keys that are written and read through it."""

    def _connected(self):
        if self.client is None:
            self.client = Library([self.system.nodes[index] for index in sorted(self.system.processes)], self.sharded)
        return self.client
