//! `polder scale simulate`: a day of load against a policy, as text and as a picture.

use super::day::Day;
use super::{Failure, Output, plot, read_policy};

use crate::table::{align, row};
use serde_json::{Value, json};
use server::scaling::Policy;
use std::path::Path;

/// Simulates the day, and writes its plot to `out` if that is given.
pub fn run(policy: Option<&Path>, out: Option<&Path>) -> Result<Output, Failure> {
    let policy = policy.map_or_else(|| Ok(Policy::default()), read_policy)?;
    let day = Day::replay(&policy);
    let mut output = Output { text: render(&day), json: to_json(&day) };
    if let Some(out) = out {
        let shown = out.display();
        std::fs::write(out, plot::draw(&day)).map_err(|e| Failure::failed(format!("{shown}: {e}")))?;
        output.text += &format!("drawn in {shown}\n");
    }
    Ok(output)
}

/// Every change with its reason, and what the day cost.
fn render(day: &Day) -> String {
    let mut rows = vec![row([&"time", &"nodes", &"why"])];
    for change in &day.changes {
        let time = format!("{:02}:{:02}", change.minute / 60, change.minute % 60);
        let (before, after) = change.nodes;
        rows.push(row([&time, &format!("{before} → {after}"), &change.reason]));
    }
    let mut lines = align(&rows);
    let (most, overloaded) = (day.nodes_most(), day.minutes_overloaded());
    let (cost, fixed) = (dollars(day.cents()), dollars(day.cents_without_scaling()));
    lines.push(String::new());
    lines.push(format!("The day costs {cost}; {most} nodes all day would cost {fixed}."));
    lines.push(format!("The load exceeds the nodes' capacity for {overloaded} minutes."));
    lines.join("\n") + "\n"
}

/// `$12.34`.
pub fn dollars(cents: u64) -> String {
    format!("${}.{:02}", cents / 100, cents % 100)
}

fn to_json(day: &Day) -> Value {
    let changes = day.changes.iter().map(|change| {
        let (before, after) = change.nodes;
        json!({ "minute": change.minute, "nodes_before": before, "nodes_after": after, "reason": change.reason })
    });
    json!({
        "changes": changes.collect::<Value>(),
        "nodes_max": day.nodes_most(),
        "cost_cents": day.cents(),
        "cost_without_scaling_cents": day.cents_without_scaling(),
        "overloaded_minutes": day.minutes_overloaded(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_picture_in_the_documentation_is_what_the_command_draws() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/scaling.svg");
        let documented = std::fs::read_to_string(path).unwrap_or_default();
        let drawn = plot::draw(&Day::replay(&Policy::default()));
        assert!(documented == drawn, "draw it again: cargo run -- scale simulate --out docs/scaling.svg");
    }

    #[test]
    fn a_day_is_told_with_its_reasons() {
        let told = render(&Day::replay(&Policy::default()));
        assert!(told.starts_with("time   nodes  why\n"), "{told}");
        assert!(told.contains("3 → 4  CPU at 6") && told.contains("have been enough for"), "{told}");
        assert_eq!(dollars(1_205), "$12.05");
    }
}
