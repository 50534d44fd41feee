//! A coordinator that has all votes decides, answers its clients, and sees that every participant installs.

use super::RESEND;
use super::attempt::Attempt;
use super::coordinator::Coordinator;
use super::held::is_withdrawn;
use super::mail::Mail;
use super::message::{Body, Message};
use super::votes::Vote;
use super::wakes::{RENEWAL, renews_subscriptions};
use crate::io::Task;
use crate::memory::LARGE_BYTES;
use crate::replica::{Context, Proposer, Step};
use bytes::Bytes;
use cluster::{ClusterMap, Work};
use command::{Reply, SessionId, slot_of};
use state::Evaluated;
use state::cross_shard::{Finished, Key, LockSet, TransactionId};
use std::collections::BTreeSet;
use stdx::{Mono, ShardId};

/// A commit record.
pub(super) struct Commit {
    /// The shards that have not confirmed their installation.
    participants: BTreeSet<ShardId>,
    /// When they are told again; `None` until the decision entry is applied.
    announce_at: Option<Mono>,
    /// The locks until then. An attempt that asked for them earlier would be queued at one participant after another.
    pub locks: Option<LockSet>,
}

impl<R: Clone> Coordinator<R> {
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

    pub fn has_withdrawn_member(&self, id: TransactionId, proposer: &Proposer<R>) -> bool {
        self.sessions.of_batch(&self.attempts[&id].batch.members).any(|task| is_withdrawn(task, proposer))
    }

    /// Commits an attempt: puts the replies, the coordinator's changes and the commit record into one entry.
    pub fn decide(
        &mut self,
        id: TransactionId,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let Attempt { batch, vote, locks, evaluation, woken, .. } =
            self.attempts.remove(&id).expect("the attempt has its votes");
        evaluation.commit();
        let Vote { finished, is_logged, prepared: participants, readers } = vote.expect("it has its votes");
        let Finished { evaluated, mut changes, notices, transfers, .. } = finished;
        assert!(readers.is_empty(), "every shard has confirmed its locks");
        assert!(transfers.is_empty(), "all copies are complete before the votes");
        cx.handle().transactions.count(|counts| {
            counts.transactions += 1;
            counts.requests += evaluated.len() as u64;
        });
        let has_missed_wakes = evaluated.iter().any(|evaluated| evaluated.wait.is_some());
        // Blocked commands enter the wait queue first, so that a later request of the batch wakes them.
        self.conclude_batch(
            batch.members,
            evaluated.into_iter().map(|evaluated| Evaluated { unproven: is_logged, ..evaluated }),
            proposer,
            cx,
        );
        woken.keys().filter(|_| has_missed_wakes).for_each(|key| proposer.blocked.awaited.touch(key.db(), &key.name));
        if !is_logged {
            return Ok(());
        }
        let (env, own) = (cx.env(), changes.pop_first().map(|(_, own)| own).unwrap_or_default());
        assert!(changes.is_empty(), "the participants have prepared all other changes");
        proposer.build(cx, |builder, on| builder.install(on, env, own, notices))?;
        if !participants.is_empty() {
            proposer.build(cx, |builder, on| builder.record_commit(on, id, &participants));
            self.commits.insert(id, Commit { participants, announce_at: None, locks: Some(locks) });
        }
        mail.send_when_logged(mail.shard, Message::new(id, Body::Decided(())), proposer, cx);
        self.forget_commits(proposer, cx);
        Ok(())
    }

    /// Answers the first requests of a batch, and resumes its sessions.
    pub fn conclude_batch(
        &mut self,
        members: Vec<(SessionId, usize)>,
        mut results: impl Iterator<Item = Evaluated>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        for (member, count) in &members {
            for evaluated in results.by_ref().take(*count) {
                let session = self.sessions.held.get_mut(member).expect("a member is held");
                let (task, ticket) = (session.tasks.pop_front().expect("its requests are held"), session.ticket.take());
                conclude_request(task, ticket, evaluated, proposer, cx);
            }
        }
        members.into_iter().rev().for_each(|(member, _)| self.sessions.resume(member));
        self.sessions.is_due = true;
    }

    /// Aborts an attempt, and answers its request with a reply that depends on no data. The requests of a batch try again one by one.
    pub fn refuse_attempt(
        &mut self,
        id: TransactionId,
        reply: Reply,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let members = &self.attempts[&id].batch.members;
        if matches!(members[..], [(_, 1)]) && !self.has_withdrawn_member(id, proposer) {
            let members = self.abort(id, mail);
            return self.conclude_batch(members, std::iter::once(Evaluated::plain(reply)), proposer, cx);
        }
        for (member, _) in members {
            self.sessions.held.entry(*member).and_modify(|session| session.runs_alone = true);
        }
        self.retry_attempt(id, mail, proposer, cx);
    }

    /// Tells the participants of an applied decision.
    pub fn announce_commit(&mut self, id: TransactionId, mail: &mut Mail, now: Mono) {
        let Some(commit) = self.commits.get_mut(&id) else { return };
        commit.announce_at = Some(now + RESEND);
        self.sessions.is_due |= commit.locks.take().is_some();
        commit.participants.iter().for_each(|to| mail.send(*to, Message::new(id, Body::Commit(()))));
    }

    /// A participant asks whether its locks are still needed.
    pub fn inquired(
        &self,
        id: TransactionId,
        from: ShardId,
        round: u32,
        is_prepared: bool,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let Coordinator { attempts, commits, .. } = self;
        let attempt = attempts.get(&id).filter(|attempt| attempt.part_of(from).is_some());
        if attempt.is_some_and(|attempt| attempt.copying.is_some()) {
            mail.send(from, Message::new(id, Body::Prolong(())));
        }
        if commits.contains_key(&id) || attempt.is_some() {
            return;
        }
        if is_prepared {
            // A deposed leader does not know its successor's decisions, and cannot log.
            mail.send_when_logged(from, Message::new(id, Body::Abort(())), proposer, cx);
        } else {
            mail.send(from, Message::of_round(id, round, Body::Release(())));
        }
    }

    /// Tells the participants again that have not confirmed their installation.
    pub fn repeat_commits(
        &mut self,
        map: &ClusterMap,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let commits = &mut self.commits;
        // A shard is merged away only without prepare records.
        commits.values_mut().for_each(|commit| commit.participants.retain(|shard| !map.is_gone(*shard)));
        let due = commits.iter().filter(|(_, commit)| commit.announce_at.is_some_and(|at| cx.now >= at));
        let due = Vec::from_iter(due.map(|(id, _)| *id));
        // Until one is due, the records wait for the entry of the next decision.
        if !due.is_empty() {
            self.forget_commits(proposer, cx);
        }
        due.into_iter().for_each(|id| self.announce_commit(id, mail, cx.now));
    }

    /// Deletes the commit records that no participant needs.
    fn forget_commits(&mut self, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        let installed = self.commits.iter().filter(|(_, commit)| commit.participants.is_empty());
        for id in Vec::from_iter(installed.map(|(id, _)| *id)) {
            self.commits.remove(&id);
            proposer.build(cx, |builder, on| builder.forget_commit(on, id));
        }
    }
}

fn conclude_request<R: Clone>(
    task: Task<R>,
    ticket: Option<u64>,
    mut evaluated: Evaluated,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) {
    let (session, slots) = (task.request.session, cx.handle().slots());
    let is_foreign = |key: &&Bytes| !slots.contains(slot_of(key));
    match (&task.request.work, proposer.watches.foreign(session)) {
        (Work::Watch { keys, .. }, Some(foreign)) if !evaluated.reply.is_error() => {
            foreign.keys.extend(keys.iter().filter(is_foreign).map(|key| Key::new(task.request.db, key)));
            foreign.is_incomplete = false;
        }
        (Work::Transaction { watched: true, .. }, _) => proposer.watches.unwatch(session),
        _ => {}
    }
    if let Some(wait) = evaluated.wait.as_mut().filter(|wait| wait.keys.iter().any(|key| is_foreign(&key)))
        && !renews_subscriptions(cx.handle())
    {
        wait.due_ms = wait.due_ms.into_iter().chain([cx.time_ms() + RENEWAL.as_millis() as u64]).min();
    }
    if evaluated.reply.size_bytes() >= LARGE_BYTES {
        proposer.reserve_for(&evaluated.reply);
    }
    cx.note_progress(&task);
    let order = proposer.next_order();
    cx.handle().uses().note(order, || task.request.work.scope());
    // A reply can wait only for an entry that has been begun.
    proposer.build(cx, |_, _| ());
    proposer.answer_or_block(ticket.unwrap_or(order), task, evaluated, cx);
}
