//! Installs a committed transaction's changes in a shard, with the bookkeeping of any other write.

use super::Changes;
use super::changes::Operation;
use super::fetch::{Entry, stored_key};
use super::transfer::{Original, StagedCopy};
use crate::ctx::Ctx;
use crate::env::Env;
use crate::notifications::Notice;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::{self, Home, Kind, Name, Record, damaged};
use crate::reply::{Outcome, Stop};
use crate::{DATABASES_MAX, dispatch, eviction, scripting};
use bytes::Bytes;
use command::{Command, Reply};
use std::collections::BTreeSet;
use storage::{EngineError, PREFETCH_KEYS};

/// Where the version lies in the key of a Sub record: behind kind, keyspace and slot. A Garbage record has one byte more.
const VERSION_AT: usize = 1 + 4 + 2;

impl ProposalBuilder {
    /// Installs the coordinator's own changes, and publishes the transaction's messages with them.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn install(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        changes: Changes,
        notices: Vec<Notice>,
    ) -> Result<(), EngineError> {
        self.run(on, env, |ctx| {
            let empties_caches = changes.operations.iter().any(Operation::replaces_keys);
            install(ctx, changes)?;
            let staging = ctx.staging()?;
            if empties_caches {
                staging.note_all();
            }
            notices.into_iter().for_each(|notice| staging.publish(notice));
            Ok(Reply::Null)
        })?;
        Ok(())
    }
}

pub(super) fn install(ctx: &mut Ctx<'_>, changes: Changes) -> Result<(), EngineError> {
    try_install(ctx, changes).map_err(|stop| match stop {
        Stop::Engine(error) => error,
        Stop::Reply(_) => damaged("the changes of a transaction cannot be installed"),
    })
}

fn try_install(ctx: &mut Ctx<'_>, changes: Changes) -> Outcome<()> {
    let staging = ctx.staging()?;
    staging.draft.touched.iter_mut().for_each(|touched| touched.by = changes.writer());
    // The run has produced the keyspace events.
    let notices = staging.draft.notices.len();
    // The coordinator alone tells tracking clients of a flush. Their reads here wait for the lock until now.
    let touched = (staging.draft.touched.take(), staging.draft.has_touched);
    for Operation { db, args } in changes.operations {
        (ctx.env.db, ctx.env.databases) = (db as u16, DATABASES_MAX);
        dispatch::run(ctx, &Command::parse(args.into_iter().collect()).map_err(Stop::Reply)?)?;
    }
    let draft = &mut ctx.staging()?.draft;
    (draft.touched, draft.has_touched) = touched;
    ctx.touches = true;
    let shift = ctx.staging()?.next_version()?.saturating_sub(changes.first_version);
    ctx.staging()?.raise_next_version(changes.next_version + shift)?;
    let (now_ms, adopted) = (ctx.env.now_ms, &mut ctx.staging()?.overlay.numbers.adopted);
    changes.copies.iter().for_each(|copy| adopted.add(copy.version, copy.bytes, now_ms));
    let (first_version, copies, originals) = (changes.first_version, changes.copies, changes.originals);
    let mut installer = Installer { first_version, shift, copies, originals, garbage: BTreeSet::new() };
    changes.entries.chunks(PREFETCH_KEYS).try_for_each(|entries| installer.install_all(ctx, entries))?;
    let staging = ctx.staging()?;
    changes.touched.iter().for_each(|key| staging.touch(key.db(), &key.name));
    staging.draft.notices.truncate(notices);
    Ok(())
}

fn is_meta(entry: &Entry) -> bool {
    entry.key.first() == Some(&(Kind::Meta as u8))
}

struct Installer {
    /// Versions from here on are raised by `shift`, above those that the shard has allocated since its grant.
    first_version: u64,
    shift: u64,
    /// These keep the versions under which they were staged.
    copies: Vec<StagedCopy>,
    originals: Vec<Original>,
    /// The keys of the Garbage records so far.
    garbage: BTreeSet<Bytes>,
}

impl Installer {
    fn version(&self, version: u64) -> u64 {
        match self.copies.iter().find(|copy| copy.run_version == version) {
            Some(copy) => copy.version,
            None if version < self.first_version => version,
            None => version + self.shift,
        }
    }

    /// The key with the shard's version in place of the run's, which lies at `at`.
    fn renumbered(&self, key: &[u8], at: usize) -> Outcome<Bytes> {
        let mut key = key.to_vec();
        let field =
            key.get_mut(at..).and_then(<[u8]>::first_chunk_mut).ok_or_else(|| damaged("a key without a version"))?;
        *field = self.version(u64::from_be_bytes(*field)).to_be_bytes();
        Ok(key.into())
    }

    fn install_all(&mut self, ctx: &mut Ctx<'_>, entries: &[Entry]) -> Outcome<()> {
        let mut names = Vec::with_capacity(entries.len());
        for entry in entries.iter().filter(|entry| is_meta(entry)) {
            let (key, db) = stored_key(ctx, &entry.key)?;
            names.push(records::meta_of_locator(db, &key[1..]));
        }
        ctx.prefetch(&names);
        let mut names = names.iter();
        entries.iter().try_for_each(|entry| match is_meta(entry).then(|| names.next()).flatten() {
            Some(name) => self.install_key(ctx, name, entry.value.as_ref()),
            None => self.install(ctx, entry.clone()),
        })
    }

    /// Installs any record but a Meta record.
    fn install(&mut self, ctx: &mut Ctx<'_>, Entry { key, value }: Entry) -> Outcome<()> {
        let (mut key, db) = stored_key(ctx, &key)?;
        let kind = key.first().copied();
        let is = |other: Kind| kind == Some(other as u8);
        if is(Kind::Sub) || is(Kind::Garbage) {
            key = self.renumbered(&key, VERSION_AT + usize::from(is(Kind::Garbage)))?;
        }
        match value {
            // The cache evicts by itself.
            value if is(Kind::Script) => value.map_or(Ok(()), |value| scripting::adopt_script(ctx, &key, &value))?,
            Some(mut end) if is(Kind::Garbage) => {
                if !end.is_empty() {
                    end = self.renumbered(&records::in_keyspace(&end, ctx.keyspace(db)?), VERSION_AT)?;
                }
                self.garbage.insert(key.clone());
                ctx.staging()?.put_garbage_until(key, end);
            }
            Some(value) => {
                scripting::reset_library(ctx, &key, &value);
                ctx.staging()?.put(key, value)
            }
            None => ctx.staging()?.delete(key),
        }
        Ok(())
    }

    fn install_key(&self, ctx: &mut Ctx<'_>, name: &Name, value: Option<&Bytes>) -> Outcome<()> {
        let old = ctx.get(name.record())?.as_ref().map(Record::decode).transpose()?;
        if let Some(old) = &old
            && let Some(home) = old.home()?
        {
            ctx.staging()?.overlay.numbers.outlines.forget(name, home);
            if self.garbage.contains(&records::garbage_collection(&records::sub_prefix(
                name.keyspace(),
                home.slot,
                home.version,
            ))) {
                let original = self.originals.iter().find(|original| original.version == home.version);
                eviction::discarded(ctx, name, old, original.map(|original| original.bytes))?;
            }
        }
        let Some(new) = value.map(Record::decode).transpose()? else {
            return match old {
                Some(old) => ctx.detach(name, &old),
                None => ctx.touch(name),
            };
        };
        let Some(home) = new.home()? else { return ctx.update(name, old.as_ref(), new.head, &[&new.body]) };
        assert_eq!(home.slot, name.slot(), "a key's Sub records lie in its own slot");
        let home = Home { version: self.version(home.version), ..home };
        ctx.update(name, old.as_ref(), new.head, &[&home.encode(), &new.body[Home::LEN..]])
    }
}
