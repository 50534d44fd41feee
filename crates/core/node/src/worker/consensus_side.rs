//! Steps every Raft group of a worker. All groups that are ready in one round share one write set and so one fsync:
//! group commit across groups.
//!
//! Invariants:
//! - For each group, `start <= applied <= handed_out`: the log is compacted only up to applied entries, and only
//!   committed entries that went to the state side count as applied.
//! - A group learns that its writes are durable in the order of their persist numbers.
//! - Write sets in flight have rising tickets, and refer only to running groups.
//! - Every write of a group that is not durable is in such a write set.

mod archive_lag;
mod bulk;
mod catch_up;
mod effects;
mod invariants;
mod lag;
mod leadership;
mod members;
mod merged_logs;
mod messages;
mod proposals;
mod rebuild;
mod repair;
mod reserve;
mod retention;
mod ticks;

pub use lag::FollowerLag;
pub use members::Placement;
pub use rebuild::discard_log_records;

use crate::io::{ConsensusInput, ConsensusOutput, StateEvent};
use crate::shared::ShardHandle;
use crate::space::{Claim, Space};
use crate::worker::log_view::ShardLog;
use crate::worker::shard_set::ShardSet;
use archive_lag::ArchiveLag;
use bulk::Bulk;
use catch_up::CatchUp;
use consensus::{Barrier, Config, Group, HardState, MessageKind, Ready, Restored, Role};
use effects::Round;
use merged_logs::MergedLog;
use proposals::Proposals;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, ShardMap};
use storage::Disk;
use storage::log::{LogReader, Record, WriteSet};

/// How the consensus side behaves.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// Raft timing and limits.
    pub raft: Config,
    /// A group without traffic for this long stops ticking.
    pub hibernate_after: Duration,
    /// The bytes of flushed entries that the log retains for lagging followers, in all shards together. Each local
    /// replica gets an equal share.
    pub log_bytes_kept: u64,
    /// How often a leader offers leadership to the node that the cluster map prefers. Zero disables this.
    pub balance_interval: Duration,
    /// How often a follower applies while its leader keeps sending entries. With zero, it applies each at once.
    pub apply_interval: Duration,
}

/// A replica as found or created at start.
#[derive(Debug)]
pub struct ReplicaBoot {
    /// The state that it shares with other threads.
    pub handle: Arc<ShardHandle>,
    /// Its Raft state.
    pub restored: Restored,
    /// The shard's target placement.
    pub placement: Placement,
}

struct Slot<D: Disk> {
    group: Group<ShardLog<D>>,
    handle: Arc<ShardHandle>,
    placement: Placement,
    /// When the last step towards the placement was taken.
    reconciled_at: Mono,
    /// When it became leader or the placement changed, whichever is later.
    led_since: Mono,
    /// Pending writes in order: persist number, whether it is durable, and bytes.
    persisting: VecDeque<(u64, bool, u64)>,
    /// The latest hard state, and the last one written.
    hard_state: HardState,
    written: HardState,
    barriers: BTreeMap<Barrier, u64>,
    role: (Role, u64, Option<NodeId>),
    /// The last index as published in the handle.
    published_last: Option<u64>,
    start: u64,
    applied: u64,
    /// The last index given to the state side as committed.
    handed_out: u64,
    bulk: Bulk,
    flushed: (u64, u64),
    /// A purge waits for `start` to reach this.
    purge_mark: u64,
    archive_lag: ArchiveLag,
    active_at: Mono,
    hibernating: bool,
    balanced_at: Mono,
    snapshots: BTreeSet<NodeId>,
    /// As leader: the followers for which the log retains the entries after their snapshot.
    catching_up: BTreeMap<NodeId, CatchUp>,
    /// Bytes of entries that are not durable yet.
    unwritten: u64,
    /// How often leadership was offered to the preferred node in this term.
    offers: u32,
    /// How often in a row that node was not ready for a transfer.
    missed: u32,
    /// When leadership was last transferred because of a full disk or an impaired node.
    transferred_at: Mono,
    /// The newest epoch of which a proposal was refused; 0 for none.
    refused_epoch: u64,
    /// Why the replica has to be rebuilt.
    damage: Option<String>,
}

/// One group's part of a write set.
#[derive(Clone, Copy)]
struct Write {
    ticket: u64,
    shard: ShardId,
    /// The group's persist number.
    number: u64,
}

/// All Raft groups of one worker.
pub struct ConsensusSide<D: Disk> {
    node: NodeId,
    config: ConsensusConfig,
    log: LogReader<D>,
    /// The log size up to which a shard retains entries for followers that catch up after a snapshot; 0 while none does.
    log_bytes_catch_up: u64,
    slots: ShardMap<Box<Slot<D>>>,
    touched: ShardSet,
    /// The buffer for the groups' output. It is empty between rounds.
    ready: Ready,
    /// The groups' writes that are not durable yet, in order of their tickets.
    in_flight: VecDeque<Write>,
    next_ticket: u64,
    /// For the next write set: the first records of logs that start anew, and the shards whose log is removed.
    begun: BTreeMap<ShardId, Vec<Record>>,
    removed: BTreeSet<ShardId>,
    merged_logs: BTreeMap<ShardId, MergedLog>,
    /// For groups that are started anew.
    rng: Rng,
    disk_full: bool,
    /// The last report of free space, less the bytes proposed since.
    space: Space,
    /// Bytes proposed into the reserve since the last time that no disk was full.
    reserve_used: u64,
    /// The shards whose state side takes only requests with at least this claim.
    required_claims: BTreeMap<ShardId, Claim>,
    resigned: bool,
    /// A fatal error is ending the process, so all input is ignored.
    failed: bool,
    /// This node is impaired: it leads only the groups that have no eligible voter.
    impaired: bool,
    /// The nodes that should not lead, and the subset whose disk is full.
    ineligible: BTreeSet<NodeId>,
    full: BTreeSet<NodeId>,
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Starts the groups of one worker.
    ///
    /// # Errors
    /// When a group's restored state contradicts itself: the caller must quarantine the replica.
    pub fn new(
        node: NodeId,
        config: ConsensusConfig,
        log: LogReader<D>,
        replicas: Vec<ReplicaBoot>,
        rng: &mut Rng,
        now: Mono,
    ) -> Result<ConsensusSide<D>, String> {
        let mut side = ConsensusSide {
            node,
            config,
            log,
            log_bytes_catch_up: 0,
            slots: ShardMap::default(),
            touched: ShardSet::default(),
            ready: Ready::default(),
            in_flight: VecDeque::new(),
            next_ticket: 1,
            begun: BTreeMap::new(),
            removed: BTreeSet::new(),
            merged_logs: BTreeMap::new(),
            rng: rng.fork(),
            disk_full: false,
            space: Space::AMPLE,
            reserve_used: 0,
            required_claims: BTreeMap::new(),
            resigned: false,
            failed: false,
            impaired: false,
            ineligible: BTreeSet::new(),
            full: BTreeSet::new(),
        };
        for boot in replicas {
            side.add(boot, now)?;
        }
        Ok(side)
    }

    fn add(&mut self, boot: ReplicaBoot, now: Mono) -> Result<(), String> {
        let shard = boot.handle.id;
        let older = ShardLog::new(self.log.clone(), shard);
        let (start, applied, written) = (boot.restored.start, boot.restored.applied, boot.restored.hard_state);
        let mut group = Group::new(&self.config.raft, boot.restored, older, self.rng.fork(), now)
            .map_err(|e| format!("{shard}: {e}"))?;
        group.introduce(&boot.placement.members);
        if let Some(first) = boot.placement.members.first() {
            group.prefer(*first);
        }
        group.avoid(&self.ineligible);
        if !group.is_joining() && boot.handle.local.as_ref().is_some_and(|local| local.replica.is_quarantined()) {
            group.quarantine(now);
        }
        let slot = Slot {
            role: (group.role(), group.term(), group.leader()),
            group,
            handle: boot.handle,
            placement: boot.placement,
            reconciled_at: now,
            led_since: now,
            persisting: VecDeque::new(),
            hard_state: written,
            written,
            barriers: BTreeMap::new(),
            published_last: None,
            start: start.0,
            applied,
            handed_out: applied,
            bulk: Bulk::default(),
            flushed: start,
            purge_mark: 0,
            archive_lag: ArchiveLag::default(),
            active_at: now,
            hibernating: false,
            balanced_at: now,
            snapshots: BTreeSet::new(),
            catching_up: BTreeMap::new(),
            unwritten: 0,
            offers: 0,
            missed: 0,
            transferred_at: Mono(0),
            refused_epoch: 0,
            damage: None,
        };
        self.slots.insert(shard, Box::new(slot));
        self.touched.insert(shard);
        Ok(())
    }

    /// Handles one input. Effects of the groups appear at the next `advance`.
    pub fn handle(&mut self, input: ConsensusInput, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if self.failed {
            return;
        }
        match input {
            ConsensusInput::Tick => self.tick(now, out),
            ConsensusInput::Raft(shard, message) if message.kind == MessageKind::Repair => {
                self.repair_requested(shard, message, now, out);
            }
            ConsensusInput::Raft(shard, message) => self.raft(shard, message, now, out),
            ConsensusInput::LinkDown(node) => self.for_led_by(node, now, |slot| slot.group.suspect_leader(now)),
            // An unreachable node is evidence too: all groups that it leads elect at once, in order of rank, instead of
            // each after its own random timeout.
            ConsensusInput::Unreachable(node) => self.for_led_by(node, now, |slot| slot.group.suspect_leader(now)),
            ConsensusInput::LinkUp(node) => self.hand_back_to(node, now),
            ConsensusInput::Hibernate(from, shards) => self.hibernate(from, &shards),
            ConsensusInput::Propose { shard, epoch, sequence, term, entries, claim } => {
                self.propose(shard, Proposals { epoch, sequence, term, entries, claim }, now, out);
            }
            ConsensusInput::Persisted(ticket) => self.persisted(ticket, now),
            ConsensusInput::Applied { shard, applied, flushed } => self.applied(shard, applied, flushed),
            ConsensusInput::Barrier { shard, token } => self.barrier(shard, token, now, out),
            ConsensusInput::SnapshotTaken { shard, to, meta } => {
                self.snapshot_taken(shard, to, meta.map(|meta| *meta), now)
            }
            // Raft has no part in a repair.
            ConsensusInput::SnapshotInstalled { message, .. } if message.kind == MessageKind::Repair => {}
            ConsensusInput::SnapshotInstalled { shard, message } => self.raft(shard, message, now, out),
            ConsensusInput::SnapshotReported { shard, to, installed } => {
                self.snapshot_reported(shard, to, installed, now)
            }
            ConsensusInput::StepDown => self.step_down(now),
            ConsensusInput::Resume => self.resume(),
            ConsensusInput::Transfer(shard, to) => self.with(shard, now, |slot| slot.group.transfer_leader(to, now)),
            ConsensusInput::Rebuild(shard, why) => self.rebuild(shard, why, now, out),
            ConsensusInput::Quarantine(shard) => self.quarantine(shard, now),
            ConsensusInput::Repaired(shard, index) => self.repaired(shard, index, now, out),
            ConsensusInput::Host(boot) => self.host(*boot, now, out),
            ConsensusInput::Place(shard, placement) => self.place(shard, placement, now),
            ConsensusInput::Abandon(shard) => self.abandon(shard, now, out),
            ConsensusInput::ForceSoleVoter(shard) => self.with(shard, now, |slot| slot.group.force_sole_voter(now)),
            ConsensusInput::Eligibility(node, eligibility) => self.eligibility(node, eligibility, now),
            ConsensusInput::Truncate(shard, mark) => self.truncate(shard, mark),
            ConsensusInput::Space(space) => self.measured(space),
            ConsensusInput::DiskFull(full) => {
                self.disk_full = full;
                // Hibernating groups compact their logs too.
                self.touched.extend(self.slots.keys().copied());
                self.shed_leadership(now);
            }
        }
    }

    /// Collects the groups' effects since the last round. Call it after a run of `handle`.
    pub fn advance(&mut self, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if self.failed {
            return;
        }
        let (ticket, touched) = (self.next_ticket, self.touched.take());
        let mut records = self.take_log_changes();
        let mut has_faults = false;
        for &shard in &touched {
            let Some(slot) = self.slots.get_mut(&shard) else { continue };
            let (shards, in_flight) = (touched.len(), &mut self.in_flight);
            let apply_interval = self.config.apply_interval;
            let round = &mut Round { ticket, shards, records: &mut records, in_flight, apply_interval, now, out };
            while slot.group.ready(now, &mut self.ready) && slot.take(&mut self.ready, round) {}
            slot.publish(now, out);
            has_faults |= slot.damage.is_some() || slot.group.fault().is_some();
            if slot.may_truncate() {
                has_faults |= self.truncate_log(shard, &mut records, now);
            }
        }
        if !records.is_empty() {
            self.next_ticket += 1;
            out.push(ConsensusOutput::Persist(ticket, WriteSet { records }));
        }
        if has_faults {
            self.rebuild_faulty(&touched, now, out);
        }
        self.touched.recycle(touched);
    }

    /// The records that remove logs, and then those that begin new ones.
    #[inline]
    fn take_log_changes(&mut self) -> Vec<Record> {
        if self.removed.is_empty() && self.begun.is_empty() {
            return Vec::new();
        }
        let removed = std::mem::take(&mut self.removed).into_iter().map(|shard| Record::Remove { shard });
        removed.chain(std::mem::take(&mut self.begun).into_values().flatten()).collect()
    }

    #[cold]
    fn rebuild_faulty(&mut self, shards: &[ShardId], now: Mono, out: &mut Vec<ConsensusOutput>) {
        for &shard in shards {
            let Some(slot) = self.slots.get_mut(&shard) else { continue };
            if let Some(why) = slot.damage.take().or_else(|| slot.group.fault().map(|fault| fault.to_string())) {
                self.rebuild(shard, why, now, out);
            }
        }
    }

    /// Whether the only write in flight has a leader's new entries, which commit nothing until a peer acknowledges them. Its `Persisted`
    /// can then travel with the next input.
    #[must_use]
    pub fn awaits_peers(&self) -> bool {
        let needs_peer = |slot: &Slot<D>| slot.role.0 == Role::Leader && slot.group.membership().voters.len() > 1;
        let is_new = |write: &&Write| self.in_flight.len() == 1 && write.ticket + 1 == self.next_ticket;
        self.in_flight
            .front()
            .filter(is_new)
            .and_then(|write| self.slots.get(&write.shard))
            .is_some_and(|it| needs_peer(it))
    }

    /// Shards led here, for status and tests.
    pub fn leading(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.slots.iter().filter(|(_, s)| s.group.role() == Role::Leader).map(|(id, _)| *id)
    }

    fn with(&mut self, shard: ShardId, now: Mono, f: impl FnOnce(&mut Slot<D>)) {
        if let Some(slot) = self.slots.get_mut(&shard) {
            slot.wake(now);
            f(slot);
            self.touched.insert(shard);
        }
    }

    fn for_led_by(&mut self, node: NodeId, now: Mono, f: impl Fn(&mut Slot<D>)) {
        for (shard, slot) in &mut self.slots {
            if slot.group.leader() == Some(node) {
                slot.wake(now);
                f(slot);
                self.touched.insert(*shard);
            }
        }
    }

    fn persisted(&mut self, ticket: u64, now: Mono) {
        while let Some(Write { shard, number, .. }) = self.in_flight.pop_front_if(|write| write.ticket <= ticket) {
            if let Some(slot) = self.slots.get_mut(&shard) {
                slot.mark_durable(number, now);
                self.touched.insert(shard);
            }
        }
    }

    fn applied(&mut self, shard: ShardId, applied: u64, flushed: (u64, u64)) {
        // A report for a joining group refers to the state that it has lost.
        if let Some(slot) = self.slots.get_mut(&shard).filter(|slot| !slot.group.is_joining()) {
            // An installed snapshot may have moved the state past the last entry that Raft has handed out.
            let applied = applied.min(slot.handed_out);
            if applied > slot.applied {
                slot.applied = applied;
                slot.group.applied(applied);
            }
            slot.flushed = slot.flushed.max(flushed);
            self.touched.insert(shard);
        }
    }

    /// A hibernating group stays asleep.
    fn truncate(&mut self, shard: ShardId, mark: u64) {
        if let Some(slot) = self.slots.get_mut(&shard) {
            slot.purge_mark = mark;
            self.touched.insert(shard);
        } else if self.merged_logs.remove(&shard).is_some() {
            self.removed.insert(shard);
        }
    }

    fn barrier(&mut self, shard: ShardId, token: u64, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let failed = ConsensusOutput::State(StateEvent::BarrierFailed { shard, token });
        let Some(slot) = self.slots.get_mut(&shard) else {
            out.push(failed);
            return;
        };
        slot.wake(now);
        self.touched.insert(shard);
        match slot.group.read_barrier(now) {
            Ok(barrier) => {
                slot.barriers.insert(barrier, token);
            }
            Err(_) => out.push(failed),
        }
    }
}
