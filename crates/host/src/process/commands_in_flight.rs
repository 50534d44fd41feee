//! The admin commands that this node has sent by itself, and that are still unanswered.
//!
//! A sender repeats its command until the cluster map shows it: a moving shard does so ten times a second. The system shard's leader
//! decodes the map for each one. Repeats that queued up there would delay the very change that ends them, and every other command.
//!
//! Invariant: of equal commands, this node has at most one in flight.

use crate::mailbox::Mailbox;
use bytes::Bytes;
use cluster::AdminCommand;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// See the module.
#[derive(Default)]
pub(super) struct CommandsInFlight {
    /// By encoded command. A request holds its mailbox until it is answered, which happens by its deadline.
    mailboxes: BTreeMap<Bytes, Weak<Mailbox>>,
    /// Answered commands are dropped when there are this many entries.
    prune_at: usize,
}

impl CommandsInFlight {
    /// The mailbox with which to send a command; `None` while an equal command is unanswered.
    pub fn begin(&mut self, command: &AdminCommand) -> Option<Arc<Mailbox>> {
        if self.mailboxes.len() >= self.prune_at {
            self.mailboxes.retain(|_, mailbox| mailbox.strong_count() > 0);
            self.prune_at = 2 * (self.mailboxes.len() + 1);
        }
        let latest = self.mailboxes.entry(command.to_json()).or_default();
        (latest.strong_count() == 0).then(|| {
            let mailbox = Arc::<Mailbox>::default();
            *latest = Arc::downgrade(&mailbox);
            mailbox
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(shard: u32, term: u64) -> AdminCommand {
        AdminCommand::ClaimMove { shard, term }
    }

    #[test]
    fn a_command_is_repeated_only_after_its_answer() {
        let mut commands = CommandsInFlight::default();
        let unanswered = commands.begin(&claim(1, 3)).unwrap();
        assert!(commands.begin(&claim(1, 3)).is_none());
        assert!(commands.begin(&claim(1, 4)).is_some() && commands.begin(&claim(2, 3)).is_some());
        drop(unanswered);
        assert!(commands.begin(&claim(1, 3)).is_some());
    }

    #[test]
    fn only_unanswered_commands_are_kept() {
        let mut commands = CommandsInFlight::default();
        let _unanswered = commands.begin(&claim(0, 0)).unwrap();
        (1..1_000).for_each(|term| drop(commands.begin(&claim(1, term))));
        assert!(commands.mailboxes.len() <= 4);
        assert!(commands.begin(&claim(0, 0)).is_none());
    }
}
