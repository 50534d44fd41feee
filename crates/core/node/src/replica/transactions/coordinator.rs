//! A coordinator gets the locks of its batches of requests, and runs them. `votes` and `decision` go on from there.
//!
//! Invariants: an attempt ends with its decision. Its requests stay held until then, and a session is in one attempt at a time.

use super::Progress;
use super::attempt::{Attempt, Shards, Suspension};
use super::batching::{self, BATCH_BYTES};
use super::decision::Commit;
use super::held::{HeldSession, HeldSessions, declared_locks, is_withdrawn};
use super::mail::Mail;
use super::message::{Body, Message};
use super::obstacles::{Cause, Met, Obstacles};
use super::wakes::{Renewals, renews_subscriptions};
use crate::io::Task;
use crate::memory::LARGE_BYTES;
use crate::replica::{Context, Proposer};
use crate::script_delay::{LONG_SCRIPT, announce_script};
use crate::shared::ShardHandle;
use crate::space::Claim;
use cluster::Work;
use command::{Fault, Reply, SessionId, SlotRange};
use state::cross_shard::{Call, Finished, Run, TRANSACTION_BYTES_MAX, TransactionId};
use state::{Env, Evaluated, TooManyWatched, Watches};
use std::collections::BTreeMap;
use stdx::{Mono, ShardId};
use storage::EngineError;

pub(super) const TOO_LARGE: Reply =
    Reply::error("ERR a request across shards may read or change at most 80 MiB; nothing was written");
const _: () = assert!(TRANSACTION_BYTES_MAX == 80 << 20);

pub(super) struct Coordinator<R> {
    pub sessions: HeldSessions<R>,
    /// The undecided attempts.
    pub attempts: BTreeMap<TransactionId, Attempt>,
    /// The commit records, proposed or applied.
    pub commits: BTreeMap<TransactionId, Commit>,
    pub obstacles: Obstacles,
    /// The attempts that have all their grants, oldest first.
    runnable: Vec<TransactionId>,
    /// The namespace's shards in this version of the cluster map.
    shards: (u64, Shards),
    renewals: Renewals,
}

/// What `run_next_attempt` has done.
pub(super) enum Ran {
    /// No attempt can run now. One may be able to on an offload thread.
    Nothing { has_long_attempt: bool },
    /// An attempt has run. If the run was complete, the attempt has asked the other shards for their votes.
    Attempt { progress: Progress, asks_votes: Option<TransactionId> },
}

impl<R> Default for Coordinator<R> {
    fn default() -> Coordinator<R> {
        let (attempts, commits, obstacles, runnable, shards, renewals) = Default::default();
        Coordinator { sessions: HeldSessions::new(), attempts, commits, obstacles, runnable, shards, renewals }
    }
}

impl<R: Clone> Coordinator<R> {
    /// Begins attempts for the ready sessions. Returns whether it has looked.
    pub fn start_attempts(&mut self, mail: &mut Mail, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> bool {
        if !std::mem::take(&mut self.sessions.is_due) {
            return false;
        }
        let Some(shards) = self.namespace_shards(cx.handle()) else { return false };
        self.obstacles.refresh(cx.handle(), cx.now);
        for forming in batching::form(self, &proposer.watches, cx.now) {
            let id = TransactionId::new(mail.shard, proposer.term, cx.rng.next_u64());
            for (member, _) in &forming.members {
                self.sessions.held.entry(*member).and_modify(|session| session.attempt = Some(id));
            }
            let batch = batching::plan(forming, &self.sessions, &shards, proposer, cx);
            let (attempt, sends) = Attempt::begin(id, batch, shards.clone(), cx.conditions.memory.reserve(0), cx.now);
            self.attempts.insert(id, attempt);
            mail.send_all(sends);
        }
        true
    }

    /// `None` while the cluster map and this shard's log disagree about its slots.
    fn namespace_shards(&mut self, handle: &ShardHandle) -> Option<Shards> {
        let (map, (version, shards)) = (handle.map()?, &mut self.shards);
        if std::mem::replace(version, map.version) != map.version {
            *shards = map.shards_of(handle.namespace).map(|(id, record)| (id, record.slots)).collect();
        }
        shards.contains(&(handle.id, handle.slots())).then(|| shards.clone())
    }

    pub fn lock_answered(
        &mut self,
        id: TransactionId,
        from: ShardId,
        round: u32,
        answer: Body,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let Coordinator { attempts, runnable, .. } = self;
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
                    mail,
                    proposer,
                    cx,
                );
            }
            // The requests that do not need the full disk must not share the refusal.
            Body::Granted(granted) if granted.is_disk_full && attempt.batch.is_shared_write() => {
                return self.refuse_attempt(id, Fault::DiskFull.into(), mail, proposer, cx);
            }
            Body::Granted(granted) => attempt.granted(at, granted, cx.now),
            Body::Queued(()) => attempt.queued(at),
            Body::Deferred(()) => {
                self.sessions.is_due = true;
                attempt.deferred(at)
            }
            Body::Lost(()) => attempt.lost(at, cx.now),
            Body::Stuck(stuck) => {
                // Every attempt takes a lock here, and one that searches for a script does so everywhere, with or without keys.
                let slots = if from == mail.shard { SlotRange::ALL } else { attempt.parts[&at].slots };
                let whole =
                    stuck.holders.iter().find(|holder| holder.locks.is_whole).map(|it| Cause::Stuck(from, it.id));
                self.obstacles.report(from, slots, stuck.holders, cx.now);
                return match self.obstacles.blocking(&attempt.locks).map(|obstacle| obstacle.cause).or(whole) {
                    Some(cause) => self.obstruct(id, Met { cause, seeks_script: false }, mail, proposer, cx),
                    None => self.retry_attempt(id, mail, proposer, cx),
                };
            }
            _ => return self.retry_attempt(id, mail, proposer, cx),
        };
        runnable.extend(attempt.has_all_answers().then_some(id));
        let bytes = attempt.fetched.bytes();
        // The changes and the replies may be as large again.
        attempt.memory.resize(2 * bytes.min(TRANSACTION_BYTES_MAX));
        if bytes > TRANSACTION_BYTES_MAX {
            self.refuse_attempt(id, TOO_LARGE, mail, proposer, cx);
        } else if bytes >= LARGE_BYTES && attempt.memory.budget().refuses_without(attempt.memory.bytes()) {
            self.refuse_attempt(id, Fault::Overloaded.into(), mail, proposer, cx);
        } else {
            mail.send_all(sends);
        }
    }

    /// Whether an attempt is ready for a run that may take long.
    pub fn has_long_attempt(&self) -> bool {
        let Coordinator { attempts, runnable, .. } = self;
        runnable.iter().filter_map(|id| attempts.get(id)).any(is_long)
    }

    pub fn has_runnable(&self) -> bool {
        !self.runnable.is_empty()
    }

    /// Runs the oldest attempt that has all its grants. While the shard `is_quiet`, only readers run.
    pub fn run_next_attempt(
        &mut self,
        may_take_long: bool,
        is_quiet: bool,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Ran, EngineError> {
        let Coordinator { attempts, runnable, .. } = self;
        runnable.retain(|id| attempts.contains_key(id));
        let has_variables = proposer.scripts.reclaim();
        let may_run = |id: &TransactionId| {
            let Attempt { batch, evaluation, .. } = &attempts[id];
            !(is_quiet && batch.template.is_exclusive) && (has_variables || !evaluation.needs_shards_interpreter())
        };
        let Some(at) = runnable.iter().position(|id| may_run(id) && (may_take_long || !is_long(&attempts[id]))) else {
            return Ok(Ran::Nothing { has_long_attempt: runnable.iter().any(may_run) });
        };
        let id = runnable.remove(at);
        let attempt = attempts.get_mut(&id).expect("a runnable attempt is undecided");
        let is_script = self.sessions.of_batch(&attempt.batch.members).any(|task| task.request.work.has_script());
        let progress = if is_long(attempt) {
            Progress::Ran { session: attempt.batch.members[0].0, is_script, began: run_began(attempt, cx) }
        } else {
            Progress::Stepped
        };
        let (run, mut asks_votes) = (run_batch(attempt, &self.sessions, proposer, cx), None);
        cx.handle().transactions.count(|counts| counts.runs += 1);
        match run? {
            Run::Again => self.runnable.push(id),
            Run::Missed(needs) => {
                attempt.leaderless = self.obstacles.leaderless().collect();
                if let Some(shard) = attempt.unsearched(&needs) {
                    self.obstruct(id, Met { cause: Cause::Leaderless(shard), seeks_script: true }, mail, proposer, cx);
                } else {
                    let sends = attempt.ask(&needs, cx.now);
                    assert!(!sends.is_empty(), "some shard has what a run has missed");
                    mail.send_all(sends);
                }
            }
            Run::Done(finished) if !finished.transfers.is_empty() => {
                self.begin_transfers(id, finished, mail, proposer, cx)
            }
            Run::Done(finished) => asks_votes = self.ask_votes(id, finished, mail, proposer, cx).then_some(id),
            Run::Damaged(error) => {
                self.refuse_attempt(id, Reply::Error(format!("ERR {error}").into()), mail, proposer, cx)
            }
        }
        Ok(Ran::Attempt { progress, asks_votes })
    }

    /// Ends an undecided attempt, and returns its sessions.
    pub fn abort(&mut self, id: TransactionId, mail: &mut Mail) -> Vec<(SessionId, usize)> {
        let Some(attempt) = self.attempts.remove(&id) else { return Vec::new() };
        attempt.parts.values().for_each(|part| mail.send(part.shard, Message::new(id, Body::Abort(()))));
        self.sessions.is_due = true;
        attempt.batch.members
    }

    /// Aborts all undecided attempts, and resumes all sessions. A proposed decision may still commit, so it is never aborted.
    pub fn abort_all(&mut self, mail: &mut Mail) {
        while let Some((id, _)) = self.attempts.first_key_value() {
            self.abort(*id, mail);
        }
        while let Some((session, _)) = self.sessions.held.last_key_value() {
            self.sessions.resume(*session);
        }
    }

    /// Aborts an attempt. Its sessions get another at the next tick.
    pub fn retry_attempt(&mut self, id: TransactionId, mail: &mut Mail, proposer: &Proposer<R>, cx: &Context<'_, R>) {
        for (member, count) in self.abort(id, mail) {
            let locks = declared_locks(&self.sessions.held[&member].tasks[0].request, &proposer.watches);
            self.sessions.held.entry(member).and_modify(|session| session.attempt = None);
            self.sessions.delayed.push((member, locks));
            cx.handle().transactions.count(|counts| counts.retries += count as u64);
        }
    }

    /// Retries an attempt that a shard has voted against.
    pub fn outvoted(&mut self, id: TransactionId, mail: &mut Mail, proposer: &Proposer<R>, cx: &Context<'_, R>) {
        for (member, _) in &self.attempts[&id].batch.members {
            self.sessions.held.entry(*member).and_modify(|session| session.was_outvoted = true);
        }
        self.retry_attempt(id, mail, proposer, cx);
    }

    /// Gives up the sessions with a request that is withdrawn or late, and returns them.
    pub fn expire_sessions(
        &mut self,
        mail: &mut Mail,
        proposer: &Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Vec<SessionId> {
        let has_ended = |task: &Task<R>| is_withdrawn(task, proposer) || cx.is_late(task);
        let ended = self.sessions.held.iter().filter(|(_, session)| session.tasks.iter().any(has_ended));
        let ended = ended.map(|(id, session)| (*id, session.attempt, self.timeout_of(session, &proposer.watches)));
        let ended = Vec::from_iter(ended);
        for (id, attempt, fault) in &ended {
            attempt.iter().for_each(|attempt| self.retry_attempt(*attempt, mail, proposer, cx));
            self.sessions.give_up(*id, fault, proposer, cx);
        }
        let HeldSessions { held, ready, delayed, .. } = &mut self.sessions;
        ready.retain(|(id, _)| held.contains_key(id));
        delayed.retain(|(id, _)| held.contains_key(id));
        self.sessions.end_delays();
        ended.into_iter().map(|(id, ..)| id).collect()
    }

    /// The fault for a session's late requests. A wait for the locks of working transactions is no outage.
    fn timeout_of(&self, session: &HeldSession<R>, watches: &Watches) -> Fault {
        let is_unanswered = session.attempt.is_some_and(|id| self.attempts[&id].awaits_silent_shard());
        let is_obstructed = self.obstacles.of_session(session, watches).is_some();
        if is_unanswered || is_obstructed { Fault::Deadline } else { Fault::Overloaded }
    }

    /// Repeats unanswered messages, and retries the attempts that wait for a shard which is gone.
    pub fn tick(&mut self, mail: &mut Mail, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        self.review_obstacles(mail, proposer, cx);
        mail.send_all(self.attempts.values_mut().flat_map(|attempt| attempt.tick(cx.now)));
        let Some(map) = cx.handle().map() else { return };
        if let Some(shards) = self.namespace_shards(cx.handle()).filter(|_| renews_subscriptions(cx.handle())) {
            self.renewals.tick(cx.handle().slots(), &shards, &mut proposer.blocked, mail, cx.now);
        }
        let orphans =
            self.attempts.values().filter(|attempt| attempt.parts.values().any(|part| map.is_gone(part.shard)));
        for id in Vec::from_iter(orphans.map(|attempt| attempt.id)) {
            self.retry_attempt(id, mail, proposer, cx);
        }
        self.repeat_commits(&map, mail, proposer, cx);
    }

    pub fn check_invariants(&self) {
        for (id, attempt) in &self.attempts {
            attempt.check_invariants();
            assert!(!self.commits.contains_key(id), "an attempt ends with its decision");
            for (member, count) in &attempt.batch.members {
                let session = &self.sessions.held[member];
                assert!(
                    session.attempt == Some(*id) && session.tasks.len() >= *count,
                    "an attempt's requests are held for it"
                );
            }
        }
        self.sessions.check_invariants();
    }
}

fn run_batch<R: Clone>(
    attempt: &mut Attempt,
    sessions: &HeldSessions<R>,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Run, EngineError> {
    if attempt.batch.template.watch.as_ref().is_some_and(|watch| !watch.is_check) {
        return Ok(Run::Done(Finished { evaluated: vec![Evaluated::plain(Reply::OK)], ..Finished::default() }));
    }
    let (now_ms, is_disk_full) = (attempt.time_ms(), attempt.grants().any(|grant| grant.is_disk_full));
    let env = cx.env();
    let calls =
        Vec::from_iter(sessions.of_batch(&attempt.batch.members).zip(0..).map(|(Task { request, .. }, number)| Call {
            commands: request.work.commands(),
            is_exec: matches!(request.work, Work::Transaction { .. }),
            env: Env { now_ms, db: request.db, resp3: request.resp >= 3, ..env },
            user: request.principal.script_user(),
            seed: attempt.batch.seed ^ number,
            refusal: (is_disk_full && Claim::of(&request.work) == Claim::Growth).then(|| Fault::DiskFull.into()),
            forbids_growth: is_disk_full && request.work.has_script(),
            has_blocked: sessions.held[&request.session].ticket.is_some(),
        }));
    let view = cx.state.store.long_read_view();
    attempt.evaluation.step(&mut attempt.fetched, &mut proposer.evaluator(&view, cx.rng), env.slots.start, &calls)
}

/// When the run began that the next step begins or resumes. One that goes on for long is announced like any long script.
fn run_began<R>(attempt: &mut Attempt, cx: &mut Context<'_, R>) -> Mono {
    attempt.suspension.take_if(|_| !attempt.evaluation.is_suspended());
    let suspension = attempt.suspension.get_or_insert(Suspension { began: cx.now, announced_at: cx.now });
    if cx.now.since(suspension.announced_at) >= LONG_SCRIPT {
        suspension.announced_at = cx.now;
        announce_script(cx.handle(), cx.state.node, cx.now, cx.out);
    }
    suspension.began
}

fn is_long(attempt: &Attempt) -> bool {
    attempt.batch.is_long || attempt.fetched.bytes() > BATCH_BYTES
}
