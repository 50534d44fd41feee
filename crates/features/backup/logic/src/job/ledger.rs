//! The bookkeeping of one timeline: what is uploaded, which cuts that makes restorable, and the next round.

use super::cuts::Taken;
use crate::catalog::{
    Chunk, Cut, CutShard, EMPTY_INDEX, Full, GAP_MS, LogObject, Object, Position, Round, Summary, Track,
};
use crate::task::Place;
use cluster::{BackupSpec, ClusterMap, SiteState};
use std::collections::{BTreeMap, VecDeque};
use stdx::{Mono, ShardId};

/// The shards of all cuts that wait for the store. Beyond this, the cuts that lie closest together are dropped.
const PENDING_SHARDS_MAX: usize = 1 << 18;
const PAUSES_MAX: usize = 100;

/// See the module.
#[derive(Debug)]
pub struct Ledger {
    /// The round that is open.
    pub place: Place,
    pub summary: Summary,
    pub tracks: BTreeMap<u32, Track>,
    chunks: Vec<Chunk>,
    logs: Vec<LogObject>,
    pending: VecDeque<Taken>,
    /// The version of the last map that was written.
    map_version: Option<u64>,
    /// When this node took the newest recorded cut with every namespace.
    complete_at: Option<Mono>,
}

impl Ledger {
    /// A new timeline, which begins with a full backup.
    pub fn begin(place: Place, gap: Option<String>, spec: &BackupSpec, map: &ClusterMap, now_ms: u64) -> Ledger {
        let (scheduled, namespaces) = (spec.schedule.is_some(), spec.namespaces.clone());
        let summary =
            Summary { scheduled, namespaces, gap, subject_keys: spec.subject_keys.clone(), ..Summary::default() };
        let mut ledger = Ledger::resume(place, summary, BTreeMap::new());
        ledger.follow(spec, map);
        ledger.tracks.values_mut().for_each(|track| track.archived = None);
        ledger.begin_full(now_ms, 0);
        ledger
    }

    /// Goes on with the round at `place`.
    pub fn resume(place: Place, summary: Summary, tracks: BTreeMap<u32, Track>) -> Ledger {
        let (chunks, logs, pending) = (Vec::new(), Vec::new(), VecDeque::new());
        Ledger { place, summary, tracks, chunks, logs, pending, map_version: None, complete_at: None }
    }

    /// Tracks the shards of a map. A new shard needs no chunks, because its whole log is archived. Returns why the timeline
    /// cannot go on, if it cannot.
    pub fn follow(&mut self, spec: &BackupSpec, map: &ClusterMap) -> Option<String> {
        self.summary.follow_rules(map, self.place.round);
        self.tracks.retain(|shard, _| !map.is_gone(ShardId(*shard)));
        let mut gap = self.follow_sites(map);
        for (shard, record) in map.shards.iter().filter(|(_, record)| spec.copies(map, record.namespace)) {
            let archived = Some(Position { index: EMPTY_INDEX, term: 0 });
            let new = Track { archived, recovered: record.recovered, ..Track::default() };
            if self.tracks.entry(*shard).or_insert(new).recovered < record.recovered {
                gap = Some(format!("shard {shard} was recovered from one replica"));
            }
        }
        gap
    }

    /// Keeps a full backup from waiting for a site that is not the main one. If that site still serves, it may become the main one
    /// again, and one timeline cannot hold a shard twice. Then this returns why the timeline ends.
    fn follow_sites(&mut self, map: &ClusterMap) -> Option<String> {
        let mut gap = None;
        self.tracks.retain(|shard, track| {
            let Some(id) = map.namespace_of(ShardId(*shard)).filter(|id| map.main_copy(*id) != *id) else {
                return true;
            };
            if let Some(site) = map.site(id).filter(|site| site.state == SiteState::Serving) {
                let namespace = &map.namespaces[&id].name;
                gap = Some(format!("another site of namespace {namespace} is copied in place of {}", site.name));
            }
            // The log of a site that leaves is still archived, for the cuts that wait for it.
            track.next_key.is_none()
        });
        gap
    }

    /// `oldest_upload` is the round after which the oldest object in flight is named.
    pub fn begin_full(&mut self, now_ms: u64, oldest_upload: u64) {
        let oldest_object = self.logs.iter().map(|log| log.object.round).fold(oldest_upload, u64::min);
        self.summary.fulls.push(Full {
            first_round: self.place.round,
            oldest_object: oldest_object.min(self.place.round),
            started_ms: now_ms,
            from_ms: None,
            raw_bytes: 0,
            stored_bytes: 0,
            keys: Default::default(),
        });
        for track in self.tracks.values_mut() {
            (track.next_key, track.estimate) = (Some(String::new()), None);
            (track.top, track.top_term, track.top_ms) = (0, None, None);
        }
        self.map_version = None;
    }

    /// Whether the newest full backup is not restorable yet.
    pub fn is_copying(&self) -> bool {
        self.summary.fulls.last().is_some_and(|full| full.from_ms.is_none())
    }

    /// Whether the newest full backup has the records of every shard.
    pub fn has_all_records(&self) -> bool {
        self.tracks.values().all(|track| track.next_key.is_none())
    }

    /// The estimated share of the records that the newest full backup has.
    pub fn share_copied(&self) -> f64 {
        let (mut size, mut left) = (0.0, 0.0);
        for track in self.tracks.values() {
            let (whole, rest) = track.estimate.unwrap_or_default();
            size += whole as f64 + 1.0;
            left += if track.next_key.is_some() { rest.min(whole) as f64 + 1.0 } else { 0.0 };
        }
        1.0 - left / f64::max(size, 1.0)
    }

    /// `term` and `time_ms` are those of the chunk's entry.
    pub fn add_chunk(
        &mut self,
        chunk: Chunk,
        (term, time_ms): (Option<u64>, Option<u64>),
        next_key: Option<String>,
        left_bytes: u64,
    ) {
        let Some(track) = self.tracks.get_mut(&chunk.shard) else { return };
        assert!(track.next_key.is_some(), "a shard has one chunk in flight, and none after its last");
        track.next_key = next_key;
        if chunk.index > track.top {
            (track.top, track.top_term, track.top_ms) = (chunk.index, term, time_ms);
        }
        track.estimate = track.estimate.map(|(whole, left)| (whole, left.min(left_bytes)));
        self.count(&chunk.object, chunk.object.raw_bytes);
        self.chunks.push(chunk);
    }

    pub fn add_log(
        &mut self,
        log: LogObject,
        reached: impl Fn(u32) -> Option<Position>,
        times_ms: &BTreeMap<u32, u64>,
    ) {
        for (shard, (after, _)) in &log.spans {
            let Some(track) = self.tracks.get_mut(shard) else { continue };
            assert_eq!(track.archived.map(|at| at.index), Some(*after), "the archived log has no hole");
            track.archived = reached(*shard).or(track.archived);
            track.archived_ms = times_ms.get(shard).copied();
        }
        self.count(&log.object, 0);
        self.logs.push(log);
    }

    fn count(&mut self, object: &Object, record_bytes: u64) {
        if let Some(full) = self.summary.fulls.last_mut() {
            full.stored_bytes += object.stored_bytes;
            full.raw_bytes += record_bytes;
        }
    }

    /// Notes a master key that objects are sealed with.
    pub fn add_key(&mut self, key: Option<String>) {
        self.summary.fulls.last_mut().into_iter().for_each(|full| full.keys.extend(key.clone()));
        self.summary.key_use.note(key, self.place.round, &self.summary.fulls);
    }

    pub fn add_cut(&mut self, cut: Taken) {
        if self.pending.len() * self.tracks.len() >= PENDING_SHARDS_MAX {
            let span = |at: &usize| self.pending[at + 1].time_ms.saturating_sub(self.pending[at - 1].time_ms);
            let densest = (1..self.pending.len() - 1).min_by_key(span);
            self.pending.remove(densest.unwrap_or(0));
        }
        self.pending.extend(Some(cut).filter(|cut| !cut.namespaces.is_empty()));
    }

    /// Whether a shard's log is archived up to its place in a cut; `None` if the shard is gone.
    fn has_log(&self, CutShard(shard, index, ..): &CutShard) -> Option<bool> {
        self.tracks.get(shard).map(|track| track.archived.is_some_and(|archived| archived.index >= *index))
    }

    /// How many pending cuts to write: up to the newest that waits for no log.
    pub fn ready_cuts(&self) -> usize {
        let is_ready = |cut: &Taken| cut.namespaces.values().flatten().all(|shard| self.has_log(shard) != Some(false));
        self.pending.iter().rposition(is_ready).map_or(0, |newest| newest + 1)
    }

    /// Whether objects wait for a round.
    pub fn has_uploads(&self) -> bool {
        !self.chunks.is_empty() || !self.logs.is_empty()
    }

    /// Whether the next round makes the newest full backup restorable.
    pub fn is_completing(&self) -> bool {
        self.is_copying() && self.pending.iter().take(self.ready_cuts()).any(|cut| self.completes_full(cut))
    }

    fn completes_full(&self, cut: &Taken) -> bool {
        let is_behind_chunks = |shard: &CutShard| self.tracks.get(&shard.0).is_some_and(|track| track.top <= shard.1);
        self.has_all_records()
            && cut.missing.is_empty()
            && cut.namespaces.values().flatten().all(|s| is_behind_chunks(s) && self.has_log(s) == Some(true))
    }

    /// Closes the open round.
    pub fn close_round(&mut self) -> (Place, Summary, Round) {
        let mut cuts = Vec::new();
        for _ in 0..self.ready_cuts() {
            cuts.extend(self.pending.pop_front().map(|taken| self.record(taken)));
            // A single backup restores one time.
            if !self.summary.scheduled && !self.is_copying() {
                break;
            }
        }
        let (chunks, logs) = (std::mem::take(&mut self.chunks), std::mem::take(&mut self.logs));
        let place = self.place;
        self.place.round += 1;
        (place, self.summary.clone(), Round { chunks, logs, cuts, tracks: self.tracks.clone() })
    }

    fn record(&mut self, taken: Taken) -> Cut {
        // The clock of another leader may have been ahead.
        let time_ms = taken.time_ms.max(self.summary.latest_ms + 1);
        let completes_full = self.completes_full(&taken);
        let Taken { map, mut namespaces, missing, at, regional, .. } = taken;
        let count = namespaces.len();
        namespaces.retain(|_, shards| shards.iter().all(|shard| self.has_log(shard) == Some(true)));
        let complete = missing.is_empty() && namespaces.len() == count;
        if let Some(full) = self.summary.fulls.last_mut().filter(|_| completes_full) {
            full.from_ms.get_or_insert(time_ms);
        }
        self.summary.latest_ms = time_ms;
        if complete {
            let pauses = &mut self.summary.pauses;
            if self.summary.fulls.iter().any(|full| full.from_ms.is_some_and(|from| from < time_ms))
                && time_ms - self.summary.until_ms > GAP_MS
            {
                pauses.drain(..pauses.len().saturating_sub(PAUSES_MAX - 1));
                pauses.push((self.summary.until_ms, time_ms));
                if self.complete_at.is_some_and(|before| at.since(before).as_millis() <= u128::from(GAP_MS)) {
                    self.summary.clock_steps.insert(self.summary.until_ms);
                }
            }
            self.complete_at = Some(at);
            self.summary.until_ms = time_ms;
        }
        let is_new = self.map_version.replace(map.version) != Some(map.version);
        let map = is_new.then(|| String::from_utf8_lossy(&map.to_json()).into_owned());
        Cut { time_ms, namespaces, complete, map, regional }
    }
}
