//! A worker's consensus side.

use crate::inbox::{Hurry, Inbox};
use crate::mailbox::{Waiter, Wakes};
use crate::trace::Recorder;
use crate::worker::observer::RaftObserver;
use crate::worker::raft_meter::RaftMeter;
use crate::worker::stage::{Machine, Stage};
use crate::{Node, STALL_LIMIT, clock};
use node::{CachedTable, ConsensusInput, ConsensusOutput, ConsensusSide, StateEvent, StateInput};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, drain_all};
use storage::Disk;
use storage::log::WriteSet;

/// A disk that did not stall for so long is trusted again.
const STALL_RECOVERY: Duration = Duration::from_secs(5);

/// How long messages and proposals are collected while a write is in flight: about the latency of a fast disk. Their
/// own writes would wait for the disk anyway, and so share one write and one sync afterwards.
const SYNC_WAIT: Duration = Duration::from_micros(200);

/// After this many inputs, the clock is read again for the step's timers and stamps.
const LONG_STEP_INPUTS: usize = 32;

/// The consensus side with its queue, stepped by its own thread or by senders.
pub type ConsensusStage<D> = Stage<ConsensusInput, ConsensusMachine<D>>;

/// The consensus side and what its steps need.
pub struct ConsensusMachine<D: Disk + Clone> {
    node: Arc<Node>,
    worker: usize,
    side: ConsensusSide<D>,
    /// The log writer's queue, which ends with this.
    log: Inbox<(u64, WriteSet)>,
    /// Time between two ticks.
    tick: Duration,
    tick_at: Mono,
    /// When the disk last stalled; `None` while it is trusted.
    stall: Option<Mono>,
    out: Vec<ConsensusOutput>,
    effects: Effects,
}

impl<D: Disk + Clone> ConsensusMachine<D> {
    /// The machine of a worker, which ticks at once.
    pub fn new(
        node: Arc<Node>,
        worker: usize,
        side: ConsensusSide<D>,
        log: Inbox<(u64, WriteSet)>,
        tick: Duration,
    ) -> ConsensusMachine<D> {
        let (out, effects) = (Vec::new(), Effects::new(&node, worker));
        ConsensusMachine { node, worker, side, log, tick, tick_at: clock::now(), stall: None, out, effects }
    }

    #[inline(never)]
    fn tick(&mut self, now: Mono) {
        let (node, side, out) = (&self.node, &mut self.side, &mut self.out);
        self.tick_at = now + self.tick;
        watch_disk(node, self.worker, side, &mut self.stall, now, out);
        side.handle(ConsensusInput::Tick, now, out);
        self.effects.meter.tick(node, side, now);
        self.effects.table.refresh(&node.shared);
        self.effects.recorder.flush(&node.tracer.journal, self.worker, now);
        node.workers[self.worker].state.send_all(&mut self.effects.state, Hurry::Later);
    }
}

impl<D: Disk + Clone> Machine<ConsensusInput> for ConsensusMachine<D> {
    fn timeout(&self) -> Duration {
        self.tick_at.since(clock::now())
    }

    fn is_patient(&self) -> bool {
        self.side.awaits_peers()
    }

    fn end(&mut self) {
        self.log.stop();
    }

    #[inline]
    fn step(&mut self, inputs: &mut Vec<ConsensusInput>, now: Mono) -> Duration {
        let (node, side, out) = (&*self.node, &mut self.side, &mut self.out);
        let (mut raft, is_long) = (0, inputs.len() >= LONG_STEP_INPUTS);
        for input in drain_all(inputs) {
            raft += usize::from(matches!(input, ConsensusInput::Raft(..)));
            self.effects.observer.input(&input);
            side.handle(input, now, out);
        }
        if raft > 0 {
            node.workers[self.worker].raft.release(raft);
        }
        let now = if is_long { clock::now() } else { now };
        if now >= self.tick_at {
            self.tick(now);
        }
        self.side.advance(now, &mut self.out);
        if self.out.is_empty() {
            return Duration::ZERO;
        }
        let wrote = self.effects.carry_out(&mut self.out, &self.node, self.worker, &self.log, now);
        if wrote { SYNC_WAIT } else { Duration::ZERO }
    }
}

/// Hands leaderships over when the disk stalls, and may take them again when it answers. `stall` is when it last did.
fn watch_disk<D: Disk + Clone>(
    node: &Node,
    worker: usize,
    side: &mut ConsensusSide<D>,
    stall: &mut Option<Mono>,
    now: Mono,
    out: &mut Vec<ConsensusOutput>,
) {
    let inbox = &node.workers[worker];
    let since = inbox.writing_since.load(Relaxed);
    if since != 0 && now.since(Mono(since)) > STALL_LIMIT {
        if stall.replace(now).is_none() {
            tracing::warn!(event = "disk-stalled", worker, "the disk stalls: handing leaderships over");
            inbox.stalled.store(true, Relaxed);
            side.handle(ConsensusInput::StepDown, now, out);
        }
    } else if stall.is_some_and(|last| now.since(last) > STALL_RECOVERY) {
        *stall = None;
        tracing::info!(event = "disk-recovered", worker, "the disk responds again");
        inbox.stalled.store(false, Relaxed);
        if !node.lifecycle.draining() {
            side.handle(ConsensusInput::Resume, now, out);
        }
    }
}

/// Carries out the effects of the rounds.
struct Effects {
    observer: RaftObserver,
    meter: RaftMeter,
    table: CachedTable,
    /// Events for the state thread. Between rounds it has only those that can wait, which leave with the next other one or tick.
    state: Vec<StateInput<Waiter>>,
    wakes: Wakes,
    recorder: Recorder,
}

impl Effects {
    fn new(node: &Node, worker: usize) -> Effects {
        let (observer, state, wakes, recorder) = Default::default();
        let (meter, table) = (RaftMeter::new(worker), CachedTable::new(&node.shared));
        Effects { observer, meter, table, state, wakes, recorder }
    }

    /// Returns whether something is on its way to the disk.
    fn carry_out(
        &mut self,
        out: &mut Vec<ConsensusOutput>,
        node: &Node,
        worker: usize,
        log: &Inbox<(u64, WriteSet)>,
        now: Mono,
    ) -> bool {
        let (mut wrote, mut leaders, mut hurry) = (false, false, None);
        for output in drain_all(out) {
            match output {
                ConsensusOutput::Send(to, message) => self.wakes.send(to, message),
                ConsensusOutput::Persist(ticket, set) => {
                    log.send_with((ticket, set), Hurry::Now);
                    wrote = true;
                }
                ConsensusOutput::AdminCommand(command) => node.send_admin_command(&command, &mut self.wakes),
                ConsensusOutput::Failed(why) => node.lifecycle.fail(why),
                ConsensusOutput::State(event) => {
                    self.observer.output(&event, clock::now);
                    self.meter.observe(node, &event, now);
                    self.recorder.consensus_event(&event, now);
                    leaders |= matches!(event, StateEvent::Role { .. });
                    if !event.can_wait() {
                        hurry = hurry.max(Some(self.urgency(&event, node)));
                    }
                    self.state.push(StateInput::Event(event));
                }
            }
        }
        self.wakes.finish_round(&node.peers);
        if let Some(hurry) = hurry {
            self.recorder.flush(&node.tracer.journal, worker, now);
            node.workers[worker].state.send_all(&mut self.state, hurry);
        }
        if leaders {
            node.leaders_changed(&mut self.wakes);
            self.wakes.finish(&node.peers);
        }
        wrote
    }

    /// Commits of shards that other nodes lead do not end the state thread's [pause](super::pace), because no write waits for them
    /// here.
    #[inline]
    fn urgency(&mut self, event: &StateEvent, node: &Node) -> Hurry {
        let StateEvent::Committed(shard, _) = event else { return Hurry::Now };
        let handle = self.table.refresh(&node.shared).shards.get(shard);
        if handle.is_some_and(|handle| handle.leader() == Some(node.id)) { Hurry::Now } else { Hurry::Soon }
    }
}
