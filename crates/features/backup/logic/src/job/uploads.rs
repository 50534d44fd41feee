//! Decides which replica uploads what, and when.

use super::ledger::Ledger;
use crate::agent::Surroundings;
use crate::catalog::Position;
use crate::task::{Lack, Work};
use cluster::{BackupSpec, Marked};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// Chunks in flight and their size, in an idle and in a busy cluster.
const IDLE_CHUNKS: (usize, u64) = (3, 16 << 20);
const BUSY_CHUNKS: (usize, u64) = (1, 4 << 20);
/// A cluster is busy from this many requests and entries between two cuts.
const BUSY_REQUESTS: u64 = 500;
/// In a busy cluster, a chunk is followed by a pause of this many times its duration.
const BUSY_PAUSE_FACTOR: u32 = 2;
/// The next upload of the log is due this long before the interval has passed.
const LOG_LEEWAY: Duration = Duration::from_millis(500);
/// The pause before a shard's next replica is tried.
const RETRY: Duration = Duration::from_millis(100);
/// How long the replica that took over keeps a shard, after the previous one was behind or could not reach the store.
const AFTER_LACK: Duration = Duration::from_secs(30);
const AFTER_STORE_FAILURE: Duration = Duration::from_secs(600);
/// How long replicas that do not answer are waited for once another has lost entries that the archive needs.
const GONE_PATIENCE: Duration = Duration::from_secs(30);

/// What is known of a shard besides its track.
#[derive(Debug, Default)]
struct Shard {
    /// Its latest mark.
    target: Option<Position>,
    requests: u64,
    /// Chooses among its replicas.
    failures: usize,
    forgiven_at: Mono,
    retry_at: Mono,
    /// The nodes whose log lacks the next entry, and since when.
    gone: Option<(BTreeSet<NodeId>, Mono)>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Uploads {
    shards: BTreeMap<u32, Shard>,
    /// Overrides the size of chunks.
    chunk_bytes_max: Option<u64>,
    copy_at: Mono,
    log_at: Mono,
    /// Rotates the shards of log objects, so that none always comes last.
    turn: usize,
    /// Requests and entries since the last cut, and between the last two.
    activity: (u64, u64),
}

impl Uploads {
    pub fn new(chunk_bytes_max: Option<u64>) -> Uploads {
        Uploads { chunk_bytes_max, ..Uploads::default() }
    }

    /// Takes a shard's position. Returns `false` if its log was rewritten, which only a recovery does.
    pub fn marked(&mut self, shard: u32, marked: &Marked) -> bool {
        let (known, position) =
            (self.shards.entry(shard).or_default(), Position { index: marked.index, term: marked.term });
        let requests = marked.requests.saturating_sub(std::mem::replace(&mut known.requests, marked.requests));
        let Some(target) = &mut known.target else {
            known.target = Some(position);
            return true;
        };
        if position.index <= target.index {
            self.activity.0 += requests;
            return position.term <= target.term;
        }
        self.activity.0 += requests + position.index - target.index;
        *target = position;
        true
    }

    /// A cut has ended.
    pub fn cut_ended(&mut self, ledger: &Ledger) {
        self.activity = (0, self.activity.0);
        self.shards.retain(|shard, _| ledger.tracks.contains_key(shard));
    }

    fn is_busy(&self) -> bool {
        self.activity.1 >= BUSY_REQUESTS
    }

    /// Uploads log entries as soon as there are any.
    pub fn hurry(&mut self) {
        self.log_at = Mono(0);
    }

    /// Followers first, and another replica after each failure.
    fn replica(&self, cx: &Surroundings<'_>, shard: u32) -> Option<NodeId> {
        let known = self.shards.get(&shard).filter(|known| cx.now >= known.retry_at)?;
        let leader = (cx.leader)(ShardId(shard));
        let mut nodes: Vec<_> =
            holders(cx, shard).into_iter().filter(|n| (cx.alive)(*n) && Some(*n) != leader).collect();
        let followers = nodes.len().max(1);
        nodes.rotate_left(shard as usize % followers);
        nodes.extend(leader);
        nodes.get(known.failures.checked_rem(nodes.len())?).copied()
    }

    /// The next chunk to upload. `copying` are the shards with one in flight.
    pub fn next_chunk(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        ledger: &Ledger,
        copying: &[u32],
    ) -> Option<(NodeId, Work)> {
        let (in_flight_max, size) = if self.is_busy() { BUSY_CHUNKS } else { IDLE_CHUNKS };
        if cx.now < self.copy_at || copying.len() >= in_flight_max {
            return None;
        }
        let max_bytes =
            [spec.rate.map(|rate| rate / 4), self.chunk_bytes_max].into_iter().flatten().fold(size, u64::min);
        let next = ledger.tracks.iter().filter(|(shard, _)| !copying.contains(shard)).find_map(|(shard, track)| {
            let (key, min_index) = (track.next_key.as_ref()?, track.archived?.index);
            let node = self.replica(cx, *shard)?;
            Some((node, Work::Copy { place: ledger.place, shard: *shard, key: key.clone(), min_index, max_bytes }))
        })?;
        self.copy_at = cx.now + time_for(max_bytes, spec);
        Some(next)
    }

    /// A chunk of `raw_bytes` is uploaded, for which the rate limit was charged `max_bytes`.
    pub fn copied(&mut self, spec: &BackupSpec, (raw_bytes, max_bytes): (u64, u64), began: Mono, now: Mono) {
        let refund = time_for(max_bytes, spec).as_nanos() as u64;
        self.copy_at = Mono((self.copy_at + time_for(raw_bytes, spec)).0.saturating_sub(refund));
        if self.is_busy() {
            self.copy_at = self.copy_at.max(now + now.since(began) * BUSY_PAUSE_FACTOR);
        }
    }

    /// The log uploads that are due, one for each node. `archiving` are the shards with one in flight.
    pub fn next_logs(
        &mut self,
        cx: &Surroundings<'_>,
        interval: Duration,
        ledger: &Ledger,
        archiving: &BTreeSet<u32>,
    ) -> Vec<(NodeId, Work)> {
        let pause = interval.saturating_sub(LOG_LEEWAY);
        // The interval may have been shortened.
        self.log_at = self.log_at.min(cx.now + pause);
        if cx.now < self.log_at {
            return Vec::new();
        }
        let (mut by_node, mut is_waiting) = (BTreeMap::<NodeId, Vec<_>>::new(), false);
        for (shard, track) in ledger.tracks.iter().filter(|(shard, _)| !archiving.contains(shard)) {
            let span = track.archived.zip(self.shards.get(shard).and_then(|known| known.target));
            let Some((after, last)) = span.filter(|(after, last)| after.index < last.index) else { continue };
            match self.replica(cx, *shard) {
                Some(node) => by_node.entry(node).or_default().push((*shard, after, last)),
                None => is_waiting = true,
            }
        }
        if !by_node.is_empty() {
            (self.log_at, self.turn) = (cx.now + if is_waiting { RETRY } else { pause }, self.turn + 1);
        }
        let work = |(node, mut shards): (NodeId, Vec<_>)| {
            let first = self.turn % shards.len();
            shards.rotate_left(first);
            (node, Work::Archive { place: ledger.place, shards })
        };
        by_node.into_iter().map(work).collect()
    }

    /// A shard's log has advanced in the store.
    pub fn archived(&mut self, shard: u32, now: Mono) {
        let Some(known) = self.shards.get_mut(&shard) else { return };
        known.gone = None;
        if now >= known.forgiven_at {
            known.failures = 0;
        }
    }

    /// A node could not upload to the store. It may well have the entries.
    pub fn store_failed(&mut self, cx: &Surroundings<'_>, shard: u32, node: NodeId) {
        self.failed(cx, shard, node, &Lack::Behind);
        self.shards
            .entry(shard)
            .and_modify(|known| (known.gone, known.forgiven_at) = (None, cx.now + AFTER_STORE_FAILURE));
    }

    /// A replica could not upload. Returns whether the entries that the archive needs are lost.
    pub fn failed(&mut self, cx: &Surroundings<'_>, shard: u32, node: NodeId, lack: &Lack) -> bool {
        self.log_at = self.log_at.min(cx.now + RETRY);
        let Some(known) = self.shards.get_mut(&shard) else { return false };
        (known.failures, known.retry_at) = (known.failures + 1, cx.now + RETRY);
        known.forgiven_at = known.forgiven_at.max(cx.now + AFTER_LACK);
        if *lack != Lack::Gone {
            return false;
        }
        let (nodes, since) = known.gone.get_or_insert_with(|| (BTreeSet::new(), cx.now));
        nodes.insert(node);
        holders(cx, shard).is_subset(nodes) || cx.now.since(*since) >= GONE_PATIENCE
    }
}

/// The nodes that may have a replica.
pub fn holders(cx: &Surroundings<'_>, shard: u32) -> BTreeSet<NodeId> {
    let record = cx.map.shards.get(&shard).into_iter();
    record.flat_map(|record| record.replicas.iter().chain(&record.from)).map(|node| NodeId(*node)).collect()
}

/// How long the rate limit takes for so many bytes.
fn time_for(bytes: u64, spec: &BackupSpec) -> Duration {
    spec.rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64))
}
