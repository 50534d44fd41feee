//! The cluster's signing key. It signs checkpoints and certificates of erasure, whose texts differ in their first line.

use crate::checkpoint::PublicKey;
use crate::message::Seed;
use crate::text::Hex;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

/// An Ed25519 signature.
pub type Signature = Hex<64>;

/// The private key, ready to sign.
pub struct Signer {
    pair: Ed25519KeyPair,
    /// The public key.
    pub key: PublicKey,
    /// The cluster's name, a slash, and the first 16 digits of the public key.
    pub origin: String,
}

impl Signer {
    /// The signer of a cluster.
    #[must_use]
    pub fn new(seed: &Seed, cluster: &str) -> Signer {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed.0).expect("any 32 bytes are an Ed25519 private key");
        let mut key = PublicKey::default();
        key.0.copy_from_slice(pair.public_key().as_ref());
        Signer { pair, key, origin: format!("{cluster}/{}", &key.to_string()[..16]) }
    }

    /// Signs a text.
    #[must_use]
    pub fn sign(&self, text: &str) -> Signature {
        let mut signature = Signature::default();
        signature.0.copy_from_slice(self.pair.sign(text.as_bytes()).as_ref());
        signature
    }
}

/// Whether the holder of `key` made this signature of `text`.
#[must_use]
pub fn is_signed(key: &PublicKey, text: &str, signature: &Signature) -> bool {
    UnparsedPublicKey::new(&ED25519, key.0).verify(text.as_bytes(), &signature.0).is_ok()
}
