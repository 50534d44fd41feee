//! The state side of a worker: evaluates commands where it leads, applies what is committed everywhere, and answers.

mod cuts;
mod fetch;
mod loads;
mod offload;
mod pending;
mod presence;
mod restore_timeouts;
mod shard;
mod shortages;
mod stored_replies;
mod system;
mod transfer;
mod wait_queue;

pub use fetch::{Fetch, Fetched};
pub use offload::{Execution, Offload, OffloadReason, Returned};
pub use shard::{CheckConfig, SplitConfig, is_repairable};
pub use transfer::{Copied, CopyTask, TransferConfig};

use crate::io::{ConsensusInput, StateEvent, StateInput, StateOutput, Task};
use crate::memory::MemoryBudget;
use crate::milestone::Stamper;
use crate::shared::ShardHandle;
use cluster::placement::Rules;
use cluster::{ClusterVersion, Control, Feature, Layout, NamespaceId, NodeRecord, PeerMessage, Work};
use consensus::{MessageKind, SnapshotMeta};
use offload::{Missed, News, Offloads};
use presence::Presence;
use shard::{Shard, Split};
use state::coordination::Limits;
use state::{Budget, ScriptLimits, ScriptServer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};
use storage::{Applied, EngineError, Replica};
use system::SystemShard;
use transfer::Transfers;

/// How the state side behaves.
#[derive(Clone, Debug)]
pub struct StateConfig {
    /// Snapshot transfer.
    pub transfer: TransferConfig,
    /// How often a leader looks for expired keys and garbage.
    pub sweep_interval: Duration,
    /// The nodes as this node's configuration lists them, for the system shard's records.
    pub nodes: BTreeMap<u64, NodeRecord>,
    /// Shards of the sharded namespace, should the cluster be a new one.
    pub shards: u16,
    /// What one run of a script may use.
    pub scripts: ScriptLimits,
    /// Answers the commands of scripts that are about the server. Without one they are refused.
    pub script_server: Option<Arc<dyn ScriptServer>>,
    /// The setting `databases`.
    pub databases: u16,
    /// What coordination keyspaces accept.
    pub coordination: Limits,
    /// What shards of a namespace may hold until CONFIG SET says something else.
    pub budgets: BTreeMap<NamespaceId, Budget>,
    /// Where replicas go when this node leads the system shard.
    pub placement: Rules,
    /// How replicas are compared.
    pub check: CheckConfig,
    /// How shards are split.
    pub split: SplitConfig,
    /// The level of the cluster, until another one is told.
    pub level: ClusterVersion,
    /// The memory for replies.
    pub memory: Arc<MemoryBudget>,
}

/// Spans that are begun while one of them may wait for checksums: each holds a snapshot from when its entry is committed.
const SPANS_IN_PATIENCE: u32 = 10;

/// How often a leader looks for expired keys by default: as often as Redis does at `hz 10`.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// All shards of one worker.
pub struct StateSide<R> {
    config: StateConfig,
    /// Those that are here.
    shards: BTreeMap<ShardId, Box<Shard<R>>>,
    loans: Offloads<R>,
    touched: BTreeSet<ShardId>,
    transfers: Transfers,
    /// What happened to shards whose replica is being replaced at this moment, in order. Their tasks wait as others do.
    held: BTreeMap<ShardId, Vec<StateEvent>>,
    holds: cuts::Holds,
    system: SystemShard,
    presence: Presence,
    node: NodeId,
    rng: Rng,
    draining: bool,
    /// When the next span of a shard may be compared, at the earliest.
    span_at: Mono,
    /// The process ends: nothing is done any more.
    failed: bool,
    stamper: Stamper<R>,
}

impl<R: Clone> StateSide<R> {
    /// The state side of the replicas in `replicas`.
    #[must_use]
    pub fn new(
        node: NodeId,
        config: StateConfig,
        replicas: Vec<(Arc<ShardHandle>, Arc<Replica>)>,
        mut rng: Rng,
    ) -> StateSide<R> {
        let first_snapshot = rng.next_u64() >> 1;
        StateSide {
            transfers: Transfers::new(node, config.transfer, first_snapshot),
            system: SystemShard::new(node, &config),
            presence: Presence::default(),
            node,
            shards: replicas
                .into_iter()
                .map(|(handle, replica)| (handle.id, new_shard(node, &config, handle, replica)))
                .collect(),
            config,
            loans: Offloads::new(),
            touched: BTreeSet::new(),
            held: BTreeMap::new(),
            holds: cuts::Holds::default(),
            rng,
            draining: false,
            span_at: Mono(0),
            failed: false,
            stamper: |_, _| {},
        }
    }

    /// Reports the progress of each task to its waiter.
    #[must_use]
    pub fn with_stamper(mut self, stamper: Stamper<R>) -> StateSide<R> {
        self.shards.values_mut().for_each(|shard| shard.pending.stamper = stamper);
        StateSide { stamper, ..self }
    }

    /// The only door in. What it leads to across shards appears at the next `advance`.
    pub fn handle(&mut self, input: StateInput<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        if self.failed {
            return;
        }
        let Some(input) = self.hold_for_cut(input, now, wall, out) else { return };
        let Some(input) = self.loans.hold(input, out) else { return };
        match input {
            StateInput::Tasks(tasks) => {
                for task in tasks {
                    self.task(task, now, wall, out);
                }
            }
            StateInput::Event(event) => self.event(event, now, out),
            StateInput::Tick => self.tick(now, wall, out),
            StateInput::SessionClosed(session) => self.tell_all(News::SessionClosed(session), now, wall, out),
            StateInput::Flushed => self.touched.extend(self.shards.keys()),
            StateInput::Snapshot(from, message) => self.snapshot(from, message, now, out),
            StateInput::Copied(copied) => self.copied(copied, now, wall, out),
            StateInput::Returned(returned) => self.returned(returned, now, wall, out),
            StateInput::Fetched(Fetched { shard: id, session }) => {
                if let Some(shard) = self.shards.get_mut(&id) {
                    shard.fetched(session, now, wall, &mut self.rng, out);
                    self.touched.insert(id);
                }
            }
            StateInput::Unblock { shard, session, number, how } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.unblock(session, number, how, out);
                }
            }
            StateInput::PeerLost(node) => {
                self.presence.lost(node, now);
                self.tell_all(News::PeerLost(node), now, wall, out);
            }
            StateInput::PeerFound(node) => self.presence.found(node),
            StateInput::Eligibility(node, eligibility) => self.presence.eligibility(node, eligibility),
            StateInput::ClusterVersion(level) => self.config.level = level,
            StateInput::Host(handle) => {
                if let Some(replica) = handle.local.as_ref().map(|local| local.replica.clone()) {
                    let mut shard = new_shard(self.node, &self.config, handle, replica);
                    shard.pending.stamper = self.stamper;
                    self.shards.insert(shard.handle.id, shard);
                }
            }
            StateInput::Drain => {
                self.draining = true;
                self.tell_all(News::Drain, now, wall, out);
            }
        }
    }

    /// Ends a round: settles, proposes, and reports progress of every shard that was touched.
    pub fn advance(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        if self.failed {
            return;
        }
        for id in std::mem::take(&mut self.touched) {
            let Some(shard) = self.shards.get_mut(&id).filter(|_| !self.transfers.is_installing(id)) else { continue };
            let settled = shard.settle(now, wall, &mut self.rng, out);
            let advance = |shard: &mut Shard<R>| shard.advance(now, wall, &mut self.rng, out);
            if let Err(error) = settled.and_then(|()| shard.noting_waits(now, advance)) {
                self.failed |= fence(shard, &error, now, out);
                continue;
            }
            if let Some(progress) = shard.progress() {
                out.push(StateOutput::Consensus(progress));
            }
            if shard.wants_turn() {
                self.lend(id, now, out);
            }
        }
    }

    fn lend(&mut self, id: ShardId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        if let Some(shard) = self.shards.remove(&id) {
            out.push(StateOutput::Offload(self.loans.lend(shard, self.rng.fork(), now)));
        }
    }

    /// Tasks and proposals whose answer is still due: a drain waits for zero.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.shards.values().map(|shard| shard.unanswered()).sum::<usize>() + self.loans.unanswered()
    }

    fn task(&mut self, task: Task<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = task.request.shard;
        let Some(shard) = self.shards.get_mut(&id) else {
            out.push(StateOutput::Bounce(task, None));
            return;
        };
        if self.transfers.is_installing(id) {
            return shard.wait(task, out);
        }
        if let Work::Control(Control::Cut(step)) = task.request.work {
            return self.cut_step(step, task, now, wall, out);
        }
        if shard.handle.layout == Layout::System
            && shard.leads()
            && let Some(reply) = self.system.hear(&task.request.work, &mut self.presence, now)
        {
            out.push(StateOutput::Reply(task.to, Ok(reply)));
            return;
        }
        if shard.handle.layout == Layout::System && self.system.is_early(&task.request.work) {
            return out.push(StateOutput::Bounce(task, None));
        }
        self.touched.insert(id);
        if let Err(error) = shard.task(task, now, wall, &mut self.rng, out) {
            self.failed |= fence(shard, &error, now, out);
        }
    }

    fn event(&mut self, event: StateEvent, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let id = event.shard();
        if self.transfers.is_installing(id) {
            return self.held.entry(id).or_default().push(event);
        }
        if let StateEvent::Released(_) = event {
            return self.release(id, now, out);
        }
        let Some(shard) = self.shards.get_mut(&id) else { return };
        self.touched.insert(id);
        // Whatever Raft handed out may not have changed the state (a snapshot had brought it): Raft is told all the same.
        shard.told = None;
        let mut step = Ok(());
        match event {
            StateEvent::Role { role, term, leader, .. } => shard.role(role, term, leader, now),
            StateEvent::Proposed { sequence, count, term, index, .. } => {
                shard.pending.placed(sequence, count, term, index)
            }
            StateEvent::Refused { sequence, fault, .. } => shard.refused(sequence, &fault, now, out),
            StateEvent::Committed(..) if shard.fenced => {}
            StateEvent::Committed(_, entries) if shard.handle.layout == Layout::System => {
                step = shard.commit(&entries, out).and_then(|()| self.system.observe(shard, out));
            }
            StateEvent::Committed(_, entries) => step = shard.commit_or_defer(entries, now, out),
            StateEvent::Replayed(_, index, entries) => {
                step = shard.replay(index, entries, out);
                if shard.handle.layout == Layout::System && !shard.fenced && step.is_ok() {
                    step = self.system.observe(shard, out);
                }
            }
            StateEvent::Rationed(_, least) => shard.ration(least),
            StateEvent::BarrierPassed { token, .. } => shard.barrier_passed(token, out),
            StateEvent::BarrierFailed { token, .. } => shard.barrier_failed(token, out),
            StateEvent::SnapshotWanted(_, to) => {
                let taken = snapshot_for(shard, to, &mut self.transfers, now);
                let meta = taken.clone().unwrap_or_default();
                out.push(StateOutput::Consensus(ConsensusInput::SnapshotTaken { shard: id, to, meta }));
                step = taken.map(drop);
            }
            StateEvent::RepairWanted(_, offer) => {
                step = snapshot_for(shard, offer.to, &mut self.transfers, now).map(drop);
                self.transfers.announce(id, offer, now, out);
            }
            StateEvent::SnapshotAnnounced(_, message) => self.transfers.announce(id, message, now, out),
            StateEvent::Damaged(..) if shard.fenced && !shard.trusts_log => {}
            StateEvent::Damaged(_, why) => {
                self.transfers.cancel(id);
                shard.fence(now, out);
                shard.trusts_log = false;
                out.push(StateOutput::Fenced(id, why));
            }
            StateEvent::SnapshotAccepted(_, meta) => shard.accepted(meta.index, out),
            StateEvent::MembershipChanged(_, index, membership) => shard.membership(index, membership.encode()),
            StateEvent::Released(_) => {}
        }
        if let Err(error) = step {
            self.failed |= fence(shard, &error, now, out);
        }
        if !shard.deferred.entries.is_empty() {
            self.lend(id, now, out);
        }
    }

    /// The replica of a shard goes.
    fn release(&mut self, id: ShardId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        self.transfers.cancel(id);
        if let Some(mut shard) = self.shards.remove(&id) {
            shard.end(now, out);
            out.push(StateOutput::Released(id));
            // Behind it: from then on nobody reads here.
            out.extend(shard.farewell().map(StateOutput::Changed));
        }
    }

    fn tick(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        self.transfers.tick(now, out);
        self.loans.announce_scripts(self.node, now, out);
        self.tell_all(News::Tick, now, wall, out);
        self.check(now, wall, out);
    }

    fn tick_shard(&mut self, shard: &mut Shard<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = shard.handle.id;
        if shard.is_settling() {
            self.touched.insert(id);
        }
        shard.expire(now, out);
        if self.transfers.is_installing(id) {
            return;
        }
        if shard.handle.time.tick(now, shard.applied.stamp_ms) || shard.wants_rewind(now, wall) {
            self.touched.insert(id);
        }
        shard.notice_damage(now, out);
        let ended = shard.end_due_tails(now, out);
        match ended.and_then(|()| shard.end_due_waits(now, wall, &mut self.rng, out)) {
            Ok(false) => {}
            Ok(true) => drop(self.touched.insert(id)),
            Err(error) => self.failed |= fence(shard, &error, now, out),
        }
        if shard.wake_due(wall) || shard.is_settling() || shard.minds_slots(now) {
            self.touched.insert(id);
        }
        shard.report_founded(now, out);
        match shard.expire_replies(now, &mut self.rng) {
            Ok(is_due) => self.touched.extend(is_due.then_some(id)),
            Err(error) => self.failed |= fence(shard, &error, now, out),
        }

        if !shard.leads() || self.draining || now < shard.sweep_at || !shard.may_sweep(wall) {
            return;
        }
        shard.sweep_at = now + self.config.sweep_interval;
        self.touched.insert(id);
        let swept = if shard.handle.layout == Layout::System {
            let led = self.system.lead(shard, &mut self.presence, now, wall, &mut self.rng, out);
            led.map(|has_more| shard.sweep_at = if has_more { now } else { shard.sweep_at })
        } else if shard.defers_background() {
            shard.deferred.sweep = true;
            Ok(())
        } else {
            shard.noting_waits(now, |shard| shard.sweep_data(now, wall, &mut self.rng, out))
        };
        if let Err(error) = swept {
            self.failed |= fence(shard, &error, now, out);
        }
    }

    /// Goes on comparing replicas: one step for one shard at a time, because the worker has other things to do.
    fn check(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let config = self.config.check;
        let mut is_busy = false;
        for shard in self.shards.values_mut() {
            match shard.noting_waits(now, |shard| shard.sum_up(&config, !is_busy, now, out)) {
                Ok(has_more) => is_busy |= has_more,
                Err(error) => self.failed |= fence(shard, &error, now, out),
            }
            self.touched.extend(shard.deferred.checksum.map(|_| shard.handle.id));
        }
        if is_busy || self.draining || now < self.span_at || !self.config.level.allows(Feature::Comparing) {
            return;
        }
        if self.shards.values_mut().any(|shard| shard.begin_span(&config, now, wall, &mut self.rng, out)) {
            self.span_at = now + config.patience / SPANS_IN_PATIENCE;
        }
    }

    fn snapshot(&mut self, from: NodeId, message: PeerMessage, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let id = match &message {
            PeerMessage::SnapshotOffer { shard, .. }
            | PeerMessage::SnapshotFetch { shard, .. }
            | PeerMessage::SnapshotData { shard, .. } => *shard,
            PeerMessage::SnapshotGone { shard, id } => return self.transfers.gone(from, *shard, *id),
            PeerMessage::SnapshotDone { shard, id, node, installed } => {
                return self.transfers.done(*shard, *id, *node, *installed, out);
            }
            _ => return debug_assert!(false, "only snapshot messages come through this door"),
        };
        let Some(shard) = self.shards.get_mut(&id) else { return };
        if let Err(error) = transfer_step(&mut self.transfers, shard, from, message, now, out) {
            self.transfer_failed(id, &error, now, out);
        }
    }

    /// A task of a transfer was carried out.
    fn copied(&mut self, copied: Copied, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = copied.shard();
        let was_installing = self.transfers.is_installing(id);
        let Some(shard) = self.shards.get_mut(&id) else { return };
        match self.transfers.copied(copied, shard.position(), now, out) {
            Ok(true) => {
                if let Err(error) = shard.installed(out) {
                    self.failed |= fence(shard, &error, now, out);
                }
            }
            Ok(false) => {}
            Err(error) => self.transfer_failed(id, &error, now, out),
        }
        if self.transfers.is_installing(id) {
            return;
        }
        self.touched.insert(id);
        if was_installing {
            for event in self.held.remove(&id).unwrap_or_default() {
                self.handle(StateInput::Event(event), now, wall, out);
            }
            let waited = self.shards.get_mut(&id).map(|shard| shard.take_waiting()).unwrap_or_default();
            self.handle(StateInput::Tasks(waited), now, wall, out);
        }
    }

    /// A shard that was lent is back, and hears what it has missed.
    fn returned(&mut self, returned: Returned<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let Returned { mut shard, out: said, step, .. } = returned;
        let id = shard.handle.id;
        out.extend(said);
        if let Err(error) = step {
            self.failed |= fence(&mut shard, &error, now, out);
        }
        self.shards.insert(id, shard);
        self.touched.insert(id);
        for input in self.loans.end(id) {
            match input {
                Missed::Own(input) => self.handle(input, now, wall, out),
                Missed::News(news) => {
                    // An earlier input may have offloaded it again.
                    let Some(mut shard) = self.shards.remove(&id) else {
                        self.loans.tell_one(id, news);
                        continue;
                    };
                    self.tell_shard(&mut shard, news, now, wall, out);
                    self.shards.insert(id, shard);
                }
            }
        }
    }

    /// Tells every shard, also those that are lent.
    fn tell_all(&mut self, news: News, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        self.loans.tell(news);
        let mut shards = std::mem::take(&mut self.shards);
        shards.values_mut().for_each(|shard| self.tell_shard(shard, news, now, wall, out));
        self.shards = shards;
    }

    fn tell_shard(&mut self, shard: &mut Shard<R>, news: News, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        match news {
            News::Tick => self.tick_shard(shard, now, wall, out),
            News::SessionClosed(session) => shard.session_closed(session),
            News::PeerLost(node) => shard.peer_lost(node, out),
            News::Drain => {
                if let Err(error) = shard.drain(out) {
                    self.failed |= fence(shard, &error, now, out);
                }
            }
        }
    }

    fn transfer_failed(&mut self, id: ShardId, error: &EngineError, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let Some(shard) = self.shards.get_mut(&id) else { return };
        // After the first two, the leader offers again.
        match error {
            EngineError::Full(why) => shard.snapshot_lacks_space(why, out),
            EngineError::Io(_) => {}
            _ => self.failed |= fence(shard, error, now, out),
        }
    }
}

fn new_shard<R: Clone>(
    node: NodeId,
    config: &StateConfig,
    handle: Arc<ShardHandle>,
    replica: Arc<Replica>,
) -> Box<Shard<R>> {
    let budget = config.budgets.get(&handle.namespace).cloned();
    let split = Split::new(config.split, config.placement, handle.held());
    Box::new(Shard::new(node, handle, replica, config, budget, split))
}

/// Takes a transfer one step further.
fn transfer_step<R: Clone>(
    transfers: &mut Transfers,
    shard: &Shard<R>,
    from: NodeId,
    message: PeerMessage,
    now: Mono,
    out: &mut Vec<StateOutput<R>>,
) -> Result<(), EngineError> {
    match message {
        PeerMessage::SnapshotOffer { shard: at, id, meta, message, .. }
            if message.kind == MessageKind::Repair && (!shard.awaits_repair() || meta.index <= shard.position()) =>
        {
            let declined = PeerMessage::SnapshotDone { shard: at, id, node: message.to, installed: false };
            out.push(StateOutput::Send(from, declined));
        }
        PeerMessage::SnapshotOffer { id, meta, stamp_ms, message, .. } => {
            let membership = meta.membership.encode();
            let applied = Applied { index: meta.index, term: meta.term, stamp_ms, membership };
            if let Some(local) = &shard.handle.local {
                transfers.offered(from, id, applied, message, local, shard.position(), now, out)?;
            }
        }
        PeerMessage::SnapshotFetch { shard, id, after, max_bytes } => {
            transfers.fetch(from, shard, id, after, max_bytes, now, out);
        }
        PeerMessage::SnapshotData { shard: at, id, after, chunk } => {
            transfers.received(from, at, id, after.as_ref(), chunk, shard.position(), now, out);
        }
        _ => {}
    }
    Ok(())
}

/// The replica cannot be used, and gives back who waits. It is quarantined only if its data is damaged. Any other
/// error may pass, and may come to all nodes at once, as when no more files can be opened: if each forgot what it held,
/// it would be gone. So the process ends, and the next one goes on from the disk. Returns whether it does.
fn fence<R: Clone>(shard: &mut Shard<R>, error: &EngineError, now: Mono, out: &mut Vec<StateOutput<R>>) -> bool {
    assert_ne!(*error, EngineError::Miss, "a miss is fetched, and never fails a replica");
    let id = shard.handle.id;
    if !matches!(error, EngineError::Damaged(_)) {
        shard.fence(now, out);
        out.push(StateOutput::Failed(format!("the replica of {id} cannot go on, and nothing of it is lost: {error}")));
        return true;
    }
    shard.quarantine(error.to_string(), now, out);
    false
}

/// Keeps a snapshot for a peer to fetch, unless this replica is quarantined.
fn snapshot_for<R: Clone>(
    shard: &mut Shard<R>,
    to: NodeId,
    transfers: &mut Transfers,
    now: Mono,
) -> Result<Option<SnapshotMeta>, EngineError> {
    if shard.fenced {
        return Ok(None);
    }
    let id = shard.handle.id;
    let snapshot = shard.replica.snapshot()?;
    let applied = snapshot.applied().clone();
    let meta = consensus::Membership::decode(applied.membership.clone())
        .map(|membership| SnapshotMeta { index: applied.index, term: applied.term, membership })
        .map_err(|e| EngineError::Damaged(format!("membership of {id}: {e}")))?;
    transfers.offer(id, to, snapshot, meta.clone(), now);
    Ok(Some(meta))
}

impl StateEvent {
    /// The shard it is about.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            StateEvent::Role { shard, .. }
            | StateEvent::Proposed { shard, .. }
            | StateEvent::Refused { shard, .. }
            | StateEvent::Committed(shard, _)
            | StateEvent::BarrierPassed { shard, .. }
            | StateEvent::BarrierFailed { shard, .. }
            | StateEvent::SnapshotWanted(shard, _)
            | StateEvent::SnapshotAnnounced(shard, _)
            | StateEvent::Damaged(shard, _)
            | StateEvent::RepairWanted(shard, _)
            | StateEvent::Replayed(shard, ..)
            | StateEvent::Rationed(shard, _)
            | StateEvent::SnapshotAccepted(shard, _)
            | StateEvent::Released(shard)
            | StateEvent::MembershipChanged(shard, ..) => *shard,
        }
    }
}
