//! The audit log on the leader of the system shard: batches from nodes, reads, the records of admin commands, and retention.
//!
//! The log's records are no keys of the system keyspace, so they create no revision and wake no watcher. A reply waits for the
//! proposals that it has read, so a checkpoint leaves the leader only when everything that it covers is committed.

use super::Shard;
use audit::log::{self, Retention, Store, Visitor};
use audit::{Event, Message, Outcome};
use bytes::Bytes;
use cluster::AuditPolicy;
use command::Reply;
use state::coordination::revision;
use state::{AuditRecords, Env, Evaluated, Merged};
use stdx::codec::DecodeError;
use stdx::{Rng, WallMs};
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

impl<R: Clone> Shard<R> {
    /// Evaluates an encoded `audit::Message`.
    pub(super) fn audit_message(&mut self, encoded: &Bytes, env: Env, rng: &mut Rng) -> Result<Evaluated, EngineError> {
        self.with_audit_log(env, rng, |records| match Message::decode(encoded.clone()) {
            Ok(message) => log::handle(records, &message, WallMs(env.now_ms)).map(Reply::Bulk),
            Err(error) => Ok(Reply::Error(format!("ERR the audit message does not decode: {error}").into())),
        })
    }

    /// Appends the record of an admin command to the entry that holds its effects.
    pub(super) fn record_command(
        &mut self,
        event: &Bytes,
        command: Evaluated,
        env: Env,
        rng: &mut Rng,
    ) -> Result<Evaluated, EngineError> {
        let encoded = match Event::decode(event.clone()) {
            // The parameters of a refused command may hold a misplaced secret.
            Ok(event) if command.reply.is_error() => event.with_detail("").with_outcome(Outcome::Failure).encode(),
            _ => event.to_vec(),
        };
        let append = |records: &mut Records<'_, '_>| log::append_event(records, &encoded, WallMs(env.now_ms));
        self.with_audit_log(env, rng, |records| append(records).map(|()| Reply::OK))?;
        Ok(Evaluated { effects: true, ..command })
    }

    /// Removes the oldest records that the policy does not keep. Returns whether more is due.
    pub fn trim_audit_log(&mut self, policy: &AuditPolicy, wall: WallMs, rng: &mut Rng) -> Result<bool, EngineError> {
        if !self.evaluates() {
            return Ok(false);
        }
        let retention = Retention { max_age_ms: policy.max_age_ms, max_bytes: policy.max_bytes };
        let (env, mut more) = (self.env(0, 2, wall), false);
        let retention_time = self.handle.time.retention();
        self.with_audit_log(env, rng, |records| {
            more = log::trim(records, retention, retention_time)?;
            Ok(Reply::OK)
        })?;
        self.drop_empty_builder();
        Ok(more)
    }

    /// Whether a change of the system keyspace is proposed and not yet applied.
    pub fn has_pending_revision(&self) -> Result<bool, EngineError> {
        let base = self.replica.read();
        Ok(revision(&Merged::new(&base, &self.overlay))? != revision(&base)?)
    }

    pub(super) fn with_audit_log(
        &mut self,
        env: Env,
        rng: &mut Rng,
        work: impl FnOnce(&mut Records<'_, '_>) -> Result<Reply, StoreError>,
    ) -> Result<Evaluated, EngineError> {
        self.build(rng, |builder, on| {
            builder.audit(on, env, |records| work(&mut Records(records)).map_err(|StoreError(error)| error))
        })
    }
}
