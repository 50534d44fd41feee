//! `polder dev link`: edits `links.json`, and waits until `dev.json` shows that the supervisor has applied it.

use super::directory::{ENDPOINTS, LINKS, is_running, write_json};
use super::links::{self, Link};
use super::marker::read_marker;
use crate::admin::{Failure, Output, wait_for};
use crate::cli::{DevArgs, LinkCommand, round_trip_ms};
use crate::shell::program;
use crate::table::{row, table};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

/// The supervisor reads the file ten times a second, unless it is suspended or stopping.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the command.
pub fn run(args: &DevArgs, command: &LinkCommand) -> Result<Output, Failure> {
    if args.has_start_flags() {
        return Err(Failure::usage("`dev link` starts no cluster; of the flags of `dev`, it takes only --data-dir"));
    }
    let dir = &args.data;
    let regions = regions(dir)?;
    let failed = |error| Failure::failed(format!("{} cannot be written: {error}", dir.join(LINKS).display()));
    // Concurrent commands must not overwrite each other's changes.
    let _lock = File::open(dir).and_then(|file| file.lock().map(|()| file)).map_err(failed)?;
    let mut links = links::read(dir, &regions)?;
    if *command != LinkCommand::List {
        edit(&mut links, command, &regions)?;
        write_json(&dir.join(LINKS), &links).map_err(failed)?;
        wait_until_applied(dir, &links)?;
    }
    Ok(output(&links, is_running(dir)))
}

/// The regions of the cluster in `dir`, if its links can be changed.
fn regions(dir: &Path) -> Result<Vec<String>, Failure> {
    let shown = dir.display().to_string();
    let what = match read_marker(dir, &shown)? {
        Some(marker) if marker.has_proxies() => return Ok(marker.regions),
        Some(_) => "holds a cluster with fewer than two regions",
        None => "holds no development cluster",
    };
    let start = format!("{} dev --regions eu,us,ap --data-dir DIR", program());
    Err(Failure::usage(format!("{shown} {what}\n    name another with --data-dir, or start one: {start}")))
}

fn edit(links: &mut [Link], command: &LinkCommand, known: &[String]) -> Result<(), Failure> {
    match command {
        LinkCommand::List => {}
        LinkCommand::Cut { regions } => select(links, regions, known)?.for_each(|link| link.cut = true),
        LinkCommand::Heal { regions } => select(links, regions, known)?.for_each(|link| link.cut = false),
        LinkCommand::Delay { words } => {
            let (time, regions) = words.split_last().expect("clap requires one word");
            let delay_ms = round_trip_ms(time).map_err(Failure::usage)?;
            select(links, regions, known)?.for_each(|link| link.round_trip_ms = delay_ms);
        }
    }
    Ok(())
}

/// All links, those of one region, or the one between two.
fn select<'a>(
    links: &'a mut [Link],
    named: &'a [String],
    known: &[String],
) -> Result<impl Iterator<Item = &'a mut Link>, Failure> {
    if let Some(unknown) = named.iter().find(|region| !known.contains(region)) {
        return Err(Failure::usage(format!("there is no region {unknown:?}; the cluster has {}", known.join(", "))));
    }
    if named.len() > 2 || matches!(named, [a, b] if a == b) {
        return Err(Failure::usage("a link connects two different regions"));
    }
    Ok(links.iter_mut().filter(move |link| link.touches(named)))
}

fn wait_until_applied(dir: &Path, links: &[Link]) -> Result<(), Failure> {
    let published = || serde_json::from_slice::<Value>(&fs::read(dir.join(ENDPOINTS)).ok()?).ok();
    let is_done = || !is_running(dir) || published().is_some_and(|all| all["links"] == json!(links));
    wait_for(APPLY_TIMEOUT, || Ok(is_done().then_some(())))?
        .ok_or_else(|| Failure::failed("the change is saved, but `polder dev` has not applied it; is it suspended?"))
}

fn output(links: &[Link], is_running: bool) -> Output {
    let mut rows = vec![row([&"between", &"and", &"state", &"round trip"])];
    for Link { regions: [a, b], cut, round_trip_ms } in links {
        rows.push(row([a, b, &if *cut { "cut" } else { "up" }, &format!("{round_trip_ms} ms")]));
    }
    let note = if is_running { "" } else { "\nThe cluster is not running. It will start with these links.\n" };
    Output { text: table(&rows) + note, json: json!({ "links": links, "running": is_running }) }
}
