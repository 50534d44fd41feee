//! A running node's [`Ledger`]: it notes the votes that arrive, saves and announces this node's record, and judges each link.
//!
//! The rules are in `cluster::directories`. A gateway has no data directory, and so no witness: it has `Peers::followed` instead.

use crate::datadir::save_ledger;
use crate::link::{LinkError, RetryLog};
use crate::{End, Node, clock, tasks};
use cluster::PeerMessage;
use cluster::directories::{DirectoryRecord, Ledger, Meeting, Testimony, is_vote};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::{NodeId, ShardId, ShardMap};
use tokio::sync::{Notify, watch};

/// The least time between two saves, each of which costs two syncs. A copy that is younger than this when its node stops may go unnoticed.
const SAVE_PAUSE: Duration = Duration::from_millis(500);
/// How often the ledger is compared with the replicas when no vote arrives.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// See the module.
pub struct Witness {
    ledger: Mutex<Ledger>,
    /// Counts the saves. Links note each shard's votes once between two.
    round: AtomicU64,
    changed: Notify,
    /// Set once a peer has shown that this node's directory is outdated. It ends all outbound links.
    is_outdated: watch::Sender<bool>,
    /// Held during a save.
    saver: Mutex<Saver>,
}

#[derive(Default)]
struct Saver {
    /// The applied index of each shard whose only replica is here, and which so has no votes to note.
    alone: BTreeMap<ShardId, u64>,
    announced: Option<DirectoryRecord>,
    log: RetryLog,
}

impl Witness {
    /// Takes over the ledger whose epoch this process has begun.
    #[must_use]
    pub fn new(ledger: Ledger) -> Arc<Witness> {
        let (round, changed, is_outdated, saver) = Default::default();
        Arc::new(Witness { ledger: Mutex::new(ledger), round, changed, is_outdated, saver })
    }

    /// The job that saves the ledger when it has changed.
    pub async fn keep((witness, node): (Arc<Witness>, Arc<Node>)) {
        loop {
            if witness.clone().save(node.clone()).await {
                tokio::time::sleep(SAVE_PAUSE).await;
            }
            let _ = tokio::time::timeout(REVIEW_INTERVAL, witness.changed.notified()).await;
        }
    }

    /// Saves the ledger, and announces this node's record. Returns whether there was anything to save.
    pub async fn save(self: Arc<Self>, node: Arc<Node>) -> bool {
        tasks::blocking(move || {
            let mut saver = self.saver.lock();
            let Some(next) = self.next_ledger(&node, &mut saver.alone) else { return false };
            if let Err(error) = save_ledger(&node.config.data_dir, &next) {
                if saver.log.should_log(&error.to_string(), clock::now()) {
                    tracing::warn!(%error, "the lineage could not be saved; copies of this node may go unnoticed meanwhile");
                }
                self.ledger.lock().retry();
                return true;
            }
            self.ledger.lock().confirm(&next);
            if saver.announced.replace(next.own().clone()).as_ref() != Some(next.own()) {
                let announcement = self.announcement();
                node.membership.others().into_iter().for_each(|peer| node.peers.send(peer, announcement.clone()));
            }
            true
        })
        .await
    }

    fn next_ledger(&self, node: &Node, alone: &mut BTreeMap<ShardId, u64>) -> Option<Ledger> {
        let table = node.shared.table();
        let is_alone = |id: &ShardId| table.map.shards.get(&id.0).is_some_and(|shard| shard.replicas == [node.id.0]);
        let has_witnesses = table.map.stateful_nodes().any(|id| id != node.id.0);
        let applied = table.shards.iter().filter(|(id, _)| has_witnesses && is_alone(id));
        let before = std::mem::replace(alone, applied.map(|(id, handle)| (*id, handle.applied())).collect());
        let mut ledger = self.ledger.lock();
        for (shard, _) in alone.iter().filter(|(shard, index)| before.get(shard).is_some_and(|was| was != *index)) {
            ledger.note_vote(None, *shard, &table.map);
        }
        ledger.review(&table.map, |shard| table.has_intact_replica(shard));
        self.round.fetch_add(1, Relaxed);
        ledger.advanced(clock::wall())
    }

    /// The first message of each link.
    pub(super) fn announcement(&self) -> PeerMessage {
        PeerMessage::Directory { record: self.ledger.lock().own().encode() }
    }

    /// The ledger as it is now.
    pub(super) fn ledger(&self) -> Ledger {
        self.ledger.lock().clone()
    }

    /// Judges a peer's answer. `before` is the ledger from before the handshake. An outdated directory restarts the node.
    pub(super) fn meet(&self, node: &Node, before: Ledger, answer: &Testimony) -> Result<(), LinkError> {
        let ours = before.with_own(self.ledger.lock().own().clone());
        let (meeting, is_forked) = (ours.meet(answer), ours.is_fork_of(&answer.ledger));
        self.ledger.lock().note_side(&answer.ledger, is_forked);
        match meeting {
            Meeting::Agreed => Ok(()),
            Meeting::PeerOutdated if is_forked => Err(LinkError::Forked),
            Meeting::PeerOutdated => Err(LinkError::PeerOutdated),
            Meeting::Forked => Err(LinkError::Forked),
            Meeting::Outdated => {
                self.is_outdated.send_replace(true);
                node.lifecycle.end(End::Outdated);
                Err(LinkError::OutdatedDirectory)
            }
        }
    }

    /// Whether a peer was on another side of a fork when it last answered, also before a restart of this node.
    pub(super) fn was_forked(&self, peer: NodeId) -> bool {
        self.ledger.lock().was_forked(peer)
    }

    /// Completes once this node's directory is known to be outdated.
    pub(super) async fn outdated(&self) {
        // The sender is a field of `self`.
        let _ = self.is_outdated.subscribe().wait_for(|is_outdated| *is_outdated).await;
    }
}

/// Notes the announcements and votes of one inbound link.
pub(super) struct Observer {
    witness: Arc<Witness>,
    peer: NodeId,
    round: u64,
    /// Rises with each round, and with each announcement of the peer.
    period: u64,
    /// The period in which each shard's votes were last noted.
    noted: ShardMap<u64>,
}

impl Observer {
    pub fn new(witness: Arc<Witness>, peer: NodeId) -> Observer {
        Observer { witness, peer, round: 0, period: 1, noted: ShardMap::default() }
    }

    /// To be called before the message takes effect.
    pub fn observe(&mut self, node: &Node, message: &PeerMessage) {
        match message {
            PeerMessage::Raft { shard, message } if is_vote(message) => {
                let round = self.witness.round.load(Relaxed);
                self.period += u64::from(std::mem::replace(&mut self.round, round) != round);
                if self.noted.get(shard) == Some(&self.period) {
                    return;
                }
                let map = &node.shared.table().map;
                self.witness.ledger.lock().note_vote(Some(self.peer), *shard, map);
                // The peer chooses the ID, so only shards of the map are kept.
                let exists = |id: &ShardId| map.shards.contains_key(&id.0);
                if exists(shard) && self.noted.insert(*shard, self.period).is_none() {
                    self.noted.retain(|id, _| exists(id));
                }
            }
            PeerMessage::Directory { record } => {
                // A record that does not decode comes from a later release.
                let Ok(record) = DirectoryRecord::decode(record.clone()) else { return };
                self.witness.ledger.lock().witness(self.peer, record);
                self.period += 1;
            }
            _ => return,
        }
        self.witness.changed.notify_one();
    }
}
