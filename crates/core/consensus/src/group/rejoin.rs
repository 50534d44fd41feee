//! Joining replicas, which are empty: new members, and members that lost their disk with their votes and acknowledged entries.
//!
//! ```text
//!   joiner                                    leader
//!      │ Joining(incarnation) ──────────────▶ discards its earlier acknowledgements, and appends a mark: an empty entry
//!      │                       the mark ────▶ a majority without the joiner has it, and everything up to it is applied;
//!      │                                      or all other voters respond, and the commit index of that time is applied
//!      ◀────────────── Snapshot(incarnation)  from then on the joiner is an ordinary replica
//! ```
//!
//! Safety: every majority that included the joiner's earlier incarnation intersects the majority that has the mark. So all
//! entries committed with its help precede the mark, and the snapshot includes them. A candidate of a later term that counts a
//! vote of the earlier incarnation, received or in flight, also needs a vote from a replica with the mark, and its log is too
//! short to get it. The joiner neither votes nor responds until the snapshot is installed. Its incarnation, drawn at each start,
//! tells apart snapshots and responses that were in flight when it lost its state.
//!
//! **With two voters** nothing commits without the joiner, and every quorum that it was part of included the other voter. Only
//! that voter knows the membership, so it sets `Message::pair`; the joiner then votes for it and responds to it.

use super::Group;
use super::changes::membership_may_change;
use crate::config::Config;
use crate::log::OlderEntries;
use crate::membership::majority;
use crate::message::{EntryKind, Message, MessageKind};
use crate::ready::Position;
use bytes::Bytes;
use raft::{ProgressState, ProgressTracker};
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, Rng};

/// The state of a replica that waits for its first snapshot.
#[derive(Debug)]
pub(super) struct Joiner {
    /// This incarnation's random number, as sent in `Message::context`.
    incarnation: Bytes,
    /// The nodes to send `Joining` to.
    others: Vec<NodeId>,
    announced_at: Option<Mono>,
}

impl Joiner {
    pub fn new(rng: &mut Rng) -> Joiner {
        let incarnation = Bytes::copy_from_slice(&rng.next_u64().to_be_bytes());
        Joiner { incarnation, others: Vec::new(), announced_at: None }
    }
}

/// The leader's record of a member that sent `Joining`, kept for the rest of the term.
#[derive(Debug)]
pub(super) struct Rejoined {
    incarnation: Bytes,
    /// When `Joining` arrived. Responses to earlier messages count as those of an earlier incarnation.
    since: Mono,
    /// The commit index at that time, raised to the leader's first entry if that can commit without the member.
    committed: u64,
    /// The index of the empty entry appended at that time.
    mark: u64,
}

/// Clears the incarnations of removed members: raft-rs resets their progress if they are added again, so their `Joining` must
/// be handled again. `since` is kept, because responses of an earlier incarnation may still be in flight.
pub(super) fn clear_removed_incarnations(members: &mut BTreeMap<NodeId, Rejoined>, progress: &ProgressTracker) {
    for (id, rejoined) in members {
        if progress.get(id.0).is_none() {
            rejoined.incarnation = Bytes::new();
        }
    }
}

/// The incarnation that a snapshot for `id` is addressed to.
pub(super) fn incarnation_of(members: &BTreeMap<NodeId, Rejoined>, id: NodeId) -> Bytes {
    members.get(&id).map_or_else(Bytes::new, |r| r.incarnation.clone())
}

impl<L: OlderEntries> Group<L> {
    /// Whether this replica is empty, and waits for a snapshot from a leader.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.joiner.is_some()
    }

    /// Gives a joining replica the members to send `Joining` to. Without them it waits for a leader's message.
    pub fn introduce(&mut self, members: &[NodeId]) {
        let me = self.config.id;
        if let Some(joiner) = &mut self.joiner {
            joiner.others = members.iter().copied().filter(|id| *id != me).collect();
        }
    }

    /// Sends `Joining` periodically until a snapshot is accepted.
    pub(super) fn tick_joiner(&mut self) {
        let interval = announce_interval(&self.config);
        let (now, term, from) = (self.clock.now, self.term().max(1), self.config.id);
        let Some(joiner) = &mut self.joiner else { return };
        if joiner.announced_at.is_some_and(|at| now.since(at) < interval) {
            return;
        }
        joiner.announced_at = Some(now);
        for to in &joiner.others {
            self.outbox.push(Message::with_context(MessageKind::Joining, from, *to, term, joiner.incarnation.clone()));
        }
    }

    /// Whether a message must be dropped because this replica is joining.
    pub(super) fn is_ignored_while_joining(&self, message: &Message) -> bool {
        let Some(joiner) = &self.joiner else { return false };
        match message.kind {
            // It has lost its earlier votes and log.
            MessageKind::RequestVote | MessageKind::RequestPreVote => !message.pair,
            // A snapshot for an earlier incarnation may lack entries that were acknowledged since.
            MessageKind::Snapshot => message.context != joiner.incarnation,
            _ => false,
        }
    }

    /// Ends joining if the leader's message brought a snapshot. Otherwise drops the joiner's responses, unless the two are a
    /// pair.
    pub(super) fn after_leader_message(&mut self, from: NodeId, pair: bool, mark: usize) {
        let Some(joiner) = &mut self.joiner else { return };
        if self.raw.raft.raft_log.unstable_snapshot().is_some() {
            self.joiner = None;
            // An earlier incarnation may have voted in this term, so no other candidate may get its vote.
            if self.raw.raft.vote == raft::INVALID_ID {
                self.raw.raft.vote = from.0;
            }
            return;
        }
        if !pair {
            self.outbox.discard_since(mark);
        }
        if !joiner.others.contains(&from) {
            joiner.others.push(from);
        }
        self.tick_joiner();
    }

    /// Handles `Joining`: appends the mark, and resets the member's progress.
    pub(super) fn handle_joining(&mut self, message: &Message) {
        let from = message.from;
        if !self.is_leader() || self.raw.raft.prs().get(from.0).is_none() {
            return;
        }
        if self.rejoined.get(&from).is_some_and(|r| r.incarnation == message.context) {
            return;
        }
        // Appending fails during a leadership transfer. The joiner will retry.
        let Ok(Position { index: mark, .. }) = self.append(EntryKind::Normal, Bytes::new()) else { return };
        // Without the joiner, an entry of this term might never commit.
        let committed = self.commit_index().max(if self.has_quorum_without(from) { self.own_first } else { 0 });
        self.rejoined
            .insert(from, Rejoined { incarnation: message.context.clone(), since: self.clock.now, committed, mark });
        self.rejoined_unreported.push(from);
        self.snapshots_asked.remove(&from);
        self.raw.mut_store().withdraw(from);
        self.lease.remove(from, &self.membership);
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(from.0) {
            progress.matched = 0;
            progress.committed_index = 0;
            progress.become_probe();
            progress.next_idx = 1;
            progress.recent_active = false;
        }
    }

    /// Whether the other voters form a quorum, in both halves of a joint membership.
    fn has_quorum_without(&self, id: NodeId) -> bool {
        let members = &self.membership;
        [&members.voters, &members.voters_outgoing].into_iter().all(|half| {
            let others = half.iter().filter(|v| **v != id).count();
            others == half.len() || others >= majority(half)
        })
    }

    /// Whether every quorum with `other` includes this replica: one half of the membership is just the two, and no unapplied
    /// entry changes the membership.
    pub(super) fn is_pair_with(&self, other: NodeId) -> bool {
        let members = &self.membership;
        let pair = |half: &[NodeId]| half.len() == 2 && half.contains(&other) && half.contains(&self.config.id);
        (pair(&members.voters) || pair(&members.voters_outgoing)) && !membership_may_change(&self.raw.raft.raft_log)
    }

    /// Whether a response comes from an earlier incarnation of a rejoined member. A response of a later term is exempt: it
    /// acknowledges nothing, and must depose this leader.
    pub(super) fn is_from_earlier_incarnation(&self, message: &Message) -> bool {
        let is_answer = matches!(message.kind, MessageKind::AppendResponse | MessageKind::HeartbeatResponse);
        is_answer
            && message.term <= self.term()
            && self.rejoined.get(&message.from).is_some_and(|r| message.sent_at < r.since.0)
    }

    /// Requests snapshots for the rejoining members that may have one by now.
    pub(super) fn ask_for_rejoined(&mut self) {
        if !self.is_leader() {
            return;
        }
        let waits = |id: &NodeId| {
            let progress = self.raw.raft.prs().get(id.0);
            // Sending a snapshot moves `next_idx` past it.
            let probed = progress.is_some_and(|p| p.matched == 0 && p.next_idx == 1 && p.state == ProgressState::Probe);
            probed && !self.snapshots_asked.contains(id) && self.may_rejoin(*id)
        };
        let waiting: Vec<NodeId> = self.rejoined.keys().copied().filter(waits).collect();
        for id in waiting {
            self.send_snapshot_to(id);
        }
    }

    /// Whether this leader's applied state covers all that an earlier incarnation of `id` may have acknowledged.
    pub(super) fn may_rejoin(&self, id: NodeId) -> bool {
        self.covers_acknowledged(id, self.applied_index())
    }

    /// Whether a snapshot at `index` covers all that an earlier incarnation of `id` may have acknowledged.
    pub(super) fn covers_acknowledged(&self, id: NodeId, index: u64) -> bool {
        let Some(rejoined) = self.rejoined.get(&id) else { return true };
        let halves = [&self.membership.voters, &self.membership.voters_outgoing];
        let others = |half: &[NodeId]| half.iter().copied().filter(|v| *v != id).collect::<Vec<_>>();
        // A voter that responds in this term is not a candidate of a later one. If all respond, no candidate can count an old
        // vote, so a replica that cannot accept entries at the moment does not block the rebuild.
        let answers =
            |v: &NodeId| *v == self.config.id || self.lease.last_echo(*v).is_some_and(|at| at >= rejoined.since);
        if halves.iter().all(|half| others(half).iter().all(answers)) {
            return index >= rejoined.committed;
        }
        let has_mark = |v: &&NodeId| self.raw.raft.prs().get(v.0).is_some_and(|p| p.matched >= rejoined.mark);
        let marked = |half: &[NodeId]| others(half).iter().filter(has_mark).count() >= majority(half);
        index >= rejoined.mark && halves.iter().all(|half| half.is_empty() || marked(half))
    }

    /// Makes raft-rs send the offered snapshot, or request one. It skips inactive members, and a joiner does not respond.
    pub(super) fn send_snapshot_to(&mut self, to: NodeId) {
        let is_rejoining = self.rejoined.contains_key(&to);
        self.run(|raw| {
            let progress = raw.raft.mut_prs().get_mut(to.0).filter(|_| is_rejoining);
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

/// The interval between `Joining` messages.
fn announce_interval(config: &Config) -> std::time::Duration {
    config.election_timeout / 2
}
