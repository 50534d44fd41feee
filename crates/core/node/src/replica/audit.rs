//! The audit log on the leader of the system shard: batches from nodes, reads, the records of admin commands, and retention.
//!
//! The log's records are no keys of the system keyspace, so they create no revision and wake no watcher. A reply waits for the
//! proposals that it has read, so a checkpoint leaves the leader only when everything that it covers is committed.

use super::{Context, Proposer};
use crate::io::Task;
use audit::log::{self, Retention, Store, Visitor};
use audit::{Event, Message, Outcome};
use bytes::Bytes;
use cluster::{AuditPolicy, Layout, Principal};
use command::Reply;
use state::{AuditRecords, Evaluated};
use stdx::WallMs;
use stdx::codec::DecodeError;
use storage::EngineError;

pub(super) struct Records<'t, 'a>(AuditRecords<'t, 'a>);

pub(super) struct StoreError(EngineError);

impl From<DecodeError> for StoreError {
    fn from(error: DecodeError) -> StoreError {
        StoreError(EngineError::Damaged(format!("a record of the audit log: {error}")))
    }
}

impl Store for Records<'_, '_> {
    type Error = StoreError;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key).map_err(StoreError)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        self.0.scan(start, end, visit).map_err(StoreError)
    }

    fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        self.0.set(key, value);
    }
}

/// Evaluates an encoded `audit::Message`.
pub fn handle<R: Clone>(
    encoded: &Bytes,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    with_log(proposer, cx, |records, now| match Message::decode(encoded.clone()) {
        Ok(message) => log::handle(records, &message, now).map(Reply::Bulk),
        Err(error) => Ok(Reply::Error(format!("ERR the audit message does not decode: {error}").into())),
    })
}

/// Appends the record of an audited admin command to the entry that holds its effects. Other tasks pass unchanged.
#[inline]
pub fn record<R: Clone>(
    task: &Task<R>,
    evaluated: Evaluated,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    match &task.request.principal {
        Principal::Audited(event) if cx.handle().layout == Layout::System => append(event, evaluated, proposer, cx),
        _ => Ok(evaluated),
    }
}

fn append<R: Clone>(
    event: &Bytes,
    command: Evaluated,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let encoded = match Event::decode(event.clone()) {
        // The parameters of a refused command may hold a misplaced secret.
        Ok(event) if command.reply.is_error() => event.with_detail("").with_outcome(Outcome::Failure).encode(),
        _ => event.to_vec(),
    };
    with_log(proposer, cx, |records, now| log::append_event(records, &encoded, now).map(|()| Reply::OK))?;
    Ok(Evaluated { effects: true, ..command })
}

/// Removes the oldest records that the policy does not keep. Returns whether more is due.
pub fn trim<R: Clone>(
    policy: &AuditPolicy,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<bool, EngineError> {
    let (retention, mut more) = (Retention { max_age_ms: policy.max_age_ms, max_bytes: policy.max_bytes }, false);
    let retention_time = cx.handle().time.retention();
    with_log(proposer, cx, |records, _| {
        more = log::trim(records, retention, retention_time)?;
        Ok(Reply::OK)
    })?;
    proposer.drop_empty_entry();
    Ok(more)
}

/// Runs `work` on the log's records, at the shard's time.
pub(super) fn with_log<R: Clone>(
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
    work: impl FnOnce(&mut Records<'_, '_>, WallMs) -> Result<Reply, StoreError>,
) -> Result<Evaluated, EngineError> {
    let env = cx.env();
    proposer.build(cx, |builder, on| {
        builder.audit(on, env, |records| {
            work(&mut Records(records), WallMs(env.now_ms)).map_err(|StoreError(error)| error)
        })
    })
}
