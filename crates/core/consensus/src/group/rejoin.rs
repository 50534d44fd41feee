//! Replicas that hold nothing: those that join, and those that lost their disk and with it what they promised.
//!
//! ```text
//!   newcomer                                  leader
//!      │ Joining(life) ─────────────────────▶ counts nothing that it confirmed before, and appends a mark: an empty entry
//!      │                       the mark ────▶ a majority without the newcomer has it, and everything up to it is applied;
//!      │                                      or all of the others answer, and what was decided is applied
//!      ◀───────────────────── Snapshot(life)  from then on the newcomer is a replica like any other
//! ```
//!
//! Why it is safe. What the newcomer confirmed in its earlier life was confirmed by a majority with it, and every such majority shares a
//! replica with the majority that has the mark. So no entry that was decided with its help is missing in front of the mark, and the
//! snapshot includes all of them. A candidate of a later term that still counts on a vote of the earlier life, given or on its way, needs
//! the vote of somebody who has the mark, and does not get it: its own log ends before. Until the snapshot is installed the newcomer neither votes
//! nor answers. The number of its life, drawn at each start, tells apart snapshots and answers that were on their way when it lost its memory.
//!
//! **Of two voters** nothing can be decided without the newcomer, and whatever it promised, it promised with the other one. That one says so
//! in its messages (`Message::pair`), as only it knows the membership; then the newcomer votes for it and keeps it in office.

use super::{Group, SCAN_BYTES};
use crate::config::Config;
use crate::log::OlderEntries;
use crate::membership::majority;
use crate::message::{Message, MessageKind};
use crate::ready::Position;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};
use raft::{GetEntriesContext, ProgressState};
use stdx::{Mono, NodeId, Rng};

/// What a replica that holds nothing knows of itself.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// The number of this life, as it travels.
    life: Bytes,
    /// Who may be told.
    others: Vec<NodeId>,
    told_at: Option<Mono>,
}

impl Newcomer {
    pub fn new(rng: &mut Rng) -> Newcomer {
        let life = Bytes::copy_from_slice(&rng.next_u64().to_be_bytes());
        Newcomer { life, others: Vec::new(), told_at: None }
    }
}

/// A member that said it holds nothing, as the leader remembers it for the rest of its term.
#[derive(Debug)]
pub(super) struct Rejoined {
    life: Bytes,
    /// When it said so: what it answers to earlier messages is from an earlier life.
    since: Mono,
    /// What was decided then, an entry of the leader's own term included.
    decided: u64,
    /// The empty entry that was appended then.
    mark: u64,
}

impl<L: OlderEntries> Group<L> {
    /// Whether this replica holds nothing, and waits for a leader to send it a snapshot.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.newcomer.is_some()
    }

    /// Names the members of the group to a replica that holds nothing, so that it can tell them. Without this it waits until
    /// a leader speaks to it.
    pub fn introduce(&mut self, members: &[NodeId]) {
        let me = self.config.id;
        if let Some(newcomer) = &mut self.newcomer {
            newcomer.others = members.iter().copied().filter(|id| *id != me).collect();
        }
    }

    /// The newcomer says that it is one, until it is none any more.
    pub(super) fn tick_newcomer(&mut self) {
        let interval = telling_interval(&self.config);
        let (now, term, from) = (self.clock.now, self.term().max(1), self.config.id);
        let Some(newcomer) = &mut self.newcomer else { return };
        if newcomer.told_at.is_some_and(|at| now.since(at) < interval) {
            return;
        }
        newcomer.told_at = Some(now);
        for to in &newcomer.others {
            self.outbox.push(Message::aside(MessageKind::Joining, from, *to, term, newcomer.life.clone()));
        }
    }

    /// Whether the engine must not see a message, because this replica holds nothing.
    pub(super) fn is_kept_from_newcomer(&self, message: &Message) -> bool {
        let Some(newcomer) = &self.newcomer else { return false };
        match message.kind {
            // It does not remember what it promised.
            MessageKind::RequestVote | MessageKind::RequestPreVote => !message.pair,
            // A snapshot that was meant for an earlier life says nothing about what this one may have forgotten.
            MessageKind::Snapshot => message.context != newcomer.life,
            _ => false,
        }
    }

    /// After a message of the leader: what a newcomer would answer counts for nothing, so it is not sent, unless they are a pair.
    pub(super) fn after_leader_spoke(&mut self, from: NodeId, pair: bool, mark: usize) {
        let installs = self.raw.raft.raft_log.unstable_snapshot().is_some();
        let Some(newcomer) = &mut self.newcomer else { return };
        if installs {
            self.newcomer = None;
            // Whomever it voted for in this term: it helps nobody else in it.
            if self.raw.raft.vote == raft::INVALID_ID {
                self.raw.raft.vote = from.0;
            }
            return;
        }
        if !pair {
            self.outbox.forget_since(mark);
        }
        if !newcomer.others.contains(&from) {
            newcomer.others.push(from);
        }
        self.tick_newcomer();
    }

    /// A member says that it holds nothing.
    pub(super) fn heard_newcomer(&mut self, message: &Message) {
        let from = message.from;
        if !self.is_leader() || self.raw.raft.prs().get(from.0).is_none() {
            return;
        }
        if self.rejoined.get(&from).is_some_and(|r| r.life == message.context) {
            return;
        }
        // While leadership is handed over nothing can be appended: the newcomer will say it again.
        let Ok(Position { index: mark, .. }) = self.append(Entry::default()) else { return };
        // Without the newcomer an entry of the own term might never be decided.
        let decided = self.commit_index().max(if self.decides_without(from) { self.own_first } else { 0 });
        self.rejoined.insert(from, Rejoined { life: message.context.clone(), since: self.clock.now, decided, mark });
        self.rejoined_news.push(from);
        self.snapshots_asked.remove(&from);
        self.raw.mut_store().withdraw(from);
        self.lease.forget(from);
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(from.0) {
            progress.matched = 0;
            progress.committed_index = 0;
            progress.become_probe();
            progress.next_idx = 1;
            progress.recent_active = false;
        }
    }

    /// Whether the others can be a majority, of both halves of a joint membership.
    fn decides_without(&self, id: NodeId) -> bool {
        let members = &self.membership;
        [&members.voters, &members.voters_outgoing].into_iter().all(|half| {
            let others = half.iter().filter(|v| **v != id).count();
            others == half.len() || others >= majority(half)
        })
    }

    /// Whether `other` can have promised nothing but what it promised with this replica: one half of the membership is the two of them, and
    /// no entry changes that, decided or not.
    pub(super) fn is_pair_with(&self, other: NodeId) -> bool {
        let members = &self.membership;
        let pair = |half: &[NodeId]| half.len() == 2 && half.contains(&other) && half.contains(&self.config.id);
        (pair(&members.voters) || pair(&members.voters_outgoing)) && !self.membership_may_change()
    }

    /// Whether an entry that is not applied here changes the membership, or cannot be read.
    fn membership_may_change(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let (mut next, last) = (log.applied + 1, log.last_index());
        while next <= last {
            let entries = log.slice(next, last + 1, SCAN_BYTES, GetEntriesContext::empty(false)).unwrap_or_default();
            let Some(end) = entries.last() else { return true };
            if entries.iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
                return true;
            }
            next = end.index + 1;
        }
        false
    }

    /// Whoever is no member any more begins anew with the engine when it is made one again: what it said of itself has to be heard
    /// again then. When it said so stays known, for answers of an earlier life may be under way still.
    pub(super) fn forget_lives_of_removed(&mut self) {
        for (id, rejoined) in &mut self.rejoined {
            if self.raw.raft.prs().get(id.0).is_none() {
                rejoined.life = Bytes::new();
            }
        }
    }

    /// Whether an answer was given by an earlier life of a member that rejoined. One of a later term confirms nothing: it says
    /// that this leader is none any more, which must be heard from whichever life.
    pub(super) fn is_of_earlier_life(&self, message: &Message) -> bool {
        let is_answer = matches!(message.kind, MessageKind::AppendResponse | MessageKind::HeartbeatResponse);
        is_answer
            && message.term <= self.term()
            && self.rejoined.get(&message.from).is_some_and(|r| message.sent_at < r.since.0)
    }

    /// Asks for the snapshots of those that rejoined and may have one by now.
    pub(super) fn ask_for_rejoined(&mut self) {
        if self.rejoined.is_empty() || !self.is_leader() {
            return;
        }
        let waits = |id: &NodeId| {
            let progress = self.raw.raft.prs().get(id.0);
            // Once a snapshot is sent its next entry is the one after it.
            let probed = progress.is_some_and(|p| p.matched == 0 && p.next_idx == 1 && p.state == ProgressState::Probe);
            probed && !self.snapshots_asked.contains(id) && self.may_rejoin(*id)
        };
        let waiting: Vec<NodeId> = self.rejoined.keys().copied().filter(waits).collect();
        for id in waiting {
            self.send_snapshot_to(id);
        }
    }

    /// Whether what `id` may have promised in an earlier life is covered by this leader's state.
    pub(super) fn may_rejoin(&self, id: NodeId) -> bool {
        self.includes_promises(id, self.applied_index())
    }

    /// Whether a snapshot at `index` includes what `id` may have promised in an earlier life.
    pub(super) fn includes_promises(&self, id: NodeId, index: u64) -> bool {
        let Some(rejoined) = self.rejoined.get(&id) else { return true };
        let halves = [&self.membership.voters, &self.membership.voters_outgoing];
        let others = |half: &[NodeId]| half.iter().copied().filter(|v| *v != id).collect::<Vec<_>>();
        // Whoever answers in this term is no candidate of a later one: when all do, nobody is left who could count on an old vote. So a
        // replica that cannot take entries at the moment keeps nobody from being rebuilt.
        let answers =
            |v: &NodeId| *v == self.config.id || self.lease.last_echo(*v).is_some_and(|at| at >= rejoined.since);
        if halves.iter().all(|half| others(half).iter().all(answers)) {
            return index >= rejoined.decided;
        }
        let has_mark = |v: &&NodeId| self.raw.raft.prs().get(v.0).is_some_and(|p| p.matched >= rejoined.mark);
        let marked = |half: &[NodeId]| others(half).iter().filter(has_mark).count() >= majority(half);
        index >= rejoined.mark && halves.iter().all(|half| half.is_empty() || marked(half))
    }

    /// The number of the life for which a snapshot is meant.
    pub(super) fn life_of(&self, id: NodeId) -> Bytes {
        self.rejoined.get(&id).map_or_else(Bytes::new, |r| r.life.clone())
    }

    /// Lets the engine send the snapshot that is offered, or ask for one. It sends none to a member that does not answer, which a
    /// newcomer does not.
    pub(super) fn send_snapshot_to(&mut self, to: NodeId) {
        let silent = self.rejoined.contains_key(&to);
        self.run(|raw| {
            let progress = raw.raft.mut_prs().get_mut(to.0).filter(|_| silent);
            let was_active = progress.map(|p| {
                p.resume();
                std::mem::replace(&mut p.recent_active, true)
            });
            raw.raft.send_append(to.0);
            if let (Some(was), Some(progress)) = (was_active, raw.raft.mut_prs().get_mut(to.0)) {
                progress.recent_active = was;
            }
        });
    }
}

/// How often a newcomer says that it is one.
fn telling_interval(config: &Config) -> std::time::Duration {
    config.election_timeout / 2
}
