//! The store, and the operations on one existing session: read, touch, update and rotate.

use crate::flights::Flights;
use crate::record::{DATA_BYTES_MAX, Stored, check_size};
use crate::{Access, Authorizer, Error, Handle, Issued, Scope, Session, SessionId, keys};
use bytes::Bytes;
use layer::session_keys::UserTag;
use layer::{Consistency, Keyspace, Span, Txn};
use prost::Message as _;
use std::sync::Arc;
use std::time::Duration;

/// How often a read-modify-write is tried before it fails as contended.
pub(crate) const ATTEMPTS_MAX: u32 = 32;
/// The longest pause between two attempts, in milliseconds.
const BACKOFF_MS_MAX: u64 = 128;

/// The sessions of one namespace. A node has one, and its clones coalesce their touches.
#[derive(Clone)]
pub struct Sessions {
    pub(crate) keyspace: Keyspace,
    flights: Arc<Flights>,
}

impl Sessions {
    /// The sessions in a keyspace.
    #[must_use]
    pub fn new(keyspace: Keyspace) -> Sessions {
        Sessions { keyspace, flights: Arc::default() }
    }

    /// A session and its data. It does not extend the session.
    pub async fn read(&self, caller: &dyn Authorizer, id: &SessionId) -> Result<(Session, Bytes), Error> {
        let (stored, data) = self.authenticate(caller, id, &[Access::Read]).await?;
        Ok((stored.into_session(), data))
    }

    /// As [`Sessions::read`], by handle.
    pub async fn inspect(&self, caller: &dyn Authorizer, handle: Handle) -> Result<(Session, Bytes), Error> {
        let (stored, data) = self.load(handle).await?;
        caller.authorize(Scope::User(&stored.record.user), Access::Read)?;
        Ok((stored.into_session(), data))
    }

    /// A session and its data. The session then lasts for its idle timeout at least, or until its absolute deadline.
    pub async fn touch(&self, caller: &dyn Authorizer, id: &SessionId) -> Result<(Session, Bytes), Error> {
        // The promise counts from the start of the request, so any write that is stamped later fulfils it.
        let began = self.keyspace.time().await?;
        for _ in 0..ATTEMPTS_MAX {
            let (mut stored, data) = self.authenticate(caller, id, &[Access::Read, Access::Write]).await?;
            if !stored.record.needs_touch(began) {
                return Ok((stored.into_session(), data));
            }
            let Some(_flight) = self.flights.begin_or_wait(stored.handle).await else { continue };
            match self.replace(&mut stored, Txn::default()).await {
                Ok(true) => return Ok((stored.into_session(), data)),
                Ok(false) => {}
                // Repeating a touch does no harm.
                Err(layer::Error::OutcomeUnknown(why)) => return Err(layer::Error::Unavailable(why).into()),
                Err(error) => return Err(error.into()),
            }
        }
        Err(layer::Error::Contended.into())
    }

    /// Replaces a session's data if it has the version `expected`, or any version without one. It also touches the session.
    pub async fn update(
        &self,
        caller: &dyn Authorizer,
        id: &SessionId,
        data: Bytes,
        expected: Option<u64>,
    ) -> Result<Session, Error> {
        check_size("data", data.len(), DATA_BYTES_MAX)?;
        for attempt in 0..ATTEMPTS_MAX {
            let (mut stored, _) = self.authenticate(caller, id, &[Access::Write]).await?;
            let current = stored.record.version;
            if expected.is_some_and(|expected| expected != current) {
                return Err(Error::VersionMismatch { current });
            }
            stored.record.version += 1;
            let mut txn = Txn::default();
            txn.put(keys::data(stored.handle), data.clone());
            if self.replace(&mut stored, txn).await? {
                return Ok(stored.into_session());
            }
            self.back_off(attempt).await?;
        }
        Err(layer::Error::Contended.into())
    }

    /// Replaces a session's id, and touches it. The old id stops working in the same write.
    pub async fn rotate(&self, caller: &dyn Authorizer, id: &SessionId) -> Result<Issued, Error> {
        for attempt in 0..ATTEMPTS_MAX {
            let (mut stored, _) = self.authenticate(caller, id, &[Access::Write]).await?;
            let id = SessionId::new(stored.handle, &self.random()?);
            stored.record.id_digest = id.digest().to_vec().into();
            if self.replace(&mut stored, Txn::default()).await? {
                return Ok(Issued { id, session: stored.into_session(), evicted: 0 });
            }
            self.back_off(attempt).await?;
        }
        Err(layer::Error::Contended.into())
    }

    /// Touches a record and writes it together with `txn`, unless it has changed or gone since it was read.
    async fn replace(&self, stored: &mut Stored, mut txn: Txn) -> Result<bool, layer::Error> {
        stored.record.touch(self.keyspace.time().await?);
        let key = keys::record(stored.handle);
        txn.if_revision(key.clone(), stored.mod_revision).put(key, stored.record.encode_to_vec());
        Ok(self.keyspace.commit(txn).await?.succeeded)
    }

    /// The live session that an id belongs to, if the caller may access it.
    pub(crate) async fn authenticate(
        &self,
        caller: &dyn Authorizer,
        id: &SessionId,
        accesses: &[Access],
    ) -> Result<(Stored, Bytes), Error> {
        let (stored, data) = self.load(id.handle()).await?;
        // The time of this comparison reveals only part of a hash, which does not help to find the id.
        if stored.record.id_digest != id.digest()[..] {
            return Err(Error::NotFound);
        }
        accesses.iter().try_for_each(|access| caller.authorize(Scope::User(&stored.record.user), *access))?;
        Ok((stored, data))
    }

    /// A live session and its data, in one linearizable request.
    async fn load(&self, handle: Handle) -> Result<(Stored, Bytes), Error> {
        let mut txn = Txn::default();
        txn.read(Span::key(keys::record(handle))).read(Span::key(keys::data(handle)));
        let mut entries = self.keyspace.commit(txn).await?.reads.into_iter().flatten();
        let (Some(record), Some(data)) = (entries.next(), entries.next()) else { return Err(Error::NotFound) };
        let stored = Stored::decode(record)?;
        let now = self.keyspace.time().await?;
        if stored.record.is_live(now) {
            return Ok((stored, data.value));
        }
        // The sweeper is behind, as after a step of the clocks. Their correction must not revive a session that was reported as expired.
        if !stored.record.is_live(crate::sweep::horizon(now)) {
            let mut txn = Txn::default();
            keys::delete(txn.if_revision(keys::record(handle), stored.mod_revision), handle);
            // The answer is right even if this fails.
            let _ = self.keyspace.commit(txn).await;
        }
        Err(Error::NotFound)
    }

    /// The tag of a user's sessions. `None` if no user has ever had one.
    pub(crate) async fn tag(&self, user: &str) -> Result<Option<UserTag>, Error> {
        let (salt, _) = self.keyspace.get(keys::SALT, Consistency::Linearizable).await?;
        Ok(salt.map(|salt| UserTag::new(&salt.value, user)))
    }

    /// Pauses for a random time, whose bound doubles with each attempt.
    pub(crate) async fn back_off(&self, attempt: u32) -> Result<(), Error> {
        let bound_ms = 2_u64.saturating_pow(attempt + 1).min(BACKOFF_MS_MAX);
        let pause = Duration::from_millis(u64::from(self.random()?[0]) % bound_ms);
        self.keyspace.transport().sleep(pause).await;
        Ok(())
    }

    pub(crate) fn random(&self) -> Result<[u8; 32], layer::Error> {
        self.keyspace.transport().random()
    }
}
