//! The key of a hash, list, set or sorted set that a command changes: its old record, and how the new one is committed.

use crate::ctx::{Ctx, typed};
use crate::notifications::Event;
use crate::records::{Flags, Head, Home, Name, Record, Type};
use crate::reply::Outcome;

/// A collection's key, opened for writing.
pub(crate) struct OpenKey {
    pub(crate) name: Name,
    /// The META record before the change; `None` if the key was absent.
    pub(crate) old: Option<Record>,
    /// Whether the collection replaces the key's old value, of any type, and its expiry.
    replaces: bool,
}

impl OpenKey {
    /// Opens `user` to change its value; `WRONGTYPE` unless the key is absent or of type `kind`.
    pub(crate) fn open(ctx: &mut Ctx<'_>, user: &[u8], kind: Type) -> Outcome<OpenKey> {
        let name = ctx.name(user)?;
        let old = ctx.open(&name)?.map(|record| typed(record, kind)).transpose()?;
        Ok(OpenKey::of(name, old))
    }

    /// A key whose record the caller has read.
    pub(crate) fn of(name: Name, old: Option<Record>) -> OpenKey {
        OpenKey { name, old, replaces: false }
    }

    /// Opens `user` to replace its value and expiry.
    pub(crate) fn replacing(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<OpenKey> {
        let name = ctx.name(user)?;
        let old = ctx.open(&name)?;
        Ok(OpenKey { name, old, replaces: true })
    }

    /// The old record, unless it is replaced.
    fn kept(&self) -> Option<&Record> {
        self.old.as_ref().filter(|_| !self.replaces)
    }

    /// Whether the collection had `Flags::GREW` before the change.
    pub(crate) fn grew(&self) -> bool {
        self.kept().is_some_and(|old| old.head.flags.has(Flags::GREW))
    }

    /// Allocates the home for the sub-records of a collection that spills.
    pub(crate) fn new_home(&self, ctx: &mut Ctx<'_>) -> Outcome<Home> {
        Ok(Home { slot: self.name.slot(), version: ctx.staging()?.allocate_version()? })
    }

    /// The head of the new record. It has the old expiry, unless the value is replaced.
    pub(crate) fn head(&self, kind: Type, flags: Flags) -> Head {
        Head::new(kind, flags, self.kept().and_then(|old| old.head.expire_ms))
    }

    /// Writes the META record. If it is unchanged, at most sub-records were written, and the key is only touched.
    pub(crate) fn write(&self, ctx: &mut Ctx<'_>, head: Head, body: &[u8]) -> Outcome<()> {
        match self.old.as_ref() {
            old if self.replaces => ctx.replace(&self.name, old, head, &[body]),
            Some(old) if old.head == head && old.body == body => ctx.touch(&self.name),
            old => ctx.update(&self.name, old, head, &[body]),
        }
    }

    /// Deletes the key, if it exists, because the collection is empty. Publishes `event` unless the value was replaced.
    pub(crate) fn delete(&self, ctx: &mut Ctx<'_>, event: Event) -> Outcome<()> {
        let Some(old) = &self.old else { return Ok(()) };
        if !self.replaces {
            ctx.notify(event, &self.name)?;
        }
        ctx.remove(&self.name, old)
    }
}
