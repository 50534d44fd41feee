"""Pub/sub in an available namespace: within a site, or across all with `--pubsub all-sites`."""

import pytest

from .harness import proc
from .harness.restores import polder, succeeds
from .harness.sites import REGIONS, Regions, create, log_in, synchronize

PUBLISH_IN_SCRIPT = "redis.call('set', KEYS[1], 1) return redis.call('publish', 'news', ARGV[1])"


@pytest.fixture(scope="module")
def shared():
    with Regions().start() as system:
        yield system


@pytest.fixture
def regions(shared):
    shared.wait_ready()
    return shared


def subscribers(regions, name, channel="news"):
    connections = [log_in(node, name) for node in regions.nodes]
    for connection in connections:
        connection.call("SUBSCRIBE", channel)
    return connections


def wait_for_receivers(publisher, count):
    proc.wait_for(f"{count} subscribers", lambda: publisher.call("PUBSUB", "NUMSUB", "news") == [b"news", count])


def payloads(subscriber, count):
    return [subscriber.read()[-1] for _ in range(count)]


def test_messages_cross_sites_once_and_only_while_the_option_is_on(regions):
    node = regions.nodes[0]
    create(node, "chat", sites=REGIONS)
    assert succeeds(node, "namespace", "show", "chat")["pubsub"] == "site"
    listeners, eu, us = subscribers(regions, "chat"), log_in(node, "chat"), log_in(regions.nodes[1], "chat")
    assert eu.call("PUBLISH", "news", "local") == 1
    assert payloads(listeners[0], 1) == [b"local"]

    assert succeeds(node, "namespace", "set", "chat", "--pubsub", "all-sites")["pubsub"] == "all-sites"
    wait_for_receivers(eu, 3)
    assert eu.call("PUBSUB", "CHANNELS") == [b"news"]
    assert eu.call("PUBLISH", "news", "plain") == 3
    assert eu.call("EVAL", PUBLISH_IN_SCRIPT, 1, "k", "script") == 3
    assert eu.pipeline([("MULTI",), ("INCR", "n"), ("PUBLISH", "news", "multi"), ("EXEC",)])[-1] == [1, 3]
    assert eu.call("PUBLISH", "news", "last") == 3
    for listener in listeners:
        assert payloads(listener, 4) == [b"plain", b"script", b"multi", b"last"]

    succeeds(node, "namespace", "set", "chat", "--pubsub", "site")
    wait_for_receivers(eu, 1)
    wait_for_receivers(us, 1)
    assert [eu.call("PUBLISH", "news", "of eu"), us.call("PUBLISH", "news", "of us")] == [1, 1]
    assert [payloads(listener, 1) for listener in listeners[:2]] == [[b"of eu"], [b"of us"]]


def test_a_cut_off_site_holds_up_no_publisher(regions):
    create(regions.nodes[0], "cut", "--pubsub", "all-sites", sites=REGIONS)
    listeners, eu = subscribers(regions, "cut"), log_in(regions.nodes[0], "cut")
    wait_for_receivers(eu, 3)
    with regions.cut("ap"):
        wait_for_receivers(eu, 2)
        assert eu.call("PUBLISH", "news", "during") == 2
        assert [payloads(listener, 1) for listener in listeners[:2]] == [[b"during"]] * 2
    wait_for_receivers(eu, 3)
    assert eu.call("PUBLISH", "news", "after") == 3
    received = payloads(listeners[2], 1)
    assert (payloads(listeners[2], 1) if received == [b"during"] else received) == [b"after"]


def test_a_keyspace_event_is_raised_once_in_each_site(regions):
    create(regions.nodes[0], "events", "--pubsub", "all-sites", sites=REGIONS)
    writers = [log_in(node, "events") for node in regions.nodes]
    writers[0].call("CONFIG", "SET", "notify-keyspace-events", "E$")
    writers[0].call("SET", "first", 1)
    synchronize(*writers)
    listeners = subscribers(regions, "events", "__keyevent@0__:set")
    for key in ("one", "two"):
        writers[0].call("SET", key, 1)
        synchronize(*writers)
    assert [payloads(listener, 2) for listener in listeners] == [[b"one", b"two"]] * 3


def test_a_restore_keeps_the_option_and_a_strong_namespace_refuses_it(regions, tmp_path):
    node = regions.nodes[0]
    create(node, "kept", "--pubsub", "all-sites")
    succeeds(node, "backup", "create", "--to", tmp_path, "--namespace", "kept")
    succeeds(node, "backup", "restore", "--from", tmp_path, "--namespace", "kept", "--as", "copy")
    assert succeeds(node, "namespace", "show", "copy")["pubsub"] == "all-sites"
    code, output = polder(node, "namespace", "set", "default", "--pubsub", "all-sites")
    assert code != 0
    assert "only a namespace with sites" in output["error"]["message"]
