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

use super::{Shard, Step};
use crate::io::{ConsensusInput, StateOutput};
use cluster::{ClusterMap, Control, Feature};
use consensus::{Entry, Membership};
use stdx::{Mono, NodeId, ShardId};
use storage::{Applied, EngineError};

/// Whether a replica has peers, and they understand a request for a repair.
pub fn is_repairable(node: NodeId, map: &ClusterMap, applied: &Applied) -> bool {
    let has_peers = |members: Membership| members.voters != [node] || members.is_joint();
    map.cluster_version.allows(Feature::DamageRepair)
        && Membership::decode(applied.membership.clone()).is_ok_and(has_peers)
}

impl<R: Clone> Shard<R> {
    fn is_repairable(&self) -> bool {
        self.handle.map().is_some_and(|map| is_repairable(self.node, &map, &self.applied))
    }

    /// Stops serving damaged data, and starts a repair or a rebuild.
    pub fn quarantine(&mut self, why: String, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let (id, is_repairable) = (self.handle.id, self.is_repairable());
        self.stop_serving(now, out);
        if is_repairable {
            self.replica.quarantine(&why);
        }
        self.trusts_log &= is_repairable;
        out.push(StateOutput::Quarantined(id, why.clone()));
        let input = if self.trusts_log { ConsensusInput::Quarantine(id) } else { ConsensusInput::Rebuild(id, why) };
        out.push(StateOutput::Consensus(input));
    }

    /// Acts on damage that a reader, a consistency check or a compaction has met.
    pub fn notice_damage(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let Some(why) = self.replica.damage().filter(|_| self.is_repairable()) else { return };
        if !self.quarantined {
            self.quarantine(why, now, out);
        } else if !self.replica.is_quarantined() {
            self.replica.quarantine(&why);
        }
    }

    /// A leader's snapshot does not fit on the disk. A quarantined replica applies no deletions, so it gives up its old data instead.
    /// A replica that a move adds tells placement instead.
    pub fn snapshot_lacks_space(&self, why: &str, out: &mut Vec<StateOutput<R>>) {
        let (id, map) =
            (self.handle.id, self.handle.map().filter(|map| map.cluster_version.allows(Feature::NoSpaceReports)));
        if map.is_some_and(|map| map.shards.get(&id.0).is_some_and(|s| s.newcomers().any(|n| n == self.node.0))) {
            out.push(StateOutput::SendControl(ShardId::SYSTEM, Control::NoSpace(id, self.node)));
        }
        if self.quarantined && !self.rebuilt && self.applied.index > 0 && self.is_repairable() {
            self.replica.quarantine(self.replica.damage().as_deref().unwrap_or(why));
            self.replica.request_space(why);
        }
    }

    /// The error for wrong data that passed its checksums. It may have come from the log, which must not be replayed.
    pub(super) fn diverged(&mut self, why: String) -> EngineError {
        self.trusts_log = false;
        EngineError::Damaged(why)
    }

    /// Whether it waits for the snapshot of a repair.
    pub fn awaits_repair(&self) -> bool {
        self.quarantined && self.trusts_log && !self.rebuilt
    }

    /// Applies the entries after `index` that were discarded during the quarantine, and ends it.
    ///
    /// # Errors
    /// As `commit`.
    pub fn replay(&mut self, index: u64, entries: Vec<Entry>, out: &mut Vec<StateOutput<R>>) -> Step {
        if self.quarantined && self.trusts_log && self.rebuilt && index <= self.applied.index {
            self.commit(&entries, out)?;
            self.accepted(index, out);
        }
        Ok(())
    }
}
