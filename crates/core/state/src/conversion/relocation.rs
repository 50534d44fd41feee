//! Moves the Sub records of a renamed collection to the slot of its key, in steps, while clients use it.
//!
//! The copy is garbage until the last step, so a failover or a restore deletes it. Its Garbage record has the original's prefix as its
//! value, by which a backup finds the owner.
//!
//! Invariant: behind the position the copy equals the original. Each write goes to both, and background deletion is suspended.

use crate::ctx::{Ctx, owned};
use crate::records::{self, Home, KeyBuf, Name, Record};
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use std::ops::ControlFlow;

/// A move in progress.
#[derive(Debug)]
pub(crate) struct Relocation {
    original: KeyBuf,
    copy: KeyBuf,
    home: Home,
    position: KeyBuf,
}

impl Relocation {
    fn key_in_copy(&self, key: &[u8]) -> Option<Bytes> {
        key.strip_prefix(&self.original[..]).map(|suffix| [&self.copy, suffix].concat().into())
    }
}

impl Staging<'_> {
    /// Repeats the change of a Sub record in the copy of its collection.
    #[cold]
    pub(crate) fn mirror(&mut self, key: &[u8], value: Option<&Bytes>) {
        if let Some(key) = self.overlay.numbers.relocation.as_ref().and_then(|relocation| relocation.key_in_copy(key)) {
            self.write_uncharged(key, value.cloned());
        }
    }
}

/// Copies about `bytes` of a collection, continuing `begun` if that is its move. Returns the move unless it is complete.
pub(super) fn step(
    ctx: &mut Ctx<'_>,
    (name, record, home): (&Name, &Record, Home),
    begun: Option<Box<Relocation>>,
    bytes: usize,
) -> Outcome<Option<Box<Relocation>>> {
    let original = records::sub_prefix(name.keyspace(), home.slot, home.version);
    let mut relocation = match begun.filter(|begun| begun.original == original && begun.home.slot == name.slot()) {
        Some(begun) => begun,
        None => {
            let home = Home { slot: name.slot(), version: ctx.staging()?.allocate_version()? };
            let copy = records::sub_prefix(name.keyspace(), home.slot, home.version);
            ctx.staging()?.put_garbage_until(records::garbage_collection(&copy), owned(&original));
            Box::new(Relocation { position: original.clone(), original, copy, home })
        }
    };
    let (mut page, mut size, mut next) = (Vec::new(), 0, None);
    ctx.scan(&relocation.position, &records::successor(&relocation.original), &mut |key, value| {
        if size >= bytes {
            next = Some(KeyBuf::from_slice(key));
            return ControlFlow::Break(());
        }
        size += key.len() + value.len();
        page.extend(relocation.key_in_copy(key).zip(Some(value.clone())));
        ControlFlow::Continue(())
    })?;
    let staging = ctx.staging()?;
    page.into_iter().for_each(|(key, value)| staging.write_uncharged(key, Some(value)));
    let Some(next) = next else { return switch(ctx, name, record, &relocation).map(|()| None) };
    relocation.position = next;
    Ok(Some(relocation))
}

/// Makes the copy the key's collection, and the original garbage.
fn switch(ctx: &mut Ctx<'_>, name: &Name, record: &Record, relocation: &Relocation) -> Outcome<()> {
    // The copy has the trimmed entries of a stream too.
    let (trimmed, mut spans) = (records::garbage_span(&relocation.original), Vec::new());
    ctx.scan(&trimmed, &records::successor(&trimmed), &mut |key, end| {
        spans.extend(relocation.key_in_copy(end).map(|end| ([&relocation.copy, &key[trimmed.len()..]].concat(), end)));
        ControlFlow::Continue(())
    })?;
    let staging = ctx.staging()?;
    spans.into_iter().for_each(|(start, end)| staging.put_garbage_span(&start, end));
    staging.delete(records::garbage_collection(&relocation.copy));
    staging.put_garbage(records::garbage_collection(&relocation.original));
    ctx.store(name, record.head.due_ms(), record.head, &[&relocation.home.encode(), &record.body[Home::LEN..]])
}
