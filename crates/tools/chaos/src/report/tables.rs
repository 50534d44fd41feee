//! The tables and sentences that the text and the HTML report share.

use super::{Report, Verdict};

/// Rows of cells. The first row is the header.
pub type Table = Vec<Vec<String>>;

pub(crate) fn header(names: &[&str]) -> Table {
    vec![names.iter().map(|name| (*name).to_owned()).collect()]
}

/// `1 fault`, `2 faults`.
pub(crate) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

impl Report {
    /// The findings in one sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let counted = match self.writes_traced {
            0 => "no writes traced".to_owned(),
            traced => {
                format!(
                    "{} of {traced} traced writes lost, {}",
                    self.writes_lost,
                    plural(self.stale_reads, "stale read")
                )
            }
        };
        let failed = self.workloads.iter().filter(|workload| workload.verdict == Verdict::Failed).count();
        let (workloads, faults) = (plural(self.workloads.len(), "workload"), plural(self.faults.len(), "fault"));
        format!("{counted}, violations in {failed} of {workloads}, under {faults} in {:.0} s", self.seconds)
    }

    /// One row for each fault. A dash means that no writes were traced.
    #[must_use]
    pub fn fault_table(&self) -> Table {
        let mut rows =
            header(&["#", "fault", "on", "at", "lasted", "recovery", "available", "longest pause", "lost", "stale"]);
        let counted = |count: usize| if self.writes_traced == 0 { "-".to_owned() } else { count.to_string() };
        for (fault, number) in self.faults.iter().zip(1..) {
            let is_on_all = fault.nodes.len() > 1 && fault.nodes == self.plan.nodes;
            rows.push(vec![
                format!("{number}"),
                fault.fault.clone(),
                if is_on_all { "all nodes".to_owned() } else { fault.nodes.join(", ") },
                format!("{:.1} s", fault.injected_at),
                format!("{:.1} s", fault.undone_at - fault.injected_at),
                fault.recovered_at.map_or_else(|| "none".to_owned(), |at| format!("{:.1} s", at - fault.undone_at)),
                format!("{:.1} %", fault.availability * 100.0),
                format!("{:.2} s", fault.longest_pause_seconds),
                counted(fault.writes_lost),
                counted(fault.stale_reads),
            ]);
        }
        rows
    }

    /// One row for each workload. A dash stands for what is not counted there.
    #[must_use]
    pub fn workload_table(&self) -> Table {
        let mut rows = header(&["workload", "verdict", "acknowledged", "refused", "unknown", "lost", "stale"]);
        let counted = |count: Option<usize>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
        for workload in &self.workloads {
            rows.push(vec![
                workload.name.to_owned(),
                workload.verdict.name().to_owned(),
                workload.operations.acknowledged.to_string(),
                workload.operations.refused.to_string(),
                workload.operations.unknown.to_string(),
                counted(workload.writes_lost),
                counted(workload.stale_reads),
            ]);
        }
        rows
    }
}
