//! Range: keys of a span at a revision, filtered, in some order, up to a limit.

use super::keyspace::Keyspace;
use super::outline::Outline;
use super::span::Span;
use super::{header, key_value, refuse};
use crate::records::coordination::Stored;
use crate::reply::Outcome;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use etcd::mvccpb::KeyValue;
use std::cmp::Ordering;
use std::ops::ControlFlow;

/// The approximate overhead of a key in a response, in bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

/// The revision that a request asks for: 0 or less is the present.
///
/// Fails for a future or compacted revision.
pub(crate) fn revision_at(space: &Keyspace<'_>, revision: i64) -> Result<i64, Error> {
    match revision {
        ..=0 => Ok(space.head.revision),
        revision if revision > space.head.revision => Err(Error::FutureRevision),
        revision if revision < space.head.compacted => Err(Error::Compacted),
        revision => Ok(revision),
    }
}

/// Validates a request, independently of the stored state.
pub(crate) fn check(request: &RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    let known = SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(Error::InvalidSortOption) }
}

/// Answers a request. With `page_bytes`, the response ends after about that many bytes or at its limit, with `more` set, and
/// counts only the keys visited. Without it, the response is complete, or `outline` defers its keys.
pub(crate) fn range(
    space: &Keyspace<'_>,
    request: &RangeRequest,
    page_bytes: usize,
    outline: &mut Outline,
) -> Outcome<RangeResponse> {
    let revision = revision_at(space, request.revision).or_else(refuse)?;
    let order = Order::of(request);
    let paged = page_bytes > 0 && order.is_none();
    let limit = usize::try_from(request.limit).unwrap_or(0);
    let most = candidates_max(request);
    let mut found = Found { kvs: Vec::new(), bytes: 0, limit, most, order };
    let (mut count, mut more, mut too_large) = (0, false, false);
    let blind = request.count_only || (request.keys_only && request.sort_target() != SortTarget::Value);
    let scanned = if blind { space.without_values() } else { *space };
    let mut next = Some((scanned, Span::new(&request.key, &request.range_end)));
    while let Some((space, span)) = next.take() {
        space.walk(&span, revision, &mut |key, stored| {
            if paged && (found.bytes >= page_bytes || (found.is_full() && !is_filtered(request))) {
                more = true;
                return ControlFlow::Break(());
            }
            count += 1;
            if !request.count_only && passes(request, stored.modified, stored.created) {
                more |= !found.take(key, stored, request.keys_only);
            }
            too_large = !outline.fits(found.bytes);
            if too_large {
                return ControlFlow::Break(());
            }
            if space.values && found.is_full() {
                // The remaining keys are only counted: their values might not fit in memory.
                next = span.behind(key).map(|rest| (space.without_values(), rest));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
    }
    if too_large {
        drop(found);
        return deferred(space, request, revision, outline);
    }
    more |= found.cut();
    outline.spend(found.bytes);
    if request.keys_only {
        found.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    Ok(RangeResponse { header: header(space.head.revision), kvs: found.kvs, more, count })
}

/// The answer without its keys, which become a listing.
fn deferred(
    space: &Keyspace<'_>,
    request: &RangeRequest,
    revision: i64,
    outline: &mut Outline,
) -> Outcome<RangeResponse> {
    outline.check_deferral()?;
    let (mut count, mut passing) = (0, 0_u64);
    space.without_values().walk(&Span::new(&request.key, &request.range_end), revision, &mut |_, stored| {
        count += 1;
        passing += u64::from(passes(request, stored.modified, stored.created));
        ControlFlow::Continue(())
    })?;
    let keys = if request.limit > 0 { passing.min(request.limit.unsigned_abs()) } else { passing };
    outline.defer(space, request, keys)?;
    Ok(RangeResponse { header: header(space.head.revision), kvs: Vec::new(), more: passing > keys, count })
}

/// How many keys are considered, in key order, before they are sorted and cut to the limit.
pub(super) fn candidates_max(request: &RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).unwrap_or(0);
    match Order::of(request) {
        _ if limit == 0 => usize::MAX,
        None => limit,
        // A quirk of etcd: without a direction, it sorts only the first `limit + 1` keys.
        Some(_) if request.sort_order() == SortOrder::None && !is_filtered(request) => limit + 1,
        Some(_) => usize::MAX,
    }
}

/// Whether a range returns its keys in ascending order.
#[must_use]
pub fn is_in_key_order(request: &RangeRequest) -> bool {
    Order::of(request).is_none()
}

/// Whether a range returns all its keys, up to the limit, in key order.
#[must_use]
pub fn is_plain_range(request: &RangeRequest) -> bool {
    is_in_key_order(request) && !is_filtered(request)
}

fn is_filtered(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision].into_iter().any(|r| *r != 0)
}

/// Whether a key with these revisions passes the filters.
pub(super) fn passes(request: &RangeRequest, modified: i64, created: i64) -> bool {
    let within = |revision: i64, min: i64, max: i64| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    within(modified, request.min_mod_revision, request.max_mod_revision)
        && within(created, request.min_create_revision, request.max_create_revision)
}

/// A sort order other than ascending by key.
#[derive(Clone, Copy)]
pub(super) struct Order {
    by: SortTarget,
    descending: bool,
}

impl Order {
    /// `None` when the keys' own order is asked for. Without a direction a target other than the key means ascending.
    pub(super) fn of(request: &RangeRequest) -> Option<Order> {
        let order = Order { by: request.sort_target(), descending: request.sort_order() == SortOrder::Descend };
        (order.by != SortTarget::Key || order.descending).then_some(order)
    }

    pub(super) fn is_by_value(self) -> bool {
        self.by == SortTarget::Value
    }

    pub(super) fn compare(self, a: &KeyValue, b: &KeyValue) -> Ordering {
        let ascending = match self.by {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if self.descending { ascending.reverse() } else { ascending }
    }
}

/// The candidate keys of a response: at most twice the limit, or `PRUNED_MIN`, at once.
struct Found {
    kvs: Vec<KeyValue>,
    bytes: usize,
    /// 0 for none.
    limit: usize,
    /// The most keys that are considered for sorting.
    most: usize,
    order: Option<Order>,
}

impl Found {
    /// Whether no further key can be part of the response.
    fn is_full(&self) -> bool {
        self.kvs.len() >= self.most
    }

    /// Adds a key. Returns false if the limit dropped any key.
    fn take(&mut self, key: &[u8], mut stored: Stored, keys_only: bool) -> bool {
        let by_value = self.order.is_some_and(Order::is_by_value);
        if keys_only && !by_value {
            stored.value = Bytes::new();
        }
        if self.is_full() {
            return false;
        }
        self.bytes += weight(key.len() + stored.value.len());
        self.kvs.push(key_value(Bytes::copy_from_slice(key), stored));
        if self.limit > 0 && self.kvs.len() >= self.limit.saturating_mul(2).max(PRUNED_MIN) {
            return !self.cut();
        }
        true
    }

    /// Sorts the keys and truncates them to the limit. Returns whether any were dropped.
    fn cut(&mut self) -> bool {
        if let Some(order) = self.order {
            self.kvs.sort_by(|a, b| order.compare(a, b));
        }
        let excess = self.limit > 0 && self.kvs.len() > self.limit;
        if excess {
            let gone = self.kvs.drain(self.limit..).map(|kv| weight(kv.key.len() + kv.value.len()));
            self.bytes -= gone.sum::<usize>();
        }
        excess
    }
}

/// The fewest keys that are collected before they are sorted and truncated.
const PRUNED_MIN: usize = 64;

/// The size that `bytes` of key and value count as in a response.
pub(crate) fn weight(bytes: usize) -> usize {
    bytes + KEY_OVERHEAD_BYTES
}
