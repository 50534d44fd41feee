//! Runs the periodic trial of the master keys.

use cluster::{BackupKey, BackupSpec};
use host::keys::Trial;
use host::{Node, tasks};
use std::sync::Arc;
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a failure, since a token may be running out.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

/// Tries the keys every `encryption.check_interval`, after a rotation, and in time to renew tokens.
pub async fn try_master_keys(node: Arc<Node>) {
    while !node.config.is_gateway() {
        let url = |spec: &BackupSpec| if let BackupKey::Url(url) = &spec.key { Some(url.clone()) } else { None };
        let urls: Vec<_> = node.shared.table().map.backups.running().filter_map(|(_, spec)| url(spec)).collect();
        let (keys, was_failing) = (node.keys.clone(), node.keys.trial_problem().is_some());
        let Trial { problem, token_left, .. } = tasks::blocking(move || keys.try_master_keys(&urls)).await;
        match (&problem, was_failing) {
            (Some(why), false) => tracing::error!(event = "master-key-failing", why, "a master key failed its trial"),
            (None, true) => tracing::info!(event = "master-key-working", "the master keys pass their trial again"),
            _ => {}
        }
        let sooner = token_left.map(|left| left / 3).into_iter().chain(problem.map(|_| RETRY_PAUSE));
        let pause = sooner.fold(node.config.encryption.check_interval, Duration::min).max(PAUSE_MIN);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = node.keys.rotated.notified() => {}
        }
    }
}
