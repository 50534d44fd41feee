//! Bounds the size of an answer. Lists of keys that do not fit become listings, or the request is refused.

use super::keyspace::Keyspace;
use super::span::Span;
use super::{key_value, refuse};
use crate::reply::Outcome;
use bytes::Bytes;
use command::listing::{KeyRange, Listing, Listings};
use command::{Coordinate, Reply};
use etcd::Error;
use etcd::etcdserverpb::RangeRequest;
use prost::Message;
use std::collections::BTreeSet;

/// The most that one reply holds of keys and values. It has to fit into a frame between nodes.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The most that the listings of one reply take.
const LISTINGS_BYTES_MAX: usize = 32 << 20;
/// A list up to this size is never left out, since its listing would save nothing.
const SMALL_BYTES: usize = 256;

/// The bytes that a reply may hold if its request asks for `inline_bytes`.
pub(crate) fn inline_limit(inline_bytes: Option<u32>) -> usize {
    inline_bytes.map_or(ANSWER_BYTES_MAX, |bytes| ANSWER_BYTES_MAX.min(bytes as usize))
}

/// The size of an answer under construction, and the lists that it leaves out.
pub(crate) struct Outline {
    may_defer: bool,
    free_bytes: usize,
    /// The revision before the request.
    base: i64,
    /// The operations that have ended.
    operations: u32,
    /// The key ranges that they wrote. Kept only if lists may be left out.
    changed: Vec<KeyRange>,
    deferred: Listings,
    deferred_bytes: usize,
}

impl Outline {
    /// For the answer to `asked`, in a keyspace at revision `base`.
    pub(crate) fn new(asked: &Coordinate, base: i64) -> Outline {
        let inline_bytes = asked.inline_bytes();
        Outline {
            may_defer: inline_bytes.is_some(),
            free_bytes: inline_limit(inline_bytes),
            base,
            operations: 0,
            changed: Vec::new(),
            deferred: Listings::default(),
            deferred_bytes: 0,
        }
    }

    /// Whether a list of this size may be part of the answer.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        bytes <= self.free_bytes.max(SMALL_BYTES)
    }

    /// Counts a list that is part of the answer.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
    }

    /// Refuses the request unless lists may be left out.
    pub(crate) fn check_deferral(&self) -> Outcome<()> {
        if self.may_defer { Ok(()) } else { refuse(Error::RequestTooLarge) }
    }

    /// Leaves out the current operation's list: the `keys` that `request` finds in `space`.
    pub(crate) fn defer(&mut self, space: &Keyspace<'_>, request: &RangeRequest, keys: u64) -> Outcome<()> {
        self.check_deferral()?;
        let mut listing = Listing { operation: self.operations, keys, range: request.clone(), ..Listing::default() };
        if request.revision <= 0 {
            listing.range.revision = self.base;
            let span = Span::new(&request.key, &request.range_end);
            let overlaps = |changed: &&KeyRange| span.overlaps(&Span::new(&changed.key, &changed.range_end));
            listing.changed = self.changed.iter().filter(overlaps).cloned().collect();
            let single = listing.changed.iter().filter(|changed| changed.range_end.is_empty());
            for key in single.map(|changed| &changed.key).collect::<BTreeSet<_>>() {
                listing.written.extend(space.get(key)?.map(|stored| key_value(key.clone(), stored)));
            }
        }
        self.deferred_bytes += listing.encoded_len();
        if self.deferred_bytes > LISTINGS_BYTES_MAX {
            return refuse(Error::RequestTooLarge);
        }
        self.deferred.listings.push(listing);
        Ok(())
    }

    /// Ends an operation of a transaction, with the key and range end that it wrote, if any.
    pub(crate) fn end_operation(&mut self, wrote: Option<(&Bytes, &Bytes)>) {
        self.operations += 1;
        if let Some((key, range_end)) = wrote.filter(|_| self.may_defer) {
            self.changed.push(KeyRange { key: key.clone(), range_end: range_end.clone() });
        }
    }

    /// The reply: the answer, followed by the listings.
    pub(crate) fn reply(&self, answer: &impl Message) -> Reply {
        let mut bytes = answer.encode_to_vec();
        if !self.deferred.listings.is_empty() {
            bytes.extend(self.deferred.encode_to_vec());
        }
        Reply::Bulk(bytes.into())
    }
}
