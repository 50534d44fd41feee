//! An operator keeps setting and removing storage quotas that are never reached, so shards start and stop counting their size among
//! faults, splits and merges. In the end every count must equal the records that it covers.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::machines::Machines;
use crate::fault::Kind;
use crate::random::choose;
use cluster::{AdminCommand, Feature, QuotaChange, QuotaHolder, Resource};
use state::Budget;
use std::time::Duration;
use stdx::Rng;

const INTERVAL: Duration = Duration::from_millis(400);
/// One change in so many removes the quota.
const REMOVES_ONE_IN: u64 = 3;

/// One step of the operator. `dice` seeds it and the next one.
pub fn change_quota(dice: u64, scene: &Scene<'_>, out: &mut Actions) {
    let mut rng = Rng::new(dice);
    let by = choose(&mut rng, &scene.nodes.unpaused());
    let holder = QuotaHolder::Namespace(if rng.one_in(2) { "default" } else { "cluster" }.to_owned());
    let limit = (!rng.one_in(REMOVES_ONE_IN)).then_some(Resource::Storage.maximum());
    let command =
        AdminCommand::Quotas { change: QuotaChange::Set { holder, limits: vec![(Resource::Storage, limit)] } };
    if scene.is_healed {
        return;
    }
    if let Some(by) = by.filter(|by| scene.nodes.allows(*by, Feature::Tenants)) {
        out.suggest(by, command);
    }
    out.set_timer(INTERVAL, Timer::Quota(rng.next_u64()));
}

/// Checks the counted sizes of all replicas.
pub fn check_sizes(nodes: &Machines, out: &mut Actions) {
    let mut counts = Vec::new();
    for table in nodes.processes().map(|process| process.table()) {
        for shard in table.shards.values().filter(|shard| shard.layout.is_redis() && !shard.is_quarantined()) {
            let Some(view) = shard.local.as_ref().map(|local| local.replica.read()) else { continue };
            let budget = Budget::read(&view).ok().filter(Budget::is_counting);
            counts.extend(budget.and_then(|budget| budget.recount(&view).ok()).map(|count| (shard.id, count)));
        }
    }
    if counts.iter().any(|(_, (counted, _))| *counted > 0) {
        out.hit(Kind::Quota);
    }
    if let Some((shard, (counted, real))) = counts.into_iter().find(|(_, (counted, real))| counted != real) {
        out.break_rule(format!("{shard} counts {counted} bytes for its storage quota, and holds {real}"));
    }
}
