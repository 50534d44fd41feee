//! Access to the records of kind [`Kind::Audit`] in the system shard. Crate `audit` defines their contents.

use crate::env::Env;
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::records::Kind;
use crate::staging::Staging;
use bytes::Bytes;
use command::Reply;
use storage::{EngineError, Visit};

/// The audit records as proposed so far. Keys are given without their kind.
pub struct AuditRecords<'t, 'a>(&'t mut Staging<'a>);

fn with_kind(key: &[u8]) -> Vec<u8> {
    [&[Kind::Audit as u8], key].concat()
}

impl AuditRecords<'_, '_> {
    /// The value of a key.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(&with_kind(key))
    }

    /// Visits `start <= key < end` in ascending order.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.0.scan(&with_kind(start), &with_kind(end), &mut |key, value| visit(&key[1..], value))
    }

    /// Sets a key, or deletes it.
    pub fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        match value {
            Some(value) => self.0.put(with_kind(key).into(), value),
            None => self.0.delete(with_kind(key).into()),
        }
    }
}

impl ProposalBuilder {
    /// Reads or changes the audit records within the entry under construction.
    ///
    /// # Errors
    /// As `evaluate`.
    pub fn audit(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        work: impl FnOnce(AuditRecords<'_, '_>) -> Result<Reply, EngineError>,
    ) -> Result<Evaluated, EngineError> {
        self.run(on, env, |ctx| Ok(work(AuditRecords(ctx.staging()?))?))
    }
}
