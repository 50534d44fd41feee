//! Whether there are backups, and what reading them back has shown.

use crate::Backups;
use api::Severity::{Critical, Info, Warning};
use api::{BackupProof, Finding};
use cluster::ClusterMap;
use host::{Node, clock};
use remote::Retention;
use stdx::{show_span, show_time_ms};

/// A proof may be overdue for so long.
const OVERDUE_MS: u64 = 3_600_000;
/// Damage is a warning for so long. It stays until it expires, and nothing can be done about it.
const RECENT_MS: u64 = 86_400_000;
/// A finding names so many namespaces, and counts the rest.
const NAMES_SHOWN_MAX: usize = 10;

pub fn findings(backups: &Backups) -> Vec<Finding> {
    let forks = crate::forks::open(&backups.node.shared.table().map).into_iter().map(|fork| {
        let what = format!("the backups also hold history {}, of a copy or from before a revert", fork.history);
        let remedy = "run `polder backup pause` on the copy, if there is one, and then `polder backup dismiss-fork`";
        Finding::of_cluster(Critical, "backup-forked", what, remedy)
    });
    forks.chain(of_schedule(backups)).chain(retained_keys(backups)).collect()
}

fn retained_keys(backups: &Backups) -> Option<Finding> {
    let (url, retention) = backups.key_retention()?;
    let (severity, how) = match retention {
        Retention::NoneShown => return None,
        Retention::Versions => (Warning, "has versioning, so it keeps destroyed subject keys".to_owned()),
        Retention::SoftDelete(span) => {
            (Warning, format!("has soft delete, so it keeps destroyed subject keys for {}", show_span(span)))
        }
        Retention::Hidden => {
            (Info, "may keep destroyed subject keys: soft delete is on by default, and reading the setting needs storage.buckets.get".to_owned())
        }
    };
    let remedy =
        "turn it off for that bucket, or let old objects expire within the time that you promise for an erasure";
    Some(Finding::of_cluster(severity, "subject-keys-retained", format!("the store at {url} {how}"), remedy))
}

fn of_schedule(backups: &Backups) -> Vec<Finding> {
    let node = &backups.node;
    let Some(job) = crate::routes::schedule(backups) else {
        return Vec::from_iter(node.shared.table().map.standby().is_none().then(|| no_schedule(node)));
    };
    let mut findings = job.proof.as_ref().map(of_proofs).unwrap_or_default();
    findings.extend(left_out(&node.shared.table().map));
    if let Some(problem) = job.problem {
        let remedy =
            "`polder backup status` shows the newest restorable time; the schedule resumes once the cause is gone";
        let what = format!("backups are held up: {problem}");
        findings.push(Finding::of_cluster(Critical, "backup-failing", what, remedy));
    }
    if !job.encrypted && !node.keys.master_keys().is_empty() {
        let (what, remedy) =
            ("the node is encrypted, but its backups are not", "run `polder backup schedule --encryption`");
        findings.push(Finding::of_node(Warning, "backup-not-encrypted", what, remedy));
    }
    findings
}

/// Only a note unless a schedule is paused: a cache needs no backups, and single backups may be started from outside.
fn no_schedule(node: &Node) -> Finding {
    if node.shared.table().map.paused_schedule.is_some() {
        let what = "the backup schedule is paused, so new writes cannot be restored";
        let remedy = "run `polder backup resume`; after a rebuild or a promotion, it needs a new --to";
        return Finding::of_cluster(Warning, "backup-paused", what, remedy);
    }
    let what = "no backup schedule runs, so deleted data and a lost cluster cannot be restored to a recent time";
    Finding::of_cluster(Info, "no-backup-schedule", what, "run `polder backup schedule --to URL`")
}

/// The namespaces that the running schedule leaves out, such as those that were created after it.
fn left_out(map: &ClusterMap) -> Option<Finding> {
    let (_, spec) = map.backups.find_running(true)?;
    let missing = map.namespaces.iter().filter(|(id, record)| record.is_listed() && !spec.covers(map, **id));
    let names: Vec<&str> = missing.map(|(_, record)| record.name.as_str()).collect();
    let (shown, rest) = names.split_at(names.len().min(NAMES_SHOWN_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    let what = format!("the backup schedule leaves out these namespaces: {}{more}", shown.join(", "));
    let remedy = "if they hold data to keep, run `polder backup schedule --all-namespaces`";
    (!names.is_empty()).then(|| Finding::of_cluster(Info, "backup-partial", what, remedy))
}

fn of_proofs(proof: &BackupProof) -> Vec<Finding> {
    let (mut findings, now_ms) = (Vec::new(), clock::wall().0);
    let remedy = "check the store and the master key; `polder backup verify` reads every object";
    if let Some(problem) = &proof.problem {
        let what = format!("the newest backup cannot be read: {problem}");
        findings.push(Finding::of_cluster(Critical, "backup-unproven", what, remedy));
    } else if let Some(due_ms) = proof.due_ms.filter(|due_ms| now_ms.saturating_sub(*due_ms) >= OVERDUE_MS) {
        let what = format!("a proof of restorability has been due since {}", show_time_ms(due_ms));
        findings.push(Finding::of_cluster(Warning, "backup-unproven", what, remedy));
    }
    if let Some(damage) = proof.damage.iter().max_by_key(|damage| damage.found_ms) {
        let severity = if now_ms.saturating_sub(damage.found_ms) < RECENT_MS { Warning } else { Info };
        let what = format!("some archived times may not be restorable: {}", damage.cause);
        let remedy =
            "find what removes or alters objects, such as a lifecycle rule; `polder backup status` names the times";
        findings.push(Finding::of_cluster(severity, "backup-damaged", what, remedy));
    }
    if let Some(why) = &proof.locked {
        let what = format!("the cluster cannot open an older full backup: {why}");
        let remedy = "keep that master key, and try it with `polder backup verify --master-key URL`";
        findings.push(Finding::of_cluster(Info, "backup-older-key", what, remedy));
    }
    findings
}
