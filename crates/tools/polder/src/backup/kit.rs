//! `polder backup kit`: lists what a rebuild needs and no backup holds, and gathers it in a folder.
//!
//! Invariant: no secret comes from the cluster. The operator names the files, and the cluster's answers only check them.

use crate::admin::{self, Failure, Output, call};
use crate::cert::{CA_CERT, CA_KEY, CRL};
use crate::cli::KitArgs;
use crate::clock::now;
use crate::table::{align, row};
use ::backup::{Archive, StoreError};
use api::{Client, DebugInfo, ErasureQuery};
use remote::{Destination, Retries};
use serde::Serialize;
use serde_json::json;
use server::config::LOCAL_HOSTS;
use server::{BackupKey, ClusterMap, Feature};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The ends of the names of settings that name a file.
const FILE_SETTINGS: [&str; 3] = ["_file", ".ca", "_ca"];
/// The file of the kit that has the list.
const README: &str = "README.txt";

/// One thing to keep.
#[derive(Serialize, PartialEq)]
struct Item {
    what: &'static str,
    which: String,
    /// Its path in the kit; `None` if the operator has to keep it.
    file: Option<String>,
}

#[derive(Default)]
struct Kit {
    items: Vec<Item>,
    files: BTreeMap<String, Vec<u8>>,
    /// The names of the master keys that nodes and backups use.
    master_keys: BTreeSet<String>,
    /// Why the list may be incomplete.
    problems: Vec<String>,
}

/// Returns the output, and whether the list is complete.
pub fn run(client: &Client, args: &KitArgs) -> Result<(Output, bool), Failure> {
    let is_used = |out: &&PathBuf| out.exists() && !fs::read_dir(out).is_ok_and(|mut all| all.next().is_none());
    if let Some(out) = args.out.as_ref().filter(is_used) {
        return Err(Failure::usage(format!("{} is not an empty folder; choose another with --out", out.display())));
    }
    let (map, mut kit) = (admin::map(client)?, Kit::default());
    if let Some(out) = args.out.as_ref().filter(|out| is_inside_backups(out, &map)) {
        return Err(Failure::usage(format!(
            "{} is inside the backups' folder, and the kit holds their keys; choose another place with --out",
            out.display()
        )));
    }
    kit.add_backups(&map);
    let uses_tls = kit.add_nodes(client, &map)?;
    kit.add_master_keys(&args.master_keys)?;
    match &args.ca_dir {
        Some(dir) => kit.add_ca(client, dir)?,
        None if uses_tls => kit.list("CA", "its certificate, key and revocation list (--ca-dir)", None),
        None => {}
    }
    kit.add_evidence(client, &map)?;

    let mut text = kit.table(args.out.is_some());
    if let Some(out) = &args.out {
        let (cluster, time) = (call(client, Client::status)?.cluster, stdx::show_time(now()));
        let title = format!("Recovery kit of cluster {cluster}, {time}. The steps are in docs/operate/recovery.md.");
        kit.files.insert(README.to_owned(), format!("{title}\n\n{text}").into());
        kit.write(out).map_err(|error| Failure::failed(format!("{} is incomplete: {error}", out.display())))?;
        text += &format!("\nWrote {}. Store it as a secret, away from the cluster and its backups.\n", out.display());
    } else {
        text += "\nKeep these outside the cluster. --out DIR gathers them in a folder.\n";
    }
    let path = args.out.as_ref().map(|out| out.to_string_lossy());
    let json = json!({ "path": path, "items": kit.items, "problems": kit.problems });
    Ok((Output { text, json }, kit.problems.is_empty()))
}

impl Kit {
    fn list(&mut self, what: &'static str, which: &str, file: Option<&str>) {
        let item = Item { what, which: which.to_owned(), file: file.map(str::to_owned) };
        if !self.items.contains(&item) {
            self.items.push(item);
        }
    }

    fn bundle(&mut self, what: &'static str, which: &str, file: &str, content: impl Into<Vec<u8>>) {
        self.list(what, which, Some(file));
        self.files.insert(file.to_owned(), content.into());
    }

    fn add_backups(&mut self, map: &ClusterMap) {
        let running = map.backups.find_running(true).map(|(_, spec)| spec);
        let paused = map.paused_schedule.as_ref().map(|paused| &paused.spec);
        let Some(spec) = running.or(paused).or(map.backups.jobs.values().next_back().map(|job| &job.spec)) else {
            return self.problems.push("there is no backup; start with `polder backup schedule --to URL`".to_owned());
        };
        self.list("backups, and access to them", &spec.destination, None);
        if let Some(url) = &spec.subject_keys {
            self.list("subject keys (never a copy)", url, None);
        }
        // Older backups can need keys that no node has any more.
        match needed_keys(&spec.destination, Retries::Long) {
            Ok(names) => self.master_keys.extend(names),
            Err(_) if spec.key == BackupKey::None => {}
            Err(why) => self.problems.push(format!("the backups cannot be read here, and may need more keys: {why}")),
        }
        for url in map.backups.destinations().into_iter().filter(|url| **url != spec.destination) {
            // These may have been deleted on purpose, so that is no problem.
            let Ok(names) = needed_keys(url, Retries::Brief) else {
                self.list("other backups (not readable here)", url, None);
                continue;
            };
            self.list("other backups", url, None);
            self.master_keys.extend(names);
            let jobs = map.backups.jobs.values().filter(|job| job.spec.destination == *url);
            for keys in jobs.filter_map(|job| job.spec.subject_keys.as_ref()) {
                self.list("subject keys (never a copy)", keys, None);
            }
        }
    }

    /// Returns whether any node has a certificate.
    fn add_nodes(&mut self, client: &Client, map: &ClusterMap) -> Result<bool, Failure> {
        // The node that was asked may be reachable only under the address that the user gave.
        let asked = map.nodes.get(&call(client, Client::status)?.node).map(|record| record.http.as_str());
        let read = |other: &Client| -> Result<_, Failure> {
            let node = if Some(other.address()) == asked { client } else { other };
            let info = serde_json::from_str::<DebugInfo>(&call(node, |node| node.read_raw("/debug", None))?);
            let settings = info.map_err(|error| Failure::failed(error.to_string()))?.configuration;
            let certificate = call(node, Client::status)?.tls.and_then(|tls| tls.certificate);
            Ok((changed_settings(&settings), call(node, Client::encryption)?.master_key, certificate))
        };
        let mut certificates = Vec::new();
        for (id, answer) in admin::call_all(client, map, read) {
            match answer {
                Ok((lines, master_key, certificate)) => {
                    certificates.extend(certificate);
                    self.bundle(
                        "settings",
                        &format!("node {id}"),
                        &format!("nodes/n{id}.toml"),
                        lines.join("\n") + "\n",
                    );
                    for line in lines.iter().filter(|line| needs_more(line)) {
                        self.list("file or secret of a setting", line.trim_start_matches("# "), None);
                    }
                    self.master_keys.extend(master_key);
                }
                Err(failure) => {
                    // Further lines advise on a failed command.
                    let cause = failure.message.lines().next().unwrap_or_default();
                    self.problems.push(format!("node {id} is missing: {cause}"));
                }
            }
        }
        let hosts = certificates.iter().flat_map(|certificate| &certificate.hosts).map(String::as_str);
        let hosts: BTreeSet<_> = hosts.filter(|host| !LOCAL_HOSTS.contains(host)).collect();
        if !hosts.is_empty() {
            self.list("host names in the certificates", &Vec::from_iter(hosts).join(","), Some(README));
        }
        Ok(!certificates.is_empty())
    }

    fn add_master_keys(&mut self, urls: &[String]) -> Result<(), Failure> {
        let mut missing = self.master_keys.clone();
        for (index, url) in urls.iter().enumerate() {
            let refuse = |why: &str| Failure::usage(format!("--master-key {}: {why}", stdx::escape(url)));
            let path = remote::master_key::file_path(url).ok_or_else(|| refuse("only a key file can be copied"))?;
            let name = remote::master_key::open(url).map_err(|error| refuse(&error.to_string()))?.name();
            if !self.master_keys.contains(&name) && self.problems.is_empty() {
                return Err(refuse(&format!("no node and no backup uses {name}")));
            }
            let file = if index == 0 { "master.key".to_owned() } else { format!("master-{}.key", index + 1) };
            self.bundle("master key", &name, &file, read(&path)?);
            missing.remove(&name);
        }
        for name in &missing {
            self.list("master key", name, None);
        }
        Ok(())
    }

    fn add_ca(&mut self, client: &Client, dir: &Path) -> Result<(), Failure> {
        let (ca, trusted) = (crate::init::load_kept_ca(dir)?, call(client, Client::ca_bundle)?.ca);
        if !tls::pem::certificates(trusted.as_bytes()).is_ok_and(|all| all.contains(ca.authority.certificate())) {
            return Err(Failure::usage(format!("--ca-dir: the cluster does not trust the CA in {}", dir.display())));
        }
        self.bundle("CA", "the trusted certificates", &format!("ca/{CA_CERT}"), trusted);
        self.bundle("CA", "its key", &format!("ca/{CA_KEY}"), ca.authority.export().key);
        self.bundle("CA", "its revocation list", &format!("ca/{CRL}"), ca.revoked);
        Ok(())
    }

    /// A rebuild does not need these, but they are lost with the cluster.
    fn add_evidence(&mut self, client: &Client, map: &ClusterMap) -> Result<(), Failure> {
        let (mut after, mut certified) = (0, 0);
        while map.cluster_version.allows(Feature::Privacy) {
            let query = ErasureQuery { subject: None, after, limit: None };
            let page = call(client, |client| client.privacy().query_erasures(&query))?.erasures;
            let Some(last) = page.last() else { break };
            after = last.id;
            for erasure in page.iter().filter(|erasure| erasure.certificate.is_some()) {
                let content = format!("{:#}\n", json!(erasure.certificate));
                self.files.insert(format!("erasures/{}.json", erasure.id), content.into());
                certified += 1;
            }
        }
        if certified > 0 {
            self.list("certificates of erasure", &certified.to_string(), Some("erasures/"));
        }
        if map.audit.enabled || certified > 0 {
            let key = call(client, |client| client.audit().key())?;
            self.bundle("public key of the audit log", &key.origin, "audit.pub", format!("{}\n", key.public_key));
        }
        if map.audit.enabled {
            self.list("audit log", "regular runs of `polder audit export`", None);
        }
        Ok(())
    }

    fn table(&self, is_written: bool) -> String {
        let mut rows = vec![row([&"what", &"which", &if is_written { "in the kit" } else { "" }])];
        rows.extend(self.items.iter().map(|Item { what, which, file }| {
            row([what, which, &if is_written { file.as_deref().unwrap_or("NO: keep it yourself") } else { "" }])
        }));
        let problems = self.problems.iter().map(|problem| format!("Problem: {}", stdx::escape(problem)));
        align(&rows).into_iter().chain(problems).map(|line| line + "\n").collect()
    }

    fn write(&self, out: &Path) -> io::Result<()> {
        server::create_private_dir(out)?;
        for (name, content) in &self.files {
            let path = out.join(name);
            server::create_private_dir(path.parent().unwrap_or(out))?;
            File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(content)?;
        }
        Ok(())
    }
}

/// The names of the master keys that the backups at a destination need.
fn needed_keys(url: &str, retries: Retries) -> Result<Vec<String>, ::backup::Error> {
    let store = Destination::parse(url).map_err(StoreError::Refused)?.open(retries)?;
    let archive = Archive::new(store, Vec::new());
    let (timelines, rewraps) = (archive.timelines()?, archive.rewraps()?);
    let labels = Vec::from_iter(timelines.iter().flatten().flat_map(|timeline| rewraps.needed_keys(timeline)));
    Ok(::backup::key_names(&labels).into_iter().map(str::to_owned).collect())
}

fn is_inside_backups(out: &Path, map: &ClusterMap) -> bool {
    // `out` need not exist yet.
    let Some(place) = Path::new(".").join(out).ancestors().find_map(|path| path.canonicalize().ok()) else {
        return false;
    };
    let paused = map.paused_schedule.iter().map(|paused| &paused.spec);
    map.backups.jobs.values().map(|job| &job.spec).chain(paused).any(|spec| {
        let Ok(Destination::Folder(folder)) = Destination::parse(&spec.destination) else { return false };
        folder.canonicalize().is_ok_and(|folder| place.starts_with(folder))
    })
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

/// The lines of a node's effective settings that are not defaults, without the comments that name their origin.
fn changed_settings(effective: &str) -> Vec<String> {
    let lines = effective.lines().filter_map(|line| line.rsplit_once(" # "));
    let changed = lines.filter(|(_, origin)| origin.split(',').next() != Some("default"));
    changed.map(|(setting, _)| setting.trim_end().to_owned()).collect()
}

/// Whether a setting's value is withheld, or names a file that `polder init` does not create. A rebuild needs no join token.
fn needs_more(line: &str) -> bool {
    let Some((key, _)) = line.split_once(" = ") else { return !line.starts_with("# join.token ") };
    !key.starts_with("tls.") && FILE_SETTINGS.iter().any(|end| key.ends_with(end))
}
