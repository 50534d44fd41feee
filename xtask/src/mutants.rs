//! `cargo xtask mutants`: breaks the core on purpose, one way at a time, and shows that the simulator notices.
//!
//! A mutant is an edit of the core's source (crates/tools/sim/mutants.toml): text that stands exactly once in a file, and what
//! to put in its place. All mutants are woven into one copy of the workspace below `target/mutants`, so the production code holds no
//! switch for them. The gate checks that every text is still there, so that the list cannot rot.

mod tree;
mod weave;

use crate::shell::{Outcome, cargo, output, root};
use clap::Args;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc;
use std::thread;
use tree::Edited;

#[derive(Args)]
pub struct Options {
    /// Only the mutants whose names begin so; all without any. Their rows of the table in the docs are written anew
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Seeds that the simulator gets for each mutant
    #[arg(long, default_value_t = SEEDS)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Leave the table in the docs as it is
    #[arg(long)]
    print: bool,
    /// Print the mutants and end
    #[arg(long)]
    list: bool,
}

/// Seeds that the simulator gets for each mutant.
const SEEDS: u64 = 10_000;
const LIST: &str = "crates/tools/sim/mutants.toml";
/// The one mutant of the whole binary.
const BINARY_LIST: &str = "crates/tools/chaos/mutant.toml";
const DOCUMENT: &str = "docs/contributing/mutants.md";
const BEGIN: &str = "<!-- mutants: written by `cargo xtask mutants` -->";
const END: &str = "<!-- end of the mutants -->";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    mutant: Vec<Mutant>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Mutant {
    name: String,
    /// What it breaks, in words for the table.
    breaks: String,
    /// The layer whose plans catch it, as for `polder sim --layer`. Without one, ordinary seeds do.
    layer: Option<String>,
    /// Added to its seeds, for code that only a range of seeds runs.
    #[serde(default)]
    seed_offset: u64,
    /// Texts that the `Debug` form of a plan must contain, such as a kind of fault. The seeds of other plans are skipped.
    #[serde(default)]
    needs: Vec<String>,
    edits: Vec<Edit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    file: String,
    find: String,
    replace: String,
}

/// What the simulator said about one mutant.
enum Verdict {
    Caught { seed: u64, milliseconds: u64, what: String },
    Survived { seeds: u64 },
}

/// A file of the workspace.
fn read(path: &str) -> Outcome<String> {
    fs::read_to_string(root().join(path)).map_err(|e| format!("{path}: {e}"))
}

fn load(path: &str) -> Outcome<Vec<Mutant>> {
    let list: List = toml::from_str(&read(path)?).map_err(|e| format!("{path}: {e}"))?;
    Ok(list.mutant)
}

/// Every edit still has its place in the source.
pub fn check() -> Outcome {
    let mut wrong = Vec::new();
    for mutant in load(LIST)?.into_iter().chain(load(BINARY_LIST)?) {
        for edit in &mutant.edits {
            if let Err(why) = read(&edit.file).and_then(|text| edit.applied_to(text)) {
                wrong.push(format!("mutant {}: {why}", mutant.name));
            }
        }
    }
    if !wrong.is_empty() {
        return Err(wrong.join("\n       "));
    }
    woven_files(&load(LIST)?).map(drop)
}

impl Edit {
    /// The `text` of its file with the edit made.
    fn applied_to(&self, mut text: String) -> Outcome<String> {
        text.replace_range(self.locate(&text)?, &self.replace);
        Ok(text)
    }

    /// The one place of its text in `source`.
    fn locate(&self, source: &str) -> Outcome<Range<usize>> {
        let places: Vec<_> = source.match_indices(&self.find).map(|(at, _)| at).collect();
        match places.len() {
            1 => Ok(places[0]..places[0] + self.find.len()),
            n => Err(format!("its text stands {n} times in {}, not once: follow the change of the source", self.file)),
        }
    }
}

/// Every mutant is caught.
pub fn hunt_all() -> Outcome {
    run(&Options { names: Vec::new(), seeds: SEEDS, first: 1, print: true, list: false })
}

/// `cargo xtask mutants`.
pub fn run(options: &Options) -> Outcome {
    let mutants = load(LIST)?;
    if options.list {
        mutants.iter().for_each(|m| println!("{:<28} {}", m.name, m.breaks));
        return Ok(());
    }
    let wanted = |m: &&Mutant| options.names.is_empty() || options.names.iter().any(|n| m.name.starts_with(n));
    let chosen: Vec<&Mutant> = mutants.iter().filter(wanted).collect();
    if chosen.is_empty() {
        return Err(format!("no mutant's name begins with {:?}", options.names));
    }
    // With all of them, so that the next choice needs no new build.
    let program = build(&mutants)?;
    let mut rows = BTreeMap::new();
    let mut failed = Vec::new();
    let mut catching = BTreeSet::new();
    let document = read(DOCUMENT)?;
    let hunt_mutant = |m: &&Mutant| {
        let hunt_from = |first, seeds| hunt(&program, Some(m), first..first + seeds, m.layer.as_deref());
        match recorded_seed(&document, &m.name).map(|seed| hunt_from(seed, 1)).transpose()? {
            Some(caught @ Verdict::Caught { .. }) => Ok(caught),
            _ => hunt_from(m.seed_offset + options.first, options.seeds),
        }
    };
    on_all_cores(&chosen, hunt_mutant, |mutant, verdict| {
        let verdict = match verdict {
            Ok(verdict) => verdict,
            Err(why) => {
                println!("{:<28} DID NOT RUN: {why}", mutant.name);
                return failed.push(mutant.name.as_str());
            }
        };
        match &verdict {
            Verdict::Caught { seed, milliseconds, what } => {
                catching.insert((mutant.layer.as_deref(), *seed));
                println!("{:<28} caught by seed {seed} after {milliseconds} ms: {what}", mutant.name);
            }
            Verdict::Survived { seeds } => {
                println!("{:<28} SURVIVED {seeds} seeds", mutant.name);
                failed.push(mutant.name.as_str());
            }
        }
        rows.insert(mutant.name.as_str(), row(mutant, &verdict));
    });
    let catching = Vec::from_iter(catching);
    check_unmutated(&program, &catching)?;
    if !options.print {
        write_rows(&mutants, &rows)?;
    }
    println!("the core itself passes all {} seeds that caught a mutant", catching.len());
    println!("{} passed, {} failed", chosen.len() - failed.len(), failed.len());
    if failed.is_empty() { Ok(()) } else { Err(format!("not caught: {}", failed.join(", "))) }
}

/// The seed that caught a mutant, from its row of the table. It still does, unless the simulator's histories have changed.
fn recorded_seed(document: &str, mutant: &str) -> Option<u64> {
    row_of(document, mutant)?.split(" | ").nth(2)?.parse().ok()
}

fn row_of<'a>(table: &'a str, mutant: &str) -> Option<&'a str> {
    table.lines().find(|line| line.starts_with(&format!("| `{mutant}` |")))
}

/// The unmutated core passes these seeds of these layers. Otherwise the catches would prove nothing.
fn check_unmutated(program: &Path, seeds: &[(Option<&str>, u64)]) -> Outcome {
    let mut failures = Vec::new();
    on_all_cores(
        seeds,
        |&(layer, seed)| hunt(program, None, seed..seed + 1, layer),
        |(layer, _), verdict| match verdict {
            Ok(Verdict::Survived { .. }) => {}
            Ok(Verdict::Caught { seed, what, .. }) => {
                let layer = layer.unwrap_or("the core");
                failures.push(format!("seed {seed} of {layer} fails without any mutation: {what}"));
            }
            Err(why) => failures.push(why),
        },
    );
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n       ")) }
}

/// Runs the jobs, one on each core at a time, and reports each result on the caller's thread.
fn on_all_cores<'a, J: Sync, T: Send>(jobs: &'a [J], run: impl Fn(&J) -> T + Sync, mut report: impl FnMut(&'a J, T)) {
    let (next, run) = (&AtomicUsize::new(0), &run);
    let (sender, results) = mpsc::channel();
    thread::scope(|scope| {
        for sender in vec![sender; thread::available_parallelism().map_or(1, usize::from)] {
            let claimed = std::iter::from_fn(|| jobs.get(next.fetch_add(1, Relaxed)));
            scope.spawn(move || claimed.map(|job| (job, run(job))).all(|result| sender.send(result).is_ok()));
        }
        results.into_iter().for_each(|(job, result)| report(job, result));
    });
}

/// Builds `target/mutants/polder`, which `polder chaos` must catch, unless `E2E_MUTANT_BIN` names such a build.
pub fn binary() -> Outcome {
    if std::env::var_os("E2E_MUTANT_BIN").is_some_and(|path| !path.is_empty()) {
        return Ok(());
    }
    let (mutants, mut edited) = (load(BINARY_LIST)?, Edited::new());
    for edit in mutants.iter().flat_map(|mutant| &mutant.edits) {
        let path = Path::new(&edit.file);
        let source = edited.remove(path).map_or_else(|| read(&edit.file), Ok)?;
        edited.insert(path, edit.applied_to(source)?);
    }
    let (tree, folder) = (tree::update(&edited)?, root().join("target/mutants"));
    let mut build = cargo("build --locked --release --quiet --package polder");
    output(build.current_dir(&tree).env("CARGO_TARGET_DIR", folder.join("binary")))?;
    let copied = fs::copy(folder.join("binary/release/polder"), folder.join("polder"));
    copied.map(drop).map_err(|e| format!("{}: {e}", folder.display()))
}

/// The files that the mutants edit, with their woven text.
fn woven_files(mutants: &[Mutant]) -> Outcome<Edited<'_>> {
    let files: BTreeSet<&str> = mutants.iter().flat_map(|m| &m.edits).map(|edit| edit.file.as_str()).collect();
    let mutants = Vec::from_iter(mutants);
    files.into_iter().map(|file| Ok((Path::new(file), weave::weave(file, &read(file)?, &mutants)?))).collect()
}

/// Builds the simulator with the mutants in it. Returns the program's path.
fn build(mutants: &[Mutant]) -> Outcome<PathBuf> {
    let (tree, target) = (tree::update(&woven_files(mutants)?)?, root().join("target/mutants/build"));
    let mut build = cargo("build --release --quiet --offline -p sim --example hunt");
    build.current_dir(tree).env("CARGO_TARGET_DIR", &target).env("CARGO_PROFILE_RELEASE_DEBUG", "0");
    output(build.env("CARGO_PROFILE_RELEASE_LTO", "false").env("RUSTFLAGS", "-Awarnings"))?;
    Ok(target.join("release/examples/hunt"))
}

/// Runs seeds until one fails. Without a `mutant`, it runs the unmutated core.
fn hunt(program: &Path, mutant: Option<&Mutant>, seeds: Range<u64>, layer: Option<&str>) -> Outcome<Verdict> {
    let mut hunt = Command::new(program);
    hunt.env(weave::VARIABLE, mutant.map_or("", |mutant| &mutant.name)).stderr(Stdio::null());
    hunt.args([seeds.start, seeds.end - seeds.start].map(|n| n.to_string())).arg(layer.unwrap_or_default());
    hunt.args(mutant.iter().flat_map(|mutant| &mutant.needs));
    let text = output(&mut hunt)?;
    parse(text.trim()).ok_or_else(|| format!("the hunt ended with {text:?}"))
}

fn parse(line: &str) -> Option<Verdict> {
    let mut words = line.splitn(4, ' ');
    match words.next()? {
        "caught" => {
            let seed = words.next()?.parse().ok()?;
            let milliseconds = words.next()?.parse().ok()?;
            Some(Verdict::Caught { seed, milliseconds, what: words.next()?.to_owned() })
        }
        "survived" => Some(Verdict::Survived { seeds: words.next()?.parse().ok()? }),
        _ => None,
    }
}

/// Writes these rows into the table, and leaves the others as they are.
fn write_rows(all: &[Mutant], rows: &BTreeMap<&str, String>) -> Outcome {
    let (path, document) = (root().join(DOCUMENT), read(DOCUMENT)?);
    let parts = document
        .split_once(BEGIN)
        .and_then(|(before, rest)| rest.split_once(END).map(|(table, after)| (before, table, after)));
    let (before, table, after) = parts.ok_or_else(|| format!("{DOCUMENT} lacks the marks around the table"))?;
    let text = renewed(table, all, rows);
    fs::write(&path, format!("{before}{BEGIN}\n\n{text}\n{END}{after}")).map_err(|e| format!("{DOCUMENT}: {e}"))
}

/// One row of the table.
fn row(mutant: &Mutant, verdict: &Verdict) -> String {
    let (seed, what) = match verdict {
        Verdict::Caught { seed, what, .. } => (seed.to_string(), what.replace('|', "\\|")),
        Verdict::Survived { seeds } => (format!("**not caught** in {seeds} seeds"), String::new()),
    };
    format!("| `{}` | {} | {seed} | {what} |", mutant.name, mutant.breaks)
}

/// The table with new rows in the place of older ones. Mutants that are not in the list any more are left out.
fn renewed(table: &str, all: &[Mutant], rows: &BTreeMap<&str, String>) -> String {
    let mut text = "| mutant | what it breaks | caught by seed | what was seen |\n|---|---|---|---|\n".to_owned();
    for mutant in all {
        if let Some(row) = rows.get(mutant.name.as_str()).map(String::as_str).or_else(|| row_of(table, &mutant.name)) {
            text.push_str(row);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_read() {
        let Some(Verdict::Caught { seed, milliseconds, what }) = parse("caught 7 1200 a read was stale") else {
            panic!("a catch");
        };
        assert_eq!((seed, milliseconds, what.as_str()), (7, 1200, "a read was stale"));
        assert!(matches!(parse("survived 9 1000"), Some(Verdict::Survived { seeds: 9 })));
        assert!(parse("panicked").is_none());
    }

    #[test]
    fn recorded_seeds_are_read() {
        let table = "| `a-b` | it | 12 | 3 \\| 4 |\n| `a` | it | **not caught** in 3 seeds |  |";
        assert_eq!(["a-b", "a", "c"].map(|name| recorded_seed(table, name)), [Some(12), None, None]);
    }

    #[test]
    fn rows_that_were_not_run_again_stay() {
        let mutant = |name: &str| Mutant {
            name: name.into(),
            breaks: "it".into(),
            layer: None,
            seed_offset: 0,
            needs: Vec::new(),
            edits: Vec::new(),
        };
        let all = [mutant("a"), mutant("a-b"), mutant("c")];
        let table = "\n| `gone` | x |\n| `a-b` | older |\n| `c` | older |\n";
        let rows = BTreeMap::from([("a", row(&all[0], &Verdict::Survived { seeds: 3 })), ("c", "newer".into())]);
        let text = renewed(table, &all, &rows);
        let body: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(body, ["| `a` | it | **not caught** in 3 seeds |  |", "| `a-b` | older |", "newer"]);
    }
}
