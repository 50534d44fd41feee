//! Carries out the tasks of a job on one node.

use crate::catalog::{Chunk, LogObject, Object, Position, Round, Summary};
use crate::envelope::{self, FORMAT, SEALED_FORMAT, SealingKey, UNSEALED_FORMAT};
use crate::task::{Done, Failure, Outcome, Place, Task, Work};
use crate::{Archive, Error, StoreError, Timeline, body, layout};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::HistoryId;
use encryption::{MasterKey, SECRET_BYTES, Salt};
use std::collections::BTreeMap;
use stdx::ShardId;
use storage::Batch;
use storage::source::{Scanned, Sealer, Source};

/// A log object is closed at this size; one entry may exceed it.
const LOG_OBJECT_BYTES: usize = 16 << 20;
const LATER_VERSION: &str = "the archive was written at a later cluster version, by a copy of this cluster or before it was \
                             reverted; finalize the upgrade, or choose another destination";

/// Writes the objects of one job.
#[derive(Debug)]
pub struct Writer {
    archive: Archive,
    source: u64,
    job: u32,
    compress: bool,
    key: Option<SealingKey>,
}

impl Writer {
    /// A writer for a job of the cluster `source`. With a master key, objects are sealed with `secret`, which must be random.
    ///
    /// # Errors
    /// The destination is not that cluster's, or the master key does not wrap.
    pub fn new(
        archive: Archive,
        (source, job): (u64, u32),
        compress: bool,
        key: Option<(&dyn MasterKey, [u8; SECRET_BYTES])>,
    ) -> Result<Writer, Error> {
        archive.check_claim(source)?;
        let key = key.map(|(master, secret)| SealingKey::new(master, secret)).transpose()?;
        Ok(Writer { archive, source, job, compress, key })
    }

    /// See [`Archive::refresh`].
    ///
    /// # Errors
    /// As there.
    pub fn refresh(&self) -> Result<(), Error> {
        self.archive.refresh(self.source)
    }

    /// Does a task. `salt` must be random.
    ///
    /// # Errors
    /// What the job has to know about the failure.
    pub fn execute(&self, task: Task, source: &dyn Source, salt: Salt) -> Result<Outcome, Failure> {
        if !matches!(task.0, Work::Copy { .. } | Work::Archive { .. } | Work::Compare { .. } | Work::Survey { .. }) {
            self.archive.check_fence(self.source)?;
        }
        let format = if source.sealer().is_some() { SEALED_FORMAT } else { UNSEALED_FORMAT };
        let result = match task.0 {
            Work::Resume => match self.archive.resume(HistoryId::FIRST, self.job)? {
                Done::Resumed { summary, .. } if summary.stamp.is_some() => {
                    return Err(Failure::Transient(LATER_VERSION.into()));
                }
                resumed => resumed,
            },
            Work::Inspect { cluster, displaced } => {
                Done::Inspected(Box::new(self.archive.inspect(self.job, &cluster, displaced.as_ref())?))
            }
            Work::Compare { timeline, round, ends } => {
                let compare = |shard, end| self.archive.compare((&timeline, round), source, ShardId(shard), end);
                Done::Compared(ends.into_iter().map(|(shard, end)| (shard, compare(shard, end))).collect())
            }
            Work::Fork(fork) => self.archive.fork(self.job, &fork).map(|()| Done::Finished)?,
            Work::Survey { history, unless } => Done::Surveyed(self.archive.survey(history, unless)?),
            Work::Copy { place, shard, key, min_index, max_bytes } => {
                let from = STANDARD.decode(key).map_err(|_| Failure::Permanent("a key does not decode".into()))?;
                let mut raw = Vec::new();
                let visit = &mut |key: &[u8], value: &[u8]| body::put_record(&mut raw, key, value);
                let scanned = source.records(ShardId(shard), &from, min_index, max_bytes as usize, visit);
                let Scanned { index, term, next_key, left_bytes } = scanned.map_err(Failure::Replica)?;
                let chunk =
                    Chunk { shard, index, last: next_key.is_none(), object: self.upload(format, place, &raw, salt)? };
                let (time_ms, next_key) =
                    (source.time_ms(ShardId(shard), index), next_key.map(|key| STANDARD.encode(key)));
                Done::Copied { chunk, term: Some(term), time_ms, next_key, left_bytes }
            }
            Work::Archive { place, shards } => self.archive_logs(format, place, &shards, source, salt)?,
            Work::Commit { place, summary, mut round } => {
                source.sealer().into_iter().for_each(|sealer| round.redact(sealer));
                // Rounds have stamps from cluster version 26 on.
                let format = if summary.stamp.is_some() { FORMAT } else { format };
                self.commit(format, place, summary, &round, salt)?
            }
            Work::Prune { place, horizon_ms, released } => {
                self.archive.prune(place.id_of(self.job), (place.round, horizon_ms), &released)?;
                Done::Finished
            }
            Work::Probe { place } => {
                Done::Probed { exists: self.archive.has_round(&place.timeline_of(self.job), place.round)? }
            }
            Work::Prove { head, summary, budget_bytes } => {
                let dice = xxhash_rust::xxh3::xxh3_64(&salt.0);
                Done::Proved(self.archive.prove(&self.timeline(head, summary), budget_bytes, dice)?)
            }
            Work::Merge { head, summary, rounds } => {
                self.archive.merge(&self.timeline(head, summary), rounds)?;
                Done::Finished
            }
        };
        Ok(Outcome { result, key: self.key.as_ref().map(|key| key.master_key.clone()) })
    }

    fn timeline(&self, head: Place, summary: Summary) -> Timeline {
        Timeline { name: head.timeline_of(self.job), head: head.round, damage: None, summary }
    }

    fn archive_logs(
        &self,
        format: u32,
        place: Place,
        wanted: &[(u32, Position, Position)],
        source: &dyn Source,
        salt: Salt,
    ) -> Result<Done, Error> {
        let (mut raw, mut spans, mut shards) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for (shard, after, last) in wanted {
            let Some(room) = LOG_OBJECT_BYTES.checked_sub(raw.len()) else { break };
            let visit = &mut |index, stamp_ms, batch: &Batch| body::put_entry(&mut raw, *shard, index, stamp_ms, batch);
            let reached = source.entries(ShardId(*shard), *after, *last, room, visit);
            spans.extend(reached.iter().map(|reached| (*shard, (after.index, reached.index))));
            shards.insert(*shard, reached);
        }
        let time_of = |(shard, (_, last)): (&u32, &(u64, u64))| Some((*shard, source.time_ms(ShardId(*shard), *last)?));
        let times_ms = spans.iter().filter_map(time_of).collect();
        let object = (!spans.is_empty()).then(|| self.upload(format, place, &raw, salt)).transpose()?;
        Ok(Done::Archived { log: object.map(|object| LogObject { spans, object }), shards, times_ms })
    }

    fn commit(&self, format: u32, place: Place, summary: Summary, round: &Round, salt: Salt) -> Result<Done, Error> {
        let name = layout::round(&place.timeline_of(self.job), place.round);
        let json = serde_json::to_vec(round).expect("numbers and strings always have a JSON form");
        let key = self.key.as_ref().map(|key| (key, salt));
        let bytes = envelope::seal(format, &name, &json, Some(summary.clone()), self.compress, key);
        match self.archive.store.create(&name, bytes) {
            Err(StoreError::Exists(_)) if summary.stamp.is_some() && self.has_committed(place, &summary, round)? => {}
            created => created?,
        }
        Ok(Done::Finished)
    }

    /// Whether an earlier attempt has created this very round, although it seemed to fail.
    fn has_committed(&self, place: Place, summary: &Summary, round: &Round) -> Result<bool, Error> {
        let stored =
            self.archive.timeline_at(place.timeline_of(self.job), place.round).and_then(|stored| match stored {
                Some(stored) if stored.summary == *summary => Ok(self.archive.newest_round(&stored)? == *round),
                _ => Ok(false),
            });
        match stored {
            Err(Error::Damaged { .. }) => Ok(false),
            // The summaries are equal, and the master key has been replaced since.
            Err(error @ Error::Key(_)) if !error.is_transient() => Ok(true),
            stored => stored,
        }
    }

    fn upload(&self, format: u32, place: Place, raw: &[u8], salt: Salt) -> Result<Object, Error> {
        let token = xxhash_rust::xxh3::xxh3_64(&salt.0);
        let name = layout::data(&place.timeline_of(self.job), place.round, token);
        let bytes = envelope::seal(format, &name, raw, None, self.compress, self.key.as_ref().map(|key| (key, salt)));
        let stored_bytes = bytes.len() as u64;
        self.archive.store.put(&name, bytes)?;
        Ok(Object { round: place.round, token, stored_bytes, raw_bytes: raw.len() as u64 })
    }
}

impl Round {
    /// Cuts the names out of the positions where copying goes on. A job that resumes there copies some records twice, which the log
    /// repairs like any other difference between chunks.
    fn redact(&mut self, sealer: &dyn Sealer) {
        for next_key in self.tracks.values_mut().filter_map(|track| track.next_key.as_mut()) {
            let key = STANDARD.decode(&next_key).unwrap_or_default();
            *next_key = STANDARD.encode(&key[..sealer.nameless_len(&key)]);
        }
    }
}
