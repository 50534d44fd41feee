//! What an actor may see and do. An actor reads a [`Scene`] and lists [`Actions`], which the world then carries out.
//!
//! Invariant: actions are carried out in their order, each with all its consequences before the next. A call into a node may answer an
//! actor, or kill the node. So whatever an actor reads or draws after such a call belongs in [`Actions::then`].

use super::actors::{Actors, Timer};
use super::machines::Machines;
use super::slot::Slot;
use super::{BEGIN, Event, World};
use crate::fault::Kind;
use crate::invariants::{Broken, Invariants};
use crate::network::Network;
use crate::node::{NodeEffect, SimNode};
use crate::plan::Plan;
use cluster::{AdminCommand, ClusterVersion, PeerMessage};
use std::time::Duration;
use stdx::{Mono, NodeId, WallMs};

/// What an actor may read.
pub struct Scene<'a> {
    /// Virtual time.
    pub now: Mono,
    /// Whether the faults have ended.
    pub is_healed: bool,
    pub plan: &'a Plan,
    pub nodes: &'a Machines,
    pub network: &'a Network,
    pub invariants: &'a Invariants,
}

impl Scene<'_> {
    /// Time since the start.
    pub fn elapsed(&self) -> Duration {
        self.now.since(BEGIN)
    }
}

type NodeStep = Box<dyn FnOnce(&mut SimNode, Mono, WallMs, &mut Vec<NodeEffect>)>;
type Continuation = Box<dyn FnOnce(&mut Actors, &Scene<'_>, &mut Actions)>;

/// One request of an actor to the world.
pub enum Action {
    After(Duration, Event),
    Count(Kind, u64),
    /// Counts a client's operation, and whether it was answered.
    CountOperation(bool),
    Note(String),
    BreakRule(Broken),
    /// Runs a step in a node's process, or only in this incarnation of it.
    Call(NodeId, Option<u64>, NodeStep),
    Send(NodeId, NodeId, Box<PeerMessage>),
    /// Resets the connection between two nodes.
    Relink(NodeId, NodeId),
    /// A node's consensus sides are stuck until this time.
    StickConsensus(NodeId, Mono),
    /// Kills a process, which stays down for this long.
    Kill(NodeId, Duration),
    /// Changes a node's release from its next start on.
    Install(NodeId, ClusterVersion),
    /// Adds a machine, and starts its process.
    SwitchOn(NodeId, Box<Slot>),
    /// Removes the machine of a node that the cluster has removed.
    SwitchOff(NodeId),
    /// Removes a machine without notice.
    Destroy(NodeId),
    Then(Continuation),
}

/// The requests of one step of an actor.
#[derive(Default)]
pub struct Actions(Vec<Action>);

impl Actions {
    pub fn push(&mut self, action: Action) {
        self.0.push(action);
    }

    pub fn after(&mut self, time: Duration, event: Event) {
        self.push(Action::After(time, event));
    }

    pub fn set_timer(&mut self, time: Duration, timer: Timer) {
        self.after(time, Event::Timer(timer));
    }

    pub fn count(&mut self, kind: Kind, times: u64) {
        self.push(Action::Count(kind, times));
    }

    pub fn hit(&mut self, kind: Kind) {
        self.count(kind, 1);
    }

    pub fn note(&mut self, text: String) {
        self.push(Action::Note(text));
    }

    pub fn break_rule(&mut self, why: Broken) {
        self.push(Action::BreakRule(why));
    }

    /// Fails the history if a checker has found a violation.
    pub fn require(&mut self, checked: Result<(), Broken>) {
        self.0.extend(checked.err().map(Action::BreakRule));
    }

    pub fn call(
        &mut self,
        id: NodeId,
        incarnation: Option<u64>,
        step: impl FnOnce(&mut SimNode, Mono, WallMs, &mut Vec<NodeEffect>) + 'static,
    ) {
        self.push(Action::Call(id, incarnation, Box::new(step)));
    }

    /// Submits an admin command through a node, and drops its answer.
    pub fn suggest(&mut self, id: NodeId, command: AdminCommand) {
        self.call(id, None, move |node, now, _, out| node.suggest(&command, now, out));
    }

    /// Continues with a fresh scene, once the earlier actions are carried out.
    pub fn then(&mut self, step: impl FnOnce(&mut Actors, &Scene<'_>, &mut Actions) + 'static) {
        self.push(Action::Then(Box::new(step)));
    }
}

impl World {
    /// Runs a step of an actor, and carries out its actions.
    pub(super) fn act(&mut self, step: impl FnOnce(&mut Actors, &Scene<'_>, &mut Actions)) {
        let World { actors, now, healed, plan, nodes, network, invariants, .. } = self;
        let mut actions = Actions::default();
        step(actors, &Scene { now: *now, is_healed: *healed, plan, nodes, network, invariants }, &mut actions);
        actions.0.into_iter().for_each(|action| self.perform(action));
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::After(time, event) => self.after(time, event),
            Action::Count(kind, times) => self.counts.add(kind, times),
            Action::CountOperation(is_answered) => self.count_operation(is_answered),
            Action::Note(text) => self.note(text),
            Action::BreakRule(why) => self.break_rule(why),
            Action::Call(id, incarnation, step) => self.with(id, incarnation, step),
            Action::Send(from, to, message) => self.send(from, to, message),
            Action::Relink(a, b) => self.relink(a, b),
            Action::StickConsensus(id, until) => {
                _ = self.nodes.entry(id).and_modify(|slot| slot.stuck.consensus = until)
            }
            Action::Kill(id, down) => self.kill(id, down),
            Action::Install(id, program) => self.nodes.run_program(id, program),
            Action::SwitchOn(id, slot) => {
                self.nodes.insert(id, *slot);
                self.after(Duration::ZERO, Event::Start(id));
            }
            Action::SwitchOff(id) => self.switch_off(id),
            Action::Destroy(id) => _ = self.nodes.remove(&id),
            Action::Then(step) => self.act(step),
        }
    }
}
