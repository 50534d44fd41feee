//! Logs elections with their reason, and snapshots, by watching the inputs and outputs of a consensus side.

use consensus::{MessageKind, Role};
use node::{ConsensusInput, StateEvent};
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, ShardId};

/// What led up to a shard's next election.
#[derive(Default)]
struct History {
    /// The last leader that was known.
    leader: Option<NodeId>,
    /// Since when none is.
    leaderless_since: Option<Mono>,
    cause: Option<Cause>,
}

#[derive(Clone, Copy)]
enum Cause {
    /// The leader of this term asked this replica to take over.
    Transfer {
        term: u64,
    },
    ConnectionLost,
    LeaderUnreachable,
    Recovery,
}

/// The observer of one worker's Raft groups.
#[derive(Default)]
pub struct RaftObserver {
    shards: BTreeMap<ShardId, History>,
}

impl RaftObserver {
    /// Sees an input before the consensus side does.
    #[inline]
    pub fn input(&mut self, input: &ConsensusInput) {
        match input {
            ConsensusInput::Raft(_, message) if message.kind != MessageKind::TimeoutNow => {}
            ConsensusInput::Propose { .. } | ConsensusInput::Persisted(_) | ConsensusInput::Applied { .. } => {}
            rare => self.rare_input(rare),
        }
    }

    #[inline(never)]
    fn rare_input(&mut self, input: &ConsensusInput) {
        match input {
            ConsensusInput::Raft(shard, message) if message.kind == MessageKind::TimeoutNow => {
                self.shards.entry(*shard).or_default().cause = Some(Cause::Transfer { term: message.term });
            }
            ConsensusInput::LinkDown(node) => self.blame(*node, Cause::ConnectionLost),
            ConsensusInput::Unreachable(node) => self.blame(*node, Cause::LeaderUnreachable),
            ConsensusInput::LinkUp(node) => {
                let led = self.shards.values_mut().filter(|history| history.leader == Some(*node));
                led.filter(|history| history.leaderless_since.is_none()).for_each(|history| history.cause = None);
            }
            ConsensusInput::ForceSoleVoter(shard) => {
                self.shards.entry(*shard).or_default().cause = Some(Cause::Recovery)
            }
            ConsensusInput::SnapshotReported { shard, to, installed: true } => {
                tracing::info!(event = "snapshot-sent", %shard, peer = %to, "a replica has installed a snapshot from this node");
            }
            ConsensusInput::SnapshotReported { shard, to, installed: false } => {
                tracing::info!(event = "snapshot-failed", %shard, peer = %to, "a snapshot was not installed; it is offered again");
            }
            _ => {}
        }
    }

    /// Sees an event of the consensus side.
    #[inline]
    pub fn output(&mut self, event: &StateEvent, now: impl FnOnce() -> Mono) {
        if !matches!(event, StateEvent::Proposed { .. } | StateEvent::Committed(..)) {
            self.rare_output(event, now);
        }
    }

    #[inline(never)]
    fn rare_output(&mut self, event: &StateEvent, now: impl FnOnce() -> Mono) {
        match event {
            StateEvent::Role { shard, role, term, leader } => self.role_changed(*shard, *role, *term, *leader, now()),
            StateEvent::SnapshotWanted(shard, to) => {
                tracing::info!(event = "snapshot-started", %shard, peer = %to, "a replica is new or behind the log, and gets a snapshot");
            }
            StateEvent::RepairWanted(shard, offer) => {
                tracing::info!(event = "snapshot-started", %shard, peer = %offer.to, "a replica is damaged, and gets a snapshot");
            }
            StateEvent::SnapshotAccepted(shard, meta) => {
                tracing::info!(event = "snapshot-installed", %shard, index = meta.index, "installed a snapshot");
            }
            StateEvent::Replayed(shard, index, _) => {
                tracing::info!(event = "snapshot-installed", %shard, index, "installed a snapshot in place of damaged data");
            }
            StateEvent::Released(shard) => drop(self.shards.remove(shard)),
            _ => {}
        }
    }

    /// Keeps the first cause: a node that hands over its shards and then stops has not crashed.
    fn blame(&mut self, node: NodeId, cause: Cause) {
        for history in self.shards.values_mut().filter(|history| history.leader == Some(node)) {
            history.cause = history.cause.or(Some(cause));
        }
    }

    fn role_changed(&mut self, shard: ShardId, role: Role, term: u64, leader: Option<NodeId>, now: Mono) {
        let history = self.shards.entry(shard).or_default();
        tracing::debug!(%shard, term, leader = leader.map(|node| node.0), "the leader or the term has changed");
        if leader.is_none() {
            history.leaderless_since.get_or_insert(now);
            return;
        }
        if role == Role::Leader {
            let reason = history.reason(term);
            let previous = history.leader.map(tracing::field::display);
            let election_ms = history.leaderless_since.map_or(0, |since| now.since(since).as_millis() as u64);
            tracing::info!(event = "leader-elected", %shard, term, reason, previous, election_ms, "this node leads a shard");
        }
        *history = History { leader, ..History::default() };
    }
}

impl History {
    fn reason(&self, term: u64) -> &'static str {
        match self.cause {
            // A transfer that does not win the very next term has failed.
            Some(Cause::Transfer { term: asked_in }) if asked_in + 1 == term => "transfer",
            Some(Cause::ConnectionLost) => "connection-lost",
            Some(Cause::LeaderUnreachable) => "leader-unreachable",
            Some(Cause::Recovery) => "recovery",
            None if self.leader.is_none() => "startup",
            None | Some(Cause::Transfer { .. }) => "timeout",
        }
    }
}
