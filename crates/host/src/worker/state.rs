//! The thread of a worker's state side.

use crate::inbox::{Hurry, Outlet, Round};
use crate::mailbox::{Waiter, Wakes};
use crate::trace::Recorder;
use crate::worker::commits::join_commits;
use crate::worker::pace::Pace;
use crate::worker::tenant::BatchTimer;
use crate::worker::{CopyQueue, DiskPool, OffloadQueue};
use crate::{Node, clock};
use node::{CachedTable, ConsensusInput, OffloadReason, StateEvent, StateInput, StateOutput, StateSide, Task};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, drain_all};
use tokio::runtime::Handle;

/// How often the state side looks at deadlines and expiry.
const TICK: Duration = Duration::from_millis(20);

/// What the thread owns.
pub struct StateThread {
    /// The shared node state.
    pub node: Arc<Node>,
    /// Its worker's number.
    pub worker: usize,
    /// The machine.
    pub side: StateSide<Waiter>,
    /// Its queue.
    pub queue: Outlet<StateInput<Waiter>>,
    /// The threads for long work.
    pub helpers: Helpers,
}

/// The queues of the threads that do long work for all workers. The threads end when the last clone is dropped.
#[derive(Clone)]
pub struct Helpers {
    /// For snapshots.
    pub copies: CopyQueue,
    /// For scripts.
    pub scripts: OffloadQueue,
    /// For walks of etcd namespaces, which must not wait for scripts.
    pub walks: OffloadQueue,
    /// For waiting for the disk.
    pub disk: DiskPool,
    /// For waking connections.
    pub runtime: Handle,
}

impl StateThread {
    /// Runs until it is stopped.
    pub fn run(self) {
        storage::counting_waits(|| self.serve());
    }

    fn serve(mut self) {
        let mut reported_waits = 0;
        let mut inputs = Vec::new();
        let mut out = Vec::new();
        let mut effects = Effects::new(&self.node);
        let mut now = clock::now();
        let mut tick_at = now + TICK;
        let mut pace = Pace::new(now);
        let mut timer = BatchTimer::default();
        loop {
            let (node, side) = (&self.node, &mut self.side);
            let inbox = &node.workers[self.worker];
            // A pause is so short that the time of the last round's effects counts.
            if !pace.pause(now).is_zero() {
                now = clock::now();
            }
            let timeout = tick_at.since(now);
            let round = self.queue.receive_after(timeout, pace.pause(now).min(timeout), &mut inputs);
            node::prefetch_tasks(effects.table.refresh(&node.shared), &inputs);
            // Read after the inputs were taken: the process may have been paused during the wait, and a lease that held
            // before does not cover these requests.
            now = clock::now();
            let mut tasks = 0;
            join_commits(&mut inputs);
            for input in drain_all(&mut inputs) {
                effects.recorder.begin_input(&input, now);
                let (mut evaluates, mut applies, mut is_brief) = (false, false, false);
                match &input {
                    StateInput::Tasks(batch) => {
                        inbox.tasks.release(batch.len());
                        tasks += batch.len();
                        timer.begin_batch(batch);
                        evaluates = true;
                    }
                    StateInput::Event(StateEvent::Committed(shard, _)) => {
                        pace.committed(*shard);
                        applies = true;
                    }
                    StateInput::Event(StateEvent::Proposed { .. }) => is_brief = true,
                    _ => {}
                }
                side.handle(input, now, clock::wall_at(now), &mut out);
                // One reading ends this input and begins the next.
                let began = now;
                if !is_brief {
                    now = clock::now();
                }
                if evaluates {
                    timer.end_batch(node, began, now);
                }
                if applies && node.config.metrics.requests {
                    node.meters.applies.record(now.0.saturating_sub(began.0), 1);
                }
            }
            let wall = clock::wall_at(now);
            pace.begins(tasks, now);
            effects.recorder.begin_evaluation(now);
            let is_tick = now >= tick_at;
            if is_tick {
                tick_at = now + TICK;
                side.handle(StateInput::Tick, now, wall, &mut out);
            }
            side.advance(now, wall, &mut out);
            if is_tick {
                inbox.unanswered.store(side.unanswered(), Relaxed);
            }
            let waits = storage::counted_waits();
            if waits > reported_waits {
                node.meters.worker_disk_waits.fetch_add(waits - std::mem::replace(&mut reported_waits, waits), Relaxed);
            }
            let began = std::mem::replace(&mut now, clock::now());
            if let Some(shard) = effects.carry_out(&mut out, node, self.worker, &self.helpers, now) {
                pace.proposed(shard, began);
            }
            if round == Round::Stop {
                return;
            }
        }
    }
}

/// Buffers of one round.
struct Effects {
    table: CachedTable,
    consensus: Vec<ConsensusInput>,
    hurry: bool,
    bounced: Vec<(Task<Waiter>, Option<NodeId>)>,
    wakes: Wakes,
    recorder: Recorder,
}

impl Effects {
    fn new(node: &Node) -> Effects {
        let (consensus, hurry, bounced, wakes, recorder) = Default::default();
        Effects { table: CachedTable::new(&node.shared), consensus, hurry, bounced, wakes, recorder }
    }

    /// Returns the shard of the last proposal, if there was one.
    fn carry_out(
        &mut self,
        out: &mut Vec<StateOutput<Waiter>>,
        node: &Arc<Node>,
        worker: usize,
        helpers: &Helpers,
        now: Mono,
    ) -> Option<ShardId> {
        let mut proposed = None;
        self.recorder.flush(&node.tracer.journal, worker, now);
        if out.is_empty() {
            return proposed;
        }
        let table = self.table.refresh(&node.shared);
        // The shard of the last reply, and its index, which covers all replies of the round.
        let mut replied = None;
        for output in out.drain(..) {
            match output {
                StateOutput::Reply(mut to, answer) => {
                    to.stamp_answered(now, &mut self.recorder);
                    let shard = to.shard();
                    let (_, index) =
                        replied.filter(|(last, _)| *last == shard).unwrap_or_else(|| (shard, table.reply_index(shard)));
                    replied = Some((shard, index));
                    node.answer(to, answer, index, &mut self.wakes);
                }
                StateOutput::Read(to, read) => node.read_long(to, read, &mut self.wakes),
                StateOutput::Waits(to, again) => node.waits(&to, again, &mut self.wakes),
                StateOutput::Bounce(task, leader) => self.bounced.push((task, leader)),
                StateOutput::Consensus(input) => {
                    if let ConsensusInput::Propose { shard, .. } = &input {
                        proposed = Some(*shard);
                    }
                    self.hurry |= !input.can_wait();
                    self.consensus.push(input);
                }
                StateOutput::Changed(changes) => node.relay.keys_changed(&changes, &mut self.wakes),
                StateOutput::PublishHere(publication) => {
                    node.gateway.publish(&publication, clock::now());
                }
                StateOutput::Publish(publication) => node.publish_everywhere(publication),
                StateOutput::SendAfterMessages(shard, encoded) => {
                    node.send_after_messages(shard, encoded, &mut self.wakes, &helpers.runtime)
                }
                StateOutput::SendControl(shard, control) => node.send_to_leader(shard, control, &mut self.wakes),
                StateOutput::Compared(shard, how) => node.replicas.record_comparison(shard, how),
                StateOutput::Send(to, message) => self.wakes.send(to, message),
                // Should those threads have panicked, the process ends.
                StateOutput::Copy(task) => drop(helpers.copies.send((worker, *task))),
                StateOutput::Offload(offload) => match offload.reason() {
                    OffloadReason::Scripts => drop(helpers.scripts.send((worker, offload))),
                    OffloadReason::Walks => drop(helpers.walks.send((worker, offload))),
                    OffloadReason::Disk => helpers.disk.offload(worker, offload),
                },
                StateOutput::Fetch(fetch) => helpers.disk.fetch(worker, fetch),
                StateOutput::TransferFailed(shard, reason) => {
                    tracing::warn!(event = "snapshot-io-error", %shard, %reason, "a snapshot could not be read or written")
                }
                StateOutput::Planned(reason) => {
                    tracing::info!(event = "placement-step", %reason, "placement changes the cluster map")
                }
                StateOutput::MapChanged(map) => node.adopt_map(&map),
                StateOutput::UsersChanged(users) => node.adopt_users(&users),
                StateOutput::Quarantined(shard, why) => node.replicas.quarantine(shard, why),
                StateOutput::Failed(why) => node.lifecycle.fail(why),
                StateOutput::Restored(shard) => node.replicas.rebuilt(shard),
                StateOutput::Released(shard) => node.release(shard),
            }
        }
        if !self.bounced.is_empty() {
            node.bounced(std::mem::take(&mut self.bounced), &mut self.wakes);
        }
        self.recorder.flush(&node.tracer.journal, worker, now);
        // Proposals go first, so that their round trip overlaps with the writing of replies.
        let hurry = if std::mem::take(&mut self.hurry) { Hurry::Soon } else { Hurry::Later };
        node.workers[worker].send_and_step(&mut self.consensus, hurry);
        self.wakes.wake_together(&helpers.runtime);
        self.wakes.finish(&node.peers);
        proposed
    }
}
