//! The call by which a stream's node reads a shard's log on any node, and keeps it from being truncated.

use bytes::Bytes;
use cluster::Query;
use command::Reply;
use host::{Call, Node, clock, tasks};
use node::{LocalReplicas, LogHolds, ShardHandle, worker_of};
use state::replication::is_translated;
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};
use storage::Batch;
use storage::source::{Lack, Position, Source as _};
use tokio::time::{Instant, sleep};

const TOPIC: &str = "replication-log";
/// The entries of one answer. A single one may be larger.
const ANSWER_BYTES: usize = 1 << 20;
/// How long a read waits for an entry. It looks more rarely the longer it has waited.
const READ_WAIT: Duration = Duration::from_secs(1);
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(25);
/// A hold ends unless a request renews it within this time.
const HOLD_LEASE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogRequest {
    /// Names the stream's holds.
    pub(super) reader: u64,
    pub(super) shard: ShardId,
    /// The last entry that the stream has. `None` stands for the earliest that it may come to need.
    pub(super) after: Option<Position>,
    /// Otherwise the request only holds the log.
    pub(super) reads: bool,
}

/// The next entries of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entries {
    pub(super) last: Position,
    /// Whether the replica had applied no later one.
    pub(super) is_current: bool,
    /// The changes that a translator needs.
    pub(super) batches: Vec<Batch>,
}

pub(super) struct ReadLog;

impl Call for ReadLog {
    type Request = LogRequest;
    type Answer = Result<Entries, Lack>;

    fn encode(&self, LogRequest { reader, shard, after, reads }: &LogRequest) -> Query {
        let mut request = Vec::new();
        let position = after.iter().flat_map(|after| [after.index, after.term]);
        [*reader, shard.0.into(), u64::from(*reads)]
            .into_iter()
            .chain(position)
            .for_each(|number| request.put_varint(number));
        Query::Report { topic: TOPIC.to_owned(), request: request.into() }
    }

    fn decode(&self, query: &Query) -> Option<LogRequest> {
        let Query::Report { topic, request } = query else { return None };
        let mut r = Reader::new(request.clone());
        let mut number = || r.varint().ok().filter(|_| topic == TOPIC);
        let (reader, shard, reads) = (number()?, ShardId(number()?.try_into().ok()?), number()? != 0);
        let after = number().zip(number()).map(|(index, term)| Position { index, term });
        Some(LogRequest { reader, shard, after, reads })
    }

    fn encode_answer(&self, answer: Result<Entries, Lack>) -> Reply {
        let Ok(Entries { last, is_current, batches }) = answer else {
            return Reply::Integer((answer == Err(Lack::Gone)).into());
        };
        let mut out = Vec::new();
        [last.index, last.term, is_current.into()].into_iter().for_each(|number| out.put_varint(number));
        batches.iter().for_each(|batch| batch.encode(&mut out));
        Reply::Bulk(out.into())
    }

    fn decode_answer(&self, reply: Reply) -> Option<Result<Entries, Lack>> {
        match reply {
            Reply::Integer(is_gone) => Some(Err(if is_gone == 1 { Lack::Gone } else { Lack::Behind })),
            Reply::Bulk(bytes) => decode_entries(bytes).ok().map(Ok),
            _ => None,
        }
    }
}

fn decode_entries(bytes: Bytes) -> Result<Entries, DecodeError> {
    let mut r = Reader::new(bytes);
    let (last, is_current, mut batches) =
        (Position { index: r.varint()?, term: r.varint()? }, r.varint()? != 0, Vec::new());
    while r.remaining() > 0 {
        batches.push(Batch::decode(&mut r)?);
    }
    Ok(Entries { last, is_current, batches })
}

/// A shard's log on this node.
enum LocalLog {
    Replica(Arc<ShardHandle>),
    /// The shard was merged into its neighbour, and its log ends with this entry.
    Merged(Arc<LogHolds>, u64),
}

impl LocalLog {
    fn find(node: &Node, shard: ShardId) -> Result<LocalLog, Lack> {
        let table = node.shared.table();
        if let Some(handle) = table.shards.get(&shard).filter(|_| table.has_intact_replica(shard)) {
            return Ok(LocalLog::Replica(handle.clone()));
        }
        let merged = node.replicas.merged_log(shard).and_then(|holds| Some((holds.end()?, holds)));
        let lack = if table.map.is_gone(shard) { Lack::Gone } else { Lack::Behind };
        merged.map(|(end, holds)| LocalLog::Merged(holds, end)).ok_or(lack)
    }

    fn holds(&self) -> &LogHolds {
        match self {
            LocalLog::Replica(handle) => &handle.log_holds,
            LocalLog::Merged(holds, _) => holds,
        }
    }

    /// The last entry that may be read, and whether no other can follow.
    fn end(&self) -> (u64, bool) {
        match self {
            LocalLog::Replica(handle) => handle.log_holds.end().map_or((handle.applied(), false), |end| (end, true)),
            LocalLog::Merged(_, end) => (*end, true),
        }
    }

    /// An entry before the one that gives a new shard its slots, if the replica has not applied that one.
    fn before_opening(&self) -> Option<u64> {
        let LocalLog::Replica(handle) = self else { return None };
        // The index is read first, because the entry may be applied between the two reads.
        let applied = handle.applied();
        handle.awaits_slots().then_some(applied)
    }
}

/// Holds the local log, and reads it once it has a later entry.
pub(super) async fn serve(node: Arc<Node>, request: LogRequest) -> Result<Entries, Lack> {
    let shard = request.shard;
    let local = LocalLog::find(&node, shard)?;
    let log = node.replicas.logs.get().and_then(|logs| logs.get(worker_of(shard, logs.len()))).ok_or(Lack::Behind)?;
    let index = request.after.map(|after| after.index).or_else(|| local.before_opening());
    let held = local.holds().renew(request.reader, index, clock::now() + HOLD_LEASE);
    let after = request.after.unwrap_or(Position { index: held.max(log.start(shard).index), term: 0 });
    let began = Instant::now();
    let awaits_entry = |(end, is_final): (u64, bool)| request.reads && end <= after.index && !is_final;
    while awaits_entry(local.end()) && began.elapsed() < READ_WAIT {
        sleep((began.elapsed() / 4).clamp(POLL_MIN, POLL_MAX)).await;
    }
    match local.end() {
        (end, true) if end <= after.index => Err(Lack::Gone),
        (end, _) if end < after.index => Err(Lack::Behind),
        (end, _) if end == after.index || !request.reads => {
            Ok(Entries { last: after, is_current: true, batches: Vec::new() })
        }
        (end, _) => tasks::blocking(move || read(&node, shard, after, end)).await,
    }
}

fn read(node: &Node, shard: ShardId, after: Position, applied: u64) -> Result<Entries, Lack> {
    let logs = node.replicas.logs.get().map_or(&[][..], Vec::as_slice);
    let (replicas, mut batches) = (LocalReplicas { table: &node.shared.table(), logs, sealer: None }, Vec::new());
    let applied = Position { index: applied, term: replicas.term(shard, applied)?.ok_or(Lack::Behind)? };
    let last = replicas.entries(shard, after, applied, ANSWER_BYTES, &mut |_, _, batch| {
        batches.push(Batch { ops: batch.ops.iter().filter(|op| is_translated(op)).cloned().collect() });
    })?;
    Ok(Entries { last, is_current: last == applied, batches })
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Op;

    #[test]
    fn requests_and_answers_cross_a_link() {
        let last = Position { index: 300, term: 2 };
        for after in [None, Some(last)] {
            let request = LogRequest { reader: u64::MAX, shard: ShardId(7), after, reads: after.is_some() };
            assert_eq!(ReadLog.decode(&ReadLog.encode(&request)), Some(request));
        }
        let batches = vec![Batch::default(), Batch { ops: vec![Op::Delete("k".into())] }];
        for answer in [Ok(Entries { last, is_current: true, batches }), Err(Lack::Gone), Err(Lack::Behind)] {
            assert_eq!(ReadLog.decode_answer(ReadLog.encode_answer(answer.clone())), Some(answer));
        }
    }
}
