//! Injects and ends the faults of the plan.

use super::double_damage::damage_two_replicas;
use super::filler::Filler;
use super::slot::{Doom, Stuck};
use super::{Event, World, clocks, describe, reshape};
use crate::fault::{Fault, Kind};
use crate::layers::Phase;
use crate::network::Network;
use crate::node::Disks;
use crate::plan::CLOCK_STEP_MS_MAX;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};

/// A slow link adds up to so much, in milliseconds.
const SLOW_LINK_MS_MAX: u64 = 400;
/// Each second of congestion makes the delay longer by one of these, in seconds.
const CONGESTION: [f64; 3] = [0.3, 0.6, 0.9];
/// A slow disk adds up to so much to each fsync, in milliseconds.
const SLOW_DISK_MS_MAX: u64 = 200;
/// A slow engine adds up to so much to each step, in milliseconds.
const SLOW_ENGINE_MS_MAX: u64 = 100;
/// The most free bytes of a disk that fills up.
const FREE_BYTES_MAX: u64 = 100_000;
/// A process that is to die in a step does so after up to so many effects.
const EFFECTS_MAX: u64 = 200;
/// A process that is to die between two writes does so after up to so many of them.
const WRITES_MAX: u64 = 12;
/// A node that loses power in a write of its engine is down for up to so long, in milliseconds.
const CUT_DOWN_MS_MAX: u64 = 1_000;
/// Between two restarts of a rolling restart.
const ROLL_PAUSE: Duration = Duration::from_millis(1_500);

impl World {
    pub(super) fn fault(&mut self, number: usize) {
        if self.healed {
            return;
        }
        let fault = self.plan.faults[number];
        let counted = match fault.kind {
            Kind::Partition
            | Kind::PartialPartition
            | Kind::OneWayCut
            | Kind::SlowLink
            | Kind::Congestion
            | Kind::Reset
            | Kind::ClientReset => self.network_fault(number, fault),
            Kind::Kill
            | Kind::KillAtEffect
            | Kind::KillInWrite
            | Kind::PowerCut
            | Kind::KillInRebuild
            | Kind::RollingRestart
            | Kind::Pause
            | Kind::UncountedPause
            | Kind::StuckState
            | Kind::StuckConsensus => self.process_fault(number, fault),
            Kind::ClockLeap | Kind::AllClocksLeap => clocks::leap(&mut self.nodes, &self.plan, fault),
            Kind::Move
            | Kind::Split
            | Kind::Merge
            | Kind::EtcdNamespace
            | Kind::Namespace
            | Kind::Replicate
            | Kind::RegionConstraint => {
                if let Some(command) = reshape::command(&self.nodes.map(), &self.plan, fault) {
                    self.suggest_at(fault.node, &command);
                }
                // It counts when it is carried out.
                false
            }
            Kind::FullCluster => {
                self.act(|actors, scene, out| actors.filler = Some(Filler::start(fault.dice, scene.plan, out)));
                // It counts when writes have returned.
                false
            }
            Kind::DoubleDamage => {
                let mut notes = Vec::new();
                let is_done = damage_two_replicas(&mut self.nodes, &self.invariants, fault.dice, &mut notes);
                notes.into_iter().for_each(|text| self.note(text));
                is_done
            }
            _ => self.disk_fault(number, fault),
        };
        if counted {
            self.counts.hit(fault.kind);
        }
        self.note(describe(&fault));
        self.after(fault.lasts, Event::End(number));
    }

    fn network_fault(&mut self, number: usize, fault: Fault) -> bool {
        let Fault { kind, node, peer, dice, .. } = fault;
        if node == peer && kind != Kind::ClientReset {
            return false;
        }
        match kind {
            Kind::ClientReset => return self.break_connections(node) > 0,
            Kind::SlowLink => {
                let by = Duration::from_millis(1 + dice % SLOW_LINK_MS_MAX);
                self.network.slow(node, peer, by);
                self.network.slow(peer, node, by);
            }
            Kind::Reset if self.nodes.process(node).is_none() || self.nodes.process(peer).is_none() => return false,
            Kind::Reset => self.relink(node, peer),
            Kind::Congestion => {
                congest(
                    &mut self.network,
                    &self.nodes.ids(),
                    self.now,
                    node,
                    Some(CONGESTION[dice as usize % CONGESTION.len()]),
                );
                // In the second half the node is unreachable, but still receives the queued messages.
                self.after(fault.lasts / 2, Event::Silence(number));
            }
            Kind::PartialPartition if self.nodes.len() < 3 => return false,
            _ => cut(&mut self.network, &self.nodes.ids(), fault, true),
        }
        true
    }

    /// The second half of a congestion: all messages from the node are lost.
    pub(super) fn silence(&mut self, number: usize) {
        if !self.healed {
            cut(&mut self.network, &self.nodes.ids(), self.plan.faults[number], true);
        }
    }

    /// Reconnects the connections that lost part of their stream, where the network allows it.
    fn relink_torn(&mut self) {
        for a in self.nodes.ids() {
            for b in self.nodes.ids().into_iter().filter(|b| a < *b) {
                if self.network.is_torn(a, b) {
                    self.relink(a, b);
                }
            }
        }
    }

    /// Asks the leaders of all shards to hand them to this node.
    fn transfer_all_shards(&mut self, to: NodeId) {
        self.act(|_, scene, out| {
            for by in scene.nodes.unpaused() {
                for shard in scene.nodes.map().shards.keys().copied().map(ShardId) {
                    out.call(by, None, move |node, _, _, out| node.transfer_leadership(shard, to, out));
                }
            }
        });
    }

    fn process_fault(&mut self, number: usize, fault: Fault) -> bool {
        let Fault { kind, node, lasts, dice, .. } = fault;
        let down = lasts;
        let allowed = kind != Kind::KillInRebuild || self.nodes.may_destroy(node, false, &self.invariants);
        let nodes = self.nodes.len() as u64;
        let Some(slot) = self.nodes.get_mut(&node).filter(|s| s.process.is_some()) else { return false };
        match kind {
            Kind::Kill => {
                self.kill(node, down);
                if self.plan.shape.fails_transfers {
                    self.transfer_all_shards(node);
                }
                return true;
            }
            // These are counted when the process dies.
            Kind::KillAtEffect => slot.doom = Some(Doom { effects: dice % EFFECTS_MAX, down, kind }),
            Kind::KillInWrite => {
                slot.down = down;
                let log = (dice >> 32) as usize % slot.disks.logs.len();
                slot.disks.logs[log].halt_after(1 + dice % WRITES_MAX);
            }
            Kind::PowerCut => {
                if let Some(tables) = slot.disks.engine.tables() {
                    slot.down = Duration::from_millis(dice % CUT_DOWN_MS_MAX);
                    tables.cut_power_soon(&mut Rng::new(dice));
                }
            }
            Kind::KillInRebuild => {
                // The damage covers the entire replica, so that it is noticed soon.
                slot.being_destroyed |= allowed && slot.disks.damage_engine(number, true, &mut Rng::new(dice));
                slot.doom_in_rebuild = Some(Doom { effects: dice % EFFECTS_MAX, down, kind });
            }
            // These are counted when a step is caught.
            Kind::StuckState => slot.stuck.state = self.now + lasts,
            Kind::StuckConsensus => slot.stuck.consensus = self.now + lasts,
            Kind::RollingRestart => {
                for i in 0..nodes {
                    let id = NodeId(1 + (node.0 - 1 + i) % nodes);
                    self.after((ROLL_PAUSE + down) * i as u32, Event::Roll(id, down));
                }
                return true;
            }
            _ => {
                if slot.paused {
                    return false;
                }
                slot.pause(kind != Kind::UncountedPause, self.now);
                self.after(lasts, Event::Resume(node));
                return true;
            }
        }
        false
    }

    fn disk_fault(&mut self, number: usize, fault: Fault) -> bool {
        let Fault { kind, node, lasts, dice, .. } = fault;
        let now = self.now;
        let allowed = !kind.destroys() || self.nodes.may_destroy(node, false, &self.invariants);
        let Some(slot) = self.nodes.get_mut(&node).filter(|s| s.process.is_some()) else { return false };
        let mut rng = Rng::new(dice);
        match kind {
            Kind::Rot | Kind::Misdirected | Kind::DiskLost => {
                // Counted when the process is dead, if the atlas allows it then.
                slot.destruction = Some((kind, dice));
                self.kill(node, lasts);
                return false;
            }
            Kind::ReadError => return slot.disks.fail_reads(&mut rng),
            Kind::EngineDamage => {
                let done = allowed && slot.disks.damage_engine(number, false, &mut rng);
                slot.being_destroyed |= done;
                return done;
            }
            Kind::WriteError => slot.disks.fail_writes(),
            Kind::SyncError => slot.disks.fail_syncs(),
            Kind::FullDisk => slot.disks.fill_up(number, dice % FREE_BYTES_MAX),
            Kind::SlowDisk => slot.slow_disk = Duration::from_millis(1 + dice % SLOW_DISK_MS_MAX),
            Kind::HungDisk => slot.hung_until = slot.hung_until.max(now + lasts),
            Kind::SlowEngine => slot.slow_engine = Duration::from_millis(1 + dice % SLOW_ENGINE_MS_MAX),
            Kind::EngineError => slot.disks.fail_engine(number, &mut rng),
            _ => slot.wall_offset_ms += (dice % (2 * CLOCK_STEP_MS_MAX)) as i64 - CLOCK_STEP_MS_MAX as i64,
        }
        true
    }

    /// A fault of the plan is over.
    pub(super) fn end_fault(&mut self, number: usize) {
        if self.healed {
            return;
        }
        let fault = self.plan.faults[number];
        match fault.kind {
            Kind::Partition | Kind::OneWayCut => cut(&mut self.network, &self.nodes.ids(), fault, false),
            Kind::Congestion => {
                congest(&mut self.network, &self.nodes.ids(), self.now, fault.node, None);
                cut(&mut self.network, &self.nodes.ids(), fault, false);
            }
            Kind::ClockLeap => clocks::end_leap(&mut self.nodes, Some(fault.node)),
            Kind::AllClocksLeap => clocks::end_leap(&mut self.nodes, None),
            Kind::PartialPartition if self.nodes.len() > 2 => cut(&mut self.network, &self.nodes.ids(), fault, false),
            Kind::SlowLink => {
                self.network.slow(fault.node, fault.peer, Duration::ZERO);
                self.network.slow(fault.peer, fault.node, Duration::ZERO);
            }
            _ => {}
        }
        self.relink_torn();
        let Some(slot) = self.nodes.get_mut(&fault.node) else { return };
        slot.disks.end_engine(number);
        match fault.kind {
            Kind::EngineDamage | Kind::KillInRebuild => slot.being_destroyed = slot.disks.is_engine_broken(),
            Kind::ReadError | Kind::WriteError | Kind::SyncError => slot.disks.end_log_errors(),
            Kind::FullDisk => slot.disks.lift_log_capacity(),
            Kind::SlowDisk => slot.slow_disk = Duration::ZERO,
            Kind::SlowEngine => slot.slow_engine = Duration::ZERO,
            _ => {}
        }
    }

    /// Destroys data of a node that is down, if the atlas still allows it at the node's restart.
    pub(super) fn destroy_at_rest(&mut self, id: NodeId) {
        let Some((kind, dice)) = self.nodes.get_mut(&id).and_then(|s| s.destruction.take()) else { return };
        if self.healed || !self.nodes.may_destroy(id, true, &self.invariants) {
            return;
        }
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let mut rng = Rng::new(dice);
        let looks_torn = match kind {
            Kind::Rot => slot.disks.rot(&mut rng).map(|damage| damage.looks_torn),
            Kind::Misdirected => slot.disks.misdirect(&mut rng).map(|damage| damage.looks_torn),
            _ => {
                slot.disks = Disks::new(slot.disks.logs.len(), self.plan.shape.tables);
                // The new disks count their failures from zero.
                slot.faults_seen = 0;
                Some(false)
            }
        };
        let Some(looks_torn) = looks_torn else { return };
        if looks_torn {
            self.invariants.last_write_damaged(id);
        }
        self.counts.hit(kind);
        self.note(format!("{}: on the disk of {id}", kind.name()));
    }

    pub(super) fn resume(&mut self, id: NodeId) {
        let Some(slot) = self.nodes.get(&id).filter(|slot| slot.paused) else { return };
        let is_deposed = slot.is_frozen() && self.nodes.processes().any(|other| slot.is_deposed_at(id, other));
        if is_deposed {
            self.counts.hit(Kind::DeposedInPause);
        }
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        slot.unpause(self.now);
        for event in std::mem::take(&mut slot.deferred) {
            self.after(Duration::ZERO, event);
        }
    }

    /// Ends all faults: links are restored, processes resumed, and disks have free space. Dead nodes restart as scheduled.
    pub fn heal(&mut self) {
        self.healed = true;
        self.note("the cluster is healed".into());
        self.network.heal();
        clocks::end_leap(&mut self.nodes, None);
        self.relink_torn();
        for id in self.nodes.ids() {
            self.resume(id);
            let Some(slot) = self.nodes.get_mut(&id) else { continue };
            slot.disks.heal();
            (slot.doom, slot.doom_in_rebuild, slot.being_destroyed) = (None, None, false);
            slot.slow_disk = Duration::ZERO;
            slot.slow_engine = Duration::ZERO;
            slot.hung_until = self.now;
            slot.stuck = Stuck::default();
        }
        self.agenda.cancel(|event| matches!(event, Event::Roll(..)));
        self.clients.reset_answered();
        self.actors.enter_layer_phase(Phase::Healed);
    }
}

fn congest(network: &mut Network, ids: &[NodeId], now: Mono, node: NodeId, growth: Option<f64>) {
    for peer in ids.iter().copied().filter(|peer| *peer != node) {
        network.congest(peer, node, growth, now);
    }
}

/// Makes or ends the cuts of a fault.
fn cut(network: &mut Network, ids: &[NodeId], fault: Fault, cut: bool) {
    let Fault { kind, node, peer, dice, .. } = fault;
    match kind {
        Kind::OneWayCut => network.cut(node, peer, cut),
        Kind::Congestion => {
            for peer in ids.iter().copied().filter(|peer| *peer != node) {
                network.cut(node, peer, cut);
            }
        }
        Kind::PartialPartition => {
            network.cut(node, peer, cut);
            network.cut(peer, node, cut);
        }
        _ => {
            // The node is on one side, and `dice` chooses its companions. The peer is always on the other.
            let side = |id: NodeId| id == node || (id != peer && dice >> (id.0 % 64) & 1 == 1);
            for &a in ids {
                for &b in ids {
                    if side(a) != side(b) {
                        network.cut(a, b, cut);
                    }
                }
            }
        }
    }
}
