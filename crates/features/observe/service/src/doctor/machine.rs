//! Checks of this node's files, disk and limits. They block on file I/O.

use api::Finding;
use api::Severity::{Critical, Info, Warning};
use config::Config;
use rustix::process::{Resource, getrlimit};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The permission bits of users who are neither the owner nor in the group. A group is a common way to share a key with a service.
const WORLD_BITS: u32 = 0o006;
/// Open files that a node needs besides those of its clients.
const FILES_BESIDES_CLIENTS: u64 = 3_000;
/// The default of `limits.max_clients`.
const CLIENTS_USUAL: u64 = 10_000;

pub fn of_machine(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    let key = config.tls.files.as_ref().map(|files| &files.key);
    let secrets = [
        ("tls.key", key),
        ("tls.ca_key", config.tls.ca_key.as_ref()),
        ("auth.root_password_file", config.auth.root_password_file.as_ref()),
    ];
    for (setting, path) in secrets.into_iter().filter_map(|(setting, path)| Some((setting, path?))) {
        if is_open_to_all(path) {
            let message = format!("every user of the machine has access to {} ({setting})", path.display());
            let remedy = "`chmod 600` it, and replace it if somebody may have read it";
            findings.push(Finding::of_node(Critical, "readable-secret", message, remedy));
        }
    }
    if config.tls.ca_key.as_ref().is_some_and(|key| key.exists()) {
        let message =
            "the node has the CA's key: whoever takes over the machine can issue certificates until the CA is replaced";
        let remedy = "keep it if nodes are to join with a token; otherwise delete the file that tls.ca_key names";
        findings.push(Finding::of_node(Info, "ca-key-on-node", message, remedy));
    }
    if !config.is_gateway() {
        if is_open_to_all(&config.data_dir) {
            let message = format!("every user of the machine has access to {}", config.data_dir.display());
            findings.push(Finding::of_node(Warning, "readable-data", message, "`chmod 700` it"));
        }
        let disk = rustix::fs::statvfs(&config.data_dir).ok();
        findings.extend(disk.and_then(|disk| {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            low_disk(bytes(disk.f_bavail), bytes(disk.f_blocks), config.limits.log.reserve_bytes)
        }));
    }
    let wanted = CLIENTS_USUAL.max(config.limits.max_clients as u64) + FILES_BESIDES_CLIENTS;
    if let Some(limit) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < wanted) {
        let message =
            format!("the process may open only {limit} files, and takes {} Redis clients", config.limits.max_clients);
        let remedy = format!("raise the limit to {wanted} or more: LimitNOFILE= in systemd, or `ulimit -Hn`");
        findings.push(Finding::of_node(Warning, "low-file-limit", message, remedy));
    }
    findings
}

/// Whether the file's mode lets everybody in, and its folder lets everybody reach it.
fn is_open_to_all(path: &Path) -> bool {
    let mode = |path: &Path| path.metadata().map_or(0, |found| found.mode());
    let Ok(path) = path.canonicalize() else { return false };
    mode(&path) & WORLD_BITS != 0 && path.ancestors().skip(1).all(|dir| mode(dir) & 0o001 != 0)
}

fn low_disk(free: u64, total: u64, reserve: u64) -> Option<Finding> {
    let (severity, consequence) = match free {
        _ if free < reserve => (Critical, "writes are refused"),
        _ if free < (total / 10).max(reserve.saturating_mul(2)) => {
            (Warning, "compactions and snapshots need free space")
        }
        _ => return None,
    };
    let message = format!("{} of {} MiB are free on the data's disk: {consequence}", free >> 20, total >> 20);
    Some(Finding::of_node(severity, "low-disk", message, "enlarge the disk, delete data, or add nodes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_space_is_judged_by_the_reserve_and_the_size() {
        let severities = [49, 99, 150, 200].map(|free| low_disk(free, 2000, 50).map(|finding| finding.severity));
        assert_eq!(severities, [Some(Critical), Some(Warning), Some(Warning), None]);
    }
}
