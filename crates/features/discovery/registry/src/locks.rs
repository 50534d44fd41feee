//! Lock sessions: creating, renewing and ending them.
//!
//! A session ends when its `alive` key is deleted, by its lease or by a request. From then on it acquires nothing. Its locks are
//! released afterwards, and its record is deleted last, so the keeper finishes the work of a node that died in between.

use crate::error::require_write;
use crate::kv::Record;
use crate::model::{LockSession, Status};
use crate::view::{Stored, View};
use crate::{ATTEMPTS_MAX, Error, Registry, keys, validate};
use bytes::Bytes;
use layer::{Consistency, Permissions, Span, Txn};
use prost::Message as _;
use std::fmt::Write as _;
use std::time::Duration;

/// The shortest TTL of a lock session.
pub const SESSION_TTL_MIN: Duration = Duration::from_secs(10);
/// The longest.
pub const SESSION_TTL_MAX: Duration = Duration::from_hours(24);
const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);
/// Consul ends a session only after twice its TTL, and Patroni halves its TTL for that reason.
pub(crate) const TTL_FACTOR: u32 = 2;
const SESSION_BYTES_MAX: usize = 8 << 10;

fn uuid(random: &[u8]) -> String {
    let mut text = String::new();
    for (position, byte) in random.iter().take(16).enumerate() {
        let dash = if matches!(position, 4 | 6 | 8 | 10) { "-" } else { "" };
        write!(text, "{dash}{byte:02x}").expect("a string grows");
    }
    text
}

/// Why a session's checks do not allow it, if so.
pub(crate) fn failed_check(view: &View, session: &LockSession) -> Option<String> {
    session.checks().find_map(|id| match view.find_check(session.node_of(id), id).and_then(|key| view.check(&key)) {
        None => Some(format!("Missing check '{id}' registration")),
        Some(entry) => (entry.check.status() == Status::Critical).then(|| format!("Check '{id}' is in critical state")),
    })
}

pub(crate) fn validate_session(session: &LockSession) -> Result<(), Error> {
    validate::name("node name", &session.node)?;
    validate::size("session", session, SESSION_BYTES_MAX)?;
    let ttl = Duration::from_millis(session.ttl_ms);
    if !ttl.is_zero() && !(SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(&ttl) {
        return Err(Error::Refused(format!("Invalid Session TTL '{}', must be between [10s=24h0m0s]", ttl.as_nanos())));
    }
    Ok(())
}

impl Registry {
    /// Creates a lock session, and returns its ID.
    ///
    /// # Errors
    /// Its TTL is out of range, a check is missing or critical, it is not permitted, or the namespace fails.
    pub async fn create_session(&self, permissions: &Permissions, mut session: LockSession) -> Result<String, Error> {
        require_write(permissions, keys::session_resource(&session.node))?;
        validate_session(&session)?;
        let ttl = Duration::from_millis(session.ttl_ms);
        let is_bound = session.checks().next().is_some();
        self.sync(if is_bound { Consistency::Linearizable } else { Consistency::Eventual }).await?;
        {
            let view = self.view();
            self.require_room(view.bytes())?;
            failed_check(&view, &session).map_or(Ok(()), |why| Err(Error::Refused(why)))?;
        }
        session.id = uuid(&self.keyspace.transport().random()?);
        let lease = if ttl.is_zero() { 0 } else { self.keyspace.grant(ttl * TTL_FACTOR).await? };
        let mut txn = Txn::default();
        txn.put(keys::session(&session.id), session.encode_to_vec());
        txn.put_leased(keys::session_alive(&session.id), Bytes::new(), lease);
        self.keyspace.commit(txn).await?;
        Ok(session.id)
    }

    /// A session and its lease, if the caller may change it.
    async fn find_session(
        &self,
        permissions: &Permissions,
        id: &str,
    ) -> Result<Option<(Stored<LockSession>, Option<i64>)>, Error> {
        self.sync(Consistency::Linearizable).await?;
        let view = self.view();
        let Some(entry) = view.session_entries().get(id) else { return Ok(None) };
        require_write(permissions, keys::session_resource(&entry.session.node))?;
        Ok(Some((entry.session.clone(), entry.lease)))
    }

    /// Restarts a session's TTL without a write.
    ///
    /// # Errors
    /// It has ended, it is not permitted, or the namespace fails.
    pub async fn renew_session(&self, permissions: &Permissions, id: &str) -> Result<Stored<LockSession>, Error> {
        if let Some((session, Some(lease))) = self.find_session(permissions, id).await?
            && (lease == 0 || self.keyspace.renew(lease).await?)
        {
            return Ok(session);
        }
        Err(Error::NotFound(format!("Session id '{id}' not found")))
    }

    /// Ends a session and releases its locks, if it exists.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn destroy_session(&self, permissions: &Permissions, id: &str) -> Result<(), Error> {
        match self.find_session(permissions, id).await? {
            Some((session, lease)) => self.end_session(&session, lease).await,
            None => Ok(()),
        }
    }

    /// Ends the sessions of a node.
    pub(crate) async fn end_sessions_of(&self, node: &str) -> Result<(), Error> {
        self.sync(Consistency::Linearizable).await?;
        let sessions = {
            let view = self.view();
            let own = view.session_entries().values().filter(|entry| entry.session.node == node);
            Vec::from_iter(own.map(|entry| (entry.session.value.clone(), entry.lease)))
        };
        for (session, lease) in sessions {
            self.end_session(&session, lease).await?;
        }
        Ok(())
    }

    /// Ends a session. Several nodes may do that at once.
    pub(crate) async fn end_session(&self, session: &LockSession, lease: Option<i64>) -> Result<(), Error> {
        match lease {
            Some(0) => {
                let mut txn = Txn::default();
                txn.delete(Span::key(keys::session_alive(&session.id)));
                self.keyspace.commit(txn).await?;
            }
            Some(lease) => self.keyspace.revoke(lease).await?,
            None => {}
        }
        let prefix = keys::held(&session.id, "");
        let mut rest = Some(Span::prefix(&prefix));
        while let Some(span) = rest {
            let page = self.keyspace.page(span.request(), 0, Consistency::Linearizable).await?;
            for held in &page.entries {
                self.release(session, &String::from_utf8_lossy(&held.key[prefix.len()..])).await?;
            }
            rest = page.rest;
        }
        let mut txn = Txn::default();
        txn.delete(Span::prefix(&prefix)).delete(Span::prefix(&keys::session(&session.id)));
        self.keyspace.commit(txn).await?;
        Ok(())
    }

    /// Releases or deletes a key if the session holds it, and starts its lock delay.
    async fn release(&self, session: &LockSession, key: &str) -> Result<(), Error> {
        let delay = Duration::from_nanos(session.lock_delay_ns).min(LOCK_DELAY_MAX);
        for _ in 0..ATTEMPTS_MAX {
            let (Some(stored), _) = self.keyspace.get(keys::kv(key), Consistency::Linearizable).await? else {
                return Ok(());
            };
            let record = Record::from_stored(stored.value);
            if record.session != session.id {
                return Ok(());
            }
            let mut txn = Txn::default();
            txn.if_revision(stored.key.clone(), stored.mod_revision);
            if session.deletes_keys {
                txn.delete(Span::key(stored.key));
            } else {
                txn.put(stored.key, Record { session: String::new(), ..record }.to_stored());
            }
            if !delay.is_zero() {
                // The lease only removes the record: it counts whole seconds, and restarts at a failover.
                let lease = self.keyspace.grant(LOCK_DELAY_MAX).await?;
                let until = self.keyspace.time().await?.0 + delay.as_millis() as u64;
                txn.put_leased(keys::lock_delay(key), until.to_string(), lease);
            }
            if self.keyspace.commit(txn).await?.succeeded {
                return Ok(());
            }
        }
        Err(layer::Error::Contended.into())
    }
}
