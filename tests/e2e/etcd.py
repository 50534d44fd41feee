"""etcdctl against Polder and against etcd: the same commands with the same answers. Then a lock whose holder pauses, and kill -9 of a leader."""

import base64
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from .harness import cluster, proc
from .harness.report import main

COMMAND_SECONDS = 60
WAIT_SECONDS = 30.0
# What etcdctl gives a connection and a request: more than a node does, so that the node's answer arrives.
PATIENCE = "--dial-timeout=10s --command-timeout=15s"
# The lease of a lock whose holder pauses: long enough to write once before.
BRIEF_SECONDS = 5
# A lease that outlasts the test.
LASTING_SECONDS = 600

# What every answer says of who answered, and figures that differ from run to run.
VARIES = [
    (re.compile(r'"(cluster_id|member_id|raft_term)":\d+,?'), ""),
    (re.compile(r"took = \S+"), "took"),
    (re.compile(r"127\.0\.0\.1:\d+"), "<endpoint>"),
    (re.compile(r"remaining\(\d+s\)"), "remaining"),
    (re.compile(r',?"ttl":\d+'), ""),
]


def step(words, said="", keep=None):
    """A command; `keep` names what its answer's first group of 16 hexadecimal digits stands for in later ones."""
    return words, said, keep


# Commands that both answer in the same way, in the order in which they are given to both.
SAME = {
    "put and get": [
        step("put a 1"),
        step("put a 2 --prev-kv"),
        step("put b ''"),
        step("put b --ignore-value"),
        step("put b 1 --ignore-value"),
        step("put nothing --ignore-value"),
        step("put '' 1"),
        step("put a 3 --lease=77"),
        step("put a 3 --lease=77 --ignore-lease"),
        step("put c", said="from the input"),
        step("get a"),
        step("get a -w json"),
        step("get a -w fields | grep -v ID | grep -v RaftTerm"),
        step("get a --rev=2"),
        step("get a --rev=99"),
        step("get a --print-value-only"),
        step("get a --consistency=s"),
        step("get nothing -w json"),
        step("get '' --prefix --keys-only"),
        step("get '' --from-key --limit=1 -w json"),
        step("get a c -w json"),
        step("get '' --prefix --count-only -w json"),
        step("get '' --prefix --sort-by=VERSION --order=DESCEND"),
        step("get '' --prefix --sort-by=VALUE"),
        step("get '' --prefix --sort-by=MODIFY --order=DESCEND --limit=1 -w json"),
        step("get a --sort-by=nothing"),
    ],
    "delete": [
        step("del nothing"),
        step("del a --prev-kv"),
        step("get a -w json"),
        step("get a --rev=3"),
        step("del b c -w json"),
        step("del '' --prefix -w json"),
        step("del '' --from-key"),
    ],
    "transactions": [
        step("txn", said='create("t") = "0"\n\nput t 1\n\nget t\n\n'),
        step("txn", said='create("t") = "0"\n\nput t 1\n\nget t\n\n'),
        step("txn", said='value("t") = "1"\nversion("t") > "0"\n\nput t 2\nget t\nput u 2\n\n\n\n'),
        step("txn -w json", said='mod("t") < "1"\n\nput t 3\n\ndel t\ndel u\n\n'),
        step("txn", said="\nput t 1\nput t 2\n\n\n\n"),
        step("txn", said="\nput t 1\ndel t\n\n\n\n"),
        step("txn", said='mod("t") > "0"\n\n' + "".join(f"put t{n} 1\n" for n in range(129)) + "\n\n"),
        step("txn -w json", said='value("nothing") != "1"\n\nget t\n\nget u\n\n'),
    ],
    "compaction": [
        step("put k 1"),
        step("put k 2 -w json"),
        step("put k 3"),
        step("compaction 12"),
        step("compaction 12"),
        step("compaction 1000"),
        step("get k --rev=11"),
        step("get k --rev=12"),
        step("compaction 13 --physical"),
    ],
    "leases": [
        step("lease grant 100", keep="lease"),
        step("lease list"),
        step("put l1 1 --lease={lease}"),
        step("put l2 1 --lease={lease}"),
        step("get l1 -w json"),
        step("lease timetolive {lease} --keys"),
        step("lease keep-alive {lease} --once"),
        step("put l2 1"),
        step("lease timetolive {lease} --keys"),
        step("lease revoke {lease}"),
        step("get l --prefix -w json"),
        step("lease revoke {lease}"),
        step("lease timetolive {lease}"),
        step("lease keep-alive {lease} --once"),
        step("lease grant 99999999999"),
        step("lease grant nothing"),
    ],
    "locks and elections": [
        step("lock mine echo held"),
        step("lock mine --ttl=5 cat /dev/null"),
        step("get mine --prefix"),
    ],
    "the cluster": [
        step("endpoint health"),
        step("endpoint status -w fields | cut -d: -f1"),
        step("endpoint hashkv -w fields | cut -d: -f1"),
        step("alarm list"),
        step("alarm disarm"),
        step("defrag"),
        step("member remove 99"),
        step("auth enable"),
        step("auth disable"),
        step("version"),
        step("get a --user=root:secret"),
    ],
}

# Commands that Polder answers in its own way: what it says, and why.
JOINS = ("code = Unimplemented desc = Polder: a node joins when it is started", "a node joins by being started")
OTHERWISE = {
    "member add m --peer-urls=http://127.0.0.1:1": JOINS,
    "member update 1 --peer-urls=http://127.0.0.1:1": JOINS,
    "member promote 1": JOINS,
    "member remove 1": ("code = FailedPrecondition desc = Polder: ", "the node holds replicas"),
}


class Etcd:
    """One etcd with a temporary folder: empty, from a snapshot, or the second member `beside` another one."""

    # Of all that this process has started.
    endpoints = set()

    def __init__(self, snapshot=None, beside=None, flags=()):
        self.data = Path(tempfile.mkdtemp(prefix="polder-etcd-"))
        base = proc.free_base_port([0, 1])
        self.endpoint, peer = f"http://127.0.0.1:{base}", f"http://127.0.0.1:{base + 1}"
        self.endpoints.add(self.endpoint)
        name = "n2" if beside else "n1"
        self.members = f"{beside.members},{name}={peer}" if beside else f"{name}={peer}"
        member = [f"--name={name}", f"--data-dir={self.data}/d", f"--initial-cluster={self.members}"]
        member += [f"--initial-advertise-peer-urls={peer}"]
        words = ["etcd", *member, f"--listen-peer-urls={peer}", *flags]
        words += [f"--listen-client-urls={self.endpoint}", f"--advertise-client-urls={self.endpoint}"]
        if snapshot:
            restore = ["etcdctl", "snapshot", "restore", str(snapshot), *member]
            subprocess.run(restore, check=True, capture_output=True, env={**os.environ, "ETCDCTL_API": "3"})
        if beside:
            ask(beside.endpoint, "/v3/cluster/member/add", {"peerURLs": [peer]})
            words.append("--initial-cluster-state=existing")
        with open(self.data / "log.txt", "wb") as log:
            self.process = subprocess.Popen(words, stdout=log, stderr=log)
        proc.wait_for("etcd to be healthy", lambda: ask(self.endpoint, "/health") is not None, 30)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.data, ignore_errors=True)


def ask(endpoint, path, body=None, timeout=WAIT_SECONDS):
    """A request over HTTP; `None` when nobody answers, within `timeout`, or the answer is an error."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with urllib.request.urlopen(urllib.request.Request(endpoint + path, data), timeout=timeout) as answer:
            return json.loads(answer.read())
    except (OSError, ValueError, http.client.HTTPException):
        return None


class Side:
    """etcdctl with one of the two, and what was kept of its answers."""

    # All commands that this process has given to each.
    given = {"Polder": set(), "etcd": set()}

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.kept = {}

    def words(self, text, seconds=COMMAND_SECONDS):
        """The command, for a shell: a few of them filter what they print."""
        self.given["etcd" if Etcd.endpoints & set(self.endpoint.split(",")) else "Polder"].add(text)
        limit = f"timeout -k 1 {seconds:g}"
        return f"{limit} etcdctl {PATIENCE} --endpoints={self.endpoint} {text.format(**self.kept)}"

    def run(self, text, said="", keep=None, seconds=COMMAND_SECONDS):
        """Exit code, output and error of a command, without what varies."""
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", self.words(text, seconds)],
            input=said,
            capture_output=True,
            text=True,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
        if keep and (found := re.search(r"\b([0-9a-f]{15,16})\b", done.stdout)):
            self.kept[keep] = found[1]
        errors = [line for line in done.stderr.splitlines() if not line.startswith('{"level"')]
        return done.returncode, self.plain(done.stdout), self.plain("\n".join(errors))

    def plain(self, text):
        """An answer without what varies."""
        for name, value in self.kept.items():
            text = text.replace(value, f"<{name}>").replace(str(int(value, 16)), f"<{name}>")
        for pattern, instead in VARIES:
            text = pattern.sub(instead, text)
        # etcd names the keys of a lease in any order.
        text = re.sub(r"keys\(\[(.*)\]\)", lambda keys: f"keys {sorted(keys[1].split())}", text)
        # The key of a lock or a candidate ends with its lease ID, unpadded. etcd begins an ID with 16 bits of its member ID, which may be zeros.
        return re.sub(r"[0-9a-f]{15,16}|(?<=/)[0-9a-f]{12,14}\b", "<id>", text)


def same_answers(report, sides, stories):
    """Each command against both."""
    with ThreadPoolExecutor(2) as both:
        for story, steps in stories.items():
            for words, said, keep in steps:
                ours, theirs = both.map(lambda side, w=words, s=said, k=keep: side.run(w, s, k), sides)
                report.equal(f"{story}: {words}", ours, theirs)


def other_answers(report, side):
    """What is not offered says so, and why."""
    for words, (says, why) in OTHERWISE.items():
        code, _, error = side.run(words)
        report.check(f"{words}: refused, as {why}", code != 0 and says in error, error)


class Running:
    """etcdctl that goes on until it is ended; `lines` are what it has said."""

    def __init__(self, side, words, said=""):
        self.lines = []
        self.process = subprocess.Popen(
            ["bash", "-c", f"exec {side.words(words)}"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
        self.process.stdin.write(said)
        self.process.stdin.flush()
        self.reader = threading.Thread(target=lambda: self.lines.extend(map(side.plain, self.process.stdout)), daemon=True)
        self.reader.start()

    def end(self, how=signal.SIGINT):
        """Ends it as its user would. `timeout` passes the signal on."""
        self.process.send_signal(how)
        self.process.wait(WAIT_SECONDS)
        self.reader.join(WAIT_SECONDS)


def watchers(report, sides):
    """From the past into the present, with filters and previous values."""
    started = []
    for side in sides:
        revision = side.run("put w/0 0 -w json")[1]
        start = json.loads(re.sub(r",}", "}", revision))["header"]["revision"]
        started.append(Running(side, f"watch w/ --prefix --prev-kv --rev={start}"))
    for side in sides:
        for words in ("put w/1 1", "put w/1 2", "put elsewhere 1", "del w/1"):
            side.run(words)
        side.run("txn", said="\nput w/1 3\nput w/2 3\n\n\n\n")
    ours, theirs = (watcher.lines for watcher in started)
    try:
        proc.wait_for("both watchers to have told the same", lambda: len(theirs) > 15 and ours == theirs, WAIT_SECONDS)
    finally:
        for watcher in started:
            watcher.end()
        report.equal("a watcher tells the same events", ours, theirs)


def elections(report, sides):
    """Two candidates and an observer: the second is elected when the first leaves."""
    told = []
    for side in sides:
        first = Running(side, "elect chair first")
        proc.wait_for("the first to be elected", lambda f=first: len(f.lines) > 1, WAIT_SECONDS)
        second, observer = Running(side, "elect chair second"), Running(side, "elect chair --listen")
        proc.wait_for("the observer to see the first", lambda o=observer: len(o.lines) > 1, WAIT_SECONDS)
        waits = not second.lines
        first.end()
        proc.wait_for("the second to be elected", lambda s=second, o=observer: len(s.lines) + len(o.lines) > 5, WAIT_SECONDS)
        second.end()
        observer.end()
        told.append((waits, first.lines, second.lines, observer.lines))
    report.equal("elections are told the same", *told)


def mirrors(report, sides):
    """make-mirror in both directions: what is there, what is added and what is deleted."""
    for source, target, name in ((*sides, "out"), (*sides[::-1], "in")):
        source.run(f"put mirrored/{name}/1 1")
        mirror = Running(source, f"make-mirror {target.endpoint} --prefix=mirrored/{name}/")
        wanted = source.run(f"get mirrored/{name}/ --prefix")
        wait = partial(proc.wait_for, seconds=WAIT_SECONDS)
        wait("the mirror to begin", lambda s=target, n=name, w=wanted: s.run(f"get mirrored/{n}/ --prefix") == w)
        source.run(f"put mirrored/{name}/2 2")
        source.run(f"del mirrored/{name}/1")
        wanted = source.run(f"get mirrored/{name}/ --prefix")
        wait("the mirror to follow", lambda s=target, n=name, w=wanted: s.run(f"get mirrored/{n}/ --prefix") == w)
        mirror.end()
        report.check(f"a mirror {name} follows its source", True)


def interactive_watch(report, sides):
    """Several watches over one connection, given while it runs."""
    told = []
    for side in sides:
        # Whichever write is the first to be heard, another one came before it.
        side.run("put i/2 same")
        watch = Running(side, "watch -i", said="watch i/1\nwatch i/2 --prev-kv\n")
        # A watcher that is made later than the write hears nothing: write until it does.
        proc.wait_for("events", lambda s=side, w=watch: s.run("put i/2 same") and len(w.lines) > 3, WAIT_SECONDS)
        watch.end()
        told.append(watch.lines[:4])
    report.equal("an interactive watch tells the same", *told)


def maintenance(report, endpoints):
    """What is asked of all members at once."""
    every = Side(",".join(endpoints))

    def hashes():
        done = subprocess.run(
            ["bash", "-c", every.words("endpoint hashkv -w json")],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
        return len({member["HashKV"]["hash"] for member in json.loads(done.stdout)}) if done.returncode == 0 else done.stderr

    # One may still be behind.
    report.becomes("all members have the same hash", hashes, 1)


def quota(report):
    """A full keyspace refuses writes and says so; compaction makes room, and nobody disarms anything."""
    environment = {"POLDER_NAMESPACES_COORDINATION_QUOTA": "1MiB"}
    with cluster.DevCluster(nodes=1, environment=environment).start() as system:
        side, endpoint = Side(f"127.0.0.1:{system.nodes[0].etcd}"), f"http://127.0.0.1:{system.nodes[0].etcd}"
        full = (1, "", "Error: etcdserver: mvcc: database space exceeded")
        answers = [side.run(f"put k{n % 3}", said="x" * 100_000) for n in range(12)]
        report.equal("writes are taken until the quota is reached", answers.index(full), 11)
        report.equal("the alarm is on", side.run("alarm list"), (0, "memberID:1 alarm:NOSPACE \n", ""))
        status = ask(endpoint, "/v3/maintenance/status", {})
        sizes = [int(status[name]) for name in ("dbSize", "dbSizeInUse", "dbSizeQuota")]
        report.check("status says so", sizes[0] >= sizes[2] == 1 << 20 and "NOSPACE" in status["errors"][0], str(status))
        report.equal("deletions are taken", side.run("del k0")[0], 0)
        revision = int(ask(endpoint, "/v3/kv/range", {"key": b64("k1")})["header"]["revision"])
        side.run(f"compaction {revision}")
        proc.wait_for("room", lambda: side.run("put k0 1")[0] == 0, WAIT_SECONDS)
        report.equal("the alarm is off", side.run("alarm list"), (0, "", ""))


def b64(text):
    """Bytes in JSON."""
    return base64.b64encode(text.encode()).decode()


def guarded_write(endpoint, key, token, value):
    """Writes only while the lock key is the one with this token."""
    compare = {"key": key, "target": "CREATE", "create_revision": token}
    put = {"request_put": {"key": b64("guarded"), "value": b64(value)}}
    return ask(endpoint, "/v3/kv/txn", {"compare": [compare], "success": [put]}).get("succeeded", False)


def leader_of(endpoint):
    """The number of the member that leads."""
    status = lambda: ask(endpoint, "/v3/maintenance/status", {}) or {}
    return proc.wait_for("a leader", lambda: int(status().get("leader", 0)), WAIT_SECONDS)


def take_lock(endpoint, name, seconds):
    """The lock's key and fencing token, its create revision."""
    lease = ask(endpoint, "/v3/lease/grant", {"TTL": seconds})["ID"]
    key = ask(endpoint, "/v3/lock/lock", {"name": b64(name), "lease": lease}, timeout=30)["key"]
    return key, int(ask(endpoint, "/v3/kv/range", {"key": key})["kvs"][0]["create_revision"])


def fencing(report, endpoints):
    """A holder that pauses for longer than its lease lasts comes back too late."""
    key, token = take_lock(endpoints[0], "fenced", BRIEF_SECONDS)
    report.check("the holder of a lock may write", guarded_write(endpoints[0], key, token, "first"))
    # It pauses here: nothing keeps its lease alive, and another one waits.
    later_key, later_token = take_lock(endpoints[1], "fenced", LASTING_SECONDS)
    report.check("tokens rise from holder to holder", later_token > token, f"{token}, {later_token}")
    report.check("the late write of the first is refused", not guarded_write(endpoints[0], key, token, "late"))
    report.check("the second holder may write", guarded_write(endpoints[2], later_key, later_token, "second"))
    value = ask(endpoints[0], "/v3/kv/range", {"key": b64("guarded")})["kvs"][0]["value"]
    report.equal("what stands is the second's", value, b64("second"))


def leader_killed(report, system, endpoints):
    """A watcher on another node misses nothing when the leader is killed, and a lease lives on."""
    lease = ask(endpoints[0], "/v3/lease/grant", {"TTL": LASTING_SECONDS})["ID"]
    ask(endpoints[0], "/v3/kv/put", {"key": b64("lives"), "value": b64("on"), "lease": lease})
    leader = leader_of(endpoints[0]) - 1
    other = endpoints[(leader + 1) % len(endpoints)]
    start = int(ask(other, "/v3/kv/put", {"key": b64("n/"), "value": ""})["header"]["revision"]) + 1
    create = {"create_request": {"key": b64("n/"), "range_end": b64("n0"), "start_revision": start}}
    request = urllib.request.Request(other + "/v3/watch", json.dumps(create).encode())
    seen = []

    def listen():
        with urllib.request.urlopen(request, timeout=60) as lines:
            for line in lines:
                events = json.loads(line)["result"].get("events", [])
                seen.extend(base64.b64decode(event["kv"]["key"]).decode() for event in events)
                if "n/last" in seen:
                    return

    listener = threading.Thread(target=listen, daemon=True)
    listener.start()
    written = []
    for n in range(60):
        if n == 20:
            system.signal(leader, signal.SIGKILL)
        if ask(other, "/v3/kv/put", {"key": b64(f"n/{n}"), "value": b64("x")}):
            written.append(f"n/{n}")
    proc.wait_for("a write after the election", lambda: ask(other, "/v3/kv/put", {"key": b64("n/last"), "value": ""}))
    listener.join(WAIT_SECONDS)
    acknowledged = [key for key in seen if key in set(written)]
    report.equal("every acknowledged write is told once and in order", acknowledged, written)
    found = proc.wait_for("an answer", lambda: ask(other, "/v3/kv/range", {"key": b64("lives")}), WAIT_SECONDS)
    report.check("a lease outlives its leader", "kvs" in found)


def leadership_moves(report, endpoints):
    """The leader hands over to the member that is named, and a follower says that it cannot."""
    every = ",".join(endpoints)
    follower = lambda: leader_of(endpoints[0]) % len(endpoints) + 1

    def moved():
        code, _, error = Side(every).run(f"move-leader {follower()}")
        return code, error

    def refused():
        asked = follower()
        return ask(endpoints[asked - 1], "/v3/maintenance/transfer-leadership", {"targetID": asked})

    # Leadership goes back to the preferred leader by itself, so who was a follower may lead when it is asked.
    report.becomes("move-leader", moved, (0, ""), COMMAND_SECONDS)
    report.becomes("a follower does not hand over", refused, None, COMMAND_SECONDS)


def run(report):
    """Everything against one cluster."""
    if cluster.against_redis():
        return report.skip("etcd", "there is nothing of it in Redis")
    with cluster.DevCluster().start() as system, Etcd() as reference:
        system.settle()
        endpoints = [f"http://127.0.0.1:{node.etcd}" for node in system.nodes]
        sides = [Side(endpoints[1]), Side(reference.endpoint)]
        report.run("answers", same_answers, report, sides, SAME)
        report.run("watchers", watchers, report, sides)
        report.run("an interactive watch", interactive_watch, report, sides)
        report.run("elections", elections, report, sides)
        report.run("mirrors", mirrors, report, sides)
        report.run("maintenance", maintenance, report, endpoints)
        report.run("what differs", other_answers, report, sides[0])
        report.run("leadership", leadership_moves, report, endpoints)
        system.settle()
        report.run("fencing", fencing, report, endpoints)
        report.run("a leader is killed", leader_killed, report, system, endpoints)
    report.run("quota", quota, report)


if __name__ == "__main__":
    main("etcd", run)
