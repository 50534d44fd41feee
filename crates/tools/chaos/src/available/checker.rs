//! Compares the sites' contents with the writes. Pure functions.

use super::history::{Change, Contents, Element, Outcome, Type, Write};
use super::report::Check;
use crate::judge::seconds;
use std::collections::{BTreeMap, BTreeSet};

/// Every subset of a counter's increments with unknown outcomes is tried, so their number is limited.
const UNKNOWN_MAX: usize = 16;

/// No write failed at a running site.
pub(super) fn availability(writes: &[Write]) -> Check {
    let mut check = Check::new("availability", "writes succeed at a running site");
    for write in writes.iter().filter(|write| write.was_running) {
        check.record(match &write.outcome {
            Outcome::Acknowledged => None,
            Outcome::Refused(why) | Outcome::Unknown(why) => Some(format!(
                "{}: a write to {} at {:.1} s failed: {why}",
                write.site,
                write.element,
                seconds(write.began)
            )),
        });
    }
    check
}

/// The checks of the final contents. Each site is also compared with the writes: sites that all lost a write are equal.
pub(super) fn contents(writes: &[Write], sites: &[(&str, Contents)]) -> [Check; 4] {
    let mut convergence = Check::new("convergence", "elements are equal at all sites");
    let mut counters = Check::new("counters", "increments count exactly once");
    let mut values = Check::new("values", "no value is lost or outdated");
    let mut deletions = Check::new("deletions", "nothing deleted is back");
    let held = sites.iter().flat_map(|(_, contents)| contents.keys());
    let mut elements: BTreeMap<&Element, Vec<&Write>> = held.map(|element| (element, Vec::new())).collect();
    for write in writes.iter().filter(|write| write.is_acknowledged() || write.is_unknown()) {
        elements.entry(&write.element).or_default().push(write);
    }
    for (element, writes) in elements.iter().filter(|_| !sites.is_empty()) {
        let found: Vec<_> = sites.iter().map(|(_, contents)| contents.get(element).cloned()).collect();
        let describe = || {
            let each =
                sites.iter().zip(&found).map(|((site, _), value)| format!("{} at {site}", show(value.as_deref())));
            format!("{element} is {}", each.collect::<Vec<_>>().join(", "))
        };
        convergence.record(found.iter().any(|value| *value != found[0]).then(describe));
        let (check, allowed) = if writes.iter().any(|write| write.is_deletion() && write.is_acknowledged()) {
            (&mut deletions, Some(vec![None]))
        } else if writes.iter().any(|write| matches!(write.change, Change::Increment(_))) {
            (&mut counters, sums(writes))
        } else {
            (&mut values, Some(latest_values(writes)))
        };
        let Some(allowed) = allowed else {
            check.skip();
            continue;
        };
        let is_wrong = found.iter().any(|value| !allowed.contains(value));
        check.record(is_wrong.then(|| {
            let others =
                if allowed.len() > 1 { format!(" or one of {} others", allowed.len() - 1) } else { String::new() };
            format!("{}; expected {}{others}", describe(), show(allowed[0].as_deref()))
        }));
    }
    [convergence, counters, values, deletions]
}

/// No site has tombstones. `counts` has their number for each site of each namespace.
pub(super) fn tombstones(counts: &[(String, u64)]) -> Check {
    let mut check = Check::new("tombstones", "sites collect all tombstones");
    for (site, count) in counts {
        check.record((*count > 0).then(|| format!("{site} still has {count}")));
    }
    check
}

/// The acknowledged increments plus any subset of the unknown ones; `None` if those are too many. The amounts are random and large,
/// so an unknown increment does not make up for a lost or doubled one.
fn sums(writes: &[&Write]) -> Option<Vec<Option<String>>> {
    let amount = |write: &&Write| if let Change::Increment(by) = write.change { by } else { 0 };
    let (acknowledged, unknown): (Vec<&Write>, Vec<&Write>) = writes.iter().partition(|write| write.is_acknowledged());
    if unknown.len() > UNKNOWN_MAX {
        return None;
    }
    let mut sums = vec![acknowledged.iter().map(amount).reduce(|a, b| a + b)];
    for by in unknown.iter().map(amount) {
        sums.extend(sums.clone().into_iter().map(|sum| Some(sum.unwrap_or(0) + by)));
    }
    Some(sums.into_iter().map(|sum| sum.map(|sum| sum.to_string())).collect())
}

/// The values that their own site has not replaced. Which site wins depends on the nodes' clocks, so any may.
fn latest_values(writes: &[&Write]) -> Vec<Option<String>> {
    let mut last_began = BTreeMap::new();
    for write in writes.iter().filter(|write| write.is_acknowledged()) {
        let began = last_began.entry(write.site).or_insert(write.began);
        *began = write.began.max(*began);
    }
    let latest = writes.iter().filter(|write| write.is_unknown() || write.ended >= last_began[write.site]);
    let value = |write: &&Write| match write.change {
        Change::Put(_) if write.element.key.kind == Type::Set => Some(String::new()),
        Change::Put(value) => Some(value.to_string()),
        _ => None,
    };
    let values: BTreeSet<_> = latest.map(value).chain(last_began.is_empty().then_some(None)).collect();
    values.into_iter().collect()
}

fn show(value: Option<&str>) -> &str {
    value.map_or("absent", |value| if value.is_empty() { "present" } else { value })
}

#[cfg(test)]
mod tests;
