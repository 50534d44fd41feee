//! Segment files: naming, durable creation, and recycling.

use super::format::{HeaderRead, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SegmentHeader};
use super::{LogError, LogOptions, LogReader, ROUND_BYTES_MAX, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::disk::{Disk, DiskFile};
use encryption::KeyId;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// Segment files are multiples of this, the usual block of a file system.
const LENGTH_ALIGN: u64 = 4096;

const _: () = assert!(ROUND_BYTES_MAX + 2 * LENGTH_ALIGN + SEGMENT_HEADER_BYTES as u64 <= u32::MAX as u64);

/// A name in the log's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Name {
    /// A segment in use.
    Segment(u32),
    /// A file of segment size, ready to become a segment.
    Spare(u64),
    /// A file that was not finished.
    Unfinished(u64),
    /// The head marker.
    Head(u32),
}

impl Name {
    /// Parses a file name; `None` for a file that is not the log's.
    pub(crate) fn parse(name: &str) -> Option<Name> {
        let (number, suffix) = name.split_once('.')?;
        if number.len() < 8 || !number.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let parsed = match suffix {
            "log" => Name::Segment(number.parse().ok()?),
            "free" => Name::Spare(number.parse().ok()?),
            "tmp" => Name::Unfinished(number.parse().ok()?),
            "head" => Name::Head(number.parse().ok()?),
            _ => return None,
        };
        (parsed.text() == name).then_some(parsed)
    }

    /// The file's name.
    pub(crate) fn text(self) -> String {
        match self {
            Name::Segment(n) => format!("{n:08}.log"),
            Name::Spare(n) => format!("{n:08}.free"),
            Name::Unfinished(n) => format!("{n:08}.tmp"),
            Name::Head(n) => format!("{n:08}.head"),
        }
    }
}

/// Files that wait to become segments, and the next number for one.
#[derive(Default)]
struct Pool {
    spare: Vec<Spare>,
    next: u64,
}

/// A file that waits to become a segment.
struct Spare {
    name: String,
    /// The key of the data left from its earlier use; `None` while it holds only zeros.
    key: Option<KeyId>,
}

impl Spare {
    fn suits(&self, key: KeyId) -> bool {
        self.key.is_none_or(|own| own == key)
    }
}

/// A segment that is no longer needed.
pub(crate) struct Freed {
    pub sequence: u32,
    pub length: u64,
    pub key: KeyId,
}

/// Makes and frees segment files.
pub(crate) struct Files<D> {
    pub disk: Arc<D>,
    pub options: LogOptions,
    pool: Arc<Mutex<Pool>>,
}

impl<D> Clone for Files<D> {
    fn clone(&self) -> Files<D> {
        Files { disk: self.disk.clone(), options: self.options.clone(), pool: self.pool.clone() }
    }
}

/// A segment file ready for records.
pub(crate) struct NewSegment<F> {
    pub file: F,
    pub length: u32,
}

impl<D: Disk> Files<D> {
    /// # Errors
    /// `Invalid` when an option is out of its range.
    pub(crate) fn new(disk: Arc<D>, options: LogOptions) -> Result<Files<D>, LogError> {
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&options.segment_bytes) {
            return Err(LogError::Invalid("segment_bytes must be between 16 KiB and 1 GiB"));
        }
        let options = LogOptions { segment_bytes: options.segment_bytes.next_multiple_of(4096), ..options };
        Ok(Files { disk, options, pool: Arc::default() })
    }

    /// Adopts the files of an earlier process. If `keep`, spare files are kept that have the full length and are under `key`. All other
    /// spare and unfinished files are removed.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn adopt(&self, names: &[Name], keep: bool, key: KeyId) -> Result<(), LogError> {
        for name in names {
            let (number, spare) = match *name {
                Name::Segment(_) | Name::Head(_) => continue,
                Name::Spare(n) => (n, true),
                Name::Unfinished(n) => (n, false),
            };
            let text = name.text();
            let mut pool = self.pool.lock();
            pool.next = pool.next.max(number.saturating_add(1));
            let has_capacity = pool.spare.len() < self.options.max_recycled;
            if keep && spare && has_capacity && self.has_segment_length(&text) && self.is_under(&text, key) {
                pool.spare.push(Spare { name: text, key: Some(key) });
            } else {
                self.disk.remove(&text).map_err(LogError::io("remove a spare segment"))?;
            }
        }
        Ok(())
    }

    fn has_segment_length(&self, name: &str) -> bool {
        let length = self.disk.open(name, false).and_then(|file| file.len());
        matches!(length, Ok(n) if n == u64::from(self.options.segment_bytes))
    }

    /// Whether a file may be reused under `key`. One without a header may hold plaintext.
    fn is_under(&self, name: &str, key: KeyId) -> bool {
        let mut bytes = [0; SEGMENT_HEADER_USED];
        key == KeyId::PLAINTEXT
            || (self.disk.open(name, false).and_then(|file| file.read_at(0, &mut bytes)).is_ok()
                && matches!(SegmentHeader::decode(&bytes), HeaderRead::Valid(header) if header.key == key))
    }

    /// Removes the spare files that hold data under another key than `key`.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn remove_stale_spares(&self, key: KeyId) -> Result<(), LogError> {
        self.remove_spares(|spare| !spare.suits(key))
    }

    /// Removes the spare files that hold anything but zeros.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn remove_used_spares(&self) -> Result<(), LogError> {
        self.remove_spares(|spare| spare.key.is_some())
    }

    /// Removes all but `kept` spare files.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn trim_spares(&self, kept: usize) -> Result<(), LogError> {
        let surplus = Vec::from_iter(self.pool.lock().spare.iter().skip(kept).map(|spare| spare.name.clone()));
        self.remove_spares(|spare| surplus.contains(&spare.name))
    }

    pub(crate) fn spare_bytes(&self) -> u64 {
        self.pool.lock().spare.len() as u64 * u64::from(self.options.segment_bytes)
    }

    fn remove_spares(&self, which: impl Fn(&Spare) -> bool) -> Result<(), LogError> {
        let mut pool = self.pool.lock();
        while let Some(at) = pool.spare.iter().position(&which) {
            self.disk.remove(&pool.spare[at].name).map_err(LogError::io("remove a spare segment"))?;
            pool.spare.remove(at);
        }
        Ok(())
    }

    /// The key and the length of each spare file that holds data.
    pub(crate) fn used_spares(&self) -> Vec<(KeyId, u64)> {
        let length = u64::from(self.options.segment_bytes);
        self.pool.lock().spare.iter().filter_map(|spare| Some((spare.key?, length))).collect()
    }

    fn take_spare(&self, key: KeyId) -> Option<String> {
        let mut pool = self.pool.lock();
        let at = pool.spare.iter().rposition(|spare| spare.suits(key))?;
        Some(pool.spare.remove(at).name)
    }

    /// Whether a segment of ordinary size can be created without using the reserve.
    pub(crate) fn can_create(&self) -> bool {
        !self.pool.lock().spare.is_empty() || self.has_free(u64::from(self.options.segment_bytes), true)
    }

    /// Bytes of records that fit into future segments, without using the reserve.
    pub(crate) fn available_bytes(&self) -> u64 {
        let segment = u64::from(self.options.segment_bytes);
        let free = self.disk.free_bytes().unwrap_or(0).saturating_sub(self.options.reserve_bytes);
        let spares = self.pool.lock().spare.len() as u64;
        (spares + free / segment) * (segment - u64::from(SEGMENT_HEADER_BYTES))
    }

    /// Durably creates the empty segment `sequence`, large enough for a round of `bytes`.
    ///
    /// # Errors
    /// `Full`; `Io`, which leaves the log intact; `Poisoned` when a sync failed.
    pub(crate) fn create(
        &self,
        sequence: u32,
        previous_end: u32,
        bytes: u64,
        keep_reserve: bool,
        key: KeyId,
    ) -> Result<NewSegment<D::File>, LogError> {
        let needed = (u64::from(SEGMENT_HEADER_BYTES) + bytes).next_multiple_of(LENGTH_ALIGN);
        let length = needed.max(u64::from(self.options.segment_bytes));
        let ordinary = length == u64::from(self.options.segment_bytes);
        let spare = if ordinary { self.take_spare(key) } else { None };
        let (name, file) = match spare {
            Some(name) => {
                let file = self.disk.open(&name, false).map_err(LogError::io("open a spare segment"))?;
                (name, file)
            }
            None => self.allocate(length, keep_reserve)?,
        };
        let header = SegmentHeader {
            sequence,
            identity: self.options.identity,
            length: u32::try_from(length).map_err(|_| LogError::Invalid("a round exceeds ROUND_BYTES_MAX"))?,
            previous_end,
            key,
        };
        if let Err(e) = file.write_at(0, &header.encode()) {
            // Best effort: recovery removes or reuses a leftover file.
            let _ = self.disk.remove(&name);
            return Err(full_or(e, "write a segment's header"));
        }
        file.sync().map_err(LogError::poisoned)?;
        let target = Name::Segment(sequence).text();
        self.disk.rename(&name, &target).map_err(LogError::io("name a segment"))?;
        self.disk.sync_directory().map_err(LogError::poisoned)?;
        Ok(NewSegment { file, length: header.length })
    }

    /// Takes the files of freed segments out of use. Those under the `active` key, from `recycle_from` on, may become
    /// segments again.
    ///
    /// # Errors
    /// `Io`: the files stay and the next opening frees them; `Poisoned` when the directory could not be synced.
    pub(crate) fn free(&self, segments: &[Freed], active: KeyId, recycle_from: u32) -> Result<(), LogError> {
        let mut recycled = Vec::new();
        for Freed { sequence, length, key } in segments {
            let name = Name::Segment(*sequence).text();
            let kept = self.pool.lock().spare.len() + recycled.len();
            let is_reusable = *key == active && *sequence >= recycle_from;
            if *length == u64::from(self.options.segment_bytes) && kept < self.options.max_recycled && is_reusable {
                let spare = Name::Spare(self.number()).text();
                self.disk.rename(&name, &spare).map_err(LogError::io("recycle a segment"))?;
                recycled.push(Spare { name: spare, key: Some(active) });
            } else {
                self.disk.remove(&name).map_err(LogError::io("remove a segment"))?;
            }
        }
        // Only a durable renaming makes a file safe to overwrite: otherwise it could come back under its old name.
        self.disk.sync_directory().map_err(LogError::poisoned)?;
        self.pool.lock().spare.extend(recycled);
        Ok(())
    }

    fn allocate(&self, length: u64, keep_reserve: bool) -> Result<(String, D::File), LogError> {
        if !self.has_free(length, keep_reserve) {
            return Err(LogError::Full);
        }
        let name = Name::Unfinished(self.number()).text();
        let made = self.disk.open(&name, true).and_then(|file| file.allocate(length).map(|()| file));
        made.map(|file| (name.clone(), file)).map_err(|e| {
            let _ = self.disk.remove(&name);
            full_or(e, "allocate a segment")
        })
    }

    fn has_free(&self, length: u64, keep_reserve: bool) -> bool {
        let reserve = if keep_reserve { self.options.reserve_bytes } else { 0 };
        self.disk.free_bytes().is_ok_and(|free| free >= length.saturating_add(reserve))
    }

    fn number(&self) -> u64 {
        let mut pool = self.pool.lock();
        pool.next = pool.next.saturating_add(1);
        pool.next
    }
}

/// Makes segment files ahead of need, so that the writer's thread does not wait while one is filled with zeros.
pub struct Preparer<D: Disk> {
    pub(crate) files: Files<D>,
    pub(crate) reader: LogReader<D>,
}

impl<D: Disk> Preparer<D> {
    /// Makes one spare segment if there is none, and says whether it did. For a background thread; call it now and then.
    ///
    /// # Errors
    /// `Full` when the reserve would be touched; `Io`.
    pub fn prepare(&self) -> Result<bool, LogError> {
        let files = &self.files;
        if files.options.max_recycled == 0 || !files.pool.lock().spare.is_empty() {
            return Ok(false);
        }
        let (name, file) = files.allocate(u64::from(files.options.segment_bytes), true)?;
        let spare = Name::Spare(files.number()).text();
        if let Err(e) = file.sync().and_then(|()| files.disk.rename(&name, &spare)) {
            // The call is retried soon, and a leftover file from each attempt would fill the disk.
            let _ = files.disk.remove(&name);
            return Err(full_or(e, "make a spare segment"));
        }
        files.pool.lock().spare.push(Spare { name: spare, key: None });
        Ok(true)
    }

    /// The log that the segments are for.
    #[must_use]
    pub fn reader(&self) -> &LogReader<D> {
        &self.reader
    }
}

pub(crate) fn full_or(e: io::Error, operation: &'static str) -> LogError {
    match e.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => LogError::Full,
        _ => LogError::io(operation)(e),
    }
}
