//! Plans in which the namespace `default` grows and shrinks. It needs no scenario: the ordinary workloads run without hash tags,
//! beside the workloads `transactions` and `renames`.

use crate::fault::{Fault, Kind};
use crate::plan::{Load, LoadKind, Plan};
use crate::random::pick;
use crate::upkeep::{Chore, Work};
use cluster::{AdminCommand, ClusterVersion};
use std::time::Duration;
use stdx::{NodeId, Rng};
use workload::Protocol;

/// The namespace into which cuts of `default` are restored.
pub(crate) const COPY: &str = "copy";
/// The longest safety phase. Transactions make each second expensive.
pub(super) const FAULTY_MAX: Duration = Duration::from_secs(16);
const RESTORES_ONE_IN: u64 = 3;
/// The namespace begins to grow at this time, once it has some data.
const GROWTH: Duration = Duration::from_millis(1_200);
const RESIZES_MAX: u64 = 6;
/// The first resize has the dice 0.
const SHARDS: [u16; 8] = [4, 1, 2, 2, 3, 3, 5, 6];

pub(super) fn adapt(plan: &mut Plan, rng: &mut Rng) {
    add_workloads(plan, rng);
    plan.faults.retain(|fault| !matches!(fault.kind, Kind::Split | Kind::Merge | Kind::Namespace));
    plan.faults.push(Fault::instant(GROWTH, Kind::Split, NodeId(1), 0));
    for _ in 0..rng.below(RESIZES_MAX) {
        let (at, node) = (GROWTH + (plan.faulty - GROWTH).mul_f64(rng.unit()), NodeId(1 + rng.below(plan.shape.nodes)));
        plan.faults.push(Fault::instant(at, Kind::Split, node, rng.next_u64()));
    }
    (plan.shape.merge_bytes, plan.shape.split_above) = (pick(rng, &[100_000, 1 << 20, 1 << 20]), 0);
    plan.upkeep.begins = ClusterVersion::LATEST;
    plan.upkeep.chores.retain(|chore| chore.work != Work::Upgrade);
    plan.shape.disrupts = !rng.one_in(4);
    if rng.one_in(RESTORES_ONE_IN) && !plan.has(Kind::AllClocksLeap) {
        add_restores(plan, rng);
    }
}

fn add_workloads(plan: &mut Plan, rng: &mut Rng) {
    plan.workloads.retain(|load| load.kind != LoadKind::Namespaces);
    let third = pick(rng, &[None, Some(LoadKind::ShortExpiry), Some(LoadKind::WeakReads(Protocol::Redis))]);
    // Its commands have one key, and become transactions only at a wrong shard.
    plan.shape.proxies |= third.is_some();
    for kind in [LoadKind::Transactions, LoadKind::Renames].into_iter().chain(third) {
        plan.workloads.push(Load { kind, seed: rng.next_u64(), clients: rng.range(4, 8) });
    }
}

fn add_restores(plan: &mut Plan, rng: &mut Rng) {
    if plan.upkeep.chores.iter().all(|chore| chore.work != Work::Backup) {
        plan.shape.log_bytes_kept *= crate::plan::ARCHIVED_LOG_FACTOR;
    }
    for work in [Work::Backup, Work::Restore] {
        plan.upkeep.chores.retain(|chore| chore.work != work);
        plan.upkeep.chores.push(Chore { at: GROWTH / 2, work, dice: rng.next_u64() });
    }
}

/// What a fault of the kind `Split` does in these plans.
pub(crate) fn resize(dice: u64) -> AdminCommand {
    AdminCommand::Resize { name: "default".into(), shards: SHARDS[dice as usize % SHARDS.len()] }
}
