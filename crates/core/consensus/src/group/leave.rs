//! Replicas that are wanted no more. One must not go before it is a member no more, because its vote and its log may be needed; but a
//! leader stops speaking to those it removed, so the removal itself is seldom heard of. So such a replica asks.
//!
//! ```text
//!   replica                                   leader
//!      │ Leaving(question) ─────────────────▶ a majority confirms that it leads still (a read barrier)
//!      ◀───────────────── Released(question)  the sender is no member, no change of members is open, and a majority has the last one on disk
//!      │ nothing was heard of a leader since the question: it may go
//! ```
//!
//! Why it is safe. The leader led after the question was asked, so its membership was the group's, and the replica was no part of it. Made a member again later, it votes only once it has confirmed entries of a leader. If that came after the
//! question, the answer counts for nothing; before it, the leader that answered would have known.

use super::Group;
use crate::barrier::Barrier;
use crate::log::OlderEntries;
use crate::message::{Message, MessageKind};
use bytes::Bytes;
use raft::eraftpb::Entry;
use stdx::{Mono, NodeId};

/// Whether this replica may go.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Leave {
    /// It did not ask, or heard of a leader since.
    Stays,
    /// It asked this.
    Asked(Bytes),
    /// It may.
    Released,
}

impl<L: OlderEntries> Group<L> {
    /// Asks `others` whether this replica is still a member. To be repeated until `is_released`.
    pub fn ask_release(&mut self, others: &[NodeId], now: Mono) {
        self.clock.observe(now);
        if self.leave == Leave::Released {
            return;
        }
        // The clock runs on through restarts, so no question is like an earlier one.
        let question = Bytes::copy_from_slice(&self.clock.now.0.to_be_bytes());
        let (from, term) = (self.config.id, self.term().max(1));
        for to in others.iter().filter(|id| **id != from) {
            self.outbox.push(Message::aside(MessageKind::Leaving, from, *to, term, question.clone()));
        }
        self.leave = Leave::Asked(question);
    }

    /// Whether this replica is no member any more: nobody counts on what it holds.
    #[must_use]
    pub fn is_released(&self) -> bool {
        self.leave == Leave::Released
    }

    pub(super) fn heard_leaving(&mut self, message: Message) {
        if !self.membership.members().contains(&message.from)
            && self.secure_membership()
            && let Some(barrier) = self.barriers.open()
        {
            self.questions.insert(barrier, message);
        }
    }

    /// Whether a node is a member, is about to become one, or is one to so many that they could not elect a leader without it.
    fn may_need(&self, node: NodeId) -> bool {
        self.membership.members().contains(&node) || !self.is_membership_secure()
    }

    /// As leader, sees to it that a majority will not forget who the members are; whether that is so. Nobody may go before: a replica counts
    /// votes by the last change that it knows to be decided, and what is decided reaches its disk only together with a further entry.
    pub fn secure_membership(&mut self) -> bool {
        if self.membership_witness.is_none() {
            self.membership_witness = self.append(Entry::default()).ok().map(|position| position.index);
        }
        self.is_membership_secure()
    }

    fn is_membership_secure(&self) -> bool {
        let is_open = self.raw.raft.has_pending_conf() || self.membership.is_joint();
        self.is_leader() && !is_open && self.membership_witness.is_some_and(|witness| witness <= self.commit_index())
    }

    /// Answers those questions whose barrier passed, and forgets those whose barrier was lost: they are asked again.
    pub(super) fn answer_leaving(&mut self, passed: &mut Vec<(Barrier, u64)>, lost: &mut Vec<Barrier>) {
        if self.questions.is_empty() {
            return;
        }
        lost.retain(|barrier| self.questions.remove(barrier).is_none());
        let mut asked = Vec::new();
        passed.retain(|(barrier, _)| self.questions.remove(barrier).map(|question| asked.push(question)).is_none());
        for question in asked {
            if !self.may_need(question.from) {
                let (from, term) = (self.config.id, self.term());
                self.outbox.push(Message::aside(MessageKind::Released, from, question.from, term, question.context));
            }
        }
    }

    pub(super) fn heard_released(&mut self, message: &Message) {
        if matches!(&self.leave, Leave::Asked(question) if *question == message.context) {
            self.leave = Leave::Released;
        }
    }
}
