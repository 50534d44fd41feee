//! Deals with buckets' lifecycle settings: keeps lasting objects out of archive tiers, and finds out whether destroyed subject keys are kept.

use super::{Backups, open_store};
use backup::Error;
use host::tasks;
use remote::Destination;
use shredding::{KEY_STORE_MARKER, KeyStore};
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;
use tokio::time::{Instant, timeout};

/// Lifecycle rules count in days.
const PASS_INTERVAL: Duration = Duration::from_hours(1);
/// How soon a change of the system shard's leader is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// What a pass works on. A change of it makes one due.
#[derive(Clone, PartialEq, Eq, Default)]
struct Scope {
    /// The running jobs, if this node coordinates them. A paused copy of the cluster has none, and so writes nothing.
    jobs: Vec<u32>,
    subject_keys: Option<String>,
}

impl Scope {
    fn of(backups: &Backups) -> Scope {
        let (node, table) = (&backups.node, backups.node.shared.table());
        let leader = table.shards.get(&ShardId::SYSTEM).and_then(|shard| shard.job_leader(node.id));
        let jobs = table.map.backups.running().map(|(job, _)| job).filter(|_| leader == Some(node.id)).collect();
        Scope { jobs, subject_keys: table.map.backups.subject_keys.clone() }
    }
}

pub(super) async fn watch(backups: Arc<Backups>) {
    let mut map_version = backups.node.membership.map_version.subscribe();
    let (mut done, mut due) = (Scope::default(), Instant::now());
    while !backups.node.config.is_gateway() {
        let scope = Scope::of(&backups);
        if scope != Scope::default() && (scope != done || Instant::now() >= due) {
            // A shutdown does not wait for the thread, which may be stuck on the store.
            let (runner, scope) = (Arc::downgrade(&backups), scope.clone());
            let _ = tasks::on_thread("backup", move || runner.upgrade().map(|backups| pass(&backups, &scope))).await;
            due = Instant::now() + PASS_INTERVAL;
        }
        done = scope;
        if let Ok(Err(_)) = timeout(POLL_INTERVAL, map_version.changed()).await {
            return;
        }
    }
}

/// Blocks.
fn pass(backups: &Backups, scope: &Scope) {
    // An outage is reported by the jobs, and leaves the last answer standing.
    if let Some(url) = &scope.subject_keys
        && let Ok(place) = Destination::parse(url)
        && let Ok(retention) = place.retention(KEY_STORE_MARKER)
    {
        *backups.key_retention.lock() = Some((url.clone(), retention));
    }
    let map = backups.node.shared.table().map.clone();
    for (job, spec) in map.backups.running().filter(|(job, _)| scope.jobs.contains(job)) {
        let archive = is_bucket(&spec.destination).then(|| backups.writer(job, spec)?.refresh());
        let keys = spec.subject_keys.as_deref().filter(|url| is_bucket(url));
        for error in
            archive.into_iter().chain(keys.map(|url| refresh_keys(url, map.backups.source))).filter_map(Result::err)
        {
            let why = format!("objects cannot be kept out of archive tiers: {error}");
            tracing::warn!(event = "backup-problem", job, why, "a backup has a problem");
        }
    }
}

fn refresh_keys(url: &str, source: u64) -> Result<(), Error> {
    KeyStore::open(open_store(url)?, source)?.refresh()
}

fn is_bucket(url: &str) -> bool {
    matches!(Destination::parse(url), Ok(Destination::Bucket { .. }))
}
