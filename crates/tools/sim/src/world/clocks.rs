//! Wall clocks that leap by hours and years, and the checker that knows the true time.

use super::machines::Machines;
use crate::fault::{Fault, Kind};
use crate::invariants::Broken;
use crate::plan::Plan;
use node::{ClockState, REWIND_ABOVE_MS};
use stdx::{Mono, NodeId};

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

/// Checks that the time of the shards that a node leads is no further from the true time than the plan allows.
pub fn check_time(nodes: &Machines, plan: &Plan, now: Mono, id: NodeId) -> Result<(), Broken> {
    time_error(nodes, now, id, plan.clock_error().as_millis() as u64).map_or(Ok(()), Err)
}

/// A shard that has not followed the corrected clocks.
pub fn untimely(nodes: &Machines, plan: &Plan, now: Mono) -> Option<String> {
    let bound_ms = plan.healed_clock_error().as_millis() as u64 + REWIND_ABOVE_MS;
    nodes.keys().find_map(|id| time_error(nodes, now, *id, bound_ms))
}

fn time_error(nodes: &Machines, now: Mono, id: NodeId, bound_ms: u64) -> Option<String> {
    let slot = nodes.get(&id)?;
    let (table, wall) = (slot.process.as_ref()?.table(), slot.wall(now));
    let true_ms = super::slot::EPOCH_MS + now.0 / 1_000_000;
    let led = table.shards.values().filter(|shard| shard.job_leader(id) == Some(id));
    let mut errors = led.map(|shard| (shard.id, shard.time.read_ms(wall, 0) as i64 - true_ms as i64));
    // Times are rounded to milliseconds.
    let (shard, error_ms) = errors.find(|(_, error_ms)| error_ms.unsigned_abs() > bound_ms + 1)?;
    Some(format!("the time of {shard} on {id} is off by {error_ms} ms, of {bound_ms} ms allowed"))
}
