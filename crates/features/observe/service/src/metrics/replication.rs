//! Raft and the peer links. Shards are counted or summed, and never a label.

use host::control::outages;
use host::{Node, ReplicationLag, redundancy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use stdx::NodeId;
use telemetry::Registry;

pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    raft(node, metrics);
    shards(node, metrics);
    lag(node, metrics);
    traffic(node, metrics);
}

fn raft(node: &Node, metrics: &mut Registry) {
    let meters = &node.meters;
    for (name, help, durations) in [
        ("polder_fsync_duration_seconds", "Fsyncs of the logs.", &meters.fsyncs),
        ("polder_commit_duration_seconds", "Time from a proposal to its commit, on the leader.", &meters.commits),
        ("polder_apply_duration_seconds", "Time to apply a batch of committed entries.", &meters.applies),
    ] {
        metrics.durations(name, help).set(&[], &durations.counts());
    }
    for (name, help, count) in [
        (
            "polder_elections_started_total",
            "Elections in which a replica here was a candidate, including planned handovers.",
            &meters.elections_started,
        ),
        ("polder_elections_won_total", "Elections that a replica here won.", &meters.elections_won),
        ("polder_leader_changes_total", "New leaders that the replicas here have seen.", &meters.leader_changes),
    ] {
        metrics.counter(name, help, count.load(Relaxed));
    }
}

fn shards(node: &Node, metrics: &mut Registry) {
    let table = node.shared.table();
    let down: BTreeSet<u64> =
        node.membership.others().into_iter().filter(|id| !node.membership.alive(*id)).map(|id| id.0).collect();
    let mut under_replicated = BTreeSet::from_iter(redundancy::under_replicated(&table.map));
    let served_elsewhere = outages::served_elsewhere(&outages::of_sites(node));
    let (mut all, mut unavailable, mut replicas, mut unapplied) = (0_u64, 0_u64, 0_u64, 0);
    for shard in table.serving() {
        let Some(record) = table.map.shards.get(&shard.id.0) else { continue };
        let lost = record.replicas.iter().filter(|id| down.contains(id)).count();
        under_replicated.extend((lost > 0).then_some(shard.id.0));
        all += 1;
        // A hibernating leader keeps its role without a majority. While a shard moves, other nodes may still vote.
        let is_down = shard.leader().is_none() || (!record.moving && 2 * lost >= record.replicas.len());
        unavailable += u64::from(is_down && !served_elsewhere.contains(&shard.id.0));
        if shard.local.is_some() {
            replicas += 1;
            unapplied += shard.committed().saturating_sub(shard.applied());
        }
    }
    metrics.gauge("polder_shards", "Shards of the cluster.", all);
    metrics.gauge("polder_replicas", "Replicas on this node.", replicas);
    let help = "Shards without a known leader or a reachable majority, unless another site serves their namespace.";
    metrics.gauge("polder_shards_unavailable", help, unavailable);
    let help = "Shards with a replica on an unreachable node, or with fewer than 3 replicas although 3 nodes exist.";
    metrics.gauge("polder_shards_under_replicated", help, under_replicated.len());
    let moving = table.map.shards.values().filter(|record| record.moving).count();
    metrics.gauge("polder_shards_moving", "Shards whose replicas are being moved.", moving);
    metrics.gauge("polder_apply_lag_entries", "Committed entries that the replicas here have not applied.", unapplied);
}

fn lag(node: &Node, metrics: &mut Registry) {
    let map = node.shared.table().map.clone();
    let followers = map.stateful_nodes().map(NodeId).filter(|id| *id != node.id && !node.workers.is_empty());
    let mut by_peer: BTreeMap<NodeId, ReplicationLag> = followers.map(|id| (id, ReplicationLag::default())).collect();
    for (peer, lag) in node.meters.lag_by_worker.lock().values().flatten() {
        by_peer.entry(*peer).and_modify(|sum| sum.add(*lag));
    }
    let help = "Committed entries of the shards led here that a peer has not confirmed.";
    let mut entries = metrics.gauges("polder_replication_lag_entries", help);
    by_peer.iter().for_each(|(peer, lag)| entries.set(&[("peer", &peer.0.to_string())], lag.entries));
    let help = "The longest time for which a peer has lacked a committed entry of a shard led here.";
    let mut seconds = metrics.gauges("polder_replication_lag_seconds", help);
    by_peer.iter().for_each(|(peer, lag)| seconds.set(&[("peer", &peer.0.to_string())], lag.time.as_secs_f64()));
}

fn traffic(node: &Node, metrics: &mut Registry) {
    for (peer, outbox) in node.peers.outboxes() {
        let labels = [("peer", &*peer.0.to_string())];
        let (sent, received) = (outbox.sent_bytes.load(Relaxed), outbox.received_bytes.load(Relaxed));
        metrics
            .counters("polder_peer_sent_bytes_total", "Bytes sent to each peer, after compression and before TLS.")
            .set(&labels, sent);
        metrics.counters("polder_peer_received_bytes_total", "Bytes received from each peer.").set(&labels, received);
    }
}
