//! Releasing removed replicas. A replica must not be deleted while it is a member, because its vote and log may be needed. A
//! leader stops sending to removed members, so they seldom learn of their removal, and have to ask.
//!
//! ```text
//!   replica                                   leader
//!      │ Leaving(request) ──────────────────▶ a read barrier confirms its leadership
//!      ◀────────────────── Released(request)  the sender is not a member, and the membership is settled and durable on a majority
//!      │ if it has heard from no leader since the request, it may be deleted
//! ```
//!
//! Safety: the leader led after the request was sent, so its membership was current and excluded the replica. If the replica is
//! added again, it votes only after acknowledging a leader's entries. Entries that arrive after the request void the response;
//! earlier ones would have been known to the responding leader.

use super::Group;
use crate::barrier::Barrier;
use crate::log::OlderEntries;
use crate::message::{EntryKind, Message, MessageKind};
use bytes::Bytes;
use stdx::{Mono, NodeId};

/// Whether this replica may be deleted.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Leave {
    /// It has not asked, or has heard from a leader since.
    Stays,
    /// It awaits the response to this request ID.
    Asked(Bytes),
    /// A leader has confirmed its removal.
    Released,
}

impl<L: OlderEntries> Group<L> {
    /// Asks `others` whether this replica is still a member. To be repeated until `is_released`.
    pub fn ask_release(&mut self, others: &[NodeId], now: Mono) {
        self.clock.observe(now);
        if self.leave == Leave::Released {
            return;
        }
        // The clock runs on through restarts, so request IDs do not repeat.
        let request = Bytes::copy_from_slice(&self.clock.now.0.to_be_bytes());
        let (from, term) = (self.config.id, self.term().max(1));
        for to in others.iter().filter(|id| **id != from) {
            self.outbox.push(Message::with_context(MessageKind::Leaving, from, *to, term, request.clone()));
        }
        self.leave = Leave::Asked(request);
    }

    /// Whether this replica's removal is confirmed, so that its state may be deleted.
    #[must_use]
    pub fn is_released(&self) -> bool {
        self.leave == Leave::Released
    }

    pub(super) fn handle_leaving(&mut self, message: Message) {
        if !self.membership.members().contains(&message.from)
            && self.secure_membership()
            && let Some(barrier) = self.barriers.open()
        {
            self.leave_requests.insert(barrier, message);
        }
    }

    /// Whether a node is a member, may become one, or may still be needed for an election under an earlier membership.
    fn may_need(&self, node: NodeId) -> bool {
        self.membership.members().contains(&node) || !self.is_membership_secure()
    }

    /// As leader, makes the membership durable on a majority, and returns whether it is. No replica may be deleted before:
    /// replicas count votes by the last change that they know to be committed, and the commit index is persisted only with a
    /// further entry.
    pub fn secure_membership(&mut self) -> bool {
        if self.membership_witness.is_none() {
            self.membership_witness = self.append(EntryKind::Normal, Bytes::new()).ok().map(|position| position.index);
        }
        self.is_membership_secure()
    }

    fn is_membership_secure(&self) -> bool {
        let is_open = self.raw.raft.has_pending_conf() || self.membership.is_joint();
        self.is_leader() && !is_open && self.membership_witness.is_some_and(|witness| witness <= self.commit_index())
    }

    /// Answers the `Leaving` requests whose barrier passed, and drops those whose barrier was lost: their senders retry.
    pub(super) fn answer_leaving(&mut self, passed: &mut Vec<(Barrier, u64)>, lost: &mut Vec<Barrier>) {
        if self.leave_requests.is_empty() {
            return;
        }
        lost.retain(|barrier| self.leave_requests.remove(barrier).is_none());
        let mut asked = Vec::new();
        passed.retain(|(barrier, _)| self.leave_requests.remove(barrier).map(|request| asked.push(request)).is_none());
        for request in asked {
            if !self.may_need(request.from) {
                let (from, term) = (self.config.id, self.term());
                self.outbox.push(Message::with_context(
                    MessageKind::Released,
                    from,
                    request.from,
                    term,
                    request.context,
                ));
            }
        }
    }

    pub(super) fn handle_released(&mut self, message: &Message) {
        if matches!(&self.leave, Leave::Asked(request) if *request == message.context) {
            self.leave = Leave::Released;
        }
    }
}
