//! Which members run a check, and what one of them writes after a probe.
//!
//! | the member sees | as primary | as secondary |
//! |---|---|---|
//! | a better status | Writes it | Writes it, and takes the check over |
//! | the same status | Clears a suspicion | Clears a suspicion, and takes the check over if there was one |
//! | a worse status | Confirms another's suspicion, or raises its own | Confirms a suspicion |
//!
//! The secondary probes only while a check is suspected or not passing. So one member that cannot reach a target neither takes it
//! down nor keeps it down.

use crate::model::{Assignment, Probe, Status};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A member's part in a check or a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Primary,
    Secondary,
}

/// A member's role, by rendezvous hashing: when a member leaves, only its own duties move.
pub(super) fn role(members: &BTreeSet<u64>, me: u64, path: &str, assignment: Assignment) -> Option<Role> {
    let first = |without: &[u64]| {
        let others = members.iter().copied().filter(|id| !without.contains(id));
        others.max_by_key(|id| xxh3_64_with_seed(path.as_bytes(), *id))
    };
    let primary = members.get(&assignment.runner).copied().or_else(|| first(&[]))?;
    if primary == me {
        return Some(Role::Primary);
    }
    (first(&[primary, assignment.suspected_by]) == Some(me)).then_some(Role::Secondary)
}

/// Consecutive results of one member's probes. A warning counts as a success.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streak {
    successes: u32,
    failures: u32,
}

impl Streak {
    /// Counts a result, and returns the status that the thresholds make of it, if any.
    pub fn count(&mut self, probe: &Probe, seen: Status, stored: Status) -> Option<Status> {
        if seen != Status::Critical {
            *self = Streak { successes: self.successes.saturating_add(1), failures: 0 };
            return (self.successes >= probe.success_before_passing || seen == stored).then_some(seen);
        }
        *self = Streak { successes: 0, failures: self.failures.saturating_add(1) };
        if self.failures >= probe.failures_before_critical {
            return Some(Status::Critical);
        }
        // A failure never improves a status.
        (1..=self.failures).contains(&probe.failures_before_warning).then_some(Status::Warning.max(stored))
    }
}

/// One member's result of a probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub me: u64,
    pub role: Role,
    /// There is no other member to ask.
    pub is_alone: bool,
    /// What the probe gave.
    pub seen: Status,
    /// The same after the thresholds.
    pub counted: Option<Status>,
}

/// The status and the assignment after an observation.
pub(super) fn decide(stored: Status, assignment: Assignment, observation: Observation) -> (Status, Assignment) {
    let Observation { me, role, is_alone, seen, counted } = observation;
    let cleared = Assignment { runner: assignment.runner, ..Assignment::default() };
    let settled = if role == Role::Secondary { Assignment { runner: me, ..cleared } } else { cleared };
    let is_suspected = assignment.suspected_by != 0;
    // The suspecting member has applied the thresholds, so one probe confirms or refutes it.
    if is_suspected && assignment.suspected_by != me {
        let agreed = seen.min(assignment.suspected());
        return if agreed > stored { (agreed, cleared) } else { (stored, settled) };
    }
    match counted {
        Some(status) if status < stored => (status, settled),
        Some(status) if status > stored && is_alone => (status, cleared),
        Some(status) if status > stored && role == Role::Primary => {
            (stored, Assignment { suspected_by: me, suspected: status as i32, ..assignment })
        }
        _ if is_suspected && seen <= stored => (stored, cleared),
        _ => (stored, assignment),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Status::{Critical, Passing, Warning};

    fn sees(me: u64, role: Role, seen: Status) -> Observation {
        Observation { me, role, is_alone: false, seen, counted: Some(seen) }
    }

    #[test]
    fn a_status_gets_only_as_bad_as_two_members_see_it() {
        let (status, suspicion) = decide(Passing, Assignment::default(), sees(1, Role::Primary, Critical));
        assert_eq!((status, suspicion.suspected_by), (Passing, 1));
        assert_eq!(decide(Passing, suspicion, sees(1, Role::Primary, Critical)), (Passing, suspicion));
        assert_eq!(decide(Passing, suspicion, sees(2, Role::Secondary, Critical)), (Critical, Assignment::default()));
        assert_eq!(decide(Passing, suspicion, sees(2, Role::Secondary, Warning)).0, Warning);
        let taken_over = Assignment { runner: 2, ..Assignment::default() };
        assert_eq!(decide(Passing, suspicion, sees(2, Role::Secondary, Passing)), (Passing, taken_over));
        assert_eq!(decide(Critical, Assignment::default(), sees(2, Role::Secondary, Passing)), (Passing, taken_over));
        assert_eq!(decide(Warning, Assignment::default(), sees(2, Role::Secondary, Critical)).0, Warning);
    }

    #[test]
    fn thresholds_need_consecutive_results() {
        let probe = Probe {
            success_before_passing: 2,
            failures_before_warning: 2,
            failures_before_critical: 3,
            ..Probe::default()
        };
        let mut streak = Streak::default();
        let counted = [Critical, Passing, Critical, Critical, Critical].map(|seen| streak.count(&probe, seen, Passing));
        assert_eq!(counted, [None, Some(Passing), None, Some(Warning), Some(Critical)]);
        let counted = [Passing, Critical, Critical, Passing, Passing].map(|seen| streak.count(&probe, seen, Critical));
        assert_eq!(counted, [None, None, Some(Critical), None, Some(Passing)]);
    }

    #[test]
    fn only_the_duties_of_a_member_that_leaves_move() {
        let primary = |members: &[u64], path: &str| {
            let all = members.iter().copied().collect();
            *members.iter().find(|me| role(&all, **me, path, Assignment::default()) == Some(Role::Primary)).unwrap()
        };
        let paths: Vec<_> = (0..900).map(|n| format!("check/{n}")).collect();
        assert!((250..350).contains(&paths.iter().filter(|path| primary(&[1, 2, 3], path) == 3).count()));
        assert!(paths.iter().all(|path| [3, primary(&[1, 2], path)].contains(&primary(&[1, 2, 3], path))));
    }
}
