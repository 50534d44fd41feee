//! A snapshot that a peer fetches.

use super::copy::{CopyTask, Work};
use bytes::Bytes;
use cluster::{PeerMessage, SnapshotChunk, SnapshotId};
use consensus::SnapshotMeta;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::ReplicaSnapshot;

/// The largest window, whatever a receiver requests: chunks in flight occupy this node's memory.
const WINDOW_BYTES_MAX: usize = 64 << 20;

pub(super) struct Outgoing {
    pub(super) shard: ShardId,
    pub(super) to: NodeId,
    pub(super) snapshot: Arc<ReplicaSnapshot>,
    pub(super) meta: SnapshotMeta,
    pub(super) used_at: Mono,
    pub(super) taken_up: bool,
    probed_at: Mono,
    /// The last key that was sent; the next chunk begins after it.
    after: Option<Bytes>,
    /// The unacknowledged chunks: last key and size.
    under_way: VecDeque<(Bytes, usize)>,
    /// Bytes that may be in flight.
    window: usize,
    is_reading: bool,
    /// Whether everything was sent.
    is_complete: bool,
}

impl Outgoing {
    pub(super) fn new(
        shard: ShardId,
        to: NodeId,
        snapshot: ReplicaSnapshot,
        meta: SnapshotMeta,
        now: Mono,
    ) -> Outgoing {
        Outgoing {
            shard,
            to,
            snapshot: Arc::new(snapshot),
            meta,
            used_at: now,
            taken_up: false,
            probed_at: now,
            after: None,
            under_way: VecDeque::new(),
            window: 0,
            is_reading: false,
            is_complete: false,
        }
    }

    /// The receiver has written all pairs up to a key, and accepts `window` bytes after it.
    pub(super) fn wanted(&mut self, written: Option<Bytes>, window: usize) {
        self.window = window.min(WINDOW_BYTES_MAX);
        match self.under_way.iter().position(|(key, _)| Some(key) == written.as_ref()) {
            Some(at) => drop(self.under_way.drain(..=at)),
            // The first fetch, or a retry after a loss.
            None => {
                self.under_way.clear();
                self.after = written;
                self.is_complete = false;
            }
        }
    }

    /// The probe to send, if the receiver has begun to fetch and has been silent for `interval`.
    pub(super) fn probe(&mut self, id: SnapshotId, interval: Duration, now: Mono) -> Option<PeerMessage> {
        if !self.taken_up || now.since(self.used_at.max(self.probed_at)) <= interval {
            return None;
        }
        self.probed_at = now;
        Some(PeerMessage::SnapshotData { shard: self.shard, id, after: None, chunk: SnapshotChunk::PROBE })
    }

    /// Bytes that were sent and not acknowledged.
    pub(super) fn bytes_under_way(&self) -> usize {
        self.under_way.iter().map(|(_, bytes)| bytes).sum()
    }

    /// The task that reads the next chunk, if it fits the window.
    pub(super) fn read_on(&mut self, id: SnapshotId, chunk_bytes: usize) -> Option<CopyTask> {
        let max_bytes = chunk_bytes.min(self.window);
        let under_way = self.bytes_under_way();
        let fits = under_way == 0 || under_way + max_bytes <= self.window;
        if self.is_reading || self.is_complete || !fits {
            return None;
        }
        self.is_reading = true;
        let work = Work::Read { snapshot: self.snapshot.clone(), after: self.after.clone(), max_bytes };
        Some(CopyTask { shard: self.shard, peer: self.to, id, work })
    }

    /// A chunk was read. Returns whether to send it: not if the receiver has gone back meanwhile.
    pub(super) fn was_read(&mut self, after: Option<&Bytes>, chunk: &SnapshotChunk) -> bool {
        self.is_reading = false;
        if self.after.as_ref() != after {
            return false;
        }
        if let Some((key, _)) = chunk.pairs.last() {
            let bytes = chunk.pairs.iter().map(|(k, v)| k.len() + v.len()).sum();
            self.under_way.push_back((key.clone(), bytes));
            self.after = Some(key.clone());
        }
        self.is_complete = chunk.last;
        true
    }

    /// A read failed. The snapshot is offered again after the same timeout as a lost offer.
    pub(super) fn was_not_read(&mut self) {
        (self.is_reading, self.taken_up) = (false, false);
    }
}
