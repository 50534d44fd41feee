//! A running node's shared settings, for joining nodes and for `polder doctor`.

use super::Node;
use crate::bootstrap::{Offer, SETTINGS_TOPIC};
use std::sync::Arc;

impl Node {
    /// This node's offer.
    pub fn own_offer(&self) -> Offer {
        let (map, offer) = (self.shared.table().map.clone(), Offer::of(&self.config));
        let is_working = |job| self.backups.report(job).is_some_and(|(progress, _)| progress.problem.is_none());
        let schedule = map.backups.running().find(|(job, spec)| spec.schedule.is_some() && is_working(*job));
        Offer {
            settings: offer.settings.with_keys(&self.keys.settings()),
            master_key: self.keys.ring().map(|ring| ring.master_key),
            schedule: schedule.map(|(_, spec)| (spec.clone(), map.backups.source)),
            is_gateway: offer.is_gateway,
        }
    }

    /// The offer for a node that joins here. It is another node's if this one is a gateway, or is not encrypted yet.
    pub async fn cluster_offer(self: &Arc<Self>) -> Offer {
        let all = self.gather::<Offer>(SETTINGS_TOPIC, &()).await.reports.into_values();
        let best = Offer::best([self.own_offer()].into_iter().chain(all)).expect("this node's offer is among them");
        best.fit_to_send(&self.config)
    }
}
