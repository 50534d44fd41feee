//! Queries about membership changes, answered from raft-rs's progress and log.

use super::SCAN_BYTES;
use crate::log::{Log, OlderEntries};
use crate::membership::{ChangeKind, MembershipChange};
use crate::message::Membership;
use raft::eraftpb::{ConfChangeV2, EntryType};
use raft::{Changer, GetEntriesContext, ProgressTracker, RaftLog};
use stdx::NodeId;

/// A node that the change would make a voter before it has acknowledged an entry. It would enlarge the quorum without helping
/// to reach it.
pub(super) fn unsynced_voter(
    progress: &ProgressTracker,
    membership: &Membership,
    change: &MembershipChange,
) -> Option<NodeId> {
    let has_acknowledged = |id: NodeId| progress.get(id.0).is_some_and(|p| p.matched > 0);
    let mut votes = change.changes.iter().filter(|(kind, _)| *kind == ChangeKind::Voter);
    votes.find(|(_, id)| !membership.is_voter(*id) && !has_acknowledged(*id)).map(|(_, id)| *id)
}

/// Whether the change can be applied to the membership in force.
pub(super) fn try_change(progress: &ProgressTracker, change: &ConfChangeV2) -> raft::Result<()> {
    let mut changer = Changer::new(progress);
    if change.leave_joint() {
        changer.leave_joint()?;
    } else if let Some(auto_leave) = change.enter_joint() {
        changer.enter_joint(auto_leave, &change.changes)?;
    } else {
        changer.simple(&change.changes)?;
    }
    Ok(())
}

/// Whether an entry that is not applied here changes the membership, or cannot be read.
pub(super) fn membership_may_change<L: OlderEntries>(log: &RaftLog<Log<L>>) -> bool {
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
