//! The run's keys and values, and which keys may exist in the cluster.

use crate::plan::Plan;
use bytes::Bytes;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Rng;

/// Values are slices of random bytes that start at this many offsets, so that neither logs nor tables can compress them.
const VALUE_OFFSETS: u64 = 4 << 20;

pub(crate) struct Keys {
    prefix: String,
    digits: usize,
    value_bytes: usize,
    random_bytes: Bytes,
    /// One bit for each key that was sent in a write and is not known to be deleted.
    written: Box<[AtomicU64]>,
    timed_out_writes: AtomicU64,
}

/// A random number generator with a seed from the operating system.
pub(crate) fn fresh_rng() -> Rng {
    Rng::new(RandomState::new().hash_one(std::process::id()))
}

impl Keys {
    /// Draws the run ID.
    pub fn new(plan: &Plan) -> Keys {
        let mut rng = fresh_rng();
        let prefix = format!("{}{:016x}:", plan.prefix, rng.next_u64());
        let words = (plan.value_bytes + VALUE_OFFSETS).div_ceil(8);
        Keys {
            prefix,
            digits: plan.keys.saturating_sub(1).to_string().len(),
            value_bytes: plan.value_bytes as usize,
            random_bytes: (0..words).flat_map(|_| rng.next_u64().to_le_bytes()).collect(),
            written: (0..plan.keys.div_ceil(64)).map(|_| AtomicU64::new(0)).collect(),
            timed_out_writes: AtomicU64::new(0),
        }
    }

    /// What all keys of this run start with, and no others.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Replaces the contents of `name` with a key's name. All names have the same length.
    pub fn name(&self, mut key: u64, name: &mut Vec<u8>) {
        name.clear();
        name.extend_from_slice(self.prefix.as_bytes());
        name.resize(self.prefix.len() + self.digits, b'0');
        for digit in name[self.prefix.len()..].iter_mut().rev() {
            *digit += (key % 10) as u8;
            key /= 10;
        }
    }

    pub fn value(&self, rng: &mut Rng) -> &[u8] {
        &self.random_bytes[rng.below(VALUE_OFFSETS) as usize..][..self.value_bytes]
    }

    pub fn mark_written(&self, key: u64) {
        let (word, bit) = self.bit(key);
        // Mostly the bit is set already, and a load keeps the cache line shared between threads.
        if word.load(Relaxed) & bit == 0 {
            word.fetch_or(bit, Relaxed);
        }
    }

    pub fn mark_deleted(&self, key: u64) {
        let (word, bit) = self.bit(key);
        word.fetch_and(!bit, Relaxed);
    }

    pub fn is_written(&self, key: u64) -> bool {
        let (word, bit) = self.bit(key);
        word.load(Relaxed) & bit != 0
    }

    /// How many keys may exist in the cluster.
    pub fn written_count(&self) -> u64 {
        self.written.iter().map(|word| u64::from(word.load(Relaxed).count_ones())).sum()
    }

    /// Counts writes that a stalled node may still apply after their keys are deleted.
    pub fn note_timed_out_writes(&self, count: u64) {
        self.timed_out_writes.fetch_add(count, Relaxed);
    }

    pub fn timed_out_writes(&self) -> u64 {
        self.timed_out_writes.load(Relaxed)
    }

    fn bit(&self, key: u64) -> (&AtomicU64, u64) {
        (&self.written[(key / 64) as usize], 1 << (key % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::plan;

    #[test]
    fn each_run_has_its_own_prefix_and_names_of_one_length() {
        let plan = Plan { keys: 1_000, ..plan() };
        let (keys, mut name) = (Keys::new(&plan), Vec::new());
        assert_ne!(keys.prefix(), Keys::new(&plan).prefix());
        for (key, suffix) in [(0, "000"), (42, "042"), (999, "999")] {
            keys.name(key, &mut name);
            assert_eq!(name, format!("{}{suffix}", keys.prefix()).as_bytes());
        }
    }

    #[test]
    fn written_keys_are_counted_once_until_deleted() {
        let keys = Keys::new(&Plan { keys: 65, ..plan() });
        [0, 64, 64].into_iter().for_each(|key| keys.mark_written(key));
        assert_eq!(keys.written_count(), 2);
        keys.mark_deleted(0);
        assert_eq!([0, 1, 64].map(|key| keys.is_written(key)), [false, false, true]);
    }
}
