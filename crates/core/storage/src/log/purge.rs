//! Purging: replacing every file that may hold entries which are no longer in the log.
//!
//! The writer starts a segment in a file of zeros. `reclaim` copies the live entries out of all older segments, and removes their
//! files instead of recycling them. Nothing is recorded on disk: after a restart a purge begins again.

use super::pool::Name;
use super::writer::{LogWriter, Need};
use super::{LogError, format};
use crate::disk::Disk;

impl<D: Disk> LogWriter<D> {
    /// Starts the purge `id`, unless it is the latest one. Returns whether it is complete: no file holds an entry that was
    /// truncated, replaced or removed before it started. The work is done by [`LogWriter::reclaim`].
    ///
    /// # Errors
    /// `Full` when a new segment does not fit, and `Io`: call it again later. `Poisoned` is final.
    pub fn purge(&mut self, id: u64) -> Result<bool, LogError> {
        if self.purge_id != Some(id) {
            self.sync()?;
            self.files.remove_used_spares()?;
            self.rotate(format::commit_size(0), Need::Entries)?;
            (self.purge_id, self.purge_below) = (Some(id), self.current.sequence);
        }
        let names = self.files.disk.list().map_err(LogError::io("list the segments"))?;
        let is_old = |name: &String| matches!(Name::parse(name), Some(Name::Segment(at)) if at < self.purge_below);
        Ok(!names.iter().any(is_old))
    }
}
