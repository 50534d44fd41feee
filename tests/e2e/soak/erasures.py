"""Data subjects that are written to every namespace with a privacy rule, and then erased."""

from e2e.harness import proc
from e2e.harness.subjects import marker

from .clients import Https, Redis
from .cluster import AVAILABLE, GROWN, PEOPLE, SHARDED, SINGLE, Cluster

REDIS_NAMESPACES = (SINGLE, GROWN, SHARDED, AVAILABLE)
EVERYWHERE = {*REDIS_NAMESPACES, PEOPLE}
KEPT = "kept"
# An erasure waits for all nodes, sites and the backup, and each new leader may delay it by 20 seconds.
CERTIFICATE_SECONDS = 180


def write(cluster: Cluster, subject: str) -> None:
    for namespace in REDIS_NAMESPACES:
        with Redis(cluster, namespace) as client:
            # A redirect can point to a node that has just handed over its leadership.
            client.patiently("SET", _key(subject), marker(subject))
    with Https(cluster, "http") as admin:
        admin.call("POST", "/api/v1/data/etcd/put", {"namespace": PEOPLE, "key": _key(subject), "value": subject})


def places(cluster: Cluster, subject: str) -> set[str]:
    """The namespaces that hold a subject's key."""
    found = set()
    for namespace in REDIS_NAMESPACES:
        with Redis(cluster, namespace) as client:
            found |= {namespace} if client.patiently("EXISTS", _key(subject)) else set()
    with Https(cluster, "http") as admin:
        answer = admin.call("POST", "/api/v1/data/etcd/range", {"namespace": PEOPLE, "key": _key(subject)})
    return found | ({PEOPLE} if answer["entries"] else set())


def _key(subject: str) -> str:
    return f"user:{subject}:profile"


class Erasures:
    """The subjects whose erasure has begun."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.subjects: list[str] = []

    def begin(self, subject: str) -> None:
        self.cluster.run("privacy", "erase", subject, "--no-wait")
        self.subjects.append(subject)

    def wait_for_certificates(self) -> None:
        def are_certified() -> bool:
            listed = self.cluster.run("privacy", "erasures")["erasures"]
            return sum(bool(erasure["certificate"]) for erasure in listed) == len(self.subjects)

        proc.wait_for("the certificates of all erasures", are_certified, CERTIFICATE_SECONDS, every=1)

    def check(self, cluster: Cluster) -> None:
        """This cluster, or a copy of it, has the kept subject and no erased one."""
        assert places(cluster, KEPT) == EVERYWHERE
        assert {subject: found for subject in self.subjects if (found := places(cluster, subject))} == {}
