//! A shard's request rate and busiest slots on this node. Requests are sampled, because every read passes here.

use command::{Scope, Slot, SlotRange};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed};

/// One request in this many is sampled.
pub(crate) const ONE_IN: u64 = 64;
/// The number of slots kept: enough to find their median within a few percent.
const SAMPLES: usize = 512;

/// Samples of a shard's requests.
#[derive(Debug)]
pub struct Uses {
    sampled: AtomicU64,
    slots: [AtomicU16; SAMPLES],
}

impl Default for Uses {
    fn default() -> Uses {
        Uses { sampled: AtomicU64::new(0), slots: [const { AtomicU16::new(0) }; SAMPLES] }
    }
}

impl Uses {
    /// Counts a request. `seed` must vary between requests.
    pub fn note(&self, seed: u64, scope: impl FnOnce() -> Scope) {
        if seed.is_multiple_of(ONE_IN)
            && let Scope::Slot(slot) = scope()
        {
            let number = self.sampled.fetch_add(1, Relaxed);
            if let Some(place) = self.slots.get(number as usize % SAMPLES) {
                place.store(slot.0, Relaxed);
            }
        }
    }

    /// The estimated number of requests so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.sampled.load(Relaxed) * ONE_IN
    }

    /// The number of recent samples per slot, in slot order.
    #[must_use]
    pub fn latest(&self, within: SlotRange) -> Vec<(Slot, u64)> {
        let known = usize::try_from(self.sampled.load(Relaxed)).unwrap_or(SAMPLES).min(SAMPLES);
        let mut slots: Vec<Slot> = self.slots.iter().take(known).map(|slot| Slot(slot.load(Relaxed))).collect();
        slots.retain(|slot| within.contains(*slot));
        slots.sort_unstable();
        slots.chunk_by(|a, b| a == b).filter_map(|same| Some((*same.first()?, same.len() as u64))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_show_in_samples() {
        let uses = Uses::default();
        let all = SlotRange::ALL;
        assert_eq!((uses.count(), uses.latest(all)), (0, vec![]));
        (0..6_400).for_each(|i| uses.note(i, || Scope::Slot(Slot(if i < 3_200 { 7 } else { 9_000 }))));
        (0..6_400).for_each(|i| uses.note(i, || Scope::Everything));
        assert_eq!((uses.count(), uses.latest(all)), (6_400, vec![(Slot(7), 50), (Slot(9_000), 50)]));
        assert_eq!(uses.latest(SlotRange { start: 8, end: 9_000 }), [(Slot(9_000), 50)]);
        (0..64_000).for_each(|i| uses.note(i, || Scope::Slot(Slot(1))));
        assert_eq!(uses.latest(all), [(Slot(1), SAMPLES as u64)], "only the latest ones count");
    }
}
