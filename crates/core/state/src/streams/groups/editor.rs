//! Changing a consumer group: its consumers, its pending entries and their counts.

use super::dead_letters::DeadLetterBatch;
use super::policy::Policy;
use super::record::{Consumer, Group, Pending};
use crate::ctx::{Ctx, EFFECT_BYTES, EFFECTS_LIMIT_BYTES, owned};
use crate::members::check_name;
use crate::records::{Part, successor};
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, fail};
use crate::streams::id::Id;
use crate::streams::stream::Stream;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

/// Most bytes of effects for changing a pending entry, besides the consumer's name: its two records, and the previous owner's record.
pub(super) const PENDING_EFFECT_BYTES: u64 = 3 * (EFFECT_BYTES + 32);

/// A group that is being changed. Its record and those of consumers are written by `commit`.
pub(in crate::streams) struct Editor<'s> {
    pub(super) stream: &'s Stream,
    pub(super) name: Bytes,
    before: Option<Group>,
    pub(in crate::streams) group: Group,
    /// Cached consumers: the stored and the updated state.
    consumers: BTreeMap<Bytes, (Option<Consumer>, Consumer)>,
    /// Whether `group.first_pending` is only a lower bound, which `commit` must recompute.
    first_pending_stale: bool,
    /// Entries that `commit` appends to the dead-letter stream.
    pub(super) dead_letter_batch: DeadLetterBatch,
}

impl<'s> Editor<'s> {
    /// The group of this name; `None` when there is none.
    pub(in crate::streams) fn open(stream: &'s Stream, ctx: &Ctx<'_>, name: &Bytes) -> Outcome<Option<Editor<'s>>> {
        Ok(stream.group(ctx, name)?.map(|group| Editor::of(stream, name.clone(), Some(group.clone()), group)))
    }

    /// All groups of a stream.
    pub(super) fn all(stream: &'s Stream, ctx: &Ctx<'_>) -> Outcome<Vec<Editor<'s>>> {
        let groups = stream.groups(ctx)?.into_iter();
        Ok(groups.map(|(name, group)| Editor::of(stream, name, Some(group.clone()), group)).collect())
    }

    /// A new group whose last delivered ID is `last`. The name must be unused.
    pub(in crate::streams) fn create(
        stream: &'s Stream,
        ctx: &mut Ctx<'_>,
        name: &Bytes,
        last: Id,
        read: Option<u64>,
    ) -> Outcome<Editor<'s>> {
        check_name(ctx.env, "consumer group name", name)?;
        let number = ctx.staging()?.allocate_version()?;
        let (first_pending, policy) = (Id::MIN, Policy::default());
        let group = Group { number, last, first_pending, read, pending: 0, consumers: 0, policy };
        Ok(Editor::of(stream, name.clone(), None, group))
    }

    fn of(stream: &'s Stream, name: Bytes, before: Option<Group>, group: Group) -> Editor<'s> {
        let (consumers, dead_letter_batch) = (BTreeMap::new(), DeadLetterBatch::default());
        Editor { stream, name, before, group, consumers, first_pending_stale: false, dead_letter_batch }
    }

    pub(in crate::streams) fn consumer(&mut self, ctx: &Ctx<'_>, name: &Bytes) -> Outcome<Option<&mut Consumer>> {
        Ok(match self.consumers.entry(name.clone()) {
            Entry::Occupied(found) => Some(&mut found.into_mut().1),
            Entry::Vacant(place) => self
                .stream
                .consumer(ctx, &self.group, name)?
                .map(|consumer| &mut place.insert((Some(consumer), consumer)).1),
        })
    }

    /// Creates a consumer unless it exists. Returns whether it was created.
    pub(in crate::streams) fn create_consumer(&mut self, ctx: &mut Ctx<'_>, name: &Bytes) -> Outcome<bool> {
        if self.consumer(ctx, name)?.is_some() {
            return Ok(false);
        }
        check_name(ctx.env, "consumer name", name)?;
        let number = ctx.staging()?.allocate_version()?;
        let consumer = Consumer { number, seen_ms: ctx.env.now_ms, active_ms: None, pending: 0 };
        self.consumers.insert(name.clone(), (None, consumer));
        self.group.consumers += 1;
        Ok(true)
    }

    /// Sets a consumer's seen time to the current time, creating the consumer if needed.
    pub(in crate::streams) fn mark_seen(&mut self, ctx: &mut Ctx<'_>, name: &Bytes) -> Outcome<()> {
        if self.create_consumer(ctx, name)? {
            self.stream.notify(ctx, "xgroup-createconsumer")?;
        }
        let now_ms = ctx.env.now_ms;
        self.with(ctx, name, |consumer| consumer.seen_ms = now_ms)
    }

    /// Sets a consumer's active time to the current time.
    pub(in crate::streams) fn mark_active(&mut self, ctx: &Ctx<'_>, name: &Bytes) -> Outcome<()> {
        let now_ms = ctx.env.now_ms;
        self.with(ctx, name, |consumer| consumer.active_ms = Some(now_ms))
    }

    /// Sets a consumer's seen and active times.
    pub(in crate::streams) fn set_times(
        &mut self,
        ctx: &Ctx<'_>,
        name: &Bytes,
        seen_ms: u64,
        active_ms: Option<u64>,
    ) -> Outcome<()> {
        self.with(ctx, name, |consumer| (consumer.seen_ms, consumer.active_ms) = (seen_ms, active_ms))
    }

    fn with(&mut self, ctx: &Ctx<'_>, name: &Bytes, change: impl FnOnce(&mut Consumer)) -> Outcome<()> {
        if let Some(consumer) = self.consumer(ctx, name)? {
            change(consumer);
        }
        Ok(())
    }

    pub(in crate::streams) fn pending(&self, ctx: &Ctx<'_>, id: Id) -> Outcome<Option<Pending>> {
        self.stream.pending(ctx, &self.group, id)
    }

    /// Writes a pending entry, replacing `old` if it was already pending. Its consumer must exist.
    pub(in crate::streams) fn put_pending(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: Id,
        old: Option<&Pending>,
        new: &Pending,
    ) -> Outcome<()> {
        if old.is_none_or(|old| old.consumer != new.consumer) {
            debug_assert!(
                self.consumers.contains_key(&new.consumer),
                "a consumer is created before it gets a pending entry"
            );
            if let Some(old) = old {
                self.disown(ctx, id, &old.consumer)?;
            }
            let (stream, group) = (self.stream, self.group.number);
            if let Some(consumer) = self.consumer(ctx, &new.consumer)? {
                consumer.pending += 1;
                let key = owned(&stream.owned_key(group, consumer, id));
                ctx.staging()?.put(key, Bytes::new());
            }
        }
        if old.is_none() {
            if self.group.pending == 0 || id <= self.group.first_pending {
                (self.group.first_pending, self.first_pending_stale) = (id, false);
            }
            self.group.pending += 1;
        }
        ctx.staging()?.put(owned(&self.stream.pending_key(&self.group, id)), new.encode().into());
        Ok(())
    }

    /// Removes an entry from the pending list.
    pub(in crate::streams) fn remove_pending(&mut self, ctx: &mut Ctx<'_>, id: Id, old: &Pending) -> Outcome<()> {
        self.disown(ctx, id, &old.consumer)?;
        ctx.staging()?.delete(owned(&self.stream.pending_key(&self.group, id)));
        self.group.pending = self.group.pending.saturating_sub(1);
        self.first_pending_stale |= id == self.group.first_pending;
        Ok(())
    }

    /// Removes an entry from the pending list. Returns whether it was pending.
    pub(super) fn acknowledge(&mut self, ctx: &mut Ctx<'_>, id: Id) -> Outcome<bool> {
        let Some(pending) = self.pending(ctx, id)? else { return Ok(false) };
        self.remove_pending(ctx, id, &pending)?;
        Ok(true)
    }

    fn disown(&mut self, ctx: &mut Ctx<'_>, id: Id, consumer: &Bytes) -> Outcome<()> {
        let (stream, group) = (self.stream, self.group.number);
        if let Some(consumer) = self.consumer(ctx, consumer)? {
            consumer.pending = consumer.pending.saturating_sub(1);
            let key = owned(&stream.owned_key(group, consumer, id));
            ctx.staging()?.delete(key);
        }
        Ok(())
    }

    /// Removes a consumer and its pending entries. Returns their number.
    pub(in crate::streams) fn remove_consumer(&mut self, ctx: &mut Ctx<'_>, name: &Bytes) -> Outcome<u64> {
        let Some(consumer) = self.consumer(ctx, name)?.copied() else { return Ok(0) };
        check_effects(consumer.pending, b"")?;
        let ids = self.stream.owned(ctx, &self.group, &consumer, (Id::MIN, Id::MAX), u64::MAX)?;
        for id in ids {
            if let Some(pending) = self.pending(ctx, id)? {
                self.remove_pending(ctx, id, &pending)?;
            }
        }
        ctx.staging()?.delete(owned(&self.stream.consumer_key(&self.group, name)));
        self.consumers.remove(name);
        self.group.consumers = self.group.consumers.saturating_sub(1);
        Ok(consumer.pending)
    }

    /// Removes the group. Its other records are deleted in the background, which is safe because group numbers are never reused.
    pub(in crate::streams) fn destroy(self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        ctx.staging()?.delete(owned(&self.stream.key(Part::Group, &[&self.name])));
        let pending = [Part::Pending, Part::Owned];
        let parts = std::iter::once(Part::Consumer).chain(pending.into_iter().filter(|_| self.group.pending > 0));
        for part in parts.filter(|_| self.group.consumers > 0) {
            let start = self.stream.key(part, &[&self.group.number.to_be_bytes()]);
            ctx.staging()?.put_garbage_span(&start, owned(&successor(&start)));
        }
        Ok(())
    }

    /// Writes the changed group and consumer records, and the dead letters.
    pub(in crate::streams) fn commit(mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        self.append_dead_letters(ctx)?;
        if self.group.pending == 0 {
            self.group.first_pending = Id::MIN;
        } else if self.first_pending_stale {
            let mut first = self.group.first_pending;
            self.stream.each_pending(ctx, &self.group, (Id::MIN, Id::MAX), false, |id, _| {
                first = id;
                ControlFlow::Break(())
            })?;
            self.group.first_pending = first;
        }
        if self.before.as_ref() != Some(&self.group) {
            let key = owned(&self.stream.key(Part::Group, &[&self.name]));
            ctx.staging()?.put(key, self.group.encode().into());
        }
        for (name, (before, consumer)) in &self.consumers {
            if *before != Some(*consumer) {
                let key = owned(&self.stream.consumer_key(&self.group, name));
                ctx.staging()?.put(key, consumer.encode().into());
            }
        }
        Ok(())
    }
}

/// How many pending entries of a consumer one log entry can change.
pub(in crate::streams) fn pending_changes_max(consumer: &[u8]) -> u64 {
    EFFECTS_LIMIT_BYTES as u64 / (PENDING_EFFECT_BYTES + consumer.len() as u64)
}

/// Refuses to change more pending entries than one log entry can hold.
pub(in crate::streams) fn check_effects(entries: u64, consumer: &[u8]) -> Outcome<()> {
    if entries > pending_changes_max(consumer) { fail(EFFECTS_TOO_LARGE) } else { Ok(()) }
}
