//! Plans in which the namespace `default` grows and shrinks. It needs no scenario: the ordinary workloads run without hash tags,
//! beside the workload `transactions`.

use crate::fault::{Fault, Kind};
use crate::plan::{Load, LoadKind, Plan};
use crate::random::pick;
use crate::upkeep::{Chore, Work};
use cluster::{AdminCommand, ClusterVersion};
use std::time::Duration;
use stdx::{NodeId, Rng};

/// The namespace begins to grow at this time, once it has some data.
const GROWTH: Duration = Duration::from_millis(1_200);
const RESIZES_MAX: u64 = 6;
/// The first resize has the dice 0.
const SHARDS: [u16; 8] = [4, 1, 2, 2, 3, 3, 5, 6];

pub(super) fn adapt(plan: &mut Plan, rng: &mut Rng) {
    plan.workloads.retain(|load| load.kind != LoadKind::Namespaces);
    plan.workloads.push(Load { kind: LoadKind::Transactions, seed: rng.next_u64(), clients: rng.range(3, 9) });
    plan.faults.retain(|fault| !matches!(fault.kind, Kind::Split | Kind::Merge | Kind::Namespace));
    plan.faults.push(Fault::instant(GROWTH, Kind::Split, NodeId(1), 0));
    for _ in 0..rng.below(RESIZES_MAX) {
        let (at, node) = (GROWTH + (plan.faulty - GROWTH).mul_f64(rng.unit()), NodeId(1 + rng.below(plan.shape.nodes)));
        plan.faults.push(Fault::instant(at, Kind::Split, node, rng.next_u64()));
    }
    (plan.shape.merge_bytes, plan.shape.split_above) = (pick(rng, &[100_000, 1 << 20, 1 << 20]), 0);
    plan.upkeep.begins = ClusterVersion::LATEST;
    plan.upkeep.chores.retain(|chore| chore.work != Work::Upgrade);
    if rng.one_in(4)
        && !plan.has(Kind::AllClocksLeap)
        && plan.upkeep.chores.iter().all(|chore| chore.work != Work::Backup)
    {
        plan.upkeep.chores.push(Chore { at: GROWTH, work: Work::Backup, dice: rng.next_u64() });
        plan.shape.log_bytes_kept *= crate::plan::ARCHIVED_LOG_FACTOR;
    }
}

/// What a fault of the kind `Split` does in these plans.
pub(crate) fn resize(dice: u64) -> AdminCommand {
    AdminCommand::Resize { name: "default".into(), shards: SHARDS[dice as usize % SHARDS.len()] }
}
