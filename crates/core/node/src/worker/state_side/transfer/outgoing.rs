//! A snapshot that a peer fetches.

use super::copy::{CopyTask, Work};
use bytes::Bytes;
use cluster::{SnapshotChunk, SnapshotId};
use consensus::SnapshotMeta;
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId};
use storage::ReplicaSnapshot;

/// Bytes under way that a receiver may ask for, whatever it says: they wait in this node's memory.
const WINDOW_BYTES_MAX: usize = 64 << 20;

pub(super) struct Outgoing {
    pub(super) shard: ShardId,
    pub(super) to: NodeId,
    pub(super) snapshot: Arc<ReplicaSnapshot>,
    pub(super) meta: SnapshotMeta,
    pub(super) used_at: Mono,
    pub(super) taken_up: bool,
    /// The last key that was sent; the next chunk begins behind it.
    after: Option<Bytes>,
    /// The chunks that were sent and not confirmed, by their last keys and sizes.
    under_way: VecDeque<(Bytes, usize)>,
    /// Bytes that may be under way.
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
            after: None,
            under_way: VecDeque::new(),
            window: 0,
            is_reading: false,
            is_complete: false,
        }
    }

    /// The receiver has written everything up to a key, and takes so many bytes behind it.
    pub(super) fn wanted(&mut self, written: Option<Bytes>, window: usize) {
        self.window = window.min(WINDOW_BYTES_MAX);
        match self.under_way.iter().position(|(key, _)| Some(key) == written.as_ref()) {
            Some(at) => drop(self.under_way.drain(..=at)),
            // It begins, or asks again because something got lost.
            None => {
                self.under_way.clear();
                self.after = written;
                self.is_complete = false;
            }
        }
    }

    /// Bytes that were sent and not confirmed.
    pub(super) fn bytes_under_way(&self) -> usize {
        self.under_way.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Has the next chunk read, if the receiver takes it.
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

    /// What follows a key was read. Returns whether it is to be sent: not if the receiver went back meanwhile.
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

    /// It will be offered again, as soon as one that got lost.
    pub(super) fn was_not_read(&mut self) {
        (self.is_reading, self.taken_up) = (false, false);
    }
}
