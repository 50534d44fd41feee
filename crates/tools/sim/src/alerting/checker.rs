//! Judges what the receiver gets.
//!
//! | guarantee | checked |
//! |---|---|
//! | A notification is repeated only by a node that cannot know of its delivery | on receipt |
//! | `resolved` follows `firing` | on receipt |
//! | Every episode that fired is resolved | after each phase |
//! | A condition makes one episode, more only in a partition or if no running node knows the first, and none while it is silenced | after each phase |

use alerts::{Alert, Notification, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The acknowledged notifications that a node could know of, by number. The simulator carries it along with messages and saved
/// files, independently of the ledger.
pub type Knowledge = BTreeSet<usize>;

#[derive(Default)]
pub struct Checker {
    /// A number for each notification that was received.
    numbers: BTreeMap<(String, Status), usize>,
    /// The alerts of the episodes that fired in this phase.
    fired: Vec<Option<Alert>>,
    pub received: u64,
    pub repeats: u64,
}

impl Checker {
    pub fn receive(&mut self, sender: usize, notification: &Notification, knowledge: &Knowledge) -> Result<(), String> {
        let Notification { episode, status, alert, .. } = notification;
        self.received += 1;
        if *status == Status::Resolved && !self.has(episode, Status::Firing) {
            return Err(format!("{episode} is resolved, but never fired"));
        }
        if !self.has(episode, *status) {
            self.numbers.insert((episode.clone(), *status), self.numbers.len());
            self.fired.extend((*status == Status::Firing).then_some(*alert));
        } else if knowledge.contains(&self.number_of(notification)) {
            return Err(format!(
                "n{sender} repeats {}, although word of its delivery has reached it",
                notification.id()
            ));
        } else {
            self.repeats += 1;
        }
        Ok(())
    }

    /// The number of a notification that was received.
    pub fn number_of(&self, notification: &Notification) -> usize {
        self.numbers[&(notification.episode.clone(), notification.status)]
    }

    /// Ends a phase in which `alert` held once.
    pub fn end_phase(&mut self, alert: Alert, expected: RangeInclusive<usize>) -> Result<(), String> {
        if let Some((episode, _)) = self.numbers.keys().find(|(episode, _)| !self.has(episode, Status::Resolved)) {
            return Err(format!("{episode} is not resolved"));
        }
        let episodes = self.fired.drain(..).filter(|fired| *fired == Some(alert)).count();
        if expected.contains(&episodes) {
            return Ok(());
        }
        Err(format!("{} fired {episodes} times instead of {}", alert.fingerprint(), expected.start()))
    }

    fn has(&self, episode: &str, status: Status) -> bool {
        self.numbers.contains_key(&(episode.to_owned(), status))
    }
}
