//! Argon2id hashes of passwords, written as PHC strings: `$argon2id$v=19$m=19456,t=2,p=1$SALT$HASH`.

use crate::password::Digest;
use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::fmt;

pub(crate) const PREFIX: &str = "$argon2id$";

/// The bytes of a new hash's salt.
pub const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// The costs of a new hash: 19 MiB and two passes.
const COSTS: Costs = Costs { memory_kib: 19 * 1024, passes: 2, lanes: 1 };
/// The highest costs of an imported hash. They bound the memory and time of a login.
const COSTS_MAX: Costs = Costs { memory_kib: 64 * 1024, passes: 10, lanes: 8 };

#[derive(Clone, Copy, PartialEq, Eq)]
struct Costs {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

/// A salted Argon2id hash. Computing and verifying one takes tens of milliseconds.
#[derive(Clone, PartialEq, Eq)]
pub struct SlowHash {
    costs: Costs,
    salt: Vec<u8>,
    hash: Vec<u8>,
}

impl SlowHash {
    /// Hashes a password with a random salt; `None` if it is too long for Argon2.
    #[must_use]
    pub fn new(password: &[u8], salt: [u8; SALT_BYTES]) -> Option<SlowHash> {
        let blank = SlowHash { salt: salt.into(), ..SlowHash::decoy() };
        Some(SlowHash { hash: blank.compute(password)?, ..blank })
    }

    /// A hash that no known password has, and that takes as long to verify as a new one.
    #[must_use]
    pub fn decoy() -> SlowHash {
        SlowHash { costs: COSTS, salt: vec![0; SALT_BYTES], hash: vec![0; HASH_BYTES] }
    }

    /// Reads a PHC string; `None` if it is malformed or too costly.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<SlowHash> {
        let rest = str::from_utf8(text).ok()?.strip_prefix(PREFIX)?.strip_prefix("v=19$m=")?;
        let (memory, rest) = rest.split_once(",t=")?;
        let (passes, rest) = rest.split_once(",p=")?;
        let (lanes, rest) = rest.split_once('$')?;
        let (salt, hash) = rest.split_once('$')?;
        let cost = |text: &str, max| text.parse().ok().filter(|cost| *cost <= max);
        let costs = Costs {
            memory_kib: cost(memory, COSTS_MAX.memory_kib)?,
            passes: cost(passes, COSTS_MAX.passes)?,
            lanes: cost(lanes, COSTS_MAX.lanes)?,
        };
        let bytes = |text, min| STANDARD_NO_PAD.decode(text).ok().filter(|bytes| (min..=64).contains(&bytes.len()));
        let parsed = SlowHash { costs, salt: bytes(salt, 8)?, hash: bytes(hash, 16)? };
        parsed.params().map(|_| parsed)
    }

    /// Whether this is the hash of `password`.
    #[must_use]
    pub fn verify(&self, password: &[u8]) -> bool {
        self.compute(password).is_some_and(|hash| Digest::of(&hash).matches(&Digest::of(&self.hash)))
    }

    fn params(&self) -> Option<Params> {
        Params::new(self.costs.memory_kib, self.costs.passes, self.costs.lanes, Some(self.hash.len())).ok()
    }

    fn compute(&self, password: &[u8]) -> Option<Vec<u8>> {
        let mut hash = vec![0; self.hash.len()];
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, self.params()?);
        argon2.hash_password_into(password, &self.salt, &mut hash).ok().map(|()| hash)
    }
}

impl fmt::Display for SlowHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Costs { memory_kib, passes, lanes } = self.costs;
        let (salt, hash) = (STANDARD_NO_PAD.encode(&self.salt), STANDARD_NO_PAD.encode(&self.hash));
        write!(f, "{PREFIX}v=19$m={memory_kib},t={passes},p={lanes}${salt}${hash}")
    }
}

impl fmt::Debug for SlowHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SlowHash")
    }
}

#[cfg(test)]
mod tests {
    use super::SlowHash;

    /// From the test suite of the reference implementation: "password" with the salt "somesalt".
    const REFERENCE: &str = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";

    #[test]
    fn hashes_are_those_of_the_reference_implementation() {
        let hash = SlowHash::parse(REFERENCE.as_bytes()).unwrap();
        assert!(hash.verify(b"password") && !hash.verify(b"Password"));
        assert_eq!(hash.to_string(), REFERENCE);
        let new = SlowHash::new(b"secret", [7; 16]).unwrap();
        assert!(SlowHash::parse(new.to_string().as_bytes()).unwrap().verify(b"secret"));
    }

    #[test]
    fn malformed_and_costly_hashes_are_refused() {
        for (from, to) in [("m=256", "m=65537"), ("m=256", "m=1"), ("t=2", "t=11"), ("p=1", "p=0"), ("id$", "i$")] {
            assert_eq!(SlowHash::parse(REFERENCE.replace(from, to).as_bytes()), None, "{to}");
        }
    }
}
