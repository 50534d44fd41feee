//! `polder audit verify`.

use super::records::Export;
use crate::admin::{Failure, Output};
use api::Client;
use audit::{PublicKey, Record, Report, Verifier, Violation, parse_checkpoints};
use serde_json::json;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// Several times the longest record.
const LINE_BYTES_MAX: u64 = 4 << 20;
/// Years of checkpoints, at one a minute.
const CHECKPOINTS_BYTES_MAX: u64 = 1 << 30;

/// A verifier with the pinned key and the kept checkpoints.
pub fn verifier(key: &str, checkpoint_files: &[PathBuf]) -> Result<Verifier, Failure> {
    let (key, mut kept) = (public_key(key)?, Vec::new());
    for path in checkpoint_files {
        let mut text = Vec::new();
        open(path)?.take(CHECKPOINTS_BYTES_MAX).read_to_end(&mut text).map_err(|error| unreadable(path, &error))?;
        match parse_checkpoints(&text) {
            Ok(checkpoints) if !checkpoints.is_empty() => kept.extend(checkpoints),
            Ok(_) => return Err(Failure::usage(format!("{} holds no checkpoint", path.display()))),
            Err(why) => return Err(Failure::usage(format!("{} is not a file of checkpoints: {why}", path.display()))),
        }
    }
    Verifier::new(key, &kept).map_err(|violation| failed(&"the kept checkpoints", &violation))
}

/// The key itself, or a file with the output of `polder audit key`, as text or JSON.
pub fn public_key(argument: &str) -> Result<PublicKey, Failure> {
    if let Ok(key) = argument.trim().parse() {
        return Ok(key);
    }
    let wrong = |why: &dyn Display| {
        Failure::usage(format!(
            "--public-key takes the 64 hex digits that `polder audit key` prints, or a file with them: {why}"
        ))
    };
    let text = server::config::read_text(Path::new(argument)).map_err(|why| wrong(&format!("{argument} {why}")))?;
    let from_json = || serde_json::from_str::<api::AuditKey>(&text).ok().map(|key| key.public_key);
    text.trim().parse().ok().or_else(from_json).ok_or_else(|| wrong(&format!("{argument} holds something else")))
}

/// Verifies exports, as one chain.
pub fn files(mut verifier: Verifier, paths: &[PathBuf]) -> Result<Output, Failure> {
    let mut line = Vec::new();
    for path in paths {
        let mut reader = BufReader::new(open(path)?);
        for number in 1.. {
            line.clear();
            let length = reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            if length.map_err(|error| unreadable(path, &error))? == 0 {
                break;
            }
            if number == 1 && line.starts_with(b"seq,time,") {
                return Err(Failure::usage(format!(
                    "{} is CSV; only an export in JSON Lines can be verified",
                    path.display()
                )));
            }
            verifier
                .line(&line)
                .map_err(|violation| failed(&format!("{}, line {number}", path.display()), &violation))?;
        }
    }
    let last = paths.last().map_or(String::new(), |path| path.display().to_string());
    verifier.finish().map(|report| output(&report)).map_err(|violation| failed(&last, &violation))
}

/// Verifies the log of a running cluster.
pub fn cluster(mut verifier: Verifier, client: &Client) -> Result<Output, Failure> {
    let failed = |violation| failed(&client.address(), &violation);
    let mut export = Export::begin(client, None)?;
    verifier.checkpoint(&export.checkpoint).map_err(failed)?;
    while let Some(records) = export.next_page()? {
        records.iter().try_for_each(|line| verifier.record(&Record::from(line))).map_err(failed)?;
    }
    verifier.finish().map(|report| output(&report)).map_err(failed)
}

fn open(path: &Path) -> Result<Box<dyn Read>, Failure> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path).map_err(|error| unreadable(path, &error))?))
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("{} cannot be read: {error}", path.display()))
}

fn failed(place: &dyn Display, violation: &Violation) -> Failure {
    Failure::failed(format!("verification failed: {place}: {violation}"))
}

fn output(report: &Report) -> Output {
    let Report { origin, base_seq, records, signed_at, kept_matched, kept_too_old } = report;
    let range = if *records == 0 { String::new() } else { format!(" ({} to {})", base_seq + 1, base_seq + records) };
    let mut text = format!("Verified {records} records{range} of {origin}, complete as of {signed_at}.\n");
    text += &match kept_matched {
        0 => "Without --checkpoints, this does not rule out an older export, or a rewrite by someone with the cluster's disks.\n".to_owned(),
        _ => format!("Kept checkpoints that match: {kept_matched}.\n"),
    };
    if *kept_too_old > 0 {
        text += &format!("Kept checkpoints that end before these records, and were not compared: {kept_too_old}.\n");
    }
    let json = json!({
        "verified": true, "origin": origin, "base_seq": base_seq, "records": records, "signed_at": signed_at,
        "kept_matched": kept_matched, "kept_too_old": kept_too_old,
    });
    Output { text, json }
}
