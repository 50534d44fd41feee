//! A worker: its two machines and its log, each stepped by an event of its own, as if it had a thread.

use super::{NodeEffect, SimNode, Waiter};
use crate::costs::meter::is_raft_heartbeat;
use crate::invariants::{Barriers, Hibernation, Progress, Retries, Seen, Waits};
use crate::plan::Focus;
use cluster::{Control, ForwardedReply, PeerMessage};
use command::Fault;
use node::{
    ConsensusInput, ConsensusOutput, ConsensusSide, Fetch, LogTimes, Offload, StateEvent, StateInput, StateOutput,
    StateSide,
};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, Rng, ShardId, WallMs};
use storage::MemDisk;
use storage::log::{Damage, LogError, LogWriter, Preparer, Reclaimed, WriteSet};

/// A sync that takes longer means that the disk stalls, and the node hands its leaderships over.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// A disk that did not stall for so long is trusted again.
const STALL_RECOVERY: Duration = Duration::from_secs(5);

/// One fetch in so many is slow, and takes up to `SLOW_FETCH_MS_MAX`. Others end with the next step.
const SLOW_FETCH_ONE_IN: u64 = 4;
const SLOW_FETCH_MS_MAX: u64 = 100;

/// Segments to free are looked for after so many syncs: in the server after more, but segments are larger there.
const RECLAIM_ROUNDS: u64 = 64;

/// A worker's machines, log and queues.
pub struct Worker {
    consensus: ConsensusSide<MemDisk>,
    /// The machine that evaluates and applies.
    pub state: StateSide<Waiter>,
    writer: LogWriter<MemDisk>,
    /// Makes segments ahead of need.
    pub preparer: Preparer<MemDisk>,
    /// Inputs in order of arrival.
    pub to_consensus: VecDeque<ConsensusInput>,
    /// Inputs in order of arrival.
    pub to_state: VecDeque<StateInput<Waiter>>,
    /// Shards that are offloaded to run scripts.
    offloads: Vec<Offload<Waiter>>,
    /// Reads from the disk, each with the time from which it is done.
    fetches: Vec<(Mono, Fetch)>,
    /// Write sets in order of their tickets.
    pub to_log: VecDeque<(u64, WriteSet)>,
    /// Since when a write set waits for the disk.
    waiting_since: Option<Mono>,
    /// The number and total duration of the syncs since the last health sample.
    synced: (u32, Duration),
    /// When the disk last stalled; `None` once it is trusted again.
    pub stalled_at: Option<Mono>,
    /// Whether the disk has no free space.
    pub full: bool,
    /// Syncs since segments to free were last looked for.
    rounds: u64,
    /// The checkers of the two machines' inputs and outputs.
    barriers: Barriers,
    hibernation: Hibernation,
    waits: Waits<Waiter>,
    retries: Retries<Waiter>,
    progress: Progress<Waiter>,
    /// A shard whose Raft messages are lost, and until when.
    outage: Option<(ShardId, Mono)>,
    /// Buffers of the two machines.
    consensus_out: Vec<ConsensusOutput>,
    state_out: Vec<StateOutput<Waiter>>,
}

impl Worker {
    /// A worker with empty queues.
    pub fn new(consensus: ConsensusSide<MemDisk>, state: StateSide<Waiter>, writer: LogWriter<MemDisk>) -> Worker {
        Worker {
            consensus,
            state,
            preparer: writer.preparer(),
            writer,
            to_consensus: VecDeque::new(),
            to_state: VecDeque::new(),
            offloads: Vec::new(),
            fetches: Vec::new(),
            to_log: VecDeque::new(),
            waiting_since: None,
            synced: (0, Duration::ZERO),
            stalled_at: None,
            full: false,
            rounds: 0,
            barriers: Barriers::default(),
            hibernation: Hibernation::default(),
            waits: Waits::default(),
            retries: Retries::default(),
            progress: Progress::default(),
            outage: None,
            consensus_out: Vec::new(),
            state_out: Vec::new(),
        }
    }

    /// Whether the log thread has to retry writes that found no free space. No input wakes it for that.
    pub fn log_has_work(&self) -> bool {
        self.full || !self.to_log.is_empty()
    }

    /// The log is synced though there is nothing to write, to see how long that takes.
    pub fn probe_log(&mut self, now: Mono) {
        self.waiting_since.get_or_insert(now);
    }
}

impl SimNode {
    /// Whether the next step of a consensus side handles a tick, or is only due to heartbeats.
    pub fn is_consensus_step_periodic(&self, worker: usize) -> bool {
        let inputs = &self.workers[worker].to_consensus;
        let is_heartbeat = |input: &_| matches!(input, ConsensusInput::Raft(_, message) if is_raft_heartbeat(message));
        inputs.iter().any(|input| matches!(input, ConsensusInput::Tick))
            || inputs.iter().all(|input| input.can_wait() || is_heartbeat(input))
    }

    /// Whether the next step of a state side handles a tick.
    pub fn is_state_step_periodic(&self, worker: usize) -> bool {
        self.workers[worker].to_state.iter().any(|input| matches!(input, StateInput::Tick))
    }

    /// Loses the Raft messages of a shard until a time.
    pub fn isolate(&mut self, shard: ShardId, until: Mono) {
        self.workers.iter_mut().for_each(|worker| worker.outage = Some((shard, until)));
    }

    /// Steps a consensus side over everything queued.
    pub fn step_consensus(&mut self, worker: usize, now: Mono, out: &mut Vec<NodeEffect>) {
        let w = &mut self.workers[worker];
        let mut effects = std::mem::take(&mut w.consensus_out);
        while let Some(input) = w.to_consensus.pop_front() {
            if let (ConsensusInput::Raft(shard, _), Some((isolated, until))) = (&input, w.outage)
                && *shard == isolated
                && now < until
            {
                continue;
            }
            w.barriers.input(&input, now);
            w.hibernation.input(&input);
            w.consensus.handle(input, now, &mut effects);
        }
        w.consensus.advance(now, &mut effects);
        w.consensus.check_invariants();
        out.extend(effects.iter().try_for_each(|effect| w.hibernation.output(effect)).err().map(NodeEffect::Broken));
        let mut leaders = false;
        for effect in effects.drain(..) {
            match effect {
                ConsensusOutput::Send(to, message) => out.push(NodeEffect::send(to, message)),
                ConsensusOutput::Persist(ticket, set) => {
                    let w = &mut self.workers[worker];
                    w.to_log.push_back((ticket, set));
                    w.waiting_since.get_or_insert(now);
                    out.push(NodeEffect::SyncLog(worker));
                }
                ConsensusOutput::State(event) => {
                    leaders |= matches!(event, StateEvent::Role { .. });
                    let seen = Seen::of(&event).or_else(|| self.workers[worker].barriers.event(&event));
                    out.extend(seen.map(NodeEffect::Seen));
                    if let StateEvent::Committed(shard, entries) = &event {
                        out.push(NodeEffect::Seen(Seen::Entries(*shard, entries.clone())));
                    }
                    self.state_input(worker, StateInput::Event(event), out);
                }
                ConsensusOutput::AdminCommand(command) => self.suggest(&command, now, out),
                ConsensusOutput::Failed(why) => out.push(NodeEffect::Fatal(why)),
            }
        }
        self.workers[worker].consensus_out = effects;
        if leaders {
            self.dispatch(out, |d, o| d.leaders_changed(now, o));
        }
    }

    /// Steps a state side over everything queued.
    pub fn step_state(&mut self, worker: usize, now: Mono, wall: WallMs, out: &mut Vec<NodeEffect>) {
        let w = &mut self.workers[worker];
        let mut effects = std::mem::take(&mut w.state_out);
        let table = (self.disruptions == Some(Focus::Outages)).then(|| self.shared.table());
        while let Some(input) = w.to_state.pop_front() {
            table.iter().for_each(|table| w.progress.input(&input, table, now));
            w.waits.input(&input);
            w.retries.input(self.id, &input, |to| matches!(to, Waiter::Client { .. }));
            w.state.handle(input, now, wall, &mut effects);
        }
        for (_, fetch) in w.fetches.extract_if(.., |(due, _)| *due <= now) {
            (0..fetch.count()).for_each(|index| fetch.run(index));
            let input = StateInput::Fetched(fetch.fetched);
            w.waits.input(&input);
            w.state.handle(input, now, wall, &mut effects);
        }
        // Offloaded shards return after all inputs that arrived meanwhile.
        for offload in w.offloads.drain(..) {
            w.state.handle(StateInput::Returned(offload.run(|| (now, wall))), now, wall, &mut effects);
        }
        w.state.advance(now, wall, &mut effects);
        w.state.check_invariants();
        self.store.check_invariants();
        out.extend(effects.iter().try_for_each(|effect| w.waits.output(effect, now)).err().map(NodeEffect::Broken));
        out.extend(effects.iter().try_for_each(|effect| w.retries.output(effect)).err().map(NodeEffect::Broken));
        if let Some(table) = &table {
            let checked = effects.iter().try_for_each(|effect| w.progress.output(effect, table, now));
            out.extend(checked.err().map(NodeEffect::Broken));
        }
        for effect in effects.drain(..) {
            match effect {
                StateOutput::Reply(to, outcome) => self.answer(to, outcome, out),
                StateOutput::Read(to, read) => self.answer_at(to, read.run(&|| true), read.index, out),
                StateOutput::Waits(to, again) => {
                    if let Waiter::Peer { node, id, .. } = to {
                        let outcome = ForwardedReply::Waits(again);
                        out.push(NodeEffect::send(node, PeerMessage::ForwardReply { id, outcome }));
                    }
                }
                StateOutput::Bounce(task, leader) => match task.to {
                    Waiter::Peer { .. } => self.answer(task.to, Err(Fault::NotLeader { leader }), out),
                    Waiter::Client { .. }
                    | Waiter::Operator(_)
                    | Waiter::Auditor(_)
                    | Waiter::AuditBatch(_)
                    | Waiter::Restorer(_)
                    | Waiter::Filler(_)
                    | Waiter::Cut(_)
                    | Waiter::Layer(_)
                    | Waiter::Watching(_) => {
                        self.dispatch(out, |d, o| d.bounced(task, now, o));
                    }
                },
                StateOutput::Consensus(input) => {
                    if let ConsensusInput::SnapshotInstalled { shard, .. } = &input {
                        *self.snapshots.entry(*shard).or_default() += 1;
                        out.push(NodeEffect::SnapshotInstalled(*shard));
                    }
                    if let ConsensusInput::Applied { shard, applied, .. } = input
                        && self.shared.table().shards.get(&shard).is_some_and(|handle| handle.leader() == Some(self.id))
                    {
                        out.push(NodeEffect::Seen(Seen::Acknowledged(shard, applied)));
                    }
                    self.consensus_input(worker, input, out);
                }
                StateOutput::SendControl(shard, Control::Transactions(encoded)) => {
                    self.send_transactions(shard, encoded, now, out)
                }
                StateOutput::SendAfterMessages(shard, encoded) => out.push(NodeEffect::AfterMessages(shard, encoded)),
                StateOutput::SendControl(shard, control) => self.tell_leader(shard, control, now, out),
                StateOutput::Compared(shard, how) => out.extend(how.map(|how| NodeEffect::Differ(shard, how))),
                StateOutput::Send(to, message) => {
                    assert!(!matches!(message, PeerMessage::Raft { .. }), "the consensus side speaks Raft");
                    out.push(NodeEffect::send(to, message));
                }
                // What came in before the result is handled first, as if it had taken a while.
                StateOutput::Copy(task) => self.state_input(worker, StateInput::Copied(task.run().into()), out),
                StateOutput::Offload(offload) => {
                    self.workers[worker].offloads.push(offload);
                    out.push(NodeEffect::StepState(worker));
                }
                StateOutput::Fetch(fetch) => {
                    let fetches = &mut self.workers[worker].fetches;
                    let mut rng = Rng::new(now.0 ^ fetches.len() as u64);
                    let ms = if rng.one_in(SLOW_FETCH_ONE_IN) { rng.below(SLOW_FETCH_MS_MAX) } else { 0 };
                    fetches.push((now + Duration::from_millis(ms), fetch));
                    out.extend([NodeEffect::Fetch, NodeEffect::StepState(worker)]);
                }
                StateOutput::Publish(message) | StateOutput::PublishHere(message) => {
                    out.push(NodeEffect::Published(Box::new(message)))
                }
                // Simulated clients do not use client-side caching.
                StateOutput::Changed(_) | StateOutput::Planned(_) | StateOutput::TransferFailed(..) => {}
                StateOutput::UsersChanged(users) => drop(self.gateway.adopt_users(&users)),
                StateOutput::MapChanged(map) => self.adopt(&map, now, out),
                StateOutput::Released(shard) => {
                    self.release(shard, now, out);
                    out.push(NodeEffect::Released(shard));
                }
                StateOutput::Restored(shard) => {
                    self.quarantined.remove(&shard);
                    out.push(NodeEffect::Rebuilt(shard));
                }
                StateOutput::Quarantined(shard, why) => {
                    self.quarantined.insert(shard);
                    out.push(NodeEffect::Quarantined(shard, why));
                }
                StateOutput::Failed(why) => out.push(NodeEffect::Fatal(why)),
            }
        }
        self.workers[worker].state_out = effects;
    }

    /// One round of the log thread: all queued write sets become durable at once. Without free space they are retried later.
    pub fn sync_log(&mut self, worker: usize, now: Mono, out: &mut Vec<NodeEffect>) {
        if let Err(error) = self.write_all(worker, now, out) {
            out.push(NodeEffect::Fatal(error.to_string()));
        }
    }

    fn write_all(&mut self, worker: usize, now: Mono, out: &mut Vec<NodeEffect>) -> Result<(), LogError> {
        let mut done = Vec::new();
        while let Some((ticket, set)) = self.workers[worker].to_log.pop_front() {
            match self.append(worker, set, out) {
                Ok(set) => done.push((ticket, set)),
                Err((LogError::Full, set)) => {
                    self.workers[worker].to_log.push_front((ticket, set));
                    self.set_full(worker, true, out);
                    break;
                }
                Err((error, _)) => return Err(error),
            }
        }
        let w = &mut self.workers[worker];
        w.writer.sync()?;
        self.backups.logs[worker].check_invariants();
        if w.to_log.is_empty()
            && let Some(since) = w.waiting_since.take()
        {
            w.synced = (w.synced.0 + 1, w.synced.1 + now.since(since));
        }
        for (ticket, set) in done {
            out.push(NodeEffect::Seen(Seen::Durable(set)));
            self.consensus_input(worker, ConsensusInput::Persisted(ticket), out);
        }
        let w = &mut self.workers[worker];
        if w.full {
            let ahead = w.writer.free_ahead(w.to_log.iter_mut().map(|(_, set)| set))?;
            out.push(NodeEffect::Seen(Seen::Durable(ahead)));
        }
        w.rounds += 1;
        if w.rounds.checked_rem(self.key_rounds) == Some(0) {
            self.keys.rotate();
        }
        if w.full || w.rounds.is_multiple_of(RECLAIM_ROUNDS) {
            self.reclaim(worker, out)?;
        }
        let w = &self.workers[worker];
        if w.full && w.to_log.is_empty() && w.writer.headroom() > 0 {
            self.set_full(worker, false, out);
        }
        Ok(())
    }

    /// Writes a set, without the records of shards whose log is damaged.
    fn append(
        &mut self,
        worker: usize,
        mut set: WriteSet,
        out: &mut Vec<NodeEffect>,
    ) -> Result<WriteSet, (LogError, WriteSet)> {
        while let Err(error) = self.workers[worker].writer.append(&set) {
            let LogError::Damaged(Damage { shard: Some(shard), .. }) = error else { return Err((error, set)) };
            self.consensus_input(worker, ConsensusInput::Rebuild(shard, error.to_string()), out);
            set.records.retain(|r| r.shard() != shard);
        }
        Ok(set)
    }

    fn reclaim(&mut self, worker: usize, out: &mut Vec<NodeEffect>) -> Result<(), LogError> {
        let damaged = match self.workers[worker].writer.reclaim() {
            Ok(Reclaimed { damaged, .. }) => damaged,
            // The log is unchanged, and a later attempt may find free space.
            Err(LogError::Full) => return Ok(()),
            Err(error) => return Err(error),
        };
        for damage in damaged {
            if let Some(shard) = damage.shard {
                self.consensus_input(worker, ConsensusInput::Rebuild(shard, damage.to_string()), out);
            }
        }
        Ok(())
    }

    /// The log thread's part of a purge. Returns whether the log is done.
    pub(super) fn purge_log(&mut self, worker: usize, pass: u64, out: &mut Vec<NodeEffect>) -> bool {
        let purged = self.workers[worker].writer.purge(pass);
        match purged.and_then(|is_done| self.reclaim(worker, out).map(|()| is_done)) {
            Ok(is_done) => return is_done,
            Err(LogError::Full) => {}
            Err(error) => out.push(NodeEffect::Fatal(error.to_string())),
        }
        false
    }

    fn set_full(&mut self, worker: usize, full: bool, out: &mut Vec<NodeEffect>) {
        if self.workers[worker].full != full {
            self.workers[worker].full = full;
            self.report_space(worker, out);
        }
    }

    /// The logs' health sample since the previous call.
    pub fn log_times(&mut self, now: Mono) -> LogTimes {
        let mut times = LogTimes { free_bytes: u64::MAX, ..LogTimes::default() };
        for w in &mut self.workers {
            let (count, took) = std::mem::take(&mut w.synced);
            times.synced = times.synced.max(took.checked_div(count));
            times.syncing = times.syncing.max(w.waiting_since.map_or(Duration::ZERO, |since| now.since(since)));
            times.free_bytes = times.free_bytes.min(w.writer.headroom());
        }
        times
    }

    /// Hands leaderships over while the disk does not answer.
    pub fn watch_sync(&mut self, worker: usize, now: Mono, out: &mut Vec<NodeEffect>) {
        let w = &mut self.workers[worker];
        if w.waiting_since.is_some_and(|since| now.since(since) > STALL_LIMIT) {
            if w.stalled_at.replace(now).is_none() {
                self.consensus_input(worker, ConsensusInput::StepDown, out);
            }
        } else if w.stalled_at.is_some_and(|last| now.since(last) > STALL_RECOVERY) {
            w.stalled_at = None;
            self.consensus_input(worker, ConsensusInput::Resume, out);
        }
    }

    /// Appends some of the queued write sets without a sync, for a process that dies.
    pub fn append_unsynced(&mut self, rng: &mut Rng) {
        for w in &mut self.workers {
            while rng.one_in(2)
                && let Some((_, set)) = w.to_log.pop_front()
            {
                // A refused append writes nothing, which is a valid outcome of a crash too.
                let _ = w.writer.append(&set);
            }
        }
    }
}
