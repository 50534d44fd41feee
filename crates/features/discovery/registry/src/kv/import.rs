//! Takes in the keys and lock sessions of another registry, with their indexes.
//!
//! Invariant: a key arrives with its lock only if the session is valid, or arrives in the same write.

use super::{Entry, OPERATIONS_MAX, Operation, Verb};
use crate::locks::{TTL_FACTOR, failed_check, validate_session};
use crate::model::LockSession;
use crate::{ATTEMPTS_MAX, Error, Registry, keys};
use bytes::Bytes;
use etcd::etcdserverpb::{ImportRequest, LeaseGrantRequest};
use etcd::mvccpb::Event;
use layer::{Consistency, KeyValue, Permissions, Span, Txn};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

/// A higher index would leave no room below the numbers that JSON holds exactly.
const INDEX_MAX: i64 = 1 << 52;
const CONFLICT: &str = "the target has another value or holder; --replace overwrites it";

/// A part of another registry.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// That registry's index. Every later change gets a higher one.
    pub index: i64,
    /// The KV store's index before the import. A key with no higher index gets a new one, or a client could see its index fall.
    pub seen: i64,
    /// Whether keys that exist are overwritten.
    pub replaces: bool,
    /// Sessions, each with the index that created it. Their TTLs start again.
    pub sessions: Vec<(LockSession, i64)>,
    /// Keys.
    pub entries: Vec<Entry>,
}

/// What of an import was left out.
#[derive(Clone, Debug, Default)]
pub struct Omissions {
    /// Keys, each with the reason.
    pub keys: BTreeMap<String, String>,
    /// Sessions, each with the reason.
    pub sessions: BTreeMap<String, String>,
    /// The keys that have arrived without their lock.
    pub released: Vec<String>,
}

fn put(key: String, value: Bytes, (create_revision, mod_revision): (i64, i64), lease: i64) -> Event {
    let mod_revision = mod_revision.max(1);
    let create_revision = create_revision.clamp(1, mod_revision);
    let kv = KeyValue { key: key.into(), value, create_revision, mod_revision, version: 1, lease };
    Event { kv: Some(kv), ..Event::default() }
}

impl Registry {
    /// Writes a part of another registry. It can be repeated.
    ///
    /// # Errors
    /// It is too large, the caller may not write all keys and sessions, or the namespace fails.
    pub async fn import(&self, permissions: &Permissions, import: Import) -> Result<Omissions, Error> {
        if let Some(denied) =
            [keys::KV, keys::SESSION_RESOURCES].into_iter().find(|all| !permissions.may_write_all(all))
        {
            return Err(Error::Denied(denied.to_owned()));
        }
        if import.entries.len().max(import.sessions.len()) > OPERATIONS_MAX {
            return Err(Error::TooLarge(format!("An import takes {OPERATIONS_MAX} keys and sessions at a time")));
        }
        let of_entries = import.entries.iter().map(|entry| entry.modify_index);
        let index = import.sessions.iter().map(|(_, index)| *index).chain(of_entries).fold(import.index, i64::max);
        if index > INDEX_MAX {
            return Err(Error::Invalid(format!("An imported index is at most {INDEX_MAX}")));
        }
        self.sync(Consistency::Linearizable).await?;
        let (mut request, mut omissions) = (ImportRequest::default(), Omissions::default());
        let holders = self.add_sessions(&import, &mut request, &mut omissions)?;
        self.add_entries(import, &holders, &mut request, &mut omissions).await?;
        for _ in 0..ATTEMPTS_MAX {
            // A load makes no events. Skipping a revision has every node load its view again.
            request.revision = index.max(self.keyspace.revision(Consistency::Linearizable).await? + 1) + 1;
            if self.keyspace.import(request.clone()).await?.is_done {
                return Ok(omissions);
            }
        }
        Err(layer::Error::Contended.into())
    }

    /// Returns the sessions that can hold locks.
    fn add_sessions(
        &self,
        import: &Import,
        request: &mut ImportRequest,
        omissions: &mut Omissions,
    ) -> Result<BTreeSet<String>, Error> {
        let (view, mut holders) = (self.view(), BTreeSet::new());
        for (session, index) in &import.sessions {
            if view.session(&session.id).is_none() {
                self.require_room(view.bytes())?;
                let invalid = validate_session(session).and_then(|()| crate::validate::name("session ID", &session.id));
                if let Some(why) = invalid.err().map(|error| error.to_string()).or_else(|| failed_check(&view, session))
                {
                    omissions.sessions.insert(session.id.clone(), why);
                    continue;
                }
                let ttl = (session.ttl_ms * u64::from(TTL_FACTOR)).div_ceil(1000).cast_signed();
                let random = self.keyspace.transport().random()?;
                let drawn = i64::from_le_bytes(*random.first_chunk().expect("there are 32 bytes")) & i64::MAX | 1;
                let lease = (ttl > 0).then_some(LeaseGrantRequest { ttl, id: drawn });
                let (record, indexes) = (session.encode_to_vec().into(), (*index, *index));
                request.changes.push(put(keys::session(&session.id), record, indexes, 0));
                request.changes.push(put(
                    keys::session_alive(&session.id),
                    Bytes::new(),
                    indexes,
                    lease.map_or(0, |it| it.id),
                ));
                request.leases.extend(lease);
            }
            holders.insert(session.id.clone());
        }
        Ok(holders)
    }

    async fn add_entries(
        &self,
        import: Import,
        holders: &BTreeSet<String>,
        request: &mut ImportRequest,
        omissions: &mut Omissions,
    ) -> Result<(), Error> {
        let mut reads = Txn::default();
        import.entries.iter().for_each(|entry| _ = reads.read(Span::key(keys::kv(&entry.key))));
        let known = if reads.is_empty() { Vec::new() } else { self.keyspace.commit(reads).await?.reads };
        let known =
            BTreeMap::from_iter(known.into_iter().flatten().filter_map(Entry::of).map(|it| (it.key.clone(), it)));
        let next_index = self.keyspace.revision(Consistency::Linearizable).await? + 1;
        for Entry { key, mut record, mut create_index, mut modify_index } in import.entries {
            if let Err(invalid) = Operation::new(Verb::Set, &key).check(&Permissions::ALL) {
                omissions.keys.insert(key, invalid.to_string());
                continue;
            }
            if let Some(Entry { record: old, create_index: old_create_index, modify_index: old_index, .. }) =
                known.get(&key)
            {
                if (&old.value, old.flags, &old.session) == (&record.value, record.flags, &record.session) {
                    continue;
                }
                if !import.replaces {
                    omissions.keys.insert(key, CONFLICT.to_owned());
                    continue;
                }
                // No index of a key may fall, and no two holders share one.
                let is_acquired = !record.session.is_empty() && record.session != old.session;
                record.lock_index = record.lock_index.max(old.lock_index.saturating_add(is_acquired.into()));
                create_index = create_index.max(*old_create_index);
                modify_index = if modify_index > *old_index { modify_index } else { next_index };
            }
            if modify_index <= import.seen {
                modify_index = next_index;
            }
            let indexes = (create_index, modify_index);
            if holders.contains(&record.session) {
                request.changes.push(put(keys::held(&record.session, &key), Bytes::new(), indexes, 0));
            } else if !std::mem::take(&mut record.session).is_empty() {
                omissions.released.push(key.clone());
            }
            request.changes.push(put(keys::kv(&key), record.to_stored(), indexes, 0));
        }
        Ok(())
    }
}
