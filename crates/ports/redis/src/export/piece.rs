//! The answers of an export session, and their form between nodes.

use super::ExportError;
use bytes::Bytes;
use cluster::{ExportStep, Query};
use command::export::ExportSummary;
use command::{Reply, SlotRange, put_slots, read_slots};
use host::Call;
use stdx::ShardId;
use stdx::codec::{Put, Reader};
use storage::Batch;
use storage::source::Position;

/// A session yields any `Outline`s, then `Checked`, then `Data` at least once, then `End`.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Piece {
    /// The session is open and has nothing to report. This uses up no piece number.
    Pending,
    /// A part of what a replication stream needs of a snapshot.
    Outline(Outline),
    /// The target can hold the data. The shards have about this many keys.
    Checked(u64),
    /// Bytes of the file, and the session's counts up to them.
    Data(Bytes, ExportSummary),
    /// All shards are written.
    End,
}

/// Records of a shard's snapshot, from which a replication stream goes on. Every shard has at least one.
#[derive(Clone, PartialEq, Debug)]
pub struct Outline {
    pub shard: ShardId,
    pub slots: SlotRange,
    /// The snapshot's last entry.
    pub last: Position,
    pub records: Batch,
}

impl Outline {
    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        [self.shard.0.into(), self.last.index, self.last.term].into_iter().for_each(|number| out.put_varint(number));
        put_slots(self.slots, &mut out);
        self.records.encode(&mut out);
        out.into()
    }

    fn decode(bytes: &Bytes) -> Option<Outline> {
        let r = &mut Reader::new(bytes.clone());
        let shard = ShardId(r.varint().ok()?.try_into().ok()?);
        let last = Position { index: r.varint().ok()?, term: r.varint().ok()? };
        Some(Outline { shard, last, slots: read_slots(r).ok()?, records: Batch::decode(r).ok()? })
    }
}

pub(super) type Answer = Result<Piece, ExportError>;

/// A coordinator's request to the session that it has named by an ID.
pub(super) struct SessionStep;

impl Call for SessionStep {
    type Request = (u64, ExportStep);
    type Answer = Answer;

    fn encode(&self, (session, step): &(u64, ExportStep)) -> Query {
        Query::Export { session: *session, step: step.clone() }
    }

    fn decode(&self, query: &Query) -> Option<(u64, ExportStep)> {
        if let Query::Export { session, step } = query { Some((*session, step.clone())) } else { None }
    }

    fn encode_answer(&self, answer: Answer) -> Reply {
        let text = |text: String| vec![Reply::Bulk(text.into())];
        let (tag, fields) = match answer {
            Ok(Piece::Pending) => (tag::PENDING, Vec::new()),
            Ok(Piece::Outline(outline)) => (tag::OUTLINE, vec![Reply::Bulk(outline.encode())]),
            Ok(Piece::Checked(keys)) => (tag::CHECKED, vec![Reply::Integer(keys.cast_signed())]),
            Ok(Piece::Data(bytes, summary)) => (tag::DATA, vec![Reply::Bulk(bytes), summary.to_reply()]),
            Ok(Piece::End) => (tag::END, Vec::new()),
            Err(ExportError::Busy(why)) => (tag::BUSY, text(why)),
            Err(ExportError::Unavailable(why)) => (tag::UNAVAILABLE, text(why)),
            Err(ExportError::Target(why)) => (tag::TARGET, text(why)),
            Err(ExportError::Failed(why)) => (tag::FAILED, text(why)),
        };
        Reply::Array(std::iter::once(Reply::Integer(tag)).chain(fields).collect())
    }

    /// `None` for any other reply, such as the null that replaces an answer which does not fit a link's queue.
    fn decode_answer(&self, reply: Reply) -> Option<Answer> {
        let Reply::Array(items) = &reply else { return None };
        let (Reply::Integer(tag), fields) = items.split_first()? else { return None };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        Some(match (*tag, fields) {
            (tag::PENDING, []) => Ok(Piece::Pending),
            (tag::CHECKED, [Reply::Integer(keys)]) => Ok(Piece::Checked(keys.cast_unsigned())),
            (tag::DATA, [Reply::Bulk(bytes), summary]) => {
                Ok(Piece::Data(bytes.clone(), ExportSummary::from_reply(summary)?))
            }
            (tag::OUTLINE, [Reply::Bulk(bytes)]) => Ok(Piece::Outline(Outline::decode(bytes)?)),
            (tag::END, []) => Ok(Piece::End),
            (tag::BUSY, [Reply::Bulk(why)]) => Err(ExportError::Busy(text(why))),
            (tag::UNAVAILABLE, [Reply::Bulk(why)]) => Err(ExportError::Unavailable(text(why))),
            (tag::TARGET, [Reply::Bulk(why)]) => Err(ExportError::Target(text(why))),
            (tag::FAILED, [Reply::Bulk(why)]) => Err(ExportError::Failed(text(why))),
            _ => return None,
        })
    }
}

/// Wire tags: never reuse one.
mod tag {
    pub(super) const PENDING: i64 = 1;
    pub(super) const CHECKED: i64 = 2;
    pub(super) const DATA: i64 = 3;
    pub(super) const END: i64 = 4;
    pub(super) const BUSY: i64 = 5;
    pub(super) const UNAVAILABLE: i64 = 6;
    pub(super) const TARGET: i64 = 7;
    pub(super) const FAILED: i64 = 8;
    pub(super) const OUTLINE: i64 = 9;
}
