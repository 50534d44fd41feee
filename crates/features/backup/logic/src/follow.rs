//! Reads a schedule's log from one restore point to a later one, at a cost that does not depend on what came before.

use crate::catalog::{CutShard, EMPTY_INDEX, LogObject, Round};
use crate::{Archive, Error, Plan, ShardPlan, Summary, Timeline};
use cluster::{ClusterMap, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use stdx::{ShardId, WallMs};

/// A step ends after this much log or this many restore points, unless its first restore point needs more.
const STEP_BYTES: u64 = 32 << 20;
const STEP_CUTS: usize = 300;
/// For so many rounds, a cursor stays at the start of the log of a shard that serves no clients yet.
const FORMING_ROUNDS_MAX: u64 = 1_000;

/// A restore point that a reader has reached.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cursor {
    /// The name of its timeline.
    pub timeline: String,
    /// Its time.
    pub time_ms: u64,
    /// No earlier round lists anything that comes after it.
    round: u64,
    shards: Vec<(NamespaceId, CutShard)>,
}

/// The way from a cursor to a later restore point.
#[derive(Debug)]
pub struct Step {
    /// Replays the entries in between. A shard that the cursor lacks begins empty.
    pub plan: Plan,
    /// Where that leads.
    pub cursor: Cursor,
    /// The shards that both leave out, because their log has a hole.
    pub missing: BTreeSet<ShardId>,
}

impl Cursor {
    /// The end of a plan for the latest time.
    #[must_use]
    pub fn after(plan: &Plan) -> Cursor {
        let mut fulls = plan.timeline.summary.fulls.iter();
        let full = fulls.rfind(|full| full.from_ms.is_some_and(|from| from <= plan.time.0));
        let place = |s: &ShardPlan| (s.namespace, CutShard(s.id.0, s.index, s.slots.start, s.slots.end));
        Cursor {
            timeline: plan.timeline.name.clone(),
            time_ms: plan.time.0,
            round: full.map_or(0, |full| full.first_round),
            shards: plan.shards.iter().map(place).collect(),
        }
    }

    /// A plan that describes this restore point and replays nothing. `map` is the cluster map at that time.
    #[must_use]
    pub fn plan(&self, map: ClusterMap) -> Plan {
        let (time, shards) = (WallMs(self.time_ms), self.shards.iter().map(ShardPlan::at_cut).collect());
        let timeline = Timeline { name: self.timeline.clone(), head: 0, damage: None, summary: Summary::default() };
        let (older, chunks, logs, regional) = Default::default();
        Plan { time, map, shards, bytes: 0, timeline, older, chunks, logs, regional }
    }

    /// The log index of each shard.
    #[must_use]
    pub fn indexes(&self) -> BTreeMap<u32, u64> {
        self.shards.iter().map(|(_, shard)| (shard.0, shard.1)).collect()
    }
}

impl Archive {
    /// In the chosen history, the newest timeline of a schedule that has a complete full backup.
    ///
    /// # Errors
    /// `NotRestorable` if there is none, and those of reading.
    pub fn newest_schedule(&self) -> Result<Timeline, Error> {
        let mut archived = None;
        for (name, last) in self.chosen_names()?.into_iter().rev() {
            let timeline = match self.timeline_until(name, last) {
                // A single backup that was taken while the schedule ran comes first here, and ages.
                Err(error) if error.is_archived() => {
                    archived.get_or_insert(error);
                    continue;
                }
                read => read?,
            };
            let Some(found) = timeline.filter(|t| t.summary.scheduled && t.summary.window().is_some()) else {
                continue;
            };
            if self.has_keys() && found.summary.keys().is_empty() {
                let why = format!("{} is not encrypted; if you expect that, leave out --master-key", found.name);
                return Err(Error::NotRestorable(why));
            }
            return Ok(found);
        }
        let none = "no schedule has completed a backup at this URL; see `polder backup schedule`";
        Err(archived.unwrap_or_else(|| Error::NotRestorable(none.into())))
    }

    /// Checks that a master key opens a timeline's newest round.
    ///
    /// # Errors
    /// Those of reading.
    pub fn check_key(&self, timeline: &Timeline) -> Result<(), Error> {
        self.rounds(timeline, timeline.head..=timeline.head, |_, round| round.map(|_| ControlFlow::Break(())))
    }

    /// Plans a restore of a timeline's newest restore point with all its namespaces.
    ///
    /// # Errors
    /// Those of reading.
    pub fn plan_end(&self, timeline: &Timeline) -> Result<Plan, Error> {
        self.plan_in(timeline, None, &[])
    }

    /// The next step from a cursor, at which the cluster map was `map`; `None` at the end of its timeline.
    ///
    /// # Errors
    /// Those of reading.
    pub fn step(&self, timeline: &Timeline, from: &Cursor, map: &ClusterMap) -> Result<Option<Step>, Error> {
        assert_eq!(timeline.name, from.timeline, "log indexes continue only within a timeline");
        if timeline.summary.until_ms <= from.time_ms {
            return Ok(None);
        }
        let mut search =
            Search { from, base: from.indexes(), logs: Vec::new(), map: None, cuts: 0, bytes: 0, end: None };
        let oldest = timeline.summary.fulls.first().map_or(0, |full| full.first_round);
        self.rounds(timeline, from.round.max(oldest)..=timeline.head, |number, round| Ok(search.read(number, round?)))?;
        let Some((end, json)) = search.end.take() else { return Ok(None) };
        let new_map = json.map(|json| ClusterMap::from_json(json.as_bytes())).transpose();
        let new_map = new_map.map_err(|why| Error::damaged(&timeline.name, why))?;
        Ok(Some(search.into_step(timeline, end, new_map.unwrap_or_else(|| map.clone()))))
    }
}

/// Chooses the end of a step.
struct Search<'a> {
    from: &'a Cursor,
    base: BTreeMap<u32, u64>,
    /// The objects with entries after the cursor, each with the round that lists it.
    logs: Vec<(u64, LogObject)>,
    /// The latest cluster map after the cursor.
    map: Option<String>,
    /// The restore points and the log up to `end`.
    cuts: usize,
    bytes: u64,
    end: Option<(Cursor, Option<String>)>,
}

impl Search<'_> {
    fn base(&self, shard: u32) -> u64 {
        self.base.get(&shard).copied().unwrap_or(EMPTY_INDEX)
    }

    fn read(&mut self, number: u64, round: Round) -> ControlFlow<()> {
        for mut log in round.logs {
            log.spans.retain(|shard, (_, last)| *last > self.base(*shard));
            self.logs.extend((!log.spans.is_empty()).then_some((number, log)));
        }
        let from = self.from;
        for cut in round.cuts.into_iter().filter(|cut| cut.time_ms > from.time_ms) {
            self.map = cut.map.or(self.map.take());
            if !cut.complete {
                continue;
            }
            let shards = cut.namespaces.iter().flat_map(|(id, shards)| shards.iter().map(|s| (*id, *s))).collect();
            let end = Cursor { timeline: from.timeline.clone(), time_ms: cut.time_ms, round: number, shards };
            let bytes = self.bytes_until(&end.indexes());
            if self.cuts >= STEP_CUTS || (self.cuts > 0 && bytes > self.bytes.max(STEP_BYTES)) {
                return ControlFlow::Break(());
            }
            (self.cuts, self.bytes, self.end) = (self.cuts + 1, bytes, Some((end, self.map.clone())));
        }
        ControlFlow::Continue(())
    }

    fn bytes_until(&self, end: &BTreeMap<u32, u64>) -> u64 {
        let is_needed = |log: &&LogObject| log.spans.iter().any(|(shard, (after, _))| end.get(shard) > Some(after));
        let needed = self.logs.iter().map(|(_, log)| log).filter(is_needed);
        needed.fold(0, |sum, log| sum.saturating_add(log.object.raw_bytes))
    }

    /// The first round that the step after `end` needs.
    fn next_round(&self, end: &Cursor, map: &ClusterMap) -> u64 {
        let indexes = end.indexes();
        let is_needed_later = |(round, log): &&(u64, LogObject)| {
            let is_recent = end.round.saturating_sub(*round) < FORMING_ROUNDS_MAX;
            log.spans.iter().any(|(shard, (after, last))| match indexes.get(shard) {
                Some(index) => last > index,
                None => *after == EMPTY_INDEX && is_recent && !map.is_gone(ShardId(*shard)),
            })
        };
        self.logs.iter().find(is_needed_later).map_or(end.round, |(round, _)| end.round.min(*round))
    }

    fn into_step(mut self, timeline: &Timeline, mut cursor: Cursor, map: ClusterMap) -> Step {
        cursor.round = self.next_round(&cursor, &map);
        // By shard: how far the log is known to reach, and how far it must.
        let mut reached: BTreeMap<_, _> = cursor.shards.iter().map(|(_, s)| (s.0, (self.base(s.0), s.1))).collect();
        let mut logs = Vec::new();
        for (_, mut log) in std::mem::take(&mut self.logs) {
            log.spans.retain(|shard, (after, last)| {
                let next = reached.get_mut(shard).filter(|(at, end)| at < end && (*after..*last).contains(at));
                next.map(|(at, _)| *at = *last).is_some()
            });
            logs.extend((!log.spans.is_empty()).then_some(log));
        }
        let holes = reached.iter().filter(|(shard, (at, end))| at < end || *end < self.base(**shard));
        let missing: BTreeSet<_> = holes.map(|(shard, _)| ShardId(*shard)).collect();
        cursor.shards.retain(|(_, shard)| !missing.contains(&ShardId(shard.0)));
        let mut plan = Plan { timeline: timeline.clone(), logs, bytes: self.bytes, ..cursor.plan(map) };
        plan.shards.iter_mut().for_each(|shard| shard.base_index = self.base(shard.id.0));
        Step { plan, cursor, missing }
    }
}

impl Plan {
    /// The part of a step's plan that replays some of its shards.
    #[must_use]
    pub fn filter(&self, is_wanted: impl Fn(ShardId) -> bool) -> Plan {
        let mut plan = self.clone();
        plan.shards.retain(|shard| is_wanted(shard.id));
        plan.chunks.retain(|chunk| is_wanted(ShardId(chunk.shard)));
        plan.logs.retain(|log| log.spans.keys().any(|shard| is_wanted(ShardId(*shard))));
        plan
    }
}
