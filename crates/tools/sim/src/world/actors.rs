//! The actors of a history: everything that uses or disturbs the cluster, besides the workloads' clients and the planned faults.
//!
//! Each actor owns its state and its random generator, and reaches the world only through the module `actions`.

use super::actions::{Actions, Scene};
use super::archivist::{Archivist, BackupStep};
use super::auditor::Auditor;
use super::cut_restorer::CutRestorer;
use super::disruptor::Disruptor;
use super::filler::Filler;
use super::follower::Follower;
use super::layers::Layers;
use super::machines::Machines;
use super::operators::Operators;
use super::restorer::Restorer;
use super::{privacy, quotas};
use crate::layers::{Answer, Phase};
use crate::plan::Plan;
use crate::upkeep::Work;
use command::{Fault, Reply};
use stdx::NodeId;

/// The next step of an actor.
#[derive(Clone, Copy, Debug)]
pub enum Timer {
    /// Operators advance their tasks.
    Operate,
    /// The auditor acts.
    Audit,
    /// A storage quota changes, as this number decides.
    Quota(u64),
    /// A privacy rule is added or removed, as this number decides.
    PrivacyRule(u64),
    /// The filler acts, unless it has sent a request since this one.
    Fill(u64),
    /// The restorer acts.
    Restore,
    /// The restorer of cuts acts.
    RestoreCut,
    /// The archivist acts.
    Archive,
}

/// All actors. One is `None` until it starts, or if the plan lacks it.
pub struct Actors {
    pub operators: Operators,
    pub auditor: Option<Auditor>,
    pub restorer: Option<Restorer>,
    pub cut_restorer: Option<CutRestorer>,
    pub disruptor: Disruptor,
    pub filler: Option<Filler>,
    pub archivist: Option<Archivist>,
    pub follower: Option<Follower>,
    pub layers: Option<Layers>,
}

impl Actors {
    pub fn new(plan: &Plan) -> Actors {
        let backup = plan.upkeep.chores.iter().find(|chore| chore.work == Work::Backup);
        Actors {
            operators: Operators::new(plan),
            auditor: None,
            restorer: None,
            cut_restorer: None,
            disruptor: Disruptor::new(plan),
            filler: None,
            archivist: backup.map(|chore| Archivist::new(chore.dice)),
            follower: Follower::new(plan),
            layers: Layers::new(plan),
        }
    }

    /// Runs the step of the actor that has set a timer.
    pub fn wake(&mut self, timer: Timer, scene: &Scene<'_>, out: &mut Actions) {
        match timer {
            Timer::Operate => self.operators.step(out),
            Timer::Audit => self.auditor.iter_mut().for_each(|auditor| auditor.step(scene, out)),
            Timer::Quota(dice) => quotas::change_quota(dice, scene, out),
            Timer::PrivacyRule(dice) => privacy::change_rule(dice, scene, out),
            Timer::Fill(last) => self.filler.iter_mut().for_each(|filler| filler.step(last, scene, out)),
            Timer::Restore => self.restorer.iter_mut().for_each(|restorer| restorer.step(scene, out)),
            Timer::RestoreCut => {
                if let Some((restorer, archivist)) = self.cut_restorer.as_mut().zip(self.archivist.as_ref()) {
                    restorer.step(archivist, scene, out);
                }
            }
            Timer::Archive => self.archivist.iter_mut().for_each(|archivist| archivist.step(scene, out)),
        }
    }

    /// Starts the actors of a chore, unless they have started. Returns whether the operators are done with the chore.
    pub fn start(&mut self, work: Work, dice: u64, scene: &Scene<'_>, out: &mut Actions) -> bool {
        match work {
            Work::Backup => self.wake(Timer::Archive, scene, out),
            Work::Audit => self.auditor = Some(Auditor::start(dice, out)),
            Work::Policies => {
                quotas::change_quota(dice, scene, out);
                out.then(move |_, scene, out| privacy::change_rule(!dice, scene, out));
            }
            Work::Restore if scene.plan.restores_cuts() => {
                return self.cut_restorer.get_or_insert_with(|| CutRestorer::start(dice, out)).has_ended(scene.nodes);
            }
            Work::Restore => {
                return self
                    .restorer
                    .get_or_insert_with(|| Restorer::start(dice, scene.now, out))
                    .has_ended(scene.nodes);
            }
            Work::Join(_) | Work::Leave(_) | Work::Upgrade | Work::Gateway => {
                unreachable!("the operators do this chore")
            }
        }
        true
    }

    /// Schedules a step of a backup in a process.
    pub fn schedule_backup(&mut self, id: NodeId, incarnation: u64, step: BackupStep, out: &mut Actions) {
        if let Some(archivist) = &mut self.archivist {
            archivist.schedule(id, incarnation, step, out);
        }
    }

    pub fn audit_answered(&mut self, number: u64, answer: Result<Reply, Fault>, out: &mut Actions) {
        if let Some(auditor) = &mut self.auditor {
            auditor.answered(number, answer, out);
        }
    }

    pub fn layer_answered(&mut self, id: NodeId, incarnation: u64, number: u64, answer: Answer, out: &mut Actions) {
        if let Some(layers) = &mut self.layers {
            layers.answered(id, incarnation, number, answer, out);
        }
    }

    pub fn fill_answered(&mut self, number: u64, answer: &Result<Reply, Fault>, scene: &Scene<'_>, out: &mut Actions) {
        self.filler.take_if(|filler| filler.answered(number, answer, scene, out));
    }

    pub fn restore_answered(
        &mut self,
        number: u64,
        answer: Result<Reply, Fault>,
        scene: &Scene<'_>,
        out: &mut Actions,
    ) {
        if let Some(restorer) = &mut self.cut_restorer {
            out.require(restorer.answered(number, answer));
        } else if let Some(restorer) = &mut self.restorer {
            restorer.answered(number, answer, scene.now, out);
        }
    }

    /// Starts the layer in a new process.
    pub fn start_layer(&mut self, id: NodeId, incarnation: u64, scene: &Scene<'_>, out: &mut Actions) {
        self.layers.iter_mut().for_each(|layers| layers.start(id, incarnation, scene, out));
    }

    pub fn enter_layer_phase(&mut self, phase: Phase) {
        self.layers.iter_mut().for_each(|layers| layers.phase = phase);
    }

    /// Starts the layer's final checks.
    pub fn conclude_layer(&mut self, scene: &Scene<'_>, out: &mut Actions) {
        self.layers.iter_mut().for_each(|layers| layers.conclude(scene, out));
    }

    /// The layer's clients that have not finished.
    pub fn layer_clients(&self, nodes: &Machines) -> usize {
        self.layers.as_ref().map_or(0, |layers| layers.clients(nodes))
    }

    /// The work of the operators or the auditor that is not done; `None` once all is.
    pub fn undone(&self) -> Option<String> {
        self.operators.undone().or_else(|| self.auditor.as_ref()?.unwritten())
    }
}
