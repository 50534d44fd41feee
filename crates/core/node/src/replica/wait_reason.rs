//! Why a task waits in its replica's queue.

use std::fmt;

/// Every reason for a task to wait before its evaluation, in the order in which they are reported.
///
/// The reasons up to `Flush` stop all evaluation on a leader, and `Leader::wait_reasons` has their conditions. `Disk` and `Lock`
/// delay single sessions, `Offload` the tasks behind one, and `NotLeading` a follower's queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitReason {
    /// The replica's data is damaged.
    Quarantine,
    /// No entry of the leader's term is applied yet, so entries of earlier terms may be missing.
    NewTerm,
    /// A proposal was refused, and the outcome of the other ones is not known yet.
    RefusedProposal,
    /// The requests of overwritten entries go first.
    OverwrittenProposal,
    /// The node has not compared its clock with the other replicas' since its start.
    UncheckedClock,
    /// The shard's time is being taken back.
    ClockRewind,
    /// Evaluations from before a change of the shard's slots must be dropped first.
    ChangedSlots,
    /// A split or a merge is handing slots over.
    Handover,
    /// The transactions of earlier leaders are not loaded yet.
    InheritedTransactions,
    /// A long read waits for its snapshot.
    LongRead,
    /// Too many proposed effects are not applied yet.
    Replication,
    /// The memory table is full.
    Flush,
    /// The replica does not lead, and first learns the outcome of its proposals or installs a snapshot.
    NotLeading,
    /// The task's records are being read from the disk.
    Disk,
    /// The task waits for a lock or for a transaction across shards.
    Lock,
    /// The task, or one ahead of it, needs an offload thread.
    Offload,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WaitReason::Quarantine => "the repair of a damaged replica",
            WaitReason::NewTerm => "a new leader's first commit",
            WaitReason::RefusedProposal => "the outcome of earlier writes, after one was refused",
            WaitReason::OverwrittenProposal => "the retry of writes that a change of leader has overwritten",
            WaitReason::UncheckedClock => "the comparison of clocks after a start",
            WaitReason::ClockRewind => "the correction of the shard's time",
            WaitReason::ChangedSlots => "a change of the shard's slots",
            WaitReason::Handover => "the handover of a split or a merge",
            WaitReason::InheritedTransactions => "the transactions of an earlier leader",
            WaitReason::LongRead => "the snapshot of a long read",
            WaitReason::Replication => "the replication of earlier writes",
            WaitReason::Flush => "a flush to the disk",
            WaitReason::NotLeading => "the end of a change of leader",
            WaitReason::Disk => "reads from the disk",
            WaitReason::Lock => "a transaction across shards",
            WaitReason::Offload => "a script or another long command",
        })
    }
}

/// The reasons that stop a leader's evaluation at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WaitReasons(u32);

impl WaitReasons {
    const OF_LEADER: [WaitReason; 12] = [
        WaitReason::Quarantine,
        WaitReason::NewTerm,
        WaitReason::RefusedProposal,
        WaitReason::OverwrittenProposal,
        WaitReason::UncheckedClock,
        WaitReason::ClockRewind,
        WaitReason::ChangedSlots,
        WaitReason::Handover,
        WaitReason::InheritedTransactions,
        WaitReason::LongRead,
        WaitReason::Replication,
        WaitReason::Flush,
    ];

    #[inline]
    pub fn with(self, reason: WaitReason, applies: bool) -> WaitReasons {
        WaitReasons(self.0 | u32::from(applies) << reason as u32)
    }

    pub fn without(self, reason: WaitReason) -> WaitReasons {
        WaitReasons(self.0 & !(1 << reason as u32))
    }

    pub fn has(self, reason: WaitReason) -> bool {
        self != self.without(reason)
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn first(self) -> Option<WaitReason> {
        WaitReasons::OF_LEADER.into_iter().find(|reason| self.has(*reason))
    }
}

#[cfg(test)]
mod tests {
    use super::WaitReason::{Flush, Handover, NewTerm};
    use super::*;

    #[test]
    fn the_first_reason_in_the_list_is_reported() {
        let reasons = WaitReasons::default().with(Flush, true).with(NewTerm, false).with(Handover, true);
        assert_eq!(reasons.first(), Some(Handover));
        assert_eq!(reasons.without(Handover).first(), Some(Flush));
        assert!(reasons.without(Handover).without(Flush).is_empty());
        assert!(WaitReasons::OF_LEADER.into_iter().map(|reason| reason as u32).eq(0..=Flush as u32));
    }
}
