//! Repairs damaged applied state from a snapshot and the replica's own log.
//!
//! ```text
//!   state side                     consensus side                     leader
//!   serves nothing ─ Quarantine ─▶ votes, acknowledges ── Repair ───▶
//!   installs       ◀───────────────────────────────────── snapshot ──
//!                  ─ Repaired ───▶ reads its log
//!   applies, serves ◀─ Replayed ──
//! ```
//!
//! A replica whose log is damaged or suspect is rebuilt instead: it discards its log, and does not vote meanwhile.

use super::{AppliedState, ReplicaMachine, Role, Round, Step};
use crate::io::{ConsensusInput, StateOutput};
use cluster::{ClusterMap, Control, Feature};
use command::Fault;
use consensus::{Entry, Membership};
use stdx::{NodeId, ShardId};
use storage::{Applied, EngineError};

/// Whether a replica has peers, and they understand a request for a repair.
pub fn is_repairable(node: NodeId, map: &ClusterMap, applied: &Applied) -> bool {
    let has_peers = |members: Membership| members.voters != [node] || members.is_joint();
    map.cluster_version.allows(Feature::DamageRepair)
        && Membership::decode(applied.membership.clone()).is_ok_and(has_peers)
}

impl AppliedState {
    fn is_repairable(&self) -> bool {
        self.handle.map().is_some_and(|map| is_repairable(self.node, &map, &self.applied))
    }

    /// Whether the replica waits for the snapshot of a repair.
    pub fn awaits_repair(&self) -> bool {
        self.is_quarantined && self.trusts_log && !self.is_rebuilt
    }

    /// The index up to which a snapshot is of no use. Damaged state is replaced by one at the same index, and in a rebuild by any.
    pub fn position(&self) -> u64 {
        if self.trusts_log { self.applied.index.saturating_sub(self.awaits_repair().into()) } else { 0 }
    }

    /// The error for wrong data that passed its checksums. The data may have come from the log, which must not be replayed.
    pub(super) fn diverged(&mut self, why: String) -> EngineError {
        self.trusts_log = false;
        EngineError::Damaged(why)
    }

    /// A snapshot has replaced the store's records.
    pub(super) fn installed<R>(&mut self, out: &mut Vec<StateOutput<R>>) {
        // The snapshot may have been taken after a rewind.
        self.handle.time.reset();
        self.advance_to(self.store.applied());
        self.is_rebuilt = self.is_quarantined;
        if self.is_quarantined && self.trusts_log {
            out.push(StateOutput::Consensus(ConsensusInput::Repaired(self.handle.id, self.applied.index)));
        }
    }

    /// A leader's snapshot does not fit on the disk. A quarantined replica applies no deletions, so it gives up its old data instead.
    /// A replica that a move adds tells placement instead.
    pub fn snapshot_lacks_space<R>(&self, why: &str, out: &mut Vec<StateOutput<R>>) {
        let (id, map) =
            (self.handle.id, self.handle.map().filter(|map| map.cluster_version.allows(Feature::NoSpaceReports)));
        if map.is_some_and(|map| map.shards.get(&id.0).is_some_and(|s| s.newcomers().any(|n| n == self.node.0))) {
            out.push(StateOutput::SendControl(ShardId::SYSTEM, Control::NoSpace(id, self.node)));
        }
        if self.is_quarantined && !self.is_rebuilt && self.applied.index > 0 && self.is_repairable() {
            self.store.quarantine(self.store.damage().as_deref().unwrap_or(why));
            self.store.request_space(why);
        }
    }
}

impl<R: Clone> ReplicaMachine<R> {
    /// Stops serving, because the replica's data cannot be used.
    pub fn stop_serving(&mut self, round: &mut Round<'_, R>) {
        (self.state.is_quarantined, self.state.is_rebuilt) = (true, false);
        self.state.handle.set_quarantined(true);
        self.check.give_up();
        let cx = &mut round.on(&self.state, &self.conditions);
        let mut follower = std::mem::take(&mut self.role).resign(&mut self.queue, cx);
        // A quarantined replica bounces every task at once, so the earlier ones must not run again.
        follower.proposals.pending.forgo_retries();
        follower.proposals.pending.take_lost().into_iter().for_each(|waiter| cx.reply(waiter.task, Err(Fault::Fenced)));
        self.role = Role::Follower(follower);
        self.tails.bounce_all(cx);
        self.queue.take(|_| true).into_iter().for_each(|task| cx.bounce(task));
    }

    /// Stops serving damaged data, and starts a repair or a rebuild.
    pub fn quarantine(&mut self, why: String, round: &mut Round<'_, R>) {
        let (id, is_repairable) = (self.state.handle.id, self.state.is_repairable());
        self.stop_serving(round);
        if is_repairable {
            self.state.store.quarantine(&why);
        }
        self.state.trusts_log &= is_repairable;
        round.out.push(StateOutput::Quarantined(id, why.clone()));
        let input =
            if self.state.trusts_log { ConsensusInput::Quarantine(id) } else { ConsensusInput::Rebuild(id, why) };
        round.out.push(StateOutput::Consensus(input));
    }

    /// The consensus side has found the log damaged, and rebuilds the replica.
    pub fn log_damaged(&mut self, why: String, round: &mut Round<'_, R>) {
        self.stop_serving(round);
        self.state.trusts_log = false;
        round.out.push(StateOutput::Quarantined(self.state.handle.id, why));
    }

    /// Acts on damage that a reader, a consistency check or a compaction has met.
    pub(super) fn notice_damage(&mut self, round: &mut Round<'_, R>) {
        let Some(why) = self.state.store.damage().filter(|_| self.state.is_repairable()) else { return };
        if !self.state.is_quarantined {
            self.quarantine(why, round);
        } else if !self.state.store.is_quarantined() {
            self.state.store.quarantine(&why);
        }
    }

    /// Raft has accepted the installed snapshot, which ends an earlier quarantine.
    pub fn accepted(&mut self, index: u64, out: &mut Vec<StateOutput<R>>) {
        let state = &mut self.state;
        assert!(state.applied.index >= index, "Raft accepts a snapshot only after its data is installed");
        if state.is_quarantined && std::mem::take(&mut state.is_rebuilt) {
            (state.is_quarantined, state.trusts_log) = (false, true);
            state.handle.set_quarantined(false);
            out.push(StateOutput::Restored(state.handle.id));
        }
    }

    /// Applies the entries after `index` that were discarded during the quarantine, and ends it.
    ///
    /// # Errors
    /// As `commit`.
    pub fn replay(&mut self, index: u64, entries: &[Entry], round: &mut Round<'_, R>) -> Step {
        let state = &self.state;
        if state.is_quarantined && state.trusts_log && state.is_rebuilt && index <= state.applied.index {
            self.commit(entries, round)?;
            self.accepted(index, round.out);
        }
        Ok(())
    }
}
