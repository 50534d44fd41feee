//! Writing: one round per append, one sync for any number of rounds.
//!
//! Invariants: `synced ≤ tail`; a round fits into the current segment; `tails` equals the index with `pending` applied.

use super::format::{self, Encoder, INDEX_LIMIT, SEGMENT_HEADER_BYTES, Tag};
use super::head::Head;
use super::index::{Change, Group, Location, Segment, Shared};
use super::pool::{Files, NewSegment, Preparer, full_or};
use super::seal::{SEAL_BYTES, Sealer};
use super::{Damage, ENTRY_BYTES_MAX, LogEntry, LogError, LogReader, Position, ROUND_BYTES_MAX, Record, WriteSet};
use crate::disk::{Disk, DiskFile};
use encryption::{KeyId, Keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{ShardId, ShardMap};

/// The part (1/n) of a segment that is reserved for hard states, starts and reclaiming when no further segment can be created.
const CONTROL_SHARE: u32 = 8;
/// The upper limit of that reserve.
const CONTROL_BYTES_MAX: u32 = 1 << 20;
/// The unit in which a disk loses or misdirects data.
const BLOCK_BYTES: u32 = 4096;

/// The writer's view of a shard's log, unsynced changes included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    start: Position,
    last: u64,
    pub(crate) fence: Option<(u32, u32)>,
}

impl Tail {
    pub(crate) fn of(group: &Group) -> Tail {
        Tail { start: group.start, last: group.last_index(), fence: group.fence }
    }
}

/// The segment being written.
pub(crate) struct Current<F> {
    pub sequence: u32,
    pub file: Arc<F>,
    pub seed: u32,
    pub length: u32,
    /// Where the next round begins.
    pub tail: u32,
    /// Everything before this is synced.
    pub synced: u32,
    /// A damaged segment takes no writes: the bytes after its tail may be the only evidence of the damage.
    pub closed: bool,
    /// The key in its header.
    pub key: KeyId,
}

impl<F> Current<F> {
    fn available_bytes(&self) -> u64 {
        if self.closed { 0 } else { u64::from(self.length.saturating_sub(self.tail)) }
    }
}

/// The kind of write that needs space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// Entries, which may not use the reserve.
    Entries,
    /// Records that help to free space.
    Control,
}

/// The writing side of a log. It belongs to one thread.
pub struct LogWriter<D: Disk> {
    pub(crate) files: Files<D>,
    pub(crate) shared: Shared<D::File>,
    pub(crate) current: Current<D::File>,
    head: Head,
    pub(crate) epoch: u32,
    pub(crate) base: u32,
    pub(crate) tails: ShardMap<Tail>,
    pub(crate) pending: Vec<Change>,
    pub(crate) locations: Vec<Location>,
    pub(crate) encoder: Encoder,
    pub(crate) keys: Arc<dyn Keys>,
    /// The latest purge.
    pub(crate) purge_id: Option<u64>,
    /// Segments below this one are freed regardless of their live bytes, and are not recycled.
    pub(crate) purge_below: u32,
    /// Tails as they were before the round being encoded.
    undo: Vec<(ShardId, Option<Tail>)>,
    poison: Option<LogError>,
}

/// The rollback point of a round that is not yet written.
pub(crate) struct Mark {
    pending: usize,
    locations: usize,
}

impl<D: Disk> LogWriter<D> {
    pub(crate) fn new(
        files: Files<D>,
        shared: Shared<D::File>,
        current: Current<D::File>,
        head: Head,
        epoch: u32,
        base: u32,
    ) -> LogWriter<D> {
        let tails = shared.read().groups.iter().map(|(shard, group)| (*shard, Tail::of(group))).collect();
        let keys = shared.read().keys.clone();
        LogWriter {
            keys,
            files,
            shared,
            current,
            head,
            epoch,
            base,
            tails,
            pending: Vec::new(),
            locations: Vec::new(),
            encoder: Encoder::default(),
            purge_id: None,
            purge_below: 0,
            undo: Vec::new(),
            poison: None,
        }
    }

    /// Writes the changes as one round. They are neither durable nor visible to readers before `sync`.
    ///
    /// # Errors
    /// `Full`, `Invalid`, `Damaged` (the shard is quarantined and the change is not its removal) and `Io` leave the log unchanged.
    /// `Poisoned` is final.
    pub fn append(&mut self, set: &WriteSet) -> Result<(), LogError> {
        self.check()?;
        self.follow_active_key()?;
        let bytes = measure(set, self.seal_bytes())?;
        let entries = set.records.iter().any(|r| matches!(r, Record::Entries { .. }));
        self.ensure_space(bytes, if entries { Need::Entries } else { Need::Control })?;
        let mark = self.begin();
        for record in &set.records {
            if let Err(e) = self.encode(record) {
                self.roll_back(&mark);
                return Err(e);
            }
        }
        self.write(mark)
    }

    /// Writes empty rounds until one begins in the next block of the disk. It proves to recovery that everything before was synced, even
    /// if the block with the last records is lost. The rounds stop at the space that is kept for freeing.
    ///
    /// # Errors
    /// As `append`.
    pub fn append_proof(&mut self) -> Result<(), LogError> {
        let (sequence, next_block) = (self.current.sequence, self.current.tail.next_multiple_of(BLOCK_BYTES));
        loop {
            let is_in_next_block = self.current.tail >= next_block;
            self.append(&WriteSet::default())?;
            let is_spacious = self.current.available_bytes() > self.control_bytes() || self.files.can_create();
            if is_in_next_block || self.current.sequence != sequence || !is_spacious {
                return Ok(());
            }
        }
    }

    /// Makes every appended round durable, then visible to readers.
    ///
    /// # Errors
    /// `Poisoned`, which is final: after a failed sync the disk's contents are unknown, so the process must stop.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check()?;
        if self.current.synced < self.current.tail {
            self.current.file.sync().map_err(|e| self.poison(LogError::poisoned(e)))?;
            self.current.synced = self.current.tail;
        }
        if self.current.synced > SEGMENT_HEADER_BYTES {
            self.head.advance(&*self.files.disk, self.current.sequence).map_err(|e| self.poison(e))?;
        }
        if !self.pending.is_empty() {
            let mut index = self.shared.write();
            self.pending.iter().for_each(|change| index.apply(*change, &self.locations));
            self.pending.clear();
            self.locations.clear();
        }
        Ok(())
    }

    /// Bytes of records that can still be appended before `Full`: in the current segment, in spare ones, and in the file system's free
    /// space above the reserve. A round needs its own size and a few bytes for each record.
    #[must_use]
    pub fn headroom(&self) -> u64 {
        self.current.available_bytes().saturating_sub(self.control_bytes()) + self.files.available_bytes()
    }

    /// The free bytes of the file system; 0 if they cannot be measured.
    #[must_use]
    pub fn disk_free_bytes(&self) -> u64 {
        self.files.disk.free_bytes().unwrap_or(0)
    }

    /// The bytes that entries can take in the files that exist.
    #[must_use]
    pub fn preallocated_bytes(&self) -> u64 {
        self.current.available_bytes().saturating_sub(self.control_bytes()) + self.files.spare_bytes()
    }

    /// Gives all but `kept` spare segments back to the file system.
    ///
    /// # Errors
    /// `Io`.
    pub fn trim_spares(&self, kept: usize) -> Result<(), LogError> {
        self.files.trim_spares(kept)
    }

    /// A handle that makes segments ahead of need from another thread.
    #[must_use]
    pub fn preparer(&self) -> Preparer<D> {
        Preparer { files: self.files.clone(), reader: LogReader(self.shared.clone()) }
    }

    /// Bytes of the log's files by the oldest key that they may need. Spare files count unless they hold only zeros.
    #[must_use]
    pub fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        let mut files = self.files.used_spares();
        files.extend(self.shared.read().segments.values().map(|segment| (segment.key, segment.length)));
        let mut bytes = BTreeMap::new();
        for (key, length) in files {
            *bytes.entry(key).or_default() += length;
        }
        bytes
    }

    /// The key of new entries.
    pub(crate) fn key(&self) -> KeyId {
        self.encoder.sealer.as_ref().map_or(KeyId::PLAINTEXT, |sealer| sealer.key.id)
    }

    /// Bytes that encryption adds to each new entry.
    pub(crate) fn seal_bytes(&self) -> usize {
        if self.encoder.sealer.is_some() { SEAL_BYTES } else { 0 }
    }

    /// Switches new entries to the active key.
    pub(crate) fn follow_active_key(&mut self) -> Result<(), LogError> {
        let active = self.keys.active();
        let id = active.as_ref().map_or(KeyId::PLAINTEXT, |key| key.id);
        if id != self.key() {
            self.files.remove_stale_spares(id)?;
            self.encoder.sealer = active.map(|key| Sealer::new(key, &*self.keys));
        }
        Ok(())
    }

    pub(crate) fn check(&self) -> Result<(), LogError> {
        self.poison.clone().map_or(Ok(()), Err)
    }

    /// Stops the log. Every later call fails with this cause.
    pub(crate) fn poison(&mut self, cause: LogError) -> LogError {
        self.poison.insert(LogError::Poisoned(cause.to_string())).clone()
    }

    fn control_bytes(&self) -> u64 {
        u64::from((self.files.options.segment_bytes / CONTROL_SHARE).min(CONTROL_BYTES_MAX))
    }

    /// Makes sure that a round of `bytes` fits into the current segment, which may be a fresh one afterwards.
    pub(crate) fn ensure_space(&mut self, bytes: u64, need: Need) -> Result<(), LogError> {
        let available_bytes = self.current.available_bytes();
        if bytes > available_bytes {
            return self.rotate(bytes, need);
        }
        if self.current.key != self.key() {
            // If a segment under the new key does not fit, entries go into this one, which is retired later.
            match self.rotate(bytes, Need::Entries) {
                Err(LogError::Full) => {}
                rotated => return rotated,
            }
        }
        let spacious = need == Need::Control || bytes + self.control_bytes() <= available_bytes;
        if spacious || self.files.can_create() { Ok(()) } else { Err(LogError::Full) }
    }

    pub(crate) fn rotate(&mut self, bytes: u64, need: Need) -> Result<(), LogError> {
        let sequence = self.current.sequence.checked_add(1).ok_or(LogError::Invalid("segment numbers are used up"))?;
        let key = self.key();
        let made = self.files.create(sequence, self.current.tail, bytes, need == Need::Entries, key);
        let NewSegment { file, length } =
            made.map_err(|e| if matches!(e, LogError::Poisoned(_)) { self.poison(e) } else { e })?;
        // The next segment's first commit proves to recovery that this one is complete.
        if self.current.synced < self.current.tail {
            self.current.file.sync().map_err(|e| self.poison(LogError::poisoned(e)))?;
        }
        let file = Arc::new(file);
        let seed = format::seed(self.files.options.identity, sequence);
        let segment = Segment { file: file.clone(), seed, length: u64::from(length), live: 0, key };
        self.shared.write().segments.insert(sequence, segment);
        let tail = SEGMENT_HEADER_BYTES;
        self.current = Current { sequence, file, seed, length, tail, synced: tail, closed: false, key };
        self.encoder.sealer = self.encoder.sealer.take().map(|sealer| Sealer::new(sealer.key, &*self.keys));
        Ok(())
    }

    /// Starts encoding a round.
    pub(crate) fn begin(&mut self) -> Mark {
        self.undo.clear();
        self.encoder.begin(self.current.seed);
        Mark { pending: self.pending.len(), locations: self.locations.len() }
    }

    pub(crate) fn roll_back(&mut self, mark: &Mark) {
        self.pending.truncate(mark.pending);
        self.locations.truncate(mark.locations);
        for (shard, tail) in self.undo.drain(..).rev() {
            match tail {
                Some(tail) => self.tails.insert(shard, tail),
                None => self.tails.remove(&shard),
            };
        }
    }

    /// Writes the encoded round.
    pub(crate) fn write(&mut self, mark: Mark) -> Result<(), LogError> {
        let Current { tail, synced, .. } = self.current;
        self.encoder.commit(tail, synced, self.epoch, self.base);
        let bytes = self.encoder.bytes();
        assert!(bytes.len() as u64 <= self.current.available_bytes(), "a round fits into the space reserved for it");
        match self.current.file.write_at(u64::from(tail), bytes).map_err(|e| full_or(e, "write")) {
            Ok(()) => {
                self.current.tail += bytes.len() as u32;
                Ok(())
            }
            Err(LogError::Full) => {
                // Part of the round may lie beyond the tail; a higher epoch distinguishes it from later rounds.
                self.epoch = self.epoch.saturating_add(1);
                self.roll_back(&mark);
                Err(LogError::Full)
            }
            Err(e) => Err(self.poison(e)),
        }
    }

    fn encode(&mut self, record: &Record) -> Result<(), LogError> {
        match record {
            Record::Entries { shard, entries } => self.encode_entries(*shard, entries),
            Record::HardState { shard, state } => {
                if state.commit >= INDEX_LIMIT {
                    return Err(LogError::Invalid("an index is out of range"));
                }
                self.tail(*shard)?;
                self.encoder.hard_state(*shard, state);
                self.pending.push(Change::HardState { shard: *shard, state: *state, segment: self.current.sequence });
                Ok(())
            }
            Record::Start { shard, index, term } => self.encode_start(*shard, Position { index: *index, term: *term }),
            Record::Remove { shard } => {
                self.undo.push((*shard, self.tails.remove(shard)));
                self.encode_remove(*shard);
                Ok(())
            }
        }
    }

    fn encode_remove(&mut self, shard: ShardId) {
        self.encoder.position(Tag::Remove, shard, Position::default());
        self.pending.push(Change::Remove { shard });
    }

    fn encode_entries(&mut self, shard: ShardId, entries: &[LogEntry]) -> Result<(), LogError> {
        let Some((first, last)) = entries.first().zip(entries.last()).map(|(a, b)| (a.index, b.index)) else {
            return Ok(());
        };
        let mut tail = self.tail(shard)?;
        if first <= tail.start.index || first > tail.last + 1 {
            return Err(LogError::Invalid("entries do not follow the shard's log"));
        }
        if last >= INDEX_LIMIT {
            return Err(LogError::Invalid("an index is out of range"));
        }
        let from = self.locations.len();
        let Current { sequence: segment, tail: base, .. } = self.current;
        for (entry, index) in entries.iter().zip(first..) {
            if entry.index != index {
                return Err(LogError::Invalid("entries are not consecutive"));
            }
            let at = self.encoder.entry(Tag::Entry, shard, entry.term, index, entry.kind, &entry.data);
            let length = (entry.data.len() + self.seal_bytes()) as u32;
            self.locations.push(Location { term: entry.term, segment, offset: base + at, length });
        }
        self.pending.push(Change::Entries { shard, first, from, count: entries.len() });
        tail.last = last;
        self.set_tail(shard, tail);
        Ok(())
    }

    #[inline(never)]
    fn encode_start(&mut self, shard: ShardId, start: Position) -> Result<(), LogError> {
        let mut tail = self.tail(shard)?;
        if start.index < tail.start.index {
            return Err(LogError::Invalid("a log's start does not go back"));
        }
        if start.index >= INDEX_LIMIT {
            return Err(LogError::Invalid("an index is out of range"));
        }
        // The decision is persisted: by recovery, the segment with the deciding entry may have been freed.
        let reset = self.term_at(shard, &tail, start.index) != Some(start.term);
        self.encoder.position(if reset { Tag::Reset } else { Tag::Start }, shard, start);
        self.pending.push(Change::Start { shard, start, reset, segment: self.current.sequence });
        tail.start = start;
        if reset {
            tail.last = start.index;
        }
        self.set_tail(shard, tail);
        Ok(())
    }

    /// The term at an index of the log as it will be after the next sync.
    fn term_at(&self, shard: ShardId, tail: &Tail, index: u64) -> Option<u64> {
        if index == tail.start.index {
            return Some(tail.start.term);
        }
        if index > tail.last {
            return None;
        }
        // The latest change that wrote the entry; anything that voids it would have moved start or last past it.
        let written = self.pending.iter().rev().find_map(|change| match change {
            Change::Entries { shard: s, first, from, count } if *s == shard => {
                let at = usize::try_from(index.checked_sub(*first)?).ok()?;
                (at < *count).then(|| self.locations[from + at].term)
            }
            _ => None,
        });
        written.or_else(|| self.shared.read().groups.get(&shard).and_then(|group| group.term(index)))
    }

    /// The shard's tail. An unknown shard starts with a `Remove` record, which voids any earlier records.
    #[inline(always)]
    fn tail(&mut self, shard: ShardId) -> Result<Tail, LogError> {
        match self.tails.get(&shard) {
            Some(Tail { fence: Some((segment, offset)), .. }) => {
                Err(LogError::Damaged(Damage { shard: Some(shard), segment: *segment, offset: *offset }))
            }
            Some(tail) => Ok(*tail),
            None => Ok(self.begin_shard(shard)),
        }
    }

    #[cold]
    fn begin_shard(&mut self, shard: ShardId) -> Tail {
        let tail = Tail { start: Position::default(), last: 0, fence: None };
        self.encode_remove(shard);
        self.set_tail(shard, tail);
        tail
    }

    #[inline(always)]
    pub(crate) fn set_tail(&mut self, shard: ShardId, tail: Tail) {
        let before = match self.tails.get_mut(&shard) {
            Some(known) => Some(std::mem::replace(known, tail)),
            None => self.tails.insert(shard, tail),
        };
        self.undo.push((shard, before));
    }
}

/// An upper bound of a write set's bytes.
#[inline]
fn measure(set: &WriteSet, seal_bytes: usize) -> Result<u64, LogError> {
    let mut bytes = format::commit_size(set.records.len());
    for record in &set.records {
        // A shard's first record may be preceded by a removal.
        bytes += format::record_size(0);
        bytes += match record {
            Record::Entries { entries, .. } => {
                if entries.iter().any(|e| e.data.len() > ENTRY_BYTES_MAX) {
                    return Err(LogError::Invalid("an entry exceeds ENTRY_BYTES_MAX"));
                }
                entries.iter().map(|e| format::record_size(e.data.len() + seal_bytes)).sum()
            }
            Record::HardState { .. } => format::hard_state_size(),
            Record::Start { .. } | Record::Remove { .. } => format::record_size(0),
        };
    }
    if bytes > ROUND_BYTES_MAX { Err(LogError::Invalid("a round exceeds ROUND_BYTES_MAX")) } else { Ok(bytes) }
}
