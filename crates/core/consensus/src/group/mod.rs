//! The state of a Raft group, its construction and its queries.
//!
//! Every call into raft-rs goes through `run`, which then updates timers, lease and barriers, and collects the messages. The steps of
//! `steady` change no role, so their callers only restart the election timer.
//!
//! Invariants, unless the log has a fault:
//! - `start <= applied <= emitted <= committed <= last`, except that `start` may pass `applied` while a snapshot is installed;
//! - `persisted <= last`;
//! - the term and the commit index never decrease, and a vote never changes within its term;
//! - on a leader, `own_first <= broadcast <= last`, and `matched <= last` for every member;
//! - only a leader has unconfirmed barriers, snapshot requests, rejoining members or a deadline to resign.

mod changes;
mod drive;
mod lead;
mod leave;
mod output;
mod quarantine;
mod recover;
mod rejoin;
mod replicated;
mod settle;

use crate::barrier::{Barrier, Barriers};
use crate::clock::Clock;
use crate::config::Config;
use crate::error::GroupError;
use crate::lease::Lease;
use crate::log::{Log, LogUnavailable, OlderEntries};
use crate::message::{EntryKind, HardState, Membership, Message};
use crate::outbox::Outbox;
use crate::ready::{Restored, Urgency};
use crate::steady;
use crate::writes::Writes;
use leave::Leave;
use quarantine::Quarantine;
use raft::{ProgressState, RawNode, StateRole};
use rejoin::{Joiner, Rejoined};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng};

/// Durable and applied entries kept in memory for followers that lag a little.
const RECENT_BYTES: usize = 4 << 20;

/// Payload bytes per read when the log's tail is scanned for membership changes.
const SCAN_BYTES: u64 = 1 << 20;

/// A replica's Raft role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for pre-votes.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads its term.
    Leader,
}

/// A leader's view of another member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerProgress {
    /// The member's node.
    pub id: NodeId,
    /// The last index that it has acknowledged as durable.
    pub matched: u64,
    /// The commit index that it has acknowledged.
    pub committed: u64,
    /// Whether it responded since the last quorum check.
    pub recent_active: bool,
    /// Whether a snapshot for it is requested or in flight.
    pub snapshot_pending: bool,
    /// Whether it is a learner.
    pub learner: bool,
    /// When the leader sent the latest message that it answered.
    pub heard: Option<Mono>,
}

/// One Raft group's state on this node.
pub struct Group<L: OlderEntries> {
    config: Config,
    raw: RawNode<Log<L>>,
    clock: Clock,
    lease: Lease,
    outbox: Outbox,
    writes: Writes,
    barriers: Barriers,
    membership: Membership,
    /// The other members, in order of their IDs.
    peers: Vec<NodeId>,
    /// As leader: an entry appended under the current membership. A replica that has persisted it knows that the membership is
    /// committed.
    membership_witness: Option<u64>,
    /// The hard state last emitted to be persisted.
    saved: HardState,
    /// Role, term and leader as of the last `Ready`.
    reported: (Role, u64, Option<NodeId>),
    /// The last index emitted as committed, or covered by an emitted snapshot.
    emitted: u64,
    /// Snapshots emitted and not yet persisted, as (persist number, index).
    installs: VecDeque<(u64, u64)>,
    /// The first entry of this leader's term.
    own_first: u64,
    /// As leader: the payload of this term's proposals that have not been emitted as committed.
    uncommitted_bytes: u64,
    /// The last index for which appends were sent.
    broadcast: u64,
    /// The commit index last sent to followers.
    commit_sent: u64,
    /// The replicated index in the last heartbeat sent or received.
    replicated: Option<u64>,
    urgency: Urgency,
    /// As leader: eager followers whose commit index is behind their log.
    eager: BTreeSet<NodeId>,
    /// Peers reported in `Ready::snapshot_wanted`.
    snapshots_asked: BTreeSet<NodeId>,
    may_campaign: bool,
    resign_at: Option<Mono>,
    /// When this replica forces itself to be the only voter, unless it hears from a leader before.
    recover_at: Option<Mono>,
    /// Set while this replica is empty and waits for its first snapshot.
    joiner: Option<Joiner>,
    /// As leader: members that sent `Joining`, and those of them that `ready` has not reported yet.
    rejoined: BTreeMap<NodeId, Rejoined>,
    rejoined_unreported: Vec<NodeId>,
    leave: Leave,
    quarantine: Quarantine,
    /// As leader: `Leaving` requests, by the read barrier that confirms leadership for each.
    leave_requests: BTreeMap<Barrier, Message>,
    /// The preferred leader.
    preferred: Option<NodeId>,
    /// Nodes that should lead only as a last resort.
    ineligible: BTreeSet<NodeId>,
    hibernating: bool,
}

impl<L: OlderEntries> Group<L> {
    /// Starts a replica from its state on disk. `now` is this process's clock, `rng` its own generator.
    ///
    /// # Errors
    /// When the configuration is unusable, or the restored state is inconsistent or unreadable.
    pub fn new(config: &Config, restored: Restored, older: L, mut rng: Rng, now: Mono) -> Result<Group<L>, GroupError> {
        config.validate()?;
        let restored = checked(restored)?;
        let log = Log::new(&restored, older);
        let needs_guard = needs_guard(config.id, &restored, log.older())?;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&raft_config(config, restored.applied), log, &logger)
            .map_err(|e| GroupError::Inconsistent(e.to_string()))?;
        let joiner = restored.membership.voters.is_empty().then(|| Joiner::new(&mut rng));
        let mut group = Group {
            config: config.clone(),
            raw,
            clock: Clock::new(config, rng, now),
            lease: Lease::new(config),
            outbox: Outbox::default(),
            writes: Writes::default(),
            barriers: Barriers::default(),
            peers: restored.membership.members_except(config.id),
            membership: restored.membership,
            membership_witness: None,
            saved: restored.hard_state,
            reported: (Role::Follower, restored.hard_state.term, None),
            emitted: restored.applied,
            installs: VecDeque::new(),
            own_first: u64::MAX,
            uncommitted_bytes: 0,
            broadcast: restored.last.0,
            commit_sent: restored.hard_state.commit,
            replicated: Some(0),
            urgency: Urgency::Normal,
            eager: BTreeSet::new(),
            snapshots_asked: BTreeSet::new(),
            may_campaign: true,
            resign_at: None,
            recover_at: None,
            joiner,
            rejoined: BTreeMap::new(),
            rejoined_unreported: Vec::new(),
            leave: Leave::Stays,
            quarantine: Quarantine::default(),
            leave_requests: BTreeMap::new(),
            preferred: None,
            ineligible: BTreeSet::new(),
            hibernating: false,
        };
        group.lease.recount(&group.membership);
        if needs_guard {
            group.clock.guard_for(config.vote_guard);
        }
        // No leader is known at startup. If there is one, its next heartbeats end the suspicion.
        let rank = group.rank();
        group.clock.suspect(rank);
        group.assert_indexes();
        Ok(group)
    }

    /// This replica's role; `Follower` after a log fault.
    #[must_use]
    pub fn role(&self) -> Role {
        if self.has_log_fault() {
            return Role::Follower;
        }
        self.raft_role()
    }

    fn raft_role(&self) -> Role {
        match self.raw.raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }

    fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader && !self.has_log_fault()
    }

    /// This replica's node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// The leader of the current term, as far as it is known here.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        (self.raw.raft.leader_id != raft::INVALID_ID && !self.has_log_fault())
            .then_some(NodeId(self.raw.raft.leader_id))
    }

    /// Whether no leader was heard for an election timeout. A replica that cannot campaign, such as a learner, still names the last one.
    #[must_use]
    pub fn misses_leader(&self) -> bool {
        !self.is_leader() && self.clock.has_waited_out()
    }

    /// The commit index.
    #[must_use]
    pub fn commit_index(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// The last index reported as applied.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.raw.raft.raft_log.applied
    }

    /// The last entry, durable or not.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        let log = &self.raw.raft.raft_log;
        if steady::is_stored(log) { log.store.last().index } else { log.last_index() }
    }

    /// Index and term after which the log begins.
    #[must_use]
    pub fn start(&self) -> (u64, u64) {
        self.raw.store().start()
    }

    /// The term of the entry at `index`, where the log still knows it.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        let log = &self.raw.raft.raft_log;
        let (last, is_stored) = (log.store.last(), steady::is_stored(log));
        let term = if is_stored && index == last.index { last.term } else { log.term(index).ok()? };
        (term > 0).then_some(term)
    }

    /// The membership in force here.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Every other member.
    #[must_use]
    pub fn peers(&self) -> Vec<NodeId> {
        self.peers.clone()
    }

    /// The log fault that stopped this replica, if any. Rebuild the replica only if the log is damaged.
    #[must_use]
    pub fn fault(&self) -> Option<LogUnavailable> {
        self.raw.store().fault()
    }

    fn has_log_fault(&self) -> bool {
        self.raw.store().is_faulty()
    }

    /// The progress of the other members, by id; empty unless this replica leads.
    #[must_use]
    pub fn progress(&self) -> Vec<PeerProgress> {
        if !self.is_leader() {
            return Vec::new();
        }
        let peer = |id: NodeId| {
            let progress = self.raw.raft.prs().get(id.0)?;
            Some(PeerProgress {
                id,
                matched: progress.matched,
                committed: progress.committed_index,
                recent_active: progress.recent_active,
                snapshot_pending: progress.state == ProgressState::Snapshot || self.snapshots_asked.contains(&id),
                learner: self.membership.learners.contains(&id),
                heard: self.lease.last_echo(id),
            })
        };
        self.peers.iter().copied().filter_map(peer).collect()
    }

    /// Whether `id` could take over without a noticeable pause: it is a responsive, eligible voter with all committed entries.
    #[must_use]
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        !self.ineligible.contains(&id)
            && self.candidates().iter().any(|p| p.id == id && p.matched >= self.commit_index())
    }

    /// The best target of a leadership transfer: the responsive voter with the longest log. It is ineligible only if all are.
    #[must_use]
    pub fn pick_transferee(&self) -> Option<NodeId> {
        self.eligible_transferee().or_else(|| longest(&self.candidates()))
    }

    /// As `pick_transferee`, but never an ineligible node.
    #[must_use]
    pub fn eligible_transferee(&self) -> Option<NodeId> {
        let mut candidates = self.candidates();
        candidates.retain(|p| !self.ineligible.contains(&p.id));
        longest(&candidates)
    }

    fn candidates(&self) -> Vec<PeerProgress> {
        let answers =
            |p: &PeerProgress| p.heard.is_some_and(|at| self.clock.now.since(at) < self.config.election_timeout);
        let votes = |p: &PeerProgress| self.membership.voters.contains(&p.id);
        self.progress()
            .into_iter()
            .filter(|p| votes(p) && !self.quarantine.has_peer(p.id) && !p.snapshot_pending && answers(p))
            .collect()
    }

    /// When this leader's lease for local reads expires, on the clock of `now`: compare it with a fresh reading when the read is
    /// served. `None` if the replica does not lead, has not applied an entry of its own term, was never answered by a quorum, or
    /// has begun a leadership transfer in this term: then use `read_barrier`.
    #[must_use]
    pub fn lease_until(&self) -> Option<Mono> {
        self.majority_until().filter(|_| !self.lease.is_revoked())
    }

    /// The same time, also after a transfer has begun. It shows only that a quorum has answered lately, so no read may rest on it.
    #[must_use]
    pub fn majority_until(&self) -> Option<Mono> {
        if self.is_leader() && self.applied_index() >= self.own_first { self.lease.end(self.clock.now) } else { None }
    }

    /// Whether reads may rest on `lease_until`.
    #[must_use]
    pub fn has_lease_reads(&self) -> bool {
        self.config.lease_reads
    }

    /// When the lease of the latest term that this replica led expires.
    fn granted_until(&self) -> Option<Mono> {
        if self.lease.is_revoked() {
            return None;
        }
        self.lease.end(self.clock.now)
    }

    /// Sets the preferred leader, which campaigns before the others at startup and after a leader crash.
    pub fn prefer(&mut self, node: NodeId) {
        self.preferred = Some(node);
        let rank = self.rank();
        self.clock.rank_again(rank);
    }

    /// Sets the nodes, possibly including this one, that are ineligible to lead, for example because of a full disk. They are
    /// avoided in leadership transfers, and campaign after the others.
    pub fn avoid(&mut self, ineligible: &BTreeSet<NodeId>) {
        self.ineligible.clone_from(ineligible);
        self.rank_again();
    }

    fn is_last_resort(&self) -> bool {
        self.ineligible.contains(&self.config.id) || self.is_quarantined()
    }

    fn rank_again(&mut self) {
        // Election timeouts differ by up to the configured one, so after this delay all other voters have had a chance.
        let is_delayed = self.is_last_resort();
        self.clock.election_delay = if is_delayed { self.config.election_timeout } else { Duration::ZERO };
        let rank = self.rank();
        self.clock.rank_again(rank);
    }

    /// This replica's place in the campaign order after a leader failure. It varies with term and leader, so that a dead leader's
    /// groups spread over the other nodes.
    fn rank(&self) -> u32 {
        let leader = self.raw.raft.leader_id;
        let voters: Vec<NodeId> = self.membership.voters.iter().copied().filter(|id| id.0 != leader).collect();
        let count = voters.len() as u64;
        let place_of = |id: NodeId| voters.iter().position(|v| *v == id).map(|place| place as u64);
        let Some(place) = place_of(self.config.id) else {
            return 0;
        };
        let rotated = match self.preferred.and_then(place_of) {
            Some(first) => (place + count - first) % count,
            None => (place + self.term() % count + leader % count) % count,
        };
        let behind = if self.is_last_resort() { count } else { 0 };
        u32::try_from(rotated + behind).unwrap_or(0)
    }
}

fn longest(candidates: &[PeerProgress]) -> Option<NodeId> {
    let most = candidates.iter().map(|p| p.matched).max()?;
    candidates.iter().find(|p| p.matched == most).map(|p| p.id)
}

fn raft_config(config: &Config, applied: u64) -> raft::Config {
    raft::Config {
        id: config.id.0,
        // raft-rs never ticks; these only have to pass its validation.
        heartbeat_tick: 1,
        election_tick: settle::RAFT_ELECTION_TICKS,
        applied,
        max_size_per_msg: config.max_message_bytes,
        max_inflight_msgs: config.max_inflight,
        check_quorum: true,
        pre_vote: true,
        // Followers learn the commit index with the next append, or at the next tick.
        skip_bcast_commit: true,
        // `Group::append` enforces the limit.
        max_uncommitted_size: raft::NO_LIMIT,
        ..raft::Config::default()
    }
}

/// Validates the restored state, and clamps its commit index to `applied..=last`: applied entries are committed, and the index
/// may have been written before entries that did not survive.
fn checked(mut restored: Restored) -> Result<Restored, GroupError> {
    let (start, applied, last) = (restored.start, restored.applied, restored.last);
    let inconsistent = |sentence: String| Err(GroupError::Inconsistent(sentence));
    if let Some(problem) = restored.membership.problem() {
        return inconsistent(problem.to_string());
    }
    if start.0 > applied || applied > last.0 {
        return inconsistent(format!("the log holds {} to {}, but {applied} is applied", start.0, last.0));
    }
    if start.1 > last.1 || last.1 > restored.hard_state.term || (start.0 == last.0 && start.1 != last.1) {
        let term = restored.hard_state.term;
        return inconsistent(format!(
            "terms {} at the start, {} at the end and {term} in the hard state",
            start.1, last.1
        ));
    }
    restored.hard_state.commit = restored.hard_state.commit.max(applied).min(last.0);
    Ok(restored)
}

/// Whether a leader's lease may rest on a vote guard from before the restart. It cannot if the replica never heard from a leader,
/// or is the only member and has no unapplied membership change.
fn needs_guard<L: OlderEntries>(id: NodeId, restored: &Restored, older: &L) -> Result<bool, LogUnavailable> {
    let state = restored.hard_state;
    let is_new = restored.start.0 <= 1
        && restored.last == restored.start
        && state.term == restored.start.1
        && state.vote == NodeId(0);
    if is_new {
        return Ok(false);
    }
    if restored.membership.members() != [id] {
        return Ok(true);
    }
    let mut next = restored.applied + 1;
    while next <= restored.last.0 {
        let entries = older.entries(next, restored.last.0 + 1, SCAN_BYTES)?;
        let Some(last) = entries.last() else {
            return Err(LogUnavailable::Damaged(format!("entry {next} is not there")));
        };
        if entries.iter().any(|e| e.kind == EntryKind::Membership) {
            return Ok(true);
        }
        next = last.index + 1;
    }
    Ok(false)
}
