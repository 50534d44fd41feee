//! A participant reads the records that a transaction needs.

use super::TRANSACTION_BYTES_MAX;
use super::needs::{Key, Listing, Needs, Span};
use crate::ctx::{Ctx, owned};
use crate::env::Env;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::{self, Kind, Name, Record, Type, in_keyspace, keyspace_of_record};
use crate::reply::Outcome;
use crate::strings::Detached;
use crate::{eviction, hashes, keys};
use bytes::Bytes;
use command::{Reply, glob};
use prost::Message;
use std::ops::ControlFlow;
use storage::{EngineError, PREFETCH_KEYS};

/// A record counts towards a span's limit once more for every so many bytes.
const RECORD_BYTES: usize = 1024;

/// A record, or its absence or deletion.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(bytes = "bytes", tag = 1)]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub value: Option<Bytes>,
}

impl Entry {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// How much a record counts towards a span's limit.
pub(super) fn span_weight(value: &Bytes) -> u64 {
    1 + (value.len() / RECORD_BYTES) as u64
}

/// Why a shard refuses to grow. The greatest among a transaction's shards applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Fullness {
    /// The bytes by which it exceeds `quota`.
    #[prost(uint64, optional, tag = 1)]
    pub over_quota: Option<u64>,
    /// It is over `maxmemory` or its quota, and eviction cannot help.
    #[prost(bool, tag = 2)]
    pub is_full: bool,
    #[prost(uint64, optional, tag = 3)]
    pub quota: Option<u64>,
}

impl Fullness {
    /// Whether both refuse the same commands.
    pub(super) fn refuses_like(self, other: Fullness) -> bool {
        self.is_full == other.is_full && self.over_quota.is_some() == other.over_quota.is_some()
    }
}

/// A participant's answer to [`Needs`].
#[derive(Clone, PartialEq, Message)]
pub struct Records {
    #[prost(message, repeated, tag = 1)]
    pub(super) entries: Vec<Entry>,
    /// Ranges of which `entries` has every record, or every one with the span's value.
    #[prost(message, repeated, tag = 2)]
    pub(super) covered: Vec<Span>,
    #[prost(message, repeated, tag = 3)]
    pub(super) listings: Vec<Listing>,
    /// The Meta records of the listings, without their bodies.
    #[prost(message, repeated, tag = 4)]
    pub(super) listed: Vec<Entry>,
    /// The keys in each database, if the whole shard is locked.
    #[prost(uint64, repeated, tag = 5)]
    pub(super) counts: Vec<u64>,
    #[prost(uint64, tag = 6)]
    pub(super) next_version: u64,
    #[prost(message, required, tag = 7)]
    pub(super) fullness: Fullness,
    /// The size of the records. Beyond `TRANSACTION_BYTES_MAX` they are left out.
    #[prost(uint64, tag = 8)]
    pub(super) bytes: u64,
    /// When the first of the keys, or of their fields, expires.
    #[prost(uint64, optional, tag = 9)]
    pub due_ms: Option<u64>,
    /// Ranges of which `listed` has every name.
    #[prost(message, repeated, tag = 10)]
    pub(super) pages: Vec<Span>,
    /// Meta keys that were drawn at random.
    #[prost(bytes = "bytes", repeated, tag = 11)]
    pub(super) samples: Vec<Bytes>,
    /// The absent keys for which blocked commands wait. Earlier releases omit them.
    #[prost(message, repeated, tag = 12)]
    pub(super) awaited: Vec<Key>,
}

impl ProposalBuilder {
    /// Reads what a transaction needs, under its locks. Expired keys and fields are deleted first. Also returns the newest proposal
    /// that the records depend on.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn fetch(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        needs: &Needs,
        may_write: bool,
    ) -> Result<(Records, Option<u64>), EngineError> {
        let mut records = Records::default();
        let evaluated = self.run(on, env, |ctx| {
            if may_write {
                let is_full = eviction::is_full_after_eviction(ctx)?;
                records.fullness = Fullness { over_quota: ctx.over_quota(), is_full, quota: env.storage_limit };
            }
            records.read(ctx, needs).map(|()| Reply::Null)
        })?;
        if records.is_too_large() {
            records = Records { bytes: records.bytes, ..Records::default() };
        }
        Ok((records, if evaluated.effects { on.overlay.newest() } else { evaluated.observed }))
    }
}

/// A key between shards as this shard stores it, and its database.
pub(super) fn stored_key(ctx: &mut Ctx<'_>, key: &[u8]) -> Outcome<(Bytes, u16)> {
    let db = keyspace_of_record(key).unwrap_or(0) as u16;
    Ok((in_keyspace(key, ctx.keyspace(db)?), db))
}

fn without_body(meta: &Bytes) -> Result<Bytes, EngineError> {
    Ok(Bytes::copy_from_slice(&meta[..meta.len() - Record::decode(meta)?.body.len()]))
}

impl Records {
    fn is_too_large(&self) -> bool {
        self.bytes > TRANSACTION_BYTES_MAX as u64
    }

    fn counted(&mut self, key: &[u8], db: u16, value: Option<Bytes>) -> Entry {
        let entry = Entry { key: in_keyspace(key, db.into()), value };
        self.bytes += entry.bytes() as u64;
        entry
    }

    fn add(&mut self, key: &[u8], db: u16, value: Option<Bytes>) {
        let entry = self.counted(key, db, value);
        if !self.is_too_large() {
            self.entries.push(entry);
        }
    }

    fn read(&mut self, ctx: &mut Ctx<'_>, needs: &Needs) -> Outcome<()> {
        ctx.touches = true;
        self.next_version = ctx.staging()?.next_version()?;
        for keys in needs.keys.chunks(PREFETCH_KEYS) {
            let names = keys.iter().map(|key| ctx.name_in(key.db(), &key.name)).collect::<Outcome<Vec<_>>>()?;
            ctx.prefetch(&names);
            keys.iter().zip(&names).try_for_each(|(key, name)| self.read_key(ctx, key, name, needs.has_values))?;
        }
        for key in &needs.records {
            let (key, db) = stored_key(ctx, key)?;
            self.add(&key, db, ctx.get(&key)?);
        }
        needs.spans.iter().try_for_each(|span| self.read_span(ctx, span))?;
        needs.listings.iter().try_for_each(|listing| self.read_listing(ctx, listing))?;
        if needs.is_whole {
            self.counts = ctx.databases()?.map(|db| ctx.count_keys(db)).collect::<Outcome<_>>()?;
        }
        Ok(())
    }

    fn read_key(&mut self, ctx: &mut Ctx<'_>, key: &Key, name: &Name, has_value: bool) -> Outcome<()> {
        let mut value = ctx.get(name.record())?;
        let is_changed = match ctx.open_value(name, value.clone())? {
            Some(record) if record.head.due_ms().is_some_and(|due_ms| ctx.env.now_ms > due_ms) => {
                hashes::remove_expired_fields(ctx, name.clone(), record, usize::MAX)?;
                true
            }
            Some(_) => false,
            None => value.is_some(),
        };
        if is_changed {
            value = ctx.get(name.record())?;
        }
        let mut fragment = None;
        if let Some(value) = &mut value {
            let record = Record::decode(value)?;
            self.due_ms = self.due_ms.into_iter().chain(record.head.due_ms()).min();
            if !has_value && record.head.kind == Type::String && record.home()?.is_none() {
                *value = without_body(value)?;
            }
            // This spares the run a round trip.
            if has_value && let Some(string) = Detached::decode(name, &record)? {
                fragment = Some((ctx.get(string.key())?, string));
            }
        }
        if value.is_none() && ctx.staging()?.awaited.has(key.db(), &key.name) {
            self.awaited.push(key.clone());
        }
        self.add(name.record(), key.db(), value);
        if let Some((value, string)) = fragment {
            self.add(string.key(), key.db(), value);
        }
        Ok(())
    }

    fn read_span(&mut self, ctx: &mut Ctx<'_>, span: &Span) -> Outcome<()> {
        let ((start, db), (end, _)) = (stored_key(ctx, &span.start)?, stored_key(ctx, &span.end)?);
        let (mut covered, mut weight) = (span.clone(), 0);
        ctx.try_scan(&start, &end, span.is_reverse, |key, value| {
            if weight >= span.limit || self.is_too_large() {
                let unsent = in_keyspace(key, db.into());
                if span.is_reverse {
                    covered.start = [&unsent[..], &[0]].concat().into()
                } else {
                    covered.end = unsent
                }
                return Ok(ControlFlow::Break(()));
            }
            weight += span_weight(value);
            if span.value.as_ref().is_none_or(|wanted| wanted == value) {
                self.add(key, db, Some(value.clone()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.covered.push(covered);
        Ok(())
    }

    fn read_listing(&mut self, ctx: &mut Ctx<'_>, listing: &Listing) -> Outcome<()> {
        self.listings.push(listing.clone());
        let db = listing.db as u16;
        let pattern = match (&listing.pattern, &listing.start) {
            (None, _) => return (0..listing.limit.max(1)).try_for_each(|_| self.read_sample(ctx, db)),
            (Some(_), Some(start)) => return self.read_page(ctx, start, listing.limit),
            (Some(pattern), None) => pattern,
        };
        let keyspace = ctx.keyspace(db)?;
        let (start, end) = ctx.keys_from(keyspace, 0)?;
        ctx.try_scan(&start, &end, false, |key, value| {
            if pattern == "*" || glob::matches(pattern, records::user_key_of_meta(key)) {
                self.list(key, db, value)?;
            }
            Ok(if self.is_too_large() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
    }

    fn read_sample(&mut self, ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
        let Reply::Bulk(user) = keys::random_key(ctx, db)? else {
            self.samples.push(owned(&records::meta_range(db.into(), 0).0));
            return Ok(());
        };
        let name = Name::new(db, ctx.keyspace(db)?, &user);
        self.samples.push(in_keyspace(name.record(), db.into()));
        ctx.get(name.record())?.map_or(Ok(()), |value| self.list(name.record(), db, &value))
    }

    fn read_page(&mut self, ctx: &mut Ctx<'_>, start: &Bytes, mut limit: u64) -> Outcome<()> {
        let (from, db) = stored_key(ctx, start)?;
        let mut end = owned(&records::slots_range(Kind::Meta, db.into(), ctx.env.slots).1);
        let to = stored_key(ctx, &end)?.0;
        ctx.try_scan(&from, &to, false, |key, value| {
            if limit == 0 || self.is_too_large() {
                end = in_keyspace(key, db.into());
                return Ok(ControlFlow::Break(()));
            }
            limit -= 1;
            self.list(key, db, value).map(ControlFlow::Continue)
        })?;
        self.pages.push(Span { start: start.clone(), end, ..Span::default() });
        Ok(())
    }

    fn list(&mut self, key: &[u8], db: u16, value: &Bytes) -> Outcome<()> {
        let entry = self.counted(key, db, Some(without_body(value)?));
        self.listed.push(entry);
        Ok(())
    }
}
