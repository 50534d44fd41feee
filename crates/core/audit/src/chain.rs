//! The hash chain: `hash(n) = SHA-256(hash(n - 1) | n as u64 little-endian | event n)`, and `hash(0)` is 32 zero bytes.

use crate::event::Event;
use crate::text::Hex;
use sha2::{Digest as _, Sha256};
use stdx::codec::{DecodeError, Put, Reader};

/// A SHA-256 digest.
pub type Hash = Hex<32>;

/// A point in the chain: a record's sequence number and its hash. The default is the point before the first record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// Counts from 1.
    pub seq: u64,
    /// Covers this record and all before it.
    pub hash: Hash,
}

impl Position {
    /// The position of the next record, which holds this encoded event.
    #[must_use]
    pub fn next(&self, event: &[u8]) -> Position {
        let seq = self.seq.wrapping_add(1);
        let hash = Sha256::new().chain_update(self.hash.0).chain_update(seq.to_le_bytes()).chain_update(event);
        Position { seq, hash: Hex(hash.finalize().into()) }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.seq);
        out.extend_from_slice(&self.hash.0);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Position, DecodeError> {
        Ok(Position { seq: r.varint()?, hash: Hex::read(r)? })
    }
}

/// An event at its place in the chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Its place.
    pub position: Position,
    /// What happened.
    pub event: Event,
}
