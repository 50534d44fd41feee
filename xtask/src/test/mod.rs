//! `cargo xtask test`: selects parts, checks their prerequisites, builds once, and runs the parts one at a time.
//!
//! Invariants: every selected part either runs or fails; none is skipped, and none is run a second time.

pub mod nightly;
mod parts;
mod runners;
mod summary;

use crate::setup::{Need, Setup};
use crate::shell::Outcome;
use clap::Args;
use parts::{Body, PARTS, Part, Tier};
use std::time::Instant;
use summary::Row;

#[derive(Args, Default)]
pub struct Options {
    /// Parts to run, or `e2e` for those with real clients [default: the gate, or with --long all other parts]
    #[arg(value_name = "PART")]
    parts: Vec<String>,
    /// Run the long parts, and judge measured times against their documented bounds
    #[arg(long)]
    long: bool,
    /// Run the parts with real clients against redis-server, to show that they expect what Redis does
    #[arg(long, value_name = "TARGET", value_parser = ["redis"])]
    against: Option<String>,
    /// List the parts and exit
    #[arg(long)]
    list: bool,
}

/// `cargo xtask test`.
pub fn run(options: &Options) -> Outcome {
    if options.list {
        list();
        return Ok(());
    }
    let began = Instant::now();
    let parts = select(&options.parts, options.long)?;
    let mut setup = Setup::default();
    if !options.long {
        // Before the build, so that one message names everything that is missing. In a long run only the part fails.
        crate::setup::check_packages(&needs_of(&parts, options))?;
    }
    let mut rows = Vec::new();
    for part in parts {
        println!("\n══ {}: {}", part.name, part.about);
        let needs = needs_of(&[part], options);
        let began = Instant::now();
        let row = match needs.iter().try_for_each(|need| setup.provide(*need)) {
            Ok(()) => runners::run(part, &needs, options),
            Err(reason) => Row::failed(format!("could not run: {reason}")),
        };
        rows.push((part.name, began.elapsed(), row));
    }
    if summary::print(&rows, began.elapsed()) { Ok(()) } else { Err("some parts failed".to_owned()) }
}

/// `cargo xtask verify`: the parts of the gate that start no cluster.
pub fn verify() -> Outcome {
    let is_static = |part: &&Part| part.tier == Tier::Gate && matches!(part.body, Body::Check(_));
    let parts = PARTS.iter().filter(is_static).map(|part| part.name.to_owned()).collect();
    run(&Options { parts, ..Options::default() })
}

/// `cargo xtask setup`.
pub fn install_packages(options: &Options) -> Outcome {
    crate::setup::install_packages(&needs_of(&select(&options.parts, options.long)?, options))
}

fn list() {
    for (tier, title) in [(Tier::Gate, "cargo xtask test"), (Tier::Long, "cargo xtask test --long")] {
        println!("{title}");
        PARTS.iter().filter(|part| part.tier == tier).for_each(|part| println!("  {:<16} {}", part.name, part.about));
    }
}

/// The named parts of either tier; without names, all parts of one.
fn select(names: &[String], long: bool) -> Outcome<Vec<&'static Part>> {
    let is_known = |name: &String| name == "e2e" || PARTS.iter().any(|part| part.name == name);
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("there is no part {unknown:?}; `cargo xtask test --list` names them"));
    }
    let tier = if long { Tier::Long } else { Tier::Gate };
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let is_selected = |part: &&Part| {
        let in_group = names.is_empty() || (has("e2e") && matches!(part.body, Body::Python(_)));
        has(part.name) || (in_group && part.tier == tier)
    };
    Ok(PARTS.iter().filter(is_selected).collect())
}

fn needs_of(parts: &[&Part], options: &Options) -> Vec<Need> {
    // The reference run needs redis-server where the product would be.
    let target = |need: Need| if need == Need::Binary && options.against.is_some() { Need::Redis } else { need };
    let python = parts.iter().any(|part| matches!(part.body, Body::Python(_))).then_some(Need::Python);
    python.into_iter().chain(parts.iter().flat_map(|part| part.needs).copied().map(target)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(names: &[&str], long: bool) -> Vec<&'static str> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        select(&names, long).expect("known parts").iter().map(|part| part.name).collect()
    }

    #[test]
    fn the_gate_and_the_long_run_cover_each_part_once() {
        let mut names = [selected(&[], false), selected(&[], true)].concat();
        assert_eq!(names.len(), PARTS.len());
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), PARTS.len(), "names are unique");
    }

    #[test]
    fn names_select_across_tiers_and_groups_within_one() {
        assert_eq!(selected(&["nemesis", "kills"], false), ["kills", "nemesis"]);
        let group = selected(&["e2e"], false);
        assert!(group.contains(&"kills") && !group.contains(&"unit") && !group.contains(&"patroni"), "{group:?}");
        assert!(select(&["kils".to_owned()], false).is_err());
    }

    #[test]
    fn the_gate_needs_no_root() {
        let gate = select(&[], false).expect("no names");
        assert!(!needs_of(&gate, &Options::default()).contains(&Need::Root));
    }

    #[test]
    fn the_manual_describes_every_part() {
        let page = std::fs::read_to_string(crate::shell::root().join("docs/testing.md")).expect("the page exists");
        let names = PARTS.iter().map(|part| part.name);
        let missing: Vec<_> = names.filter(|name| !page.contains(&format!("`{name}`"))).collect();
        assert!(missing.is_empty(), "docs/testing.md lacks {missing:?}");
    }
}
