//! Takes a standby to the next restore point of its source: through the log if it can, or else by loading new shards.

use super::checkpoint::{Checkpoint, Position, SystemShard};
use super::epoch::{EpochWriter, Mirrors};
use crate::erasures::SourceErasures;
use crate::{Control, Error, Options, request};
use backup::{Archive, Cursor, Plan, Step, StoreError, Timeline};
use shredding::{KeyStore, LogOpener};
use std::time::{Duration, Instant};
use stdx::{ShardId, WallMs};
use storage::Batch;

/// A step is read whole before any of it is sent, so that a failure of the store leaves the standby at a restore point.
const STEP_BYTES_MAX: usize = 256 << 20;

/// What an attempt to follow the log came to.
enum Followed {
    Advanced,
    AtEnd,
    /// The shards have to be loaded again, for this reason.
    Broken(String),
}

/// The entries of a step, in order; or why the log cannot be followed.
type Entries = Result<Vec<(ShardId, Batch)>, &'static str>;

/// The archive that a standby follows.
pub struct Source<'a> {
    archive: &'a Archive,
    control: &'a Control,
    keys: Option<KeyStore>,
    opener: LogOpener,
    /// When the standby last reached a new restore point.
    advanced_at: Instant,
}

impl<'a> Source<'a> {
    /// Checks that the archive is that of the cluster `source`, and that the keys open it.
    pub fn open(archive: &'a Archive, source: u64, options: &Options, control: &'a Control) -> Result<Self, Error> {
        if archive.check_owner(source) == Err(backup::Error::Foreign) {
            return Err(another_source());
        }
        let timeline = archive.newest_schedule()?;
        archive.check_key(&timeline)?;
        if timeline.summary.subject_keys.is_some() && options.subject_keys.is_none() {
            return Err(Error::Usage(
                "these backups need their subject keys; name them with --subject-keys URL".into(),
            ));
        }
        let keys = options.subject_keys.clone().map(|store| KeyStore::open(store, source)).transpose()?;
        Ok(Source { archive, control, keys, opener: LogOpener::default(), advanced_at: Instant::now() })
    }

    /// Takes one step, and returns whether the standby is then at the end of `timeline`.
    ///
    /// An erasure after that end is waited for up to `erasure_wait`, because the log applies it more cheaply than a reload.
    pub fn advance(
        &mut self,
        writer: &mut EpochWriter<'_>,
        timeline: &Timeline,
        erasure_wait: Duration,
    ) -> Result<bool, Error> {
        let reached = writer.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.position.cursor.time_ms);
        // After the timeline was read, so that the keys are at least as new as its entries.
        let shredded = self.keys.as_ref().map(|keys| self.opener.refresh(keys, WallMs(reached))).transpose()?;
        let shredded_ms = shredded.flatten().map_or(0, |time| time.0);
        if let Some(checkpoint) = writer.checkpoint.clone() {
            let lacks_erasure = shredded_ms > checkpoint.position.erased_ms.max(reached);
            let why = match self.follow(writer, timeline, checkpoint) {
                Ok(Followed::Advanced) => return Ok(false),
                Ok(Followed::AtEnd) if lacks_erasure && self.advanced_at.elapsed() >= erasure_wait => {
                    "the source has erased subjects after its last restore point".to_owned()
                }
                Ok(Followed::AtEnd) => return Ok(true),
                Ok(Followed::Broken(why)) => why,
                Err(Error::Backup(
                    error @ (backup::Error::Damaged { .. }
                    | backup::Error::Store(StoreError::NotFound(_) | StoreError::Archived(_))),
                )) => error.to_string(),
                Err(error) => return Err(error),
            };
            self.control.announce(format!("Loading all data again: {why}."));
        }
        self.reload(writer, timeline, shredded_ms).map(|()| false)
    }

    fn follow(
        &mut self,
        writer: &mut EpochWriter<'_>,
        timeline: &Timeline,
        from: Checkpoint,
    ) -> Result<Followed, Error> {
        let Position { cursor, mirrors, has_subject_keys, .. } = &from.position;
        if from.position.history != self.archive.chosen() {
            return Ok(Followed::Broken(format!("the standby has followed history {}", from.position.history)));
        }
        let has_more = timeline.summary.until_ms > cursor.time_ms;
        if timeline.name < cursor.timeline && !has_more {
            let why = format!("the archive has lost timeline {}, which the standby follows", cursor.timeline);
            return Err(backup::Error::NotRestorable(why).into());
        }
        if timeline.name != cursor.timeline {
            let why = timeline.summary.gap.as_deref().unwrap_or("a new schedule has begun");
            return Ok(Followed::Broken(stdx::escape(why).to_string()));
        }
        if *has_subject_keys != self.keys.is_some() {
            return Ok(Followed::Broken("--subject-keys was added or left out".to_owned()));
        }
        let Some(step) = self.archive.step(timeline, cursor, &from.map)? else {
            // A job that finds its destination emptied begins again, under the same name.
            return Ok(if has_more { Followed::Broken("the archive has begun anew".into()) } else { Followed::AtEnd });
        };
        if let Some(shard) = step.missing.first() {
            return Ok(Followed::Broken(format!("the archive no longer has the log of shard {}", shard.0)));
        }
        if step.plan.map.cluster_version > from.map.cluster_version {
            writer.target_for(&step.plan)?;
        }
        match self.read(&step.plan, mirrors)? {
            Ok(entries) => self.apply(writer, from, step, entries).map(|()| Followed::Advanced),
            Err(why) => Ok(Followed::Broken(why.to_owned())),
        }
    }

    /// Reads the entries of the system shard and of the shards that have mirrors.
    fn read(&mut self, plan: &Plan, mirrors: &Mirrors) -> Result<Entries, Error> {
        let plan = plan.filter(|shard| shard == ShardId::SYSTEM || mirrors.contains_key(&shard.0));
        let (mut entries, mut bytes): (Entries, usize) = (Ok(Vec::new()), 0);
        self.archive.replay(&plan, &mut |shard, entry, _| {
            let Ok(read) = &mut entries else { return Ok(()) };
            bytes += entry.size();
            let is_sealed = self.keys.is_some() && shard != ShardId::SYSTEM;
            let opened = if is_sealed { self.opener.open::<Error>(entry)? } else { Some(entry) };
            match opened {
                Some(_) if bytes > STEP_BYTES_MAX => entries = Err("too much log lies between two restore points"),
                Some(entry) => read.push((shard, entry)),
                None => entries = Err("the source has erased subjects, and destroyed the keys to their log entries"),
            }
            self.control.check()
        })?;
        Ok(entries)
    }

    fn apply(
        &mut self,
        writer: &mut EpochWriter<'_>,
        mut from: Checkpoint,
        Step { plan, cursor, .. }: Step,
        entries: Vec<(ShardId, Batch)>,
    ) -> Result<(), Error> {
        let (mut next, indexes) = (from.clone(), cursor.indexes());
        next.position.mirrors.retain(|shard, _| indexes.contains_key(shard));
        next.position.erased_ms = next.position.erased_ms.max(self.erased_by(plan.time)?);
        if plan.shards.iter().any(|s| s.id != ShardId::SYSTEM && !next.position.mirrors.contains_key(&s.id.0)) {
            let new = writer.arrange(&plan, &next.position.mirrors)?;
            self.load(writer, &plan.filter(|shard| new.contains_key(&shard.0)), new, &mut next)?;
        }
        // A follower that is told to stop leaves the shards at a restore point.
        let _deferred = self.control.defer_stop();
        if entries.iter().any(|(shard, _)| *shard != ShardId::SYSTEM) {
            next.position.sent_ms = next.position.sent_ms.max(cursor.time_ms);
            from.position.sent_ms = next.position.sent_ms;
            writer.save(from)?;
        }
        writer.load(&mut next.position.mirrors, |loader, mirrors| {
            for (shard, mut entry) in entries {
                match mirrors.get(&shard.0) {
                    Some(mirror) if self.keys.is_some() => {
                        mirror.incomplete.filter(&mut entry);
                        loader.add_redacted(mirror.shard, &entry)?;
                    }
                    Some(mirror) => loader.add(mirror.shard, entry)?,
                    None => next.system.apply(&entry),
                }
            }
            Ok(())
        })?;
        (next.position.cursor, next.map) = (cursor, plan.map);
        self.arrive(writer, next)
    }

    /// Loads the end of a timeline into new shards, without the subjects that were shredded by `shredded_ms`.
    fn reload(&mut self, writer: &mut EpochWriter<'_>, timeline: &Timeline, shredded_ms: u64) -> Result<(), Error> {
        self.control.set_phase("Reading the catalog");
        let plan = self.archive.plan_end(timeline)?;
        if plan.map.backups.source != writer.identity.source {
            return Err(another_source());
        }
        let position = Position {
            cursor: Cursor::after(&plan),
            history: self.archive.chosen(),
            mirrors: Mirrors::new(),
            sent_ms: 0,
            erased_ms: shredded_ms.max(self.erased_by(plan.time)?),
            has_subject_keys: self.keys.is_some(),
            incomplete_keys: 0,
            is_final: false,
        };
        let mut next = Checkpoint { position, map: plan.map.clone(), system: SystemShard::default() };
        let new = writer.arrange(&plan, &Mirrors::new())?;
        self.load(writer, &plan, new, &mut next)?;
        self.arrive(writer, next)
    }

    /// Loads empty mirrors as a restore does, and adds them to a checkpoint.
    fn load(
        &self,
        writer: &EpochWriter<'_>,
        plan: &Plan,
        mut new: Mirrors,
        next: &mut Checkpoint,
    ) -> Result<(), Error> {
        self.control.set_plan(plan.time, plan.bytes);
        self.control.set_done(0);
        self.control.set_phase("Loading");
        let erasures = SourceErasures::open(self.archive, plan, writer.options)?;
        let selections = request::selections(plan, writer.options)?;
        writer.load(&mut new, |loader, mirrors| {
            let apply = &mut |source: ShardId, batch: Batch, done| {
                self.control.set_done(done);
                if let Some(mirror) = mirrors.get_mut(&source.0) {
                    mirror.incomplete.observe(&batch);
                    loader.add(mirror.shard, batch)?;
                } else {
                    next.system.apply(&batch);
                }
                self.control.check()
            };
            if self.keys.is_none() {
                // The log that follows is applied as it is, so it needs the source's very records.
                return self.archive.replay(plan, apply);
            }
            let left_out = erasures.replay(self.archive, plan, &selections, writer.connection, apply)?;
            next.position.incomplete_keys += left_out.incomplete_keys;
            Ok(())
        })?;
        next.position.mirrors.append(&mut new);
        Ok(())
    }

    fn arrive(&mut self, writer: &mut EpochWriter<'_>, mut next: Checkpoint) -> Result<(), Error> {
        next.system.drop_history();
        writer.save(next)?;
        self.advanced_at = Instant::now();
        Ok(())
    }

    /// The time of the source's latest erasure, if its log has that by `time`; otherwise 0.
    fn erased_by(&self, time: WallMs) -> Result<u64, Error> {
        Ok(self.archive.erasures()?.into_values().filter(|erased| *erased <= time).max().map_or(0, |erased| erased.0))
    }
}

fn another_source() -> Error {
    Error::Usage("this cluster is the standby of another cluster than the one that wrote these backups".to_owned())
}
