//! The bytes of a file: counted, and checked with the checksum at its end.

use super::{Damage, FileError};
use state::rdb::crc64;
use std::io::{self, Read};

/// Bytes allocated ahead of their arrival, because a length may exceed the file.
const STEP_BYTES: u64 = 64 * 1024;

/// A position between two records, from which reading can resume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Position {
    /// Bytes before it.
    pub offset: u64,
    /// Their checksum.
    pub checksum: u64,
    /// The database that was selected.
    pub db: u32,
}

/// A file that is read from its beginning to its end.
pub(super) struct Input<R> {
    inner: R,
    pub(super) offset: u64,
    pub(super) checksum: u64,
}

pub(super) type ReadResult<T> = Result<T, FileError>;

impl<R: Read> Input<R> {
    /// `inner` stands at `position`.
    pub(super) fn new(inner: R, position: Position) -> Input<R> {
        Input { inner, offset: position.offset, checksum: position.checksum }
    }

    pub(super) fn damaged(&self, damage: Damage) -> FileError {
        FileError::Damaged { offset: self.offset, damage }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> ReadResult<()> {
        let mut at = 0;
        while at < buffer.len() {
            match self.inner.read(&mut buffer[at..]) {
                Ok(0) => {
                    self.offset += at as u64;
                    return Err(self.damaged(Damage::Truncated));
                }
                Ok(n) => at += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.offset += buffer.len() as u64;
        self.checksum = crc64(self.checksum, buffer);
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> ReadResult<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    /// Appends the next `len` bytes to `out`, or skips them if it is `None`.
    pub(super) fn copy(&mut self, len: u64, mut out: Option<&mut Vec<u8>>) -> ReadResult<()> {
        let mut left = len;
        let mut passed = Vec::new();
        while left > 0 {
            let step = left.min(STEP_BYTES) as usize;
            let to = match &mut out {
                Some(out) => &mut **out,
                None => {
                    passed.clear();
                    &mut passed
                }
            };
            let at = to.len();
            to.resize(at + step, 0);
            self.fill(&mut to[at..])?;
            left -= step as u64;
        }
        Ok(())
    }
}
