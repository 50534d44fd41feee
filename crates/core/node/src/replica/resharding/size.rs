//! Measures a shard's size and request rate, and finds its split point.

use super::Resharding;
use crate::replica::{AppliedState, Context, Step};
use cluster::Control;
use cluster::placement::{Load, Measured};
use command::{Slot, SlotRange};
use state::split;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::EngineError;

/// Below this size, in bytes, the engine's estimate for a part of a shard is too coarse, and keys are counted instead.
const COARSE_BYTES: u64 = 256 << 20;
/// The window in which requests are counted: a burst is no reason to split a shard.
const COUNTED: Duration = Duration::from_secs(60);

/// A leader's request rate.
#[derive(Debug, Default)]
pub struct Rate {
    /// The start of the window, and the request count at that time.
    since: Option<(Mono, u64)>,
    /// Requests per second in the last complete window.
    rate: u64,
}

impl Rate {
    /// Records the total request count, and returns the requests per second.
    fn count(&mut self, all: u64, now: Mono) -> u64 {
        let (since, before) = *self.since.get_or_insert((now, all));
        let passed = now.since(since);
        if passed >= COUNTED {
            self.rate = all.saturating_sub(before) / passed.as_secs().max(1);
            self.since = Some((now, all));
        }
        self.rate
    }
}

/// The slot that best halves the total weight, as the start of the second half; `None` if no slot leaves a quarter on either side.
fn half(weights: &[(Slot, u64)]) -> Option<u16> {
    let all: u64 = weights.iter().map(|(_, weight)| weight).sum();
    let mut before = 0;
    let parted = weights.windows(2).filter_map(|pair| {
        let [(_, weight), (next, _)] = pair else { return None };
        before += weight;
        Some((before.min(all - before), next.0))
    });
    parted.max_by_key(|(smaller, _)| *smaller).filter(|(smaller, _)| smaller * 4 >= all && all > 0).map(|(_, at)| at)
}

impl Resharding {
    /// Reports this shard's size and request rate to the system shard's leader, unless the shard is cold.
    pub(super) fn measure<R>(&mut self, cx: &mut Context<'_, R>) -> Step {
        let (state, extent) = (cx.state, cx.handle().extent());
        let slots = extent.slots;
        let rate = self.rate.count(cx.handle().uses().count(), cx.now);
        if !extent.may_split
            || self.rules.moves_max == 0
            || extent.forming
            || extent.child.is_some()
            || state.slots.is_some_and(|held| held != slots)
        {
            return Ok(());
        }
        let rules = self.rules;
        let at_least = if self.merge.is_too_large { self.config.merge_bytes as u64 } else { 0 };
        let size = bytes_of(state, slots)?.max(at_least);
        let is_large = rules.split_above > 0 && size > rules.split_above;
        let is_hot = rules.split_above_rate > 0 && rate > rules.split_above_rate;
        let rate = Measured { amount: rate, half: if is_hot { half(&cx.handle().uses().latest(slots)) } else { None } };
        let size = Measured { amount: size, half: if is_large { half_of_size(state, slots, size)? } else { None } };
        let load = Load { slots, size, rate };
        if !load.is_cold(&rules) {
            cx.send(ShardId::SYSTEM, Control::Load(cx.handle().id, load));
        }
        Ok(())
    }
}

/// Bytes in some slots, roughly.
fn bytes_of(state: &AppliedState, slots: SlotRange) -> Result<u64, EngineError> {
    let ranges = split::ranges(&state.store.read(), slots)?;
    Ok(ranges.iter().map(|(start, end)| state.store.approximate_bytes_between(start, end)).sum())
}

fn keys_of(state: &AppliedState, slots: SlotRange) -> Result<Vec<(Slot, u64)>, EngineError> {
    let mut keys = split::keys_by_slot(&state.store.read())?;
    keys.retain(|(slot, _)| slots.contains(*slot));
    Ok(keys)
}

/// The first slot of the second half of `all` bytes; `None` if no slot leaves a quarter on either side.
fn half_of_size(state: &AppliedState, slots: SlotRange, all: u64) -> Result<Option<u16>, EngineError> {
    if all < COARSE_BYTES {
        return Ok(half(&keys_of(state, slots)?));
    }
    let Some(at) = middle(state)? else { return Ok(None) };
    let before = bytes_of(state, SlotRange { end: at - 1, ..slots })?;
    Ok((before.min(all.saturating_sub(before)) * 4 >= all).then_some(at))
}

/// The slot at which the second half of the shard's data begins; `None` if it owns a single slot, or none after a merge.
pub(super) fn middle(state: &AppliedState) -> Result<Option<u16>, EngineError> {
    let slots = state.slots.unwrap_or(state.handle.extent().slots);
    if slots.start >= slots.end {
        return Ok(None);
    }
    let all = bytes_of(state, slots)?;
    let (mut low, mut high) = (slots.start + 1, slots.end);
    if all >= COARSE_BYTES {
        while low < high {
            let middle = low + (high - low) / 2;
            let before = SlotRange { end: middle - 1, ..slots };
            if bytes_of(state, before)? * 2 < all { low = middle + 1 } else { high = middle }
        }
        return Ok(Some(low));
    }
    let keys = keys_of(state, slots)?;
    let all: u64 = keys.iter().map(|(_, keys)| keys).sum();
    let mut passed = 0;
    let half = keys.iter().find(|(_, keys)| {
        passed += keys;
        passed * 2 >= all
    });
    let at = half.filter(|_| all > 0).map_or(slots.start + (slots.end - slots.start) / 2, |(slot, _)| slot.0);
    Ok(Some((at + 1).clamp(low, high)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_has_nearly_everything_is_not_halved() {
        let half =
            |weights: &[(u16, u64)]| half(&weights.iter().map(|(slot, n)| (Slot(*slot), *n)).collect::<Vec<_>>());
        assert_eq!(half(&[(3, 10), (5, 10), (9, 10), (12, 10)]), Some(9));
        assert_eq!(half(&[(3, 10), (5, 30)]), Some(5));
        assert_eq!(half(&[(3, 10), (5, 31)]), None);
        assert_eq!(half(&[(3, 10), (5, 100), (9, 10)]), None);
        assert_eq!((half(&[]), half(&[(3, 10)])), (None, None));
    }

    #[test]
    fn a_burst_does_not_count() {
        let (mut rate, second) = (Rate::default(), |s: u64| Mono(s * 1_000_000_000));
        assert_eq!(rate.count(5_000, second(10)), 0, "what was before is not of this term");
        assert_eq!(rate.count(605_000, second(20)), 0);
        assert_eq!(rate.count(605_000, second(70)), 10_000);
        assert_eq!(rate.count(605_000, second(130)), 0);
    }
}
