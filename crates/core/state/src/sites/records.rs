//! The keys and values of a site's records.
//!
//! ```text
//!   38 | 01, 02, 03 epoch u64, 04 which u8                       progress, numbering, an ended epoch, a setting's stamp
//!   38 | 05 site u32 branch u64, 06 number u64                   the joins of a branch; a join by its number in the feed
//!   38 | 07 epoch u64 number u64                                 a lost state that another site has seen
//!   38 | 08 deadline u64 | the key of a head cell                a lapsed key
//!   38 | 09                                                      the stamps of function libraries
//!   39 | db u32 | slot u16 | hash u32 | length u32 | key         a head cell
//!   3a | the same | collection u8 | member                       a member cell
//!   3b | number u64 | db u32 | slot u16                          the feed: who has this state u32 | the cell's key
//!   3c | the same                                                a tombstone: the cell's key
//!   3d | as 39                                                   a chore: the next member cell to visit
//! ```
//!
//! Cells are kept by database and not by keyspace, so that they outlast a flush.

use super::provisional::ProvisionalTtl;
use crate::ctx::Ctx;
use crate::records::{Kind, Type, damaged, key_hash};
use crate::reply::Outcome;
use crate::sweep::weight;
use bytes::Bytes;
use crdt::{BranchId, Cell, SiteId};
use std::ops::ControlFlow;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::lineage::Point;
use storage::EngineError;

/// The kinds of all these records.
pub const KINDS: std::ops::RangeInclusive<u8> = Kind::Site as u8..=Kind::Chore as u8;

pub(super) const PROGRESS_KEY: [u8; 2] = [Kind::Site as u8, 1];
pub(super) const NUMBERING_KEY: [u8; 2] = [Kind::Site as u8, 2];
pub(super) const LEDGER_KEY: [u8; 2] = [Kind::Site as u8, 9];

pub(super) fn epoch_key(epoch: u64) -> Bytes {
    [&[Kind::Site as u8, 3][..], &epoch.to_be_bytes()].concat().into()
}

pub(super) fn stamp_key(which: u8) -> Bytes {
    vec![Kind::Site as u8, 4, which].into()
}

pub(super) fn joins_key(site: SiteId, branch: BranchId) -> Bytes {
    [&[Kind::Site as u8, 5][..], &site.to_be_bytes(), &branch.to_be_bytes()].concat().into()
}

/// The range of all [`joins_key`]s.
pub(super) fn joins_range() -> (Vec<u8>, Vec<u8>) {
    (vec![Kind::Site as u8, 5], vec![Kind::Site as u8, 6])
}

pub(super) fn logged_join_key(number: u64) -> Bytes {
    [&[Kind::Site as u8, 6][..], &number.to_be_bytes()].concat().into()
}

pub(super) fn lost_key(lost: Point) -> Bytes {
    [&[Kind::Site as u8, 7][..], &lost.epoch.to_be_bytes(), &lost.position.to_be_bytes()].concat().into()
}

const LAPSED: u8 = 8;

/// Where the index of lapsed keys has those from this deadline on.
pub(super) fn lapsed_start(at_ms: u64) -> Bytes {
    [&[Kind::Site as u8, LAPSED][..], &at_ms.to_be_bytes()].concat().into()
}

pub(super) fn lapsed_end() -> Bytes {
    Bytes::from_static(&[Kind::Site as u8, LAPSED + 1])
}

pub(super) fn lapsed_key(at_ms: u64, place: &Place) -> Bytes {
    [&lapsed_start(at_ms)[..], &place.0].concat().into()
}

/// The deadline and the key of the head cell in a record of that index.
pub(super) fn parse_lapsed(key: &Bytes) -> Result<(u64, Bytes), EngineError> {
    let at_ms = key.get(2..).and_then(<[u8]>::first_chunk).ok_or_else(|| damaged("a lapsed key is cut short"))?;
    Ok((u64::from_be_bytes(*at_ms), key.slice(2 + at_ms.len()..)))
}

/// The types of collections. If a key has members of several, the first is visible. Their positions are persisted.
pub(super) const COLLECTIONS: [Type; 3] = [Type::Hash, Type::Set, Type::SortedSet];

/// Added to a database's number for the head cells of its privacy tags. Their key is the encoded tag.
pub(super) const TAGS: u32 = 1 << 16;

const HEADER: usize = 1 + 4 + 2 + 4 + 4;

/// The record key of a head cell.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place(pub Bytes);

impl Place {
    pub fn new(db: u32, slot: u16, key: &[u8]) -> Place {
        let (hash, length) = (key_hash(key).to_be_bytes(), (key.len() as u32).to_be_bytes());
        Place(
            [&[Kind::HeadCell as u8][..], &db.to_be_bytes(), &slot.to_be_bytes(), &hash, &length, key].concat().into(),
        )
    }

    /// The place that the key of a cell or a chore begins with.
    pub fn of(record: &Bytes) -> Result<Place, EngineError> {
        let length = record.get(..HEADER).and_then(<[u8]>::last_chunk).map(|length| u32::from_be_bytes(*length));
        let rest = length.and_then(|length| record.get(1..HEADER + length as usize));
        let rest = rest.ok_or_else(|| damaged("the key of a cell is cut short"))?;
        Ok(Place(if record[0] == Kind::HeadCell as u8 {
            record.clone()
        } else {
            [&[Kind::HeadCell as u8], rest].concat().into()
        }))
    }

    pub fn db(&self) -> u32 {
        u32::from_be_bytes([self.0[1], self.0[2], self.0[3], self.0[4]])
    }

    pub fn slot(&self) -> u16 {
        u16::from_be_bytes([self.0[5], self.0[6]])
    }

    pub fn key(&self) -> Bytes {
        self.0.slice(HEADER..)
    }

    pub fn as_kind(&self, kind: Kind) -> Bytes {
        [&[kind as u8], &self.0[1..]].concat().into()
    }

    pub fn member_key(&self, collection: usize, member: &[u8]) -> Bytes {
        [&[Kind::MemberCell as u8], &self.0[1..], &[collection as u8], member].concat().into()
    }

    /// The collection and the member in the key of one of its cells; `None` for the head.
    pub fn member_of(&self, record: &Bytes) -> Option<(usize, Bytes)> {
        let collection =
            record.get(self.0.len()).map(|byte| usize::from(*byte)).filter(|at| *at < COLLECTIONS.len())?;
        Some((collection, record.slice(self.0.len() + 1..)))
    }
}

/// Where the Feed or Tombstone records of `number` and later begin.
pub(super) fn index_start(kind: Kind, number: u64) -> Bytes {
    [&[kind as u8][..], &number.to_be_bytes()].concat().into()
}

/// The Feed or Tombstone record of the cell with this key.
pub(super) fn index_key(kind: Kind, number: u64, cell: &[u8]) -> Bytes {
    [&[kind as u8][..], &number.to_be_bytes(), &cell[1..7]].concat().into()
}

pub(super) fn number_of_index(key: &[u8]) -> u64 {
    key.get(1..).and_then(<[u8]>::first_chunk).copied().map_or(0, u64::from_be_bytes)
}

/// A stored cell.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Stored {
    /// Its number in the feed; 0 if it is not stored.
    pub number: u64,
    pub cell: Cell,
}

/// What a site knows about a key beside its head cell. It follows the head cell in its record, and is not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Summary {
    /// The marker of the last flush that the head reflects.
    pub flushed: u64,
    /// The member cells, with tombstones.
    pub members: u64,
    /// For each collection, the members that are not removed.
    pub live: [u64; 3],
    /// For each collection, a marker: its cells up to this number count as removed.
    pub cleared: [u64; 3],
    /// The deadline of a lapsed key; otherwise 0.
    pub lapsed_ms: u64,
    /// If the head has a long value: a number of the feed at which it had all its values. 0 if none is known.
    pub values_number: u64,
    pub provisional: Option<ProvisionalTtl>,
}

impl Stored {
    pub fn encode(&self, summary: Summary) -> Bytes {
        let mut out = Vec::with_capacity(128);
        out.put_varint(self.number);
        self.cell.put(&mut out);
        if summary != Summary::default() {
            let numbers = [summary.flushed, summary.members].into_iter().chain(summary.live).chain(summary.cleared);
            numbers.for_each(|number| out.put_varint(number));
        }
        if (summary.lapsed_ms, summary.values_number) != (0, 0) || summary.provisional.is_some() {
            out.put_varint(summary.lapsed_ms);
            out.put_varint(summary.values_number);
        }
        if let Some(ProvisionalTtl { at_ms, written, moved }) = summary.provisional {
            [at_ms, written, moved].into_iter().for_each(|field| out.put_varint(field));
        }
        out.into()
    }

    pub fn decode(value: Option<Bytes>) -> Result<(Stored, Summary), EngineError> {
        let read = |r: &mut Reader| -> Result<(Stored, Summary), DecodeError> {
            let stored = Stored { number: r.varint()?, cell: Cell::read(r)? };
            let mut next = || if r.remaining() == 0 { Ok(0) } else { r.varint() };
            let (flushed, members) = (next()?, next()?);
            let (live, cleared) = ([next()?, next()?, next()?], [next()?, next()?, next()?]);
            let (lapsed_ms, values_number) = (next()?, next()?);
            let ttl = ProvisionalTtl { at_ms: next()?, written: next()?, moved: next()? };
            let provisional = Some(ttl).filter(|ttl| ttl.at_ms > 0);
            Ok((stored, Summary { flushed, members, live, cleared, lapsed_ms, values_number, provisional }))
        };
        value
            .map_or(Ok(Default::default()), |value| read(&mut Reader::new(value)))
            .map_err(|_| damaged("a cell does not decode"))
    }
}

/// The first records of a range.
#[derive(Default)]
pub(super) struct Scanned {
    pub records: Vec<(Bytes, Bytes)>,
    /// The key of the record after them.
    pub next: Option<Bytes>,
}

/// Reads about `max` records. A large one counts as several.
pub(super) fn scan(ctx: &Ctx<'_>, start: &[u8], end: &[u8], max: usize) -> Outcome<Scanned> {
    let (mut scanned, mut taken) = (Scanned::default(), 0);
    if start < end {
        ctx.scan(start, end, &mut |key, value| {
            if taken >= max {
                scanned.next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            taken += weight(key.len() + value.len());
            scanned.records.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
    }
    Ok(scanned)
}
