//! The records that make forwarded requests run exactly once.
//!
//! ```text
//!  key    0x0a | node u64 | incarnation u64 | number u64 | a merge number u32 for each merge that moved it
//!  value  0x01 | stored replies…      of one log entry
//!         0x02 | one stored reply     of a blocking command
//!         0x03 | epoch varint         a fence
//!  reply  sequence varint | client varint | length varint | encoded reply, empty if it was too large to store
//! ```

use super::{Kind, damaged};
use bytes::Bytes;
use command::Reply;
use stdx::NodeId;
use stdx::codec::{DecodeError, Put, Reader};
use storage::EngineError;

const BATCH: u8 = 0x01;
const WAIT: u8 = 0x02;
const FENCE: u8 = 0x03;

/// The length of a key that no merge has moved.
pub const KEY_BYTES: usize = 25;
/// The range of all these records.
pub const RANGE: ([u8; 1], [u8; 1]) = ([Kind::Replies as u8], [Kind::Replies as u8 + 1]);

/// A process that forwards requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Sender {
    /// Its node.
    pub node: NodeId,
    /// See `command::Forwarding`.
    pub incarnation: u64,
}

impl Sender {
    /// The key of its record with this number.
    #[must_use]
    pub fn key(self, number: u64) -> Bytes {
        let mut key = Vec::with_capacity(KEY_BYTES);
        key.push(Kind::Replies as u8);
        [self.node.0, self.incarnation, number].iter().for_each(|n| key.extend_from_slice(&n.to_be_bytes()));
        key.into()
    }

    /// The sender and the number in a key.
    ///
    /// # Errors
    /// When the key is too short.
    pub fn of_key(key: &[u8]) -> Result<(Sender, u64), EngineError> {
        let Some([node, incarnation, number]) = key.get(1..KEY_BYTES).map(|rest| rest.as_chunks().0) else {
            return Err(damaged("the key of a stored reply is too short"));
        };
        let sender = Sender { node: NodeId(u64::from_be_bytes(*node)), incarnation: u64::from_be_bytes(*incarnation) };
        Ok((sender, u64::from_be_bytes(*number)))
    }
}

/// Whether a key belongs to one of these records.
#[must_use]
pub fn is_key(key: &[u8]) -> bool {
    key.first() == Some(&(Kind::Replies as u8))
}

/// The key of a record in the shard that absorbs it. Two shards number their records independently, so it must differ from the original.
#[must_use]
pub fn merged_key(key: &[u8], merge: u32) -> Bytes {
    [key, &merge.to_be_bytes()].concat().into()
}

/// The reply to one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredReply {
    /// The request's sequence.
    pub sequence: u64,
    /// The connection that sent it.
    pub client: u64,
    encoded: Bytes,
}

impl StoredReply {
    /// Appends a stored reply to `out`. `None` records only that the request ran.
    pub fn put(sequence: u64, client: u64, reply: Option<&Reply>, scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
        scratch.clear();
        reply.iter().for_each(|reply| reply.encode(scratch));
        out.put_varint(sequence);
        out.put_varint(client);
        out.put_bytes(scratch);
    }

    /// Decodes a sequence of stored replies.
    ///
    /// # Errors
    /// When the bytes are malformed, as everywhere here.
    pub fn read_all(bytes: Bytes) -> Result<Vec<StoredReply>, EngineError> {
        let (mut r, mut all) = (Reader::new(bytes), Vec::new());
        while r.remaining() > 0 {
            all.push(StoredReply::read(&mut r).map_err(malformed)?);
        }
        Ok(all)
    }

    fn read(r: &mut Reader) -> Result<StoredReply, DecodeError> {
        Ok(StoredReply { sequence: r.varint()?, client: r.varint()?, encoded: r.bytes()? })
    }

    /// The reply, unless it was too large to store.
    ///
    /// # Errors
    /// As `read_all`.
    pub fn reply(&self) -> Result<Option<Reply>, EngineError> {
        let decode = || Reply::decode(&mut Reader::new(self.encoded.clone())).map_err(malformed);
        (!self.encoded.is_empty()).then(decode).transpose()
    }
}

/// The value of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// The stored replies of one log entry.
    Batch(Bytes),
    /// The stored reply of a blocking command.
    Wait(Bytes),
    /// Attempts of epochs below this one are rejected.
    Fence(u64),
}

impl Value {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Value::Batch(replies) => [&[BATCH], &replies[..]].concat().into(),
            Value::Wait(reply) => [&[WAIT], &reply[..]].concat().into(),
            Value::Fence(epoch) => {
                let mut out = vec![FENCE];
                out.put_varint(*epoch);
                out.into()
            }
        }
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// As `StoredReply::read_all`.
    pub fn decode(value: &Bytes) -> Result<Value, EngineError> {
        match value.first() {
            Some(&BATCH) => Ok(Value::Batch(value.slice(1..))),
            Some(&WAIT) => Ok(Value::Wait(value.slice(1..))),
            Some(&FENCE) => Reader::new(value.slice(1..)).varint().map(Value::Fence).map_err(malformed),
            _ => Err(damaged("a stored reply is of an unknown kind")),
        }
    }

    /// The replies that it holds.
    ///
    /// # Errors
    /// As `StoredReply::read_all`.
    pub fn replies(&self) -> Result<Vec<StoredReply>, EngineError> {
        match self {
            Value::Batch(replies) | Value::Wait(replies) => StoredReply::read_all(replies.clone()),
            Value::Fence(_) => Ok(Vec::new()),
        }
    }
}

fn malformed(_: DecodeError) -> EngineError {
    damaged("a stored reply does not decode")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let sender = Sender { node: NodeId(2), incarnation: 0x0102 };
        let key = sender.key(3);
        assert_eq!(&key[..], b"\x0a\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(Sender::of_key(&merged_key(&key, 9)).unwrap(), (sender, 3));
        assert!(Sender::of_key(&key[..24]).is_err());

        let mut replies = Vec::new();
        StoredReply::put(300, 7, Some(&Reply::Integer(-1)), &mut Vec::new(), &mut replies);
        StoredReply::put(301, 7, None, &mut Vec::new(), &mut replies);
        let batch = Value::Batch(replies.into()).encode();
        assert_eq!(&batch[..], b"\x01\xac\x02\x07\x02\x03\x01\xad\x02\x07\x00");
        let read = Value::decode(&batch).unwrap().replies().unwrap();
        let read: Vec<_> = read.iter().map(|stored| (stored.sequence, stored.reply().unwrap())).collect();
        assert_eq!(read, [(300, Some(Reply::Integer(-1))), (301, None)]);
        assert!(Value::decode(&batch.slice(..5)).unwrap().replies().is_err());
        assert_eq!(&Value::Fence(5).encode()[..], b"\x03\x05");
    }
}
