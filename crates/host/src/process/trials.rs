//! What the host offers to a node's trials of itself, and what readiness and leadership take from them.

use crate::Node;
use crate::net::probe::{self, Outcome};
use cluster::Eligibility;
use node::{ConsensusInput, StateInput};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use stdx::NodeId;

/// What a node concludes from its trials.
#[derive(Clone, Debug, Default)]
pub struct TrialVerdict {
    /// Why this node should neither serve nor lead. Set only while another node is known to be better.
    pub failure: Option<String>,
    /// Whether this node should serve, but not lead.
    pub yields_leadership: bool,
    /// The peers that should not lead. Their own announcements may be lost on their links.
    pub avoided: BTreeSet<NodeId>,
}

/// The results of trials that decide readiness and leadership. Locked while the workers are told of a change, so that they get the
/// changes in order.
#[derive(Debug, Default)]
pub(crate) struct Trials(Mutex<Leaders>);

impl Trials {
    pub fn failure(&self) -> Option<String> {
        self.0.lock().verdict.failure.clone()
    }

    pub fn forbid_leading(&self) -> bool {
        let verdict = &self.0.lock().verdict;
        verdict.failure.is_some() || verdict.yields_leadership
    }
}

/// Which nodes should not lead.
#[derive(Debug, Default)]
struct Leaders {
    /// Those that say so themselves.
    announced: BTreeMap<NodeId, Eligibility>,
    verdict: TrialVerdict,
}

impl Leaders {
    fn eligibility(&self, id: NodeId) -> Eligibility {
        match self.announced.get(&id) {
            Some(announced) => *announced,
            None if self.verdict.avoided.contains(&id) => Eligibility::Impaired,
            None => Eligibility::Eligible,
        }
    }
}

impl Node {
    /// Sends a probe to a peer: to the address of the link while that is up, which spares a DNS lookup. Also returns the peer's note.
    pub async fn probe_link(&self, peer: NodeId) -> (Outcome, Option<u8>) {
        let announced = || Some(self.shared.table().map.nodes.get(&peer.0)?.peer.clone());
        match self.peers.linked_address(peer).map(|address| address.to_string()).or_else(announced) {
            Some(address) => probe::send(&address).await,
            None => (Outcome::Unanswered, None),
        }
    }

    /// Sets the note in this node's answers to probes. Anybody who reaches the peer port can read it.
    pub fn set_probe_note(&self, note: u8) {
        self.transport.probe_note.store(note, Relaxed);
    }

    pub(crate) fn probe_note(&self) -> u8 {
        self.transport.probe_note.load(Relaxed)
    }

    /// Replaces the previous verdict. This node keeps its shards when it cannot reach the peers that it avoids.
    pub fn adopt_verdict(&self, verdict: TrialVerdict) {
        self.membership.liveness.lock().set_blamed(verdict.avoided.clone());
        let mut leaders = self.trials.0.lock();
        let before = std::mem::replace(&mut leaders.verdict, verdict).avoided;
        before.symmetric_difference(&leaders.verdict.avoided).for_each(|id| self.tell_workers(&leaders, *id));
    }

    /// Tells every worker whether a node, possibly this one, can lead by its own account.
    pub(crate) fn broadcast_eligibility(&self, id: NodeId, eligibility: Eligibility) {
        let mut leaders = self.trials.0.lock();
        match eligibility {
            Eligibility::Eligible => leaders.announced.remove(&id),
            _ => leaders.announced.insert(id, eligibility),
        };
        self.tell_workers(&leaders, id);
    }

    fn tell_workers(&self, leaders: &Leaders, id: NodeId) {
        let eligibility = leaders.eligibility(id);
        self.broadcast_to_consensus(|| ConsensusInput::Eligibility(id, eligibility));
        self.workers.iter().for_each(|w| w.state.send(StateInput::Eligibility(id, eligibility)));
    }
}
