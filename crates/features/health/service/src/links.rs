//! Probes the links, and derives their states.

use crate::streak::Streak;
use crate::{Health, REPORT};
use diagnosis::{Connectivity, Doubt, Link, LinkState};
use futures_util::future::join_all;
use host::probe::Outcome;
use host::{LinkHistory, Node, clock, tasks};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// The sound links that one round probes, so that a large cluster costs a node no more than a small one.
const ROUTINE_PROBES_MAX: usize = 6;
/// A shorter outage is usual at a restart.
const DOWN_MIN: Duration = Duration::from_secs(4);
/// A peer that has answered no probe for this long may be behind a proxy that passes none.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(30);
/// So many probes in a row lose their large part before the link counts as faulty. The last one begins after a routine probe of the peer
/// has ended, so its answer tells whether the peer has the fault too.
const LARGE_LOSSES_MIN: u32 = 4;
/// What a peer has said of its links is forgotten after this time.
const CONNECTIVITY_AGE_MAX: Duration = Duration::from_secs(15);
/// The start of an error that peers keep.
const EXIT_REASON_CHARS_MAX: usize = 300;
/// A peer that is still reachable so long after it announced its exit has restarted.
const EXIT_TIME_MAX: Duration = Duration::from_secs(3);

/// What this node knows of its peers beyond their heartbeats.
#[derive(Debug, Default)]
pub struct Links(BTreeMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    probed_at: Mono,
    answered_at: Option<Mono>,
    /// The probes that lost their large part.
    large_lost: Streak,
    /// The probes that it answered while the link was down.
    one_way: Streak,
    /// The probes that it answered, while it did not answer for its report.
    silent: Streak,
    connectivity: Option<(Mono, Connectivity)>,
    exit: Option<(Mono, String)>,
}

impl Peer {
    fn is_suspicious(&self) -> bool {
        self.large_lost.has_begun() || self.one_way.has_begun() || self.silent.has_begun()
    }

    fn state(&self, history: LinkHistory, now: Mono) -> LinkState {
        match history.down_for {
            _ if self.large_lost.failures() >= LARGE_LOSSES_MIN => LinkState::DropsLargePackets,
            _ if history.is_restarting && self.exit.is_none() => LinkState::Restarting,
            _ if history.is_flapping => LinkState::Flapping,
            None => LinkState::Up,
            Some(_) if self.one_way.has_lasted(now) => LinkState::OneWay,
            // While probes are answered, the next ones will tell more.
            Some(time) if time >= DOWN_MIN && !self.is_suspicious() => LinkState::Down,
            Some(_) => LinkState::Interrupted,
        }
    }

    fn doubt(&self, state: LinkState, history: LinkHistory, now: Mono) -> Option<Doubt> {
        match state {
            LinkState::Interrupted if self.is_suspicious() => Some(Doubt::Probing),
            LinkState::Up if self.large_lost.has_begun() => Some(Doubt::Probing),
            LinkState::Flapping if history.is_recovering => Some(Doubt::Recovering),
            _ if history.is_unsteady => Some(Doubt::Unsteady),
            LinkState::Up if self.silent.has_lasted(now) => Some(Doubt::Silent),
            LinkState::Up if history.is_recovering => Some(Doubt::Recovering),
            _ => None,
        }
    }
}

impl Links {
    pub fn note_exit(&mut self, peer: NodeId, why: String) {
        self.0.entry(peer).or_default().exit = Some((clock::now(), why.chars().take(EXIT_REASON_CHARS_MAX).collect()));
    }

    /// Whether the latest probe of a peer lost its large part.
    pub fn may_drop_large_packets(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|peer| peer.large_lost.has_begun())
    }

    pub fn report(&mut self, node: &Node, now: Mono) -> BTreeMap<u64, Link> {
        let describe = |id: NodeId| {
            let (peer, history) = (self.0.entry(id).or_default(), node.membership.link_history(id, now));
            peer.exit.take_if(|(at, _)| history.down_for.is_none() && now.since(*at) > EXIT_TIME_MAX);
            let round_trip = node.membership.health(id, now).round_trip.filter(|_| history.down_for.is_none());
            let (state, exit_reason) = (peer.state(history, now), peer.exit.clone().map(|(_, why)| why));
            let connectivity = peer.connectivity.filter(|(at, _)| now.since(*at) < CONNECTIVITY_AGE_MAX);
            let link = Link {
                state,
                doubt: peer.doubt(state, history, now),
                peer_connectivity: connectivity.map(|(_, connectivity)| connectivity),
                round_trip_us: round_trip.map(|time| time.as_micros() as u64),
                exit_reason,
            };
            (id.0, link)
        };
        node.membership.others().into_iter().map(describe).collect()
    }

    /// The peers to probe next: those in doubt, the one that gets the canary, and those whose turn it is.
    fn due(&mut self, node: &Node, now: Mono) -> Vec<NodeId> {
        let others = node.membership.others();
        self.0.retain(|id, _| others.contains(id));
        others.into_iter().for_each(|id| _ = self.0.entry(id).or_default());
        let leader = node.shared.table().shards.get(&ShardId::SYSTEM).and_then(|system| system.leader());
        let (urgent, mut routine): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .partition(|(id, peer)| peer.is_suspicious() || is_unsteady(node, **id, now) || Some(**id) == leader);
        routine.sort_by_key(|(_, peer)| peer.probed_at);
        urgent.into_iter().chain(routine.into_iter().take(ROUTINE_PROBES_MAX)).map(|(id, _)| *id).collect()
    }
}

/// One round of probes. Returns whether a link is in doubt.
pub async fn probe(health: &Arc<Health>) -> bool {
    let (node, began) = (&health.node, clock::now());
    let due = health.links.lock().due(node, began);
    let probe = async |id: NodeId| {
        let (was_alive, (outcome, note)) = (node.membership.alive(id), node.probe_link(id).await);
        if let Some(note) = note {
            health.links.lock().0.entry(id).or_default().connectivity =
                Connectivity::of_note(note).map(|it| (began, it));
        }
        let limit = 2 * node.config.raft.election_timeout;
        let is_asked = was_alive && matches!(outcome, Outcome::Answered { .. });
        (id, was_alive, is_asked && node.calls.call_node(id, &REPORT, &(), limit).await.is_none(), outcome)
    };
    let outcomes = join_all(due.into_iter().map(probe)).await;
    let (mut links, now) = (health.links.lock(), clock::now());
    for (id, was_alive, is_silent, outcome) in outcomes {
        let (peer, is_alive) = (links.0.entry(id).or_default(), node.membership.alive(id));
        peer.probed_at = began;
        peer.silent.record(is_silent && is_alive, began);
        peer.large_lost.record(matches!(outcome, Outcome::LargeOverdue(_)), began);
        peer.one_way.record(matches!(outcome, Outcome::Answered { .. }) && !is_alive, began);
        let takes_probes = peer.answered_at.is_some_and(|at| now.since(at) < ANSWER_AGE_MAX);
        match outcome {
            Outcome::Answered { is_lossy } => {
                peer.answered_at = Some(now);
                // On a steady link, a missing report points to the peer's load instead.
                if is_alive && (is_lossy || (is_silent && node.membership.link_history(id, now).is_unsteady)) {
                    node.membership.note_lost_probe(id, now);
                }
            }
            Outcome::LargeOverdue(arrives) => drop(tasks::spawn("late-probe", await_late(health.clone(), id, arrives))),
            Outcome::Unanswered if was_alive && is_alive && takes_probes => node.membership.note_lost_probe(id, now),
            Outcome::Unanswered => {}
        }
    }
    links.0.iter().any(|(id, peer)| peer.is_suspicious() || is_unsteady(node, *id, now))
}

async fn await_late(health: Arc<Health>, peer: NodeId, arrives: impl Future<Output = bool>) {
    if arrives.await {
        health.links.lock().0.entry(peer).and_modify(|peer| peer.large_lost = Streak::default());
    }
}

fn is_unsteady(node: &Node, peer: NodeId, now: Mono) -> bool {
    let history = node.membership.link_history(peer, now);
    history.is_unsteady && history.down_for.is_none_or(|time| time < DOWN_MIN)
}
