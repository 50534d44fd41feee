//! An archivist starts a backup schedule, and sometimes a single backup, on a store that is slow and fails. It restores to random times
//! throughout, and at the end waits until the last write is restorable. `invariants::backups` judges each restore.

use super::Event;
use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::slot::EPOCH_MS;
use crate::fault::Kind;
use crate::invariants::StandbyModel;
use crate::invariants::backups::History;
use crate::random::choose;
use backup::{Archive, Assignment, Failure, MemStore, Outcome, Ticket, Writer};
use cluster::{AdminCommand, BackupChange, BackupKey, BackupSchedule, BackupSpec, Backups, Feature};
use encryption::Salt;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, WallMs};

const INTERVAL: Duration = Duration::from_millis(500);
/// One step in so many restores, and one in so many begins an outage of the store.
const RESTORE_ONE_IN: u64 = 4;
const OUTAGE_ONE_IN: u64 = 40;
/// One task in so many fails before it does anything, and as many afterwards.
const FAIL_ONE_IN: u64 = 25;
/// Times and cuts are whole milliseconds, and a leader's clock may put a few cuts a millisecond apart.
const ROUNDING: Duration = Duration::from_millis(50);
const SOURCE: u64 = 7;

/// The archivist's state.
pub struct Archivist {
    rng: Rng,
    store: Arc<MemStore>,
    schedule: BackupSchedule,
    takes_single: bool,
    outage_until: Mono,
    /// The oldest time that the schedule's current timeline has ever restored, by the timeline's name.
    oldest: Option<(String, u64)>,
    /// Once clients have stopped: when that was, and whether everything before is restorable.
    end: Option<(Mono, bool)>,
    pub history: History,
    /// It has a generator of its own, because it only observes.
    standby: (StandbyModel, Rng),
}

/// A step of a backup in a process.
#[derive(Debug)]
pub enum BackupStep {
    Answered(u64, Option<command::Reply>),
    Run(Box<Assignment>),
    Finished(Ticket, Box<Result<Outcome, Failure>>),
}

impl Archivist {
    /// It records the history from the start, and acts from the start of its task.
    pub fn new(dice: u64) -> Archivist {
        let (mut rng, store) = (Rng::new(dice), Arc::new(MemStore::default()));
        Archive::new(store.clone(), Vec::new()).claim(SOURCE).expect("an empty store can be claimed");
        let schedule = BackupSchedule {
            full_every_ms: rng.range(3_000, 15_000),
            keep_ms: rng.range(2_000, 20_000),
            ..BackupSchedule::default()
        };
        let (takes_single, history) = (rng.one_in(3), History::default());
        let (standby, outage_until) = ((StandbyModel::default(), Rng::new(dice)), Mono(0));
        Archivist { standby, rng, store, schedule, takes_single, outage_until, oldest: None, end: None, history }
    }

    pub fn archive(&self) -> Archive {
        Archive::new(self.store.clone(), Vec::new())
    }

    /// The newest restorable state of the namespace `default`, checked, if it has at least so many shards.
    pub fn recent_cut(&self, shards: usize, clock_error: Duration) -> Result<Option<backup::Plan>, String> {
        let archive = self.archive();
        let has_shards = |plan: &backup::Plan| {
            plan.shards.iter().filter(|shard| shard.namespace == cluster::DEFAULT_NAMESPACE).count() >= shards
        };
        let Some(plan) = archive.plan(None, &["default".to_owned()]).ok().filter(has_shards) else { return Ok(None) };
        self.history.check(&archive, &plan, true_time(plan.time), clock_error + ROUNDING).map(|()| Some(plan))
    }

    /// Restores a random time of a random timeline, as a whole or one namespace.
    fn restore(&mut self, clock_error: Duration) -> Result<bool, String> {
        let archive = self.archive();
        self.standby.0.follow(&archive, &mut self.standby.1)?;
        let timelines = archive.timelines().and_then(|all| all.into_iter().collect::<Result<Vec<_>, _>>());
        let timelines = timelines.map_err(|error| format!("the backups cannot be listed: {error}"))?;
        if let Some(loss) = timelines.iter().find_map(|timeline| timeline.summary.losses.values().next()) {
            return Err(format!("a proof reports a loss, although the store loses nothing: {}", loss.why));
        }
        if let Some(current) = timelines.iter().rfind(|timeline| timeline.summary.scheduled)
            && let Some((from, until)) = current.summary.window()
        {
            let oldest =
                self.oldest.take().filter(|(name, _)| *name == current.name).map_or(from, |(_, oldest)| oldest);
            if from > oldest.max(until.saturating_sub(self.schedule.keep_ms)) {
                return Err(format!("retention has removed times before {from}, although the archive ends at {until}"));
            }
            self.oldest = Some((current.name.clone(), oldest));
        }
        let windows: Vec<_> = timelines.iter().filter_map(|timeline| timeline.summary.window()).collect();
        let Some((from, until)) = windows.get(self.rng.below(windows.len().max(1) as u64) as usize) else {
            return Ok(false);
        };
        let at = WallMs(self.rng.range(*from, until + 1));
        let names: Vec<String> =
            ["default", "cluster"].get(self.rng.below(5) as usize).map(|name| (*name).to_owned()).into_iter().collect();
        let planned = archive.plan(Some(at), &names);
        let mut pauses = timelines.iter().flat_map(|timeline| &timeline.summary.pauses);
        if matches!(planned, Err(backup::Error::NotRestorable(_)))
            && pauses.any(|(from, until)| (*from..*until).contains(&at.0))
        {
            return Ok(false);
        }
        let plan = planned.map_err(|error| format!("{} is in the window, but: {error}", at.0))?;
        if plan.time > at {
            return Err(format!("a restore at {} goes to {}", at.0, plan.time.0));
        }
        self.history.check(&archive, &plan, true_time(plan.time), clock_error + ROUNDING).map(|()| true)
    }

    /// Whether everything up to `by` is restorable. If so, that restore and all objects are checked.
    fn conclude(&self, by: Mono, clock_error: Duration) -> Result<bool, String> {
        let archive = self.archive();
        let timelines = archive.timelines().unwrap_or_default();
        let newest = timelines.iter().flatten().rfind(|timeline| timeline.summary.scheduled);
        let until = newest.and_then(|timeline| timeline.summary.window()).map(|(_, until)| WallMs(until));
        let plan = until.and_then(|until| archive.plan(Some(until), &[]).ok());
        let Some(plan) = plan.filter(|plan| self.history.is_covered(plan, by)) else { return Ok(false) };
        self.history.check(&archive, &plan, true_time(plan.time), clock_error + ROUNDING)?;
        for timeline in timelines.iter().flatten() {
            let problems =
                archive.verify(timeline, &mut |_| {}).map_or_else(|error| vec![error], |verified| verified.problems);
            problems.first().map_or(Ok(()), |problem| Err(format!("{} does not verify: {problem}", timeline.name)))?;
        }
        Ok(true)
    }

    /// One step of the archivist.
    pub fn step(&mut self, scene: &Scene<'_>, out: &mut Actions) {
        let (map, clock_error, now) = (scene.nodes.map(), scene.plan.clock_error(), scene.now);
        let running = scene.nodes.unpaused();
        let by = choose(&mut self.rng, &running);
        if !scene.is_healed && self.rng.one_in(OUTAGE_ONE_IN) {
            self.outage_until = now + Duration::from_millis(self.rng.range(500, 6_000));
        }
        let start = |schedule| {
            let (destination, namespaces) = ("memory".to_owned(), Default::default());
            BackupChange::Start(BackupSpec {
                destination,
                namespaces,
                key: BackupKey::None,
                compress: true,
                rate: None,
                schedule,
                subject_keys: None,
                region: None,
            })
        };
        let change = match map.backups.last_job {
            _ if map.backups.source == 0 => Some(BackupChange::Identify(SOURCE)),
            0 => Some(start(Some(self.schedule))),
            1 if self.takes_single && self.rng.one_in(RESTORE_ONE_IN) => Some(start(None)),
            _ => None,
        };
        let histories = &map.backups.histories;
        let checked = match self.end {
            _ if !histories.own.is_empty() || !histories.others.is_empty() => {
                Err("a job has declared a fork, although the cluster has no copy".to_owned())
            }
            Some((by, false)) => self.conclude(by, clock_error).inspect(|is_done| self.end = Some((by, *is_done))),
            None if self.rng.one_in(RESTORE_ONE_IN) => self.restore(clock_error),
            _ => Ok(false),
        };
        match checked {
            Ok(has_restored) => out.count(Kind::PointInTime, has_restored.into()),
            Err(why) => out.break_rule(why),
        }
        if let Some((by, change)) = by.filter(|by| scene.nodes.allows(*by, Feature::Backups)).zip(change) {
            // The store is in no region, so a job starts only while no namespace has a constraint.
            let bound = map.namespaces.values().find(|namespace| !namespace.regions.is_empty());
            let free = bound.map(|bound| AdminCommand::ConstrainRegions {
                namespace: bound.name.clone(),
                regions: Default::default(),
            });
            out.suggest(by, free.unwrap_or(AdminCommand::Backup { change }));
        }
        out.set_timer(INTERVAL, Timer::Archive);
    }

    /// Schedules a step. The store takes up to 40 ms.
    pub fn schedule(&mut self, id: NodeId, incarnation: u64, step: BackupStep, out: &mut Actions) {
        let most_us = if matches!(step, BackupStep::Answered(..)) { 100 } else { 20_000 };
        let delay = Duration::from_micros(1 + self.rng.below(most_us));
        out.after(delay, Event::Backup(id, incarnation, step));
    }

    /// Runs a scheduled step.
    pub fn run(&mut self, id: NodeId, incarnation: u64, step: BackupStep, scene: &Scene<'_>, out: &mut Actions) {
        match step {
            BackupStep::Answered(number, reply) => {
                out.call(id, Some(incarnation), move |node, now, wall, out| {
                    node.cut_answered(number, reply.as_ref(), now, wall, out)
                });
            }
            BackupStep::Finished(ticket, result) => out.call(id, Some(incarnation), move |node, now, wall, out| {
                node.with_agent(now, wall, out, |agent, cx| agent.finished(cx, ticket, *result));
            }),
            BackupStep::Run(assignment) => {
                let Some(process) = scene.nodes.incarnation(id, incarnation) else { return };
                let Assignment { ticket, task, .. } = *assignment;
                let salt = Salt(u128::from(self.rng.next_u64()).to_le_bytes());
                let mut fails = || !scene.is_healed && (scene.now < self.outage_until || self.rng.one_in(FAIL_ONE_IN));
                let (fails_before, fails_after) = (fails(), fails());
                let writer =
                    Writer::new(self.archive(), (SOURCE, ticket.job), true, None).expect("the store is claimed");
                let done = (!fails_before).then(|| process.run_backup_task(&writer, task, salt));
                let result =
                    done.filter(|_| !fails_after).unwrap_or(Err(Failure::Transient("the store is away".into())));
                self.schedule(id, incarnation, BackupStep::Finished(ticket, Box::new(result)), out);
            }
        }
    }

    /// From `now` on the archivist waits for everything that is committed.
    pub fn await_end(&mut self, now: Mono) {
        self.end = Some((now, false));
    }

    /// The backup work that is still outstanding; `None` if there is none.
    pub fn unarchived(&self, backups: &Backups) -> Option<String> {
        let (_, is_done) = self.end?;
        let single = backups.find_running(false).map(|(job, _)| format!("backup {job} does not end"));
        (!is_done).then(|| "the last writes do not become restorable".to_owned()).or(single)
    }
}

/// What the world's clock shows when an exact wall clock shows `time`.
fn true_time(time: WallMs) -> Mono {
    Mono(time.0.saturating_sub(EPOCH_MS) * 1_000_000)
}
