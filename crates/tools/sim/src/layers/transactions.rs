//! Plans in which the namespace `default` grows and shrinks. It needs no scenario: the ordinary workloads run without hash tags,
//! beside the workloads `transactions`, `renames` and `messages`.

use crate::fault::{Fault, Kind};
use crate::plan::{Focus, Load, LoadKind, Plan, Rates};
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
/// The same in a plan that disrupts one part of the protocol. Its other faults are few, because they leave most clients waiting.
const FOCUSED_FAULTY_MAX: Duration = Duration::from_secs(8);
const DISRUPTIONS: [Option<Focus>; 10] = [
    None,
    None,
    Some(Focus::All),
    Some(Focus::All),
    Some(Focus::All),
    Some(Focus::Outages),
    Some(Focus::Grants),
    Some(Focus::Votes),
    Some(Focus::Deadlines),
    Some(Focus::Inquiries),
];
/// The safety phase that has room for the growth and an outage.
const OUTAGE_FAULTY: Duration = Duration::from_secs(12);
/// With this timeout, clients outwait their requests.
const LONG_TIMEOUT: Duration = Duration::from_secs(7);
/// With this timeout, clients soon leave a stuck node.
const SHORT_TIMEOUT: Duration = Duration::from_millis(400);
const RESTORES_ONE_IN: u64 = 3;
/// Of the plans without disruptions, one in so many has only sweeps.
const SWEEPS_ONE_IN: u64 = 2;
/// One link after another is slow in such a plan, by the time of a few commits.
const SLOW_LINK_TIME: Duration = Duration::from_secs(1);
const SLOW_LINK_MS: u64 = 4;
/// With parts of this size, conversions and merges take many steps.
const SMALL_PART_BYTES: u32 = 1_000;
/// The namespace begins to grow at this time, once it has some data.
const GROWTH: Duration = Duration::from_millis(1_200);
const RESIZES_MAX: u64 = 6;
/// The first resize has the dice 0.
const SHARDS: [u16; 8] = [4, 1, 2, 2, 3, 3, 5, 6];

pub(super) fn adapt(plan: &mut Plan, rng: &mut Rng) {
    plan.shape.disruptions = pick(rng, &DISRUPTIONS);
    add_workloads(plan, rng);
    if is_focused(plan) {
        plan.rates = Rates::calm();
        plan.faulty = plan.faulty.min(FOCUSED_FAULTY_MAX);
        plan.faults.retain(|fault| (plan.faulty * 2 / 3..plan.faulty).contains(&fault.at));
    }
    if plan.shape.disruptions == Some(Focus::Inquiries) {
        plan.client_timeout = SHORT_TIMEOUT;
    }
    plan.faults.retain(|fault| !matches!(fault.kind, Kind::Split | Kind::Merge | Kind::Namespace));
    plan.faults.push(Fault::instant(GROWTH, Kind::Split, NodeId(1), 0));
    for _ in 0..rng.below(RESIZES_MAX) {
        let (at, node) = (GROWTH + (plan.faulty - GROWTH).mul_f64(rng.unit()), NodeId(1 + rng.below(plan.shape.nodes)));
        plan.faults.push(Fault::instant(at, Kind::Split, node, rng.next_u64()));
    }
    (plan.shape.merge_bytes, plan.shape.split_above) = (pick(rng, &[100_000, 1 << 20, 1 << 20]), 0);
    plan.upkeep.begins = ClusterVersion::LATEST;
    plan.upkeep.chores.retain(|chore| chore.work != Work::Upgrade);
    if rng.one_in(RESTORES_ONE_IN) && !plan.has(Kind::AllClocksLeap) {
        add_restores(plan, rng);
    }
    if !is_focused(plan) && rng.one_in(2) {
        plan.workloads.push(Load { kind: LoadKind::Relocations, seed: rng.next_u64(), clients: 2 });
        plan.shape.chunk_bytes = SMALL_PART_BYTES;
    }
    if plan.shape.disruptions == Some(Focus::Outages) {
        plan.faults = vec![Fault::instant(GROWTH, Kind::Split, NodeId(1), 0)];
        (plan.faulty, plan.client_timeout, plan.upkeep.chores) = (OUTAGE_FAULTY, LONG_TIMEOUT, Vec::new());
    }
    if !is_focused(plan) {
        plan.workloads.push(Load { kind: LoadKind::Messages, seed: rng.next_u64(), clients: 8 });
    }
    if plan.shape.disruptions.is_none() && rng.one_in(SWEEPS_ONE_IN) {
        aim_at_validated_reads(plan, rng);
    }
}

/// Keys are quiet for long enough that leaders validate reads, and a slow link sets one node's replicas apart.
fn aim_at_validated_reads(plan: &mut Plan, rng: &mut Rng) {
    plan.workloads = vec![Load { kind: LoadKind::Sweeps, seed: rng.next_u64(), clients: 12 }];
    (plan.faulty, plan.rates, plan.upkeep.chores) = (FOCUSED_FAULTY_MAX, Rates::calm(), Vec::new());
    plan.faults = vec![Fault::instant(GROWTH, Kind::Split, NodeId(1), 0)];
    let starts = (1..).map(|turn| GROWTH + SLOW_LINK_TIME * turn).take_while(|at| *at < FOCUSED_FAULTY_MAX);
    for (at, turn) in starts.zip(0..) {
        let [node, peer] = [turn, turn + 1].map(|number| NodeId(1 + number % plan.shape.nodes));
        plan.faults.push(Fault { at, kind: Kind::SlowLink, node, peer, lasts: SLOW_LINK_TIME, dice: SLOW_LINK_MS });
    }
}

/// Whether a plan disrupts only one part of the protocol.
pub(super) fn is_focused(plan: &Plan) -> bool {
    plan.shape.disruptions.is_some_and(|focus| focus != Focus::All)
}

fn add_workloads(plan: &mut Plan, rng: &mut Rng) {
    plan.workloads.retain(|load| !matches!(load.kind, LoadKind::Namespaces | LoadKind::ReadRuns));
    let mut kinds = vec![(LoadKind::Transactions, rng.range(3, 9)), (LoadKind::Renames, rng.range(3, 7))];
    match plan.shape.disruptions {
        Some(Focus::Grants | Focus::Votes) => kinds[0] = (LoadKind::RacingTransactions, 15),
        Some(Focus::Outages) => kinds[0].1 = 12,
        Some(Focus::Deadlines) => kinds.push((LoadKind::RacingExpiry, 12)),
        _ if rng.one_in(2) => kinds.push((LoadKind::WeakReads(Protocol::Redis), 6)),
        _ => {}
    }
    // The commands of a third have one key, and become transactions at a wrong shard.
    plan.shape.proxies |= kinds.len() > 2;
    plan.workloads.extend(kinds.into_iter().map(|(kind, clients)| Load { kind, seed: rng.next_u64(), clients }));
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
