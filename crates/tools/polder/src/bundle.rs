//! `polder debug bundle`: one archive with what a bug report needs.
//!
//! Invariant: it reads only operations that return no keys, values or secrets, and removes the few fields that derive from them.

use crate::admin::{self, Failure, Output};
use crate::cli::{DebugCommand, GroupArgs};
use crate::clock::now;
use api::{Client, ClientError, DebugInfo, EVENTS_MAX};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::NamedTempFile;

/// Some reads wait for a leader, or for nodes that hang, before they answer.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The files of each node, with their paths in the API.
const OF_NODE: [(&str, &str); 6] = [
    ("status.json", "/status"),
    ("map.json", "/cluster/map"),
    ("doctor.json", "/doctor"),
    ("metrics.txt", "/metrics"),
    ("replica-logs.json", "/recovery/logs"),
    ("alerts.json", "/alerts"),
];
/// Fields of the cluster map: digests of join tokens, and the key patterns of audit rules.
const REDACTED_FIELDS: [&str; 2] = ["digest", "keys"];
/// These series are labelled with the names of streams, which are keys.
const REDACTED_METRICS: &str = "polder_stream_";

/// By path in the archive, the content or why it is missing.
type Files = BTreeMap<String, Result<String, String>>;

/// Runs the command.
pub fn run(args: &GroupArgs<DebugCommand>) -> Result<Output, Failure> {
    let DebugCommand::Bundle { out } = &args.command;
    let name = format!("polder-debug-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = out.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let (partial, path) = create(if path.is_dir() { path.join(format!("{name}.tar.gz")) } else { path })?;
    let client = args.connection.client()?.with_read_timeout(READ_TIMEOUT);
    let (asked, map) = (admin::call(&client, Client::status)?.node, admin::map(&client)?);
    let mut files = of_cluster(&client);
    // The node that was asked may be reachable only under the address that the user gave.
    let own = map.nodes.get(&asked).map(|record| record.http.as_str());
    let collect = |other: &Client| of_node(if Some(other.address()) == own { &client } else { other });
    for (id, collected) in admin::call_all(&client, &map, collect) {
        files.extend(collected.into_iter().map(|(name, content)| (format!("nodes/n{id}/{name}"), content)));
    }
    let missing: BTreeMap<_, _> = files.iter().filter_map(|(name, file)| Some((name, file.as_ref().err()?))).collect();
    let written: Vec<&String> = files.keys().filter(|name| !missing.contains_key(name)).collect();
    let manifest = json!({
        "created_ms": now().0,
        "client_version": env!("CARGO_PKG_VERSION"),
        "asked_node": asked,
        "files": written,
        "missing": missing,
    });
    let mut text = format!("Wrote {} files to {}.\n", written.len() + 1, path.display());
    text.extend(missing.iter().map(|(name, why)| format!("Missing: {name}: {why}\n")));
    text += "It holds no keys, values or secrets, but addresses and the names of namespaces and administrators.\n";
    let output = Output { text, json: json!({ "path": path.to_string_lossy(), "files": written, "missing": missing }) };
    files.insert("manifest.json".to_owned(), Ok(format!("{manifest:#}\n")));
    write_archive(partial, &path, &name, &files)
        .map_err(|error| Failure::failed(format!("{} cannot be written: {error}", path.display())))?;
    Ok(output)
}

/// A temporary file beside `path`, which only its owner can read.
fn create(path: PathBuf) -> Result<(NamedTempFile, PathBuf), Failure> {
    if path.exists() {
        return Err(Failure::usage(format!("{} exists; name another file", path.display())));
    }
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    match tempfile::Builder::new().prefix("polder-debug-").suffix(".partial").tempfile_in(folder) {
        Ok(partial) => Ok((partial, path)),
        Err(_) if !folder.is_dir() => Err(Failure::usage(format!("there is no folder {}", folder.display()))),
        // The message of the error names the temporary file.
        Err(error) => Err(Failure::usage(format!("{} cannot be written: {}", path.display(), error.kind()))),
    }
}

fn of_cluster(client: &Client) -> Files {
    let (events, day) = (json!({ "limit": EVENTS_MAX }), json!({ "range_seconds": 86_400 }));
    let reads = [
        ("plan.json", "/cluster/plan", None),
        ("events.json", "/events/query", Some(events)),
        ("warnings.json", "/events/query", Some(json!({ "limit": EVENTS_MAX, "severity": "warning" }))),
        ("history-day.json", "/history/query", Some(day)),
        ("history-hour.json", "/history/query", Some(json!({ "range_seconds": 3_600 }))),
        ("slow-requests.json", "/slow-requests", None),
    ];
    let read = |(name, path, query): (&str, &str, Option<Value>)| {
        let body = client.read_raw(path, query.map(|query| query.to_string()).as_deref());
        (format!("cluster/{name}"), body.map(|body| redact(name, &body)).map_err(|error| describe(&error)))
    };
    reads.into_iter().map(read).collect()
}

fn of_node(client: &Client) -> Files {
    let info = client.read_raw("/debug", None);
    if let Err(error @ ClientError::Http(_)) = &info {
        return [("*".to_owned(), Err(format!("{}: {}", client.address(), describe(error))))].into();
    }
    let read = |(name, path): (&str, &str)| {
        // A node that waits for its peers, or has an earlier release, answers some of the unversioned routes.
        let unversioned =
            || client.transport().get(client.address(), path, READ_TIMEOUT).ok().filter(|r| r.code == 200);
        let body =
            client.read_raw(path, None).or_else(|error| unversioned().map(|response| response.body).ok_or(error));
        (name.to_owned(), body.map(|body| redact(name, &body)).map_err(|error| describe(&error)))
    };
    let mut files: Files = OF_NODE.into_iter().map(read).collect();
    let info = info.map_err(|error| describe(&error));
    let info = info.and_then(|body| serde_json::from_str::<DebugInfo>(&body).map_err(|error| error.to_string()));
    let mut add = |name: &str, render: fn(&DebugInfo) -> String| {
        files.insert(name.to_owned(), info.as_ref().map(render).map_err(String::clone));
    };
    add("configuration.toml", |info| info.configuration.clone());
    add("log.jsonl", |info| info.log.iter().map(|line| format!("{}\n", json!(line))).collect());
    add("process.json", |DebugInfo { version, system, uptime_seconds, now_ms, .. }| {
        let process =
            json!({ "version": version, "system": system, "uptime_seconds": uptime_seconds, "now_ms": now_ms });
        format!("{process:#}\n")
    });
    files
}

fn describe(error: &ClientError) -> String {
    match error {
        ClientError::Status(response) if response.code == 404 => "the node's release does not have it".to_owned(),
        error => error.to_string().replace('\n', "; "),
    }
}

fn redact(name: &str, body: &str) -> String {
    fn blank(value: &mut Value) {
        for (name, field) in value.as_object_mut().into_iter().flatten() {
            if REDACTED_FIELDS.contains(&name.as_str()) { *field = "(redacted)".into() } else { blank(field) }
        }
    }
    match serde_json::from_str::<Value>(body) {
        Ok(mut value) => {
            if name == "map.json" {
                blank(&mut value);
            }
            format!("{value:#}\n")
        }
        Err(_) => body.split_inclusive('\n').filter(|line| !line.starts_with(REDACTED_METRICS)).collect(),
    }
}

fn write_archive(partial: NamedTempFile, path: &Path, folder: &str, files: &Files) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(partial, Compression::default()));
    for (name, content) in files {
        let Ok(content) = content else { continue };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now().0 / 1000);
        archive.append_data(&mut header, format!("{folder}/{name}"), content.as_bytes())?;
    }
    archive.into_inner()?.finish()?.persist_noclobber(path).map(drop).map_err(|error| error.error)
}
