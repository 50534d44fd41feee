//! Turns a group's `Ready` into log records, messages and events.

use super::{Slot, Write};
use crate::io::{ConsensusOutput, StateEvent};
use crate::worker::log_view::entry_to_log;
use cluster::PeerMessage;
use cluster::recovery::LogEnd;
use consensus::{Entry, EntryKind, HardState, MembershipError, MessageKind, Persist, Ready, Role};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, drain_all};
use storage::Disk;
use storage::log::Record;

/// The output of one round, to which each group adds its part.
pub(super) struct Round<'a> {
    /// The ticket of the round's write set.
    pub ticket: u64,
    /// The number of groups that may add to it.
    pub shards: usize,
    pub records: &'a mut Vec<Record>,
    pub in_flight: &'a mut VecDeque<Write>,
    /// See `ConsensusConfig`.
    pub apply_interval: Duration,
    pub now: Mono,
    pub out: &'a mut Vec<ConsensusOutput>,
}

impl<D: Disk + Clone> Slot<D> {
    /// Acts on everything in `ready`, and leaves it empty. Returns whether the group may have further output.
    #[inline]
    pub(super) fn take(&mut self, ready: &mut Ready, round: &mut Round<'_>) -> bool {
        let (shard, mut may_continue) = (self.handle.id, ready.may_continue);
        if !ready.messages.is_empty() {
            for message in drain_all(&mut ready.messages) {
                debug_assert_eq!(message.from, self.group.id(), "a group speaks only for its own node");
                self.handle.announce(message.commit);
                round.out.push(match message.kind {
                    MessageKind::Snapshot => ConsensusOutput::State(StateEvent::SnapshotAnnounced(shard, message)),
                    _ => ConsensusOutput::Send(message.to, PeerMessage::Raft { shard, message }),
                });
            }
        }
        if let Some(persist) = ready.persist.take() {
            may_continue |= self.persist(persist, round);
        }
        if let Some(last) = ready.committed.last() {
            (self.handed_out, self.active_at) = (last.index, round.now);
            self.bulk.applied(round.apply_interval, round.now);
            for entry in ready.committed.iter().filter(|e| e.kind == EntryKind::Membership) {
                self.apply_membership(entry, round.out);
                may_continue = true;
            }
            round.out.push(ConsensusOutput::State(StateEvent::Committed(shard, std::mem::take(&mut ready.committed))));
            self.skip_committed();
            may_continue |= self.group.is_quarantined();
        }
        if ready.barriers.len() + ready.barriers_lost.len() + ready.rejoined.len() + ready.snapshot_wanted.len() > 0 {
            self.take_barriers_and_snapshots(ready, round.out);
        }
        may_continue
    }

    #[cold]
    fn apply_membership(&mut self, entry: &Entry, out: &mut Vec<ConsensusOutput>) {
        match self.group.apply_membership(entry) {
            Ok(membership) => {
                let event = StateEvent::MembershipChanged(self.handle.id, entry.index, membership.into());
                out.push(ConsensusOutput::State(event));
            }
            // The state already comes from the snapshot, with its membership, and skips this entry.
            Err(MembershipError::Superseded) => {}
            Err(error) => self.damage = Some(format!("entry {}: {error}", entry.index)),
        }
    }

    #[inline(never)]
    fn take_barriers_and_snapshots(&mut self, ready: &mut Ready, out: &mut Vec<ConsensusOutput>) {
        let shard = self.handle.id;
        for (barrier, index) in ready.barriers.drain(..) {
            if let Some(token) = self.barriers.remove(&barrier) {
                out.push(ConsensusOutput::State(StateEvent::BarrierPassed { shard, token, index }));
            }
        }
        for barrier in ready.barriers_lost.drain(..) {
            if let Some(token) = self.barriers.remove(&barrier) {
                out.push(ConsensusOutput::State(StateEvent::BarrierFailed { shard, token }));
            }
        }
        for peer in ready.rejoined.drain(..) {
            self.snapshots.remove(&peer);
            self.catching_up.remove(&peer);
        }
        for to in ready.snapshot_wanted.drain(..) {
            if self.snapshots.insert(to) {
                out.push(ConsensusOutput::State(StateEvent::SnapshotWanted(shard, to)));
            }
        }
    }

    /// Turns Raft's unstable state into log records. A bare advance of the commit index is written with the next
    /// entries: it can be learned again, and an fsync of its own would double the cost of every write. It must not wait
    /// longer, because `Group::secure_membership` relies on an entry to make it durable.
    /// Returns whether there was nothing to write, so that the group was told at once.
    #[inline]
    fn persist(&mut self, persist: Persist, round: &mut Round<'_>) -> bool {
        let (shard, records) = (self.handle.id, &mut *round.records);
        if records.capacity() == 0 {
            *records = Vec::with_capacity(2 * round.shards);
        }
        let records_before = records.len();
        let bytes: u64 = persist.entries.iter().map(|e| e.data.len() as u64).sum();
        if let Some(meta) = persist.install {
            self.start = meta.index;
            self.applied = self.applied.max(meta.index);
            self.handed_out = self.handed_out.max(meta.index);
            records.push(Record::Start { shard, index: meta.index, term: meta.term });
            round.out.push(ConsensusOutput::State(StateEvent::SnapshotAccepted(shard, meta)));
        }
        self.hard_state = persist.hard_state.unwrap_or(self.hard_state);
        let voted = (self.hard_state.term, self.hard_state.vote) != (self.written.term, self.written.vote);
        if voted || (!persist.entries.is_empty() && self.hard_state != self.written) {
            self.written = self.hard_state;
            let HardState { term, vote, commit } = self.hard_state;
            records.push(Record::HardState { shard, state: storage::log::HardState { term, vote: vote.0, commit } });
        }
        if !persist.entries.is_empty() {
            let entries = persist.entries.into_iter().map(entry_to_log).collect();
            records.push(Record::Entries { shard, entries });
        }
        let nothing = records.len() == records_before;
        self.unwritten += bytes;
        self.bulk.logged(bytes);
        self.persisting.push_back((persist.number, nothing, bytes));
        if nothing {
            self.release(round.now);
        } else {
            round.in_flight.push_back(Write { ticket: round.ticket, shard, number: persist.number });
        }
        nothing
    }

    pub(super) fn mark_durable(&mut self, number: u64, now: Mono) {
        // The log completes writes in order, and all before this one have been released.
        let (first, is_durable, _) = self.persisting.front_mut().expect("a write in flight is pending");
        assert_eq!(*first, number, "writes become durable in order");
        *is_durable = true;
        self.release(now);
    }

    /// Reports the longest durable prefix of the pending writes to the group.
    fn release(&mut self, now: Mono) {
        let mut last = None;
        while let Some((number, _, bytes)) = self.persisting.pop_front_if(|(_, is_durable, _)| *is_durable) {
            self.unwritten -= bytes;
            last = Some(number);
        }
        assert!(!self.persisting.is_empty() || self.unwritten == 0, "unwritten bytes belong to a pending write");
        if let Some(number) = last {
            self.group.persisted(number, now);
        }
    }

    /// Makes role, lease and progress visible to connections and to the state side.
    #[inline]
    pub(super) fn publish(&mut self, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let misses_leader = self.group.misses_leader();
        self.handle.set_misses_leader(misses_leader);
        let mut role = (self.group.role(), self.group.term(), self.group.leader().filter(|_| !misses_leader));
        let (mut lease, mut majority) = (None, None);
        if role.0 == Role::Leader && self.group.is_quarantined() {
            // A quarantined leader only replicates its log.
            role = (Role::Follower, role.1, None);
        } else if role.0 == Role::Leader {
            (lease, majority) = (self.group.lease_until(), self.group.majority_until());
        }
        // The lease is published first: no read may use the lease of a term that has ended.
        if self.group.has_lease_reads() {
            self.handle.set_lease(lease.unwrap_or_default());
        }
        self.handle.set_majority_until(majority.unwrap_or_default());
        self.handle.set_committed(self.group.commit_index());
        let index = self.group.last_index();
        // The last term changes without the last index only after an election, and the log end is queried only while
        // there is no leader.
        if role.2.is_none() || self.published_last != Some(index) {
            self.published_last = Some(index);
            self.handle.set_log_end(LogEnd { term: self.group.term_of(index).unwrap_or(0), index });
        }
        if role != self.role {
            if role.0 == Role::Leader {
                (self.balanced_at, self.led_since) = (now, now);
                (self.offers, self.missed) = (0, 0);
            }
            self.role = role;
            self.handle.set_leader(role.2, role.1, now);
            let (role, term, leader) = role;
            out.push(ConsensusOutput::State(StateEvent::Role { shard: self.handle.id, role, term, leader }));
        } else if role.2.is_some() && self.handle.leader() != role.2 && !self.handle.is_quarantined() {
            // A node's heartbeat was being handled just as the replica heard its leader again.
            self.handle.set_leader(role.2, role.1, now);
        }
    }
}
