//! Wall clocks that leap by hours and years, and the checker that knows the true time.

use super::machines::Machines;
use super::slot::Slot;
use crate::fault::{Fault, Kind};
use crate::invariants::Broken;
use crate::plan::Plan;
use cluster::ClusterMap;
use node::{ClockState, KnownTime, REWIND_ABOVE_MS};
use stdx::{Mono, NodeId, Rng, ShardId, WallOffset};

const HOUR_MS: i64 = 3_600_000;
/// The sizes of leaps, either way.
const LEAPS_MS: [i64; 5] =
    [HOUR_MS, 9 * HOUR_MS, 30 * 24 * HOUR_MS, 400 * 24 * HOUR_MS, crate::plan::LEAP_MS_MAX as i64];

/// Returns whether a clock leapt.
pub fn leap(nodes: &mut Machines, plan: &Plan, Fault { kind, node, dice, .. }: Fault) -> bool {
    let size_ms = LEAPS_MS[(dice / 2) as usize % LEAPS_MS.len()];
    for (_, slot) in nodes.iter_mut().filter(|(id, _)| kind == Kind::AllClocksLeap || **id == node) {
        slot.leap_ms = if dice % 2 == 0 { size_ms } else { -size_ms };
    }
    keep_time_decidable(nodes, plan, 0);
    nodes.values().any(|slot| slot.leap_ms != 0)
}

/// Corrects one clock, or all.
pub fn end_leap(nodes: &mut Machines, node: Option<NodeId>) {
    let slots = nodes.iter_mut().filter(|(id, _)| node.is_none_or(|node| node == **id));
    slots.for_each(|(_, slot)| slot.leap_ms = 0);
}

/// What a starting process finds of the time. Every other start follows a reboot, after which the downtime is unknown.
pub fn recall(slot: &mut Slot, seed: u64, now: Mono) -> Option<KnownTime> {
    let is_reboot = Rng::new(seed ^ slot.incarnation).one_in(2);
    let recalled = slot.disks.saved_time.map(|(at, known)| match is_reboot {
        true => KnownTime {
            skipped: known.skipped,
            ..KnownTime::at_least(WallOffset::between(now, known.earliest.micros(at)))
        },
        false => known,
    });
    slot.has_lost_time |= slot.has_run && !recalled.is_some_and(|known| known.is_exact);
    recalled
}

/// Two nodes that have just started and hear only each other cannot tell whose clock is wrong. Keys then expire late, which the
/// checkers would report. So no clock is wrong while two nodes are unsynchronised, of which `starting` are not running yet.
pub fn keep_time_decidable(nodes: &mut Machines, plan: &Plan, starting: usize) {
    let clocks = nodes.processes().map(|process| process.clock());
    if !plan.has(Kind::AllClocksLeap)
        && starting + clocks.filter(|clock| clock.state < ClockState::Holdover).count() > 1
    {
        end_leap(nodes, None);
    }
}

/// Checks that the time of the shards that a node leads is no further from the true time than the plan allows. The sole replica
/// of a site is exempt after a reboot, since it may have served by a wrong clock. The workload checks that this has cost no data.
pub fn check_time(nodes: &Machines, plan: &Plan, now: Mono, id: NodeId) -> Result<(), Broken> {
    let may_be_wrong = nodes.get(&id).is_some_and(|slot| slot.has_lost_time) && plan.has(Kind::ClockLeap);
    let is_exempt = |map: &ClusterMap, shard: ShardId| may_be_wrong && is_sole_site(map, shard);
    time_error(nodes, now, id, plan.clock_error().as_millis() as u64, is_exempt).map_or(Ok(()), Err)
}

fn is_sole_site(map: &ClusterMap, shard: ShardId) -> bool {
    let record = map.shards.get(&shard.0);
    record.is_some_and(|record| record.replicas.len() == 1 && map.sites(map.parent_of(record.namespace)).is_some())
}

/// A shard that has not followed the corrected clocks.
pub fn untimely(nodes: &Machines, plan: &Plan, now: Mono) -> Option<String> {
    let bound_ms = plan.healed_clock_error().as_millis() as u64 + REWIND_ABOVE_MS;
    nodes.keys().find_map(|id| time_error(nodes, now, *id, bound_ms, |_, _| false))
}

fn time_error(
    nodes: &Machines,
    now: Mono,
    id: NodeId,
    bound_ms: u64,
    is_exempt: impl Fn(&ClusterMap, ShardId) -> bool,
) -> Option<String> {
    let slot = nodes.get(&id)?;
    let (table, wall) = (slot.process.as_ref()?.table(), slot.wall(now));
    let true_ms = super::slot::EPOCH_MS + now.0 / 1_000_000;
    let led = table.shards.values().filter(|shard| shard.job_leader(id) == Some(id));
    let mut errors = led.map(|shard| (shard.id, shard.time.read_ms(wall, 0) as i64 - true_ms as i64));
    // Times are rounded to milliseconds.
    let (shard, error_ms) =
        errors.find(|(shard, error_ms)| error_ms.unsigned_abs() > bound_ms + 1 && !is_exempt(&table.map, *shard))?;
    Some(format!("the time of {shard} on {id} is off by {error_ms} ms, of {bound_ms} ms allowed"))
}
