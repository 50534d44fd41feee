//! Changes replicas while no node runs, to make a clone: applies their logs, and restarts each as the only member of its group.
//!
//! As in a recovery, every entry of a log counts as committed: a replica learns of a commit later than the client does.

use crate::worker::entry::{Payload, Stamp};
use crate::worker::log_view::entry_from_log;
use access::Users;
use bytes::Bytes;
use cluster::ClusterMap;
use cluster::recovery::LogEnd;
use consensus::{EntryKind, Membership, Restored};
use state::coordination::Document;
use std::sync::Arc;
use stdx::{NodeId, ShardId};
use storage::log::{HardState, LogEntry, LogReader, Record, Recovered};
use storage::{Applied, Batch, Disk, EngineError, Replica, Store};

/// The bytes of entries or of a snapshot that are in memory at once.
const PIECE_BYTES: usize = 4 << 20;

/// A replica with its log.
pub struct LoggedReplica<'a, D: Disk> {
    /// Its applied state.
    pub replica: Arc<Replica>,
    /// Its last entry.
    pub end: LogEnd,
    log: &'a LogReader<D>,
}

impl<'a, D: Disk> LoggedReplica<'a, D> {
    /// `None` if the replica is missing, or a node would rebuild it from its peers.
    pub fn open(shard: ShardId, store: &Store, log: &'a LogReader<D>, recovered: &Recovered) -> Option<Self> {
        let (replica, group) = (store.replica(shard)?, recovered.groups.get(&shard)?);
        let Applied { index, term, .. } = replica.applied();
        if replica.damage().is_some() || !(1..=index).contains(&group.start.index) {
            return None;
        }
        // After a snapshot, the log may still be that of another history.
        let is_continued = log.term(shard, index).ok()? == Some(term);
        let (index, term) = if is_continued { (group.last.index, group.last.term) } else { (index, term) };
        Some(LoggedReplica { replica, end: LogEnd { term, index }, log })
    }

    /// The cluster map at the end of the system shard's log. The entries are applied in memory only.
    ///
    /// # Errors
    /// The log or the engine cannot be read.
    pub fn cluster_map(&self) -> Result<Option<ClusterMap>, EngineError> {
        self.replay(&self.replica, || Ok(()))?;
        let json = Document::Map.read(&self.replica.read())?;
        json.map(|json| ClusterMap::from_json(&json).map_err(EngineError::Damaged)).transpose()
    }

    /// Gives `store`, which may be the replica's own, the state at the end of the log. It is durable after the next flush.
    ///
    /// # Errors
    /// The log or an engine fails.
    pub fn copy_to(&self, store: &Store) -> Result<(), EngineError> {
        let target = store.create_replica(self.replica.shard(), Applied::default())?;
        if !Arc::ptr_eq(&target, &self.replica) {
            let snapshot = self.replica.snapshot()?;
            let mut install = target.begin_install(snapshot.applied().clone())?;
            loop {
                let chunk = snapshot.chunk(install.last_key().map(|key| &key[..]), PIECE_BYTES)?;
                install.write_chunk(chunk.pairs)?;
                if chunk.last {
                    break;
                }
            }
            install.finish()?;
        }
        self.replay(&target, || if store.needs_flush() { store.flush().map(drop) } else { Ok(()) })
    }

    fn replay(&self, target: &Replica, after_piece: impl Fn() -> Result<(), EngineError>) -> Result<(), EngineError> {
        let (shard, mut applied) = (target.shard(), target.applied());
        while applied.index < self.end.index {
            let read = self.log.entries(shard, applied.index + 1, self.end.index + 1, PIECE_BYTES as u64);
            let entries = read.map_err(|error| EngineError::Damaged(error.to_string()))?;
            assert!(!entries.is_empty(), "a log has its entries up to its end");
            let batches = entries.into_iter().filter_map(|entry| advance(&mut applied, entry).transpose());
            let batches: Vec<Batch> = batches.collect::<Result<_, _>>()?;
            target.apply(&batches, applied.clone())?;
            after_piece()?;
        }
        Ok(())
    }
}

/// Moves `applied` to the next entry, and returns that entry's effects. Changes of the membership have none.
fn advance(applied: &mut Applied, entry: LogEntry) -> Result<Option<Batch>, EngineError> {
    assert_eq!(entry.index, applied.index + 1, "entries are applied one after another");
    (applied.index, applied.term) = (entry.index, entry.term);
    let malformed = || EngineError::Damaged(format!("log entry {} does not decode", applied.index));
    let entry = entry_from_log(entry).map_err(|_| malformed())?;
    if entry.kind != EntryKind::Normal || entry.data.is_empty() {
        return Ok(None);
    }
    let Payload { stamp, batch, .. } = Payload::decode(entry.data).map_err(|_| malformed())?;
    applied.stamp_ms = match stamp {
        Stamp::Advance(time) => applied.stamp_ms.max(time.0),
        Stamp::Rewind(time) => time.0,
    };
    Ok(Some(batch))
}

/// Durably makes `store` that of the only node of `map`, and returns the first records of new logs. It can be repeated.
/// `users` replace those of the system shard if they are newer.
///
/// # Errors
/// Of the engine.
pub fn restart_alone(
    node: NodeId,
    store: &Store,
    map: &ClusterMap,
    users: Option<&Users>,
) -> Result<Vec<Record>, EngineError> {
    for replica in store.replicas().iter().filter(|replica| !map.shards.contains_key(&replica.shard().0)) {
        store.remove_replica(replica.shard())?;
    }
    let members = Membership::of_voters([node]);
    let (membership, (index, term)) = (members.encode(), Restored::initial_member(members).start);
    let mut records = Vec::new();
    for (shard, record) in map.shards.iter().map(|(id, record)| (ShardId(*id), record)) {
        assert!(record.created || store.replica(shard).is_some(), "only a new shard begins empty");
        let replica = store.create_replica(shard, Applied { index, term, ..Applied::default() })?;
        if shard == ShardId::SYSTEM {
            replace(&replica, Document::Map, map.to_json())?;
            let stored = Document::Users.read(&replica.read())?.and_then(|users| Users::peek_version(&users).ok());
            if let Some(users) = users.filter(|users| users.version() > stored.unwrap_or(0)) {
                replace(&replica, Document::Users, users.encode())?;
            }
        }
        let applied = Applied { membership: membership.clone(), ..replica.applied() };
        let Applied { index, term, .. } = applied;
        replica.apply(&[], applied)?;
        let state = HardState { term, vote: 0, commit: index };
        records.extend([Record::Start { shard, index, term }, Record::HardState { shard, state }]);
    }
    store.flush()?;
    Ok(records)
}

/// Replaces a document of the system shard, as one more entry would.
fn replace(system: &Replica, document: Document, encoded: Bytes) -> Result<(), EngineError> {
    let (batch, applied) = (document.replacement(&system.read(), encoded)?, system.applied());
    system.apply(&[batch], Applied { index: applied.index + 1, ..applied })
}
