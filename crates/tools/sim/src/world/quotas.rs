//! An operator keeps setting and removing storage quotas that are never reached, so shards start and stop counting their size among
//! faults, splits and merges. In the end every count must equal the records that it covers.

use super::{Event, World};
use crate::fault::Kind;
use cluster::{AdminCommand, Feature, QuotaChange, QuotaHolder, Resource};
use state::Budget;
use std::time::Duration;
use stdx::Rng;

const INTERVAL: Duration = Duration::from_millis(400);
/// One change in so many removes the quota.
const REMOVES_ONE_IN: u64 = 3;

impl World {
    /// One step of the operator. `dice` seeds it and the next one.
    pub(super) fn change_quota(&mut self, dice: u64) {
        let mut rng = Rng::new(dice);
        let running: Vec<_> = self.living().into_iter().filter(|id| !self.nodes[id].paused).collect();
        let by = running.get(rng.below(running.len().max(1) as u64) as usize).copied();
        let holder = QuotaHolder::Namespace(if rng.one_in(2) { "default" } else { "cluster" }.to_owned());
        let limit = (!rng.one_in(REMOVES_ONE_IN)).then_some(Resource::Storage.maximum());
        let order =
            AdminCommand::Quotas { change: QuotaChange::Set { holder, limits: vec![(Resource::Storage, limit)] } };
        let is_allowed = |id: &_| {
            self.nodes[id]
                .process
                .as_ref()
                .is_some_and(|node| node.table().map.cluster_version.allows(Feature::Tenants))
        };
        if self.healed {
            return;
        }
        if let Some(by) = by.filter(is_allowed) {
            self.with(by, None, |node, now, _, out| node.suggest(&order, now, out));
        }
        self.after(INTERVAL, Event::Quota(rng.next_u64()));
    }

    /// Checks the counted sizes of all replicas.
    pub fn check_sizes(&mut self) {
        let mut counts = Vec::new();
        for table in self.nodes.values().filter_map(|slot| Some(slot.process.as_ref()?.table())) {
            for shard in table.shards.values().filter(|shard| shard.layout.is_redis() && !shard.is_quarantined()) {
                let Some(view) = shard.local.as_ref().map(|local| local.replica.read()) else { continue };
                let budget = Budget::read(&view).ok().filter(Budget::is_counting);
                counts.extend(budget.and_then(|budget| budget.recount(&view).ok()).map(|count| (shard.id, count)));
            }
        }
        if counts.iter().any(|(_, (counted, _))| *counted > 0) {
            self.counts.hit(Kind::Quota);
        }
        if let Some((shard, (counted, real))) = counts.into_iter().find(|(_, (counted, real))| counted != real) {
            self.break_rule(format!("{shard} counts {counted} bytes for its storage quota, and holds {real}"));
        }
    }
}
