//! Each check passes a right history, and fails a wrong one.

use super::*;
use crate::available::REGIONS;
use crate::report::Verdict;
use Change::{Delete, DeleteKey, Increment, Put};
use stdx::Mono;

const OK: Outcome = Outcome::Acknowledged;
const REFUSED: Outcome = Outcome::Refused(String::new());
const UNKNOWN: Outcome = Outcome::Unknown(String::new());

fn element() -> Element {
    Element::new(false, Type::Hash, "k", "f")
}

/// Writes of one element, one after the other.
fn history(steps: &[(&'static str, Change, Outcome)]) -> Vec<Write> {
    let write = |((site, change, outcome), at): (_, u64)| Write {
        site,
        element: element(),
        change,
        outcome,
        began: Mono(2 * at),
        ended: Mono(2 * at + 1),
        was_running: true,
    };
    steps.iter().cloned().zip(0..).map(write).collect()
}

fn judge(writes: &[Write], found: [Option<i64>; 3]) -> [Check; 4] {
    let held = found.map(|value| value.map(|value| (element(), value.to_string())).into_iter().collect());
    contents(writes, &REGIONS.into_iter().zip(held).collect::<Vec<_>>())
}

#[track_caller]
fn check(writes: &[Write], found: [Option<i64>; 3], failed: &[&str]) {
    let checks = judge(writes, found).into_iter().filter(|check| check.verdict == Verdict::Failed);
    assert_eq!(checks.map(|check| check.name).collect::<Vec<_>>(), failed, "{found:?}");
}

#[test]
fn a_write_may_fail_only_while_its_site_is_down() {
    for outcome in [REFUSED, UNKNOWN] {
        let mut writes = history(&[("eu", Put(1), OK), ("us", Put(2), outcome)]);
        assert_eq!(availability(&writes).verdict, Verdict::Failed);
        writes[1].was_running = false;
        assert_eq!(availability(&writes).verdict, Verdict::Passed);
    }
}

#[test]
fn sites_must_agree_on_a_winner() {
    let writes = history(&[("eu", Put(1), OK), ("us", Put(2), OK)]);
    check(&writes, [Some(1); 3], &[]);
    check(&writes, [Some(2); 3], &[]);
    check(&writes, [Some(1), Some(1), Some(2)], &["convergence"]);
}

#[test]
fn equal_sites_fail_with_a_lost_replaced_refused_or_invented_value() {
    let writes = history(&[("eu", Put(1), UNKNOWN), ("eu", Put(2), OK), ("eu", Put(3), OK), ("us", Put(4), REFUSED)]);
    check(&writes, [Some(1); 3], &[]);
    check(&writes, [Some(3); 3], &[]);
    for wrong in [None, Some(2), Some(4), Some(5)] {
        check(&writes, [wrong; 3], &["values"]);
    }
    check(&writes[..1], [None; 3], &[]);
    check(&[], [Some(1); 3], &["values"]);
}

#[test]
fn an_unknown_increment_hides_no_lost_or_doubled_one() {
    let writes = history(&[
        ("eu", Increment(1), OK),
        ("us", Increment(10), OK),
        ("ap", Increment(100), UNKNOWN),
        ("ap", Increment(1000), REFUSED),
    ]);
    check(&writes, [Some(11); 3], &[]);
    check(&writes, [Some(111); 3], &[]);
    for wrong in [None, Some(10), Some(12), Some(110), Some(211), Some(1011)] {
        check(&writes, [wrong; 3], &["counters"]);
    }
}

#[test]
fn nothing_deleted_may_return() {
    for deletion in [Delete, DeleteKey] {
        let deleted = |outcome| history(&[("eu", Put(1), OK), ("us", deletion, outcome)]);
        check(&deleted(OK), [None; 3], &[]);
        check(&deleted(OK), [Some(1); 3], &["deletions"]);
        check(&deleted(OK), [None, None, Some(1)], &["convergence", "deletions"]);
        check(&deleted(UNKNOWN), [None; 3], &[]);
        check(&deleted(UNKNOWN), [Some(1); 3], &[]);
        check(&deleted(REFUSED), [None; 3], &["values"]);
    }
}

#[test]
fn a_remaining_tombstone_fails() {
    let verdict = |count| tombstones(&[("eu".to_owned(), 0), ("us".to_owned(), count)]).verdict;
    assert_eq!([0, 1].map(verdict), [Verdict::Passed, Verdict::Failed]);
}

#[test]
fn what_was_not_checked_does_not_pass() {
    let writes = history(&vec![("eu", Increment(1), UNKNOWN); UNKNOWN_MAX + 1]);
    let [_, counters, ..] = judge(&writes, [Some(1); 3]);
    for check in contents(&writes[..1], &[]).into_iter().chain([counters, availability(&[]), tombstones(&[])]) {
        assert_eq!(check.verdict, Verdict::Undecided, "{}", check.name);
    }
}
