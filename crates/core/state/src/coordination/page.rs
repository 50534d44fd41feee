//! Reads a list that an answer left out, one page at a time.
//!
//! A page in key order starts where the last one ended. Any other order scans the whole range for each page, and keeps only the
//! next keys, so memory stays proportional to the page.

use super::keyspace::Keyspace;
use super::range::{Order, candidates_max, passes, revision_at, weight};
use super::span::{Cover, Span};
use super::{key_value, refuse};
use crate::records::damaged;
use crate::reply::Outcome;
use bytes::Bytes;
use command::listing::{KeyRange, Listing, Page, PageRequest};
use etcd::mvccpb::KeyValue;
use std::ops::ControlFlow;
use storage::EngineError;

/// The next keys of a list.
pub(crate) fn page(space: &Keyspace<'_>, request: &PageRequest) -> Outcome<Page> {
    let range = &request.listing.range;
    revision_at(space, range.revision).or_else(refuse)?;
    let order = Order::of(range);
    let mut kvs = match order {
        None => in_key_order(space, request)?,
        Some(order) => sorted(space, request, order)?,
    };
    let mut last = kvs.last().cloned();
    if !order.is_some_and(Order::is_by_value) {
        last.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    if range.keys_only {
        kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    Ok(Page { kvs, last })
}

fn size(kv: &KeyValue) -> usize {
    weight(kv.key.len() + kv.value.len())
}

fn in_key_order(space: &Keyspace<'_>, request: &PageRequest) -> Result<Vec<KeyValue>, EngineError> {
    let PageRequest { listing, after, bytes: bytes_max } = request;
    let full = Span::new(&listing.range.key, &listing.range.range_end);
    let Some(span) = after.as_ref().map_or(Some(full.clone()), |after| full.behind(&after.key)) else {
        return Ok(Vec::new());
    };
    let space = if listing.range.keys_only { space.without_values() } else { *space };
    let (mut kvs, mut bytes) = (Vec::new(), 0);
    walk(&space, listing, &span, &mut |kv| {
        bytes += size(&kv);
        kvs.push(kv);
        let is_full = bytes >= *bytes_max as usize || kvs.len() as u64 >= listing.keys;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(kvs)
}

fn sorted(space: &Keyspace<'_>, request: &PageRequest, order: Order) -> Result<Vec<KeyValue>, EngineError> {
    let PageRequest { listing, after, .. } = request;
    let (range, bytes_max) = (&listing.range, request.bytes as usize);
    let compare = |a: &KeyValue, b: &KeyValue| order.compare(a, b).then_with(|| a.key.cmp(&b.key));
    let (mut kvs, mut bytes, mut candidates) = (Vec::new(), 0, candidates_max(range));
    let scanned = if order.is_by_value() { *space } else { space.without_values() };
    walk(&scanned, listing, &Span::new(&range.key, &range.range_end), &mut |kv| {
        if after.as_ref().is_none_or(|after| compare(after, &kv).is_lt()) {
            bytes += size(&kv);
            kvs.push(kv);
        }
        if bytes / 2 > bytes_max {
            kvs.sort_by(compare);
            bytes = truncate(&mut kvs, bytes_max);
        }
        candidates -= 1;
        if candidates == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    kvs.sort_by(compare);
    truncate(&mut kvs, bytes_max);
    kvs.truncate(usize::try_from(listing.keys).unwrap_or(usize::MAX));
    if !range.keys_only && !order.is_by_value() {
        load_values(space, &mut kvs, range.revision, bytes_max)?;
    }
    Ok(kvs)
}

/// Drops the keys after the one that reaches `bytes_max`. Returns the size of the rest.
fn truncate(kvs: &mut Vec<KeyValue>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let last = kvs.iter().position(|kv| {
        bytes += size(kv);
        bytes >= bytes_max
    });
    kvs.truncate(last.map_or(usize::MAX, |last| last + 1));
    bytes
}

/// Reads the large values that the scan skipped, and drops the keys that then exceed the page.
fn load_values(
    space: &Keyspace<'_>,
    kvs: &mut Vec<KeyValue>,
    revision: i64,
    bytes_max: usize,
) -> Result<(), EngineError> {
    let mut bytes = 0;
    for kv in kvs.iter_mut() {
        if kv.value.is_empty() && kv.mod_revision <= revision {
            let stored = space.written(&kv.key, kv.mod_revision)?;
            kv.value = stored.ok_or_else(|| damaged("a value of a coordination keyspace is missing"))?.value;
        }
        bytes += size(kv);
        if bytes >= bytes_max {
            break;
        }
    }
    truncate(kvs, bytes_max);
    Ok(())
}

/// Visits, in key order, the keys of `span` that pass the listing's filters: the history, overlaid with the transaction's changes.
fn walk(
    space: &Keyspace<'_>,
    listing: &Listing,
    span: &Span,
    visit: &mut dyn FnMut(KeyValue) -> ControlFlow<()>,
) -> Result<(), EngineError> {
    let is_changed = membership(&listing.changed);
    let mut written = listing.written.iter().filter(|kv| span.has(&kv.key)).peekable();
    let mut offer = |kv: KeyValue| {
        if passes(&listing.range, kv.mod_revision, kv.create_revision) { visit(kv) } else { ControlFlow::Continue(()) }
    };
    let mut merge = |kv: Option<KeyValue>| {
        while let Some(earlier) = written.next_if(|written| kv.as_ref().is_none_or(|kv| written.key < kv.key)) {
            offer(earlier.clone())?;
        }
        kv.filter(|kv| !is_changed(&kv.key)).map_or(ControlFlow::Continue(()), &mut offer)
    };
    let mut flow = ControlFlow::Continue(());
    space.walk(span, listing.range.revision, &mut |key, stored| {
        flow = merge(Some(key_value(Bytes::copy_from_slice(key), stored)));
        flow
    })?;
    if flow.is_continue() {
        let _ = merge(None);
    }
    Ok(())
}

/// A test of whether a key lies in any of `ranges`.
fn membership(ranges: &[KeyRange]) -> impl Fn(&Bytes) -> bool {
    let (mut bounded, mut unbounded_from) = (Cover::default(), None::<Bytes>);
    for range in ranges {
        match Span::new(&range.key, &range.range_end) {
            Span::Range { start, end: None } => unbounded_from = unbounded_from.into_iter().chain([start]).min(),
            span => bounded.add(span),
        }
    }
    move |key| bounded.has(key) || unbounded_from.as_ref().is_some_and(|from| from <= key)
}
