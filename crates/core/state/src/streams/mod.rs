//! Streams. The META record holds the IDs and counters. Each entry has a sub-record keyed by its ID, so entries are in
//! order, and the cost of XADD or of a read at the end does not depend on the length. Each consumer group has its own
//! record, one per consumer, and two per pending entry: by ID, and by consumer and ID.
//!
//! Large trims, and the records of a destroyed group, are deleted in the background.
//!
//! Invariants (see also `groups`):
//! - A stream is always spilled, and may be empty.
//! - `0-0 < first <= id <= last` for every entry, and `first == 0-0` if `count == 0`.
//! - `count <= added`.
//! - Entry records before `first`, or in an empty stream, are garbage: they are never returned, and their IDs are not
//!   reused until they are deleted.

mod append;
mod backlog;
mod edit;
mod entry;
mod export;
mod groups;
mod id;
mod info;
mod range;
mod read;
mod replicate;
mod stream;
mod trim;
mod whole;

use crate::dispatch::{Row, reads, writes};
use crate::records::{Name, Part, Record};
use crate::reply::Outcome;

pub use backlog::{Backlog, backlogs, find_streams, stream_written};
pub(crate) use export::{ambiguous_length, export, may_have_ambiguous_length};
pub(crate) use groups::ROWS as GROUP_ROWS;
pub use id::Id;
pub(crate) use replicate::{KnownGroups, replicate};
pub(crate) use whole::{all, check_names, retain_live, store};

pub(crate) const ROWS: &[Row] = &[
    writes("xadd", append::xadd),
    writes("xtrim", trim::xtrim),
    writes("xdel", edit::xdel),
    writes("xsetid", edit::xsetid),
    reads("xlen", range::xlen),
    reads("xrange", range::xrange),
    reads("xrevrange", range::xrevrange),
    reads("xread", read::xread),
    reads("xinfo|stream", info::stream),
];

/// How many entries a stream has.
pub(crate) fn len(name: &Name, record: &Record) -> Outcome<u64> {
    Ok(stream::Stream::of(name.clone(), record.clone())?.meta.count)
}
