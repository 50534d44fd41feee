//! The recent outages of each link, which show a fault that heals too soon for any timeout.

use super::membership::Membership;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// So many outages within `WINDOW` are a pattern.
const OUTAGES_MIN: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);
/// A pattern ends after this long without another outage.
const QUIET: Duration = Duration::from_secs(30);
/// The links of one fault have their last outages within this time.
const SPREAD: Duration = Duration::from_secs(15);
/// Outages that begin within this time are one, as when the two directions of a link break in turn.
const DISTINCT: Duration = Duration::from_secs(1);

/// A link's state over the last minute.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkHistory {
    /// How long it has been down; `None` while it is up.
    pub down_for: Option<Duration>,
    /// Whether it has lately broken or lost a probe, while the peer's process stayed the same.
    pub is_unsteady: bool,
    /// Whether it keeps doing so.
    pub is_flapping: bool,
    /// Whether its flapping will end, or has ended, within `SPREAD`.
    pub is_recovering: bool,
    /// Whether the peer's process keeps dying and returning.
    pub is_restarting: bool,
}

/// The starts of the latest outages.
#[derive(Debug, Default)]
struct Starts(VecDeque<Mono>);

impl Starts {
    fn push(&mut self, now: Mono) {
        if self.has_pattern_within(Duration::MAX, now) && !self.has_one_within(QUIET, now) {
            self.0.clear();
        }
        if self.0.back().is_none_or(|last| now.since(*last) >= DISTINCT) {
            self.0.push_back(now);
            self.0.drain(..self.0.len().saturating_sub(OUTAGES_MIN));
        }
    }

    fn has_one_within(&self, age: Duration, now: Mono) -> bool {
        self.0.back().is_some_and(|last| now.since(*last) < age)
    }

    fn has_pattern_within(&self, age: Duration, now: Mono) -> bool {
        let (Some(first), Some(last)) = (self.0.front(), self.0.back()) else { return false };
        self.0.len() == OUTAGES_MIN && last.since(*first) <= WINDOW && self.has_one_within(age, now)
    }
}

/// The outages of one link. Neither its first connection nor a peer's orderly shutdown is one.
#[derive(Debug)]
pub(super) struct Outages {
    down_since: Option<Mono>,
    /// Whether the link is down and was not expected to be.
    is_broken: bool,
    breaks: Starts,
    crashes: Starts,
}

impl Outages {
    pub(super) fn new(now: Mono) -> Outages {
        Outages { down_since: Some(now), is_broken: false, breaks: Starts::default(), crashes: Starts::default() }
    }

    pub(super) fn observe(&mut self, is_up: bool, is_stopping: impl FnOnce() -> bool, now: Mono) {
        if is_up {
            (self.down_since, self.is_broken) = (None, false);
        } else if self.down_since.is_none() {
            (self.down_since, self.is_broken) = (Some(now), !is_stopping());
            if self.is_broken {
                self.breaks.push(now);
            }
        }
    }

    fn restarted(&mut self, now: Mono) {
        self.breaks = Starts::default();
        if std::mem::take(&mut self.is_broken) {
            self.crashes.push(now);
        }
        self.down_since = self.down_since.map(|_| now);
    }

    fn history(&self, now: Mono) -> LinkHistory {
        let down_for = self.down_since.map(|since| now.since(since));
        LinkHistory {
            down_for,
            is_unsteady: self.breaks.has_one_within(QUIET, now),
            is_flapping: self.breaks.has_pattern_within(QUIET, now),
            is_recovering: self.breaks.has_pattern_within(QUIET + SPREAD, now)
                && !self.breaks.has_one_within(QUIET.saturating_sub(SPREAD), now),
            is_restarting: self.crashes.has_pattern_within(QUIET, now),
        }
    }
}

impl Membership {
    /// The recent history of the link to a peer.
    #[must_use]
    pub fn link_history(&self, peer: NodeId, now: Mono) -> LinkHistory {
        self.outages.lock().entry(peer).or_insert_with(|| Outages::new(now)).history(now)
    }

    /// Counts a probe that was lost although heartbeats pass, like an outage.
    pub fn note_lost_probe(&self, peer: NodeId, now: Mono) {
        self.outages.lock().entry(peer).and_modify(|outages| outages.breaks.push(now));
    }

    /// A new process of a peer has connected.
    pub(crate) fn note_restart(&self, peer: NodeId, now: Mono) {
        self.outages.lock().entry(peer).and_modify(|outages| outages.restarted(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Breaks a link for a second at each of these seconds.
    fn history(seconds: &[u64], is_stopping: bool, restarts: bool, now: u64) -> LinkHistory {
        let at = |second| Mono(0) + Duration::from_secs(second);
        let mut outages = Outages::new(at(0));
        outages.observe(true, || false, at(0));
        for second in seconds {
            outages.observe(false, || is_stopping, at(*second));
            if restarts {
                outages.restarted(at(second + 1));
            }
            outages.observe(true, || false, at(second + 1));
        }
        outages.history(at(now))
    }

    /// Whether the link flaps at `now`, and whether its peer keeps restarting.
    fn judge(seconds: &[u64], is_stopping: bool, restarts: bool, now: u64) -> (bool, bool) {
        let history = history(seconds, is_stopping, restarts, now);
        (history.is_flapping, history.is_restarting)
    }

    #[test]
    fn a_link_recovers_around_the_end_of_a_pattern() {
        let is_recovering = |now| history(&[5, 10, 15], false, false, now).is_recovering;
        assert_eq!([29, 30, 59, 60].map(is_recovering), [false, true, true, false]);
        assert!(!history(&[10, 15], false, false, 45).is_recovering);
    }

    #[test]
    fn three_recent_outages_are_a_pattern() {
        assert_eq!(judge(&[5, 10, 15], false, false, 44), (true, false));
        assert_eq!(judge(&[5, 10, 15], false, true, 44), (false, true));
        assert_eq!(judge(&[5, 10, 15], false, false, 45), (false, false), "it has been quiet");
        assert_eq!(judge(&[5, 10, 15, 50], false, false, 52), (false, false), "the pattern had ended");
        assert_eq!(judge(&[5, 10], false, false, 20), (false, false));
        assert_eq!(judge(&[5, 40, 70], false, false, 75), (false, false));
        assert_eq!(judge(&[5, 10, 15], true, true, 20), (false, false), "an operator restarts it");
    }
}
