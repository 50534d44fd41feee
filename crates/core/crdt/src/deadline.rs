//! A key's deadline as a register's value.

use crate::register::Value;
use stdx::codec::{DecodeError, Put, Reader};

/// Precedes the encoding of a renewal. No deadline is encoded as this.
const RENEWAL: u64 = u64::MAX;

/// A renewal keeps the time of the entry that it replaces, so it loses to every write that has replaced that entry's value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Deadline {
    pub at: Option<u64>,
    /// The time of the renewal; 0 if it is none.
    pub renewed: u64,
}

impl Value for Deadline {
    fn precedence(&self) -> u64 {
        self.renewed
    }
}

impl Deadline {
    pub fn new(at: Option<u64>) -> Deadline {
        Deadline { at, renewed: 0 }
    }

    pub fn put(self, out: &mut Vec<u8>) {
        if self.renewed > 0 {
            out.put_varint(RENEWAL);
            out.put_varint(self.renewed);
        }
        out.put_varint(self.at.map_or(0, |at| at.saturating_add(1).min(RENEWAL - 1)));
    }

    pub fn read(r: &mut Reader) -> Result<Deadline, DecodeError> {
        let first = r.varint()?;
        let (renewed, at) = if first == RENEWAL { (r.varint()?, r.varint()?) } else { (0, first) };
        Ok(Deadline { at: at.checked_sub(1), renewed })
    }
}
