"""Large answers, on nodes with a small memory budget, compared with those of a real etcd.

With the word `huge`, answers of about 2 GiB are read instead, and the nodes' memory is checked.
"""

import hashlib
import json
import re
import subprocess
import sys
from functools import partial

from .etcd import Etcd, ask, b64, leader_of
from .harness import cluster, proc
from .harness import etcd_wire as wire
from .harness.gateway import GATEWAY, STORAGE, WithGateway, etcdctl_command
from .harness.report import main

KEYS = 70
VALUE_BYTES = 1_000_000
ALL = {1: b"huge/", 2: b"huge0"}
BUDGET_MIB = 256
# A node may exceed its budget by the engine's write buffers, but must not come near the size of a huge answer.
PEAK_MIB = 512
MEMBER = re.compile(rb'"(cluster_id|member_id|raft_term)":\d+,?')
# A put with the previous value, ranges that see the writes before them, and a deletion with previous values.
TRANSACTION = """
put huge/05 changed --prev-kv
get huge/ --prefix
del huge/6 --prefix --prev-kv
get huge/ --prefix --order=DESCEND --limit=12
put huge/06 changed --prev-kv


"""


def load(port, keys=KEYS):
    """Writes values that differ from each other, in an order other than that of their keys."""
    with wire.channel(f"127.0.0.1:{port}") as channel:
        for number in sorted(range(keys), key=lambda n: n * 37 % keys):
            value = hashlib.sha256(bytes([number])).digest() * (VALUE_BYTES // 32)
            wire.call(channel, wire.PUT, {1: b"huge/%02d" % number, 2: value})


def digest(data):
    """The size and hash of something too large to print."""
    return len(data), hashlib.sha256(data).hexdigest()


def etcdctl(port, line, said=""):
    """The digest of a command's JSON output, without what identifies the member."""
    words = [*etcdctl_command(port, line), f"--command-timeout={wire.SECONDS}s", "-w", "json"]
    done = subprocess.run(words, input=said.encode(), capture_output=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"etcdctl {line}: {done.stderr.decode()[-300:]}")
    return digest(MEMBER.sub(b"", done.stdout))


def ranges(report, ports, reference):
    """Ranges through each kind of node."""
    listing = "get --prefix huge/ --limit 500"
    expected = etcdctl(reference, listing)
    report.check("etcd's answer is large", expected[0] > KEYS * VALUE_BYTES, expected)
    for role, port in ports.items():
        report.equal(f"{listing} on the {role}", etcdctl(port, listing), expected)
    for options in ("--limit 9 --rev 40", "--limit 9 --sort-by MODIFY --order DESCEND", "--limit 9 --sort-by VALUE"):
        line = f"get --prefix huge/ {options}"
        report.equal(line, etcdctl(ports["gateway"], line), etcdctl(reference, line))


def as_json(report, port, reference):
    """A nested transaction over JSON."""
    some = {"request_range": {"key": b64("huge/1"), "range_end": b64("huge/2"), "limit": 5}}
    request = {"success": [some, {"request_txn": {"success": [some]}}]}

    def answer(port):
        found = ask(f"http://127.0.0.1:{port}", "/v3/kv/txn", request, wire.SECONDS)
        return found["header"]["revision"], digest(json.dumps(found["responses"], sort_keys=True).encode())

    report.equal("a nested transaction as JSON", answer(port), answer(reference))


def summary(message):
    """The revision, keys, `more` and `count` of a range's answer."""
    fields = wire.decode(message)
    revisions = [wire.decode(header)[3] for header in fields[1]]
    return revisions, [digest(kv) for kv in fields[2]], fields[3], fields[4]


def range_stream(report, port):
    """etcd 3.7's contract: the merged parts are Range's answer, and only the last has a header, `more` and `count`."""
    cases = {"all": {}, "a limit": {3: 9}, "descending": {3: 9, 5: 2}, "filtered": {3: 9, 10: 30}, "counted": {9: 1}}
    with wire.channel(f"127.0.0.1:{port}") as channel:
        for name, options in cases.items():
            whole = channel.unary_unary(wire.RANGE)(wire.encode(ALL | options), timeout=wire.SECONDS)
            answers = wire.stream(channel, wire.RANGE_STREAM, [ALL | options])
            parts = [wire.decode(next(answers))[1][0]]
            wire.call(channel, wire.PUT, {1: b"huge/zz"})
            parts += [wire.decode(answer)[1][0] for answer in answers]
            wire.call(channel, wire.DELETE, {1: b"huge/zz"})
            report.equal(f"RangeStream, {name}: the parts merge into Range", summary(b"".join(parts)), summary(whole))
            early = {number for part in parts[:-1] for number in wire.decode(part)}
            report.equal(f"RangeStream, {name}: earlier parts hold only keys", early, set() if 9 in options else {2})


def watched_deletion(port):
    """Deletes all values with `prev_kv`. Returns the answer, and the events of a watcher with and without fragments."""
    with wire.channel(f"127.0.0.1:{port}") as channel:
        watchers = [wire.stream(channel, wire.WATCH, [{1: ALL | {6: 1, 8: fragment}}]) for fragment in (0, 1)]
        for watcher in watchers:
            next(watcher)
        found = [[digest(kv) for kv in wire.call(channel, wire.DELETE, ALL | {3: 1})[3]]]
        for watcher in watchers:
            answers = [wire.decode(next(watcher))]
            while answers[-1][7]:
                answers.append(wire.decode(next(watcher)))
            watcher.cancel()
            events = [wire.decode(event) for answer in answers for event in answer[11]]
            found.append([[digest(field) for field in event[2] + event[3]] for event in events])
        return found, max(sum(map(len, answer[11])) for answer in answers)


def writes(report, port, reference):
    """Writes whose answers are large."""
    report.equal("a transaction", etcdctl(port, "txn", TRANSACTION), etcdctl(reference, "txn", TRANSACTION))
    for target in (port, reference):
        load(target)
    (ours, fragment_bytes), (theirs, _) = watched_deletion(port), watched_deletion(reference)
    report.equal("etcd deletes every key", [len(found) for found in theirs], [KEYS] * 3)
    for name, mine, expected in zip(("deletion", "watcher", "watcher with fragments"), ours, theirs, strict=True):
        report.equal(f"previous values of a {name}", mine, expected)
    report.check("fragments are no larger than a request", fragment_bytes <= 2 << 20, fragment_bytes)


def huge(report, system, port):
    """A transaction that reads the same 70 MB again and again, up to gRPC's limit."""
    with wire.channel(f"127.0.0.1:{port}") as channel:
        ranges_of = lambda count: channel.unary_unary(wire.TXN)(wire.encode({2: [{1: ALL}] * count}), timeout=900)
        expected = summary(channel.unary_unary(wire.RANGE)(wire.encode(ALL), timeout=wire.SECONDS))[1:]
        answers = [summary(wire.decode(op)[1][0])[1:] for op in wire.decode(ranges_of(30))[3]]
        report.check("an answer of 2.1 GB arrives", answers == [expected] * 30)
        code, text = wire.outcome(lambda: ranges_of(31))
    refusal = ("RESOURCE_EXHAUSTED", "grpc: trying to send message larger than max (N vs. 2147483647)")
    report.equal("one above 2 GiB is refused as by etcd", (code, re.sub(r"\(\d+", "(N", text)), refusal)
    peak = max(map(proc.peak_rss_bytes, system.pids())) >> 20
    report.note(f"no node took more than {peak} MiB")
    report.check(f"no node took {PEAK_MIB} MiB", peak < PEAK_MIB, peak)


def run(report, is_huge):
    """The part."""
    if cluster.against_redis():
        return report.skip("etcd-answers", "there is no etcd in Redis")
    with WithGateway({"limits.memory.total": f"{BUDGET_MIB}MiB"}).start() as system:
        system.settle()
        leader = leader_of(f"http://127.0.0.1:{system.nodes[0].etcd}") - 1
        roles = {"leader": leader, "follower": STORAGE[leader - 1], "gateway": GATEWAY}
        ports = {role: system.nodes[index].etcd for role, index in roles.items()}
        load(ports["leader"])
        if is_huge:
            return huge(report, system, ports["gateway"])
        with Etcd() as etcd:
            reference = int(etcd.endpoint.rsplit(":", 1)[1])
            load(reference)
            report.run("ranges", ranges, report, ports, reference)
            report.run("JSON", as_json, report, ports["follower"], reference)
            report.run("writes", writes, report, ports["gateway"], reference)
        load(ports["leader"], 12)
        report.run("RangeStream", range_stream, report, ports["follower"])
        return report.note(f"peak memory in MiB: {[proc.peak_rss_bytes(pid) >> 20 for pid in system.pids()]}")


if __name__ == "__main__":
    is_huge = "huge" in sys.argv
    main("etcd-answers-huge" if is_huge else "etcd-answers", partial(run, is_huge=is_huge))
