"""One secure cluster runs for an hour with every port and feature on, under mixed load and faults.

It has TLS, logins, audit, encryption, quotas, a backup schedule and a standby. One node at a time is killed, paused or
restarted, also amid resizes and erasures. The first node is only paused. `E2E_SOAK_MINUTES` sets the duration.
The cases share one run, and judge it in the order of this file.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext
from itertools import islice

import pytest

from .harness import audit_log, proc, sites, subjects
from .soak import contents
from .soak.clients import log_in
from .soak.cluster import STEADY
from .soak.counters import KEYS, Counters
from .soak.faults import KINDS
from .soak.resources import BOUNDS, levels_off
from .soak.run import Soak
from .soak.stores import Store

MINUTES = float(os.environ.get("E2E_SOAK_MINUTES", "60"))


@pytest.mark.parametrize("resource", BOUNDS)
def test_the_level_off_check_fails_on_a_leak_and_only_on_that(resource: str) -> None:
    warm_up_and_peaks = [min(n, 100) + (500 if n % 10 == 0 else 0) for n in range(600)]
    assert levels_off(warm_up_and_peaks, BOUNDS[resource])
    assert not levels_off([value + n / 5 for n, value in enumerate(warm_up_and_peaks)], BOUNDS[resource])


@pytest.mark.parametrize("later_steps", [0, KEYS], ids=["at the end", "overwritten"])
def test_the_counters_find_a_lost_write(later_steps: int) -> None:
    data = {}
    store = Store(data.get, lambda key, value: data.update({key: value.encode()}))
    counters = Counters("test", lambda _: nullcontext(store))
    steps = counters.run(None)
    list(islice(steps, KEYS))
    assert counters.violations(None) == []
    data.popitem()
    list(islice(steps, later_steps))
    assert len(counters.violations(None)) == 1


@pytest.fixture(scope="module")
def soak(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Soak]:
    with ExitStack() as stack:
        soak = Soak(stack, tmp_path_factory.mktemp("soak"), MINUTES * 60)
        soak.run()
        yield soak


def test_every_workload_passed_its_checks_and_resumed_after_each_fault(soak: Soak) -> None:
    """These include the sum of the transfers, the events of watches, and the size of the namespace with a quota."""
    assert soak.load.failures[:5] == []
    assert soak.schedule.counts.keys() == {*KINDS, "resize"}
    assert soak.quota.refusals > 0


def test_resource_use_levels_off(soak: Soak) -> None:
    assert soak.resources.rows(only_growing=True) == []


def test_no_acknowledged_write_is_lost(soak: Soak) -> None:
    assert [found for counters in soak.counters for found in counters.violations(soak.cluster)] == []
    assert soak.queue.lost(soak.cluster) == set()


def test_the_etcd_watch_reaches_the_last_event(soak: Soak) -> None:
    stored, steps = soak.watcher.stored_versions(soak.cluster), soak.watcher.run(soak.cluster)
    try:
        proc.wait_for("the last events", lambda: next(steps) or soak.watcher.versions == stored)
    finally:
        steps.close()


def test_the_sites_converge_and_count_each_increment_once(soak: Soak) -> None:
    with ExitStack() as stack:
        port = soak.cluster.nodes[STEADY].redis
        sites.synchronize(*(stack.enter_context(log_in(soak.cluster, port, site.namespace)) for site in soak.sites))
    first, *others = (contents.redis_keys(soak.cluster, site.namespace) for site in soak.sites)
    assert all(other == first for other in others)
    visits = int(first[b"visits"][-1])
    assert sum(site.acknowledged for site in soak.sites) <= visits <= sum(site.sent for site in soak.sites)


def test_erased_subjects_stay_gone(soak: Soak) -> None:
    assert soak.erased.subjects
    soak.erased.check(soak.cluster)


def test_the_replicas_are_equal(soak: Soak) -> None:
    code, said = soak.cluster.admin(STEADY, "cluster", "check", "--wait")
    print(said)
    assert code == 0, said


def test_the_audit_log_verifies(soak: Soak) -> None:
    audit_log.flush(soak.cluster)
    key = audit_log.audit(soak.cluster, "key").strip()
    said = audit_log.audit(soak.cluster, "verify", "--public-key", key)
    print(said)
    assert "Verified" in said


def test_the_standby_ends_with_the_same_data(soak: Soak) -> None:
    soak.follower.catch_up()
    print(f"reloads of the standby: {soak.follower.reloads()}")
    soak.standby.run("restore", "--promote", *soak.archive)
    expected, found = (contents.dump(cluster, soak.counters) for cluster in (soak.cluster, soak.standby))
    assert contents.differences(expected, found) == []
    soak.erased.check(soak.standby)


def test_the_backup_verifies_and_restores(soak: Soak) -> None:
    subjects.restorable(soak.cluster)
    # Retention would remove old backups while they are read.
    soak.cluster.run("backup", "pause")
    soak.cluster.run("backup", "verify", *soak.archive)
    with soak.empty_cluster() as target:
        target.run("restore", *soak.archive)
        expected, found = (contents.dump(cluster, soak.counters) for cluster in (soak.cluster, target))
        assert contents.differences(expected, found) == []
        soak.erased.check(target)


def test_no_process_has_panicked_and_all_nodes_stop_cleanly(soak: Soak) -> None:
    clusters = (soak.cluster, soak.standby)
    codes = [cluster.stop() for cluster in clusters]
    logs = [soak.follower.output(), *(cluster.log(node.index) for cluster in clusters for node in cluster.nodes)]
    assert [line for log in logs for line in log.splitlines() if "panic" in line] == []
    assert codes == [0, 0]
