//! One exchange of liveness per pair of nodes, whatever the number of shards: who is heard, who leads what, whose cluster map and users
//! are newer, and who is slow. Why silence has a fixed limit: docs/adr/0018-silence-is-measured-by-the-election-timeout.md.

mod clocks;
mod health;
mod judge;
mod map_sync;
mod marks;
mod meter;
mod round_trips;

pub use health::{Health, LogTimes};

use crate::routes::Shared;
use crate::time::{ClusterClock, Sample};
use crate::users::KnownUsers;
use access::Users;
use cluster::health::RoundTrips;
use cluster::{ClusterMap, Eligibility, HealthSample, PeerMessage};
use judge::Judge;
use map_sync::MapSync;
use meter::Meter;
use round_trips::{Comparison, is_refresh_due};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use telemetry::Histogram;

/// Every so many exchanges the complete list of led shards is sent, in case a change was lost.
const FULL_EVERY: u64 = 10;

/// What liveness found out.
#[derive(Debug)]
pub enum LivenessOutput {
    /// Send to a peer.
    Send(NodeId, PeerMessage),
    /// Nothing was heard from a node for the whole timeout: groups it led must start ticking again.
    Silent(NodeId),
    /// A node is heard again.
    Heard(NodeId),
    /// A peer has a newer map.
    NewMap(Arc<ClusterMap>),
    /// A peer knows newer users.
    NewUsers(Arc<Users>),
    /// Some shard's leader changed as seen from here.
    LeadersChanged,
    /// A node, possibly this one, became fit to lead, or unfit.
    Eligibility(NodeId, Eligibility),
}

#[derive(Debug, Default)]
struct Peer {
    heard_at: Option<Mono>,
    /// How long nothing came, as far as this process ran: what came while it stood still is read after the next tick.
    silence: Duration,
    heard: bool,
    link: bool,
    /// What it said last, by its clock, and when that was heard.
    their_sent_at: u64,
    their_sent_heard: Mono,
    told: Vec<(ShardId, u64)>,
    /// When the latest of what it answered was sent, and for how long nothing later was answered.
    answered: u64,
    unanswered: Duration,
    /// The latest ones, and all since this process began.
    round_trips: Meter,
    all_round_trips: Arc<Histogram>,
    health_sample: Option<Arc<HealthSample>>,
    /// Whether it was sent this node's round trips on the current link, and since their last significant change.
    has_round_trips: bool,
    eligibility: Eligibility,
    fitness_since: Mono,
    map_version: u64,
}

/// The liveness of every other node, as seen from this one.
#[derive(Debug)]
pub struct Liveness {
    shared: Arc<Shared>,
    users: Arc<KnownUsers>,
    timeout: Duration,
    peers: BTreeMap<NodeId, Peer>,
    ticked_at: Option<Mono>,
    /// When the latest heartbeats were sent.
    sent: VecDeque<Mono>,
    round: u64,
    syncs: Meter,
    free_bytes: u64,
    /// This node's round trips at their last significant change.
    announced: Arc<RoundTrips>,
    comparison: Comparison,
    judge: Judge,
    map_sync: MapSync,
    clock: ClusterClock,
    /// For how many heartbeats this node has led each shard, while it has not synchronised.
    rounds_led: BTreeMap<ShardId, u32>,
    /// What the shell says of this node.
    condition: Eligibility,
    /// Whether others lead better than this node.
    impaired: bool,
    /// What follows from both.
    eligibility: Eligibility,
    fitness_since: Mono,
}

impl Liveness {
    /// Watches `peers`; a node is silent when nothing was heard from it for `timeout`.
    #[must_use]
    pub fn new(
        shared: Arc<Shared>,
        users: Arc<KnownUsers>,
        peers: impl IntoIterator<Item = NodeId>,
        timeout: Duration,
    ) -> Liveness {
        let peers = peers.into_iter().map(|id| (id, Peer::default())).collect();
        Liveness {
            map_sync: MapSync::new(shared.table().map.clone(), timeout / 2),
            clock: ClusterClock::new(shared.node, timeout),
            rounds_led: BTreeMap::new(),
            shared,
            users,
            timeout,
            peers,
            ticked_at: None,
            sent: VecDeque::new(),
            round: 0,
            syncs: Meter::default(),
            free_bytes: 0,
            announced: Arc::default(),
            comparison: Comparison::default(),
            judge: Judge::default(),
            condition: Eligibility::Eligible,
            impaired: false,
            eligibility: Eligibility::Eligible,
            fitness_since: Mono::default(),
        }
    }

    /// From here on these are the other nodes. Returns those that are none any more.
    pub fn meet(&mut self, peers: &BTreeSet<NodeId>, now: Mono) -> Vec<NodeId> {
        let gone: Vec<NodeId> = self.peers.keys().copied().filter(|id| !peers.contains(id)).collect();
        for id in &gone {
            self.peers.remove(id);
            forget(&self.shared, *id, now);
        }
        for id in peers {
            self.peers.entry(*id).or_default();
        }
        gone
    }

    /// Time has passed; to be called once per heartbeat interval.
    pub fn tick(&mut self, now: Mono, out: &mut Vec<LivenessOutput>) {
        self.round += 1;
        let leading = self.leading();
        let map = self.shared.table().map.clone();
        self.map_sync.record(&map);
        // A pause of this process says nothing about the others: it counts for half of what makes them silent.
        let passed = self.ticked_at.replace(now).map_or(Duration::ZERO, |at| now.since(at)).min(self.timeout / 2);
        let health_sample = Arc::new(self.health_sample());
        self.announce_round_trips(&health_sample);
        self.judge_all(&health_sample, passed, now, out);
        let mut marks = self.marks(now);
        self.shared.set_round_trips(
            self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.round_trips.median()?))).collect(),
        );
        let peers = self.peers.len();
        for (position, (id, peer)) in self.peers.iter_mut().enumerate() {
            peer.silence += passed;
            peer.unanswered += passed;
            let full = self.round % FULL_EVERY == 1 || peer.told != leading;
            let message = PeerMessage::Liveness {
                sent_at: now.0,
                echo: peer.their_sent_at,
                leading: if full { leading.clone() } else { Vec::new() },
                full,
                map_version: map.version,
                users_version: self.users.version(),
                eligibility: self.eligibility,
                held_us: Some(health::micros(now.since(peer.their_sent_heard))),
                health_sample: Some(health_sample.clone()),
                omits_round_trips: peer.has_round_trips && !is_refresh_due(self.round, position, peers),
                marks: marks.remove(id).unwrap_or_default(),
                clocks: Some(self.clock.clocks(now)),
            };
            peer.has_round_trips = true;
            peer.told.clone_from(&leading);
            out.push(LivenessOutput::Send(*id, message));
            if peer.heard && peer.silence > self.timeout {
                peer.heard = false;
                forget(&self.shared, *id, now);
                out.push(LivenessOutput::Silent(*id));
            }
        }
    }

    /// A message of a peer: `Liveness`, or one that asks for the map or the users or brings them; others only count as a sign of life.
    pub fn heard(&mut self, from: NodeId, message: &PeerMessage, now: Mono, out: &mut Vec<LivenessOutput>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.heard_at = Some(now);
        peer.silence = Duration::ZERO;
        if !std::mem::replace(&mut peer.heard, true) {
            out.push(LivenessOutput::Heard(from));
        }
        match message {
            PeerMessage::Liveness {
                sent_at,
                echo,
                leading,
                full,
                map_version,
                users_version,
                eligibility,
                held_us,
                health_sample,
                omits_round_trips,
                marks,
                clocks,
            } => {
                let held = Duration::from_micros(held_us.unwrap_or(0));
                self.clock.record(from, Sample { clocks: *clocks, echo: Mono(*echo), held, received: now });
                (peer.their_sent_at, peer.their_sent_heard) = (*sent_at, now);
                peer.answer(*echo, *held_us, now);
                self.comparison.is_stale |= peer.update_vitals(health_sample.as_ref(), *omits_round_trips);
                peer.map_version = *map_version;
                if peer.eligibility != *eligibility {
                    (peer.eligibility, peer.fitness_since) = (*eligibility, now);
                    out.push(LivenessOutput::Eligibility(from, *eligibility));
                }
                self.take_marks(marks, Mono(*echo), now);
                if *full {
                    self.learn_leaders(from, leading, now, out);
                }
                // Without a link the request would be dropped, and no other peer asked until it times out.
                if self.alive(from) {
                    let request = self.map_sync.request(from, *map_version, self.shared.table().map.version, now);
                    out.extend(request.map(|request| LivenessOutput::Send(from, request)));
                }
                if *users_version > self.users.version() {
                    out.push(LivenessOutput::Send(from, PeerMessage::UsersWanted));
                }
            }
            PeerMessage::MapWanted
            | PeerMessage::Map { .. }
            | PeerMessage::MapDeltaWanted { .. }
            | PeerMessage::MapDelta { .. } => {
                out.extend(self.map_sync.receive(from, message, &self.shared.table().map, now));
            }
            PeerMessage::UsersWanted => {
                let encoded = self.users.get().encode();
                out.push(LivenessOutput::Send(from, PeerMessage::Users { encoded }));
            }
            PeerMessage::Users { encoded } => {
                // What does not decode comes from a later release.
                if let Ok(users) = Users::decode(encoded)
                    && users.version() > self.users.version()
                {
                    out.push(LivenessOutput::NewUsers(Arc::new(users)));
                }
            }
            _ => {}
        }
    }

    /// Whether this node can lead, as far as it knows by itself; told with every message from here on.
    pub fn set_condition(&mut self, condition: Eligibility, now: Mono, out: &mut Vec<LivenessOutput>) {
        self.condition = condition;
        self.update_fitness(now, out);
    }

    /// A link to a node stands.
    pub fn link_up(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.link = true;
            peer.told.clear();
            peer.has_round_trips = false;
        }
    }

    /// A link to a node broke.
    pub fn link_down(&mut self, node: NodeId, now: Mono) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.link = false;
            // Whoever is linked next may be another process, on another way.
            peer.round_trips = Meter::default();
        }
        self.map_sync.link_down(node);
        forget(&self.shared, node, now);
    }

    /// Whether a node is heard and linked; true for this node.
    #[must_use]
    pub fn alive(&self, node: NodeId) -> bool {
        node == self.shared.node || self.peers.get(&node).is_some_and(|p| p.link && p.heard)
    }

    /// For how long a node has not been heard; `None` while it is. One that never was has been silent for as long as it is watched.
    #[must_use]
    pub fn silent_for(&self, node: NodeId, now: Mono) -> Option<Duration> {
        let silence = |peer: &Peer| peer.heard_at.map_or(peer.silence, |at| now.since(at));
        (!self.alive(node)).then(|| self.peers.get(&node).map_or(Duration::ZERO, silence))
    }

    fn leading(&self) -> Vec<(ShardId, u64)> {
        let table = self.shared.table();
        let mine = table.shards.values().filter(|s| s.leader() == Some(self.shared.node));
        mine.map(|s| (s.id, s.term())).collect()
    }

    /// Shards with a local replica that takes part learn their leader from Raft; the others from here.
    fn learn_leaders(&self, from: NodeId, leading: &[(ShardId, u64)], now: Mono, out: &mut Vec<LivenessOutput>) {
        let table = self.shared.table();
        let leading: BTreeMap<ShardId, u64> = leading.iter().copied().collect();
        let mut changed = false;
        for handle in table.shards.values().filter(|h| h.local.is_none() || h.is_quarantined()) {
            match leading.get(&handle.id) {
                Some(term) if handle.leader() != Some(from) && *term >= handle.term() => {
                    handle.set_leader(Some(from), *term, now);
                    changed = true;
                }
                Some(term) => handle.set_leader(handle.leader(), (*term).max(handle.term()), now),
                None => handle.forget_leader(from, now),
            }
        }
        if changed {
            out.push(LivenessOutput::LeadersChanged);
        }
    }
}

/// Shards without a local replica lose the leader that is not heard any more.
fn forget(shared: &Shared, node: NodeId, now: Mono) {
    for handle in shared.table().shards.values().filter(|h| h.local.is_none()) {
        handle.forget_leader(node, now);
    }
}

#[cfg(test)]
mod tests;
