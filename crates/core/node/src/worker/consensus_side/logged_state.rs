//! Decides when a replica logs its hard state.
//!
//! A term or vote is logged at once. The commit index can be learned again, so it never gets a write of its own, and a busy
//! replica logs it only once per interval. A membership entry is the exception: the leader appends one only after the previous
//! one has committed. A replica that restarted without knowing that could campaign in a membership that is two changes old.

use consensus::{Entry, EntryKind, HardState};
use std::time::Duration;
use stdx::Mono;

/// Bounds the history that a restarted replica cannot apply before it hears a leader.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A replica's latest hard state, and the one in its log.
#[derive(Debug)]
pub(super) struct LoggedState {
    latest: HardState,
    logged: HardState,
    /// Before this time, entries are logged without the commit index.
    commit_due: Mono,
}

impl LoggedState {
    pub fn new(restored: HardState) -> LoggedState {
        LoggedState { latest: restored, logged: restored, commit_due: Mono(0) }
    }

    /// The state to log in the same write as `entries`, if any.
    #[inline]
    pub fn advance(&mut self, changed: Option<HardState>, entries: &[Entry], now: Mono) -> Option<HardState> {
        self.latest = changed.unwrap_or(self.latest);
        let has_voted = (self.latest.term, self.latest.vote) != (self.logged.term, self.logged.vote);
        let needs_commit = |entry: &Entry| now >= self.commit_due || entry.kind == EntryKind::Membership;
        let is_due = has_voted || (self.latest != self.logged && entries.iter().any(needs_commit));
        is_due.then(|| {
            (self.logged, self.commit_due) = (self.latest, now + COMMIT_INTERVAL);
            self.latest
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use stdx::NodeId;

    #[test]
    fn a_commit_index_is_logged_once_per_interval_and_with_each_membership_entry() {
        let state = |term, commit| HardState { term, vote: NodeId(0), commit };
        let entry = |kind| [Entry { term: 1, index: 9, kind, data: Bytes::new() }];
        let (normal, membership) = (entry(EntryKind::Normal), entry(EntryKind::Membership));
        let (mut logged, now) = (LoggedState::new(state(1, 1)), Mono(5));
        assert_eq!(logged.advance(Some(state(1, 2)), &[], now), None, "it gets no write of its own");
        assert_eq!(logged.advance(None, &normal, now), Some(state(1, 2)));
        assert_eq!(logged.advance(Some(state(1, 3)), &normal, now), None);
        assert_eq!(logged.advance(None, &membership, now), Some(state(1, 3)));
        assert_eq!(logged.advance(Some(state(2, 4)), &[], now), Some(state(2, 4)));
        assert_eq!(logged.advance(Some(state(2, 5)), &normal, now + COMMIT_INTERVAL), Some(state(2, 5)));
    }
}
