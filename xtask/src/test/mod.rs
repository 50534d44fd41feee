//! `cargo xtask test`: selects parts, provides their prerequisites, runs the checks, and then the end-to-end
//! parts side by side. Long parts run in turn (`long`), and their results go into the `record`.
//!
//! Invariants: a run passes only if every selected part ran and passed; no part is run a second time.

mod background;
mod interrupt;
mod listing;
mod long;
pub mod nightly;
mod parts;
mod pytest;
mod record;
mod runners;
mod summary;

use crate::setup::builds::Profile;
use crate::setup::{Need, Setup};
use crate::shell::Outcome;
use background::Background;
use clap::Args;
use parts::{ALIASES, Body, PARTS, Part, Sharing, Tier};
use record::budget::Budget;
use std::time::Instant;
use summary::{COULD_NOT_RUN, Row};

#[derive(Args, Default)]
pub struct Options {
    /// Parts to run, or the groups `lints` and `e2e` [default: the gate, or with --long all other parts]
    #[arg(value_name = "PART")]
    parts: Vec<String>,
    /// Run the long parts, judge measured times against their documented bounds, and record the results
    #[arg(long, default_value_if("stale", "true", "true"))]
    long: bool,
    /// Run the long parts that have not passed on the current code, longest unrun first
    #[arg(long, conflicts_with_all = ["quick", "keyword", "against"])]
    stale: bool,
    /// With --stale, start only parts that should end within this time, such as 45m or 1h30m [default: 1h]
    #[arg(long, value_name = "TIME", requires = "stale", conflicts_with = "list", allow_hyphen_values = true)]
    budget: Option<Budget>,
    /// Run end-to-end parts on the quick build instead of the gate build: it is ready sooner after an edit
    #[arg(long, conflicts_with_all = ["long", "release"])]
    quick: bool,
    /// Run end-to-end parts on the release build, as long parts do
    #[arg(long)]
    release: bool,
    /// Run only the end-to-end cases whose names match this expression of pytest's
    #[arg(short, value_name = "EXPRESSION")]
    keyword: Option<String>,
    /// End-to-end parts to run at a time; 0 or 1 runs them in turn and shows their output as it comes [default: twice the cores]
    #[arg(short, long)]
    jobs: Option<usize>,
    /// Run the parts with real clients against redis-server, to show that they expect what Redis does
    #[arg(long, value_name = "TARGET", value_parser = ["redis"])]
    against: Option<String>,
    /// List the parts and exit; with --stale, the stale ones and why
    #[arg(long)]
    list: bool,
    /// Give tests/long-parts.txt a row for each long part, drop its other rows, and exit
    #[arg(long, exclusive = true)]
    sync_record: bool,
}

/// `cargo xtask test`.
pub fn run(options: &Options) -> Outcome {
    if options.sync_record {
        return record::file::sync();
    }
    let began = Instant::now();
    let mut parts = select(&options.parts, options.long)?;
    if let Some(part) = parts.iter().find(|part| options.stale && part.tier == Tier::Gate) {
        return Err(format!("{} is a part of the gate; --stale applies only to long parts", part.name));
    }
    if options.list {
        return list(&parts, options);
    }
    parts.retain(|part| options.keyword.is_none() || part.is_end_to_end());
    if parts.is_empty() {
        let reason =
            if options.keyword.is_some() { "-k applies only to end-to-end parts" } else { "`lints` has no long ones" };
        return Err(format!("no part is selected: {reason}"));
    }
    let setup = Setup::for_tests(profile(&parts, options));
    if needs_of(&parts, options).contains(&Need::Binary) {
        setup.check_given()?;
    }
    if !options.long && parts.iter().any(|part| part.tier == Tier::Long) {
        println!("note: without --long, the time bounds of long parts are not judged");
    }
    if !options.long {
        // Before the build, so that one message names everything that is missing. In a long run only the part fails.
        crate::setup::check_packages(&needs_of(&parts, options))?;
    }
    let mut rows = Vec::new();
    // Some of a part's cases, or a run against Redis, say nothing about the part.
    let is_recorded = options.long && options.keyword.is_none() && options.against.is_none();
    let runner = if is_recorded { long::run } else { run_parts };
    match runner(&parts, options, setup, &mut rows) {
        Ok(()) if options.stale && rows.is_empty() => {
            println!("no part needs a run");
            return Ok(());
        }
        Err(why) if options.stale && rows.is_empty() => return Err(why),
        Err(why) => rows.push(Row::failed("(stopped)", why)),
        Ok(()) => {}
    }
    if summary::print(&rows, began.elapsed()) { Ok(()) } else { Err("some parts failed".to_owned()) }
}

/// Adds a row for each part. A failed build stops the run, and so does a failed check or download of the gate.
fn run_parts(parts: &[&Part], options: &Options, mut setup: Setup, rows: &mut Vec<Row>) -> Outcome {
    let mut background = Background::default();
    let outcome = run_checks(parts, options, &mut setup, &mut background, rows).and_then(|end_to_end| {
        if needs_of(&end_to_end, options).contains(&Need::Binary) {
            setup.provide(Need::Binary)?;
        }
        let (alone, shared): (Vec<&Part>, Vec<&Part>) =
            end_to_end.iter().partition(|part| part.sharing == Sharing::Alone || options.long);
        let mut sessions = pytest::Sessions::new(options)?;
        rows.extend(background.finished());
        stop_after_failure(&end_to_end, rows)?;
        sessions.side_by_side(&shared, &setup);
        rows.extend(background.wait());
        sessions.in_turn(&alone, &setup);
        rows.extend(sessions.take_rows(&end_to_end)?);
        Ok(())
    });
    rows.extend(background.wait());
    outcome
}

/// Provides what each part needs, and runs or starts the checks. Returns the end-to-end parts that can run.
fn run_checks<'a>(
    parts: &[&'a Part],
    options: &Options,
    setup: &mut Setup,
    background: &mut Background,
    rows: &mut Vec<Row>,
) -> Outcome<Vec<&'a Part>> {
    let mut end_to_end = Vec::new();
    for part in parts {
        let mut needs = needs_of(&[part], options);
        // The binary comes last, so that a failed lint or download is reported before its build.
        needs.retain(|need| *need != Need::Binary || !part.is_end_to_end());
        match (needs.iter().try_for_each(|need| setup.provide(*need)), &part.body) {
            (Err(reason), _) => rows.push(Row::failed(part.name, format!("{COULD_NOT_RUN}{reason}"))),
            (Ok(()), Body::Check(checks)) => {
                println!("══ {}: {}", part.name, part.about);
                if part.sharing == Sharing::Background {
                    background.start(part.name, checks);
                } else {
                    if part.sharing == Sharing::Alone {
                        rows.extend(background.wait());
                    }
                    rows.push(Row::of(part.name, checks));
                }
            }
            (Ok(()), _) => end_to_end.push(*part),
        }
        rows.extend(background.finished());
        if part.tier == Tier::Gate && parts.len() > rows.len() {
            stop_after_failure(&[part], rows)?;
        }
    }
    Ok(end_to_end)
}

/// Fails if a part has failed and one of these belongs to the gate. A long run goes on.
fn stop_after_failure(parts: &[&Part], rows: &[Row]) -> Outcome {
    match rows.iter().find(|row| !row.has_passed()) {
        Some(row) if parts.iter().any(|part| part.tier == Tier::Gate) => {
            Err(format!("{} failed, so the remaining parts did not run", row.part))
        }
        _ => Ok(()),
    }
}

/// The build that the end-to-end parts run on. Long parts need the speed of the release build.
fn profile(parts: &[&Part], options: &Options) -> Profile {
    if options.quick {
        Profile::Quick
    } else if options.release || options.long || parts.iter().any(|part| part.tier == Tier::Long) {
        Profile::Release
    } else {
        Profile::Gate
    }
}

/// `cargo xtask verify`: the gate without its end-to-end parts.
pub fn verify() -> Outcome {
    run(&Options { parts: ["lints", "unit", "sim"].map(str::to_owned).into(), ..Options::default() })
}

/// `cargo xtask setup`.
pub fn install_packages(options: &Options) -> Outcome {
    crate::setup::install_packages(&needs_of(&select(&options.parts, options.long)?, options))
}

fn list(selected: &[&Part], options: &Options) -> Outcome {
    if options.stale {
        return listing::print_stale(selected);
    }
    let all: Vec<&Part> = PARTS.iter().collect();
    listing::print_parts(if options.parts.is_empty() && !options.long { &all } else { selected });
    Ok(())
}

/// The named parts of either tier, and the named groups of one; without names, all parts of one.
fn select(names: &[String], long: bool) -> Outcome<Vec<&'static Part>> {
    let resolve = |name| ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, part)| *part);
    let names: Vec<&str> = names.iter().map(String::as_str).map(resolve).collect();
    let is_known = |name: &str| PARTS.iter().any(|part| part.name == name || part.group() == Some(name));
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        let closest = PARTS.iter().map(|part| (strsim::damerau_levenshtein(unknown, part.name), part.name)).min();
        let hint = closest.filter(|(edits, _)| *edits <= 2).map(|(_, name)| format!(" (did you mean {name}?)"));
        let hint = hint.unwrap_or_default();
        return Err(format!("there is no part {unknown:?}{hint}; `cargo xtask test --list` names them"));
    }
    let tier = if long { Tier::Long } else { Tier::Gate };
    let is_selected = |part: &&Part| {
        let in_group = names.is_empty() || part.group().is_some_and(|group| names.contains(&group));
        names.contains(&part.name) || (in_group && part.tier == tier)
    };
    Ok(PARTS.iter().filter(is_selected).collect())
}

fn needs_of(parts: &[&Part], options: &Options) -> Vec<Need> {
    // The reference run needs redis-server where the product would be.
    let target = |need: Need| if need == Need::Binary && options.against.is_some() { Need::Redis } else { need };
    let pytest = parts.iter().any(|part| part.is_end_to_end()).then_some([Need::Python, Need::PythonClients]);
    pytest.into_iter().flatten().chain(parts.iter().flat_map(|part| part.needs).copied().map(target)).collect()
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
    }

    #[test]
    fn a_misspelt_part_gets_a_suggestion() {
        let error = |name: &str| select(&[name.to_owned()], false).err().expect("no such part");
        assert!(error("kils").contains("did you mean kills?"));
        assert!(error("command_line").contains("did you mean command-line?"));
        assert!(!error("everything").contains("did you mean"));
    }

    #[test]
    fn only_long_parts_need_the_release_build() {
        let of = |name: &str| profile(&select(&[name.to_owned()], false).expect("a known part"), &Options::default());
        assert_eq!([of("e2e"), of("kills-long")], [Profile::Gate, Profile::Release]);
    }

    #[test]
    fn the_gate_needs_no_root() {
        let gate = select(&[], false).expect("no names");
        assert!(!needs_of(&gate, &Options::default()).contains(&Need::Root));
    }

    #[test]
    fn the_steps_of_ci_cover_the_gate() {
        assert_eq!(selected(&["unit", "sim", "lints", "e2e"], false), selected(&[], false));
    }

    #[test]
    fn an_alias_selects_its_part() {
        ALIASES.iter().for_each(|(alias, part)| assert_eq!(selected(&[alias], false), [*part]));
    }

    #[test]
    fn every_file_of_plain_cases_is_a_part() {
        let files = names_in("tests/e2e").filter(|name| name.starts_with("test_") && name != "test_parts.py");
        for file in files {
            assert!(PARTS.iter().any(|part| matches!(part.body, Body::Cases(name) if name == file)), "{file}");
        }
    }

    #[test]
    fn every_release_has_a_rolling_upgrade() {
        let upgrades = || PARTS.iter().filter(|part| matches!(part.body, Body::Python("upgrade")));
        for commit in names_in("tests/release").filter(|name| name.chars().all(|c| c.is_ascii_hexdigit())) {
            let mut needs = upgrades().flat_map(|part| part.needs);
            assert!(needs.any(|need| matches!(need, Need::Released(name) if *name == commit)), "{commit}");
        }
    }

    fn names_in(folder: &str) -> impl Iterator<Item = String> {
        let entries = crate::shell::root().join(folder).read_dir().expect("the folder exists");
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned())
    }

    #[test]
    fn stale_implies_long_and_only_it_takes_a_budget() {
        let parse = |words: &str| match <crate::Cli as clap::Parser>::try_parse_from(words.split(' ')).ok()?.task {
            crate::Task::Test(options) => Some((options.long, options.budget.map(|budget| budget.minutes))),
            _ => None,
        };
        assert_eq!(parse("xtask test"), Some((false, None)));
        assert_eq!(parse("xtask test --stale --budget 2h"), Some((true, Some(120))));
        for bad in ["--budget 2h", "--long --budget 2h", "--stale --budget 2", "--stale --quick", "--stale -k x"] {
            assert_eq!(parse(&format!("xtask test {bad}")), None, "{bad}");
        }
    }
}
