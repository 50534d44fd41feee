//! What a follower stores in the standby, so that another one can resume or promote without reading the archive from its start.

use crate::Error;
use api::StandbyCheckpoint;
use backup::{Cursor, HistoryId, Plan};
use bytes::Bytes;
use cluster::ClusterMap;
use serde::{Deserialize, Serialize};
use shredding::IncompleteCollections;
use state::records::Kind;
use state::restore::outside_key;
use std::collections::{BTreeMap, BTreeSet};
use stdx::codec::{Put, Reader};
use storage::{Batch, Op};

/// A restore point that the standby has, with all that its promotion needs.
#[derive(Clone)]
pub struct Checkpoint {
    pub position: Position,
    /// The source's cluster map at that point.
    pub map: ClusterMap,
    pub system: SystemShard,
}

/// The part that changes with every step. It is stored as JSON; fields may be added.
#[derive(Clone, Serialize, Deserialize)]
pub struct Position {
    pub cursor: Cursor,
    /// The history that the shards were loaded from.
    #[serde(default, skip_serializing_if = "HistoryId::is_first")]
    pub history: HistoryId,
    /// By the source's shard, except its system shard.
    pub mirrors: BTreeMap<u32, Mirror>,
    /// Shards may have entries up to this time. They are consistent only if the cursor has reached it.
    pub sent_ms: u64,
    /// The time of the source's latest erasure that is applied.
    pub erased_ms: u64,
    /// Whether the shards were loaded with subject keys, and so derive their own counts and indexes.
    pub has_subject_keys: bool,
    /// How many keys were left out because they were shredded in part.
    pub incomplete_keys: u64,
    /// Whether a promotion has begun to finish the shards, which then take no more parts.
    pub is_final: bool,
}

/// The hidden shard that mirrors a shard of the source.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Mirror {
    pub shard: u32,
    /// The number of its next part.
    pub parts: u64,
    pub incomplete: IncompleteCollections,
}

/// The records of the source's system shard.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SystemShard(BTreeMap<Bytes, Bytes>);

impl SystemShard {
    pub fn apply(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                // Copied, because a slice would keep the whole object of the backup in memory.
                Op::Put(key, value) => drop(self.0.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))),
                Op::Delete(key) => drop(self.0.remove(key)),
                Op::DeleteRange(start, end) => self.0.retain(|key, _| key < start || key >= end),
            }
        }
    }

    /// Keeps only present values. The records must be those of a restore point.
    pub fn drop_history(&mut self) {
        let present: BTreeSet<_> = self.0.iter().filter_map(|(key, value)| outside_key(key, value)).collect();
        let history = [Kind::Former, Kind::Revision, Kind::Deleted, Kind::Notes, Kind::Restore].map(|kind| kind as u8);
        self.0.retain(|key, _| key.first().is_some_and(|kind| !history.contains(kind)) || present.contains(key));
    }

    pub fn records(&self) -> Batch {
        Batch { ops: self.0.iter().map(|(key, value)| Op::Put(key.clone(), value.clone())).collect() }
    }
}

impl Checkpoint {
    /// `None` before the first load is complete.
    pub fn decode(stored: StandbyCheckpoint) -> Result<Option<Checkpoint>, Error> {
        if stored.position.0.is_empty() {
            return Ok(None);
        }
        let read = || {
            let (mut r, mut system) = (Reader::new(stored.system.0.into()), SystemShard::default());
            let map = ClusterMap::from_json(&r.bytes().ok()?).ok()?;
            system.apply(&Batch::decode(&mut r).ok()?);
            Some(Checkpoint { position: serde_json::from_slice(&stored.position.0).ok()?, map, system })
        };
        let why = "this release cannot read the standby's checkpoint; use the release of its last follower";
        read().map(Some).ok_or_else(|| Error::Usage(why.to_owned()))
    }

    pub fn encode_position(&self) -> Vec<u8> {
        serde_json::to_vec(&self.position).expect("numbers and strings always have a JSON form")
    }

    pub fn encode_system(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_bytes(&self.map.to_json());
        self.system.records().encode(&mut out);
        out
    }

    /// Describes the restore point.
    pub fn plan(&self) -> Plan {
        self.position.cursor.plan(self.map.clone())
    }
}
