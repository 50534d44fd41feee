//! The result of a run on available namespaces. Its serialized form is the output of `--json`.

use crate::Plan;
use crate::report::{Table, Verdict, header, html, plural};
use serde::Serialize;

/// Violations of one check that are described; the others are only counted.
const EXAMPLES_MAX: usize = 5;

/// See the module.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The outcome.
    pub verdict: Verdict,
    /// One for each promise.
    pub checks: Vec<Check>,
    /// What each site's clients saw.
    pub sites: Vec<SiteReport>,
    /// What could not be checked.
    pub undecided: Vec<String>,
    /// How often the regions were cut apart.
    pub partitions: usize,
    /// From the last healing until the sites were seen to be equal and right.
    pub converged_seconds: Option<f64>,
    /// From the last healing until no tombstone was seen.
    pub collected_seconds: Option<f64>,
    /// What was planned.
    pub plan: Plan,
}

/// The writes at one site.
#[derive(Clone, Debug, Serialize)]
pub struct SiteReport {
    /// Its region.
    pub name: &'static str,
    /// Those that succeeded.
    pub acknowledged: usize,
    /// Those that succeeded while it was cut off.
    pub while_cut: usize,
    /// Those with an unknown outcome.
    pub unknown: usize,
    /// The highest latency while it was running.
    pub max_ms: u128,
}

/// The check of one promise.
#[derive(Clone, Debug, Serialize)]
pub struct Check {
    /// Its name.
    pub name: &'static str,
    /// What must hold.
    pub promise: &'static str,
    /// Undecided if nothing was checked, or something was skipped.
    pub verdict: Verdict,
    /// The writes, elements or sites that were checked.
    pub checked: usize,
    /// Those that could not be.
    pub skipped: usize,
    /// Those that break the promise.
    pub violations: usize,
    /// The first violations.
    pub examples: Vec<String>,
}

impl Check {
    pub(super) fn new(name: &'static str, promise: &'static str) -> Check {
        Check {
            name,
            promise,
            verdict: Verdict::Undecided,
            checked: 0,
            skipped: 0,
            violations: 0,
            examples: Vec::new(),
        }
    }

    pub(super) fn record(&mut self, violation: Option<String>) {
        self.checked += 1;
        self.violations += usize::from(violation.is_some());
        self.examples.extend(violation.filter(|_| self.violations <= EXAMPLES_MAX));
        self.verdict = Verdict::of(self.violations > 0, self.skipped > 0);
    }

    pub(super) fn skip(&mut self) {
        self.skipped += 1;
        self.verdict = Verdict::of(self.violations > 0, true);
    }
}

impl Report {
    /// The findings in one sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let passed = self.checks.iter().filter(|check| check.verdict == Verdict::Passed).count();
        let mut text =
            format!("{passed} of {} checks passed, under {}", self.checks.len(), plural(self.partitions, "partition"));
        text.extend(self.converged_seconds.map(|seconds| format!("; equal {seconds:.1} s after healing")));
        text.extend(self.collected_seconds.map(|seconds| format!("; no tombstones after {seconds:.1} s")));
        text
    }

    /// The first violations of each check.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.checks
            .iter()
            .flat_map(|check| check.examples.iter().map(|text| format!("{}: {text}", check.name)))
            .collect()
    }

    /// One row for each check.
    #[must_use]
    pub fn check_table(&self) -> Table {
        let mut rows = header(&["check", "promise", "verdict", "checked", "violations"]);
        for Check { name, promise, verdict, checked, violations, .. } in &self.checks {
            rows.push(
                [*name, promise, verdict.name(), &checked.to_string(), &violations.to_string()]
                    .map(str::to_owned)
                    .into(),
            );
        }
        rows
    }

    /// One row for each site.
    #[must_use]
    pub fn site_table(&self) -> Table {
        let mut rows = header(&["site", "acknowledged", "while cut off", "unknown", "slowest write"]);
        for site in &self.sites {
            let [all, cut, unknown] = [site.acknowledged, site.while_cut, site.unknown].map(|count| count.to_string());
            rows.push(vec![site.name.to_owned(), all, cut, unknown, format!("{} ms", site.max_ms)]);
        }
        rows
    }

    /// The report as one HTML page.
    #[must_use]
    pub fn to_html(&self) -> String {
        let body = format!(
            "<p class=\"note\">{} · seed {}</p>\n{}{}<h2>Checks</h2>\n{}<h2>Writes</h2>\n{}",
            self.summary(),
            self.plan.seed,
            html::list("Violations", &self.violations()),
            html::list("Not decided", &self.undecided),
            html::table(&self.check_table(), 3),
            html::table(&self.site_table(), 1),
        );
        html::document(self.verdict, &self.plan.target, &body)
    }
}
