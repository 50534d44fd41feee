//! Wall clocks that leap by hours and years, and the checker that knows the true time.

use super::World;
use crate::fault::{Fault, Kind};
use node::{ClockState, REWIND_ABOVE_MS};
use stdx::NodeId;

const HOUR_MS: i64 = 3_600_000;
/// The sizes of leaps, either way.
const LEAPS_MS: [i64; 5] =
    [HOUR_MS, 9 * HOUR_MS, 30 * 24 * HOUR_MS, 400 * 24 * HOUR_MS, crate::plan::LEAP_MS_MAX as i64];

impl World {
    /// Returns whether a clock leapt.
    pub(super) fn leap(&mut self, Fault { kind, node, dice, .. }: Fault) -> bool {
        let size_ms = LEAPS_MS[(dice / 2) as usize % LEAPS_MS.len()];
        for (_, slot) in self.nodes.iter_mut().filter(|(id, _)| kind == Kind::AllClocksLeap || **id == node) {
            slot.leap_ms = if dice % 2 == 0 { size_ms } else { -size_ms };
        }
        self.keep_time_decidable(0);
        self.nodes.values().any(|slot| slot.leap_ms != 0)
    }

    /// Corrects one clock, or all.
    pub(super) fn end_leap(&mut self, node: Option<NodeId>) {
        let slots = self.nodes.iter_mut().filter(|(id, _)| node.is_none_or(|node| node == **id));
        slots.for_each(|(_, slot)| slot.leap_ms = 0);
    }

    /// Two nodes that have just started and hear only each other cannot tell whose clock is wrong. Keys then expire late, which the
    /// checkers would report. So no clock is wrong while two nodes are unsynchronised, of which `starting` are not running yet.
    pub(super) fn keep_time_decidable(&mut self, starting: usize) {
        let clocks = self.processes().map(|process| process.clock());
        if !self.plan.has(Kind::AllClocksLeap)
            && starting + clocks.filter(|clock| clock.state < ClockState::Holdover).count() > 1
        {
            self.end_leap(None);
        }
    }

    /// The time of the shards that a node leads is no further from the true time than the plan allows.
    pub(super) fn check_time(&mut self, id: NodeId) {
        if let Some(why) = self.time_error(id, self.plan.clock_error().as_millis() as u64) {
            self.break_rule(why);
        }
    }

    /// A shard that has not followed the corrected clocks.
    pub fn untimely(&self) -> Option<String> {
        let bound_ms = self.plan.healed_clock_error().as_millis() as u64 + REWIND_ABOVE_MS;
        self.nodes.keys().find_map(|id| self.time_error(*id, bound_ms))
    }

    fn time_error(&self, id: NodeId, bound_ms: u64) -> Option<String> {
        let slot = self.nodes.get(&id)?;
        let (table, wall) = (slot.process.as_ref()?.table(), slot.wall(self.now));
        let true_ms = super::slot::EPOCH_MS + self.now.0 / 1_000_000;
        let led = table.shards.values().filter(|shard| shard.job_leader(id) == Some(id));
        let mut errors = led.map(|shard| (shard.id, shard.time.read_ms(wall, 0) as i64 - true_ms as i64));
        // Times are rounded to milliseconds.
        let (shard, error_ms) = errors.find(|(_, error_ms)| error_ms.unsigned_abs() > bound_ms + 1)?;
        Some(format!("the time of {shard} on {id} is off by {error_ms} ms, of {bound_ms} ms allowed"))
    }
}
