//! The control messages of a restore: a step in JSON, and a binary payload.

use super::Publication;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::crc::crc32c;

/// A message to the leader of a shard. Every one can be repeated. The payload holds data or secrets, so `Debug` shows only its size.
#[derive(Clone, PartialEq, Eq)]
pub struct RestoreMessage {
    /// What to do.
    pub step: RestoreStep,
    /// See each step.
    pub payload: Bytes,
}

/// What a [`RestoreMessage`] asks for. The steps that only standbys and drills take need `Feature::Standbys`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum RestoreStep {
    /// To a hidden shard: appends a part if it is the next one. The payload is a sequence of encoded `storage::Batch`es.
    ///
    /// The reply is the number of the next part. The parts before that are committed, except one that this message has appended.
    /// An empty payload appends nothing, and so waits for the last part.
    Load {
        /// The part's number, from 0.
        part: u64,
    },
    /// To a standby's shard: as `Load`, for whole log entries that lack their derived records.
    ///
    /// The reply is this part's number while the one before is being applied.
    LoadRedacted {
        /// The part's number.
        part: u64,
    },
    /// To a standby's shard: skips to [`RestoreMessage::first_part`], so that no part of an earlier follower is the next one.
    ///
    /// The reply is the number of the next part.
    Claim {
        /// The follower's epoch.
        epoch: u32,
        /// A shard with fewer parts has lost data, and does not skip.
        parts: u64,
    },
    /// To a standby's shard: asks for the index of its last applied entry.
    AppliedIndex,
    /// To the system shard: reads or changes the checkpoint of the standby with this restore.
    Checkpoint(u32, CheckpointStep),
    /// To a drill's shard or its original: asks for a `state::restore::DigestPage`. The payload is its first key.
    Digest,
    /// To a hidden shard: asks for the logical size of a page of its records. The payload is a cursor, at first empty. Needs
    /// `Feature::RestoreQuotas`.
    ///
    /// The reply is the bytes and the next cursor, which is empty after the last page; or nil if the sender has to ask again.
    Measure,
    /// To a hidden shard: makes the loaded records those of a shard of this cluster. The payload is a new secret for etcd auth tokens.
    ///
    /// The reply is a log index at which the shard is complete, or 0 if the sender has to ask again.
    Finish {
        /// How many parts the shard must have.
        parts: u64,
        /// The time of the restored state, in milliseconds since the epoch.
        time_ms: u64,
        /// The revision of the etcd namespace that is replaced.
        replaced_revision: i64,
    },
    /// To a visible shard: asks whether it holds data. The reply is 1 or 0.
    Inspect,
    /// To a shard that is about to be replaced: it serves no request until the restore has ended.
    ///
    /// The reply is its etcd revision, or nil if it holds data and must be empty. In that case it is not sealed.
    Seal {
        /// The restore.
        restore: u32,
        /// Whether it may hold data.
        replace: bool,
    },
    /// To a sealed etcd shard: asks for a page of its sessions, users and roles. The payload is a cursor, at first empty.
    /// Needs `Feature::KeptRevocations`, as does the next.
    ReadCredentials,
    /// To a hidden etcd shard that has all its parts: revokes what the page in the payload lacks. The reply is the next cursor, or nil
    /// after the last page.
    KeepRevocations,
    /// To the system shard: the client of this restore is still there.
    Renew(u32),
    /// To the system shard: publishes a restore, and imports users in the same log entry. The payload is an encoded `access::Users`.
    Publish {
        /// The change of the cluster map.
        publication: Publication,
        /// `None` leaves the users alone.
        users: Option<UserImport>,
    },
}

/// What to do with a standby's checkpoint; see `state::restore::checkpoint`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum CheckpointStep {
    /// Reads it, and refuses earlier followers from then on.
    Fence {
        /// The follower's epoch.
        epoch: u32,
    },
    /// Replaces it with the payload.
    Save {
        /// The follower's epoch.
        epoch: u32,
        /// Ascends within an epoch.
        sequence: u64,
        /// The time of the standby's data.
        time_ms: u64,
    },
    /// Asks for that time.
    Time,
    /// Deletes it.
    Clear,
}

/// How the users of a backup are merged into the cluster's; see `access::Users::import`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserImport {
    /// Whether users and roles of the same name are replaced.
    pub replace: bool,
    /// The name of the user who restores.
    pub caller: Vec<u8>,
}

impl RestoreMessage {
    /// In the admin API a part's records follow its number (8 bytes) and their CRC-32C (4 bytes), both little-endian.
    pub const PART_HEADER_BYTES: usize = 12;
    /// This bit in the header's number asks for [`RestoreStep::LoadRedacted`].
    pub const REDACTED: u64 = 1 << 63;

    /// The number of the first part that a standby's follower sends to a shard that it has claimed.
    #[must_use]
    pub fn first_part(epoch: u32) -> u64 {
        u64::from(epoch) << 32
    }

    /// Fills in the header of a part, for which `body` begins with space.
    pub fn frame_part(part: u64, body: &mut [u8]) {
        let (header, records) = body.split_at_mut(RestoreMessage::PART_HEADER_BYTES);
        header[..8].copy_from_slice(&part.to_le_bytes());
        header[8..].copy_from_slice(&crc32c(records).to_le_bytes());
    }

    /// The message that loads a framed part.
    ///
    /// # Errors
    /// The part is cut or damaged.
    pub fn of_part(body: Bytes) -> Result<RestoreMessage, DecodeError> {
        let mut r = Reader::new(body);
        let (part, checksum, payload) = (r.u64()?, r.u32()?, r.take(r.remaining())?);
        if crc32c(&payload) != checksum {
            return Err(DecodeError::Malformed("checksum"));
        }
        let step = match part.checked_sub(RestoreMessage::REDACTED) {
            Some(part) => RestoreStep::LoadRedacted { part },
            None => RestoreStep::Load { part },
        };
        Ok(RestoreMessage { step, payload })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_bytes(&serde_json::to_vec(&self.step).expect("numbers and lists always have a JSON form"));
        out.extend_from_slice(&self.payload);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<RestoreMessage, DecodeError> {
        let step = serde_json::from_slice(&r.bytes()?).map_err(|_| DecodeError::Malformed("step of a restore"))?;
        Ok(RestoreMessage { step, payload: r.take(r.remaining())? })
    }
}

impl From<RestoreStep> for RestoreMessage {
    fn from(step: RestoreStep) -> RestoreMessage {
        RestoreMessage { step, payload: Bytes::new() }
    }
}

impl fmt::Debug for RestoreMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RestoreMessage({:?}, {} bytes)", self.step, self.payload.len())
    }
}
