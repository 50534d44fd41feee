//! The commands that repeat a change of a string on a [replica](crate::replication).

use super::chunked::{PAGE_BYTES, fragment_range};
use super::{Detached, Value};
use crate::records::{Name, Part, Record};
use crate::replication::{Change, Commands, Discontinuity, Translated};
use crate::reply::Outcome;
use bytes::Bytes;

/// The string before and after the change.
fn values(change: Change<'_>) -> Result<(Value, Value), Discontinuity> {
    let old = change.old.map(|old| Value::of(change.name, old.clone())).transpose()?;
    Ok((old.unwrap_or_default(), Value::of(change.name, change.new.clone())?))
}

/// The new value, if the entry has it in one record.
pub(crate) fn whole_value(change: Change<'_>) -> Result<Option<Bytes>, Discontinuity> {
    let fragment = change.parts.of(Part::Fragment).find_map(|(_, value)| value);
    Ok(match (Value::of(change.name, change.new.clone())?, fragment) {
        (Value::Plain(bytes), _) => Some(bytes),
        (Value::Detached(string), Some(fragment)) => Some(string.slice_of(fragment, 0..string.len())?),
        _ => None,
    })
}

/// Whether the string has become shorter. It was then written whole, and a replica must start from nothing.
pub(crate) fn has_shrunk(change: Change<'_>) -> Result<bool, Discontinuity> {
    values(change).map(|(old, new)| new.len() < old.len())
}

/// Whether a translation needs this spilled value's record for its next change. A detached string has that only for its patches.
pub(crate) fn is_remembered(name: &Name, record: &Record) -> Outcome<bool> {
    Ok(Detached::decode(name, record)?.is_none_or(|string| string.has_patches()))
}

/// Repeats a change that has no [`whole_value`], if the string is detached. Returns whether it is.
pub(crate) fn replicate_patches(change: Change<'_>, out: &mut Commands) -> Result<bool, Discontinuity> {
    let (old, Value::Detached(new)) = values(change)? else { return Ok(false) };
    let known = if let Value::Detached(old) = old { Vec::from_iter(old.patches()) } else { Vec::new() };
    let added = Vec::from_iter(new.patches().filter(|patch| known.binary_search(patch).is_err()));
    for run in added.chunk_by(|(at, _), (next, _)| at + 1 == *next) {
        let bytes = Vec::from_iter(run.iter().map(|(_, byte)| *byte));
        out.push(&[b"SETRANGE", change.name.user(), run[0].0.to_string().as_bytes(), &bytes]);
    }
    Ok(true)
}

/// Repeats a change of a chunked string.
pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let (old, Value::Chunked(chunked)) = values(change)? else { return Err(Discontinuity::Rewritten) };
    let (key, old_len, new_len) = (change.name.user(), old.len(), chunked.len);
    if change.old.is_none() {
        let fragments = change.parts.of(Part::Fragment).filter_map(|(_, value)| value);
        if fragments.map(|value| chunked.record_bytes(value)).sum::<usize>() != chunked.stored {
            return Err(Discontinuity::Rewritten);
        }
        out.push(&[b"SET", key, b""]);
    }
    if new_len > old_len {
        out.push(&[b"SETRANGE", key, (new_len - 1).to_string().as_bytes(), b"\0"]);
    }
    let mut page = 0..0;
    for (suffix, value) in change.parts.of(Part::Fragment) {
        let range = fragment_range(suffix);
        // A page is written without its chunks, so the deletions of those change nothing more.
        let is_covered = value.is_none() && page.contains(&range.start);
        if range.len() == PAGE_BYTES {
            page = range.clone();
        }
        let mut bytes = value.map(|value| value.to_vec()).unwrap_or_default();
        bytes.resize(range.end.min(new_len).saturating_sub(range.start), 0);
        if !is_covered && !bytes.is_empty() {
            out.push(&[b"SETRANGE", key, range.start.to_string().as_bytes(), &bytes]);
        }
    }
    Ok(())
}
