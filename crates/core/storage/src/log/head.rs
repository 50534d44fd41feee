//! The head marker: an empty file whose name says which segment is the newest with a synced round in it.
//!
//! Segments vouch for their predecessors, but nothing in them vouches for the newest: without the marker, a log that lost it would look
//! like one that ended earlier. The marker may lag behind, or be missing; then it proves less, and is brought up to date at the next sync.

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
        // One that stays is ignored the next time, too.
        markers().filter(|n| Some(*n) != newest).for_each(|older| drop(disk.remove(&Name::Head(older).text())));
        Head(newest)
    }

    /// The segment that is known to have held a synced round.
    pub(crate) fn sequence(&self) -> Option<u32> {
        self.0
    }

    /// Durably records that the segment `sequence` holds a synced round. Where the disk has no room for that, the marker lags until a
    /// later call.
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
            disk.sync_directory().map_err(|_| LogError::Poisoned)?;
            self.0 = Some(sequence);
        }
        Ok(())
    }
}
