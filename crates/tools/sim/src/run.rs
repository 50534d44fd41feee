//! Runs one plan: a faulty phase in which only safety counts, then a healed one in which every client must be answered.

use crate::fault::Counts;
use crate::layers::{Cases, Layer, pauses};
use crate::plan::Plan;
use crate::world::{Group, Note, World, diverged, lose_regions, unresolved, untimely};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use workload::Operation;

/// The limit, from the last fault, until every client is answered and every replica is intact.
const SETTLE_MAX: Duration = Duration::from_secs(30);
/// The limit for answering the open requests, and again for the concluding ones.
const CONCLUDE_MAX: Duration = Duration::from_secs(60);
/// The limit for the operators' tasks. Nodes that leave are drained first.
const UPKEEP_MAX: Duration = Duration::from_secs(240);
/// The limit for placing every replica. Only a few move at a time.
const PLACE_MAX: Duration = Duration::from_secs(180);
/// The limit until all replicas are at the same index, and all watchers at the last revision.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);
/// The limit until the sites of an available namespace are equal, and have no tombstones.
const CONVERGE_MAX: Duration = Duration::from_secs(60);
/// How often the end of a phase is checked.
const LOOK: Duration = Duration::from_millis(250);

/// How a history went wrong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// A checker found a contradiction in what clients saw.
    Workload(workload::Violation),
    /// An invariant of the protocol was broken, or a process stopped without a reason.
    Invariant(String),
    /// The healed cluster did not become intact, or did not answer.
    NotLive(String),
    /// An assertion of the core failed.
    Panic(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Workload(violation) => violation.fmt(f),
            Failure::Invariant(why) => write!(f, "invariant: {why}"),
            Failure::NotLive(why) => write!(f, "not live: {why}"),
            Failure::Panic(message) => write!(f, "assertion: {message}"),
        }
    }
}

impl Failure {
    /// Whether shrinking may take the one for the other: the same checker, the same class.
    #[must_use]
    pub fn resembles(&self, other: &Failure) -> bool {
        match (self, other) {
            (Failure::Workload(a), Failure::Workload(b)) => a.workload == b.workload,
            (Failure::Invariant(a), Failure::Invariant(b)) => first_words(a).eq(first_words(b)),
            (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b),
        }
    }
}

/// The beginning of a message without its numbers and IDs, which tells one invariant from another.
fn first_words(message: &str) -> impl Iterator<Item = &str> {
    message.split(' ').filter(|word| !word.bytes().any(|byte| byte.is_ascii_digit())).take(3)
}

/// The result of one plan.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Hash of the whole history.
    pub trace: u64,
    /// Requests that were answered.
    pub answered: u64,
    /// Requests whose outcome stayed unknown.
    pub unknown: u64,
    /// How often each cluster error was a reply.
    pub fault_replies: BTreeMap<String, u64>,
    /// Virtual time.
    pub simulated: Duration,
    /// Virtual time from the last fault until all clients were answered and all replicas intact.
    pub settled: Duration,
    /// The faults that occurred.
    pub counts: Counts,
    /// The cases of the plan's layer.
    pub cases: Cases,
    /// Snapshots installed.
    pub snapshots: u64,
    /// Replicas rebuilt.
    pub rebuilt: u64,
    /// Splits, merges and etcd namespaces that were abandoned or deleted.
    pub given_up: u64,
    /// Requests by workload.
    pub requests: BTreeMap<&'static str, u64>,
    /// Histories of a workload that no search decided: no failure, and no proof either.
    pub undecided: u64,
    /// The first violation.
    pub failure: Option<Failure>,
    /// The nodes' events, for the story.
    pub notes: Vec<Note>,
    /// The history of the workload that failed.
    pub history: Vec<Operation>,
}

/// Runs the history of a seed.
#[must_use]
pub fn run_seed(seed: u64) -> Outcome {
    run(&Plan::draw(seed))
}

/// Runs a plan. An assertion of the core that fails is a finding like any other.
#[must_use]
pub fn run(plan: &Plan) -> Outcome {
    if let Some(run) = plan.layer.and_then(Layer::own_run) {
        return run(plan.seed);
    }
    let mut world = World::new(plan.clone());
    let mut failure = failure_of(|| {
        world.run_for(plan.faulty);
        world.heal();
        phases(&mut world)
    });
    let mut outcome = Outcome {
        answered: world.operations().0,
        unknown: world.operations().1,
        fault_replies: world.fault_replies(),
        simulated: world.elapsed(),
        settled: world.settled.saturating_sub(plan.faulty),
        counts: world.counts(),
        cases: world.cases(),
        snapshots: world.transfers.0,
        rebuilt: world.transfers.1,
        given_up: world.given_up(),
        ..Outcome::default()
    };
    // Counts and cases are read from the cluster map, so they are taken before a recovery replaces its shards.
    if failure.is_none() && plan.layer == Some(Layer::Available) {
        failure = failure_of(|| lose_regions(&mut world, &mut outcome.cases));
    }
    (outcome.trace, outcome.notes) = (world.trace, std::mem::take(&mut world.notes));
    outcome.cases.extend(pauses::cases(plan, &outcome.counts));
    // Histories are checked in any case: a violation that clients saw says more than a broken invariant.
    for Group { workload, history, .. } in world.into_groups() {
        *outcome.requests.entry(workload.name()).or_default() += history.len() as u64;
        if matches!(failure, Some(Failure::Workload(_))) {
            continue;
        }
        match workload.check(&history) {
            Ok(()) => workload.coverage(&history).into_iter().for_each(|case| outcome.counts.hit(case.into())),
            Err(violation) if violation.undecided => outcome.undecided += 1,
            Err(violation) => {
                failure = Some(Failure::Workload(violation));
                outcome.history = history;
            }
        }
    }
    outcome.failure = failure;
    outcome
}

fn failure_of(phases: impl FnOnce() -> Result<(), Failure>) -> Option<Failure> {
    match catch_unwind(AssertUnwindSafe(phases)) {
        Ok(ran) => ran.err(),
        Err(payload) => Some(Failure::Panic(words_of(payload.as_ref()))),
    }
}

pub(crate) fn words_of(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().cloned();
    text.or_else(|| payload.downcast_ref::<&str>().map(|s| (*s).to_owned()))
        .unwrap_or_else(|| "without words".to_owned())
}

/// The phases after the last fault.
fn phases(world: &mut World) -> Result<(), Failure> {
    wait(world, SETTLE_MAX, |w| w.unsettled())?;
    world.settled = world.elapsed();
    world.stop_clients();
    let open = |w: &World| (w.busy() > 0).then(|| format!("{} requests are not answered", w.busy()));
    wait(world, CONCLUDE_MAX, open)?;
    wait(world, UPKEEP_MAX, |w| w.actors.undone())?;
    // Any replica may answer a final read of events, and a short history would leave the seed undecided.
    wait(world, PLACE_MAX, |w| w.nodes.misplaced())?;
    wait(world, CATCH_UP_MAX, |w| w.nodes.lagging())?;
    world.conclude();
    wait(world, CONCLUDE_MAX, open)?;
    wait(world, PLACE_MAX, |w| w.nodes.misplaced())?;
    wait(world, CATCH_UP_MAX, |w| untimely(&w.nodes, &w.plan, w.now))?;
    wait(world, CATCH_UP_MAX, |w| unresolved(&w.nodes, &w.plan))?;
    wait(world, CONVERGE_MAX, |w| diverged(&w.nodes))?;
    world.check_sites();
    world.actors.archivist.iter_mut().for_each(|archivist| archivist.await_end(world.now));
    wait(world, UPKEEP_MAX, |w| w.actors.archivist.as_ref()?.unarchived(&w.nodes.map().backups))?;
    wait(world, CATCH_UP_MAX, |w| w.nodes.lagging().or_else(|| w.nodes.lagging_watchers()))?;
    world.checkpoint();
    world.check_stored_state();
    broken(world)
}

/// Runs until nothing is missing.
pub(crate) fn wait(
    world: &mut World,
    most: Duration,
    missing: impl Fn(&World) -> Option<String>,
) -> Result<(), Failure> {
    let end = world.elapsed() + most;
    loop {
        broken(world)?;
        let Some(what) = missing(world) else { return Ok(()) };
        if world.elapsed() >= end {
            return Err(Failure::NotLive(what));
        }
        world.run_for(LOOK);
    }
}

fn broken(world: &World) -> Result<(), Failure> {
    world.broken.clone().map_or(Ok(()), |why| Err(Failure::Invariant(why)))
}
