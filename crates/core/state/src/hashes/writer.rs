//! Changing a hash: open, set and remove fields, commit.

use super::reader::stored;
use super::schedule::Schedule;
use super::stored::Stored;
use super::{InlinePairs, LISTPACK_ENTRIES_MAX, LISTPACK_VALUE_MAX, order};
use crate::ctx::{Ctx, owned};
use crate::env::{Env, Formats};
use crate::inline::Item;
use crate::members::{Spilled, check_member};
use crate::notifications::Event;
use crate::open_key::OpenKey;
use crate::records::{Flags, Head, Type};
use crate::reply::Outcome;
use crate::sweep::weight;
use bytes::Bytes;
use stdx::codec::Put;

/// A hash that is being changed. Its META record is written by `commit`.
pub(super) struct Writer {
    key: OpenKey,
    grew: bool,
    /// See `order::next_ordinal`.
    next_ordinal: Option<u64>,
    body: Body,
    changed: bool,
}

enum Body {
    Inline(InlinePairs),
    Spilled(Spilled, Schedule),
}

impl Writer {
    /// The hash under `user`, empty when the key is absent.
    pub(super) fn open(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Writer> {
        Writer::of(OpenKey::open(ctx, user, Type::Hash)?)
    }

    /// The hash that an open key holds.
    pub(super) fn of(key: OpenKey) -> Outcome<Writer> {
        let (name, old, grew) = (&key.name, key.old.as_ref(), key.grew());
        let spilled = old.map(|r| Spilled::decode(name, r)).transpose()?.flatten();
        let next_ordinal = old.filter(|_| spilled.is_some()).map(order::next_ordinal).transpose()?.flatten();
        let body = match (spilled, old) {
            (Some(s), Some(r)) => {
                let schedule = Schedule::of(name, r, &s)?;
                Body::Spilled(s, schedule)
            }
            (None, Some(r)) => Body::Inline(InlinePairs::of(r.body.clone())?),
            (_, None) => Body::Inline(InlinePairs::default()),
        };
        Ok(Writer { key, grew, next_ordinal, body, changed: false })
    }

    /// An empty hash that will replace the value and expiry of `user`.
    pub(super) fn replacing(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Writer> {
        let key = OpenKey::replacing(ctx, user)?;
        let body = Body::Inline(InlinePairs::default());
        Ok(Writer { key, grew: false, next_ordinal: None, body, changed: true })
    }

    pub(super) fn get(&self, ctx: &Ctx<'_>, field: &[u8]) -> Outcome<Option<Bytes>> {
        match &self.body {
            Body::Inline(pairs) => Ok(pairs.find(field)?.0.map(|pair| pairs.share(pair.value))),
            Body::Spilled(s, _) => Ok(stored(ctx, s, field)?.map(|stored| stored.value)),
        }
    }

    /// A field's expiry time, if any. The outer `None` is an absent field.
    pub(super) fn expiry(&self, ctx: &Ctx<'_>, field: &[u8]) -> Outcome<Option<Option<u64>>> {
        match &self.body {
            Body::Inline(pairs) => Ok(pairs.find(field)?.0.map(|_| None)),
            Body::Spilled(s, _) => Ok(stored(ctx, s, field)?.map(|stored| stored.expire_ms)),
        }
    }

    /// Sets a field and clears its expiry. Returns whether the field is new.
    pub(super) fn set(&mut self, ctx: &mut Ctx<'_>, field: &[u8], value: &[u8]) -> Outcome<bool> {
        self.put(ctx, field, value, None)
    }

    /// Sets a field and keeps its expiry.
    pub(super) fn edit(&mut self, ctx: &mut Ctx<'_>, field: &[u8], value: &[u8]) -> Outcome<()> {
        let expire_ms = if matches!(self.body, Body::Inline(_)) { None } else { self.expiry(ctx, field)?.flatten() };
        self.put(ctx, field, value, expire_ms).map(drop)
    }

    /// Sets a field and its expiry. Returns whether the field is new.
    pub(super) fn put(
        &mut self,
        ctx: &mut Ctx<'_>,
        field: &[u8],
        value: &[u8],
        expire_ms: Option<u64>,
    ) -> Outcome<bool> {
        check_field(ctx.env, field)?;
        ctx.journal.member(&self.key.name, field, Some(value));
        self.changed = true;
        self.grow_if(field.len().max(value.len()) > LISTPACK_VALUE_MAX);
        let created = loop {
            match &mut self.body {
                Body::Inline(pairs) => {
                    let (old, place) = pairs.find(field)?;
                    let is_new = old.is_none();
                    if expire_ms.is_none() && pairs.try_put(place, Item { prefix: [], name: field, value })? {
                        break is_new;
                    }
                    self.spill(ctx)?;
                }
                Body::Spilled(s, schedule) => {
                    break put_field(ctx, s, schedule, &mut self.next_ordinal, (field, value, expire_ms))?;
                }
            }
        };
        self.grow_if(self.len() > LISTPACK_ENTRIES_MAX);
        Ok(created)
    }

    fn grow_if(&mut self, exceeds_listpack: bool) {
        if exceeds_listpack {
            (self.grew, self.next_ordinal) = (true, None);
        }
    }

    /// Removes a field. Returns whether it existed and was unexpired.
    pub(super) fn remove(&mut self, ctx: &mut Ctx<'_>, field: &[u8]) -> Outcome<bool> {
        let found = match &mut self.body {
            Body::Inline(pairs) => pairs.remove(pairs.find(field)?.1),
            Body::Spilled(s, schedule) => {
                let key = s.key(field);
                let Some(record) = ctx.get(&key)? else { return Ok(false) };
                let stored = Stored::decode(&record)?;
                schedule.change(ctx, field, stored.expire_ms, None)?;
                ctx.staging()?.delete(owned(&key));
                s.count = s.count.saturating_sub(1);
                self.changed = true;
                stored.unexpired(ctx).is_some()
            }
        };
        if found {
            self.changed = true;
            ctx.journal.member(&self.key.name, field, None);
        }
        Ok(found)
    }

    /// Removes at most `max` expired fields, and commits. Returns their total `weight`, at most `max`.
    pub(super) fn remove_expired_fields(mut self, ctx: &mut Ctx<'_>, max: usize) -> Outcome<usize> {
        let Body::Spilled(_, schedule) = &self.body else { return Ok(0) };
        let overdue = schedule.overdue(ctx, max)?;
        for (_, field) in &overdue {
            self.remove(ctx, field)?;
        }
        self.commit(ctx, Event::hash("hexpired"))?;
        Ok(overdue.iter().map(|(_, field)| weight(field.len())).sum::<usize>().min(max))
    }

    fn len(&self) -> u64 {
        match &self.body {
            Body::Inline(pairs) => pairs.len(),
            Body::Spilled(s, _) => s.count,
        }
    }

    /// Moves every field into a sub-record. The hash stays spilled even if it shrinks.
    fn spill(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let Body::Inline(pairs) = &self.body else { return Ok(()) };
        let home = self.key.new_home(ctx)?;
        let (mut spilled, mut schedule) = (Spilled::new(&self.key.name, home, 0), Schedule::new(&self.key.name, home));
        self.next_ordinal = (ctx.env.allows(Formats::Extended) && !self.grew).then_some(0);
        for pair in pairs.items()? {
            put_field(ctx, &mut spilled, &mut schedule, &mut self.next_ordinal, (pair.name, pair.value, None))?;
        }
        self.body = Body::Spilled(spilled, schedule);
        Ok(())
    }

    /// Writes the META record, or deletes the key if the hash is empty, and publishes `event`.
    pub(super) fn commit(self, ctx: &mut Ctx<'_>, event: Event) -> Outcome<()> {
        if !self.changed {
            return Ok(());
        }
        if self.len() > 0 {
            self.write(ctx)?;
            return ctx.notify(event, &self.key.name);
        }
        self.key.delete(ctx, event)
    }

    fn write(&self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let flags = if self.grew { Flags::GREW } else { Flags::NONE };
        let (spilled, schedule) = match &self.body {
            Body::Inline(pairs) => return self.key.write(ctx, self.key.head(Type::Hash, flags), pairs.body()),
            Body::Spilled(spilled, schedule) => (spilled, schedule),
        };
        let (fields, mut body) = (schedule.times(ctx, spilled.count)?, spilled.encode());
        if fields.is_some() {
            body.put_varint(schedule.count);
        }
        if let Some(next) = self.next_ordinal {
            body.put_varint(next);
        }
        self.key.write(ctx, Head { fields, ..self.key.head(Type::Hash, flags.with(Flags::SPILLED)) }, &body)
    }
}

/// Refuses a field that is too long.
pub(super) fn check_field(env: Env, field: &[u8]) -> Outcome<()> {
    check_member(env, "hash field", field)
}

/// Writes a field's record with its value and expiry. Returns whether the field is new.
fn put_field(
    ctx: &mut Ctx<'_>,
    s: &mut Spilled,
    schedule: &mut Schedule,
    next_ordinal: &mut Option<u64>,
    (field, value, expire_ms): (&[u8], &[u8], Option<u64>),
) -> Outcome<bool> {
    let key = s.key(field);
    let old = ctx.get(&key)?.map(|record| Stored::decode(&record)).transpose()?;
    s.count += u64::from(old.is_none());
    schedule.change(ctx, field, old.as_ref().and_then(|old| old.expire_ms), expire_ms)?;
    let unexpired = old.and_then(|old| old.unexpired(ctx));
    let kept = unexpired.as_ref().and_then(|old| old.ordinal);
    let ordinal = next_ordinal.as_mut().map(|next| kept.unwrap_or_else(|| std::mem::replace(next, *next + 1)));
    ctx.staging()?.put(owned(&key), Stored::encode(value, expire_ms, ordinal));
    Ok(unexpired.is_none())
}
