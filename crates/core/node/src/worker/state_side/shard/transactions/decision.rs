//! A coordinator collects the votes, decides, answers its clients, and sees that every participant installs.

use super::super::{Shard, Step};
use super::RESEND;
use super::attempt::{Attempt, Vote};
use super::coordinator::{Coordinator, TOO_LARGE};
use super::message::{Body, Message, Prepare};
use super::subscriptions::RECHECK_MS;
use crate::io::Task;
use crate::memory::LARGE_BYTES;
use crate::worker::state_side::context::Context;
use bytes::Bytes;
use cluster::{ClusterMap, Work};
use command::{Reply, SessionId, slot_of};
use prost::Message as _;
use state::Evaluated;
use state::cross_shard::{Finished, Key, LockSet, TRANSACTION_BYTES_MAX, TransactionId};
use std::collections::BTreeSet;
use stdx::{Mono, ShardId};

/// A commit record.
pub(super) struct Commit {
    /// Those that have not confirmed their installation.
    participants: BTreeSet<ShardId>,
    /// When they are told again; `None` until the decision entry is applied.
    announce_at: Option<Mono>,
    /// Its locks until then. An attempt that asked for them earlier would be queued at one participant after another.
    pub locks: Option<LockSet>,
}

impl Coordinator {
    pub fn inherit(&mut self, id: TransactionId, participants: BTreeSet<ShardId>, now: Mono) {
        self.commits.insert(id, Commit { participants, announce_at: Some(now), locks: None });
    }

    /// Whether participants wait for a decision entry to be applied.
    pub fn is_deciding(&self) -> bool {
        self.commits.values().any(|commit| commit.announce_at.is_none())
    }

    pub fn installed(&mut self, id: TransactionId, participant: ShardId) {
        self.commits.entry(id).and_modify(|commit| _ = commit.participants.remove(&participant));
    }
}

impl<R: Clone> Shard<R> {
    pub(super) fn ask_votes(&mut self, id: TransactionId, mut finished: Finished, cx: &mut Context<'_, R>) -> Step {
        if finished.changes.values().map(|changes| changes.encoded_len()).sum::<usize>() > TRANSACTION_BYTES_MAX {
            self.refuse_attempt(id, TOO_LARGE, cx);
            return Ok(());
        }
        let attempt = self.transactions.coordinator.attempts.get_mut(&id).expect("it has just run");
        if let [(writer, _)] = attempt.batch.members[..] {
            finished.changes.values_mut().for_each(|changes| changes.set_writer(writer));
        }
        let is_logged = !finished.changes.is_empty()
            || finished.evaluated.iter().any(|evaluated| evaluated.effects || evaluated.unproven)
            || attempt.grants().any(|grant| grant.is_unapplied);
        let (time_ms, mut sends) = (attempt.time_ms(), Vec::new());
        for (at, part) in attempt.parts.iter_mut().filter(|(_, part)| part.shard != id.coordinator()) {
            // A shard that was only read prepares too, because lease reads ignore the coordinator's locks.
            let changes = is_logged.then(|| finished.changes.remove(at).unwrap_or_default().encode_to_vec().into());
            let grant = part.grant.as_ref().expect("a run has all its grants").grant;
            sends.push((
                part.shard,
                part.unanswered.insert(Message::new(id, Body::Prepare(Prepare { grant, time_ms, changes }))).clone(),
            ));
        }
        (attempt.vote, attempt.asked_at) = (Some(Vote { finished, is_logged, woken: Vec::new() }), cx.now);
        self.send_all(sends);
        self.voted(id, self.handle.id, true, cx)
    }

    pub(super) fn voted(&mut self, id: TransactionId, from: ShardId, is_yes: bool, cx: &mut Context<'_, R>) -> Step {
        let Some(attempt) = self.transactions.coordinator.attempts.get_mut(&id) else { return Ok(()) };
        let is_logged = attempt.vote.as_ref().expect("only `Prepare` leads to a vote").is_logged;
        attempt.parts.values_mut().filter(|part| part.shard == from).for_each(|part| part.unanswered = None);
        if is_yes && !attempt.has_all_answers() {
            return Ok(());
        }
        let grant = attempt
            .part_of(id.coordinator())
            .and_then(|own| own.grant.as_ref())
            .expect("the coordinator takes part")
            .grant;
        let own = Prepare { grant, time_ms: attempt.time_ms(), changes: is_logged.then(Bytes::new) };
        if !is_yes || !self.confirms(id, &own, cx)? || self.has_withdrawn_member(id) {
            self.retry_attempt(id);
            return Ok(());
        }
        let attempt = self.transactions.coordinator.attempts.remove(&id).expect("it has its votes");
        self.decide(attempt, cx)
    }

    fn has_withdrawn_member(&self, id: TransactionId) -> bool {
        let members = &self.transactions.coordinator.attempts[&id].batch.members;
        self.transactions.sessions.of_batch(members).any(|task| self.is_withdrawn(task))
    }

    /// Puts the replies, the coordinator's changes and the commit record into one entry.
    fn decide(&mut self, Attempt { id, batch, parts, vote, locks, .. }: Attempt, cx: &mut Context<'_, R>) -> Step {
        let Vote { finished: Finished { evaluated, mut changes, notices }, is_logged, woken } =
            vote.expect("it has its votes");
        self.release_grant(id, u32::MAX);
        self.handle.transactions.count(|counts| {
            counts.transactions += 1;
            counts.requests += evaluated.len() as u64;
        });
        // Blocked commands enter the wait queue first, so that a later request of the batch wakes them.
        self.conclude_batch(
            batch.members,
            evaluated.into_iter().map(|evaluated| Evaluated { unproven: is_logged, ..evaluated }),
            cx,
        );
        woken.iter().for_each(|key| self.wait_queue.awaited.touch(key.db(), &key.name));
        if !is_logged {
            return Ok(());
        }
        let (env, own) = (self.env(0, 2, cx.wall), changes.pop_first().map(|(_, own)| own).unwrap_or_default());
        assert!(changes.is_empty(), "the participants have prepared all other changes");
        self.build(cx.rng, |builder, on| builder.install(on, env, own, notices))?;
        let participants =
            BTreeSet::from_iter(parts.values().map(|part| part.shard).filter(|shard| *shard != self.handle.id));
        if !participants.is_empty() {
            self.build(cx.rng, |builder, on| builder.record_commit(on, id, &participants));
            self.transactions
                .coordinator
                .commits
                .insert(id, Commit { participants, announce_at: None, locks: Some(locks) });
        }
        self.send_when_logged(self.handle.id, Message::new(id, Body::Decided(())), cx);
        self.forget_commits(cx);
        Ok(())
    }

    /// Answers the first requests of a batch, and resumes its sessions.
    fn conclude_batch(
        &mut self,
        members: Vec<(SessionId, usize)>,
        mut results: impl Iterator<Item = Evaluated>,
        cx: &mut Context<'_, R>,
    ) {
        for (member, count) in &members {
            for evaluated in results.by_ref().take(*count) {
                let session = self.transactions.sessions.held.get_mut(member).expect("a member is held");
                let (task, ticket) = (session.tasks.pop_front().expect("its requests are held"), session.ticket.take());
                self.conclude_request(task, ticket, evaluated, cx);
            }
        }
        members.into_iter().rev().for_each(|(member, _)| self.resume_session(member));
        self.transactions.sessions.is_due = true;
    }

    fn conclude_request(
        &mut self,
        task: Task<R>,
        ticket: Option<u64>,
        mut evaluated: Evaluated,
        cx: &mut Context<'_, R>,
    ) {
        let (session, slots) = (task.request.session, self.handle.slots());
        let is_foreign = |key: &&Bytes| !slots.contains(slot_of(key));
        match (&task.request.work, self.watches.foreign(session)) {
            (Work::Watch { keys, .. }, Some(foreign)) if !evaluated.reply.is_error() => {
                foreign.keys.extend(keys.iter().filter(is_foreign).map(|key| Key::new(task.request.db, key)));
                foreign.is_incomplete = false;
            }
            (Work::Transaction { watched: true, .. }, _) => self.watches.unwatch(session),
            _ => {}
        }
        if let Some(wait) = evaluated.wait.as_mut().filter(|wait| wait.keys.iter().any(|key| is_foreign(&key))) {
            wait.due_ms = wait.due_ms.into_iter().chain([self.time_ms(cx.wall) + RECHECK_MS]).min();
        }
        if evaluated.reply.size_bytes() >= LARGE_BYTES {
            self.replies.resize(self.replies.bytes() + evaluated.reply.memory_bytes());
        }
        self.evaluations += 1;
        self.handle.uses().note(self.evaluations, || task.request.work.scope());
        // A reply can wait only for an entry that has been begun.
        self.build(cx.rng, |_, _| ());
        self.conclude(ticket.unwrap_or(self.evaluations), task, evaluated, cx.now, cx.out);
    }

    /// Aborts an attempt, and answers its request with a reply that depends on no data. The requests of a batch try again one by one.
    pub(super) fn refuse_attempt(&mut self, id: TransactionId, reply: Reply, cx: &mut Context<'_, R>) {
        let members = &self.transactions.coordinator.attempts[&id].batch.members;
        if matches!(members[..], [(_, 1)]) && !self.has_withdrawn_member(id) {
            let members = self.abort(id);
            return self.conclude_batch(members, std::iter::once(Evaluated::plain(reply)), cx);
        }
        for (member, _) in members {
            self.transactions.sessions.held.entry(*member).and_modify(|session| session.runs_alone = true);
        }
        self.retry_attempt(id);
    }

    /// Tells the participants of an applied decision.
    pub(super) fn announce_commit(&mut self, id: TransactionId, now: Mono) {
        let Some(commit) = self.transactions.coordinator.commits.get_mut(&id) else { return };
        commit.announce_at = Some(now + RESEND);
        self.transactions.sessions.is_due |= commit.locks.take().is_some();
        commit.participants.clone().into_iter().for_each(|to| self.send(to, Message::new(id, Body::Commit(()))));
    }

    /// A participant asks whether its locks are still needed.
    pub(super) fn inquired(
        &mut self,
        id: TransactionId,
        from: ShardId,
        round: u32,
        is_prepared: bool,
        cx: &mut Context<'_, R>,
    ) {
        let Coordinator { attempts, commits, .. } = &self.transactions.coordinator;
        if commits.contains_key(&id) || attempts.get(&id).is_some_and(|attempt| attempt.part_of(from).is_some()) {
            return;
        }
        if is_prepared {
            // A deposed leader does not know its successor's decisions, and cannot log.
            self.send_when_logged(from, Message::new(id, Body::Abort(())), cx);
        } else {
            self.send(from, Message::of_round(id, round, Body::Release(())));
        }
    }

    pub(super) fn tend_commits(&mut self, map: &ClusterMap, cx: &mut Context<'_, R>) {
        let commits = &mut self.transactions.coordinator.commits;
        // A shard is merged away only without prepare records.
        commits.values_mut().for_each(|commit| commit.participants.retain(|shard| !map.is_gone(*shard)));
        let due = commits.iter().filter(|(_, commit)| commit.announce_at.is_some_and(|at| cx.now >= at));
        Vec::from_iter(due.map(|(id, _)| *id)).into_iter().for_each(|id| self.announce_commit(id, cx.now));
        self.forget_commits(cx);
    }

    /// Deletes the commit records that no participant needs.
    fn forget_commits(&mut self, cx: &mut Context<'_, R>) {
        let installed =
            self.transactions.coordinator.commits.iter().filter(|(_, commit)| commit.participants.is_empty());
        for id in Vec::from_iter(installed.map(|(id, _)| *id)) {
            self.transactions.coordinator.commits.remove(&id);
            self.build(cx.rng, |builder, on| builder.forget_commit(on, id));
        }
    }
}
