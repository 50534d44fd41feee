//! Standbys and drills. Both are restores, whose shards are loaded part by part.

use crate::{BeginRestore, LoadedShard};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

/// The largest body with a checkpoint, in bytes: the source's users and cluster map, in base64.
pub const CHECKPOINT_BYTES_MAX: usize = 16 << 20;

/// Bytes in base64.
#[derive(Clone, Default, JsonSchema)]
pub struct Opaque(#[schemars(with = "String")] pub Vec<u8>);

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Opaque, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Opaque).map_err(|_| de::Error::custom("it is not base64"))
    }
}

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Opaque({} bytes)", self.0.len())
    }
}

/// The state of a standby.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyStatus {
    /// The epoch of its follower.
    pub epoch: u32,
    /// The number of that follower's latest arrangement.
    pub arrangement: u64,
    /// Whether it is being promoted.
    pub promoting: bool,
    /// The age of its data in milliseconds. Only the list of restores has it, once the first load is complete.
    pub lag_ms: Option<u64>,
    /// The time of the source's latest erasure that it has applied, or 0.
    pub erased_ms: u64,
    /// The time of the latest erasure that was also purged from its files, or 0.
    pub purged_ms: u64,
}

/// Makes the caller the standby's only follower.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeOverStandby {
    /// A random number that identifies the caller.
    pub follower: u64,
    /// One more than the present epoch. With 1, the cluster becomes a standby.
    pub epoch: u32,
    /// The number that marks the source's backups.
    pub source: u64,
    /// Whether the caller will promote the standby.
    pub promotes: bool,
}

/// What the previous follower has saved.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyCheckpoint {
    /// The number of the standby's restore.
    pub restore: u32,
    /// Its position in the archive; empty before the first load is complete.
    pub position: Opaque,
    /// The source's users and cluster map.
    pub system: Opaque,
}

/// The namespaces and shards that a standby has from now on.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArrangeStandby {
    /// The caller's epoch.
    pub epoch: u32,
    /// Ascends within an epoch.
    pub number: u64,
    /// The namespaces and policies.
    pub restore: BeginRestore,
    /// The hidden shards that stay. The others are deleted, and missing ones begin empty.
    pub kept: Vec<KeptShard>,
}

/// A hidden shard that keeps its data.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeptShard {
    /// Its number.
    pub id: u32,
    /// Its first slot from now on. Without one, it only waits for its replacement to be loaded.
    pub first_slot: Option<u16>,
}

/// Makes a hidden shard refuse the parts of earlier followers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClaimStandbyShard {
    /// The caller's epoch. The shard's next part is this times 2^32, unless it has lost parts.
    pub epoch: u32,
    /// The shard as the checkpoint has it.
    pub shard: LoadedShard,
}

/// A new checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SaveStandby {
    /// The caller's epoch.
    pub epoch: u32,
    /// Ascends within an epoch.
    pub sequence: u64,
    /// The time of the standby's data, in milliseconds since the epoch.
    pub time_ms: u64,
    /// The time of the source's latest erasure that is applied. A later one than before starts a purge.
    pub erased_ms: u64,
    /// The position in the archive.
    pub position: Opaque,
    /// The source's users and cluster map; empty if they are unchanged.
    pub system: Opaque,
}

/// Asks to compare a page of a drill's shard with the shard that was backed up.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CompareDrill {
    /// The drill's shard.
    pub copy: u32,
    /// The serving shard.
    pub original: u32,
    /// Where the page begins; empty for the first.
    pub from: Opaque,
}

/// The result for one page.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ComparedPage {
    /// How many records are equal.
    pub equal: u64,
    /// The keys of the records that differ, or that only one shard has.
    pub different: Vec<Opaque>,
    /// The log index at which the serving shard was read.
    pub index: u64,
    /// Where the next page begins, unless this is the last.
    pub next: Option<Opaque>,
}
