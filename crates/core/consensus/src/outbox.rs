//! Outgoing messages, each held until the state that it claims is durable:
//!
//! | message | claims | leaves when durable |
//! |---|---|---|
//! | append, heartbeat, snapshot, timeout-now | "I lead this term" | term and vote |
//! | heartbeat answer, transfer request, joining, leaving and its answer | "I am in this term" | term and vote |
//! | append answer, votes and requests for them | "my log, my vote are so" | everything emitted before |
//!
//! So a leader replicates while its own disk still writes, and a follower answers heartbeats, which carry leases, without waiting
//! for earlier entries.
//!
//! Invariants, on persist numbers: `newest_vote <= newest`, `durable <= newest`, and `durable < n <= newest` for every `n` that a
//! held message waits for.

use crate::message::{Message, MessageKind};
use crate::ready::Messages;
use std::collections::VecDeque;
use stdx::drain_all;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    fresh: Messages,
    /// Each message with the persist number that it waits for, in ascending order.
    held: VecDeque<(u64, Box<Message>)>,
    released: Messages,
    /// The newest persist emitted, and the newest that changed term or vote.
    newest: u64,
    newest_vote: u64,
    durable: u64,
}

fn claims_only_its_term(kind: MessageKind) -> bool {
    match kind {
        MessageKind::Append
        | MessageKind::Heartbeat
        | MessageKind::Snapshot
        | MessageKind::TimeoutNow
        | MessageKind::HeartbeatResponse
        | MessageKind::Joining
        | MessageKind::Leaving
        | MessageKind::Released
        | MessageKind::Repair
        | MessageKind::TransferLeader => true,
        MessageKind::AppendResponse
        | MessageKind::RequestVote
        | MessageKind::RequestVoteResponse
        | MessageKind::RequestPreVote
        | MessageKind::RequestPreVoteResponse => false,
    }
}

impl Outbox {
    #[inline]
    pub fn push(&mut self, message: impl Into<Box<Message>>) {
        self.fresh.push(message.into());
    }

    /// Answers produced since `mark`, for stamping.
    #[inline]
    pub fn fresh_since(&mut self, mark: usize) -> &mut [Box<Message>] {
        &mut self.fresh[mark..]
    }

    pub fn mark(&self) -> usize {
        self.fresh.len()
    }

    /// Drops the answers produced since `mark`.
    pub fn discard_since(&mut self, mark: usize) {
        self.fresh.truncate(mark);
    }

    pub fn is_empty(&self) -> bool {
        self.fresh.is_empty() && self.released.is_empty()
    }

    /// Whether a persist is outstanding.
    pub fn is_waiting(&self) -> bool {
        self.durable < self.newest
    }

    /// A persist was emitted.
    #[inline]
    pub fn handed_out(&mut self, number: u64, changes_vote: bool) {
        assert!(number > self.newest, "persist {number} was handed out after {}", self.newest);
        self.newest = number;
        if changes_vote {
            self.newest_vote = number;
        }
    }

    /// Everything up to `number` is durable.
    #[inline]
    pub fn durable(&mut self, number: u64) {
        assert!(number <= self.newest, "persist {number} is reported durable, but only {} was handed out", self.newest);
        self.durable = self.durable.max(number);
        while let Some((_, message)) = self.held.pop_front_if(|(needs, _)| *needs <= self.durable) {
            self.released.push(message);
        }
    }

    /// Moves the messages that may be sent into `out`, which is empty, sorted by receiver and in order for each.
    #[inline]
    pub fn take(&mut self, out: &mut Messages) {
        std::mem::swap(out, &mut self.released);
        for message in drain_all(&mut self.fresh) {
            let needs = if claims_only_its_term(message.kind) { self.newest_vote } else { self.newest };
            if needs <= self.durable {
                out.push(message);
            } else if self.held.back().is_none_or(|(last, _)| *last <= needs) {
                self.held.push_back((needs, message));
            } else {
                self.held.insert(self.held.partition_point(|(other, _)| *other <= needs), (needs, message));
            }
        }
        // raft-rs iterates over its peers in the order of a hash table.
        if !out.is_sorted_by_key(|m| m.to) {
            out.sort_by_key(|m| m.to);
        }
    }

    /// Asserts the invariants in the module header.
    pub fn check_invariants(&self) {
        assert!(self.durable.max(self.newest_vote) <= self.newest, "only emitted persists are durable or hold a vote");
        let is_outstanding = |number: &u64| self.durable < *number && *number <= self.newest;
        let awaited = || self.held.iter().map(|(number, _)| number);
        assert!(awaited().all(is_outstanding), "a held message waits for an outstanding persist");
        assert!(awaited().is_sorted(), "held messages are in the order of their persists");
    }
}
