//! The end of a run: waits for the sites to converge and to collect their tombstones, and gives the verdict.

use super::history::{Key, Write};
use super::report::{Check, Report, SiteReport};
use super::scenario::Scenario;
use super::site::Site;
use super::{checker, namespaces};
use crate::report::Verdict;
use std::collections::BTreeSet;
use std::ops::Range;
use stdx::Mono;

/// A site that acknowledged fewer writes while it was cut off was not tested.
const WRITES_MIN: usize = 20;

/// The clients must have stopped.
pub(super) fn conclude(mut scenario: Scenario<'_>) -> Report {
    let (sites, plan) = (scenario.sites, scenario.plan.clone());
    let mut writes: Vec<Write> = sites.iter().flat_map(Site::take_writes).collect();
    writes.sort_by_key(|write| write.began);
    let mut checks = vec![checker::availability(&writes)];
    if scenario.outage.is_some() {
        checks[0].record(scenario.outage.take());
    }
    let mut report = Report {
        verdict: Verdict::Undecided,
        checks,
        sites: sites.iter().map(|site| site_report(site.name, &writes, &scenario.partitions)).collect(),
        undecided: std::mem::take(&mut scenario.undecided),
        partitions: scenario.partitions.len(),
        converged_seconds: None,
        collected_seconds: None,
        plan,
    };
    let (mut contents, mut tombstones) = (checker::contents(&[], &[]), [checker::tombstones(&[])]);
    let mut observe = || {
        scenario.say("waiting for the sites to converge");
        (contents, report.converged_seconds) = settle(&mut scenario, || check_contents(sites, &writes))?;
        if report.converged_seconds.is_some() {
            scenario.say("waiting for the tombstones to go\n");
            let count = || Ok([checker::tombstones(&namespaces::tombstones(sites)?)]);
            (tombstones, report.collected_seconds) = settle(&mut scenario, count)?;
            // A deletion is most likely to be undone once its tombstone is gone.
            contents = scenario.wait_for(|| check_contents(sites, &writes))??;
        }
        Ok(())
    };
    let stopped: Option<String> = observe().err();
    report.undecided.extend(stopped);
    report.undecided.dedup();
    report.checks.extend(contents.into_iter().chain(tombstones));
    decide(report)
}

/// Repeats checks until they find no violation or the time is up. In the first case it also returns the seconds since the last healing.
fn settle<const N: usize>(
    scenario: &mut Scenario<'_>,
    check: impl Fn() -> Result<[Check; N], String>,
) -> Result<([Check; N], Option<f64>), String> {
    let last = scenario.wait_for(|| match check() {
        Ok(checks) if checks.iter().all(|check| check.violations == 0) => Ok(checks),
        other => Err(other),
    })?;
    let healed = scenario.partitions.last().map_or(Mono(0), |partition| partition.end);
    match last {
        Ok(checks) => Ok((checks, Some(scenario.clock.now().since(healed).as_secs_f64()))),
        Err(checks) => Ok((checks.map_err(|why| format!("a final read failed: {why}"))?, None)),
    }
}

fn check_contents(sites: &[Site], writes: &[Write]) -> Result<[Check; 4], String> {
    let keys: BTreeSet<&Key> = writes.iter().map(|write| &write.element.key).collect();
    let read = |site: &Site| site.read(keys.iter().copied()).map(|contents| (site.name, contents));
    Ok(checker::contents(writes, &sites.iter().map(read).collect::<Result<Vec<_>, _>>()?))
}

fn site_report(name: &'static str, writes: &[Write], partitions: &[Range<Mono>]) -> SiteReport {
    let own = || writes.iter().filter(|write| write.site == name);
    let was_cut = |write: &Write| partitions.iter().any(|cut| cut.contains(&write.began) && cut.contains(&write.ended));
    let latencies = own().filter(|write| write.was_running).map(|write| write.ended.since(write.began));
    SiteReport {
        name,
        acknowledged: own().filter(|write| write.is_acknowledged()).count(),
        while_cut: own().filter(|write| write.is_acknowledged() && was_cut(write)).count(),
        unknown: own().filter(|write| write.is_unknown()).count(),
        max_ms: latencies.max().unwrap_or_default().as_millis(),
    }
}

fn decide(mut report: Report) -> Report {
    for site in report.sites.iter().filter(|site| site.while_cut < WRITES_MIN) {
        report
            .undecided
            .push(format!("{} acknowledged only {} writes while it was cut off", site.name, site.while_cut));
    }
    let open: Vec<_> =
        report.checks.iter().filter(|check| check.verdict == Verdict::Undecided).map(|check| check.name).collect();
    report.undecided.extend((!open.is_empty()).then(|| format!("not fully checked: {}", open.join(", "))));
    report.verdict = Verdict::of(report.checks.iter().any(|check| check.violations > 0), !report.undecided.is_empty());
    report
}
