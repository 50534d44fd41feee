//! Imports from Consul: the keys and the catalog of a running cluster, or an agent's service files.
//!
//! Both ends are reached through Consul's HTTP API. Every step can be repeated, so the same command resumes an import.

mod catalog;
mod client;
mod files;
mod hcl;
mod kv;
mod ordered;

pub use files::holds_definitions;

use crate::{Address, Control, Error, InvalidAddress};
use client::Client;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use stdx::escape;

/// The port of Consul's API where none is named.
pub const PORT: u16 = 8500;
/// The entries that a report names. Further ones are only counted.
const NAMED_MAX: usize = 100;
const RENUMBERED: &str = "The keys have new indexes, so restart clients that run blocking queries. Keeping indexes and locks \
                          needs a fully upgraded cluster, and a user who may write all keys and sessions.";

/// What is imported.
pub enum Source {
    /// An agent or a server. The password is its ACL token.
    Server(Address),
    /// A file with definitions of services and checks, or a folder of them.
    Files(PathBuf),
}

/// Where to, and how.
pub struct Options {
    /// The Consul ports of the cluster's nodes.
    pub target: Vec<Address>,
    /// One of `registry.namespaces`.
    pub namespace: Option<String>,
    /// Parallel connections for keys.
    pub connections: usize,
    /// Overwrites keys and instances that the target has.
    pub replace: bool,
    /// Writes nothing.
    pub dry_run: bool,
}

/// What an import has done, or in a dry run would do.
#[derive(Default, Serialize)]
pub struct Report {
    /// Whether nothing was written.
    pub dry_run: bool,
    /// KV entries that the target has.
    pub keys: u64,
    /// Instances that the target has.
    pub instances: u64,
    /// Checks that were registered.
    pub checks: u64,
    /// Those of them that keep their last status, because Consul does not reveal how an agent runs them.
    pub frozen_checks: u64,
    /// Lock sessions that the target has.
    pub sessions: u64,
    /// Whether the target has given the keys new indexes.
    pub renumbered: bool,
    /// Keys that were imported without their lock.
    pub released_locks: u64,
    /// The number of entries that were not imported.
    pub omitted: u64,
    /// The first of them, each with the reason.
    pub omissions: Vec<String>,
    /// The files without a service or a check.
    pub unused_files: Vec<String>,
    #[serde(skip)]
    omitted_sessions: BTreeSet<String>,
}

/// Reads `consul://[TOKEN@]host[:port]`, or `consuls://` for TLS. `None` for another scheme.
///
/// # Errors
/// The rest is no address.
pub fn parse_url(text: &str) -> Option<Result<Address, InvalidAddress>> {
    let (scheme, rest) = text.trim().split_once("://").filter(|(scheme, _)| ["consul", "consuls"].contains(scheme))?;
    let (token, server) = rest.rsplit_once('@').map_or((None, rest), |(token, server)| (Some(token), server));
    let server = server.trim_end_matches('/');
    let port = if server.ends_with(']') || !server.contains(':') { format!(":{PORT}") } else { String::new() };
    let parsed = Address::parse(&format!("{}://{server}{port}", if scheme == "consul" { "redis" } else { "https" }));
    let address = parsed.ok().filter(|_| !server.contains(['/', '?', '#']));
    let address = address.map(|address| Address { password: token.map(str::to_owned), ..address });
    Some(address.ok_or_else(|| InvalidAddress::Consul(server.to_owned())))
}

/// Runs an import.
///
/// # Errors
/// A server refuses the login or is unavailable for too long, a file is invalid, or the import was interrupted.
pub fn import(source: &Source, options: &Options, control: &Control) -> Result<Report, Error> {
    let mut report = Report { dry_run: options.dry_run, ..Report::default() };
    let target = (!options.dry_run).then(|| Client::new(&options.target, options.namespace.as_deref(), control));
    let target = target.transpose()?;
    match source {
        Source::Files(path) => files::load(path, target.as_ref(), &mut report)?,
        Source::Server(address) => {
            let source = Client::new(std::slice::from_ref(address), None, control)?;
            let ordered = kv::copy(&source, target.as_ref(), options, &mut report)?;
            catalog::copy(&source, target.as_ref(), options.replace, &mut report)?;
            ordered.map(|ordered| ordered.finish(&source, &mut report)).transpose()?;
        }
    }
    Ok(report)
}

impl Report {
    /// Whether everything of the source is on the target.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.omitted == 0
    }

    /// The report for people.
    #[must_use]
    pub fn render(&self) -> String {
        let verb = if self.dry_run { "Read" } else { "Imported" };
        let [keys, instances, checks] = [(self.keys, "key"), (self.instances, "instance"), (self.checks, "check")]
            .map(|(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }));
        let mut lines = vec![format!("{verb} {keys}, {instances} and {checks}.")];
        lines.extend(self.unused_files.iter().map(|file| format!("No `service` or `check` in {}", escape(file))));
        lines.extend(self.renumbered.then(|| RENUMBERED.to_owned()));
        let notes = [
            (self.sessions, "Lock sessions, whose TTLs have started again"),
            (self.frozen_checks, "Checks that keep their last status until their hosts register them again"),
            (self.released_locks, "Keys that have lost their locks"),
            (self.omitted, "Left out"),
        ];
        lines.extend(notes.iter().filter(|(count, _)| *count > 0).map(|(count, note)| format!("{note}: {count}")));
        lines.extend(self.omissions.iter().map(|omission| format!("  {}", escape(omission))));
        lines.join("\n") + "\n"
    }

    fn omit(&mut self, what: &str, why: &str) {
        self.omitted += 1;
        if self.omissions.len() < NAMED_MAX {
            self.omissions.push(format!("{what}: {why}"));
        }
    }
}
