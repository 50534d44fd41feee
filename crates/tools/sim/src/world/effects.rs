//! Carries out the effects of nodes, and starts and kills their processes.

use super::archivist::BackupStep;
use super::lags::Lags;
use super::slot::{Doom, Due};
use super::{Event, World, clocks};
use crate::fault::Kind;
use crate::invariants::{LeaseView, Seen};
use crate::node::{NodeEffect, SimNode, Start, TICK};
use cluster::{PeerMessage, Publication};
use node::Origin;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, WallMs};
use workload::Observation;

/// The longest delay until a thread takes its queued inputs, in microseconds.
const STEP_US_MAX: u64 = 50;
/// The same for a state side.
const STATE_STEP_US_MAX: u64 = 100;
/// The same for a task that serves watchers.
const WAKE_US_MAX: u64 = 1_000;
/// Most fsyncs take up to so long, in microseconds.
const SYNC_US_MAX: u64 = 500;
/// One step in so many of the state side stalls.
const APPLY_STALL_ONE_IN: u64 = 500;
/// One fsync in so many is slow.
const SYNC_SLOW_ONE_IN: u64 = 20;
/// A process whose disks refuse is started again after so long.
const RESTART: Duration = Duration::from_millis(500);
/// A process that stopped by itself is started again after so long.
const RESTART_FAILED: Duration = Duration::from_millis(200);
/// A connection that broke is noticed after so long.
const NOTICE: Duration = Duration::from_micros(100);
/// A broken connection is up again after this long.
const DIAL: Duration = Duration::from_millis(5);

impl World {
    /// Runs one step of a node, and carries out its effects.
    pub(super) fn with(
        &mut self,
        id: NodeId,
        incarnation: Option<u64>,
        f: impl FnOnce(&mut SimNode, Mono, WallMs, &mut Vec<NodeEffect>),
    ) {
        let Some(slot) = self.nodes.get_mut(&id).filter(|s| incarnation.is_none_or(|l| l == s.incarnation)) else {
            return;
        };
        let (now, wall, incarnation) = (slot.mono(self.now), slot.wall(self.now), slot.incarnation);
        let Some(process) = slot.process.as_mut() else { return };
        let mut effects = self.spare.pop().unwrap_or_default();
        match &mut self.meter {
            Some(meter) => meter.step(|| f(process, now, wall, &mut effects)),
            None => f(process, now, wall, &mut effects),
        }
        let is_cut = slot.disks.is_engine_halted();
        process.check_invariants();
        if let Some((before, after)) = process.take_map_change() {
            after.check_invariants();
            self.adopted(id, &before, &after);
        }
        // Nothing leaves a machine that has lost power within the step.
        let leaving = effects.drain(..).filter(|effect| !is_cut || matches!(effect, NodeEffect::Seen(_)));
        self.carry_out(id, incarnation, leaving);
        self.spare.push(effects);
        if is_cut {
            self.end_if_cut(id);
        }
    }

    pub(super) fn carry_out(&mut self, id: NodeId, incarnation: u64, effects: impl IntoIterator<Item = NodeEffect>) {
        for effect in effects {
            // These only observe, so they are no step at which a process dies.
            if let NodeEffect::Seen(seen @ (Seen::Entries(..) | Seen::Acknowledged(..))) = effect {
                self.see(id, seen);
                continue;
            }
            if self.dies_here(id, incarnation) {
                return;
            }
            self.effect(id, incarnation, effect);
        }
    }

    /// A consensus side takes its queued inputs.
    pub(super) fn step_consensus(&mut self, id: NodeId, incarnation: u64, worker: usize) {
        let until = self.nodes.get(&id).map_or(Mono(0), |slot| slot.stuck.consensus);
        let step = |node: &mut SimNode, now, _, out: &mut Vec<NodeEffect>| node.step_consensus(worker, now, out);
        if until > self.now {
            if let Some(effects) = self.take_up(id, incarnation, step) {
                self.counts.hit(Kind::StuckConsensus);
                self.at(until, Event::EndConsensus(id, incarnation, worker, effects));
            }
            return;
        }
        self.due(id, incarnation, worker, |due| due.consensus = false);
        self.with(id, Some(incarnation), step);
    }

    /// A state side takes its queued inputs.
    pub(super) fn step_state(&mut self, id: NodeId, incarnation: u64, worker: usize) {
        let until = self.nodes.get(&id).map_or(Mono(0), |slot| slot.stuck.state);
        let step = |node: &mut SimNode, now, wall, out: &mut Vec<NodeEffect>| node.step_state(worker, now, wall, out);
        if until > self.now {
            if let Some(effects) = self.take_up(id, incarnation, step) {
                self.counts.hit(Kind::StuckState);
                self.at(until, Event::EndState(id, incarnation, worker, effects));
            }
            return;
        }
        self.due(id, incarnation, worker, |due| due.state = false);
        self.with(id, Some(incarnation), step);
    }

    /// Runs a stuck step, which takes its inputs now. Returns its effects, which are held back. The invariants get its
    /// observations at once.
    fn take_up(
        &mut self,
        id: NodeId,
        incarnation: u64,
        step: impl FnOnce(&mut SimNode, Mono, WallMs, &mut Vec<NodeEffect>),
    ) -> Option<Vec<NodeEffect>> {
        let slot = self.nodes.get_mut(&id).filter(|s| s.incarnation == incarnation)?;
        let (now, wall) = (slot.mono(self.now), slot.wall(self.now));
        let mut effects = Vec::new();
        let process = slot.process.as_mut()?;
        step(process, now, wall, &mut effects);
        if let Some((before, after)) = process.take_map_change() {
            self.adopted(id, &before, &after);
        }
        for effect in &mut effects {
            if let NodeEffect::Replies(connection, replies) = effect {
                self.held_replies.entry(*connection).or_default().append(replies);
            }
        }
        let (seen, rest) = effects.into_iter().partition(|e| matches!(e, NodeEffect::Seen(_)));
        self.carry_out(id, incarnation, seen);
        Some(rest)
    }

    /// Counts an effect of a process that is to die after some number of them. Returns whether it is dead.
    fn dies_here(&mut self, id: NodeId, incarnation: u64) -> bool {
        let Some(slot) = self.nodes.get_mut(&id) else { return true };
        if slot.incarnation != incarnation || slot.process.is_none() {
            return true;
        }
        let Some(doom) = &mut slot.doom else { return false };
        if doom.effects > 0 {
            doom.effects -= 1;
            return false;
        }
        let Doom { down, kind, .. } = *doom;
        self.counts.hit(kind);
        self.kill(id, down);
        true
    }

    pub(super) fn receive_message(&mut self, message: &Publication) {
        self.clients.observe(Observation::Message { channel: &message.channel, payload: &message.payload })
    }

    fn effect(&mut self, id: NodeId, incarnation: u64, effect: NodeEffect) {
        match effect {
            NodeEffect::Send(to, message) => self.send(id, to, message),
            NodeEffect::Transactions(to, encoded) => {
                self.act(|actors, scene, out| actors.disruptor.disrupt(id, incarnation, to, encoded, scene, out))
            }
            NodeEffect::Replies(connection, replies) => {
                let mut all = self.held_replies.remove(&connection).unwrap_or_default();
                all.extend(replies);
                if !all.is_empty() {
                    self.after(Duration::from_micros(100), Event::Replies(connection, all));
                }
            }
            NodeEffect::Published(message) => match &mut self.lags {
                Some(lags) => {
                    let arrival = lags.send_message(id, self.now);
                    self.at(arrival, Event::Message(message))
                }
                None => self.receive_message(&message),
            },
            NodeEffect::AfterMessages(to, encoded) => {
                let flushed = self.lags.as_ref().map_or(self.now, |lags| lags.last_arrival(id).max(self.now));
                self.at(flushed, Event::Flushed(id, incarnation, to, encoded));
            }
            NodeEffect::GoOn(connection) => {
                let more = Event::Commands { node: id, connection, port: None, commands: Vec::new() };
                let lag = self.lags.as_mut().map_or(Duration::ZERO, Lags::of_connection);
                self.after(Duration::from_micros(1) + lag, more);
            }
            NodeEffect::StepConsensus(w) => {
                let delay = Duration::from_micros(1 + self.steps.below(STEP_US_MAX));
                let event = Event::StepConsensus(id, incarnation, w);
                self.schedule(id, incarnation, w, delay, |d| &mut d.consensus, event);
            }
            NodeEffect::StepState(w) => {
                if self.nodes[&id].due[w].state {
                    return;
                }
                let stalls = self.steps.one_in(APPLY_STALL_ONE_IN);
                let limit = if stalls { self.plan.rates.apply_stall_max.as_micros() as u64 } else { STATE_STEP_US_MAX };
                let delay = Duration::from_micros(1 + self.steps.below(limit)) + self.nodes[&id].slow_engine;
                self.schedule(id, incarnation, w, delay, |d| &mut d.state, Event::StepState(id, incarnation, w));
            }
            NodeEffect::SyncLog(w) => {
                if self.nodes[&id].due[w].sync {
                    return;
                }
                let slow = self.steps.one_in(SYNC_SLOW_ONE_IN);
                let limit = if slow { self.plan.rates.sync_max.as_micros() as u64 } else { SYNC_US_MAX };
                let delay = Duration::from_micros(1 + self.steps.below(limit)) + self.nodes[&id].slow_disk;
                self.schedule(id, incarnation, w, delay, |d| &mut d.sync, Event::SyncLog(id, incarnation, w));
            }
            NodeEffect::Wake(after, wake) => {
                let delay = after + Duration::from_micros(1 + self.steps.below(WAKE_US_MAX));
                self.after(delay, Event::Wake(id, incarnation, wake));
            }
            NodeEffect::BackupTask(assignment) => {
                self.act(|actors, _, out| actors.schedule_backup(id, incarnation, BackupStep::Run(assignment), out))
            }
            NodeEffect::CutAnswered(number, reply) => self.act(|actors, _, out| {
                actors.schedule_backup(id, incarnation, BackupStep::Answered(number, reply), out)
            }),
            NodeEffect::BackupWarning(why) => self.note(format!("{id} warns of its backup: {why}")),
            NodeEffect::Seen(seen) => self.see(id, seen),
            NodeEffect::Broken(why) => self.break_rule(format!("on {id}, {why}")),
            NodeEffect::Fatal(why) => self.fatal(id, &why),
            NodeEffect::Quarantined(shard, why) => {
                self.note(format!("{id} rebuilds {shard}: {why}"));
                self.rebuild_begins(id);
            }
            NodeEffect::Rebuilt(shard) => {
                self.transfers.1 += 1;
                self.note(format!("{id} has rebuilt {shard}"));
            }
            NodeEffect::Released(shard) => {
                self.counts.add(Kind::Move, u64::from(!self.nodes.map().is_gone(shard)));
                self.note(format!("{id} has given its replica of {shard} up"));
            }
            // Checksums detect every injected disk fault, so no data changes unnoticed.
            NodeEffect::Differ(shard, how) => self.break_rule(format!("{id} compared replicas of {shard}: {how}")),
            NodeEffect::Audited(number, answer) => {
                self.act(|actors, _, out| actors.audit_answered(number, answer, out))
            }
            NodeEffect::LayerAnswered(number, answer) => {
                self.act(|actors, _, out| actors.layer_answered(id, incarnation, number, answer, out))
            }
            NodeEffect::OperatorAnswered(number, outcome) => {
                self.act(|actors, _, out| actors.operators.answered(number, outcome, out))
            }
            NodeEffect::FillerAnswered(number, answer) => {
                self.act(|actors, scene, out| actors.fill_answered(number, &answer, scene, out))
            }
            NodeEffect::RestorerAnswered(number, answer) => {
                self.act(|actors, scene, out| actors.restore_answered(number, answer, scene, out))
            }
            NodeEffect::Fetch => self.counts.hit(Kind::Fetch),
            NodeEffect::SnapshotInstalled(shard) => {
                self.transfers.0 += 1;
                self.note(format!("{id} installed a snapshot of {shard}"));
            }
        }
    }

    fn rebuild_begins(&mut self, id: NodeId) {
        if let Some(slot) = self.nodes.get_mut(&id) {
            slot.doom = slot.doom_in_rebuild.take().or(slot.doom);
        }
    }

    /// Passes an observation to the invariants.
    fn see(&mut self, id: NodeId, seen: Seen) {
        match &seen {
            Seen::Committed(_, entries) => entries.iter().for_each(|entry| self.mix(entry.digest())),
            Seen::Installed(..) => self.rebuild_begins(id),
            Seen::Leads(..) => self.clients.observe(Observation::Election),
            _ => {}
        }
        if let (Some(follower), Seen::Entries(shard, entries)) = (&mut self.actors.follower, &seen) {
            follower.history.committed(*shard, entries, self.now);
        }
        match (&mut self.actors.archivist, &seen) {
            (Some(archivist), Seen::Entries(shard, entries)) => archivist.history.committed(*shard, entries, self.now),
            (Some(archivist), Seen::Acknowledged(shard, index)) => {
                archivist.history.acknowledged(*shard, *index, self.now)
            }
            _ => {}
        }
        let (nodes, now) = (&self.nodes, self.now);
        let leases = |shard: ShardId| {
            let lease = |id: &NodeId, slot: &super::Slot| {
                let table = slot.process.as_ref()?.table();
                let handle = table.shards.get(&shard)?;
                // A clock that has missed a pause keeps no lease safe. The clients' histories show whether one was used.
                let valid = handle.lease_valid(slot.mono(now)) && !handle.is_quarantined() && slot.has_true_clock();
                let serves_at = (!handle.is_behind_followers()).then(|| handle.applied());
                Some(LeaseView { node: *id, term: handle.term(), valid, serves_at })
            };
            nodes.iter().filter_map(|(id, slot)| lease(id, slot)).collect()
        };
        let checked = self.invariants.saw(id, seen, leases);
        self.require(checked);
    }

    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: Box<PeerMessage>) {
        if let PeerMessage::Raft { shard, message } = &*message {
            let checked = self.invariants.sent(*shard, message);
            self.require(checked);
        }
        let Some(incarnation) = self.nodes.get(&to).filter(|s| s.process.is_some()).map(|s| s.incarnation) else {
            return;
        };
        if from != to && !self.nodes.speaks(from, to, &message) {
            return;
        }
        if matches!(&*message, PeerMessage::Forward { request, .. } if request.is_resend()) {
            self.network.counts.hit(Kind::Resend);
        }
        if let Some(meter) = self.meter.as_mut().filter(|_| from != to) {
            meter.sent(from, &message);
        }
        for arrival in self.network.send(from, to, message, self.now).into_iter().flatten() {
            let (generation, message) = (arrival.generation, arrival.message);
            self.at(arrival.at, Event::Deliver { from, to, incarnation, generation, message });
        }
    }

    pub(super) fn due(&mut self, id: NodeId, incarnation: u64, worker: usize, f: impl FnOnce(&mut Due)) {
        if let Some(slot) = self.nodes.get_mut(&id).filter(|s| s.incarnation == incarnation) {
            f(&mut slot.due[worker]);
        }
    }

    fn schedule(
        &mut self,
        id: NodeId,
        incarnation: u64,
        worker: usize,
        delay: Duration,
        due: impl FnOnce(&mut Due) -> &mut bool,
        event: Event,
    ) {
        let Some(slot) = self.nodes.get_mut(&id).filter(|s| s.incarnation == incarnation) else { return };
        if !std::mem::replace(due(&mut slot.due[worker]), true) {
            self.after(delay, event);
        }
    }

    pub(super) fn sync_log(&mut self, id: NodeId, incarnation: u64, worker: usize) {
        let Some(slot) = self.nodes.get_mut(&id).filter(|s| s.incarnation == incarnation) else { return };
        if self.now < slot.hung_until {
            let until = slot.hung_until;
            self.at(until, Event::SyncLog(id, incarnation, worker));
            return;
        }
        slot.due[worker].sync = false;
        self.with(id, Some(incarnation), |node, now, _, out| node.sync_log(worker, now, out));
    }

    /// A process stopped by itself. With a faulty disk that is correct: after a failed write or fsync, the disk's
    /// contents are unknown. Otherwise it is a bug.
    fn fatal(&mut self, id: NodeId, why: &str) {
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let faults = slot.disks.faults();
        let injected = faults > std::mem::replace(&mut slot.faults_seen, faults);
        if slot.disks.is_halted() {
            let down = slot.down;
            self.counts.hit(Kind::KillInWrite);
            self.kill(id, down);
        } else if injected {
            self.note(format!("{id} stops: {why}"));
            self.kill(id, RESTART_FAILED);
        } else {
            self.break_rule(format!("{id} stopped without a fault of its disk: {why}"));
        }
    }

    pub(super) fn start(&mut self, id: NodeId) {
        if self.nodes.get(&id).is_none_or(|s| s.process.is_some()) {
            return;
        }
        self.destroy_at_rest(id);
        if !self.may_start(id) {
            return;
        }
        clocks::keep_time_decidable(&mut self.nodes, &self.plan, 1);
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        slot.incarnation += 1;
        slot.due.iter_mut().for_each(|due| *due = Due::default());
        slot.deferred.clear();
        (slot.doom, slot.down) = (None, Duration::ZERO);
        let (incarnation, now) = (slot.incarnation, slot.mono(self.now));
        let origin = if slot.has_run { Origin::Existing } else { Origin::Bootstrap };
        match Start::run(id, &self.plan.shape, &mut slot.disks, origin, now, &mut self.disks) {
            Ok(Start { mut process, recovered }) => {
                if let Some(known) = clocks::recall(slot, self.plan.seed, now) {
                    process.recall_time(known);
                }
                process.compare_clocks(now, slot.machine_clock(self.now));
                (slot.process, slot.has_run) = (Some(process), true);
                let checked = self.invariants.started(id, &recovered);
                self.require(checked);
                self.takes_part(id);
            }
            Err(why) => {
                let (faults, is_cut) = (slot.disks.faults(), slot.disks.is_engine_halted());
                // As everywhere here, a process that ends also crashes its machine.
                slot.disks.crash(&mut self.disks);
                let injected = faults > std::mem::replace(&mut slot.faults_seen, faults) || slot.disks.refuses();
                self.check_engine(id);
                if is_cut || (injected && !self.healed) {
                    self.note(format!("{id} does not start: {why}"));
                    self.after(RESTART, Event::Start(id));
                } else {
                    self.break_rule(format!("{id} does not start although its disk is well: {why}"));
                }
                return;
            }
        }
        self.check_engine(id);
        self.note(format!("{id} starts"));
        self.mix(id.0 << 32 | incarnation);
        self.after(TICK, Event::Tick(id, incarnation, 0));
        self.act(|actors, scene, out| actors.start_layer(id, incarnation, scene, out));
        for peer in self.nodes.living() {
            self.relink(id, peer);
        }
    }

    /// Reconnects two nodes, if the network allows it. Messages in flight are lost.
    pub(super) fn relink(&mut self, a: NodeId, b: NodeId) {
        let alive = |id| self.nodes.process(id).is_some();
        if a == b || !alive(a) || !alive(b) || !self.network.passes(a, b) || !self.nodes.know_each_other(a, b) {
            return;
        }
        self.network.reset(a, b);
        for (here, there) in [(a, b), (b, a)] {
            self.after(NOTICE, Event::Link(here, there, false));
            self.after(DIAL, Event::Link(here, there, true));
        }
    }

    /// Kills a process. Part of its unsynced data is lost.
    pub(super) fn kill(&mut self, id: NodeId, down: Duration) {
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let Some(mut process) = slot.process.take() else { return };
        process.append_unsynced(&mut self.disks);
        slot.disks.saved_time = process.clock().known.map(|known| (slot.mono(self.now), known));
        drop(process);
        slot.unpause(self.now);
        slot.doom = None;
        slot.deferred.clear();
        let lost = slot.disks.crash(&mut self.disks);
        slot.faults_seen = slot.disks.faults();
        self.counts.add(Kind::LostSector, lost);
        self.check_engine(id);
        self.note(format!("{id} is dead for {:.3} s", down.as_secs_f64()));
        self.mix(id.0 << 40);
        for peer in self.nodes.living() {
            // The kernel closes a dead process's connections, which peers notice unless they are cut off.
            if self.network.passes(id, peer) {
                self.after(Duration::from_micros(200), Event::Link(peer, id, false));
            }
        }
        self.break_connections(id);
        self.after(down, Event::Start(id));
    }
}
