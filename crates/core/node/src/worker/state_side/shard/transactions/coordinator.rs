//! A coordinator forms batches of requests, gets their locks, and runs them.
//!
//! Requests that want the same keys wait here for the running attempt, and then run as one: group commit for hot keys. So do the
//! pipelined requests of a session.

use super::super::Shard;
use super::Progress;
use super::attempt::{Attempt, Batch, Sends, Shards};
use super::decision::Commit;
use super::message::{Body, Lock, Message, Watch, Watcher};
use super::sessions::{Sessions, may_write};
use crate::io::Task;
use crate::memory::LARGE_BYTES;
use crate::space::Claim;
use crate::worker::state_side::context::Context;
use cluster::Work;
use command::{Fault, Reply, SessionId};
use state::cross_shard::{
    Call, Finished, Key, LockSet, Needs, Run, TRANSACTION_BYTES_MAX, TransactionId, spans_namespace,
};
use state::{Env, Evaluated, LeaderContext, TooManyWatched};
use std::collections::BTreeMap;
use stdx::ShardId;
use storage::EngineError;

/// The attempts that one shard coordinates at a time.
const ATTEMPTS_MAX: usize = 64;
/// A batch takes no further request at this count or size.
const BATCH_REQUESTS: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
/// The ready sessions that are considered at a time.
const LOOK_AHEAD: usize = 1_024;

pub(super) const TOO_LARGE: Reply =
    Reply::error("ERR a request across shards may read or change at most 80 MiB; nothing was written");
const _: () = assert!(TRANSACTION_BYTES_MAX == 80 << 20);
/// An attempt with so many runs may use only half of the time that its requests had.
const MANY_RUNS: u32 = 16;
const TOO_DEEP: Reply = Reply::error(
    "ERR the script reads too many records of other shards one after another; nothing was written. Declare its keys, or give them one hash tag",
);

#[derive(Default)]
pub(super) struct Coordinator {
    /// The undecided attempts.
    pub attempts: BTreeMap<TransactionId, Attempt>,
    /// The commit records, proposed or applied.
    pub commits: BTreeMap<TransactionId, Commit>,
    /// The attempts that have all their grants, oldest first.
    runnable: Vec<TransactionId>,
    /// The namespace's shards in this version of the cluster map.
    shards: (u64, Shards),
}

/// A batch that may still take requests.
struct Forming {
    members: Vec<(SessionId, usize)>,
    locks: LockSet,
    requests: usize,
    bytes: usize,
}

impl Forming {
    fn has_room(&self) -> bool {
        self.requests < BATCH_REQUESTS && self.bytes < BATCH_BYTES
    }
}

/// Whether a request can share an attempt. Settings take no effect within a run, and one shard serves a cursor better.
fn can_batch(work: &Work) -> bool {
    match work {
        Work::Single(command) | Work::Blocking { command, .. } => {
            command.spec.has_keys() || (spans_namespace(command) && !matches!(command.spec.name, "scan" | "config|set"))
        }
        work => matches!(work, Work::Transaction { watched: false, .. }),
    }
}

impl Coordinator {
    pub fn check_invariants<R>(&self, sessions: &Sessions<R>) {
        for (id, attempt) in &self.attempts {
            attempt.check_invariants();
            assert!(!self.commits.contains_key(id), "an attempt ends with its decision");
            for (member, count) in &attempt.batch.members {
                let session = &sessions.held[member];
                assert!(
                    session.attempt == Some(*id) && session.tasks.len() >= *count,
                    "an attempt's requests are held for it"
                );
            }
        }
        for (id, _) in sessions.ready.iter().chain(&sessions.delayed) {
            assert!(sessions.held[id].attempt.is_none(), "a session is in one attempt at a time");
        }
    }
}

impl<R> Sessions<R> {
    /// The requests of a batch, in order.
    pub fn of_batch<'a>(&'a self, members: &'a [(SessionId, usize)]) -> impl Iterator<Item = &'a Task<R>> {
        members.iter().flat_map(|(session, count)| self.held[session].tasks.iter().take(*count))
    }

    /// Takes the ready sessions that conflict with no running attempt or unannounced commit, nor with a session that stays.
    fn form_batches(&mut self, Coordinator { attempts, commits, .. }: &Coordinator) -> Vec<Forming> {
        let (mut batches, mut staying) = (Vec::<Forming>::new(), Vec::<(SessionId, LockSet)>::new());
        let running = || attempts.values().filter(|attempt| !attempt.is_stalled());
        let room = ATTEMPTS_MAX.saturating_sub(running().count());
        for (id, mut locks) in self.ready.drain(..self.ready.len().min(LOOK_AHEAD)) {
            let session = self.held.get_mut(&id).expect("a ready session is held");
            session.declare_pipeline(&mut locks, BATCH_REQUESTS);
            let is_alone = session.runs_alone || !can_batch(&session.tasks[0].request.work);
            let held = running().map(|attempt| &attempt.locks).chain(commits.values().flat_map(|commit| &commit.locks));
            let mut ahead = held.chain(staying.iter().map(|(_, locks)| locks));
            let at = match batches.iter().position(|batch| batch.locks.conflicts_with(&locks)) {
                _ if ahead.any(|ahead| ahead.conflicts_with(&locks)) => None,
                Some(at) => Some(at).filter(|at| !is_alone && batches[*at].has_room()),
                None if batches.len() < room => {
                    batches.push(Forming { members: Vec::new(), locks: LockSet::default(), requests: 0, bytes: 0 });
                    Some(batches.len() - 1)
                }
                None => batches.iter().position(|batch| !is_alone && batch.has_room()),
            };
            let Some(batch) = at.map(|at| &mut batches[at]) else {
                staying.push((id, locks));
                continue;
            };
            batch.locks.extend(&locks);
            let mut count = 0;
            while let Some(task) = session
                .tasks
                .get(count)
                .filter(|task| count == 0 || (batch.has_room() && can_batch(&task.request.work)))
            {
                batch.requests += if is_alone { BATCH_REQUESTS } else { 1 };
                batch.bytes += task.request.work.size_bytes();
                count += 1;
            }
            batch.members.push((id, count));
        }
        staying.into_iter().rev().for_each(|stays| self.ready.push_front(stays));
        batches
    }
}

impl<R: Clone> Shard<R> {
    pub(super) fn send_all(&mut self, sends: Sends) {
        sends.into_iter().for_each(|(to, message)| self.send(to, message));
    }

    /// Begins attempts for the ready sessions. Returns whether it has looked.
    pub(super) fn start_attempts(&mut self, cx: &mut Context<'_, R>) -> bool {
        if !std::mem::take(&mut self.transactions.sessions.is_due) {
            return false;
        }
        let Some(shards) = self.namespace_shards() else { return false };
        let term = self.leader_state.map_or(0, |leader_state| leader_state.term);
        for Forming { members, .. } in self.transactions.sessions.form_batches(&self.transactions.coordinator) {
            let id = TransactionId::new(self.handle.id, term, cx.rng.next_u64());
            for (member, _) in &members {
                self.transactions.sessions.held.entry(*member).and_modify(|session| session.attempt = Some(id));
            }
            let batch = self.plan_batch(members, &shards, cx);
            let (attempt, sends) =
                Attempt::begin(id, batch, shards.clone(), self.transactions.memory.reserve(0), cx.now);
            self.transactions.coordinator.attempts.insert(id, attempt);
            self.send_all(sends);
        }
        true
    }

    /// `None` while the cluster map and this shard's log disagree about its slots.
    fn namespace_shards(&mut self) -> Option<Shards> {
        let (map, (version, shards)) = (self.handle.map()?, &mut self.transactions.coordinator.shards);
        if std::mem::replace(version, map.version) != map.version {
            *shards = map.shards_of(self.handle.namespace).map(|(id, record)| (id, record.slots)).collect();
        }
        shards.contains(&(self.handle.id, self.handle.slots())).then(|| shards.clone())
    }

    fn plan_batch(&mut self, members: Vec<(SessionId, usize)>, shards: &Shards, cx: &mut Context<'_, R>) -> Batch {
        let mut template = Lock { node: self.node.0, watch: self.plan_watch(members[0].0, shards), ..Lock::default() };
        let (mut needs, mut is_long) = (Needs::default(), false);
        for task in self.transactions.sessions.of_batch(&members) {
            let declared = needs.keys.len();
            self.declare(&task.request, &mut needs);
            if task.blocking.is_some() {
                template.awaited.extend_from_slice(&needs.keys[declared..]);
            }
            template.is_exclusive |= may_write(&task.request.work);
            // A script may use up its time limit in one run, and then needs its votes.
            template.hold_ms = template.hold_ms.max(task.request.timeout_ms.saturating_mul(2));
            is_long |= task.request.work.may_take_long();
        }
        let mut open = self.pending.iter().chain(self.builder.iter().flat_map(|(_, waiters)| waiters));
        template.follows_proposals =
            open.any(|open| members.iter().any(|(session, _)| *session == open.task.request.session));
        let time = self.transactions.sessions.of_batch(&members).map(|task| task.deadline.since(cx.now)).min();
        Batch {
            members,
            needs,
            template,
            is_long,
            seed: cx.rng.next_u64(),
            halftime: cx.now + time.unwrap_or_default() / 2,
        }
    }

    fn plan_watch(&mut self, session: SessionId, shards: &Shards) -> Option<Watch> {
        let (request, watched) =
            (&self.transactions.sessions.held[&session].tasks[0].request, self.watches.keys_of(session));
        let (keys, is_check) = match &request.work {
            Work::Transaction { watched: true, .. } => (Vec::from_iter(watched), true),
            // Registering a key again would hide that its first watch was lost.
            Work::Watch { keys, .. } => {
                (keys.iter().map(|key| Key::new(request.db, key)).filter(|key| !watched.contains(key)).collect(), false)
            }
            _ => return None,
        };
        let client = self.watches.foreign(session).map_or(0, |foreign| {
            let asked = shards
                .iter()
                .filter(|(shard, slots)| *shard != self.handle.id && keys.iter().any(|key| key.is_in(*slots)));
            foreign.shards.extend(asked.map(|(shard, _)| *shard));
            foreign.watcher
        });
        Some(Watch { watcher: Watcher { node: self.node.0, client }, keys, is_check })
    }

    pub(super) fn lock_answered(
        &mut self,
        id: TransactionId,
        from: ShardId,
        round: u32,
        answer: Body,
        cx: &mut Context<'_, R>,
    ) {
        let Coordinator { attempts, runnable, .. } = &mut self.transactions.coordinator;
        let Some((at, attempt)) =
            attempts.get_mut(&id).and_then(|attempt| Some((attempt.awaiting(from, round)?, attempt)))
        else {
            return;
        };
        let sends = match answer {
            Body::Granted(granted) if granted.has_failed_watch => {
                let is_check = attempt.batch.template.watch.as_ref().is_some_and(|watch| watch.is_check);
                return self.refuse_attempt(
                    id,
                    if is_check { Reply::NullArray } else { Reply::Error(TooManyWatched.to_string().into()) },
                    cx,
                );
            }
            Body::Granted(granted) => attempt.granted(at, granted, cx.now),
            Body::Queued(()) => attempt.queued(at),
            Body::Lost(()) => attempt.lost(at, cx.now),
            _ => return self.retry_attempt(id),
        };
        runnable.extend(attempt.has_all_answers().then_some(id));
        let bytes = attempt.fetched.bytes();
        // The changes and the replies may be as large again.
        attempt.memory.resize(2 * bytes.min(TRANSACTION_BYTES_MAX));
        if bytes > TRANSACTION_BYTES_MAX {
            self.refuse_attempt(id, TOO_LARGE, cx);
        } else if bytes >= LARGE_BYTES && attempt.memory.budget().refuses_without(attempt.memory.bytes()) {
            self.refuse_attempt(id, Fault::Overloaded.into(), cx);
        } else {
            self.send_all(sends);
        }
    }

    /// Whether an attempt is ready for a run that may take long.
    pub fn has_long_attempt(&self) -> bool {
        let Coordinator { attempts, runnable, .. } = &self.transactions.coordinator;
        runnable.iter().filter_map(|id| attempts.get(id)).any(is_long)
    }

    pub(super) fn run_next_attempt(
        &mut self,
        may_take_long: bool,
        cx: &mut Context<'_, R>,
    ) -> Result<Progress, EngineError> {
        let is_quiet = cx.now < self.transactions.quiet_until;
        let Coordinator { attempts, runnable, .. } = &mut self.transactions.coordinator;
        runnable.retain(|id| attempts.contains_key(id));
        let may_run = |id: &TransactionId| !(is_quiet && attempts[id].batch.template.is_exclusive);
        let Some(at) = runnable.iter().position(|id| may_run(id) && (may_take_long || !is_long(&attempts[id]))) else {
            self.deferred.transactions |= runnable.iter().any(may_run);
            return Ok(Progress::Idle);
        };
        let id = runnable.remove(at);
        let mut attempt = attempts.remove(&id).expect("it is runnable");
        let is_script =
            self.transactions.sessions.of_batch(&attempt.batch.members).any(|task| task.request.work.has_script());
        let progress = if is_long(&attempt) {
            Progress::Ran { session: attempt.batch.members[0].0, is_script }
        } else {
            Progress::Stepped
        };
        let run = self.run_batch(&mut attempt, cx);
        let attempt = self.transactions.coordinator.attempts.entry(id).or_insert(attempt);
        self.handle.transactions.count(|counts| counts.runs += 1);
        match run? {
            Run::Missed(_) if attempt.fetched.runs >= MANY_RUNS && cx.now >= attempt.batch.halftime => {
                self.refuse_attempt(id, TOO_DEEP, cx)
            }
            Run::Missed(needs) => {
                let sends = attempt.ask(&needs, cx.now);
                assert!(!sends.is_empty(), "some shard has what a run has missed");
                self.send_all(sends);
            }
            Run::Done(finished) => self.ask_votes(id, finished, cx)?,
            Run::Damaged(error) => self.refuse_attempt(id, Reply::Error(format!("ERR {error}").into()), cx),
        }
        Ok(progress)
    }

    fn run_batch(&mut self, attempt: &mut Attempt, cx: &mut Context<'_, R>) -> Result<Run, EngineError> {
        if attempt.batch.template.watch.as_ref().is_some_and(|watch| !watch.is_check) {
            return Ok(Run::Done(Finished {
                evaluated: vec![Evaluated::plain(Reply::OK)],
                changes: BTreeMap::new(),
                notices: Vec::new(),
            }));
        }
        let (now_ms, is_disk_full) = (attempt.time_ms(), attempt.grants().any(|grant| grant.is_disk_full));
        let (sessions, env) = (&self.transactions.sessions, self.env(0, 2, cx.wall));
        let calls =
            Vec::from_iter(sessions.of_batch(&attempt.batch.members).zip(0..).map(|(Task { request, .. }, number)| {
                Call {
                    commands: request.work.commands(),
                    is_exec: matches!(request.work, Work::Transaction { .. }),
                    env: Env { now_ms, db: request.db, resp3: request.resp >= 3, ..env },
                    user: request.principal.script_user(),
                    seed: attempt.batch.seed ^ number,
                    refusal: (is_disk_full && Claim::of(&request.work) == Claim::Growth)
                        .then(|| Fault::DiskFull.into()),
                    forbids_growth: is_disk_full && request.work.has_script(),
                    has_blocked: sessions.held[&request.session].ticket.is_some(),
                }
            }));
        let own = &mut LeaderContext {
            base: &self.replica.long_read_view(),
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.wait_queue.awaited,
            rng: cx.rng,
            scripts: &mut self.scripts,
        };
        attempt.fetched.run(own, env.slots.start, &calls)
    }

    /// Ends an undecided attempt, and returns its sessions.
    pub(super) fn abort(&mut self, id: TransactionId) -> Vec<(SessionId, usize)> {
        let Some(attempt) = self.transactions.coordinator.attempts.remove(&id) else { return Vec::new() };
        attempt.parts.values().for_each(|part| self.send(part.shard, Message::new(id, Body::Abort(()))));
        self.transactions.sessions.is_due = true;
        attempt.batch.members
    }

    pub(super) fn abort_attempts(&mut self) {
        while let Some((id, _)) = self.transactions.coordinator.attempts.first_key_value() {
            self.abort(*id);
        }
    }

    /// Aborts an attempt. Its sessions get another at the next tick.
    pub(super) fn retry_attempt(&mut self, id: TransactionId) {
        for (member, count) in self.abort(id) {
            let locks = self.declared_locks(&self.transactions.sessions.held[&member].tasks[0].request);
            self.transactions.sessions.held.entry(member).and_modify(|session| session.attempt = None);
            self.transactions.sessions.delayed.push((member, locks));
            self.handle.transactions.count(|counts| counts.retries += count as u64);
        }
    }

    pub(super) fn tick_coordinator(&mut self, cx: &mut Context<'_, R>) {
        let sends =
            self.transactions.coordinator.attempts.values_mut().flat_map(|attempt| attempt.tick(cx.now)).collect();
        self.send_all(sends);
        let Some(map) = self.handle.map() else { return };
        let attempts = self.transactions.coordinator.attempts.values();
        let orphans = attempts.filter(|attempt| attempt.parts.values().any(|part| map.is_gone(part.shard)));
        Vec::from_iter(orphans.map(|attempt| attempt.id)).into_iter().for_each(|id| self.retry_attempt(id));
        self.tend_commits(&map, cx);
    }
}

fn is_long(attempt: &Attempt) -> bool {
    attempt.batch.is_long || attempt.fetched.bytes() > BATCH_BYTES
}
