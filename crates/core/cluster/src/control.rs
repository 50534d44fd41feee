//! Control messages: what nodes and operators send to the leader of a shard, as opposed to what clients do.
//!
//! An admin command is encoded as a JSON object, and every other message as a tag byte and its fields. Tags are never reused, and none
//! is `{`. [`Check`] messages are also stored in the log.

use crate::admin_command::AdminCommand;
use crate::backup::CutStep;
use crate::placement::Load;
use crate::read_key::ReadKey;
use crate::restore::RestoreMessage;
use bytes::Bytes;
use command::{Mark, SlotRange, put_slots, read_slots};
use stdx::codec::{DecodeError, Put, Reader};
use stdx::{NodeId, ShardId};

/// A message to the leader of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Control {
    /// To the system shard: change the cluster map.
    Admin(Box<AdminCommand>),
    /// A step of a restore.
    Restore(Box<RestoreMessage>),
    /// Answered only once the leader has proved that a majority follows it.
    Ping,
    /// The same, and the answer repeats these bytes. Needs `Feature::Trials`.
    Echo(Bytes),
    /// A step of comparing the shard's replicas.
    Check(Check),
    /// A step of taking a cut for a backup.
    Cut(CutStep),
    /// A step of a split or a merge.
    Handoff(Handoff),
    /// To the system shard: a leader has measured the load of its shard.
    Load(ShardId, Load),
    /// To the system shard: a node lacks the disk space for a new replica of this shard. Needs `Feature::NoSpaceReports`.
    NoSpace(ShardId, NodeId),
    /// To the system shard: asks for the view that placement plans by, a `placement::ClusterView` in JSON.
    ClusterView,
    /// To the system shard: appends to the audit log, or reads it.
    Audit(AuditMessage),
    /// A step of erasing data subjects.
    Erasure(ErasureMessage),
    /// From another shard of a `single` namespace. Needs `Feature::Transactions`.
    Transactions(TransactionMessages),
    /// From another site of an available namespace. Needs `Feature::Sites`.
    Site(SiteMessage),
    /// Asks whether keys of this shard, and of its siblings with the same leader, are unchanged. Needs `Feature::ValidatedReads`.
    Validate(Vec<ReadKey>),
}

/// An encoded pull or page of a site's feed. It holds keys and values, so `Debug` shows only its size.
#[derive(Clone, PartialEq, Eq)]
pub struct SiteMessage(pub Bytes);

impl std::fmt::Debug for SiteMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SiteMessage({} bytes)", self.0.len())
    }
}

/// Encoded messages of transactions across shards. They hold keys and values, so `Debug` shows only their size.
#[derive(Clone, PartialEq, Eq)]
pub struct TransactionMessages(pub Bytes);

impl std::fmt::Debug for TransactionMessages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TransactionMessages({} bytes)", self.0.len())
    }
}

/// An encoded `erasure::Message`. It may hold names of people and a private key, so `Debug` shows only its size.
#[derive(Clone, PartialEq, Eq)]
pub struct ErasureMessage(pub Bytes);

impl std::fmt::Debug for ErasureMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ErasureMessage({} bytes)", self.0.len())
    }
}

/// An encoded `audit::Message`. It may hold a private key, so `Debug` shows only its size.
#[derive(Clone, PartialEq, Eq)]
pub struct AuditMessage(pub Bytes);

impl std::fmt::Debug for AuditMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AuditMessage({} bytes)", self.0.len())
    }
}

/// Comparing the replicas of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Check {
    /// Compare all spans, starting now.
    Begin,
    /// Compare the next span of keys.
    Span {
        /// Its size.
        bytes: u64,
        /// The last key of the previous span.
        after: Bytes,
    },
    /// One replica's checksum of a span.
    Sum {
        /// The replica's node.
        node: NodeId,
        /// The entry that began the span.
        index: u64,
        /// The checksum.
        checksum: u64,
    },
}

/// Moving slots from one shard to another. Records are an encoded `storage::Batch`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Handoff {
    /// To the new shard of a split, or the neighbour in a merge: one part of the copy.
    Part {
        /// The shard that sends it.
        from: ShardId,
        /// Which part.
        mark: Mark,
        /// Whether it completes the copy.
        is_last: bool,
        /// Its records.
        records: Bytes,
    },
    /// Acknowledges a part. Part 0 means that an earlier copy is still being deleted, and asks for the first part again.
    Ack(Mark),
    /// From the neighbour in a merge: the copy with this part must start again. Needs `Feature::MergeRestarts`.
    Restart(Mark),
    /// To the new shard of a split: it owns these slots from here on.
    Open {
        /// The last part of the copy.
        last: Mark,
        /// The slots.
        slots: SlotRange,
        /// The old shard's time.
        stamp_ms: u64,
    },
    /// Asks for the slot that divides the shard's data in halves.
    Middle,
    /// To the shard that a merge ends: its neighbour is ready for its records.
    Ready {
        /// The number of the merge.
        number: u32,
    },
    /// To the neighbour, once the shard owns no slot.
    Merge(MergePayload),
}

/// Everything that a merged shard leaves to its neighbour.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MergePayload {
    /// The number of the merge.
    pub number: u32,
    /// The shard's time.
    pub stamp_ms: u64,
    /// Its records, as an encoded `storage::Batch`.
    pub records: Bytes,
}

mod tag {
    pub const CHECK_BEGIN: u8 = 1;
    pub const CHECK_SPAN: u8 = 2;
    pub const CHECK_SUM: u8 = 3;
    pub const PART: u8 = 16;
    pub const ACK: u8 = 17;
    pub const OPEN: u8 = 18;
    pub const MIDDLE: u8 = 19;
    pub const READY: u8 = 20;
    pub const MERGE: u8 = 21;
    pub const RESTART: u8 = 22;
    pub const LOAD: u8 = 24;
    pub const CLUSTER_VIEW: u8 = 25;
    pub const NO_SPACE: u8 = 26;
    pub const CUT: u8 = 28;
    pub const AUDIT: u8 = 32;
    pub const ERASURE: u8 = 47;
    pub const RESTORE: u8 = 56;
    pub const TRANSACTIONS: u8 = 64;
    pub const SITE: u8 = 65;
    pub const VALIDATE: u8 = 66;
    pub const ECHO: u8 = 67;
    pub const JSON: u8 = b'{';
}

/// An empty admin command, which a leader of any release answers.
const PING: &[u8] = b"{}";
const CLUSTER_VIEW: &[u8] = &[tag::CLUSTER_VIEW, 1];

impl From<AdminCommand> for Control {
    fn from(command: AdminCommand) -> Control {
        Control::Admin(Box::new(command))
    }
}

impl From<Handoff> for Control {
    fn from(handoff: Handoff) -> Control {
        Control::Handoff(handoff)
    }
}

impl Control {
    /// The size of its payload in bytes, where that can be large.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Control::Restore(message) => message.payload.len(),
            Control::Handoff(Handoff::Part { records, .. } | Handoff::Merge(MergePayload { records, .. })) => {
                records.len()
            }
            Control::Audit(message) => message.0.len(),
            Control::Erasure(message) => message.0.len(),
            Control::Transactions(messages) => messages.0.len(),
            Control::Site(message) => message.0.len(),
            Control::Echo(payload) => payload.len(),
            Control::Validate(keys) => keys.len() * ReadKey::BYTES,
            _ => 0,
        }
    }

    /// The bytes between nodes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.size_bytes() + 64);
        match self {
            Control::Admin(command) => return command.to_json(),
            Control::Restore(message) => {
                out.put_u8(tag::RESTORE);
                message.put(&mut out);
            }
            Control::Erasure(message) => {
                out.put_u8(tag::ERASURE);
                out.extend_from_slice(&message.0);
            }
            Control::Transactions(messages) => {
                out.put_u8(tag::TRANSACTIONS);
                out.extend_from_slice(&messages.0);
            }
            Control::Site(message) => {
                out.put_u8(tag::SITE);
                out.extend_from_slice(&message.0);
            }
            Control::Validate(keys) => {
                out.put_u8(tag::VALIDATE);
                keys.iter().for_each(|key| key.put(&mut out));
            }
            Control::Echo(payload) => {
                out.put_u8(tag::ECHO);
                out.extend_from_slice(payload);
            }
            Control::Ping => out.extend_from_slice(PING),
            Control::Check(check) => check.put(&mut out),
            Control::Handoff(handoff) => handoff.put(&mut out),
            Control::Load(shard, load) => {
                out.put_u8(tag::LOAD);
                serde_json::to_writer(&mut out, &(shard.0, load)).expect("numbers always have a JSON form");
            }
            Control::NoSpace(shard, node) => {
                out.put_u8(tag::NO_SPACE);
                out.put_varint(u64::from(shard.0));
                out.put_varint(node.0);
            }
            Control::Cut(step) => {
                out.put_u8(tag::CUT);
                serde_json::to_writer(&mut out, step).expect("numbers always have a JSON form");
            }
            Control::ClusterView => out.extend_from_slice(CLUSTER_VIEW),
            Control::Audit(message) => {
                out.put_u8(tag::AUDIT);
                out.extend_from_slice(&message.0);
            }
        }
        out.into()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// The message is malformed, or of a later release.
    pub fn decode(bytes: &Bytes) -> Result<Control, DecodeError> {
        let malformed = |_| DecodeError::Malformed("control message");
        let mut r = Reader::new(bytes.clone());
        let control = match r.u8()? {
            tag::JSON if bytes == PING => return Ok(Control::Ping),
            tag::JSON => return serde_json::from_slice(bytes).map(Control::Admin).map_err(malformed),
            tag::CLUSTER_VIEW if bytes == CLUSTER_VIEW => return Ok(Control::ClusterView),
            tag::ECHO => return Ok(Control::Echo(bytes.slice(1..))),
            tag::AUDIT => return Ok(Control::Audit(AuditMessage(bytes.slice(1..)))),
            tag::ERASURE => return Ok(Control::Erasure(ErasureMessage(bytes.slice(1..)))),
            tag::TRANSACTIONS => return Ok(Control::Transactions(TransactionMessages(bytes.slice(1..)))),
            tag::SITE => return Ok(Control::Site(SiteMessage(bytes.slice(1..)))),
            tag::CUT => return serde_json::from_slice(&bytes[1..]).map(Control::Cut).map_err(malformed),
            tag::LOAD => {
                let (shard, load) = serde_json::from_slice(&bytes[1..]).map_err(malformed)?;
                return Ok(Control::Load(ShardId(shard), load));
            }
            tag::NO_SPACE => {
                let shard = u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("the number of a shard"))?;
                Control::NoSpace(ShardId(shard), NodeId(r.varint()?))
            }
            tag::VALIDATE => Control::Validate(ReadKey::read_all(&mut r)?),
            tag::RESTORE => Control::Restore(Box::new(RestoreMessage::read(&mut r)?)),
            tag::CHECK_BEGIN => Control::Check(Check::Begin),
            tag::CHECK_SPAN => Control::Check(Check::Span { bytes: r.varint()?, after: r.bytes()? }),
            tag::CHECK_SUM => {
                Control::Check(Check::Sum { node: NodeId(r.varint()?), index: r.varint()?, checksum: r.u64()? })
            }
            other => Control::Handoff(Handoff::read(other, &mut r)?),
        };
        r.finish().map(|()| control)
    }
}

impl Check {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Check::Begin => out.put_u8(tag::CHECK_BEGIN),
            Check::Span { bytes, after } => {
                out.put_u8(tag::CHECK_SPAN);
                out.put_varint(*bytes);
                out.put_bytes(after);
            }
            Check::Sum { node, index, checksum } => {
                out.put_u8(tag::CHECK_SUM);
                out.put_varint(node.0);
                out.put_varint(*index);
                out.put_u64(*checksum);
            }
        }
    }
}

impl Handoff {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Handoff::Part { from, mark, is_last, records } => {
                out.put_u8(tag::PART);
                out.put_varint(u64::from(from.0));
                mark.put(out);
                out.put_u8(u8::from(*is_last));
                out.extend_from_slice(records);
            }
            Handoff::Ack(mark) => {
                out.put_u8(tag::ACK);
                mark.put(out);
            }
            Handoff::Open { last, slots, stamp_ms } => {
                out.put_u8(tag::OPEN);
                last.put(out);
                put_slots(*slots, out);
                out.put_varint(*stamp_ms);
            }
            Handoff::Restart(mark) => {
                out.put_u8(tag::RESTART);
                mark.put(out);
            }
            Handoff::Middle => out.put_u8(tag::MIDDLE),
            Handoff::Ready { number } => {
                out.put_u8(tag::READY);
                out.put_varint(u64::from(*number));
            }
            Handoff::Merge(MergePayload { number, stamp_ms, records }) => {
                out.put_u8(tag::MERGE);
                out.put_varint(u64::from(*number));
                out.put_varint(*stamp_ms);
                out.extend_from_slice(records);
            }
        }
    }

    fn read(tag: u8, r: &mut Reader) -> Result<Handoff, DecodeError> {
        let number = |r: &mut Reader| {
            u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("the number of a shard or a merge"))
        };
        let rest = |r: &mut Reader| r.take(r.remaining());
        Ok(match tag {
            tag::PART => Handoff::Part {
                from: ShardId(number(r)?),
                mark: Mark::read(r)?,
                is_last: r.u8()? != 0,
                records: rest(r)?,
            },
            tag::ACK => Handoff::Ack(Mark::read(r)?),
            tag::OPEN => Handoff::Open { last: Mark::read(r)?, slots: read_slots(r)?, stamp_ms: r.varint()? },
            tag::RESTART => Handoff::Restart(Mark::read(r)?),
            tag::MIDDLE => Handoff::Middle,
            tag::READY => Handoff::Ready { number: number(r)? },
            tag::MERGE => Handoff::Merge(MergePayload { number: number(r)?, stamp_ms: r.varint()?, records: rest(r)? }),
            _ => return Err(DecodeError::Malformed("kind of control message")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Measured;

    #[test]
    fn golden_bytes() {
        let (mark, records) = (Mark { term: 7, copy: 1, part: 300 }, Bytes::from_static(&[1, 2, 1, b'k']));
        let slots = SlotRange { start: 5, end: 300 };
        let load = Load { slots, size: Measured { amount: 7, half: Some(9) }, rate: Measured::default() };
        let report = b"\x18[2,{\"slots\":{\"start\":5,\"end\":300},\"size\":{\"amount\":7,\"half\":9},\"rate\":{\"amount\":0,\"half\":null}}]";
        let position = command::KeyPosition { slot: command::Slot(5), hash: 7 };
        let golden: [(Control, &[u8]); 18] = [
            (
                Control::Validate(vec![ReadKey { shard: ShardId(2), index: 300, position }]),
                &[66, 2, 0xac, 2, 5, 7, 0, 0, 0],
            ),
            (Control::Audit(AuditMessage(Bytes::from_static(&[2, 0]))), &[32, 2, 0]),
            (AdminCommand::Pause.into(), br#"{"order":"pause"}"#),
            (Control::Ping, b"{}"),
            (Control::Echo(Bytes::from_static(b"hi")), &[67, b'h', b'i']),
            (Control::ClusterView, &[25, 1]),
            (Control::Load(ShardId(2), load), report),
            (Control::NoSpace(ShardId(2), NodeId(300)), &[26, 2, 0xac, 2]),
            (Control::Check(Check::Begin), &[1]),
            (Control::Check(Check::Span { bytes: 300, after: Bytes::from_static(b"k") }), &[2, 0xac, 2, 1, b'k']),
            (
                Control::Check(Check::Sum { node: NodeId(2), index: 300, checksum: 7 }),
                &[3, 2, 0xac, 2, 7, 0, 0, 0, 0, 0, 0, 0],
            ),
            (Handoff::Ready { number: 300 }.into(), &[20, 0xac, 2]),
            (Handoff::Restart(Mark { term: 7, copy: 1, part: 3 }).into(), &[22, 7, 1, 3]),
            (
                Handoff::Merge(MergePayload { number: 5, stamp_ms: 9, records: records.clone() }).into(),
                &[21, 5, 9, 1, 2, 1, b'k'],
            ),
            (
                Handoff::Part { from: ShardId(2), mark, is_last: true, records }.into(),
                &[16, 2, 7, 1, 0xac, 2, 1, 1, 2, 1, b'k'],
            ),
            (Handoff::Ack(mark).into(), &[17, 7, 1, 0xac, 2]),
            (Handoff::Open { last: mark, slots, stamp_ms: 9 }.into(), &[18, 7, 1, 0xac, 2, 5, 0xac, 2, 9]),
            (Handoff::Middle.into(), &[19]),
        ];
        for (control, bytes) in golden {
            assert_eq!(control.encode(), bytes);
            assert_eq!(Control::decode(&Bytes::copy_from_slice(bytes)), Ok(control));
        }
    }

    #[test]
    fn golden_bytes_of_an_erasure_message() {
        let control = Control::Erasure(ErasureMessage(Bytes::from_static(b"{}")));
        assert_eq!(control.encode(), b"/{}"[..]);
        assert_eq!(Control::decode(&control.encode()), Ok(control));
    }

    #[test]
    fn messages_of_a_later_release_and_cut_ones_are_errors() {
        for bytes in [&br#"{"order":"unheard-of"}"#[..], &[], &[99], &[17, 7], &[19, 0], &[24, b'[']] {
            assert!(Control::decode(&Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
    }
}
