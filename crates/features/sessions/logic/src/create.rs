//! Adding a session to a user's sessions, within a cap.

use crate::record::{DATA_BYTES_MAX, LABEL_BYTES_MAX, Record, Stored, check_size, check_timeout, check_user};
use crate::store::ATTEMPTS_MAX;
use crate::{Access, Authorizer, Error, Handle, Scope, Session, SessionId, Sessions, keys};
use bytes::Bytes;
use layer::session_keys::UserTag;
use layer::{Consistency, Span, Txn};
use prost::Message as _;
use std::time::Duration;

/// The highest cap. An eviction takes up to two operations for each session that stays.
pub const CAP_MAX: u32 = 1000;
/// The most bytes of a user's records that are read to apply a cap: about 100,000 sessions without labels.
const CAP_SCAN_BYTES_MAX: usize = 16 << 20;

/// A session to create.
#[derive(Clone)]
pub struct NewSession {
    /// Its user, or `None` for an anonymous session.
    pub user: Option<String>,
    /// A description for listings.
    pub label: String,
    /// The application's data.
    pub data: Bytes,
    /// It ends this long after its last touch.
    pub idle_timeout: Duration,
    /// It ends this long after its creation.
    pub absolute_timeout: Duration,
    /// A limit on the user's sessions.
    pub cap: Option<Cap>,
}

impl NewSession {
    /// Checks its fields.
    ///
    /// # Errors
    /// One is out of range.
    pub fn check(&self) -> Result<(), Error> {
        check_owner(self.user.as_deref(), self.cap)?;
        check_size("label", self.label.len(), LABEL_BYTES_MAX)?;
        check_size("data", self.data.len(), DATA_BYTES_MAX)?;
        check_timeout("idle timeout", self.idle_timeout)?;
        check_timeout("absolute timeout", self.absolute_timeout)
    }
}

/// A limit on the live sessions of a user, including the one that is being added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cap {
    /// From 1 to [`CAP_MAX`].
    pub max: u32,
    /// What happens at the limit.
    pub overflow: Overflow,
}

/// What happens to a user who has reached a [`Cap`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overflow {
    /// The sessions that were added first are revoked.
    EvictOldest,
    /// No session is added.
    Refuse,
}

/// A session with a fresh id.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The id. It cannot be read again.
    pub id: SessionId,
    /// The session.
    pub session: Session,
    /// How many live sessions the cap revoked.
    pub evicted: usize,
}

/// One attempt to add a session.
struct Insertion {
    record: Record,
    data: Bytes,
    cap: Option<Cap>,
    /// The session that it replaces, and the revision of its record.
    replaces: Option<(Handle, i64)>,
}

impl Sessions {
    /// Creates a session.
    pub async fn create(&self, caller: &dyn Authorizer, new: NewSession) -> Result<Issued, Error> {
        new.check()?;
        let NewSession { user, label, data, idle_timeout, absolute_timeout, cap } = new;
        let (idle_timeout_ms, absolute_timeout_ms) =
            (idle_timeout.as_millis() as u64, absolute_timeout.as_millis() as u64);
        let template =
            Record { user: user.unwrap_or_default(), label, version: 1, idle_timeout_ms, ..Record::default() };
        caller.authorize(Scope::User(&template.user), Access::Write)?;
        for attempt in 0..ATTEMPTS_MAX {
            let created_ms = self.keyspace.time().await?.0;
            let record =
                Record { created_ms, absolute_deadline_ms: created_ms + absolute_timeout_ms, ..template.clone() };
            if let Some(issued) = self.insert(Insertion { record, data: data.clone(), cap, replaces: None }).await? {
                return Ok(issued);
            }
            self.back_off(attempt).await?;
        }
        Err(layer::Error::Contended.into())
    }

    /// Rotates a session's id and gives the session to `user`, as at a login. It gets another handle, and keeps its data and timeouts.
    pub async fn rotate_to(
        &self,
        caller: &dyn Authorizer,
        id: &SessionId,
        user: &str,
        cap: Option<Cap>,
    ) -> Result<Issued, Error> {
        check_owner(Some(user), cap)?;
        caller.authorize(Scope::User(user), Access::Write)?;
        for attempt in 0..ATTEMPTS_MAX {
            // The data becomes readable under another name, so the caller must be allowed to read it.
            let (old, data) = self.authenticate(caller, id, &[Access::Read, Access::Write]).await?;
            let replaces = Some((old.handle, old.mod_revision));
            let record = Record { user: user.to_owned(), ..old.record };
            if let Some(issued) = self.insert(Insertion { record, data, cap, replaces }).await? {
                return Ok(issued);
            }
            self.back_off(attempt).await?;
        }
        Err(layer::Error::Contended.into())
    }

    /// `None` if a concurrent change interfered.
    async fn insert(&self, insertion: Insertion) -> Result<Option<Issued>, Error> {
        let Insertion { mut record, data, cap, replaces } = insertion;
        let handle = match record.user.as_str() {
            "" => Handle::random(&self.random()?),
            user => self.tag_or_create(user).await?.handle(&self.random()?),
        };
        let mut txn = Txn::default();
        if let Some((old, revision)) = replaces {
            keys::delete(txn.if_revision(keys::record(old), revision), old);
        }
        let evicted = match cap {
            Some(cap) => self.apply_cap(&mut txn, cap, handle, replaces.map(|(old, _)| old)).await?,
            None => 0,
        };
        let id = SessionId::new(handle, &self.random()?);
        record.id_digest = id.digest().to_vec().into();
        record.touch(self.keyspace.time().await?);
        txn.if_revision(keys::record(handle), 0)
            .put(keys::record(handle), record.encode_to_vec())
            .put(keys::data(handle), data)
            .put(keys::deadline(record.expires(), handle), Bytes::new())
            .group(keys::GROUP_OPERATIONS);
        let is_added = self.keyspace.commit(txn).await?.succeeded;
        Ok(is_added.then(|| Issued { id, session: record.into_session(handle), evicted }))
    }

    /// Adds the conditions and deletions under which `added` fits the cap. Returns how many live sessions they evict.
    async fn apply_cap(
        &self,
        txn: &mut Txn,
        cap: Cap,
        added: Handle,
        replaced: Option<Handle>,
    ) -> Result<usize, Error> {
        let tag = UserTag::of(added);
        let span = keys::records(Some(tag));
        let page = self.keyspace.scan(span.clone().request(), CAP_SCAN_BYTES_MAX, Consistency::Linearizable).await?;
        if page.rest.is_some() {
            return Err(Error::LimitReached { max: cap.max });
        }
        let mut others = page.entries.into_iter().map(Stored::decode).collect::<Result<Vec<_>, _>>()?;
        others.retain(|other| Some(other.handle) != replaced);
        let now = self.keyspace.time().await?;
        let (mut kept, mut removed): (Vec<_>, Vec<_>) = others.into_iter().partition(|other| other.record.is_live(now));
        let evicted = (kept.len() + 1).saturating_sub(cap.max as usize);
        if evicted > 0 && cap.overflow == Overflow::Refuse {
            return Err(Error::LimitReached { max: cap.max });
        }
        if removed.is_empty() {
            txn.if_none_created_after(span, page.revision);
        } else {
            // An expired session does not count, so a touch that is still under way must not extend it.
            txn.if_not_after(span, page.revision);
        }
        kept.sort_unstable_by_key(|other| other.create_revision);
        removed.extend(kept.drain(..evicted));
        if removed.len() <= kept.len() {
            removed.iter().for_each(|other| keys::delete(txn, other.handle));
        } else {
            keys::delete_others(txn, tag, kept.iter().map(|other| other.handle).chain([added]).collect());
        }
        Ok(evicted)
    }

    /// The tag of a user's sessions. The first call in a namespace writes the salt.
    async fn tag_or_create(&self, user: &str) -> Result<UserTag, Error> {
        if let Some(tag) = self.tag(user).await? {
            return Ok(tag);
        }
        let (mut create, mut txn) = (Txn::default(), Txn::default());
        create.if_revision(keys::SALT, 0).put(keys::SALT, self.random()?.to_vec());
        txn.nest(create).read(Span::key(keys::SALT));
        let salt = self.keyspace.commit(txn).await?.reads.into_iter().flatten().next();
        let salt = salt.ok_or_else(|| layer::Error::Malformed("the salt is missing".to_owned()))?;
        Ok(UserTag::new(&salt.value, user))
    }
}

fn check_owner(user: Option<&str>, cap: Option<Cap>) -> Result<(), Error> {
    match (user, cap) {
        (_, Some(cap)) if !(1..=CAP_MAX).contains(&cap.max) => {
            Err(Error::Invalid(format!("the limit of sessions must be from 1 to {CAP_MAX}")))
        }
        (None, Some(_)) => Err(Error::Invalid("a limit of sessions needs a user".to_owned())),
        (None, None) => Ok(()),
        (Some(user), _) => check_user(user),
    }
}
