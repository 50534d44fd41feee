//! The replicated index: the end of the log prefix that every member holds durably.
//!
//! The leader reports it in heartbeats, so that followers also retain the entries that an absent member lacks. Any of them may
//! lead when that member returns. The index is only a hint for truncation: no safety property depends on it.

use super::Group;
use crate::log::OlderEntries;
use crate::message::Message;

impl<L: OlderEntries> Group<L> {
    /// The index that every member has durably, as far as this replica knows. `None` under a leader that does not report it.
    #[must_use]
    pub fn replicated_index(&self) -> Option<u64> {
        if self.is_leader() {
            self.raw.raft.prs().iter().map(|(_, member)| member.matched).min()
        } else {
            self.replicated
        }
    }

    /// Adds the index to an outgoing heartbeat, and remembers it for the time after this term.
    pub(super) fn report_replicated(&mut self, heartbeat: &mut Message) {
        self.replicated = self.replicated_index();
        debug_assert!(
            !self.is_leader() || self.replicated <= Some(self.last_index()),
            "members hold a prefix of the log"
        );
        heartbeat.index = self.replicated.map_or(0, |index| index + 1);
    }

    /// Takes the `index` field of a heartbeat from the current leader.
    pub(super) fn learn_replicated(&mut self, first_needed: u64) {
        self.replicated = first_needed.checked_sub(1);
    }
}
