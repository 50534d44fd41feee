//! Forms the batches of requests that share an attempt.
//!
//! Requests that want the same keys wait for the running attempt, and then run as one: group commit for hot keys. So do the
//! pipelined requests of a session. A transaction costs two log entries at each shard, so once a pipeline runs, the further ones
//! wait and share the next attempt. Woken commands may take reserved keys, so they share attempts only with each other.

use super::attempt::{Batch, Shards};
use super::coordinator::Coordinator;
use super::held::{HeldSession, HeldSessions, declare, may_write};
use super::message::{Lock, Watch, Watcher};
use crate::io::Task;
use crate::replica::{AppliedState, Context, Proposer};
use cluster::{Request, Work};
use command::{Group, SessionId, Trait};
use state::Watches;
use state::cross_shard::{Key, LockSet, Needs, spans_namespace};
use std::time::Duration;
use stdx::Mono;

/// The attempts that one shard coordinates at a time.
const ATTEMPTS_MAX: usize = 64;
/// With so many undecided attempts of pipelines, only a full batch begins another. The next one prepares while a decision commits.
const PIPELINE_ATTEMPTS: usize = 1;
/// An older attempt waits for something, and does not count against that.
const PIPELINE_WAIT_MAX: Duration = Duration::from_millis(50);
/// A batch takes no further request at this count or size.
const BATCH_REQUESTS: usize = 1_024;
/// What a request counts as, unless its session has only brief commands.
const OTHER_REQUEST_WEIGHT: usize = 4;
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// A session adds nothing to a batch that has so many of its long requests. Its timeouts restart only between batches.
const LONG_REQUESTS: usize = 8;
/// The ready sessions that are considered at a time.
const LOOK_AHEAD: usize = 1_024;

/// A batch that may still take requests.
pub(super) struct Forming {
    pub members: Vec<(SessionId, usize)>,
    is_of_pipelines: bool,
    is_woken: bool,
    locks: LockSet,
    requests: usize,
    bytes: usize,
}

impl Forming {
    fn new(is_of_pipelines: bool, is_woken: bool) -> Forming {
        Forming { members: Vec::new(), is_of_pipelines, is_woken, locks: LockSet::default(), requests: 0, bytes: 0 }
    }

    /// Adds a session's first request, and those behind it that may follow.
    fn take<R>(&mut self, id: SessionId, session: &HeldSession<R>, may_follow: impl Fn(&Task<R>) -> bool) {
        let (mut count, mut long) = (0, 0);
        let weight = if session.is_brief { 1 } else { OTHER_REQUEST_WEIGHT };
        while let Some(task) = session.tasks.get(count).filter(|_| count < session.requests_max)
            && (count == 0 || (self.has_room() && long < LONG_REQUESTS && may_follow(task)))
        {
            long += usize::from(task.request.work.may_take_long());
            self.requests += if is_alone(session) { BATCH_REQUESTS } else { weight };
            self.bytes += task.request.work.size_bytes();
            count += 1;
        }
        self.members.push((id, count));
    }

    fn has_room(&self) -> bool {
        self.requests < BATCH_REQUESTS && self.bytes < BATCH_BYTES
    }
}

/// Whether a request can share an attempt. Settings take no effect within a run, and one shard serves a cursor better.
fn can_batch(work: &Work) -> bool {
    match work {
        Work::Single(command) | Work::Blocking { command, .. } => {
            command.spec.has_keys()
                || (spans_namespace(command)
                    && !command.spec.has(Trait::SlotCursor)
                    && !command.spec.has(Trait::Configures))
        }
        work => matches!(work, Work::Transaction { watched: false, .. }),
    }
}

fn is_alone<R>(session: &HeldSession<R>) -> bool {
    session.runs_alone || !can_batch(&session.tasks[0].request.work)
}

/// Whether a session has several requests, and none that could delay those of other sessions.
fn is_pipeline<R>(session: &HeldSession<R>) -> bool {
    session.tasks.len() > 1 && session.is_brief && !session.runs_alone
}

/// Takes the ready sessions that conflict with no running attempt or unannounced commit, nor with a session that stays. Parks those
/// that would meet an obstacle.
pub(super) fn form<R>(coordinator: &mut Coordinator<R>, watches: &Watches, now: Mono) -> Vec<Forming> {
    let Coordinator { sessions, attempts, commits, obstacles, .. } = coordinator;
    let (mut batches, mut staying) = (Vec::<Forming>::new(), Vec::<(SessionId, LockSet)>::new());
    let running = || attempts.values().filter(|attempt| !attempt.is_stalled());
    let has_deferred = running().any(|attempt| attempt.is_deferred);
    let room = ATTEMPTS_MAX.saturating_sub(running().count());
    let recent =
        running().filter(|attempt| attempt.batch.is_of_pipelines && now.since(attempt.began) < PIPELINE_WAIT_MAX);
    let mut pipeline_room = PIPELINE_ATTEMPTS.saturating_sub(recent.count());
    let ready = sessions.ready.iter().take(LOOK_AHEAD).map(|(id, _)| &sessions.held[id]);
    let mut pipelined: usize = ready.filter(|session| is_pipeline(session)).map(|session| session.tasks.len()).sum();
    for (id, mut locks) in sessions.ready.drain(..sessions.ready.len().min(LOOK_AHEAD)) {
        let session = sessions.held.get_mut(&id).expect("a ready session is held");
        let (is_alone, is_pipeline, fills_batch) =
            (is_alone(session), is_pipeline(session), pipelined >= BATCH_REQUESTS);
        pipelined -= if is_pipeline { session.tasks.len() } else { 0 };
        if obstacles.of_session(session, watches).is_some() {
            session.is_parked = true;
            continue;
        }
        session.declare_pipeline(&mut locks, BATCH_REQUESTS);
        let must_share = is_pipeline && pipeline_room == 0;
        let shared = batches.iter().position(|batch| {
            must_share && batch.is_of_pipelines && batch.has_room() && batch.locks.is_exclusive == locks.is_exclusive
        });
        // A deferred attempt, and the sessions behind it, may be waiting for this very command.
        let is_woken = session.ticket.is_some();
        let held = running().filter(|attempt| !(is_woken && attempt.is_deferred)).map(|attempt| &attempt.locks);
        let held = held.chain(commits.values().flat_map(|commit| &commit.locks));
        let mut ahead = held.chain(staying.iter().take_while(|_| !(is_woken && has_deferred)).map(|(_, locks)| locks));
        let may_join = |batch: &Forming| !is_alone && batch.has_room() && batch.is_woken == is_woken;
        let at = match batches.iter().position(|batch| batch.locks.conflicts_with(&locks)) {
            None if must_share && shared.is_none() && !fills_batch => None,
            _ if ahead.any(|ahead| ahead.conflicts_with(&locks)) => None,
            Some(at) => Some(at).filter(|at| may_join(&batches[*at])),
            None if shared.is_some() => shared,
            None if batches.len() < room => {
                pipeline_room = pipeline_room.saturating_sub(is_pipeline.into());
                batches.push(Forming::new(is_pipeline, is_woken));
                Some(batches.len() - 1)
            }
            None => batches.iter().position(may_join),
        };
        let Some(batch) = at.map(|at| &mut batches[at]) else {
            staying.push((id, locks));
            continue;
        };
        batch.locks.extend(&locks);
        batch.take(id, session, |task| can_batch(&task.request.work) && obstacles.of_request(task, watches).is_none());
    }
    staying.into_iter().rev().for_each(|stays| sessions.ready.push_front(stays));
    batches
}

/// Works out what a batch needs to lock and watch.
pub(super) fn plan<R: Clone>(
    Forming { members, is_of_pipelines, .. }: Forming,
    sessions: &HeldSessions<R>,
    shards: &Shards,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Batch {
    let watch = plan_watch(&sessions.held[&members[0].0].tasks[0].request, shards, &mut proposer.watches, cx.state);
    let mut template = Lock { node: cx.state.node.0, watch, awaits_only_pops: true, ..Lock::default() };
    template.ticket = members.iter().filter_map(|(session, _)| sessions.held[session].ticket).min();
    let (mut needs, mut is_long) = (Needs::default(), false);
    for task in sessions.of_batch(&members) {
        let declared = needs.keys.len();
        declare(&task.request, &proposer.watches, &mut needs);
        if task.blocking.is_some() {
            let keys = &needs.keys[declared..];
            template.awaited.extend_from_slice(keys);
            template.awaits_only_pops &= task.request.work.commands()[0].spec.group != Group::Stream;
            // Its later keys are locked only if the run gets to them.
            let claim = sessions.held[&task.request.session].claim.as_ref().filter(|claim| claim.ends_at_key);
            if let Some(last) = claim.and_then(|claim| keys.iter().position(|key| *key == claim.key)) {
                needs.keys.truncate(declared + last + 1);
            }
        }
        template.is_exclusive |= may_write(&task.request.work);
        // A script may use up its time limit in one run, and then needs its votes.
        let limit = task.request.work.has_script().then(|| proposer.scripts.time_limit()).flatten();
        let time_ms = task.request.timeout_ms.max(limit.map_or(0, |limit| limit.as_millis() as u32));
        template.hold_ms = template.hold_ms.max(time_ms.saturating_mul(2));
        is_long |= task.request.work.may_take_long();
    }
    template.is_exclusive |= members.iter().any(|(session, _)| sessions.held[session].was_outvoted);
    template.awaited.sort_unstable();
    template.awaited.dedup();
    let mut open = proposer.waiters();
    template.follows_proposals =
        open.any(|open| members.iter().any(|(session, _)| *session == open.task.request.session));
    Batch { members, needs, template, is_long, is_of_pipelines, seed: cx.rng.next_u64() }
}

fn plan_watch(request: &Request, shards: &Shards, watches: &mut Watches, state: &AppliedState) -> Option<Watch> {
    let (session, watched) = (request.session, watches.keys_of(request.session));
    let (keys, is_check) = match &request.work {
        Work::Transaction { watched: true, .. } => (Vec::from_iter(watched), true),
        // Registering a key again would hide that its first watch was lost.
        Work::Watch { keys, .. } => {
            (keys.iter().map(|key| Key::new(request.db, key)).filter(|key| !watched.contains(key)).collect(), false)
        }
        _ => return None,
    };
    let client = watches.foreign(session).map_or(0, |foreign| {
        let asked = shards
            .iter()
            .filter(|(shard, slots)| *shard != state.handle.id && keys.iter().any(|key| key.is_in(*slots)));
        foreign.shards.extend(asked.map(|(shard, _)| *shard));
        foreign.watcher
    });
    Some(Watch { watcher: Watcher { node: state.node.0, client }, keys, is_check })
}
