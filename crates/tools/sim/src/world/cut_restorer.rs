//! A client that restores the archivist's cuts of the grown namespace `default` into the namespace `copy`, through any node. Each restore
//! but the first replaces shards that are running transactions.
//!
//! `invariants::backups` judges each cut, and the workload `renames` judges the copy.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::archivist::Archivist;
use super::machines::Machines;
use super::restorer::message;
use crate::layers::transactions::COPY;
use crate::node::Waiter;
use crate::random::choose;
use backup::Archive;
use bytes::Bytes;
use cluster::{
    AdminCommand, ClusterMap, DEFAULT_NAMESPACE, Layout, NamespacePlan, NamespaceSettings, RestoreChange, RestorePlan,
    RestorePublication, RestoreStep, Retention, Work,
};
use command::{Fault, Reply};
use privacy::Rules;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, Rng, ShardId};
use storage::Op;
use workload::Renames;

const INTERVAL: Duration = Duration::from_millis(10);
/// A request without an answer is sent again after this time. The archive is searched for a cut as often.
const RESEND: Duration = Duration::from_millis(300);
/// Longer than any history, so that a restore needs no renewal.
const TIMEOUT_MS: u64 = 3_600_000;
const PART_BYTES: usize = 32 << 10;
/// The restores of a history. Once the faults have ended, one is enough.
const RESTORES_MAX: u64 = 3;

/// The records of one shard of a cut, and how far they are loaded.
#[derive(Default)]
struct ShardLoad {
    parts: Vec<Vec<u8>>,
    next_part: usize,
    is_loaded: bool,
    finished_at: Option<u64>,
}

/// One restore.
struct Round {
    request_id: u64,
    time_ms: u64,
    privacy: Option<Rules>,
    /// By first slot.
    loads: BTreeMap<u16, ShardLoad>,
    /// The restore and the first slots of its shards, once it has begun.
    hidden: Option<(u32, BTreeMap<ShardId, u16>)>,
    sealed: BTreeSet<u32>,
}

/// The client's state.
pub struct CutRestorer {
    rng: Rng,
    round: Option<Round>,
    /// The number of each shard's latest request, and until when its answer is awaited.
    open: BTreeMap<ShardId, (u64, Mono)>,
    requests: u64,
    /// The number of shards of each published restore.
    pub published: Vec<usize>,
    /// The version of a cluster map that has the last restore.
    ended_at: Option<u64>,
}

fn admin(change: RestoreChange) -> (ShardId, Work) {
    (ShardId::SYSTEM, Work::Control(AdminCommand::from(change).into()))
}

impl ShardLoad {
    fn request(&self, time_ms: u64) -> Work {
        if self.is_loaded {
            let parts = self.parts.len() as u64;
            return message(RestoreStep::Finish { parts, time_ms, replaced_revision: 0 }, Bytes::new());
        }
        // The part behind the last is empty, and only waits for that.
        let records = self.parts.get(self.next_part).cloned().unwrap_or_default();
        message(RestoreStep::Load { part: self.next_part as u64 }, records.into())
    }

    fn answered(&mut self, number: u64) {
        if self.is_loaded {
            self.finished_at = Some(number).filter(|index| *index > 0);
        } else {
            let sent = std::mem::replace(&mut self.next_part, number as usize);
            self.is_loaded = sent.min(self.next_part) == self.parts.len();
        }
    }
}

impl Round {
    /// `None` if the cut is older than the lists of the workload.
    fn read(archive: &Archive, cut: &backup::Plan, request_id: u64) -> Option<Round> {
        let shards = || cut.shards.iter().filter(|shard| shard.namespace == DEFAULT_NAMESPACE);
        let mut loads = BTreeMap::from_iter(shards().map(|shard| (shard.slots.start, ShardLoad::default())));
        let is_marker = |op: &Op| matches!(op, Op::Put(key, _) if key.ends_with(Renames::MARKER.as_bytes()));
        let mut has_marker = false;
        let replayed = archive.replay(cut, &mut |id, batch, _| {
            if let Some(shard) = shards().find(|shard| shard.id == id) {
                has_marker |= batch.ops.iter().any(is_marker);
                let parts = &mut loads.entry(shard.slots.start).or_default().parts;
                let mut part = parts.pop_if(|part| part.len() < PART_BYTES).unwrap_or_default();
                batch.encode(&mut part);
                parts.push(part);
            }
            Ok::<(), backup::Error>(())
        });
        replayed.expect("the cut was checked");
        let privacy = Some(cut.map.privacy.rules_of(DEFAULT_NAMESPACE)).filter(|rules| *rules != Rules::default());
        has_marker.then(|| Round {
            request_id,
            time_ms: cut.time.0,
            privacy,
            loads,
            hidden: None,
            sealed: BTreeSet::new(),
        })
    }

    fn plan(&self) -> RestorePlan {
        let namespaces = vec![NamespacePlan {
            name: COPY.to_owned(),
            layout: Layout::Colocated,
            first_slots: self.loads.keys().copied().collect(),
            settings: NamespaceSettings::default(),
            retention: Retention::default(),
            initial_shards: self.loads.len() as u16,
            privacy: self.privacy.clone(),
        }];
        let Round { request_id, time_ms, .. } = *self;
        RestorePlan { request_id, time_ms, timeout_ms: TIMEOUT_MS, replace: true, namespaces, policies: None }
    }

    /// The next request to each shard.
    fn requests(&mut self, map: &ClusterMap) -> Vec<(ShardId, Work)> {
        let Some((restore, record)) = map.restore_of_request(self.request_id) else {
            return vec![admin(RestoreChange::Begin(Box::new(self.plan())))];
        };
        let shards = || map.restore_shards(restore).map(|(id, shard)| (id, shard.slots.start));
        self.hidden = Some((restore, shards().collect()));
        let finished = shards().map(|(id, slot)| Some((id.0, self.loads[&slot].finished_at?))).collect();
        let Some(finished) = finished else {
            let formed = shards().filter(|(id, _)| map.shards[&id.0].forming.is_none());
            let loading = formed.filter(|(_, slot)| self.loads[slot].finished_at.is_none());
            return loading.map(|(id, slot)| (id, self.loads[&slot].request(self.time_ms))).collect();
        };
        let unsealed = map.replaced_shards(record).filter(|(id, _)| !self.sealed.contains(&id.0));
        let seal = || message(RestoreStep::Seal { restore, replace: true }, Bytes::new());
        let seals = Vec::from_iter(unsealed.map(|(id, _)| (id, seal())));
        if !seals.is_empty() {
            return seals;
        }
        let publication = RestorePublication { restore, finished, sealed: self.sealed.clone(), inheritance: None };
        vec![(ShardId::SYSTEM, message(RestoreStep::Publish { publication, users: None }, Bytes::new()))]
    }
}

impl CutRestorer {
    pub fn start(dice: u64, out: &mut Actions) -> CutRestorer {
        out.set_timer(INTERVAL, Timer::RestoreCut);
        let (rng, open, published) = (Rng::new(dice), BTreeMap::new(), Vec::new());
        CutRestorer { rng, round: None, open, requests: 0, published, ended_at: None }
    }

    /// Whether every node knows of the client's last restore.
    pub fn has_ended(&self, nodes: &Machines) -> bool {
        self.ended_at.is_some_and(|version| nodes.processes().all(|process| process.table().map.version >= version))
    }

    /// One step of the client.
    pub fn step(&mut self, archivist: &Archivist, scene: &Scene<'_>, out: &mut Actions) {
        let (map, running) = (scene.nodes.map(), scene.nodes.unpaused());
        if self.round.is_none() && map.restores.is_empty() {
            if self.published.len() as u64 >= if scene.is_healed { 1 } else { RESTORES_MAX } {
                self.ended_at = Some(map.version);
                return;
            }
            // While the namespace may still grow, a cut of one shard is not worth restoring.
            match archivist.recent_cut(if scene.is_healed { 1 } else { 2 }, scene.plan.clock_error()) {
                Ok(cut) => self.round = cut.and_then(|cut| Round::read(&archivist.archive(), &cut, scene.now.0)),
                Err(why) => return out.break_rule(why),
            }
        }
        let (by, due) = (choose(&mut self.rng, &running), self.due_requests(&map, scene.now));
        let pause = if self.round.is_some() { INTERVAL } else { RESEND };
        for ((number, shard, work), by) in due.into_iter().zip(by.into_iter().cycle()) {
            out.call(by, None, move |node, now, _, out| node.submit(shard, work, Waiter::Restorer(number), now, out));
        }
        out.set_timer(pause, Timer::RestoreCut);
    }

    /// Ends a round that the map shows as published or aborted. Returns the requests that are due, with their numbers.
    fn due_requests(&mut self, map: &ClusterMap, now: Mono) -> Vec<(u64, ShardId, Work)> {
        let has_ended = |round: &mut Round| round.hidden.as_ref().is_some_and(|(id, _)| map.has_restore_ended(*id));
        if let Some((_, shards)) = self.round.take_if(has_ended).and_then(|round| round.hidden) {
            self.published.extend(shards.keys().all(|id| map.shards.contains_key(&id.0)).then_some(shards.len()));
            self.open.clear();
        }
        // A late repeat of an earlier request may have begun a restore.
        let current = self.round.as_ref().map(|round| round.request_id);
        let wanted = match map.restores.iter().find(|(_, restore)| Some(restore.request_id) != current) {
            Some((stray, _)) => vec![admin(RestoreChange::Abort(*stray))],
            None => self.round.as_mut().map(|round| round.requests(map)).unwrap_or_default(),
        };
        let mut due = Vec::new();
        for (shard, work) in wanted {
            if self.open.get(&shard).is_none_or(|(_, until)| now >= *until) {
                self.requests += 1;
                self.open.insert(shard, (self.requests, now + RESEND));
                due.push((self.requests, shard, work));
            }
        }
        due
    }

    /// Takes the answer to a request. Changes of the cluster map show in the map.
    pub fn answered(&mut self, number: u64, answer: Result<Reply, Fault>) -> Result<(), String> {
        let asked = self.open.iter().find(|(shard, (open, _))| *open == number && **shard != ShardId::SYSTEM);
        let (Some((&shard, _)), Some(round), Ok(reply)) = (asked, &mut self.round, answer) else { return Ok(()) };
        let Reply::Integer(value) = reply else { return Err(format!("{shard} answers a restore with {reply:?}")) };
        self.open.remove(&shard);
        match round.hidden.as_ref().and_then(|(_, shards)| round.loads.get_mut(shards.get(&shard)?)) {
            Some(load) => load.answered(value.unsigned_abs()),
            None => _ = round.sealed.insert(shard.0),
        }
        Ok(())
    }
}
