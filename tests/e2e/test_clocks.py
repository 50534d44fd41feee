"""Wrong wall clocks: a minority changes nothing, and the cluster follows when all are corrected."""

import subprocess
import time

import pytest

from .harness import chaos, proc, sites
from .harness.alerting import events, firing
from .harness.audit_log import audit, flush, query
from .harness.clocks import DAY, HOUR, SETTINGS, SecureSteppedNodes, SteppedNodes
from .harness.cluster import BINARY
from .harness.gateway import GATEWAY, WithGateway
from .harness.resp import Connection, ask
from .harness.sessions import Sessions

# Far below every step, and far above any delay on a busy machine.
SLACK = 600


def wait_until_swept(client):
    """Once a key has expired and was deleted, the leader's background jobs have run on the present time."""
    keys = client.call("DBSIZE")
    client.call("SET", "marker", "v", "PX", 300)
    proc.wait_for("a key to expire", lambda: client.call("DBSIZE") <= keys)


def time_error(client):
    return int(client.call("TIME")[0]) - time.time()


def test_one_clock_changes_nothing_and_raises_an_alert():
    with SecureSteppedNodes(SETTINGS).start() as system:
        audit(system, "enable")
        assert system.admin(0, "privacy", "retention", "set", "default", "cart:*", "1d")[0] == 0
        sessions = [Sessions(system).create("ann")]
        with system.connect(0) as client:
            client.call("SET", "week", "v", "EX", 7 * DAY)
            client.call("SET", "cart:1", "v")
        flush(system)
        records = query(system)
        assert records

        # Every node in turn, so that each leader is hit. The steps also pass the ends of the certificates.
        for index, days in [(0, 400), (1, 400), (2, 400), (system.wait_leader(), -30)]:
            system.step(days * DAY, index)
            name = f"clock-skew/n{index + 1}"
            alert = proc.wait_for(name, lambda name=name: firing(system, 0).get(name))
            words = "400.0 days ahead of" if days > 0 else "30.0 days behind"
            assert words in alert["summary"]
            assert words in system.findings(index)["clock-skew"]
            with system.connect(index) as client:
                assert abs(time_error(client)) < SLACK
                wait_until_swept(client)
                client.call("SET", "tomorrow", "v", "EXAT", int(time.time()) + DAY)
                for level in ("linearizable", "eventual"):
                    client.call("POLDER", "CONSISTENCY", level)
                    assert client.call("TTL", "week") == pytest.approx(7 * DAY, abs=SLACK)
                    assert client.call("GET", "cart:1") == b"v"
            sessions.append(Sessions(system, index).create("ann"))
            assert all(map(Sessions(system, index).is_live, sessions))
            system.step(0, index)
            proc.wait_for(f"the end of {name}", lambda name=name: name not in firing(system, 0))

        with system.connect(0) as client:
            assert client.call("TTL", "tomorrow") == pytest.approx(DAY, abs=SLACK)
        assert all(map(Sessions(system).is_live, sessions))
        assert query(system)[: len(records)] == records


@pytest.mark.parametrize("is_reboot", [False, True])
def test_a_node_that_starts_ahead_expires_nothing(is_reboot):
    with SteppedNodes(SETTINGS).start() as system:
        system.settle()
        wrong = system.wait_leader()
        port, (second, third) = system.nodes[wrong].redis, {0, 1, 2} - {wrong}
        ask(port, "SET", "hour", "v", "EX", HOUR)
        proc.wait_for("the saved times", lambda: all(system.saved_time(index).exists() for index in range(3)))
        assert system.stop() == 0
        for index in range(3 if is_reboot else 0):
            system.reboot(index)

        system.step(9 * HOUR, wrong)
        system.start_node(wrong)
        proc.wait_for("the node", lambda: system.status(wrong))
        with Connection(port) as client:
            client.call("POLDER", "CONSISTENCY", "eventual")
            assert client.call("GET", "hour") == b"v", "alone"

        system.start_node(second)
        proc.wait_for("leaders", lambda: system.ready(wrong))
        assert ask(port, "TTL", "hour") == pytest.approx(HOUR, abs=SLACK), "one clock against one"

        system.start_node(third)
        system.wait_led_by(wrong)
        with Connection(port) as client:
            wait_until_swept(client)
            assert client.call("TTL", "hour") == pytest.approx(HOUR, abs=SLACK), "as the leader"


@pytest.mark.parametrize("is_reboot", [False, True])
def test_a_cut_off_site_that_starts_ahead_replaces_no_key(is_reboot):
    with SteppedNodes(SETTINGS, zones=sites.REGIONS).start() as system:
        sites.create(system.nodes[0], "carts", sites=sites.REGIONS)
        eu, us, ap = (sites.log_in(node, "carts") for node in system.nodes)
        eu.pipeline([("HSET", "cart", "a", 1), ("EXPIRE", "cart", HOUR), ("SET", "count", 5, "EX", HOUR)])
        sites.synchronize(eu, us, ap)
        proc.wait_for("the saved time", system.saved_time(1).exists)
        system.kill_everything()

        if is_reboot:
            system.reboot(1)
        system.step(2 * HOUR, 1)
        for _ in range(2):
            system.start_node(1)
            proc.wait_for("the site", lambda: system.status(1) and system.get(1, "/readyz?namespace=carts")[0] == 200)
            with sites.log_in(system.nodes[1], "carts") as us:
                assert us.call("SET", "code", "v", "EX", HOUR) == "OK"
                replies = us.pipeline([("HSET", "cart", "b", 2), ("INCR", "count")])
                assert [str(reply).startswith("TRYAGAIN") for reply in replies] == [is_reboot] * 2, replies
            system.kill_node(1)

        system.start()
        connections = [sites.log_in(node, "carts") for node in system.nodes]
        sites.synchronize(*connections)
        for site in connections:
            proc.wait_for("the hidden keys", lambda site=site: site.call("EXISTS", "cart", "count") == 2)
            assert site.call("HKEYS", "cart") == ([b"a"] if is_reboot else [b"a", b"b"])
            assert site.call("GET", "count") == (b"5" if is_reboot else b"7")
            assert [site.call("TTL", key) for key in ("cart", "count")] == pytest.approx([HOUR] * 2, abs=SLACK)
            proc.wait_for("the new TTL", lambda site=site: abs(site.call("TTL", "code") - HOUR) < SLACK)
        assert connections[1].call("HSET", "cart", "c", 3) == 1


@pytest.mark.parametrize(
    ("error", "meanwhile"),
    [
        (2 * HOUR, ""),
        (-2 * HOUR, ""),
        (-2 * HOUR, "kill reboot"),
        (-2 * HOUR, "kill reboot start kill correct"),
        (-2 * HOUR, "kill correct start kill reboot"),
    ],
)
def test_a_rebooted_site_keeps_its_new_ttls_when_it_learns_the_time(error, meanwhile):
    with SteppedNodes(SETTINGS, zones=sites.REGIONS).start() as system:
        sites.create(system.nodes[0], "carts", sites=sites.REGIONS)
        sites.synchronize(*(sites.log_in(node, "carts") for node in system.nodes))
        proc.wait_for("the saved time", system.saved_time(1).exists)
        system.kill_everything()
        system.reboot(1)
        # A site's time is never before its log, so it is behind only if the other clocks have run on.
        system.step(abs(error), *((1,) if error > 0 else (0, 2)))
        for index in (0, 2):
            system.reboot(index)

        system.start_node(1)
        proc.wait_for("the site", lambda: system.status(1) and system.get(1, "/readyz?namespace=carts")[0] == 200)
        with sites.log_in(system.nodes[1], "carts") as us:
            us.pipeline([("SET", f"session:{n}", "v", "EX", HOUR) for n in range(3000)])
            us.call("SET", "code", "v", "PX", 300)
            proc.wait_for("the code to expire", lambda: us.call("GET", "code") is None)
        steps = {
            "kill": system.kill_everything,
            "reboot": lambda: system.reboot(1),
            "correct": lambda: system.step(abs(error), 1),
            "start": lambda: system.start_node(1) or proc.wait_for("the node", lambda: system.status(1), every=0.005),
        }
        for step in meanwhile.split():
            steps[step]()
        for index in (0, 2, 1) if meanwhile else (0, 2):
            system.start_node(index)
        proc.wait_for("the nodes", lambda: all(map(system.status, range(3))))
        system.settle()

        for node in system.nodes:
            with sites.log_in(node, "carts") as site:
                ttls = [("TTL", f"session:{n}") for n in range(3000)]
                proc.wait_for("the TTLs", lambda s=site, c=ttls: all(abs(ttl - HOUR) < SLACK for ttl in s.pipeline(c)))
                proc.wait_for("the code to stay expired", lambda site=site: site.call("GET", "code") is None)


@pytest.mark.parametrize("nodes", [1, 3])
def test_the_cluster_follows_when_all_clocks_are_corrected(nodes):
    with SteppedNodes(SETTINGS, nodes=nodes).start() as system:
        system.settle()
        port, session = system.nodes[0].redis, Sessions(system).create("ann")
        with Connection(port) as client:
            client.pipeline([("SET", f"week:{n}", "v", "EX", 7 * DAY) for n in range(3000)])
            client.call("SET", "year", "v", "EX", 365 * DAY)

            system.step(30 * DAY)
            proc.wait_for("the step", lambda: client.call("GET", "week:2999") is None and time_error(client) > DAY)
            assert not Sessions(system).is_live(session)

            system.step(0)
            proc.wait_for("the rewind", lambda: client.call("TTL", "year") > 364 * DAY and time_error(client) < DAY)
            client.call("SET", "tomorrow", "v", "EXAT", int(time.time()) + DAY)
            assert sorted(client.call("KEYS", "*")) == [b"tomorrow", b"year"]
            assert not Sessions(system).is_live(session)

        system.kill_everything()
        system.start()
        assert sorted(ask(port, "KEYS", "*")) == [b"tomorrow", b"year"]
        assert ask(port, "TTL", "tomorrow") == pytest.approx(DAY, abs=SLACK)


def test_a_step_of_all_clocks_raises_an_alert_and_costs_no_records():
    with SteppedNodes(SETTINGS).start() as system, Connection(system.nodes[0].redis) as client:
        audit(system, "enable")
        flush(system)
        records = query(system)
        assert records
        assert "time-stepped" not in firing(system, 0)

        for days, words in [(400, "400.0 days forward"), (0, "400.0 days back")]:
            system.step(days * DAY)
            proc.wait_for(words, lambda words=words: words in str(firing(system, 0).get("time-stepped")))
            proc.wait_for("the finding", lambda words=words: words in system.findings(0).get("time-stepped", ""))
            wait_until_swept(client)
            flush(system)
            assert query(system)[: len(records)] == records

        proc.wait_for("both steps on every node", lambda: len(events(system, 0, "--kind", "time-stepped")) == 6)
        steps = events(system, 0, "--kind", "time-stepped")
        assert ["forward" in event["message"] for event in steps] == [True] * 3 + [False] * 3
        assert steps[0]["fields"]["logged_ms"] / 1000 == pytest.approx(time.time() + 400 * DAY, abs=SLACK)
        assert all(abs(event["time_ms"] / 1000 - time.time()) < SLACK for event in events(system, 0))


def test_following_events_outlasts_a_step_back(tmp_path):
    output = tmp_path / "events"
    with SteppedNodes(SETTINGS, nodes=1).start() as system, output.open("w") as file:
        command = [BINARY, "events", "--follow", "--json", "--http", f"127.0.0.1:{system.nodes[0].http}"]
        with subprocess.Popen([*command, "--kind", "time-stepped"], stdout=file) as follower:
            try:
                for days, word in [(400, "forward"), (0, "back")]:
                    system.step(days * DAY)
                    proc.wait_for(f"the step {word}", lambda word=word: word in output.read_text())
            finally:
                follower.kill()
    assert len(output.read_text().splitlines()) == 2


class SteppedWithGateway(SteppedNodes, WithGateway):
    """Node 4 is a gateway."""


def test_a_gateway_restarts_with_a_wrong_clock():
    with SteppedWithGateway().start() as system:
        assert system.stop_node(GATEWAY) == 0
        proc.wait_for("the gateway to leave", lambda: len(system.status(0)["nodes"]) == 3)
        system.step(9 * HOUR, GATEWAY)
        system.start_node(GATEWAY)
        proc.wait_for("the gateway", lambda: system.ready(GATEWAY))
        system.wait_for_finding(GATEWAY, "clock-skew")
        with Connection(system.nodes[GATEWAY].redis) as client:
            assert abs(time_error(client)) < SLACK
            assert client.call("INCR", "k") == 1
        proc.wait_for("no event in the future", lambda: events(system, 0)[-1]["time_ms"] / 1000 < time.time() + SLACK)


def test_chaos_steps_a_clock():
    code, report = chaos.run("--local", "--faults", "clock", "--workloads", "expiry", "--seconds", 1)
    assert code == 0, chaos.findings(report)
    assert [(fault["fault"], bool(fault["effect"])) for fault in report["faults"]] == [("clock", True)]


def test_chaos_reports_early_expiry():
    with SteppedNodes(SETTINGS, nodes=1).start() as system:
        file = system.clock_file(0)
        inject, undo = (f"echo {step} > {file}.new && mv {file}.new {file}" for step in ("+1d", "+0"))
        faults = chaos.fault_file(system.data / "faults.toml", {"name": "clock", "inject": inject, "undo": undo})
        target = ("--http", f"127.0.0.1:{system.nodes[0].http}", "--commands", faults)
        code, report = chaos.run(*target, "--workloads", "expiry", "--seconds", 1)
        assert code == chaos.FAILED, chaos.findings(report)
        assert " s early" in str(report["violations"])
