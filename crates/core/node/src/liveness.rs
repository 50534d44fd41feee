//! The failure detector. Each pair of nodes exchanges one heartbeat, whatever the number of shards. It carries the sender's leaderships,
//! its versions of the cluster map and the users, and its health sample. Why the timeout is fixed:
//! docs/adr/0018-silence-is-measured-by-the-election-timeout.md.
//!
//! Invariants ([`Liveness::check_invariants`]):
//! - This node is not among its peers.
//! - A peer is reachable exactly if it has sent a message, and the time since its last one ≤ the timeout.
//! - The announced eligibility is the shell's condition, except that an eligible node may be impaired.
//! - Leader rounds are counted only until the clock has synchronised.

mod clocks;
mod health;
mod judge;
mod map_sync;
mod marks;
mod meter;
mod round_trips;

pub use health::{Health, LogTimes};

use crate::routes::Shared;
use crate::time::{ClockState, ClusterClock, Sample};
use crate::users::KnownUsers;
use access::Users;
use cluster::health::RoundTrips;
use cluster::{ClusterMap, Eligibility, Feature, HealthSample, PeerMessage};
use judge::Judge;
use map_sync::MapSync;
use meter::Meter;
use round_trips::{Comparison, is_refresh_due};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use telemetry::Histogram;

/// Every this many heartbeats, the complete list of led shards is sent, in case a change was lost.
const FULL_EVERY: u64 = 10;

/// The failure detector's effects.
#[derive(Debug)]
pub enum LivenessOutput {
    /// Send to a peer.
    Send(NodeId, PeerMessage),
    /// A node has been unreachable for the whole timeout: the groups that it led must start ticking again.
    Unreachable(NodeId),
    /// A node is reachable again.
    Reachable(NodeId),
    /// A peer has a newer map.
    NewMap(Arc<ClusterMap>),
    /// A peer knows newer users.
    NewUsers(Arc<Users>),
    /// Some shard's leader changed as seen from here.
    LeadersChanged,
    /// The leader eligibility of a node, possibly this one, changed.
    Eligibility(NodeId, Eligibility),
}

#[derive(Debug, Default)]
struct Peer {
    heard_at: Option<Mono>,
    /// The time since its last message, without most of any pause of this process: messages from a pause are read after the next tick.
    unheard_for: Duration,
    is_reachable: bool,
    link: bool,
    /// The send time of its last heartbeat, on its clock, and when that heartbeat arrived.
    their_sent_at: u64,
    their_received_at: Mono,
    sent_leading: Vec<(ShardId, u64)>,
    /// The send time of the latest heartbeat that it echoed, and the time since that echo.
    answered: u64,
    unanswered: Duration,
    /// The recent round trips, and all since this process started.
    round_trips: Meter,
    all_round_trips: Arc<Histogram>,
    health_sample: Option<Arc<HealthSample>>,
    /// Whether it was sent this node's round trips on the current link, and since their last significant change.
    has_round_trips: bool,
    eligibility: Eligibility,
    eligibility_since: Mono,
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
    /// The peers that the shell blames for their links.
    blamed: BTreeSet<NodeId>,
    map_sync: MapSync,
    /// Whether the map has once been as new as that of the system shard's leader.
    has_confirmed_map: bool,
    clock: ClusterClock,
    /// For how many heartbeats this node has led each shard, while it has not synchronised.
    rounds_led: BTreeMap<ShardId, u32>,
    /// This node's eligibility as the shell reports it.
    condition: Eligibility,
    /// Whether other nodes would be better leaders.
    impaired: bool,
    /// Derived from `condition` and `impaired`.
    eligibility: Eligibility,
    eligibility_since: Mono,
}

impl Liveness {
    /// Monitors `peers`, which must not include this node. A peer is unreachable after `timeout` without a message.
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
            has_confirmed_map: false,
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
            blamed: BTreeSet::new(),
            condition: Eligibility::Eligible,
            impaired: false,
            eligibility: Eligibility::Eligible,
            eligibility_since: Mono::default(),
        }
    }

    /// Replaces the set of peers, which must not include this node. Returns the removed peers.
    pub fn meet(&mut self, peers: &BTreeSet<NodeId>, now: Mono) -> Vec<NodeId> {
        let gone: Vec<NodeId> = self.peers.keys().copied().filter(|id| !peers.contains(id)).collect();
        for id in &gone {
            self.peers.remove(id);
            clear_leader(&self.shared, *id, now);
        }
        for id in peers {
            self.peers.entry(*id).or_default();
        }
        gone
    }

    /// Sends heartbeats and detects failures. To be called once per heartbeat interval.
    pub fn tick(&mut self, now: Mono, out: &mut Vec<LivenessOutput>) {
        self.round += 1;
        let leading = self.leading();
        let map = self.shared.table().map.clone();
        self.map_sync.record(&map);
        self.confirm_map();
        // A pause of this process says nothing about its peers, so it counts for at most half the timeout.
        let passed = self.ticked_at.replace(now).map_or(Duration::ZERO, |at| now.since(at)).min(self.timeout / 2);
        let health_sample = Arc::new(self.health_sample());
        self.announce_round_trips(&health_sample);
        self.assess_health(&health_sample, passed, now, out);
        let mut marks = self.marks(now);
        self.shared.set_round_trips(
            self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.round_trips.median()?))).collect(),
        );
        let peers = self.peers.len();
        for (position, (id, peer)) in self.peers.iter_mut().enumerate() {
            peer.unheard_for += passed;
            peer.unanswered += passed;
            let full = self.round % FULL_EVERY == 1 || peer.sent_leading != leading;
            let message = PeerMessage::Liveness {
                sent_at: now.0,
                echo: peer.their_sent_at,
                leading: if full { leading.clone() } else { Vec::new() },
                full,
                map_version: map.version,
                users_version: self.users.version(),
                eligibility: self.eligibility,
                held_us: Some(health::micros(now.since(peer.their_received_at))),
                health_sample: Some(health_sample.clone()),
                omits_round_trips: peer.has_round_trips && !is_refresh_due(self.round, position, peers),
                marks: marks.remove(id).unwrap_or_default().into(),
                clocks: Some(self.clock.clocks(now)),
            };
            peer.has_round_trips = true;
            peer.sent_leading.clone_from(&leading);
            out.push(LivenessOutput::Send(*id, message));
            if peer.is_reachable && peer.unheard_for > self.timeout {
                peer.is_reachable = false;
                clear_leader(&self.shared, *id, now);
                out.push(LivenessOutput::Unreachable(*id));
            }
        }
    }

    /// Tells the sites once the map has caught up with the system shard's leader. A map from an old disk may lack some sites.
    fn confirm_map(&mut self) {
        let table = self.shared.table();
        let leader = table.shards.get(&ShardId::SYSTEM).and_then(|system| system.leader());
        let is_as_new = |peer: &Peer| (1..=table.map.version).contains(&peer.map_version);
        self.has_confirmed_map |=
            leader.is_some_and(|leader| leader == self.shared.node || self.peers.get(&leader).is_some_and(is_as_new));
        for site in table.shards.values().filter(|shard| shard.sites_version.load(Acquire) > 0) {
            site.has_confirmed_map.store(self.has_confirmed_map, Release);
        }
    }

    /// Handles a peer's heartbeat, or a request or reply for the map or the users. Any other message only shows that the peer is reachable.
    pub fn heard(&mut self, from: NodeId, message: &PeerMessage, now: Mono, out: &mut Vec<LivenessOutput>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.heard_at = Some(now);
        peer.unheard_for = Duration::ZERO;
        if !std::mem::replace(&mut peer.is_reachable, true) {
            out.push(LivenessOutput::Reachable(from));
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
                (peer.their_sent_at, peer.their_received_at) = (*sent_at, now);
                peer.answer(*echo, *held_us, now);
                self.comparison.is_stale |= peer.update_health_sample(health_sample.as_ref(), *omits_round_trips);
                peer.map_version = *map_version;
                if peer.eligibility != *eligibility {
                    (peer.eligibility, peer.eligibility_since) = (*eligibility, now);
                    out.push(LivenessOutput::Eligibility(from, *eligibility));
                }
                self.take_marks(marks, Mono(*echo), now);
                if *full {
                    self.learn_leaders(from, leading, now, out);
                }
                let table = self.shared.table();
                // With claims, a leader finds out by itself whether its map is new enough.
                if *map_version > table.map.version && !table.map.cluster_version.allows(Feature::MoveClaims) {
                    table.shards.values().for_each(|shard| shard.note_newer_map(*map_version, now));
                }
                // Without a link the request would be dropped, and no other peer asked until it times out.
                if self.alive(from) {
                    let request = self.map_sync.request(from, *map_version, table.map.version, now);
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
                // Users that do not decode come from a later release.
                if let Ok(users) = Users::decode(encoded)
                    && users.version() > self.users.version()
                {
                    out.push(LivenessOutput::NewUsers(Arc::new(users)));
                }
            }
            _ => {}
        }
    }

    /// Sets this node's eligibility as the shell sees it. Every later heartbeat announces it.
    pub fn set_condition(&mut self, condition: Eligibility, now: Mono, out: &mut Vec<LivenessOutput>) {
        self.condition = condition;
        self.update_eligibility(now, out);
    }

    /// A link to a node is up.
    pub fn link_up(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.link = true;
            peer.sent_leading.clear();
            peer.has_round_trips = false;
        }
    }

    /// A link to a node broke.
    pub fn link_down(&mut self, node: NodeId, now: Mono) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.link = false;
            // The next link may lead to another process, or take another route.
            peer.round_trips = Meter::default();
        }
        self.map_sync.link_down(node);
        clear_leader(&self.shared, node, now);
    }

    /// Whether a node is reachable and linked; true for this node.
    #[must_use]
    pub fn alive(&self, node: NodeId) -> bool {
        node == self.shared.node || self.peers.get(&node).is_some_and(|p| p.link && p.is_reachable)
    }

    /// How long a node has been unreachable; `None` while it is alive. If it never sent a message, this counts from when it became a peer.
    #[must_use]
    pub fn unreachable_for(&self, node: NodeId, now: Mono) -> Option<Duration> {
        let unheard_for = |peer: &Peer| peer.heard_at.map_or(peer.unheard_for, |at| now.since(at));
        (!self.alive(node)).then(|| self.peers.get(&node).map_or(Duration::ZERO, unheard_for))
    }

    /// Checks the invariants of the module. It walks all peers, so it is meant for the simulator and tests.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn check_invariants(&self) {
        assert!(!self.peers.contains_key(&self.shared.node), "a node is not its own peer");
        for peer in self.peers.values() {
            let is_recent = peer.heard_at.is_some() && peer.unheard_for <= self.timeout;
            assert_eq!(peer.is_reachable, is_recent, "a peer is reachable from each message until the timeout");
        }
        assert_eq!(self.eligibility, self.derived_eligibility(), "every change of eligibility is announced");
        assert!(
            self.rounds_led.is_empty() || self.clock.status().state < ClockState::Holdover,
            "leader rounds are counted only until the clock has synchronised"
        );
        self.judge.check_invariants();
    }

    fn leading(&self) -> Vec<(ShardId, u64)> {
        let table = self.shared.table();
        let mine = table.shards.values().filter(|s| s.leader() == Some(self.shared.node));
        mine.map(|s| (s.id, s.term())).collect()
    }

    /// Updates the leaders of shards without a usable local replica. The other shards learn their leader from Raft.
    fn learn_leaders(&self, from: NodeId, leading: &[(ShardId, u64)], now: Mono, out: &mut Vec<LivenessOutput>) {
        let table = self.shared.table();
        let leading: BTreeMap<ShardId, u64> = leading.iter().copied().collect();
        let mut changed = false;
        for handle in table.shards.values().filter(|h| !h.tracks_leader() || h.is_quarantined()) {
            match leading.get(&handle.id) {
                Some(term) => {
                    let before = handle.leader();
                    handle.set_leader(Some(from), *term, now);
                    changed |= handle.leader() != before;
                }
                None => handle.clear_leader(from, now),
            }
        }
        if changed {
            out.push(LivenessOutput::LeadersChanged);
        }
    }
}

/// Clears an unreachable `node` as the leader of shards without a local replica that tracks it.
fn clear_leader(shared: &Shared, node: NodeId, now: Mono) {
    for handle in shared.table().shards.values().filter(|h| !h.tracks_leader()) {
        handle.clear_leader(node, now);
    }
}

#[cfg(test)]
mod tests;
