"""A kube-apiserver whose only storage is Polder: what its clients ask for, thousands of objects, and three kinds of objects that are
written and watched while every node of Polder is restarted and the leader is killed. With the word `etcd` a real etcd is in Polder's place
and nothing is restarted: that shows that the test asks for what etcd does."""

import base64
import sys
import threading
import time
from contextlib import contextmanager
from functools import partial

from .etcd import Etcd, b64
from .etcd_users import Client
from .harness import cluster, proc
from .harness.apiserver import NAMESPACE, Api, ApiServer, Resource, Watcher, number_of, version_of
from .harness.faults import killed
from .harness.nodes import Nodes
from .harness.report import main
from .harness.steps import Walker, missed

OBJECTS = 5000
CREATORS = 4
PAGE = 500
# Together they are more than 64 MiB, and the server lists them in one page.
SECRETS = 80
SECRET_BYTES = 900_000
# The server has its storage forget what is older than one to two such intervals.
COMPACTION_SECONDS = 30
EVENT_SECONDS = 10
# How long a node is down, and how long all are left alone afterwards.
DOWN_SECONDS = 3
# How long nobody may be able to write when a node ends, and when the leader is killed.
ENDED_SECONDS = 1.0
KILLED_SECONDS = 3.0
UNDISTURBED_SECONDS = 20

CONFIG_MAPS = Resource("v1", "ConfigMap", "configmaps", {"data": {"some": "text " * 50}})
LEASES = Resource("coordination.k8s.io/v1", "Lease", "leases", {"spec": {"holderIdentity": "somebody", "leaseDurationSeconds": 15}})
TICKETS = Resource("shop.example/v1", "Ticket", "tickets", {"spec": {"seats": 2}})
EVENTS = Resource("v1", "Event", "events", {"involvedObject": {"namespace": NAMESPACE}, "reason": "Tested"})

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SEATS = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"seats": {"type": "integer"}}}}}
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "tickets.shop.example"},
    "spec": {
        "group": "shop.example",
        "scope": "Namespaced",
        "names": {"plural": "tickets", "singular": "ticket", "kind": "Ticket", "listKind": "TicketList"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": SEATS}}],
    },
}
OPTIONS = [
    # Each watcher of ConfigMaps is one of the storage; for any other kind the server has a single one, and tells its clients itself.
    "--watch-cache-sizes=configmaps#0",
    f"--etcd-compaction-interval={COMPACTION_SECONDS}s",
    f"--event-ttl={EVENT_SECONDS}s",
    "--etcd-db-metric-poll-interval=2s",
]


def objects(report, api):
    """One object from its creation to its end."""
    path = CONFIG_MAPS.path("one")
    code, made = api.ask("POST", CONFIG_MAPS.path(), CONFIG_MAPS.object("one", 1))
    report.equal("an object is created", code, 201)
    report.equal("but not twice", api.ask("POST", CONFIG_MAPS.path(), CONFIG_MAPS.object("one", 2))[0], 409)
    old = made["metadata"]["resourceVersion"]
    report.equal("it is replaced", api.ask("PUT", path, CONFIG_MAPS.object("one", 3, old))[0], 200)
    report.equal("nobody replaces a version that is gone", api.ask("PUT", path, CONFIG_MAPS.object("one", 4, old))[0], 409)
    report.equal("it is patched", api.ask("PATCH", path, {"data": {"more": "text"}})[0], 200)
    report.equal("and keeps the rest", number_of(api.get(path)), 3)
    report.equal("nobody deletes a version that is gone", api.ask("DELETE", path, {"preconditions": {"resourceVersion": old}})[0], 409)
    report.equal("it is deleted", [api.ask("DELETE", path)[0], api.ask("GET", path)[0]], [200, 404])


def namespaces(report, api):
    """A namespace ends when its last finalizer does; no controller sees to that here."""
    brief, path = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "brief"}}, "/api/v1/namespaces/brief"
    report.equal("a namespace is created", api.ask("POST", "/api/v1/namespaces", brief)[0], 201)
    report.equal("it is to be deleted", api.ask("DELETE", path)[1]["status"]["phase"], "Terminating")
    report.equal("its finalizer keeps it", api.ask("GET", path)[0], 200)
    report.equal("which is taken away", api.ask("PUT", f"{path}/finalize", {**brief, "spec": {"finalizers": []}})[0], 200)
    report.equal("it is gone", api.ask("GET", path)[0], 404)


def custom_resources(report, api):
    """Kinds of the users' own."""
    report.equal("a kind is defined", api.ask("POST", DEFINITIONS, DEFINITION)[0], 201)
    report.becomes("and served", lambda: api.ask("GET", TICKETS.path())[0], 200, 30)
    wrong = {**TICKETS.object("wrong", 1), "spec": {"seats": "two"}}
    report.becomes("what does not fit its schema is refused", lambda: api.ask("POST", TICKETS.path(), wrong)[0], 422)


def definition_deleted(report, api, storage):
    """With a kind go all of its objects."""
    prefix = {"key": b64("/registry/shop.example/"), "range_end": b64("/registry/shop.example0"), "count_only": True}
    count = lambda: int(storage.ask("kv/range", prefix).get("count", 0))
    report.check("there are custom resources", api.ask("POST", TICKETS.path(), TICKETS.object("last", 1))[0] == 201 and count() > 0)
    report.equal("their kind is deleted", api.ask("DELETE", f"{DEFINITIONS}/tickets.shop.example")[0], 200)
    report.becomes("and they are gone", count, 0, 30)


def events(report, api):
    """Events are on a lease of the storage, which ends them."""
    began = time.monotonic()
    report.equal("an event is created", api.ask("POST", EVENTS.path(), EVENTS.object("brief", 1))[0], 201)
    proc.wait_for("the event to end", lambda: api.ask("GET", EVENTS.path("brief"))[0] == 404, 3 * EVENT_SECONDS, every=0.2)
    lived = time.monotonic() - began
    report.check("it lives as long as it should", lived > EVENT_SECONDS - 1, f"{lived:.1f} s")
    report.within("it is gone", lived, EVENT_SECONDS + 2)


def sizes(report, api):
    """The server asks each endpoint how much it holds."""

    def known():
        metrics = api.ask("GET", "/metrics")[1].splitlines()
        return {float(line.split()[-1]) > 0 for line in metrics if line.startswith("apiserver_storage_size_bytes{")}

    report.becomes("the size of the storage is known", known, {True})


def create(port, numbers):
    """Creates some of thousands of objects."""
    api = Api(port)
    for number in numbers:
        code, answer = api.ask("POST", CONFIG_MAPS.path(), CONFIG_MAPS.object(f"many-{number:05}", number))
        if code != 201:
            raise RuntimeError(f"object {number}: {code} {answer}")


def at_once(bodies):
    """Runs each in a thread, and raises what one of them has raised."""
    failures = []

    def run(body):
        try:
            body()
        except Exception as error:  # noqa: BLE001 - raised below
            failures.append(error)

    threads = [threading.Thread(target=run, args=[body], daemon=True) for body in bodies]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        raise failures[0]


def named(page):
    """The numbers of the objects in a list, by their names."""
    return {thing["metadata"]["name"]: number_of(thing) for thing in page["items"]}


def thousands(report, api, port):
    """They come back in pages, all from the same moment, whatever happens between two pages. What stays, and the first page."""
    began = time.monotonic()
    at_once(partial(create, port, range(first, OBJECTS, CREATORS)) for first in range(CREATORS))
    report.note(f"{OBJECTS:,} objects created in {time.monotonic() - began:.0f} s")
    wanted = {f"many-{number:05}": number for number in range(OBJECTS)}
    first = page = api.get(CONFIG_MAPS.path(), limit=PAGE)
    version, found = first["metadata"]["resourceVersion"], named(first)
    report.equal("the first page says how many are left", first["metadata"]["remainingItemCount"], OBJECTS - PAGE)
    # Some of every page.
    doomed = sorted(wanted)[:: PAGE // 5]
    report.equal("some are deleted", {api.ask("DELETE", CONFIG_MAPS.path(name))[0] for name in doomed}, {200})
    began, versions = time.monotonic(), {version}
    while following := page["metadata"].get("continue"):
        page = api.get(CONFIG_MAPS.path(), limit=PAGE, **{"continue": following})
        versions.add(page["metadata"]["resourceVersion"])
        found |= named(page)
    report.note(f"{len(found):,} objects read in pages of {PAGE} in {time.monotonic() - began:.1f} s")
    report.check("the pages have all that there was", found == wanted, f"{len(found)} objects")
    report.equal("all of them are from the same moment", versions, {version})
    earlier = api.get(CONFIG_MAPS.path(), resourceVersion=version, resourceVersionMatch="Exact", limit=OBJECTS)
    report.check("so is a list at that version", named(earlier) == wanted)
    left = {name: number for name, number in wanted.items() if name not in doomed}
    report.check("a list has what is left", named(api.get(CONFIG_MAPS.path())) == left)
    return left, first


def compaction(report, api, storage, first):
    """The server has its storage forget what is old, and clients with a list from then are told to begin anew."""
    version = first["metadata"]["resourceVersion"]
    read = ("kv/range", {"key": b64("compact_rev_key"), "revision": version})
    gone = "etcdserver: mvcc: required revision has been compacted"
    report.becomes("what is old is forgotten", lambda: storage.ask(*read).get("refused"), gone, 3 * COMPACTION_SECONDS)
    noted = storage.ask("kv/range", {"key": b64("compact_rev_key")})["kvs"][0]
    report.check("the server has noted up to where", int(base64.b64decode(noted["value"])) > int(version), noted)
    old = {"resourceVersion": version, "resourceVersionMatch": "Exact", "limit": PAGE}
    for name, query in {"a list": old, "a page": {"limit": PAGE, "continue": first["metadata"]["continue"]}}.items():
        report.equal(f"{name} from then is refused", api.ask("GET", CONFIG_MAPS.path(), **query)[0], 410)


@contextmanager
def ended(system, node):
    """A node of Polder is told to end, and started again."""
    code = system.stop_node(node)
    if code != 0:
        raise RuntimeError(f"node {node + 1} ended with exit code {code}")
    yield
    system.start_node(node)


def disturbed(report, system, walkers, fault, victim, bound):
    """Writes go on while a node of Polder is away, and when it comes back."""
    began = time.monotonic()
    with fault(system, victim):
        time.sleep(DOWN_SECONDS)
    system.wait_ready()
    time.sleep(DOWN_SECONDS)
    times = [began, *sorted(at for walker in walkers for at in list(walker.acknowledged) if at > began), time.monotonic()]
    pause = max(later - earlier for earlier, later in zip(times, times[1:]))
    name = f"node {victim + 1} is {fault.__name__}"
    report.note(f"{name}: nobody could write for {pause:.2f} s")
    report.within(f"{name}: writes go on", pause, bound)


def restarts(report, system, walkers):
    """Every node of Polder in turn, and then the leader without a warning."""
    for node in range(system.count):
        disturbed(report, system, walkers, ended, node, ENDED_SECONDS)
    disturbed(report, system, walkers, killed, system.wait_leader("coordination"), KILLED_SECONDS)


def under_way(report, api, port, meanwhile):
    """Objects of three kinds are written and watched while something happens; who wrote them."""
    kinds = (CONFIG_MAPS, LEASES, TICKETS)
    watchers = [Watcher(port, kind, version_of(api.get(kind.path()))) for kind in kinds]
    walkers = [Walker(port, kind) for kind in kinds]
    for thread in (*watchers, *walkers):
        thread.start()
    try:
        report.run("while objects are written", meanwhile, walkers)
    finally:
        for walker in walkers:
            walker.end()
    for watcher, walker in zip(watchers, walkers):
        judge(report, watcher, walker)
    return walkers


def judge(report, watcher, walker):
    """What a watcher has heard of its walker's objects, and what the walker has found."""
    kind, total = walker.resource.plural, sum(walker.steps.values())
    report.becomes(f"{kind}: the watcher hears of every step", lambda: len(watcher.events), total, 30)
    watcher.end()
    heard = {name: [] for name in walker.steps}
    for what, name, number, _ in watcher.events:
        heard[name].append((what, number))
    differences = {name: missed(heard[name], count) for name, count in walker.steps.items()}
    report.equal(f"{kind}: once, and in order", {name: words for name, words in differences.items() if words}, {})
    versions = [version for *_, version in watcher.events]
    report.check(f"{kind}: versions rise", all(a < b for a, b in zip(versions, versions[1:])))
    report.equal(f"{kind}: every step finds what the one before has left", walker.wrong, [])
    if walker.resource is not CONFIG_MAPS:
        # The storage's own watchers have none.
        report.check(f"{kind}: there are bookmarks", watcher.bookmarks > 0)
    report.equal(f"{kind}: no watch fails", watcher.errors, [])
    report.note(f"{kind}: {total:,} steps, {walker.unknown} tried again, {watcher.watches} watches, {watcher.bookmarks} bookmarks")


def body(report, is_etcd):
    """The part."""
    if cluster.against_redis():
        return report.skip("kubernetes", "there is no etcd in Redis")
    with Etcd() if is_etcd else Nodes({}) as system:
        if is_etcd:
            endpoints, meanwhile = [system.endpoint], lambda _: time.sleep(UNDISTURBED_SECONDS)
        else:
            system.start()
            system.settle()
            endpoints = [f"http://{node.host}:{node.etcd}" for node in system.nodes]
            meanwhile = partial(restarts, report, system)
        with ApiServer(endpoints, system.data / "kubernetes", OPTIONS) as server:
            whole(report, server, Client(endpoints[0]), meanwhile)
        if not is_etcd:
            report.equal("Polder stops cleanly", system.stop(), 0)


def large_secrets(report, server):
    """The server starts again on large objects, all of which it reads before it is ready."""
    api, wanted = Api(server.port), {}
    for number in range(SECRETS):
        data = {"blob": base64.b64encode(bytes([number]) * SECRET_BYTES).decode()}
        secrets = Resource("v1", "Secret", "secrets", {"data": data})
        code, answer = api.ask("POST", secrets.path(), secrets.object(f"large-{number}", number))
        if code != 201:
            raise RuntimeError(f"secret {number}: {code} {answer}")
        wanted[f"large-{number}"] = data
    server.restart()
    found = {secret["metadata"]["name"]: secret["data"] for secret in Api(server.port).get(secrets.path())["items"]}
    report.check(f"the server restarts on {SECRETS} Secrets of {SECRET_BYTES:,} bytes", found == wanted, f"{len(found)} found")


def whole(report, server, storage, meanwhile):
    """One life of a cluster's state."""
    api = Api(server.port)
    api.ask("POST", "/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    for case in (objects, namespaces, custom_resources, events, sizes):
        report.run(case.__name__, case, report, api)
    many, first = thousands(report, api, server.port)
    walkers = under_way(report, api, server.port, meanwhile)
    # What it knows afterwards comes from its storage alone.
    server.restart()
    api = Api(server.port)
    # The cache of a custom kind is filled on first use, and the server answers 429 until then.
    report.becomes("custom resources are served again", lambda: api.ask("GET", TICKETS.path())[0], 200, 30)
    for walker in walkers:
        wanted = walker.objects() | (many if walker.resource is CONFIG_MAPS else {})
        different = named(api.get(walker.resource.path())).items() ^ wanted.items()
        report.equal(f"{walker.resource.plural}: what was acknowledged is there, and nothing else", different, set())
    report.run("compaction", compaction, report, api, storage, first)
    report.run("a kind deleted", definition_deleted, report, api, storage)
    report.equal("all ConfigMaps are deleted at once", api.ask("DELETE", CONFIG_MAPS.path())[0], 200)
    report.equal("and gone", named(api.get(CONFIG_MAPS.path())), {})
    report.run("large secrets", large_secrets, report, server)


if __name__ == "__main__":
    is_etcd = "etcd" in sys.argv
    main("kubernetes", partial(body, is_etcd=is_etcd))
