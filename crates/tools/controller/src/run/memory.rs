//! What the controller remembers between rounds. Losing it only delays a timeout, or repeats an attempt or an event.

use crate::decide::{Action, Report, State};
use crate::observed::{StatefulSet, Strategy};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Kubernetes keeps an event for an hour, so that of a lasting problem is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(900);
/// The most texts of one wait that are remembered. At that number, all are forgotten.
const WAIT_TEXTS_MAX: usize = 256;

#[derive(Default)]
pub struct Memory {
    /// The actions whose last attempt failed, the most recent last.
    pub refused: Vec<Action>,
    /// The last event, or all warnings since the last normal event, and when each was sent.
    announced: Vec<(Report, Instant)>,
    /// What the present wait has reported, and when it last reported something new.
    wait: Option<(BTreeSet<String>, Instant)>,
    absence: Option<(Absence, Instant)>,
}

/// Missing pods, and what Kubernetes would create them from.
#[derive(PartialEq)]
struct Absence {
    ordinals: Vec<u32>,
    strategy: Strategy,
    revision: String,
}

impl Memory {
    /// Notes an attempt. Returns whether the previous one of this action failed.
    pub fn attempted(&mut self, action: &Action, has_failed: bool) -> bool {
        let had_failed = self.refused.contains(action);
        self.refused.retain(|other| other != action);
        self.refused.extend(has_failed.then(|| action.clone()));
        self.wait = None;
        had_failed
    }

    /// The report of a round without an action. A wait is blocked once it has reported nothing new for `timeout`.
    pub fn rested(&mut self, report: Report, timeout: Duration, now: Instant) -> Report {
        if report.state == State::Ready {
            self.refused.clear();
        }
        if report.state != State::Progressing {
            self.wait = None;
            return report;
        }
        let (texts, since) = self.wait.get_or_insert_with(|| (BTreeSet::new(), now));
        if texts.len() == WAIT_TEXTS_MAX {
            texts.clear();
        }
        if texts.insert(report.text()) {
            *since = now;
        }
        if now.duration_since(*since) < timeout {
            return report;
        }
        let message = format!("No progress for {} s. {}", timeout.as_secs(), report.message);
        Report { detail: report.detail, ..Report::new(State::Blocked, "Stalled", message) }
    }

    /// How long these pods have been missing under the set's strategy and latest revision.
    pub fn seconds_missing(&mut self, set: &StatefulSet, ordinals: Vec<u32>, now: Instant) -> u64 {
        let absence = Absence { ordinals, strategy: set.strategy, revision: set.update_revision.clone() };
        let since = self.absence.take().filter(|(known, _)| *known == absence).map_or(now, |(_, since)| since);
        self.absence = (!absence.ordinals.is_empty()).then_some((absence, since));
        now.duration_since(since).as_secs()
    }

    /// Whether this report needs no event.
    pub fn is_announced(&self, report: &Report, now: Instant) -> bool {
        self.announced.iter().any(|(known, at)| {
            let is_fresh = report.state != State::Blocked || now.duration_since(*at) < WARNING_INTERVAL;
            (known.reason, &known.message) == (report.reason, &report.message) && is_fresh
        })
    }

    /// Notes an event. Warnings add up, so that two that alternate are not sent in every round.
    pub fn announced(&mut self, report: &Report, now: Instant) {
        self.announced.retain(|(known, at)| {
            [known.state, report.state] == [State::Blocked; 2] && now.duration_since(*at) < WARNING_INTERVAL
        });
        self.announced.push((report.clone(), now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> impl Fn(u64) -> Instant {
        let begun = Instant::now();
        move |seconds| begun + Duration::from_secs(seconds)
    }

    #[test]
    fn a_wait_stalls_when_it_only_repeats_itself() {
        let (mut memory, at) = (Memory::default(), clock());
        let mut reason = |detail: &str, seconds| {
            let report = Report { detail: detail.into(), ..Report::new(State::Progressing, "Draining", "Draining") };
            memory.rested(report, Duration::from_secs(600), at(seconds)).reason
        };
        assert_eq!([reason("5 left", 0), reason("4 left", 500), reason("5 left", 1099)], ["Draining"; 3]);
        assert_eq!([reason("4 left", 1100), reason("3 left", 1101)], ["Stalled", "Draining"]);
    }

    #[test]
    fn a_missing_pod_is_timed_anew_with_another_strategy() {
        let (mut memory, at) = (Memory::default(), clock());
        let mut missing = |strategy, ordinals: &[u32], seconds| {
            memory.seconds_missing(&StatefulSet { strategy, ..StatefulSet::default() }, ordinals.into(), at(seconds))
        };
        assert_eq!([missing(Strategy::Advance, &[2], 0), missing(Strategy::Advance, &[2], 70)], [0, 70]);
        assert_eq!([missing(Strategy::Hold, &[2], 71), missing(Strategy::Hold, &[], 200)], [0, 0]);
        assert_eq!(missing(Strategy::Hold, &[2], 300), 0);
    }

    #[test]
    fn refused_actions_queue_until_they_succeed() {
        let (mut memory, drain, token) = (Memory::default(), Action::Drain(3), Action::CreateMetricsToken);
        assert_eq!([&drain, &token, &drain].map(|action| memory.attempted(action, true)), [false, false, true]);
        assert_eq!(memory.refused, [token.clone(), drain.clone()]);
        memory.attempted(&token, false);
        assert_eq!(memory.refused, [drain]);
    }

    #[test]
    fn warnings_that_alternate_are_sent_once() {
        let (mut memory, at) = (Memory::default(), clock());
        let [first, second] = ["a", "b"].map(|message| Report::new(State::Blocked, "StepFailed", message));
        memory.announced(&first, at(0));
        memory.announced(&second, at(1));
        assert!(memory.is_announced(&first, at(2)) && !memory.is_announced(&first, at(900)));
        memory.announced(&Report::new(State::Ready, "Ready", ""), at(3));
        assert!(!memory.is_announced(&second, at(4)));
    }
}
