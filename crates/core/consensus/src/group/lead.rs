//! The leader's operations: proposals, membership changes, read barriers, snapshots and leadership transfer.

use super::Group;
use super::changes::{try_change, unsynced_voter};
use crate::barrier::Barrier;
use crate::error::{MembershipError, ProposeError};
use crate::log::{Log, OlderEntries};
use crate::membership::{ChangeKind, MembershipChange, majority};
use crate::message::{Entry, EntryKind, Membership, SnapshotMeta};
use crate::ready::Position;
use crate::steady;
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use raft::{Raft, SnapshotStatus};
use stdx::{Mono, NodeId};

/// A voter that missed this many heartbeats does not count as live for a membership change.
const HEARTBEATS_MISSED_MAX: u32 = 4;

impl<L: OlderEntries> Group<L> {
    /// Appends an entry. It is sent with the next `ready`, together with all others proposed until then.
    ///
    /// # Errors
    /// Nothing was appended; see each variant for what to do.
    ///
    /// # Panics
    /// On empty data: empty entries are reserved for the group.
    pub fn propose(&mut self, data: Bytes) -> Result<Position, ProposeError> {
        assert!(!data.is_empty(), "entries without data are the group's own");
        if data.len() as u64 > self.config.max_uncommitted_bytes {
            return Err(ProposeError::TooLarge);
        }
        self.append(EntryKind::Normal, data)
    }

    #[inline]
    pub(super) fn append(&mut self, kind: EntryKind, data: Bytes) -> Result<Position, ProposeError> {
        self.check_leading()?;
        if self.raw.raft.lead_transferee.is_some() || self.resign_at.is_some() {
            return Err(ProposeError::TransferInProgress);
        }
        self.wake(self.clock.now);
        // The group's own entries and membership changes always fit.
        let bytes = if kind == EntryKind::Normal { data.len() as u64 } else { 0 };
        if bytes > 0 && self.uncommitted_bytes + bytes > self.config.max_uncommitted_bytes {
            return Err(ProposeError::Busy);
        }
        self.uncommitted_bytes += bytes;
        Ok(steady::propose(&mut self.raw.raft, kind, data))
    }

    fn check_leading(&self) -> Result<(), ProposeError> {
        if self.is_leader() { Ok(()) } else { Err(ProposeError::NotLeader { leader: self.leader() }) }
    }

    /// Proposes a change of membership. One at a time: the next is refused until this one is applied here.
    ///
    /// # Errors
    /// Nothing was appended; see each variant for what to do.
    pub fn propose_membership(&mut self, change: MembershipChange) -> Result<Position, MembershipError> {
        self.check_leading()?;
        if self.raw.raft.has_pending_conf() || (self.membership.is_joint() && !change.is_leave()) {
            return Err(MembershipError::InProgress);
        }
        if MembershipChange::decode(change.encode()).as_ref() != Ok(&change) {
            return Err(MembershipError::Invalid("too many changes, none, or node 0".into()));
        }
        if let Some(node) = unsynced_voter(self.raw.raft.prs(), &self.membership, &change) {
            return Err(MembershipError::Invalid(format!("{node} must follow as a learner before it may vote")));
        }
        try_change(self.raw.raft.prs(), &change.to_raft()).map_err(|e| MembershipError::Invalid(e.to_string()))?;
        self.wake(self.clock.now);
        if !self.has_live_quorums(&change) {
            return Err(MembershipError::NoMajority);
        }
        let position = self.append(EntryKind::Membership, change.encode())?;
        // raft-rs does this for proposals whose protobuf it parsed.
        self.raw.raft.pending_conf_index = position.index;
        Ok(position)
    }

    /// Whether a majority of the current voters and of the resulting voters responded recently. The change needs the first to
    /// commit, and later entries need the second.
    fn has_live_quorums(&self, change: &MembershipChange) -> bool {
        let answered = |id: &NodeId| {
            // A replica that is being rebuilt responds, but acknowledges no entries.
            let holds = self.raw.raft.prs().get(id.0).is_some_and(|p| p.matched > 0);
            let heard = self.lease.last_echo(*id).filter(|_| holds);
            *id == self.config.id
                || heard.is_some_and(|at| self.clock.now.since(at) < self.config.heartbeat * HEARTBEATS_MISSED_MAX)
        };
        let backed = |voters: &[NodeId]| voters.iter().filter(|id| answered(id)).count() >= majority(voters);
        let mut voters = self.membership.voters.clone();
        for (kind, id) in &change.changes {
            voters.retain(|voter| voter != id);
            voters.extend((*kind == ChangeKind::Voter).then_some(*id));
        }
        backed(&self.membership.voters) && backed(&voters)
    }

    /// Applies a committed membership entry. Call it for each, in order, before `applied` covers it. Returns the new membership,
    /// to be stored with the state machine.
    ///
    /// # Errors
    /// `Superseded` when a snapshot was accepted in between: wait for its `install`. Otherwise the entry is invalid for the
    /// current membership: this replica's state does not match the log.
    pub fn apply_membership(&mut self, entry: &Entry) -> Result<Membership, MembershipError> {
        let change = MembershipChange::decode(entry.data.clone()).map_err(|_| MembershipError::Undecodable)?;
        let accepted = self.raw.raft.snap().map(|s| s.get_metadata().index);
        if accepted.max(self.installs.back().map(|(_, index)| *index)).is_some_and(|index| entry.index <= index) {
            return Err(MembershipError::Superseded);
        }
        self.run(|raw| raw.apply_conf_change(&change.to_raft()))
            .map_err(|e| MembershipError::Invalid(e.to_string()))?;
        self.refresh_membership();
        if self.is_leader() && !self.membership.is_voter(self.config.id) {
            self.leave_leadership();
        }
        Ok(self.membership.clone())
    }

    /// Steps down after this leader has lost its vote. raft-rs would keep leading, and fail on its own absence.
    fn leave_leadership(&mut self) {
        let successor = self.pick_transferee();
        // The successor's campaign bypasses the vote guard.
        self.lease.revoke();
        self.run(|raw| {
            if let Some(to) = successor {
                raw.raft.send_timeout_now(to.0);
            }
            // The peers must learn that the change is committed: under the previous membership they might need this replica.
            raw.raft.bcast_append();
        });
        self.resign();
    }

    /// Asks for the index that a linearizable read must wait for. The answer is in a later `Ready`, in `barriers` or, when
    /// leadership was lost, in `barriers_lost`. A leader that has not committed an entry of its own term answers when it has.
    ///
    /// # Errors
    /// `NotLeader`, or `Busy` when too many wait.
    pub fn read_barrier(&mut self, now: Mono) -> Result<Barrier, ProposeError> {
        self.clock.observe(now);
        self.check_leading()?;
        self.wake(now);
        self.barriers.open().ok_or(ProposeError::Busy)
    }

    /// Begins one heartbeat round for all open barriers.
    pub(super) fn begin_round(&mut self) {
        if self.is_leader()
            && self.commit_index() >= self.own_first
            && let Some(context) = self.barriers.begin_round()
        {
            self.run(|raw| raw.read_index(context.to_vec()));
        }
    }

    /// Sends new entries to every peer whose replication is not paused.
    pub(super) fn send_appends(&mut self) {
        (self.broadcast, self.commit_sent) = (self.last_index(), self.commit_index());
        for at in 0..self.peers.len() {
            let peer = self.peers[at];
            match steady::send_append(&mut self.raw.raft, peer) {
                Some(message) => self.outbox.push(message),
                None => self.run(|raw| catch_up(&mut raw.raft, peer)),
            }
        }
    }

    /// Sends eager followers the commit index once the whole log is committed. Until then, later appends carry it.
    pub(super) fn notify_eager(&mut self) {
        if self.commit_index() < self.last_index() {
            return;
        }
        for peer in std::mem::take(&mut self.eager) {
            // It may have been removed since.
            if self.is_leader() && self.raw.raft.prs().get(peer.0).is_some() {
                self.run(|raw| raw.raft.send_append(peer.0));
            }
        }
    }

    /// Begins a leadership transfer to `to`, if this replica leads and `to` is another voter. Proposals are refused until it
    /// succeeds or an election timeout has passed, and the lease is revoked for the rest of the term.
    pub fn transfer_leader(&mut self, to: NodeId, now: Mono) {
        self.clock.observe(now);
        if self.is_leader() && to != self.config.id && self.membership.voters.contains(&to) {
            self.wake(now);
            self.run(|raw| raw.transfer_leader(to.0));
        }
    }

    /// As a follower, asks the leader to hand leadership to this replica.
    pub fn request_leadership(&mut self, now: Mono) {
        self.clock.observe(now);
        if self.is_leader() || self.leader().is_none() || self.has_log_fault() {
            return;
        }
        let id = self.config.id.0;
        self.run(|raw| {
            let mut request = eraftpb::Message::default();
            request.set_msg_type(MessageType::MsgTransferLeader);
            request.from = id;
            // It fails only for messages from outside.
            let _ = raw.raft.step(request);
        });
    }

    /// Makes this replica ineligible to lead, for example because its disk stalls. It transfers leadership, or resigns after one
    /// vote guard at the latest, and does not campaign until `allow_campaign`. It still votes and follows. A sole voter keeps
    /// leading.
    pub fn step_down(&mut self, now: Mono) {
        self.clock.observe(now);
        if self.membership.voters == [self.config.id] {
            return;
        }
        self.may_campaign = false;
        if !self.is_leader() || self.resign_at.is_some() {
            return;
        }
        self.wake(now);
        self.resign_at = Some(self.clock.now + self.config.vote_guard);
        self.find_successor();
    }

    /// Transfers leadership to the best successor, if any. After hibernation, followers must respond before they qualify.
    pub(super) fn find_successor(&mut self) {
        if self.raw.raft.lead_transferee.is_none()
            && let Some(to) = self.pick_transferee()
        {
            self.transfer_leader(to, self.clock.now);
        }
    }

    /// Undoes `step_down`.
    pub fn allow_campaign(&mut self) {
        self.may_campaign = true;
    }

    /// Becomes a follower with no known leader.
    pub(super) fn resign(&mut self) {
        self.run(|raw| {
            let term = raw.raft.term;
            raw.raft.become_follower(term, raft::INVALID_ID);
        });
    }

    /// Reports evidence of a leader crash, such as a broken connection. This replica campaigns as soon as the vote guard allows
    /// and retries, without waiting for the election timeout. Further messages from the leader end the suspicion.
    pub fn suspect_leader(&mut self, now: Mono) {
        self.clock.observe(now);
        if self.is_leader() {
            return;
        }
        self.wake(now);
        let rank = self.rank();
        self.clock.suspect(rank);
    }

    /// A message to `peer` was probably lost: probe it before sending more at once.
    pub fn report_unreachable(&mut self, peer: NodeId) {
        if !self.has_log_fault() {
            self.run(|raw| raw.report_unreachable(peer.0));
        }
    }

    /// Provides the metadata of a snapshot that `snapshot_wanted` requested. The group emits a `Snapshot` message for it, to be
    /// stepped at the receiver once the data has arrived.
    pub fn provide_snapshot(&mut self, to: NodeId, meta: SnapshotMeta) {
        if !self.is_leader() || self.raw.raft.prs().get(to.0).is_none() {
            return;
        }
        if self.covers_acknowledged(to, meta.index) {
            self.raw.mut_store().offer(to, meta);
            self.send_snapshot_to(to);
        } else {
            // The snapshot predates the peer's loss of state, so a later one will be requested.
            self.snapshots_asked.remove(&to);
        }
    }

    /// Reports the outcome of a snapshot transfer. Replication to that peer is paused until then.
    pub fn report_snapshot(&mut self, to: NodeId, ok: bool) {
        self.snapshots_asked.remove(&to);
        if !self.has_log_fault() {
            let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.run(|raw| raw.report_snapshot(to.0, status));
        }
    }

    pub(super) fn snapshots_to_ask(&mut self) -> Vec<NodeId> {
        let wanted = self.raw.store().take_wanted();
        if !self.is_leader() {
            return Vec::new();
        }
        wanted.into_iter().filter(|id| self.may_rejoin(*id) && self.snapshots_asked.insert(*id)).collect()
    }
}

/// Sends a peer as much of what it lacks as its replication allows.
#[inline(never)]
fn catch_up<L: OlderEntries>(raft: &mut Raft<Log<L>>, peer: NodeId) {
    let last = raft.raft_log.last_index();
    let next =
        |raft: &Raft<_>| raft.prs().get(peer.0).filter(|p| !p.is_paused() && p.next_idx <= last).map(|p| p.next_idx);
    let mut from = next(raft);
    while from.is_some() {
        raft.send_append(peer.0);
        let then = next(raft);
        from = if then > from { then } else { None };
    }
}
