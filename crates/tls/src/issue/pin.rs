//! Fingerprints of certificates.

use super::hex;
use std::fmt;

/// The SHA-256 of a certificate's DER form. A join token carries that of the cluster's CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin(pub [u8; 32]);

impl Pin {
    /// The fingerprint of a certificate.
    #[must_use]
    pub fn of(der: &[u8]) -> Pin {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, der).as_ref());
        Pin(bytes)
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}
