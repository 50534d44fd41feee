//! The plan and the report as text.

use crate::table::{align, row};
use chaos::Plan;
use chaos::report::{Report, Table};
use std::collections::BTreeMap;

/// What a run will do.
pub fn plan(plan: &Plan) -> String {
    let recovery = format!("stops unless healthy {} s after each fault", plan.recovery_timeout_seconds);
    let facts = [
        row([&"target", &plan.target]),
        row([&"nodes", &plan.nodes.join(", ")]),
        row([&"writes to", &format!("{}, deleted afterwards", plan.scratch)]),
        row([&"workloads", &format!("{}; {} clients each", plan.workloads.join(", "), plan.clients)]),
        row([&"faults by", &plan.driver]),
        row([&"duration", &format!("{} s, or until each kind of fault has run; {recovery}", plan.seconds)]),
        row([&"seed", &plan.seed]),
    ];
    let mut steps = vec![row([&"#", &"fault", &"on", &"for"])];
    let numbered = plan.steps.iter().zip(1..);
    steps.extend(
        numbered.map(|(step, number)| row([&number, &step.fault, &step.on, &format!("{:.1} s", step.seconds)])),
    );
    let kinds: BTreeMap<_, _> = plan.steps.iter().map(|step| (&step.fault, &step.description)).collect();
    let kinds = kinds.into_iter().map(|(name, description)| indent(&format!("{name}: {description}")));
    sections([align(&facts), align(&steps), kinds.collect()])
}

/// What a run found. The verdict comes last, where a terminal shows it.
pub fn report(report: &Report) -> String {
    let mut all = Vec::new();
    for violation in &report.violations {
        let heading = format!("Violation in {}: {}", violation.workload, violation.message);
        // The other forms also have the operations around these.
        let marked = violation
            .history
            .iter()
            .filter(|line| line.split_whitespace().nth(2).is_some_and(|mark| ["!", "*"].contains(&mark)));
        all.push([heading].into_iter().chain(marked.cloned()).collect());
    }
    all.extend([table(&report.workload_table()), table(&report.fault_table())]);
    all.extend([list("Not decided:", &report.undecided), list("Left behind:", &report.left_behind)]);
    all.push(vec![format!("{}: {}", report.verdict.name().to_uppercase(), report.summary())]);
    sections(all)
}

/// What a run on available namespaces found.
pub fn available_report(report: &chaos::available::Report) -> String {
    sections([
        list("Violations:", &report.violations()),
        table(&report.site_table()),
        table(&report.check_table()),
        list("Not decided:", &report.undecided),
        vec![format!("{}: {}", report.verdict.name().to_uppercase(), report.summary())],
    ])
}

/// Nothing for a list without items.
fn list(title: &str, items: &[String]) -> Vec<String> {
    let lines = items.iter().map(|item| format!("  {item}"));
    (!items.is_empty()).then(|| title.to_owned()).into_iter().chain(lines).collect()
}

/// Nothing for a table without rows.
fn table(rows: &Table) -> Vec<String> {
    let escaped = rows.iter().map(|row| row.iter().map(|cell| stdx::escape(cell).to_string()).collect());
    if rows.len() > 1 { align(&escaped.collect::<Vec<_>>()) } else { Vec::new() }
}

fn indent(text: &str) -> String {
    text.replace('\n', "\n    ")
}

fn sections(all: impl IntoIterator<Item = Vec<String>>) -> String {
    let texts = all.into_iter().filter(|lines| !lines.is_empty()).map(|lines| lines.join("\n") + "\n");
    texts.collect::<Vec<_>>().join("\n")
}
