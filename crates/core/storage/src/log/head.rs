//! The head marker: an empty file whose name identifies the newest segment with a synced round.
//!
//! Each segment proves that its predecessor exists, but no segment proves the newest: without the marker, losing it would look like a
//! shorter log. The marker may lag or be missing; then it proves less, and the next sync updates it.

use super::LogError;
use super::pool::Name;
use crate::disk::Disk;

/// The marker as it is on the disk.
pub(crate) struct Head(Option<u32>);

impl Head {
    /// The marker among the names of a log's directory. A restored backup may have added an older one, which is removed.
    pub(crate) fn find<D: Disk>(disk: &D, names: &[Name]) -> Head {
        let markers = || names.iter().filter_map(|name| if let Name::Head(n) = name { Some(*n) } else { None });
        let newest = markers().max();
        // If a removal fails, the next recovery ignores that marker too.
        markers().filter(|n| Some(*n) != newest).for_each(|older| drop(disk.remove(&Name::Head(older).text())));
        Head(newest)
    }

    /// The segment that is known to have held a synced round.
    pub(crate) fn sequence(&self) -> Option<u32> {
        self.0
    }

    /// Durably records that the segment `sequence` holds a synced round. On a full disk, the marker lags until a later call.
    ///
    /// # Errors
    /// `Poisoned` when the directory could not be synced.
    pub(crate) fn advance<D: Disk>(&mut self, disk: &D, sequence: u32) -> Result<(), LogError> {
        if self.0 == Some(sequence) {
            return Ok(());
        }
        let name = Name::Head(sequence).text();
        let renamed = self.0.is_some_and(|old| disk.rename(&Name::Head(old).text(), &name).is_ok());
        if renamed || disk.open(&name, true).is_ok() {
            disk.sync_directory().map_err(LogError::poisoned)?;
            self.0 = Some(sequence);
        }
        Ok(())
    }
}
