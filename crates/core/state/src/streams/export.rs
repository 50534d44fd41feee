//! Writes a stream to an RDB file, one listpack node at a time. `rdb::stream` describes the format.

use super::id::Id;
use super::stream::Stream;
use crate::ctx::Ctx;
use crate::export::check_count;
use crate::packed;
use crate::rdb::{AMBIGUOUS_STRING_BYTES, ChunkWriter, NODE_BYTES, NODE_ENTRIES, encode_node};
use crate::records::{self, KeyBuf, Name, Part, Record};
use crate::reply::Outcome;
use bytes::Bytes;
use command::export::{BackLengths, RdbTarget};
use std::ops::ControlFlow;

/// Writes the value of a stream: its entries, counters and groups.
pub(crate) fn export(
    ctx: &Ctx<'_>,
    name: &Name,
    record: Record,
    target: RdbTarget,
    out: &mut ChunkWriter<'_>,
) -> Outcome<()> {
    let stream = Stream::of(name.clone(), record)?;
    // The number of nodes precedes them, and depends on the sizes of the entries.
    let (mut nodes, mut entries) = (0, 0);
    each_node(ctx, &stream, |node| {
        (nodes, entries) = (nodes + 1, entries + node.len() as u64);
        Ok(())
    })?;
    check_count(stream.meta.count, entries, "a stream's entries")?;
    out.length(nodes);
    // Without a choice, the export has checked that both give the same bytes.
    let back_lengths = target.back_lengths.unwrap_or(BackLengths::Minimal);
    each_node(ctx, &stream, |node| {
        let decode = |(id, stored): &(Id, Bytes)| Ok((*id, packed::decode(stored)?));
        let entries = node.iter().map(decode).collect::<Outcome<Vec<_>>>()?;
        out.string(&entries[0].0.bytes());
        out.string(&encode_node(&entries, back_lengths));
        Ok(())
    })?;
    out.length(entries);
    for id in [stream.meta.last, stream.meta.first, stream.meta.max_deleted] {
        out.length(id.ms());
        out.length(id.seq());
    }
    out.length(stream.meta.added);
    stream.export_groups(ctx, target.format, out)
}

/// The length of a field or value in a stored entry whose encoding depends on [`BackLengths`], if there is one.
fn ambiguous_length_in(stored: &Bytes) -> Option<usize> {
    if stored.len() < AMBIGUOUS_STRING_BYTES[0] {
        return None;
    }
    // An entry that does not decode fails the export when it is written.
    packed::decode(stored).ok()?.iter().map(Bytes::len).find(|len| AMBIGUOUS_STRING_BYTES.contains(len))
}

/// The same for all entries of a stream.
pub(crate) fn ambiguous_length(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Option<usize>> {
    let mut found = None;
    Stream::of(name.clone(), record)?.each(ctx, (Id::MIN, Id::MAX), false, |_, stored| {
        found = ambiguous_length_in(stored);
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found)
}

/// Whether `ambiguous_length` may find something in a keyspace. It reads no keys and skips other collections, but also sees
/// entries that wait for deletion.
pub(crate) fn may_have_ambiguous_length(ctx: &Ctx<'_>, keyspace: u32) -> Outcome<bool> {
    let prefix_len = records::sub_prefix(0, 0, 0).len();
    let (first, end) = records::sub_range(keyspace);
    let (mut next, mut found): (Option<KeyBuf>, _) = (Some(first), false);
    while let Some(start) = next.take() {
        ctx.scan(&start, &end, &mut |key, stored| {
            // Entries are the first records of a stream.
            if key.get(prefix_len) != Some(&(Part::Entry as u8)) {
                next = key.get(..prefix_len).map(records::successor).filter(|next| *next < end);
                return ControlFlow::Break(());
            }
            found = ambiguous_length_in(stored).is_some();
            if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(found)
}

/// Visits the stored entries in runs that make one node each. No run is empty.
fn each_node(ctx: &Ctx<'_>, stream: &Stream, mut visit: impl FnMut(&[(Id, Bytes)]) -> Outcome<()>) -> Outcome<()> {
    let (mut node, mut bytes, mut outcome) = (Vec::new(), 0, Ok(()));
    stream.each(ctx, (Id::MIN, Id::MAX), false, |id, stored| {
        node.push((id, stored.clone()));
        bytes += stored.len();
        if node.len() == NODE_ENTRIES || bytes >= NODE_BYTES {
            outcome = visit(&node);
            node.clear();
            bytes = 0;
        }
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if node.is_empty() { outcome } else { visit(&node) }
}
