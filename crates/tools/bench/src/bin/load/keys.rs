//! Keys and values: the same for every server. Keys have redis-benchmark's names, so that it reads what a fill wrote.

use stdx::Rng;

/// A key's name has twelve digits.
pub const KEYS_MAX: u64 = 1_000_000_000_000;

/// Draws keys uniformly from a key space, and values that do not compress. The same seed always draws the same.
pub struct Keys {
    count: u64,
    value: Vec<u8>,
    rng: Rng,
}

impl Keys {
    /// Keys with numbers below `count`, and values of `size` bytes.
    pub fn new(count: u64, size: usize, seed: u64) -> Keys {
        Keys { count, value: vec![0; size], rng: Rng::new(seed) }
    }

    /// The number of a random key.
    pub fn number(&mut self) -> u64 {
        self.rng.below(self.count)
    }

    /// The key with a number.
    pub fn name(mut number: u64) -> [u8; 16] {
        let mut name = *b"key:000000000000";
        for digit in name["key:".len()..].iter_mut().rev() {
            *digit += (number % 10) as u8;
            number /= 10;
        }
        name
    }

    /// A random value of printable bytes.
    pub fn value(&mut self) -> &[u8] {
        for chunk in self.value.chunks_mut(8) {
            let printable = (self.rng.next_u64() & u64::from_le_bytes([0x3F; 8])) + u64::from_le_bytes([b'0'; 8]);
            chunk.copy_from_slice(&printable.to_le_bytes()[..chunk.len()]);
        }
        &self.value
    }
}
