//! A snapshot that is fetched from a peer.

use super::copy::{CopyTask, Pairs, Work};
use bytes::Bytes;
use cluster::{SnapshotChunk, SnapshotId};
use consensus::Message;
use state::Directory;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::{Applied, Install};

pub(super) struct Incoming {
    pub(super) id: SnapshotId,
    pub(super) from: NodeId,
    pub(super) message: Message,
    /// What the snapshot was taken at.
    pub(super) applied: Applied,
    /// The last key that arrived.
    pub(super) after: Option<Bytes>,
    /// Whether the end has arrived.
    pub(super) is_complete: bool,
    /// Whether the snapshot is taking the place of the replica's state.
    pub(super) is_installing: bool,
    /// When what was written last was told to the sender; `None` if it does not know yet.
    pub(super) asked_at: Option<Mono>,
    /// When something arrived or was written.
    pub(super) heard_at: Mono,
    /// When it was first asked for.
    begun_at: Option<Mono>,
    /// What readers find beside the replica.
    directory: Arc<Directory>,
    /// Elsewhere while something is written.
    install: Option<Install>,
    /// What arrived since.
    chunks: Vec<Pairs>,
    /// What overtook something, by the key that it follows.
    early: BTreeMap<Bytes, SnapshotChunk>,
}

impl Incoming {
    pub(super) fn new(
        id: SnapshotId,
        from: NodeId,
        install: Install,
        directory: Arc<Directory>,
        message: Message,
        now: Mono,
    ) -> Incoming {
        Incoming {
            id,
            from,
            message,
            applied: install.applied().clone(),
            after: None,
            is_complete: false,
            is_installing: false,
            asked_at: None,
            heard_at: now,
            begun_at: None,
            directory,
            install: Some(install),
            chunks: Vec::new(),
            early: BTreeMap::new(),
        }
    }

    /// Takes the chunk that follows `after` if it is the next one, and with it what follows and came before it; the others wait, so many at
    /// most. Returns the size of what was taken, and of an empty end as well one byte.
    pub(super) fn arrived(
        &mut self,
        after: Option<&Bytes>,
        chunk: SnapshotChunk,
        early_max: usize,
        now: Mono,
    ) -> usize {
        if self.after.as_ref() != after {
            // Otherwise it came twice.
            if let Some(after) = after.filter(|after| Some(*after) > self.after.as_ref())
                && self.early.len() < early_max
            {
                self.early.insert(after.clone(), chunk);
            }
            return 0;
        }
        let mut bytes = self.take(chunk, now);
        while let Some(next) = self.after.as_ref().and_then(|after| self.early.remove(after)) {
            bytes += self.take(next, now);
        }
        bytes.max(1)
    }

    fn take(&mut self, chunk: SnapshotChunk, now: Mono) -> usize {
        self.heard_at = now;
        let bytes: usize = chunk.pairs.iter().map(|(k, v)| k.len() + v.len()).sum();
        if let Some((key, _)) = chunk.pairs.last() {
            self.after = Some(key.clone());
        }
        self.chunks.push(chunk.pairs);
        self.is_complete = chunk.last;
        bytes
    }

    /// Has written what has arrived; with the end of it the snapshot is taken over.
    pub(super) fn write_on(&mut self, shard: ShardId) -> Option<CopyTask> {
        if self.chunks.is_empty() {
            return None;
        }
        let install = self.install.take()?;
        let chunks = std::mem::take(&mut self.chunks);
        self.is_installing = self.is_complete;
        let work = if self.is_complete {
            Work::Install { install, chunks, directory: self.directory.clone() }
        } else {
            Work::Write { install, chunks }
        };
        Some(CopyTask { shard, peer: self.from, id: self.id, work })
    }

    pub(super) fn was_written(&mut self, install: Install, now: Mono) {
        self.install = Some(install);
        (self.asked_at, self.heard_at) = (None, now);
    }

    pub(super) fn is_writing(&self) -> bool {
        self.install.is_none()
    }

    /// What to tell the sender, if it has not been told: the last key that was written.
    pub(super) fn ask(&mut self, now: Mono) -> Option<Option<Bytes>> {
        let written = self.install.as_ref()?.last_key().cloned();
        if self.asked_at.is_some() || self.is_complete {
            return None;
        }
        self.asked_at = Some(now);
        self.begun_at.get_or_insert(now);
        Some(written)
    }

    /// Whether what was asked for does not come.
    pub(super) fn misses(&self, retry: Duration, now: Mono) -> bool {
        let is_late = self.asked_at.is_some_and(|at| now.since(at.max(self.heard_at)) > retry);
        is_late && !self.is_writing() && !self.is_complete
    }

    /// Whether it is one of those that are being received.
    pub(super) fn has_turn(&self, patience: Duration, now: Mono) -> bool {
        self.begun_at.is_some_and(|at| self.is_writing() || now.since(at.max(self.heard_at)) <= patience)
    }
}
