"""The image and deploy/compose under a real Docker engine. Needs root.

Clients run in the engine's network namespace, so they reach the containers as programs on a user's host do.
"""

import json
import re
import shutil
import ssl
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import redis

from .harness import proc
from .harness.cluster import BINARY, ROOT
from .harness.docker import BASE, IMAGE, Engine
from .harness.report import Report, main
from .harness.resp import Connection, Lost, NotSent, ReplyError

IMAGE_BYTES_MAX = 60_000_000
FIRST_WRITE_SECONDS_MAX = 15
HARDENED = ("--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges")
LIMITS = {"mem_limit": "256m", "memswap_limit": "256m", "cpus": 0.5}
REDIS_PORTS = {"n1": 6379, "n2": 6380, "n3": 6381}
# Each fault lasts until the cluster has acknowledged so many more writes.
WRITES_PER_PHASE = 200


def wait_healthy(engine: Engine, container: str) -> None:
    def is_healthy() -> bool:
        return engine.inspect(container)["State"]["Health"]["Status"] == "healthy"

    proc.wait_for(f"{container} to be healthy", is_healthy, every=0.5)


def image(report: Report, engine: Engine) -> None:
    engine.import_base()
    archive = engine.folder / "image.tar"
    options = ["--binary", BINARY.resolve(), "--base", BASE, "--save", archive]
    report.equal("cargo xtask image", engine.run("cargo", "xtask", "image", *options, cwd=ROOT), IMAGE)
    engine.docker("rmi", IMAGE)
    engine.docker("load", "--input", archive)
    found = engine.inspect(IMAGE)
    report.note(f"the image has {found['Size'] / 1e6:.1f} MB")
    report.check("it is under 60 MB", found["Size"] < IMAGE_BYTES_MAX, found["Size"])
    report.equal("its user is not root", found["Config"]["User"], "10001:10001")
    engine.docker("create", "--name", "files", IMAGE)
    files = set(engine.run("sh", "-c", "docker export files | tar --list").split())
    programs = {file for file in files if re.search(r"bin/.", file)}
    report.equal("its only program is polder", programs, {"usr/local/bin/polder"})
    wanted = {"etc/ssl/certs/ca-certificates.crt", "usr/share/doc/polder/THIRD-PARTY-LICENSES.gz"}
    report.check("it has the public CAs and the licences", wanted <= files, files)


def single_node(report: Report, engine: Engine) -> None:
    ports = [word for port in (6379, 7379, 2379, 9379) for word in ("--publish", f"127.0.0.1:{port}:{port}")]

    def start(*options: str) -> None:
        engine.docker(
            "run", "--detach", "--name", "polder", *ports, "--volume", "single:/var/lib/polder", *options, IMAGE
        )
        wait_healthy(engine, "polder")

    start("--env", "POLDER_TLS_CLIENTS=prefer", *HARDENED)
    password = re.search(r"Generated password: (\w+)", engine.logs("polder"))[1]
    report.equal(
        "redis-cli with the password from the log", engine.run("redis-cli", "-a", password, "SET", "k", "v"), "OK"
    )
    report.check("without it", "NOAUTH" in engine.run("redis-cli", "GET", "k"))
    report.equal("a cluster client", redis.RedisCluster("localhost", 7379, password=password).incr("n"), 1)
    report.equal("etcdctl", engine.run("etcdctl", "--user", f"root:{password}", "put", "k", "v"), "OK")
    report.check(
        "the console", "<title>" in engine.run("curl", "--fail", "--noproxy", "*", "http://localhost:9379/ui/")
    )
    report.check("polder status in the container", "n1" in engine.docker("exec", "polder", "polder", "status"))
    ca = engine.folder / "single.crt"
    ca.write_text(engine.docker("exec", "polder", "polder", "container", "ca"))
    engine.docker("stop", "polder")
    report.equal("docker stop ends it cleanly", engine.inspect("polder")["State"]["ExitCode"], 0)
    engine.docker("rm", "polder")

    start("--env", "POLDER_ADVERTISE_HOST=db.example")
    report.check("by default it requires TLS", "requires TLS" in engine.attempt("redis-cli", "PING").stdout)
    read = engine.run("redis-cli", "--tls", "--cacert", ca, "-a", password, "GET", "k")
    report.equal("a new container has the same CA, password and data", read, "v")
    report.check("and does not show the password", password not in engine.logs("polder"))
    nodes = engine.run("redis-cli", "-p", 7379, "--tls", "--cacert", ca, "-a", password, "CLUSTER", "NODES")
    report.check("it announces its new host", "db.example:7379" in nodes, nodes)
    engine.docker("rm", "--force", "polder")


def mounted_folder(report: Report, engine: Engine) -> None:
    folder = engine.folder / "mounted"
    folder.mkdir(mode=0o755)
    shutil.chown(folder, 1000, 1000)
    mount = ("--volume", f"{folder}:/var/lib/polder")
    for mode in (0o755, 0o700):
        folder.chmod(mode)
        done = engine.attempt("docker", "run", "--rm", *mount, IMAGE)
        is_explained = done.returncode == 2 and "chown -R 10001:10001" in done.stderr and "1000:1000" in done.stderr
        report.check(f"another user's folder with mode {mode:o} is explained", is_explained, done.stderr)
    engine.docker("run", "--detach", "--name", "mounted", "--user", "1000:1000", *mount, *HARDENED, IMAGE)
    wait_healthy(engine, "mounted")
    report.check("it works with --user", "root" in engine.docker("exec", "mounted", "polder", "user", "whoami"))
    engine.docker("rm", "--force", "mounted")


class Project:
    """deploy/compose, and its credentials once it is up."""

    def __init__(self, engine: Engine) -> None:
        self.engine, self.ca = engine, engine.folder / "ca.crt"

    def up(self, *options: object) -> None:
        self.engine.compose(*options, "up", "--detach", "--wait")
        self.read_credentials()

    def read_credentials(self) -> None:
        self.ca.write_text(self.polder("container", "ca"))
        self.password = self.polder("container", "password")

    def polder(self, *words: str) -> str:
        return self.engine.compose("exec", "--no-TTY", "n1", "polder", *words)

    def connect(self, port: int, timeout: float = proc.DEADLINE_SECONDS) -> Connection:
        connection = Connection(port, timeout=timeout, tls=ssl.create_default_context(cafile=self.ca))
        connection.call("AUTH", self.password)
        return connection

    def redis_cli(self, *words: object) -> str:
        return self.engine.run("redis-cli", "--tls", "--cacert", self.ca, "-a", self.password, *words)

    def etcdctl(self, port: int, *words: str) -> str:
        login = ("--cacert", self.ca, "--user", f"root:{self.password}")
        return self.engine.run("etcdctl", "--endpoints", f"https://127.0.0.1:{port}", *login, *words)

    def cluster_client(self) -> redis.RedisCluster:
        return redis.RedisCluster("127.0.0.1", 7379, ssl=True, ssl_ca_certs=self.ca, password=self.password)

    def with_overrides(self, services: dict) -> list[object]:
        """The options that add to the services of compose.yaml."""
        file = self.engine.folder / "overrides.json"
        file.write_text(json.dumps({"services": services}))
        return ["--file", "compose.yaml", "--file", file]


@contextmanager
def project(engine: Engine) -> Iterator[Project]:
    """Removes the containers and volumes afterwards, and shows their logs after an error."""
    try:
        yield Project(engine)
    except Exception:
        engine.print_logs()
        raise
    finally:
        engine.compose("--profile", "monitoring", "down", "--volumes", "--remove-orphans", "--timeout", 0)


class Writers:
    """A client of each node that writes new keys over TLS, and records those that were acknowledged."""

    def __init__(self, cluster: Project) -> None:
        self.cluster, self.stopping = cluster, threading.Event()
        self.acknowledged: dict[str, list[str]] = {node: [] for node in REDIS_PORTS}
        self.threads = [threading.Thread(target=self._write, args=(node,)) for node in REDIS_PORTS]

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _write(self, node: str) -> None:
        number = 0
        while not self.stopping.is_set():
            try:
                with self.cluster.connect(REDIS_PORTS[node], timeout=3) as connection:
                    while not self.stopping.wait(0.002):
                        number += 1
                        connection.call("SET", f"{node}:{number}", f"value of {node}:{number}")
                        self.acknowledged[node].append(f"{node}:{number}")
            except (NotSent, Lost, ReplyError):
                self.stopping.wait(0.1)

    def progress(self, report: Report, name: str, *nodes: str) -> None:
        """Checks that each of these nodes acknowledges further writes."""
        goals = {node: len(self.acknowledged[node]) + WRITES_PER_PHASE for node in nodes}
        report.becomes(name, lambda: [n for n, goal in goals.items() if len(self.acknowledged[n]) < goal], [])


def first_write(report: Report, cluster: Project) -> None:
    def write() -> bool:
        try:
            with cluster.connect(6379) as connection:
                return connection.call("SET", "first", "write") == "OK"
        except (NotSent, Lost, ReplyError):
            return False

    began = time.monotonic()
    cluster.engine.compose("up", "--detach")
    cluster.read_credentials()
    proc.wait_for("the first write", write)
    seconds = time.monotonic() - began
    report.within("from docker compose up to the first write", seconds, FIRST_WRITE_SECONDS_MAX)
    report.note(f"the first write came {seconds:.1f} s after docker compose up")


def host_clients(report: Report, cluster: Project) -> None:
    engine = cluster.engine
    report.check("init showed the password", cluster.password in engine.compose("logs", "init"))
    published = [engine.inspect(f"polder-{node}-1")["NetworkSettings"]["Ports"] for node in REDIS_PORTS]
    hosts = {binding["HostIp"] for ports in published for bindings in ports.values() for binding in bindings or []}
    report.equal("ports are published on loopback only", hosts, {"127.0.0.1"})
    report.check("plain text is refused", "requires TLS" in engine.attempt("redis-cli", "PING").stdout)
    report.equal(
        "redis-cli on each node",
        [cluster.redis_cli("-p", p, "INCR", "n") for p in REDIS_PORTS.values()],
        ["1", "2", "3"],
    )
    replies = {cluster.redis_cli("-p", port, "GET", "moved").split()[:1] == ["MOVED"] for port in (7379, 7380, 7381)}
    report.check("the cluster ports redirect", True in replies)
    followed = [cluster.redis_cli("-c", "-p", port, "INCR", "moved") for port in (7379, 7380, 7381)]
    report.equal("redis-cli -c follows", followed, ["1", "2", "3"])
    client = cluster.cluster_client()
    report.check("redis-py's cluster client writes", all(client.set(f"c:{n}", n) for n in range(200)))
    report.equal("etcdctl", cluster.etcdctl(2380, "put", "e", "v"), "OK")
    members = json.loads(cluster.etcdctl(2379, "member", "list", "--write-out", "json"))["members"]
    urls = sorted(url for member in members for url in member["clientURLs"])
    report.equal(
        "its member list has the published ports", urls, [f"https://127.0.0.1:{p}" for p in (2379, 2380, 2381)]
    )
    findings = json.loads(cluster.polder("doctor", "--json", "--fail-on", "critical"))["findings"]
    report.note(f"polder doctor finds: {sorted({finding['check'] for finding in findings})}")


def faults(report: Report, engine: Engine) -> None:
    with project(engine) as cluster:
        first_write(report, cluster)
        cluster.up()
        host_clients(report, cluster)
        credentials = (cluster.password, cluster.ca.read_text())
        with Writers(cluster) as writers:
            writers.progress(report, "every node takes writes over TLS", "n1", "n2", "n3")
            engine.compose("kill", "n1")
            writers.progress(report, "with n1 killed, the others go on", "n2", "n3")
            engine.compose("start", "n1")
            writers.progress(report, "n1 returns", "n1")
            engine.docker("network", "disconnect", "polder_default", "polder-n2-1")
            writers.progress(report, "with n2 disconnected, the others go on", "n1", "n3")
            probe = ("docker", "exec", "polder-n2-1", "polder", "health")
            report.becomes("n2 is not ready", lambda: engine.attempt(*probe).returncode, 1)
            engine.docker("network", "connect", "--alias", "n2", "polder_default", "polder-n2-1")
            writers.progress(report, "n2 returns", "n2")
            engine.compose("stop")
            codes = [engine.inspect(f"polder-{node}-1")["State"]["ExitCode"] for node in REDIS_PORTS]
            report.equal("all stop cleanly under load", codes, [0, 0, 0])
            engine.compose("down")
        report.equal("no container is left", [name for name in engine.containers() if name.startswith("polder-")], [])
        cluster.up()
        report.equal(
            "after down and up, the CA and password are the same",
            (cluster.password, cluster.ca.read_text()),
            credentials,
        )
        keys = [key for written in writers.acknowledged.values() for key in written]
        for node, port in REDIS_PORTS.items():
            with cluster.connect(port) as connection:
                values = [v for at in range(0, len(keys), 500) for v in connection.call("MGET", *keys[at : at + 500])]
            lost = [key for key, value in zip(keys, values, strict=True) if value != f"value of {key}".encode()]
            report.equal(f"{node} reads all {len(keys)} acknowledged writes", lost, [])
        client = cluster.cluster_client()
        report.equal("so does the cluster client", [int(client.get(f"c:{n}")) for n in range(200)], list(range(200)))
        report.equal("and etcdctl", cluster.etcdctl(2381, "get", "e", "--print-value-only"), "v")
        application(report, cluster)


def import_program(engine: Engine, program: str, tag: str, *lines: str) -> None:
    """Builds an image of one of this machine's programs with its libraries, in place of one from a registry."""
    context, path = engine.folder / program, shutil.which(program)
    for file in [path, *re.findall(r"/\S+", engine.run("ldd", path))]:
        copy = context / "root" / Path(file).relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    (context / "root" / program).mkdir()
    recipe = ["FROM scratch", "COPY --chown=65534 root /", "USER 65534", f'ENTRYPOINT ["{path}"]', *lines]
    (context / "Dockerfile").write_text("\n".join(recipe))
    engine.docker("build", "--tag", tag, context)


def application(report: Report, cluster: Project) -> None:
    """The service of docs/operate/docker.md, on the running cluster."""
    engine = cluster.engine
    import_program(engine, "redis-cli", "app")
    healthy = {node: {"condition": "service_healthy"} for node in REDIS_PORTS}
    app = {"image": "app", "profiles": ["app"], "volumes": ["ca:/polder:ro"], "depends_on": healthy}
    files = cluster.with_overrides({"app": app})

    def run(*words: object) -> str:
        login = ("--tls", "--cacert", "/polder/ca.crt", "-a", cluster.password, "--no-auth-warning")
        return engine.compose(*files, "run", "--rm", "--no-TTY", "app", *login, *words)

    report.equal("an application in the project", run("-h", "n2", "GET", "first"), "write")
    files += ["--file", "compose.internal.yaml"]
    cluster.up(*files)

    def announced() -> list[str]:
        return sorted(re.findall(r" (\S+):7379@", cluster.redis_cli("-p", 7379, "CLUSTER", "NODES")))

    report.becomes("compose.internal.yaml announces the service names", announced, list(REDIS_PORTS))
    replies = [run("-c", "-h", node, "-p", 7379, "GET", "moved") for node in REDIS_PORTS]
    report.equal("and its cluster client follows redirects", replies, ["3"] * 3)


def monitoring(report: Report, engine: Engine) -> None:
    def get(path: str) -> dict:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:9090/api/v1/{path}", timeout=proc.DEADLINE_SECONDS) as response:
            return json.load(response)["data"]

    def scraped() -> list[str]:
        try:
            return sorted(series["metric"]["instance"] for series in get("query?query=polder_node_info")["result"])
        except OSError:
            return []

    services = json.loads(engine.compose("--profile", "monitoring", "config", "--format", "json"))["services"]
    mounts = [mount for service in services.values() for mount in service["volumes"] if mount["type"] == "bind"]
    report.equal("every mounted file exists", [m["source"] for m in mounts if not Path(m["source"]).exists()], [])
    flags = '"--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"'
    import_program(engine, "prometheus", services["prometheus"]["image"], f"CMD [{flags}]")
    with project(engine):
        engine.compose("--profile", "monitoring", "up", "--detach", "prometheus")
        report.becomes("Prometheus scrapes every node", scraped, [f"{node}:9379" for node in REDIS_PORTS])
        rules = {rule["name"] for group in get("rules")["groups"] for rule in group["rules"]}
        shipped = set(re.findall(r"(?:alert|record): (\S+)", (ROOT / "deploy/prometheus/alerts.yml").read_text()))
        report.equal("and has the shipped rules", rules, shipped)


def limits(report: Report, engine: Engine) -> None:
    """Writes more than a node may keep in memory, and reads it."""
    with project(engine) as cluster:
        cluster.up(*cluster.with_overrides(dict.fromkeys(REDIS_PORTS, LIMITS)))
        benchmark = ["redis-benchmark", "--tls", "--cacert", cluster.ca, "-a", cluster.password, "--csv", "-c", 50]
        for name, options in [
            ("values of 4 KiB", ("-t", "set,get", "-d", 4096, "-n", 160_000, "-r", 100_000, "-P", 8)),
            ("small values", ("-t", "set,get", "-d", 64, "-n", 20_000, "-r", 1000)),
            ("counters", ("-t", "incr", "-n", 20_000)),
        ]:
            done = engine.attempt(*benchmark, *options)
            rates = dict(re.findall(r'^"([A-Z]+)","(\d+)', done.stdout, re.MULTILINE))
            is_clean = done.returncode == 0 and bool(rates) and "Error" not in done.stderr
            report.check(f"{name}: no error within 256 MiB and half a core", is_clean, done.stderr)
            report.note(f"{name}: " + ", ".join(f"{rate} {command}/s" for command, rate in rates.items()))
        report.equal("the counter is exact", cluster.redis_cli("-p", 6381, "GET", "counter:__rand_int__"), "20000")
        report.check("the values exceed the limit", int(cluster.redis_cli("DBSIZE")) - 1001 > 256 * 2**20 / 4096)
        for node in REDIS_PORTS:
            found = engine.inspect(f"polder-{node}-1")
            state, given = found["State"], found["HostConfig"]
            outcome = (given["Memory"], given["NanoCpus"], state["Running"], state["OOMKilled"], found["RestartCount"])
            report.equal(f"{node} is limited, and was not killed", outcome, (256 * 2**20, 500_000_000, True, False, 0))
            report.note(f"{node} had at most {proc.peak_rss_bytes(state['Pid']) >> 20} MiB resident")


CASES: list[Callable[[Report, Engine], None]] = [single_node, mounted_folder, faults, monitoring, limits]


def body(report: Report) -> None:
    chosen = sys.argv[1:]
    with Engine() as engine:
        if chosen and "image" not in chosen:
            engine.build_image(BINARY)
        else:
            image(report, engine)
        with engine.entered():
            for case in CASES:
                if not chosen or case.__name__ in chosen:
                    report.run(case.__name__, case, report, engine)


if __name__ == "__main__":
    main("docker", body)
