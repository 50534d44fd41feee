//! Bloom filters. All bits of a key lie in one line of 64 bytes, so a probe touches at most two cache lines.

use xxhash_rust::xxh3::xxh3_64;

/// About 1 % false positives.
const BITS_PER_KEY: usize = 10;
/// Bits that each key sets. Persisted.
const PROBES: usize = 6;
const LINE_BYTES: usize = 64;

/// The hash of a key, computed once for all filters. Persisted.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> KeyHash {
        KeyHash(xxh3_64(key))
    }

    /// The key's bits in a filter of `len` bytes, each as a byte's index and a mask.
    fn bits(self, len: usize) -> impl Iterator<Item = (usize, u8)> {
        let line = (((self.0 >> 32) * (len / LINE_BYTES) as u64) >> 32) as usize;
        let mixed = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (0..PROBES).map(move |probe| {
            let bit = (mixed >> (55 - 9 * probe)) as usize % (8 * LINE_BYTES);
            (line * LINE_BYTES + bit / 8, 1 << (bit % 8))
        })
    }
}

/// The filter of some keys.
pub(super) fn build(hashes: &[KeyHash]) -> Vec<u8> {
    let len = (hashes.len() * BITS_PER_KEY).div_ceil(8).next_multiple_of(LINE_BYTES);
    let mut filter = vec![0; len];
    for hash in hashes {
        hash.bits(len).for_each(|(byte, mask)| filter[byte] |= mask);
    }
    filter
}

/// False only if the key is not among those of the filter.
pub(super) fn may_contain(filter: &[u8], hash: KeyHash) -> bool {
    hash.bits(filter.len()).all(|(byte, mask)| filter.get(byte).is_none_or(|bits| bits & mask != 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_pass_and_few_others_do() {
        let hash = |n: u32| KeyHash::of(&n.to_be_bytes());
        let filter = build(&Vec::from_iter((0..3000).map(hash)));
        assert!((0..3000).all(|n| may_contain(&filter, hash(n))));
        let false_positives = (3000..103_000).filter(|n| may_contain(&filter, hash(*n))).count();
        assert!(false_positives < 1500, "{false_positives} of 100,000");
    }
}
