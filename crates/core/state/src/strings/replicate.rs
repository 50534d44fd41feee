//! The commands that repeat a change of a chunked string on a [replica](crate::replication).

use super::chunked::{Chunked, PAGE_BYTES, fragment_range};
use crate::records::{Part, Record};
use crate::replication::{Change, Commands, Discontinuity, Translated};

fn len(change: Change<'_>, record: Option<&Record>) -> Result<usize, Discontinuity> {
    let chunked = record.map(|record| Chunked::decode(change.name, record)).transpose()?;
    Ok(chunked.flatten().map_or(0, |chunked| chunked.len))
}

/// Whether the string has become shorter. It was then written whole, and a replica must start from nothing.
pub(crate) fn has_shrunk(change: Change<'_>) -> Result<bool, Discontinuity> {
    Ok(len(change, Some(change.new))? < len(change, change.old)?)
}

pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let (key, old_len, new_len) = (change.name.user(), len(change, change.old)?, len(change, Some(change.new))?);
    if change.old.is_none() {
        let chunked = Chunked::decode(change.name, change.new)?.ok_or(Discontinuity::Rewritten)?;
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
