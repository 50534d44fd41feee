//! The stored log: appending, reading and retention, over an ordered key-value [`Store`].
//!
//! ```text
//!   1                 head: base position | head position | bytes | newest event time
//!   2 | last seq      a block's index: previous position | last position | bytes | newest event time | time of the append
//!   3 | last seq      a block's events
//!   4 | writer        the number of the writer's last batch | the head's sequence number after it
//!   5                 the private key | the cluster's name
//! ```
//!
//! Numbers in keys are big-endian. Retention and searches read only the small index records. Keys from 16 on are those of crate `erasure`.

#[cfg(test)]
mod tests;

use crate::chain::Position;
use crate::checkpoint::Checkpoint;
use crate::event::time_of;
use crate::message::{Batch, Block, Cursor, Message, Page, Seed, put_signer, read_signer};
use bytes::Bytes;
use std::ops::ControlFlow;
use stdx::WallMs;
use stdx::codec::{DecodeError, Put, Reader};

const HEAD: u8 = 1;
const INDEX: u8 = 2;
const EVENTS: u8 = 3;
const WRITER: u8 = 4;
const SIGNER: u8 = 5;

/// A block ends with the event that takes it to this size. It is the unit of reading and of retention.
const BLOCK_BYTES: usize = 64 * 1024;
/// What a block's keys and index record add to the size of the log.
const BLOCK_OVERHEAD_BYTES: u64 = 128;
/// A page ends with the block that takes it to this size.
const PAGE_BYTES: u64 = 256 * 1024;
/// The blocks that one step of retention removes.
const TRIM_BLOCKS_MAX: usize = 512;
/// The processes whose last batch is remembered. Beyond that, the one that has been idle longest is forgotten.
const WRITERS_MAX: usize = 4096;

/// Receives the keys and values of a scan.
pub type Visitor<'a> = dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'a;

/// An ordered key-value store whose changes commit together.
pub trait Store {
    /// A failure of the store, or a malformed record in it.
    type Error: From<DecodeError>;

    /// The value of a key.
    ///
    /// # Errors
    /// The store cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Self::Error>;

    /// Visits `start <= key < end` in ascending order.
    ///
    /// # Errors
    /// The store cannot be read.
    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), Self::Error>;

    /// Sets a key, or deletes it.
    fn set(&mut self, key: &[u8], value: Option<Bytes>);
}

/// How much the log keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Blocks that were appended longer ago are removed.
    pub max_age_ms: u64,
    /// The oldest blocks are removed while the log is larger.
    pub max_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Head {
    base: Position,
    last: Position,
    bytes: u64,
    newest: WallMs,
}

#[derive(Clone, Copy, Debug)]
struct Index {
    previous: Position,
    last: Position,
    bytes: u64,
    newest: WallMs,
    appended: WallMs,
}

/// Answers a message: with nothing for an append, and with an encoded [`Page`] for a read.
///
/// # Errors
/// The store cannot be read.
pub fn handle<S: Store>(store: &mut S, message: &Message, now: WallMs) -> Result<Bytes, S::Error> {
    match message {
        Message::Append(batch) => append_batch(store, batch, now).map(|()| Bytes::new()),
        Message::Read { cursor, sign } => Ok(read(store, *cursor, sign.as_ref(), now)?.encode()),
    }
}

/// Appends one encoded event.
///
/// # Errors
/// The store cannot be read.
pub fn append_event<S: Store>(store: &mut S, event: &[u8], now: WallMs) -> Result<(), S::Error> {
    let mut events = Vec::with_capacity(event.len() + 3);
    events.put_bytes(event);
    append(store, &events.into(), now).map(drop)
}

fn append_batch<S: Store>(store: &mut S, batch: &Batch, now: WallMs) -> Result<(), S::Error> {
    let key = numbered(WRITER, batch.writer);
    match store.get(&key)?.map(|value| Reader::new(value).varint()).transpose()? {
        Some(appended) if batch.number <= appended => return Ok(()),
        Some(_) => {}
        None => forget_idlest_writer(store)?,
    }
    let seq = append(store, &batch.events, now)?;
    let mut value = Vec::new();
    value.put_varint(batch.number);
    value.put_u64(seq);
    store.set(&key, Some(value.into()));
    Ok(())
}

fn forget_idlest_writer<S: Store>(store: &mut S) -> Result<(), S::Error> {
    let mut writers = Vec::new();
    store.scan(&[WRITER], &[WRITER + 1], &mut |key, value| {
        writers.push((value.last_chunk().map_or(0, |seq| u64::from_le_bytes(*seq)), key.to_vec()));
        ControlFlow::Continue(())
    })?;
    if let Some((_, key)) = writers.iter().min().filter(|_| writers.len() >= WRITERS_MAX) {
        store.set(key, None);
    }
    Ok(())
}

/// Chains the events and stores them in blocks. Returns the last sequence number.
fn append<S: Store>(store: &mut S, events: &Bytes, now: WallMs) -> Result<u64, S::Error> {
    let mut head = Head::load(store)?;
    let (mut r, mut start, mut previous) = (Reader::new(events.clone()), 0, head.last);
    while r.remaining() > 0 {
        let event = r.bytes()?;
        head.last = head.last.next(&event);
        head.newest = head.newest.max(time_of(&event).ok_or(DecodeError::Truncated)?);
        let end = events.len() - r.remaining();
        if end - start >= BLOCK_BYTES || r.remaining() == 0 {
            let bytes = (end - start) as u64 + BLOCK_OVERHEAD_BYTES;
            let index = Index { previous, last: head.last, bytes, newest: head.newest, appended: now };
            store.set(&numbered(INDEX, head.last.seq), Some(index.encode()));
            store.set(&numbered(EVENTS, head.last.seq), Some(events.slice(start..end)));
            head.bytes += bytes;
            (start, previous) = (end, head.last);
        }
    }
    head.save(store);
    Ok(head.last.seq)
}

/// Removes the oldest blocks that retention does not keep. Returns whether more may be due.
///
/// # Errors
/// The store cannot be read.
pub fn trim<S: Store>(store: &mut S, retention: Retention, now: WallMs) -> Result<bool, S::Error> {
    let mut head = Head::load(store)?;
    if head.base == head.last {
        return Ok(false);
    }
    let (mut bytes, mut count) = (head.bytes, 0);
    let removed = indexes(store, head.base.seq, |index| {
        let is_due = bytes > retention.max_bytes || now.0.saturating_sub(index.appended.0) > retention.max_age_ms;
        (bytes, count) = (bytes.saturating_sub(index.bytes), count + 1);
        is_due && count <= TRIM_BLOCKS_MAX
    })?;
    for index in &removed {
        store.set(&numbered(INDEX, index.last.seq), None);
        store.set(&numbered(EVENTS, index.last.seq), None);
        (head.base, head.bytes) = (index.last, head.bytes.saturating_sub(index.bytes));
    }
    if !removed.is_empty() {
        head.save(store);
    }
    Ok(removed.len() == TRIM_BLOCKS_MAX)
}

/// Reads a page. See [`Message::Read`].
///
/// # Errors
/// The store cannot be read.
pub fn read<S: Store>(
    store: &mut S,
    cursor: Option<Cursor>,
    sign: Option<&(Seed, String)>,
    now: WallMs,
) -> Result<Page, S::Error> {
    let head = Head::load(store)?;
    let found = match cursor {
        None => Vec::new(),
        Some(Cursor::After { seq, since }) => {
            let (after, mut bytes) = (skip_older(store, &head, seq.max(head.base.seq), since)?, 0);
            indexes(store, after, |index| {
                bytes += index.bytes;
                bytes - index.bytes < PAGE_BYTES
            })?
        }
        Some(Cursor::Before(seq)) => indexes_before(store, &head, seq)?,
    };
    let mut blocks = Vec::with_capacity(found.len());
    for Index { previous, last, newest, .. } in found {
        let events =
            store.get(&numbered(EVENTS, last.seq))?.ok_or(DecodeError::Malformed("an audit block is missing"))?;
        blocks.push(Block { previous, newest, events });
    }
    let signer = sign.map(|offered| signer(store, offered)).transpose()?;
    let signed = signer.map(|(seed, cluster)| Checkpoint::sign(&seed, &cluster, head.base, head.last, now));
    Ok(Page { base_seq: head.base.seq, head_seq: head.last.seq, bytes: head.bytes, blocks, signed })
}

/// The stored key and cluster name. The first that are offered are stored.
///
/// # Errors
/// The store cannot be read.
pub fn signer<S: Store>(store: &mut S, offered: &(Seed, String)) -> Result<(Seed, String), S::Error> {
    if let Some(stored) = store.get(&[SIGNER])? {
        return Ok(read_signer(&mut Reader::new(stored))?);
    }
    let mut value = Vec::new();
    put_signer(offered, &mut value);
    store.set(&[SIGNER], Some(value.into()));
    Ok(offered.clone())
}

/// The last record, from `after` on, of the blocks whose events are all older than `since`. A binary search: `newest` never falls.
fn skip_older<S: Store>(store: &S, head: &Head, after: u64, since: WallMs) -> Result<u64, S::Error> {
    let (mut low, mut high) = (after, if since.0 == 0 { after } else { head.last.seq });
    while low < high {
        let Some(index) = first_index(store, low + (high - low) / 2)? else { break };
        if index.newest < since {
            low = index.last.seq;
        } else {
            high = index.previous.seq;
        }
    }
    Ok(low)
}

fn indexes_before<S: Store>(store: &S, head: &Head, seq: u64) -> Result<Vec<Index>, S::Error> {
    let (mut wanted, mut found, mut bytes) = (seq.saturating_sub(1).min(head.last.seq), Vec::new(), 0);
    while wanted > head.base.seq && bytes < PAGE_BYTES {
        let Some(index) = first_index(store, wanted - 1)? else { break };
        (wanted, bytes) = (index.previous.seq, bytes + index.bytes);
        found.push(index);
    }
    Ok(found)
}

/// The index of the block that holds the record after `after`.
fn first_index<S: Store>(store: &S, after: u64) -> Result<Option<Index>, S::Error> {
    let mut is_first = true;
    Ok(indexes(store, after, |_| std::mem::take(&mut is_first))?.pop())
}

/// The indexes of the blocks that end after `after`, for as long as `take` agrees.
fn indexes<S: Store>(store: &S, after: u64, mut take: impl FnMut(&Index) -> bool) -> Result<Vec<Index>, S::Error> {
    let (mut taken, mut error) = (Vec::new(), None);
    store.scan(&numbered(INDEX, after.saturating_add(1)), &[INDEX + 1], &mut |_, value| {
        match Index::decode(value.clone()) {
            Ok(index) if take(&index) => {
                taken.push(index);
                return ControlFlow::Continue(());
            }
            Ok(_) => {}
            Err(malformed) => error = Some(malformed),
        }
        ControlFlow::Break(())
    })?;
    error.map_or(Ok(taken), |error| Err(error.into()))
}

fn numbered(kind: u8, number: u64) -> [u8; 9] {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

impl Block {
    /// What it adds to the size of the log.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.events.len() as u64 + BLOCK_OVERHEAD_BYTES
    }
}

impl Head {
    fn load<S: Store>(store: &S) -> Result<Head, S::Error> {
        let Some(value) = store.get(&[HEAD])? else { return Ok(Head::default()) };
        let mut r = Reader::new(value);
        let (base, last) = (Position::read(&mut r)?, Position::read(&mut r)?);
        Ok(Head { base, last, bytes: r.varint()?, newest: WallMs(r.varint()?) })
    }

    fn save(&self, store: &mut impl Store) {
        let mut out = Vec::new();
        self.base.put(&mut out);
        self.last.put(&mut out);
        out.put_varint(self.bytes);
        out.put_varint(self.newest.0);
        store.set(&[HEAD], Some(out.into()));
    }
}

impl Index {
    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.previous.put(&mut out);
        self.last.put(&mut out);
        for number in [self.bytes, self.newest.0, self.appended.0] {
            out.put_varint(number);
        }
        out.into()
    }

    fn decode(value: Bytes) -> Result<Index, DecodeError> {
        let mut r = Reader::new(value);
        let (previous, last) = (Position::read(&mut r)?, Position::read(&mut r)?);
        Ok(Index { previous, last, bytes: r.varint()?, newest: WallMs(r.varint()?), appended: WallMs(r.varint()?) })
    }
}
