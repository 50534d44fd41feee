//! `polder backup drill`.

use super::{Screen, base_options, failure, open, supervise};
use crate::admin::{Failure, Output};
use crate::cli::DrillArgs;
use crate::table::{align, row};
use ::restore::{Comparison, DrillReport, Options, Selection};
use api::Client;
use serde_json::json;
use stdx::{Size, escape, show_time_ms};

/// Returns the report, and whether the drill has passed.
pub fn run(args: &DrillArgs, url: &str, client: &Client) -> Result<(Output, bool), Failure> {
    let select = |name: &String| Selection { source: name.trim().to_owned(), target: name.trim().to_owned() };
    let namespaces = args.namespaces.iter().map(select).collect();
    let options = Options { namespaces, history: args.history, ..base_options(&args.keys, args.timeout)? };
    let archive = open(url, &args.keys)?;
    let drilled = supervise(client, Screen::new(None, true), move |client, control| {
        ::restore::drill(&archive, client, &options, control)
    })?;
    let report = drilled.map_err(|error| failure(client, error, "the drill has not passed"))?;
    let has_passed = report.namespaces.values().flatten().all(|counts| counts.wrong == 0);
    let mut json = json!(report);
    json["time"] = show_time_ms(report.time_ms).into();
    json["passed"] = has_passed.into();
    Ok((Output { text: render(&report, has_passed), json }, has_passed))
}

fn render(report: &DrillReport, has_passed: bool) -> String {
    let (size, time, seconds) = (Size(report.bytes), show_time_ms(report.time_ms), report.restore_ms as f64 / 1e3);
    let mut lines = vec![format!("Restored {size} as of {time} in {seconds:.1} s.")];
    let mut rows = vec![row([&"namespace", &"equal records", &"changed since", &"unverified", &"wrong"])];
    rows.extend(report.namespaces.iter().map(|(name, counts)| match counts {
        Some(Comparison { equal, changed, unverified, wrong }) => {
            row([&escape(name), equal, changed, unverified, wrong])
        }
        None => row([&escape(name), &"-", &"-", &"-", &"-"]),
    }));
    lines.extend(align(&rows));
    if report.namespaces.values().flatten().any(|counts| counts.unverified > 0) {
        lines.push("Note: unverified records differ, and no archived log tells whether they changed since.".to_owned());
    }
    lines.extend(report.notes.iter().map(|note| format!("Note: {}.", escape(note))));
    let failed = "The drill has failed: the backup differs from records that were not written since. Take a new one.";
    lines.push(if has_passed { "The drill has passed." } else { failed }.to_owned());
    lines.join("\n") + "\n"
}
