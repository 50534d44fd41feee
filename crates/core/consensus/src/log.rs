//! The log as raft-rs reads it: a cache of recent entries in memory, over the caller's log on disk.
//!
//! Invariants: `start < cache_first`, and the cache holds exactly `cache_first..=last`. Entries appended by this process stay
//! cached until they are durable and applied, so `cache_first <= first_unwritten <= last + 1`. No offered snapshot is older than `start`.

use crate::convert::{entry_to_raft, hard_state_to_raft, snapshot_to_raft};
use crate::message::{Entry, SnapshotMeta};
use crate::ready::{Position, Restored};
use raft::eraftpb;
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use stdx::NodeId;

/// Entries that are durable and no longer in the group's memory. Only indexes after the log's start are asked for.
pub trait OlderEntries {
    /// Consecutive entries from `low` up to before `high`, cut after about `max_bytes` of payload, but at least one.
    ///
    /// # Errors
    /// When they cannot be read: the replica stops participating.
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, LogUnavailable>;

    /// The term of the entry at `index`, `None` where there is none.
    ///
    /// # Errors
    /// When it cannot be read: the replica stops participating.
    fn term(&self, index: u64) -> Result<Option<u64>, LogUnavailable>;
}

/// Why durable entries cannot be read, in a sentence.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogUnavailable {
    /// They are damaged or gone: drop the replica and rebuild it from its peers.
    #[error("the log cannot be read: {0}")]
    Damaged(String),
    /// An I/O error. It may be transient and may hit all replicas at once, so it is no reason to drop a replica.
    #[error("the log cannot be read: {0}")]
    Io(String),
}

/// Approximate memory of an entry beyond its payload.
const ENTRY_OVERHEAD: usize = 128;

/// The `Storage` of raft-rs. `start` and `last` are (index, term).
pub(crate) struct Log<L> {
    start: (u64, u64),
    last: (u64, u64),
    cache: VecDeque<Entry>,
    cache_first: u64,
    cache_bytes: usize,
    /// The entries from here on have not been emitted to be persisted.
    first_unwritten: u64,
    older: L,
    initial: RaftState,
    offered: BTreeMap<NodeId, SnapshotMeta>,
    wanted: RefCell<BTreeSet<NodeId>>,
    fault: OnceCell<LogUnavailable>,
}

fn footprint(entry: &Entry) -> usize {
    entry.data.len() + ENTRY_OVERHEAD
}

impl<L: OlderEntries> Log<L> {
    pub fn new(restored: &Restored, older: L) -> Log<L> {
        Log {
            start: restored.start,
            last: restored.last,
            cache: VecDeque::new(),
            cache_first: restored.last.0 + 1,
            cache_bytes: 0,
            first_unwritten: restored.last.0 + 1,
            older,
            initial: RaftState::new(hard_state_to_raft(&restored.hard_state), restored.membership.to_raft()),
            offered: BTreeMap::new(),
            wanted: RefCell::new(BTreeSet::new()),
            fault: OnceCell::new(),
        }
    }

    pub fn start(&self) -> (u64, u64) {
        self.start
    }

    #[inline]
    pub fn last(&self) -> Position {
        Position { index: self.last.0, term: self.last.1 }
    }

    #[inline]
    pub fn first_unwritten(&self) -> u64 {
        self.first_unwritten
    }

    /// Whether the entry that is now at `index` has been emitted to be persisted.
    #[inline]
    pub fn is_written(&self, index: u64) -> bool {
        index < self.first_unwritten
    }

    #[inline]
    pub fn unwritten(&self) -> impl Iterator<Item = &Entry> {
        (self.first_unwritten..=self.last.0).map(|index| self.cached(index))
    }

    #[inline]
    pub fn copy_unwritten(&self) -> Vec<Entry> {
        self.read(self.first_unwritten, self.last.0 + 1, u64::MAX)
    }

    /// The entries to persist next.
    #[inline]
    pub fn take_unwritten(&mut self) -> Vec<Entry> {
        let entries = self.copy_unwritten();
        self.first_unwritten = self.last.0 + 1;
        entries
    }

    #[inline]
    fn cached(&self, index: u64) -> &Entry {
        &self.cache[usize::try_from(index - self.cache_first).unwrap_or(usize::MAX)]
    }

    pub fn older(&self) -> &L {
        &self.older
    }

    /// The first read error. After one, no output of raft-rs may leave the group.
    #[inline]
    pub fn fault(&self) -> Option<LogUnavailable> {
        self.fault.get().cloned()
    }

    pub fn is_faulty(&self) -> bool {
        self.fault.get().is_some()
    }

    fn fail(&self, error: LogUnavailable) {
        self.fault.get_or_init(|| error);
    }

    /// Appends an entry in place of any from its index on.
    #[inline]
    pub fn append(&mut self, entry: Entry) {
        if entry.index != self.last.0 + 1 {
            self.truncate(entry.index);
        }
        self.cache_bytes += footprint(&entry);
        self.last = (entry.index, entry.term);
        self.cache.push_back(entry);
    }

    #[cold]
    fn truncate(&mut self, first: u64) {
        assert!(first > self.start.0, "entry {first} is not after the log's start {}", self.start.0);
        assert!(first <= self.last.0, "entry {first} leaves a gap after {}", self.last.0);
        while let Some(entry) = self.cache.pop_back_if(|entry| entry.index >= first) {
            self.cache_bytes -= footprint(&entry);
        }
        self.cache_first = self.cache_first.min(first);
        self.first_unwritten = self.first_unwritten.min(first);
    }

    /// Drops the oldest entries up to `limit` while the cache exceeds `keep_bytes`.
    pub fn trim(&mut self, limit: u64, keep_bytes: usize) {
        while self.cache_bytes > keep_bytes && self.cache.front().is_some_and(|e| e.index <= limit) {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= footprint(&entry);
            self.cache_first = entry.index + 1;
        }
    }

    /// Drops the entries up to `index`.
    pub fn compact(&mut self, index: u64, term: u64) {
        while self.cache.front().is_some_and(|e| e.index <= index) {
            self.pop_front();
        }
        self.start = (index, term);
        self.offered.retain(|_, meta| meta.index >= index);
    }

    /// Empties the log, which then begins after the snapshot at `index`.
    pub fn reset(&mut self, index: u64, term: u64) {
        self.start = (index, term);
        self.last = (index, term);
        self.cache.clear();
        (self.cache_first, self.first_unwritten) = (index + 1, index + 1);
        self.cache_bytes = 0;
        self.offered.clear();
    }

    /// Holds a snapshot for `to` until it is sent.
    pub fn offer(&mut self, to: NodeId, meta: SnapshotMeta) {
        if meta.index >= self.start.0 {
            self.offered.insert(to, meta);
        }
    }

    pub fn withdraw(&mut self, to: NodeId) {
        self.offered.remove(&to);
        self.wanted.borrow_mut().remove(&to);
    }

    /// Whether `take_wanted` would return a peer.
    pub fn has_wanted(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }

    /// Peers for which raft-rs asked for a snapshot since the last call.
    pub fn take_wanted(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut *self.wanted.borrow_mut())
    }

    /// Asserts the invariants in the module header.
    pub fn check_invariants(&self) {
        assert!(self.start.0 < self.cache_first, "the cache holds no compacted entry");
        assert_eq!(self.cache_first + self.cache.len() as u64, self.last.0 + 1, "the cache ends with the last entry");
        assert!((self.cache_first..=self.last.0 + 1).contains(&self.first_unwritten), "unwritten entries are cached");
        assert!(
            self.offered.values().all(|meta| meta.index >= self.start.0),
            "the log continues every offered snapshot"
        );
    }

    /// The entries in `low..high`, cut after about `max_bytes` of payload, but at least one. If durable entries cannot be read,
    /// the result is short, and the recorded fault suppresses all further output.
    #[inline]
    pub fn read(&self, low: u64, high: u64, max_bytes: u64) -> Vec<Entry> {
        if high == low + 1 && low >= self.cache_first {
            return vec![self.cached(low).clone()];
        }
        self.read_many(low, high, max_bytes)
    }

    fn read_many(&self, low: u64, high: u64, max_bytes: u64) -> Vec<Entry> {
        assert!(self.start.0 < low && high <= self.last.0 + 1, "the log does not hold all of {low}..{high}");
        let mut out = Vec::new();
        if low < self.cache_first {
            let wanted = high.min(self.cache_first);
            out = self.read_older(low, wanted, max_bytes);
            if (out.len() as u64) < wanted - low {
                return out;
            }
        }
        let mut bytes: u64 = out.iter().map(|entry| entry.data.len() as u64).sum();
        for entry in (low.max(self.cache_first)..high).map(|index| self.cached(index)) {
            bytes += entry.data.len() as u64;
            if bytes > max_bytes && !out.is_empty() {
                break;
            }
            out.push(entry.clone());
        }
        out
    }

    #[cold]
    fn read_older(&self, low: u64, high: u64, max_bytes: u64) -> Vec<Entry> {
        let entries = match self.older.entries(low, high, max_bytes) {
            Ok(entries) => entries,
            Err(error) => {
                self.fail(error);
                return Vec::new();
            }
        };
        let consecutive = entries.iter().zip(low..high).all(|(e, index)| e.index == index);
        if entries.is_empty() || entries.len() as u64 > high - low || !consecutive {
            self.fail(LogUnavailable::Damaged(format!("entries from {low} to {} are not all there", high - 1)));
            return Vec::new();
        }
        entries
    }
}

impl<L: OlderEntries> Storage for Log<L> {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        let max_size = max_size.into();
        if low <= self.start.0 {
            return Err(StorageError::Compacted.into());
        }
        let mut out = self.read(low, high, max_size.unwrap_or(u64::MAX)).into_iter().map(entry_to_raft).collect();
        raft::util::limit_size(&mut out, max_size);
        Ok(out)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.last.0 {
            return Ok(self.last.1);
        }
        if index == self.start.0 {
            return Ok(self.start.1);
        }
        if index < self.start.0 {
            return Err(StorageError::Compacted.into());
        }
        if index > self.last.0 {
            return Err(StorageError::Unavailable.into());
        }
        if index >= self.cache_first {
            let at = usize::try_from(index - self.cache_first).unwrap_or(usize::MAX);
            return self.cache.get(at).map(|e| e.term).ok_or_else(|| StorageError::Unavailable.into());
        }
        match self.older.term(index) {
            Ok(Some(term)) => Ok(term),
            Ok(None) => {
                self.fail(LogUnavailable::Damaged(format!("entry {index} is not there")));
                Ok(0)
            }
            Err(error) => {
                self.fail(error);
                Ok(0)
            }
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.0)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        match self.offered.get(&NodeId(to)) {
            Some(meta) if meta.index >= request_index => Ok(snapshot_to_raft(meta)),
            _ => {
                self.wanted.borrow_mut().insert(NodeId(to));
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}
