//! What each replica's log holds durably, rebuilt from the write sets that were synced. Log matching: two logs that hold
//! the same term at an index hold the same entries up to it. And nothing is committed that a majority does not hold.

use super::votes::Ballot;
use super::{Broken, Print};
use consensus::Restored;
use node::ShardHandle;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use stdx::{NodeId, ShardId, crc};
use storage::MemDisk;
use storage::log::{Damage, LogReader, Record, WriteSet};

/// Bytes of entries read at once when a process starts: more than any log of a simulation holds.
const READ_BYTES_MAX: u64 = 1 << 30;

/// The state of a process's logs at its start.
#[derive(Default)]
pub struct Recoveries {
    /// Each replica's log.
    pub replicas: Vec<Recovery>,
    /// The damage in each worker's log.
    pub damage: Vec<Vec<Damage>>,
}

/// A replica's log as found at a start.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The shard.
    pub shard: ShardId,
    /// Its applied index.
    pub applied: u64,
    /// The worker whose log it shares.
    worker: usize,
    /// It serves nothing before it is rebuilt.
    pub quarantined: bool,
    /// Its term and vote.
    pub ballot: Ballot,
    start: u64,
    entries: Vec<(u64, u32)>,
}

impl Recovery {
    /// Reads the log of a replica.
    pub fn of(handle: &ShardHandle, restored: &Restored, log: &LogReader<MemDisk>, worker: usize) -> Recovery {
        let (shard, start) = (handle.id, restored.start.0);
        let entries = log.entries(shard, start + 1, restored.last.0 + 1, READ_BYTES_MAX).unwrap_or_default();
        let entries = entries.iter().map(|e| (e.term, crc::crc32c(&e.data))).collect();
        let (quarantined, ballot) = (handle.is_quarantined(), (restored.hard_state.term, restored.hard_state.vote.0));
        Recovery { shard, applied: restored.applied, worker, quarantined, ballot, start, entries }
    }

    /// A replica without entries.
    #[cfg(test)]
    pub fn empty(shard: ShardId, ballot: Ballot, quarantined: bool) -> Recovery {
        Recovery { shard, applied: 1, worker: 0, quarantined, ballot, start: 1, entries: Vec::new() }
    }
}

/// The entries after `start`, with term and checksum.
#[derive(Clone, Default)]
struct ReplicaLog {
    start: u64,
    entries: VecDeque<(u64, u32)>,
}

impl ReplicaLog {
    fn last(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    fn get(&self, index: u64) -> Option<(u64, u32)> {
        self.entries.get(usize::try_from(index.checked_sub(self.start + 1)?).ok()?).copied()
    }

    fn put(&mut self, index: u64, entry: (u64, u32)) {
        if index <= self.start {
            return;
        }
        self.entries.truncate((index - self.start - 1) as usize);
        if index == self.last() + 1 {
            self.entries.push_back(entry);
        }
    }

    /// Whether it has every entry of `other` that follows its own start.
    fn covers(&self, other: &ReplicaLog) -> bool {
        (self.start.max(other.start) + 1..=other.last()).all(|index| self.get(index) == other.get(index))
    }

    fn begin_after(&mut self, index: u64, term: u64) {
        if index > self.last() || (index > self.start && self.get(index).is_some_and(|e| e.0 != term)) {
            self.entries.clear();
        } else {
            self.entries.drain(..(index.saturating_sub(self.start)) as usize);
        }
        self.start = self.start.max(index);
    }
}

/// The logs of all replicas.
#[derive(Default)]
pub struct Logs {
    logs: BTreeMap<(ShardId, NodeId), ReplicaLog>,
    /// The former logs of replicas that lost everything, until they continue from a snapshot. Their acknowledgements
    /// were truthful, and may still be on their way to the leader.
    lost: BTreeMap<(ShardId, NodeId), ReplicaLog>,
    /// The replicas that were created or rebuilt after the first start, so that their first record follows other records of the log.
    begun_anew: BTreeSet<(ShardId, NodeId)>,
    /// The damage that each node found at its latest start, by worker.
    known_damage: BTreeMap<NodeId, Vec<Vec<Damage>>>,
}

impl Logs {
    /// A process has started. A replica whose log is damaged may have lost acknowledged entries or a vote, so it must
    /// be quarantined.
    /// Damage of unknown ownership concerns all replicas of the log, but only at the start that first finds it. A replica whose log
    /// began anew may lie wholly after the damage; it must then still have every entry that was durable.
    pub fn recovered(&mut self, node: NodeId, found: &Recoveries) -> Result<(), Broken> {
        let is_restart = self.known_damage.contains_key(&node);
        let known = self.known_damage.insert(node, found.damage.clone()).unwrap_or_default();
        for replica in &found.replicas {
            let is_new = |damage: &Damage| known.get(replica.worker).is_none_or(|known| !known.contains(damage));
            let log = ReplicaLog { start: replica.start, entries: replica.entries.iter().copied().collect() };
            let key = (replica.shard, node);
            let is_spared =
                self.begun_anew.contains(&key) && self.logs.get(&key).is_some_and(|durable| log.covers(durable));
            let concerns = |damage: &Damage| match damage {
                Damage { shard: Some(shard), .. } => *shard == replica.shard,
                Damage { shard: None, .. } => is_new(damage) && !is_spared,
            };
            if !replica.quarantined && found.damage[replica.worker].iter().any(concerns) {
                return Err(format!("{node} goes on with the log of {}, which is damaged", replica.shard));
            }
            // Booting discards or begins such a log, in a write that `durable` does not see.
            if (replica.quarantined && log.last() == 0) || (is_restart && !self.logs.contains_key(&key)) {
                self.begun_anew.insert(key);
            }
            self.logs.insert(key, log);
        }
        Ok(())
    }

    /// These changes were synced.
    pub fn durable(&mut self, node: NodeId, set: &WriteSet) {
        for record in &set.records {
            let replica = (record.shard(), node);
            let log = self.logs.entry(replica).or_default();
            match record {
                Record::Entries { entries, .. } => {
                    entries.iter().for_each(|e| log.put(e.index, (e.term, crc::crc32c(&e.data))));
                }
                Record::Start { index, term, .. } => {
                    log.begin_after(*index, *term);
                    self.lost.remove(&replica);
                }
                Record::Remove { .. } => {
                    self.lost.insert(replica, std::mem::take(log));
                    self.begun_anew.insert(replica);
                }
                Record::HardState { .. } => {}
            }
        }
    }

    /// The term of an entry in a node's log.
    pub fn term(&self, node: NodeId, shard: ShardId, index: u64) -> Option<u64> {
        Some(self.logs.get(&(shard, node))?.get(index)?.0)
    }

    /// The last index that a node's log holds.
    pub fn last(&self, node: NodeId, shard: ShardId) -> u64 {
        self.logs.get(&(shard, node)).map_or(0, ReplicaLog::last)
    }

    /// The range of each log of a shard, such as `n1 (5, 9]`.
    pub fn describe(&self, shard: ShardId) -> String {
        let logs = self.logs.range((shard, NodeId(0))..=(shard, NodeId(u64::MAX)));
        Vec::from_iter(logs.map(|((_, node), log)| format!("{node} ({}, {}]", log.start, log.last()))).join(", ")
    }

    /// Whether the log of `node` holds the entry, or begins after it, or did so when it was lost.
    pub fn holds(&self, node: NodeId, shard: ShardId, entry: &Print) -> bool {
        let replica = (shard, node);
        let mut found = self.logs.get(&replica).into_iter().chain(self.lost.get(&replica));
        found.any(|l| entry.index <= l.start || l.get(entry.index).is_some_and(|e| e.0 == entry.term))
    }

    /// Log matching, over all pairs.
    pub fn match_each_other(&self) -> Result<(), Broken> {
        for ((shard, node), log) in &self.logs {
            for ((_, other), theirs) in self.logs.range((*shard, NodeId(node.0 + 1))..=(*shard, NodeId(u64::MAX))) {
                let (low, high) = (log.start.max(theirs.start) + 1, log.last().min(theirs.last()));
                let agree = (low..=high).rev().find(|i| log.get(*i).map(|e| e.0) == theirs.get(*i).map(|e| e.0));
                let Some(agree) = agree else { continue };
                if let Some(index) = (low..=agree).find(|i| log.get(*i) != theirs.get(*i)) {
                    return Err(format!(
                        "the logs of {shard} on {node} and {other} agree at {agree} and differ at {index}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Drops the logs of a node that is lost for good.
    pub fn remove_node(&mut self, node: NodeId) {
        self.logs.retain(|(_, holder), _| *holder != node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::log::LogEntry;

    const SHARD: ShardId = ShardId(1);

    fn write(logs: &mut Logs, node: u64, first: u64, terms: &[u64]) {
        let entries = (first..)
            .zip(terms)
            .map(|(index, term)| LogEntry { term: *term, index, kind: 0, data: format!("{index}").into() })
            .collect();
        logs.durable(NodeId(node), &WriteSet { records: vec![Record::Entries { shard: SHARD, entries }] });
    }

    #[test]
    fn logs_that_agree_at_an_index_agree_below() {
        let mut logs = Logs::default();
        write(&mut logs, 1, 1, &[1, 1, 2]);
        write(&mut logs, 2, 1, &[1, 1, 1]);
        assert_eq!(logs.match_each_other(), Ok(()));
        write(&mut logs, 2, 3, &[2, 2]);
        assert_eq!(logs.match_each_other(), Ok(()));
        write(&mut logs, 3, 1, &[1, 2, 2]);
        assert!(logs.match_each_other().is_err_and(|why| why.contains("agree at 3 and differ at 2")));
    }

    #[test]
    fn what_was_confirmed_counts_until_the_replica_is_built_anew() {
        let mut logs = Logs::default();
        write(&mut logs, 1, 1, &[1, 1]);
        let lose = WriteSet { records: vec![Record::Remove { shard: SHARD }] };
        logs.durable(NodeId(1), &lose);
        let entry = |index| Print { index, term: 1, sum: 0 };
        assert!(logs.holds(NodeId(1), SHARD, &entry(2)) && !logs.holds(NodeId(1), SHARD, &entry(3)));
        assert_eq!(logs.last(NodeId(1), SHARD), 0);
        logs.durable(NodeId(1), &WriteSet { records: vec![Record::Start { shard: SHARD, index: 1, term: 1 }] });
        assert!(!logs.holds(NodeId(1), SHARD, &entry(2)));
    }

    #[test]
    fn a_replica_with_a_damaged_log_must_be_fenced() {
        let mut logs = Logs::default();
        let mut start = |owners: &[Option<ShardId>], quarantined| {
            let replica = Recovery::empty(SHARD, (1, 0), quarantined);
            let damage =
                (0..).zip(owners).map(|(offset, shard)| Damage { shard: *shard, segment: 1, offset }).collect();
            logs.recovered(NodeId(1), &Recoveries { replicas: vec![replica], damage: vec![damage] })
        };
        assert_eq!(start(&[], false), Ok(()));
        assert_eq!(start(&[Some(SHARD)], true), Ok(()));
        assert!(start(&[Some(SHARD)], false).is_err());
        assert_eq!(start(&[None], true), Ok(()));
        assert_eq!(start(&[None], false), Ok(()), "it was rebuilt after that damage");
        assert!(start(&[None, None], false).is_err());
    }
}
