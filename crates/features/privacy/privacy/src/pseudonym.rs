//! Keyed pseudonyms. A plain hash of a name could be reversed by guessing.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;

/// The secret from which pseudonyms are derived.
#[derive(Clone)]
pub struct PseudonymKey(pub [u8; 32]);

/// The first half of a subject's HMAC-SHA-256. Shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Pseudonym(pub u128);

impl PseudonymKey {
    /// The pseudonym of a subject.
    #[must_use]
    pub fn pseudonym(&self, subject: &[u8]) -> Pseudonym {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes a key of any length");
        mac.update(subject);
        Pseudonym(mac.finalize().into_bytes().iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte)))
    }
}

impl fmt::Display for Pseudonym {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_pseudonym() {
        assert_eq!(PseudonymKey([7; 32]).pseudonym(b"ada").to_string(), "cf2f093f9c4c3f3969cc06a6934eecd4");
    }
}
