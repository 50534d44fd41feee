"""Half-broken nodes on machines of their own. The first alert and the first line of `status` name the node and the cause within 30 s,
and the runbook's step ends the fault. Each fault hits the node that evaluates the alerts, and another one."""

import ctypes
import functools
import itertools
import json
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from .harness import namespace, proc
from .harness.alerting import Receiver
from .harness.machines import TEST, Machines, NodesOnMachines
from .harness.partial_faults import alerting_to, check_mended, check_named, problems, wait_healthy, writes

NAMED_SECONDS_MAX = 30
CLONE_NEWNET = 0x4000_0000
each_node = pytest.mark.parametrize("index", [0, 2])


def run(*words, **options):
    return subprocess.run(list(map(str, words)), check=True, capture_output=True, text=True, **options).stdout


def in_own_network(test):
    """The namespace is that of one thread and its children."""

    def enter(*args, **kwargs):
        assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
        namespace.prepare()
        test(*args, **kwargs)

    @functools.wraps(test)
    def wrapped(*args, **kwargs):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(enter, *args, **kwargs).result()

    return wrapped


def shards(system, index):
    """All shards, as one node knows them."""
    return json.loads(system.get(index, "/api/v1/status")[1])["shards"]


class Scene:
    """A healthy cluster, one of whose nodes is about to fail."""

    def __init__(self, system, receiver, index):
        self.system, self.receiver, self.index = system, receiver, index
        self.others = [other for other in range(3) if other != index]
        self.alert = f"node-degraded/n{index + 1}"

    def on(self, machine, *words, **options):
        run(*self.system.machines.inside(machine), *words, **options)

    def drop(self, rule, hooks=("input", "output"), peers=None):
        """Drops packets between the node and its peers."""
        addresses = ",".join(self.system.nodes[peer].host for peer in peers or self.others)
        lines = ["add table ip fault"]
        for hook in hooks:
            lines += [f"add chain ip fault {hook} {{ type filter hook {hook} priority 0; }}"]
            lines += [
                f"add rule ip fault {hook} ip {'s' if hook == 'input' else 'd'}addr {{ {addresses} }} {rule} drop"
            ]
        self.on(self.index, "nft", "-f", "-", input="\n".join(lines) + "\n")

    def heal(self):
        self.on(self.index, "nft", "flush", "ruleset")

    def check_named(self, predicate, begin, askers=range(3)):
        text = predicate if predicate.startswith("The") else f"Node {self.index + 1} {predicate}"
        seconds = check_named(self.system, self.receiver, self.alert, text, begin, list(askers))
        print(f"named after {seconds:.0f} s")
        assert seconds <= NAMED_SECONDS_MAX

    def check_mended(self):
        check_mended(self.system, self.receiver, self.alert)


@contextmanager
def scene_of(index, disk=None):
    with Machines(3) as machines, Receiver(host=TEST) as receiver:
        for machine in range(3):
            # Otherwise the filter sees segments that are not split into packets yet.
            run(*machines.inside(machine), "ip", "link", "set", "eth0", "gso_max_segs", 1)
        system = NodesOnMachines(machines, alerting_to(receiver))
        system.disks = [disk if disk and node == index else system.folder(node) for node in range(3)]
        with system.start():
            wait_healthy(system)
            yield Scene(system, receiver, index)


@each_node
@pytest.mark.parametrize("is_idle", [True, False])
@in_own_network
def test_large_packets_are_dropped(index, is_idle):
    with scene_of(index) as scene:

        def begin():
            scene.drop("meta length > 1400")
            if not is_idle:
                proc.wait_for("a write through another node", lambda: writes(scene.system, scene.others[0]))
                assert not writes(scene.system, index)

        scene.check_named("has links that drop large packets", begin)
        for probe in ("/readyz", "/readyz?scope=node", "/readyz?namespace=default"):
            proc.wait_for(probe, lambda probe=probe: scene.system.get(index, probe)[0] == 503)
        for other in scene.others:
            proc.wait_for("a write through another node", lambda other=other: writes(scene.system, other))
            assert scene.system.get(other, "/readyz?scope=node")[0] == 200
            for probe in ("/readyz", "/readyz?namespace=cluster"):
                proc.wait_for(probe, lambda other=other, probe=probe: scene.system.get(other, probe)[0] == 200)
        assert {body["fingerprint"] for body in scene.receiver.bodies()} == {scene.alert}
        scene.on(index, "ip", "link", "set", "eth0", "mtu", 1380)
        scene.check_mended()


@each_node
@in_own_network
def test_all_packets_to_the_peers_are_lost(index):
    with scene_of(index) as scene:
        scene.check_named("reaches none of the other nodes", lambda: scene.drop("", ["output"]), [index])
        scene.heal()
        scene.check_mended()


@each_node
@in_own_network
def test_connections_pass_in_one_direction_only(index):
    with scene_of(index) as scene:
        rule = f"tcp dport {scene.system.nodes[index].peer}"
        scene.check_named("is running, but has no working link", lambda: scene.drop(rule, ["input"]), [index])
        scene.heal()
        scene.check_mended()


@in_own_network
def test_one_link_loses_all_packets_in_one_direction():
    with scene_of(0) as scene:
        text = "The link between node 1 and node 3 is down"
        scene.check_named(text, lambda: scene.drop("", ["output"], [2]))
        scene.heal()
        scene.check_mended()


@in_own_network
def test_the_ends_of_one_lossy_link_stay_ready_and_stop_leading():
    with scene_of(2) as scene:
        system = scene.system

        def leaders():
            return {shard["leader"] for index in range(3) for shard in shards(system, index)}

        scene.drop("numgen random mod 100 < 30", ["output"], [1])
        proc.wait_for("the cause", lambda: problems(system, 0) == [("flapping", [2, 3])], NAMED_SECONDS_MAX)
        proc.wait_for("one leader", lambda: leaders() == {1}, NAMED_SECONDS_MAX)
        end = time.monotonic() + 45
        while time.monotonic() < end:
            assert [system.get(index, "/readyz")[0] for index in range(3)] == [200] * 3
            assert {shard["leader"] for shard in shards(system, 0)} == {1}
            time.sleep(0.1)
        scene.heal()
        proc.wait_for("the shards' return", lambda: leaders() == {1, 2, 3}, 180)


@in_own_network
def test_a_link_that_has_recovered_is_not_blamed_for_the_next():
    with scene_of(2) as scene:
        system, seen = scene.system, []

        def becomes(wanted, seconds):
            def look():
                seen.append(problems(system, 0))
                return seen[-1] == wanted

            proc.wait_for(f"{wanted}", look, seconds, every=0.2)

        for peer in (1, 0):
            seen.clear()
            scene.drop("numgen random mod 100 < 30", ["output"], [peer])
            becomes([("flapping", [peer + 1, 3])], NAMED_SECONDS_MAX)
            scene.heal()
            becomes([], 90)
            assert {tuple(nodes) for found in seen for cause, nodes in found if cause == "flapping"} == {(peer + 1, 3)}


@each_node
@in_own_network
def test_the_links_flap(index):
    with scene_of(index) as scene:
        is_over = threading.Event()

        def flap():
            while not is_over.is_set():
                scene.drop("")
                is_over.wait(2)
                scene.heal()
                is_over.wait(3)

        flapping = threading.Thread(target=flap)
        try:
            scene.check_named("keeps losing its links", flapping.start)
        finally:
            is_over.set()
            flapping.join()
        scene.check_mended()


@each_node
@in_own_network
def test_a_loss_that_tcp_hides_is_named_for_as_long_as_it_lasts(index):
    with scene_of(index) as scene:
        scene.drop("numgen random mod 100 < 30", ["output"])
        proc.wait_for("the alert", lambda: scene.receiver.statuses(scene.alert), NAMED_SECONDS_MAX)
        proc.wait_for("the verdict", lambda: scene.system.get(index, "/readyz?scope=node")[0] == 503, 10)
        end = time.monotonic() + 60
        while time.monotonic() < end:
            assert scene.system.get(index, "/readyz?scope=node")[0] == 503
            assert problems(scene.system, scene.others[0]) == [("flapping", [index + 1])]
            time.sleep(1)
        scene.heal()

        def has_ended():
            found = problems(scene.system, scene.others[0])
            assert found in ([], [("flapping", [index + 1])])
            return not found

        proc.wait_for("the fault's end", has_ended, 90, every=0.2)
        scene.check_mended()


@each_node
@in_own_network
def test_most_packets_from_the_peers_are_lost(index):
    with scene_of(index) as scene:
        system = scene.system
        scene.drop("numgen random mod 100 < 50", ["input"])
        proc.wait_for("the alert", lambda: scene.receiver.statuses(scene.alert), NAMED_SECONDS_MAX)
        proc.wait_for("the cause", lambda: problems(system, scene.others[0]) == [("flapping", [index + 1])])
        proc.wait_for("the verdict", lambda: system.get(index, "/readyz?scope=node")[0] == 503, 10)

        def is_settled():
            """The node has handed over its shards, and no election is open that it began before it was named."""
            views = zip(*(shards(system, it) for it in (index, *scene.others)), strict=True)
            return all(
                it["leader"] not in (None, index + 1) and it["term"] >= own["term"]
                for own, *rest in views
                for it in rest
            )

        proc.wait_for("other leaders", is_settled, NAMED_SECONDS_MAX)
        end = time.monotonic() + 30
        while time.monotonic() < end:
            assert system.get(index, "/readyz?scope=node")[0] == 503
            for other in scene.others:
                # A transfer between the others takes milliseconds, and an election that the node disturbs takes seconds.
                proc.wait_for("readiness", lambda other=other: system.get(other, "/readyz")[0] == 200, 0.5)
            time.sleep(0.1)
        assert is_settled()
        assert b"many of their packets" in system.get(index, "/readyz?scope=node")[1]
        scene.heal()
        scene.check_mended()


@in_own_network
def test_the_alert_ends_once_the_kernels_find_the_packet_size():
    with scene_of(2) as scene:
        # A sender does not retransmit what its own filter has refused.
        scene.check_named("has links that drop large packets", lambda: scene.drop("meta length > 1400", ["input"]))
        for machine in range(3):
            scene.on(machine, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/tcp_mtu_probing")
        scene.check_mended()


@in_own_network
def test_nodes_that_all_drop_large_packets_stay_in_the_balancer():
    with scene_of(0) as scene:
        for index in range(3):
            Scene(scene.system, scene.receiver, index).drop("meta length > 1400", ["input"])

        def states():
            nodes = json.loads(scene.system.get(0, "/api/v1/status")[1])["nodes"]
            return [link["state"] for node in nodes for link in node.get("report", {}).get("links", [])]

        proc.wait_for("the verdicts", lambda: states() == ["drops-large-packets"] * 6, every=0.5)
        assert [scene.system.get(index, "/readyz?scope=node")[0] for index in range(3)] == [200] * 3
        assert problems(scene.system, 0) == [("large-packets", [node]) for node in (1, 2, 3)]


@in_own_network
def test_all_nodes_are_named_when_large_packets_stall_all_links():
    with scene_of(0) as scene:
        system, everybody = scene.system, [("large-packets", [node]) for node in (1, 2, 3)]
        for index in range(3):
            Scene(system, scene.receiver, index).drop("meta length > 1400", ["input"])

        def is_named():
            # While its links stall, a node may reach no majority. Its trials give no further reason.
            for code, why in (system.get(index, "/readyz?scope=node") for index in range(3)):
                assert code == 200 or why == b"no shard is available from this node\n", why
            found = [problems(system, index) for index in range(3)]
            assert all(it == everybody for it in found if "large-packets" in dict(it)), found
            return found == [everybody] * 3

        with ThreadPoolExecutor(3) as pool:
            for index in range(3):
                pool.submit(writes, system, index)
            proc.wait_for("the verdicts", is_named, NAMED_SECONDS_MAX, every=0.2)
        for node in (1, 2, 3):
            proc.wait_for("the alert", lambda node=node: scene.receiver.statuses(f"node-degraded/n{node}"))
        alerts = [body for body in scene.receiver.bodies() if body["fingerprint"].startswith("node-degraded")]
        assert all("like all other nodes" in alert["summary"] for alert in alerts), alerts
        assert is_named()


@contextmanager
def mounted(*words):
    with tempfile.TemporaryDirectory() as folder:
        run("mount", *words, folder)
        try:
            yield Path(folder)
        finally:
            run("umount", "--lazy", folder)


@each_node
@in_own_network
def test_no_inodes_are_left(index):
    with mounted("-t", "tmpfs", "-o", "size=2g,nr_inodes=500", "tmpfs") as disk, scene_of(index, disk) as scene:

        def fill():
            with suppress(OSError):
                for number in itertools.count():
                    (disk / f"other-{number}").touch()

        scene.check_named("has no free inodes", fill)
        for file in disk.glob("other-*"):
            file.unlink()
        scene.check_mended()


@each_node
@pytest.mark.parametrize("is_idle", [True, False])
@in_own_network
def test_the_file_system_turns_read_only(index, is_idle, tmp_path):
    image = tmp_path / "disk"
    run("truncate", "--size", "2G", image)
    run("mkfs.ext4", image)
    with ExitStack() as stack:
        disk = stack.enter_context(mounted("-o", "loop,errors=remount-ro", image))
        scene = stack.enter_context(scene_of(index, disk))

        def begin():
            device = Path(run("findmnt", "--noheadings", "--output", "SOURCE", disk).strip()).name
            Path(f"/sys/fs/ext4/{device}/trigger_fs_error").write_text("injected")
            if not is_idle:
                proc.wait_for("a write through another node", lambda: writes(scene.system, scene.others[0]))

        scene.check_named("(has stopped|cannot write to its disk): .*Read-only file system", begin, scene.others)
        scene.system.stop_node(index)
        run("umount", disk)
        # A copy, because another mount namespace may keep the failed file system alive.
        repaired = tmp_path / "repaired"
        run("cp", "--sparse=always", image, repaired)
        assert subprocess.run(["e2fsck", "-fy", repaired], capture_output=True, check=False).returncode <= 1
        run("mount", "-o", "loop", repaired, disk)
        scene.system.start_node(index)
        scene.check_mended()
