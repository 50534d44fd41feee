//! The payload of a log entry: its proposer, its timestamp, and the batch that every replica applies byte for byte.
//!
//! ```text
//!  0        1                9                17               25
//!  ┌────────┬────────────────┬────────────────┬────────────────┬──────────────┐
//!  │version │ proposer u64   │ sequence u64   │ stamp_ms u64   │ batch …      │
//!  └────────┴────────────────┴────────────────┴────────────────┴──────────────┘
//! ```
//! Integers are little-endian; the batch is encoded as `storage::Batch` documents. Raft's own entries have an empty
//! payload. The version is 1, or 2 for an entry that rewinds the shard's time.

use bytes::Bytes;
use consensus::{Entry, EntryKind};
use stdx::codec::{DecodeError, Put, Reader};
use stdx::{NodeId, WallMs};
use storage::{Batch, OpRef};

/// The version of an ordinary entry.
const VERSION: u8 = 1;
/// The version of a rewind entry, from `Feature::ClockRewinds` on.
const VERSION_REWIND: u8 = 2;
/// Bytes before the batch.
const HEADER_BYTES: usize = 25;

/// An entry's effect on the shard's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stamp {
    /// The time is at least this.
    Advance(WallMs),
    /// The time goes back to this.
    Rewind(WallMs),
}

impl Stamp {
    /// In milliseconds since the epoch.
    #[must_use]
    pub fn ms(self) -> u64 {
        let (Stamp::Advance(time) | Stamp::Rewind(time)) = self;
        time.0
    }
}

/// A decoded payload.
#[derive(Debug)]
pub struct Payload {
    /// The node whose state side proposed it.
    pub proposer: NodeId,
    /// The proposer's sequence number for it.
    pub sequence: u64,
    /// The shard's time.
    pub stamp: Stamp,
    /// The effects.
    pub batch: Batch,
}

impl Payload {
    /// The bytes for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES + 8 + self.batch.size() + self.batch.ops.len() * 8);
        out.put_u8(if matches!(self.stamp, Stamp::Rewind(_)) { VERSION_REWIND } else { VERSION });
        out.put_u64(self.proposer.0);
        out.put_u64(self.sequence);
        out.put_u64(self.stamp.ms());
        self.batch.encode(&mut out);
        out.into()
    }

    /// The inverse of `encode`.
    ///
    /// # Errors
    /// On an unknown version or malformed bytes: the entry was written by a newer Polder or is damaged.
    pub fn decode(bytes: Bytes) -> Result<Payload, DecodeError> {
        let Header { proposer, sequence, stamp } = Header::decode(&bytes)?;
        let mut r = Reader::new(bytes.slice(HEADER_BYTES..));
        let batch = Batch::decode(&mut r)?;
        r.finish()?;
        Ok(Payload { proposer, sequence, stamp, batch })
    }
}

/// The fields of a [`Payload`] before its batch.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub proposer: NodeId,
    pub sequence: u64,
    pub stamp: Stamp,
}

impl Header {
    /// The header of an entry that has been applied. Raft's own entries have none.
    #[inline]
    pub fn of(entry: &Entry) -> Option<Header> {
        if entry.kind == EntryKind::Normal { Header::decode(&entry.data).ok() } else { None }
    }

    #[inline]
    fn decode(payload: &[u8]) -> Result<Header, DecodeError> {
        let stamp = match *payload.first().ok_or(DecodeError::Truncated)? {
            VERSION => Stamp::Advance,
            VERSION_REWIND => Stamp::Rewind,
            _ => return Err(DecodeError::Malformed("entry version")),
        };
        let numbers = payload[1..].as_chunks().0.first_chunk().ok_or(DecodeError::Truncated)?;
        let [proposer, sequence, stamp_ms] = numbers.map(u64::from_le_bytes);
        Ok(Header { proposer: NodeId(proposer), sequence, stamp: stamp(WallMs(stamp_ms)) })
    }

    /// Like [`Payload::decode`], but appends the batch to `changes`, which borrow from the payload.
    #[inline]
    pub fn decode_with<'a>(payload: &'a Bytes, changes: &mut Vec<OpRef<'a>>) -> Result<Header, DecodeError> {
        let header = Header::decode(payload)?;
        OpRef::decode_into(payload, HEADER_BYTES, changes)?;
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Op;

    #[test]
    fn golden_bytes() {
        let batch = Batch { ops: vec![Op::Put("k".into(), "v".into()), Op::Delete("d".into())] };
        let payload = Payload { proposer: NodeId(2), sequence: 3, stamp: Stamp::Advance(WallMs(4)), batch };
        let bytes = payload.encode();
        let expected = [
            1, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 2, 1, 1, b'k', 1, b'v', 2, 1,
            b'd',
        ];
        assert_eq!(bytes.as_ref(), expected);
        let rewind = Payload { stamp: Stamp::Rewind(WallMs(4)), batch: Batch::default(), ..payload }.encode();
        assert_eq!((rewind[0], &rewind[1..HEADER_BYTES]), (2, &expected[1..HEADER_BYTES]));
        assert_eq!(Payload::decode(rewind).unwrap().stamp, Stamp::Rewind(WallMs(4)));
        let back = Payload::decode(bytes.clone()).unwrap();
        assert_eq!(
            (back.proposer, back.sequence, back.stamp, back.batch),
            (NodeId(2), 3, Stamp::Advance(WallMs(4)), payload.batch)
        );
        for cut in 0..bytes.len() {
            assert!(Payload::decode(bytes.slice(..cut)).is_err(), "cut at {cut}");
        }
    }
}
