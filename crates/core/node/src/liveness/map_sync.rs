//! Fetching a newer cluster map from one peer at a time, and answering such requests.

use super::LivenessOutput;
use cluster::{ClusterMap, MapDelta, MapHistory, PeerMessage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

#[derive(Clone, Copy, Debug)]
enum Fetch {
    Idle,
    Requested {
        peer: NodeId,
        at: Mono,
    },
    /// The shell is saving this version. If that fails, it is fetched again after the timeout.
    Received {
        version: u64,
        at: Mono,
    },
}

/// This node's part in spreading the cluster map.
#[derive(Debug)]
pub struct MapSync {
    history: MapHistory,
    fetch: Fetch,
    /// The peers that were asked since the last answer. Others go first, because a link may work in one direction only.
    asked: BTreeSet<NodeId>,
    timeout: Duration,
}

impl MapSync {
    /// Starts at `map`. After `timeout` without an answer, another peer is asked.
    pub fn new(map: Arc<ClusterMap>, timeout: Duration) -> MapSync {
        MapSync { history: MapHistory::new(map), fetch: Fetch::Idle, asked: BTreeSet::new(), timeout }
    }

    /// Records the map in force, for later deltas.
    pub fn record(&mut self, map: &Arc<ClusterMap>) {
        self.history.record(map);
    }

    /// Returns the request, if one is due, for a peer whose heartbeat announces version `theirs`.
    pub fn request(&mut self, peer: NodeId, theirs: u64, ours: u64, now: Mono) -> Option<PeerMessage> {
        let is_due = match self.fetch {
            _ if theirs <= ours => false,
            Fetch::Idle => true,
            Fetch::Requested { at, .. } if self.asked.contains(&peer) => now.since(at) >= 2 * self.timeout,
            Fetch::Requested { at, .. } => now.since(at) >= self.timeout,
            Fetch::Received { version, at } => theirs > version || now.since(at) >= self.timeout,
        };
        if !is_due {
            return None;
        }
        if !self.asked.insert(peer) {
            self.asked = BTreeSet::from([peer]);
        }
        self.fetch = Fetch::Requested { peer, at: now };
        Some(PeerMessage::MapDeltaWanted { since: ours })
    }

    /// Stops waiting for a peer whose link broke.
    pub fn link_down(&mut self, node: NodeId) {
        if matches!(self.fetch, Fetch::Requested { peer, .. } if peer == node) {
            self.fetch = Fetch::Idle;
        }
    }

    /// Handles a request for the map, or the answer to one. `map` is the map in force.
    pub fn receive(
        &mut self,
        from: NodeId,
        message: &PeerMessage,
        map: &Arc<ClusterMap>,
        now: Mono,
    ) -> Option<LivenessOutput> {
        let whole = || PeerMessage::Map { json: map.to_json() };
        match message {
            PeerMessage::MapWanted => Some(LivenessOutput::Send(from, whole())),
            PeerMessage::MapDeltaWanted { since } => {
                self.history.record(map);
                let delta = self.history.delta_since(*since).map(|json| PeerMessage::MapDelta { json });
                Some(LivenessOutput::Send(from, delta.unwrap_or_else(whole)))
            }
            PeerMessage::Map { json } => {
                // A map that does not decode comes from a later release. The map in force stays.
                let theirs = ClusterMap::from_json(json).ok()?;
                self.received(theirs.version, now);
                (theirs.version > map.version).then(|| LivenessOutput::NewMap(Arc::new(theirs)))
            }
            PeerMessage::MapDelta { json } => self.apply(from, MapDelta::from_json(json), map, now),
            _ => None,
        }
    }

    fn apply(&mut self, from: NodeId, delta: Option<MapDelta>, map: &ClusterMap, now: Mono) -> Option<LivenessOutput> {
        if delta.as_ref().is_some_and(|delta| delta.version <= map.version) {
            self.received(map.version, now);
            return None;
        }
        let Some(newer) = delta.and_then(|delta| delta.apply(map)) else {
            self.fetch = Fetch::Requested { peer: from, at: now };
            return Some(LivenessOutput::Send(from, PeerMessage::MapWanted));
        };
        assert!(newer.version > map.version, "a delta never takes the map back");
        self.received(newer.version, now);
        Some(LivenessOutput::NewMap(Arc::new(newer)))
    }

    fn received(&mut self, version: u64, now: Mono) {
        self.fetch = Fetch::Received { version, at: now };
        self.asked.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);
    const PEER: NodeId = NodeId(2);

    fn map(version: u64, next_shard: u32) -> Arc<ClusterMap> {
        let mut map = ClusterMap::default();
        (map.version, map.next_shard) = (version, next_shard);
        Arc::new(map)
    }

    fn asks(sync: &mut MapSync, peer: u64, version: u64, ms: u64) -> bool {
        sync.request(NodeId(peer), version, 1, Mono(ms * 1_000_000)).is_some()
    }

    /// The answers that a node with `base` needs from a peer that went from version 2 to 3.
    fn answers(base: &Arc<ClusterMap>) -> Vec<PeerMessage> {
        let (mut ours, mut theirs) = (MapSync::new(base.clone(), TIMEOUT), MapSync::new(map(2, 0), TIMEOUT));
        let mut output = LivenessOutput::Send(PEER, ours.request(PEER, 3, base.version, Mono(0)).unwrap());
        let mut answers = Vec::new();
        while let LivenessOutput::Send(_, request) = &output {
            let answer = theirs.receive(NodeId(1), request, &map(3, 0), Mono(0));
            let Some(LivenessOutput::Send(_, answer)) = answer else { panic!("{answer:?}") };
            output = ours.receive(PEER, &answer, base, Mono(0)).unwrap();
            answers.push(answer);
        }
        assert!(matches!(output, LivenessOutput::NewMap(new) if new == map(3, 0)));
        answers
    }

    #[test]
    fn the_whole_map_is_the_fallback() {
        assert!(matches!(answers(&map(2, 0))[..], [PeerMessage::MapDelta { .. }]));
        assert!(matches!(answers(&map(1, 0))[..], [PeerMessage::Map { .. }]), "older than the history");
        assert!(matches!(answers(&map(2, 7))[..], [PeerMessage::MapDelta { .. }, PeerMessage::Map { .. }]));
    }

    #[test]
    fn peers_are_asked_one_at_a_time_and_in_turn() {
        let mut sync = MapSync::new(map(1, 0), TIMEOUT);
        let heartbeats = (0..=25).flat_map(|tick| [2, 3, 4].map(|peer| (peer, tick * 100)));
        let asked: Vec<_> = heartbeats.filter(|(peer, ms)| asks(&mut sync, *peer, 2, *ms)).collect();
        assert_eq!(asked, [(2, 0), (3, 500), (4, 1_000), (2, 2_000), (3, 2_500)]);
        sync.link_down(NodeId(3));
        assert!(asks(&mut sync, 4, 2, 2_501));
    }

    #[test]
    fn a_map_that_was_not_adopted_is_fetched_again() {
        let mut sync = MapSync::new(map(1, 0), TIMEOUT);
        sync.receive(PEER, &PeerMessage::Map { json: map(2, 0).to_json() }, &map(1, 0), Mono(0)).unwrap();
        assert_eq!([499, 500].map(|ms| asks(&mut sync, 2, 2, ms)), [false, true]);
    }
}
