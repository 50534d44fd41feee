//! The changed names of a spilled collection, for a [replica](crate::replication).

use super::Spilled;
use crate::records::Part;
use crate::replication::{Change, Discontinuity};
use bytes::Bytes;

/// The length of the hash before a name in its record's key.
const POSITION_BYTES: usize = 4;

/// A replica must take the written names first, because it deletes a collection that becomes empty.
#[derive(Default)]
pub(crate) struct ChangedNames<'a> {
    /// With the values of their records.
    pub(crate) written: Vec<(&'a [u8], &'a Bytes)>,
    pub(crate) removed: Vec<&'a [u8]>,
}

impl<'a> ChangedNames<'a> {
    /// `None` if the collection is inline.
    pub(crate) fn of(change: Change<'a>) -> Result<Option<ChangedNames<'a>>, Discontinuity> {
        let Some(spilled) = Spilled::decode(change.name, change.new)? else { return Ok(None) };
        let mut names = ChangedNames::default();
        for (suffix, value) in change.parts.of(Part::Member) {
            let name = suffix.get(POSITION_BYTES..).unwrap_or_default();
            match value {
                Some(value) => names.written.push((name, value)),
                None => names.removed.extend(change.old.map(|_| name)),
            }
        }
        if change.old.is_none() && names.written.len() as u64 != spilled.count {
            return Err(Discontinuity::Rewritten);
        }
        Ok(Some(names))
    }
}
