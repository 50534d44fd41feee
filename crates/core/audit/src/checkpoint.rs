//! Signed checkpoints. The signature is Ed25519 over these lines, each ended by `\n`:
//!
//! ```text
//!   polder-audit-checkpoint-v1
//!   ORIGIN
//!   TIME
//!   BASE_SEQ BASE_HASH
//!   HEAD_SEQ HEAD_HASH
//! ```

use crate::chain::{Hash, Position};
use crate::message::Seed;
use crate::signer::{Signer, is_signed};
use crate::text::{Hex, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::WallMs;

/// The size of an Ed25519 private key.
pub const SEED_BYTES: usize = 32;

/// An Ed25519 public key.
pub type PublicKey = Hex<32>;

/// The signed statement that, at `time`, the log held the records after `base_seq` up to `head_seq`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AuditCheckpoint")]
pub struct Checkpoint {
    #[serde(rename = "type")]
    tag: Tag,
    /// The cluster's name, a slash, and the first 16 digits of the public key.
    pub origin: String,
    /// When it was signed.
    pub time: Time,
    /// The last record that retention has removed, or 0.
    pub base_seq: u64,
    /// The hash of that record.
    pub base_hash: Hash,
    /// The last committed record.
    pub head_seq: u64,
    /// The hash of that record.
    pub head_hash: Hash,
    /// The Ed25519 signature.
    pub signature: Hex<64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum Tag {
    Checkpoint,
}

impl Checkpoint {
    /// Signs a checkpoint. Also returns the public key.
    pub(crate) fn sign(
        seed: &Seed,
        cluster: &str,
        base: Position,
        head: Position,
        now: WallMs,
    ) -> (Checkpoint, PublicKey) {
        let signer = Signer::new(seed, cluster);
        let mut checkpoint = Checkpoint {
            tag: Tag::Checkpoint,
            origin: signer.origin.clone(),
            time: Time(now),
            base_seq: base.seq,
            base_hash: base.hash,
            head_seq: head.seq,
            head_hash: head.hash,
            signature: Hex::default(),
        };
        checkpoint.signature = signer.sign(&checkpoint.signed_text());
        (checkpoint, signer.key)
    }

    /// Whether the holder of `key` signed it.
    #[must_use]
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        is_signed(key, &self.signed_text(), &self.signature)
    }

    /// The position before the first record that the log held.
    #[must_use]
    pub fn base(&self) -> Position {
        Position { seq: self.base_seq, hash: self.base_hash }
    }

    /// The position of the last record.
    #[must_use]
    pub fn head(&self) -> Position {
        Position { seq: self.head_seq, hash: self.head_hash }
    }

    /// One line of JSON, without its line break.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and strings always have a JSON form")
    }

    fn signed_text(&self) -> String {
        let Checkpoint { origin, time, base_seq, base_hash, head_seq, head_hash, .. } = self;
        format!("polder-audit-checkpoint-v1\n{origin}\n{time}\n{base_seq} {base_hash}\n{head_seq} {head_hash}\n")
    }
}
