//! How much a shard is asked here, and for which slots: by samples, because every read passes by.

use command::{Scope, Slot, SlotRange};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed};

/// One request of so many is noted.
const ONE_IN: u64 = 64;
/// Slots of so many requests are remembered: enough to find the middle between them within some hundredths.
const SAMPLES: usize = 512;

/// What was noted of a shard's requests.
#[derive(Debug)]
pub struct Uses {
    noted: AtomicU64,
    slots: [AtomicU16; SAMPLES],
}

impl Default for Uses {
    fn default() -> Uses {
        Uses { noted: AtomicU64::new(0), slots: [const { AtomicU16::new(0) }; SAMPLES] }
    }
}

impl Uses {
    /// A request is carried out. `chance` differs from one to the next.
    pub fn note(&self, chance: u64, scope: impl FnOnce() -> Scope) {
        if chance.is_multiple_of(ONE_IN)
            && let Scope::Slot(slot) = scope()
        {
            let number = self.noted.fetch_add(1, Relaxed);
            if let Some(place) = self.slots.get(number as usize % SAMPLES) {
                place.store(slot.0, Relaxed);
            }
        }
    }

    /// About how many requests there were so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.noted.load(Relaxed) * ONE_IN
    }

    /// How many of the latest requests that were noted were for which slot, in their order.
    #[must_use]
    pub fn latest(&self, within: SlotRange) -> Vec<(Slot, u64)> {
        let known = usize::try_from(self.noted.load(Relaxed)).unwrap_or(SAMPLES).min(SAMPLES);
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
    fn what_is_asked_shows_in_samples() {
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
