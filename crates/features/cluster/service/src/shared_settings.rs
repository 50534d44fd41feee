//! Offers a running node's shared settings to joining nodes and to `polder doctor`.

use feature_backup::Backups;
use host::bootstrap::{Offer, SHARED_SETTINGS};
use std::sync::Arc;

pub(super) fn start(backups: &Arc<Backups>) {
    backups.node.calls.serve_call(backups, &SHARED_SETTINGS, async |backups, _, ()| offer(&backups));
}

fn offer(backups: &Backups) -> Offer {
    let node = &backups.node;
    let (map, offer) = (node.shared.table().map.clone(), Offer::of(&node.config));
    let is_working = |job| backups.report(job).is_some_and(|(progress, _)| progress.problem.is_none());
    let schedule = map.backups.running().find(|(job, spec)| spec.schedule.is_some() && is_working(*job));
    Offer {
        settings: offer.settings.with_keys(&node.keys.settings()),
        master_key: node.keys.ring().map(|ring| ring.master_key),
        schedule: schedule.map(|(_, spec)| (spec.clone(), map.backups.source)),
        is_gateway: offer.is_gateway,
    }
}
