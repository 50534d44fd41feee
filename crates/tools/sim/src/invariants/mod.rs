//! Invariants that hold at every moment, whatever clients see. The world reports what its nodes do; each rule is a module.
//!
//! ```text
//!   Durable, Recovery ──▶ logs      what each replica's log holds durably; log matching; a damaged one is quarantined
//!   Durable, messages ──▶ votes     a vote is durable before it leaves, and is never forgotten
//!   Durable, Recovery ──▶ retention a log with room keeps the entries that a member lacks
//!   Committed ──────────▶ ledger    one history for all; committed only on a quorum; handed out one by one
//!   Durable, cluster map▶ levels    no process meets a cluster version that it does not support
//!   cluster map ────────▶ maps      a version is the same on every node
//!   Role ───────────────▶ leaders   one leader in a term
//!   Role, cluster map ──▶ moves     a leader changes members by a map that is no older than its election
//!   first commit ───────▶ leases    no older leader may still read
//!   barrier, answers ───▶ barriers  a read is confirmed by a majority after it came
//!   acknowledgements ───▶ hibernation  no follower is left behind
//!   tasks, replies ─────▶ waits     blocked commands are served in order of arrival
//!   tasks, replies ─────▶ retries   a deposed leader retries its own clients' requests, in order
//!   tasks, replies ─────▶ progress  a shard's outage does not delay the requests that do not need it
//!   requests, answers ──▶ prefixes  no write runs behind a dropped one of its connection
//!   checksums ──────────▶ replicas  equal at an equal index, whether replayed or installed
//!   the audit log ──────▶ audit     one record for each acknowledged command, and a chain that verifies
//!   Entries, a backup ──▶ backups   a restore equals the log up to a cut, and the cut keeps real-time order
//!   amounts ────────────▶ bounds
//! ```

pub mod audit;
pub mod backups;
mod barriers;
mod bounds;
mod hibernation;
mod leaders;
mod leases;
mod ledger;
mod levels;
mod logs;
mod maps;
mod members;
mod moves;
mod prefixes;
mod progress;
mod replicas;
pub mod replication;
mod retention;
mod retries;
mod standby;
mod votes;
mod waits;

pub use barriers::Barriers;
pub use hibernation::Hibernation;
pub use logs::{Recoveries, Recovery};
pub use prefixes::Prefixes;
pub use progress::Progress;
pub use retries::Retries;
pub use standby::StandbyModel;
pub use waits::Waits;

use crate::atlas;
use crate::plan::Plan;
use bounds::Bounds;
use cluster::{ClusterMap, ClusterVersion};
use consensus::{Entry, Membership, Message, Role};
use leaders::Leaders;
use ledger::Ledger;
use levels::ClusterVersions;
use logs::Logs;
use maps::Maps;
use members::Members;
use moves::Moves;
use node::StateEvent;
use replicas::Replicas;
use retention::Retention;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, NodeId, ShardId, crc};
use storage::log::WriteSet;
use votes::Votes;

/// An entry as the rules compare it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Print {
    index: u64,
    term: u64,
    sum: u32,
}

impl Print {
    fn of(entry: &Entry) -> Print {
        Print { index: entry.index, term: entry.term, sum: crc::crc32c(&entry.data) }
    }

    /// The index, term and checksum in one number, for the trace.
    pub fn digest(&self) -> u64 {
        u64::from(self.sum) << 32 ^ self.term << 24 ^ self.index
    }
}

/// An action of a node that the invariants observe.
#[derive(Debug)]
pub enum Seen {
    /// These changes of its log are durable.
    Durable(WriteSet),
    /// Entries were handed to its state side as committed.
    Committed(ShardId, Vec<Print>),
    /// The same entries with their data.
    Entries(ShardId, Vec<Entry>),
    /// As leader it has applied a shard up to here, so those writes may be acknowledged.
    Acknowledged(ShardId, u64),
    /// It leads a shard in a term.
    Leads(ShardId, u64),
    /// A read barrier passed, after these followers had confirmed the leader.
    Confirmed(ShardId, BTreeSet<NodeId>),
    /// The members of a shard from this index on.
    Members(ShardId, u64, Membership),
    /// Its replica continues from a snapshot at this index.
    Installed(ShardId, u64),
    /// Its replica has lost its state.
    LostState(ShardId),
}

impl Seen {
    /// The observation in an event of the consensus side, if any.
    pub fn of(event: &StateEvent) -> Option<Seen> {
        match event {
            StateEvent::Committed(shard, entries) => {
                Some(Seen::Committed(*shard, entries.iter().map(Print::of).collect()))
            }
            StateEvent::Role { shard, role: Role::Leader, term, .. } => Some(Seen::Leads(*shard, *term)),
            StateEvent::MembershipChanged(shard, index, members) => {
                Some(Seen::Members(*shard, *index, (**members).clone()))
            }
            StateEvent::SnapshotAccepted(shard, meta) => Some(Seen::Installed(*shard, meta.index)),
            StateEvent::Damaged(shard, _) => Some(Seen::LostState(*shard)),
            _ => None,
        }
    }
}

/// A rule that was broken, in one line.
pub type Broken = String;

/// All rules.
#[derive(Default)]
pub struct Invariants {
    logs: Logs,
    votes: Votes,
    /// `None` in plans that give replicas other reasons to truncate.
    retention: Option<Retention>,
    ledger: Ledger,
    leaders: Leaders,
    replicas: Replicas,
    bounds: Bounds,
    /// `None` once nodes are lost for good, because a recovery commits without a majority.
    members: Option<Members>,
    moves: Moves,
    versions: ClusterVersions,
    maps: Maps,
}

/// A leader lease as a node publishes it.
pub struct LeaseView {
    /// The node.
    pub node: NodeId,
    /// The term it believes in.
    pub term: u64,
    /// Whether a read would be served under it at this moment, by the node's own clock.
    pub valid: bool,
    /// The applied index of the state that such a read would see; `None` if it would go to the worker.
    pub serves_at: Option<u64>,
}

impl Invariants {
    /// Rules for a cluster with these members of each shard.
    pub fn new(members: BTreeMap<ShardId, Vec<NodeId>>, plan: &Plan) -> Invariants {
        Invariants {
            members: Some(Members::new(members, plan)),
            bounds: Bounds::new(plan.shape.flush_bytes),
            retention: atlas::logs_have_room(plan).then(Retention::default),
            ..Invariants::default()
        }
    }

    /// A process started with these logs.
    ///
    /// # Errors
    /// One of its replicas goes on though its log is damaged, or has lost its term or vote.
    pub fn started(&mut self, node: NodeId, recovered: &Recoveries) -> Result<(), Broken> {
        recovered.replicas.iter().for_each(|replica| self.ledger.starts(node, replica.shard, replica.applied));
        self.logs.recovered(node, recovered)?;
        if let Some(retention) = &mut self.retention {
            recovered.replicas.iter().for_each(|replica| retention.observe(node, replica.shard, &self.logs));
        }
        self.votes.recovered(node, recovered)
    }

    /// The last write of a node's log was damaged at rest, which its next start cannot tell from a torn write.
    pub fn last_write_damaged(&mut self, node: NodeId) {
        self.votes.forget(node);
    }

    /// Checks an action of a node. `leases` returns the current leader leases of a shard.
    ///
    /// # Errors
    /// The rule that was broken.
    pub fn saw(&mut self, node: NodeId, seen: Seen, leases: impl Fn(ShardId) -> Vec<LeaseView>) -> Result<(), Broken> {
        match seen {
            Seen::Durable(set) => self.durable(node, &set),
            Seen::Committed(shard, entries) => {
                for entry in &entries {
                    if self.ledger.committed(node, shard, entry)? {
                        let holds = |node| self.logs.holds(node, shard, entry);
                        self.members.iter().try_for_each(|members| members.agree(shard, entry, holds))?;
                        leases::none_older(shard, entry.term, &leases(shard))?;
                    }
                }
                entries.last().map_or(Ok(()), |last| leases::none_behind(shard, node, last.index, &leases(shard)))
            }
            // The archivist keeps these.
            Seen::Entries(..) | Seen::Acknowledged(..) => Ok(()),
            Seen::Leads(shard, term) => {
                self.moves.leads(node, shard, term);
                self.leaders.leads(node, shard, term)
            }
            Seen::Confirmed(shard, others) => {
                self.members.iter().try_for_each(|members| members.confirm(shard, node, &others))
            }
            Seen::Members(shard, index, members) => {
                self.members.as_mut().map_or(Ok(()), |known| known.changed(shard, index, members))
            }
            Seen::Installed(shard, index) => {
                self.ledger.installed(node, shard, index);
                Ok(())
            }
            Seen::LostState(shard) => {
                self.ledger.lost_state(node, shard);
                Ok(())
            }
        }
    }

    /// A node sends a Raft message.
    ///
    /// # Errors
    /// It is a vote that the replica may forget, or may not give.
    pub fn sent(&mut self, shard: ShardId, message: &Message) -> Result<(), Broken> {
        self.votes.sent(shard, message, || self.logs.last(message.from, shard))
    }

    fn durable(&mut self, node: NodeId, set: &WriteSet) -> Result<(), Broken> {
        self.retention.iter().try_for_each(|retention| retention.check(node, set, &self.logs))?;
        self.logs.durable(node, set);
        if let Some(retention) = &mut self.retention {
            set.records.iter().for_each(|record| retention.observe(node, record.shard(), &self.logs));
        }
        self.votes.durable(node, set);
        self.moves.durable(node, set)?;
        self.versions.durable(node, set)
    }

    /// A process that supports cluster versions up to `program` adopted this cluster map.
    ///
    /// # Errors
    /// The rule that was broken.
    pub fn adopted(&mut self, node: NodeId, program: ClusterVersion, map: &ClusterMap) -> Result<(), Broken> {
        self.versions.adopted(node, program, map)?;
        self.maps.adopted(node, map)?;
        self.moves.adopted(node, map);
        self.members.iter_mut().try_for_each(|members| members.adopted(map))
    }

    /// These nodes are lost for good. A recovery may overwrite what only they had, so the survivors need only agree with each other.
    pub fn lose(&mut self, nodes: &BTreeSet<u64>) {
        nodes.iter().for_each(|node| self.logs.remove_node(NodeId(*node)));
        (self.members, self.retention) = (None, None);
        (self.ledger, self.leaders, self.replicas, self.moves) = Default::default();
    }

    /// Compares the logs of all nodes, and the state of replicas at the same index.
    ///
    /// # Errors
    /// The rule that was broken.
    pub fn checkpoint(
        &mut self,
        checksums: impl IntoIterator<Item = (NodeId, Vec<(ShardId, u64, u64)>)>,
    ) -> Result<(), Broken> {
        self.logs.match_each_other()?;
        checksums.into_iter().try_for_each(|(node, sums)| self.replicas.compare(node, &sums))
    }

    /// Checks the amounts of a node.
    ///
    /// # Errors
    /// What grew beyond its bound.
    pub fn amounts(&mut self, node: NodeId, amounts: &[(&'static str, usize)], now: Mono) -> Result<(), Broken> {
        self.bounds.check(node, amounts, now)
    }

    /// The last index of a shard that is known to be committed.
    pub fn committed(&self, shard: ShardId) -> u64 {
        self.ledger.last(shard)
    }

    /// The last index a node's log of a shard holds durably, as far as is known.
    pub fn last(&self, node: NodeId, shard: ShardId) -> u64 {
        self.logs.last(node, shard)
    }

    /// The entries that each replica of a shard holds, for a failure's message.
    pub fn describe_logs(&self, shard: ShardId) -> String {
        self.logs.describe(shard)
    }
}
