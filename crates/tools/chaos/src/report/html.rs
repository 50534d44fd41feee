//! The report as one HTML page without scripts or external files.

use super::tables::plural;
use super::{Report, Table, Verdict, plot};
use std::fmt::Write as _;

const STYLE: &str = include_str!("style.css");

/// Text as it can stand in an element or a quoted attribute.
pub(super) fn escape(text: &str) -> String {
    stdx::escape_lines(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

impl Report {
    /// The page.
    #[must_use]
    pub fn to_html(&self) -> String {
        let plan = &self.plan;
        let mut page = format!(
            "<p class=\"note\">{} · {} in {:.0} s, by {} · seed {}</p>\n",
            plural(plan.nodes.len(), "node"),
            plural(self.faults.len(), "fault"),
            self.seconds,
            escape(&plan.driver),
            plan.seed,
        );
        page += &self.tiles();
        page += &list("Left behind", &self.left_behind);
        page += &list("Not decided", &self.undecided);
        let _ = write!(
            page,
            "<h2>Timeline</h2>\n<div class=\"wide\">{}</div>\n<h2>Faults</h2>\n{}\
             <p class=\"note\">Availability is the share of the time from injection to recovery in which every shard accepted writes. \
             A pause is a time in which some shard acknowledged none; before the first fault the longest was {:.2} s.</p>\n\
             <h2>Workloads</h2>\n{}\
             <p class=\"note\">Every workload has a checker. Lost writes and stale reads are counted in those whose writes can be traced.</p>\n",
            plot::draw(self),
            table(&self.fault_table(), 3),
            self.baseline_pause_seconds,
            table(&self.workload_table(), 2),
        );
        if !self.violations.is_empty() {
            page += "<h2>Violations</h2>\n<p class=\"note\">The first of each workload. \
                     Operations marked with ! contradict each other, and * marks a fault.</p>\n";
        }
        for violation in &self.violations {
            let (message, history) = (escape(&violation.message), escape(&violation.history.join("\n")));
            let workload = violation.workload;
            let _ = writeln!(
                page,
                "<details><summary><b>{workload}</b>: {message}</summary><pre>{history}</pre></details>"
            );
        }
        document(self.verdict, &plan.target, &page)
    }

    fn tiles(&self) -> String {
        let tile = |value: String, label: &str, is_bad: bool| {
            format!("<div{}><b>{value}</b>{label}</div>", if is_bad { " class=\"failed\"" } else { "" })
        };
        let counted = |count: usize| if self.writes_traced == 0 { "–".to_owned() } else { count.to_string() };
        let pause = self.faults.iter().map(|fault| fault.longest_pause_seconds).reduce(f64::max);
        let acknowledged: u64 = self.workloads.iter().map(|workload| workload.operations.acknowledged).sum();
        let tiles = [
            tile(
                counted(self.writes_lost),
                &format!("writes lost, of {} traced", self.writes_traced),
                self.writes_lost > 0,
            ),
            tile(counted(self.stale_reads), "stale reads", self.stale_reads > 0),
            tile(self.violations.len().to_string(), "workloads with violations", !self.violations.is_empty()),
            tile(pause.map_or_else(|| "–".to_owned(), |pause| format!("{pause:.2} s")), "longest pause", false),
            tile(acknowledged.to_string(), "operations acknowledged", false),
        ];
        format!("<div class=\"tiles\">{}</div>\n", tiles.concat())
    }
}

/// A page with its heading, around the HTML in `body`.
pub(crate) fn document(verdict: Verdict, target: &str, body: &str) -> String {
    let (verdict, target) = (verdict.name(), escape(target));
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{verdict}: chaos test of {target}</title>\n<style>\n{STYLE}</style>\n<main>\n\
         <h1><span class=\"badge {verdict}\">{verdict}</span> Chaos test of {target}</h1>\n\
         {body}</main>\n</html>\n"
    )
}

pub(crate) fn list(title: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items: String = items.iter().flat_map(|item| ["<li>".to_owned(), escape(item), "</li>".to_owned()]).collect();
    format!("<h2>{title}</h2>\n<ul>{items}</ul>\n")
}

/// The columns from `first_number` on are aligned to the right.
pub(crate) fn table(rows: &Table, first_number: usize) -> String {
    let mut html = String::from("<div class=\"wide\"><table>\n");
    for (index, row) in rows.iter().enumerate() {
        let tag = if index == 0 { "th" } else { "td" };
        html += "<tr>";
        for (column, cell) in row.iter().enumerate() {
            let class = match rows[0][column].as_str() {
                "verdict" if index > 0 => cell.as_str(),
                "lost" | "stale" if index > 0 && cell != "0" && cell != "-" => "number failed",
                _ if column >= first_number => "number",
                _ => "text",
            };
            let _ = write!(html, "<{tag} class=\"{}\">{}</{tag}>", escape(class), escape(cell));
        }
        html += "</tr>\n";
    }
    html + "</table></div>\n"
}

#[cfg(test)]
mod tests {
    use crate::judge::tests::{record, report};

    #[test]
    fn text_from_users_and_servers_stays_text() {
        let hostile = "<script>\"&\u{1b}".to_owned();
        let mut record = record(20, 17);
        (record.faults[0].name, record.faults[0].nodes) = (hostile.clone(), vec![hostile.clone()]);
        (record.probes[0].0, record.stopped) = (hostile.clone(), Some(hostile.clone()));
        record.left_behind.push(hostile.clone());
        let mut report = report(&record);
        (report.plan.target, report.plan.driver) = (hostile.clone(), hostile.clone());
        report.violations[0].message = hostile;
        let page = report.to_html();
        assert!(!page.contains("<script") && !page.contains('\u{1b}') && page.contains("&lt;script&gt;&quot;&amp;"));
    }

    #[test]
    fn a_run_without_any_data_can_be_drawn() {
        let page = report(&Default::default()).to_html();
        assert!(page.contains("<svg") && !page.contains("NaN") && !page.contains("inf"));
    }
}
