//! Runs a layer's tasks in each process, and carries their requests to the process's gateway.

use super::{Event, World};
use crate::layers::{Answer, Cases, Clocks, Effect, Executor, Host, Layer, Phase, Scenario};
use crate::node::Waiter;
use crate::plan::Plan;
use cluster::{Control, Freshness};
use command::{Coordinate, Fault, Reply};
use erasure::PurgeRequest;
use layer::Consistency;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{NodeId, Rng, ShardId};

/// Separates the layers' random stream from the world's.
const STREAM: u64 = 0x0074_6173_6b73;
/// A task usually runs within this time of being woken, in microseconds.
const DELAY_US_MAX: u64 = 200;
/// While faults are injected, one wake-up in this many takes up to `STALL_US_MAX`. That widens the gap between a read and its write.
const STALL_ONE_IN: u64 = 20;
const STALL_US_MAX: u64 = 60_000;
/// One write in this many is reported with an unknown outcome. Resends make that too rare by itself.
const UNKNOWN_ONE_IN: u64 = 30;
/// Half of those writes are sent only afterwards, up to this many microseconds later.
const LATE_US_MAX: u64 = 200_000;
/// Timers are this fraction longer, so that no drifting clock sees one end early.
const DRIFT_DIVISOR: u32 = 1_000;

/// What happens next to a process's tasks.
#[derive(Debug)]
pub enum LayerStep {
    /// A request reaches the gateway.
    Send(u64, Coordinate, Consistency),
    /// A control message reaches the dispatcher.
    Control(u64, ShardId, Box<Control>),
    /// A request of a purge reaches the nodes.
    Purge(u64, Box<PurgeRequest>),
    /// A request or a timer ends.
    Complete(u64, Answer),
}

/// The layer of a plan, with its tasks on every node.
pub struct Layers {
    layer: Layer,
    scenario: Box<dyn Scenario>,
    processes: BTreeMap<NodeId, Process>,
    phase: Phase,
    rng: Rng,
    cases: Cases,
}

struct Process {
    incarnation: u64,
    host: Host,
    executor: Executor,
    /// Writes whose answers are replaced by an unknown outcome.
    lost_answers: BTreeSet<u64>,
}

impl Layers {
    /// The layer of a plan, if it has one.
    pub fn new(plan: &Plan) -> Option<Layers> {
        let (layer, mut rng) = (plan.layer?, Rng::new(plan.seed ^ STREAM));
        let scenario = layer.scenario(plan, &mut rng)?;
        let cases = scenario.cases().iter().map(|case| (*case, 0)).collect();
        Some(Layers { layer, scenario, processes: BTreeMap::new(), phase: Phase::Faulty, rng, cases })
    }

    fn happens(&mut self, one_in: u64) -> bool {
        self.phase == Phase::Faulty && self.rng.one_in(one_in)
    }

    fn delay(&mut self) -> Duration {
        let limit = if self.happens(STALL_ONE_IN) { STALL_US_MAX } else { DELAY_US_MAX };
        Duration::from_micros(1 + self.rng.below(limit))
    }

    /// The steps of a request, each with its delay.
    fn send(&mut self, id: NodeId, number: u64, work: Coordinate, level: Consistency) -> Vec<(Duration, LayerStep)> {
        let is_unknown = !work.is_read() && self.happens(UNKNOWN_ONE_IN);
        let (delay, send) = (self.delay(), LayerStep::Send(number, work, level));
        if is_unknown && self.rng.one_in(2) {
            let late = delay + Duration::from_micros(self.rng.below(LATE_US_MAX));
            return vec![(delay, LayerStep::Complete(number, Err(Fault::OutcomeUnknown))), (late, send)];
        }
        if let Some(process) = self.processes.get_mut(&id).filter(|_| is_unknown) {
            process.lost_answers.insert(number);
        }
        vec![(delay, send)]
    }
}

impl World {
    fn layer_clocks(&self, id: NodeId) -> Option<Clocks> {
        let (slot, phase) = (self.nodes.get(&id)?, self.layers.as_ref()?.phase);
        let is_unchecked = slot.process.as_ref().is_none_or(|node| node.clock().state == node::ClockState::Unchecked);
        Some(Clocks {
            virtual_time: self.now,
            mono: slot.mono(self.now),
            wall: slot.wall(self.now),
            is_unchecked,
            phase,
        })
    }

    fn runs(&self, id: NodeId, incarnation: u64) -> bool {
        self.incarnation(id, incarnation).is_some()
    }

    /// Starts the layer in a new process. The tasks of the node's previous process are never polled again.
    pub(super) fn start_layer(&mut self, id: NodeId, incarnation: u64) {
        let (Some(clocks), Some(layers)) = (self.layer_clocks(id), &mut self.layers) else { return };
        let (host, mut executor) = (Host::new(id, clocks, layers.rng.fork()), Executor::default());
        layers.scenario.start(&host, &mut executor);
        layers.processes.insert(id, Process { incarnation, host, executor, lost_answers: BTreeSet::new() });
        self.poll_layer(id, incarnation, |_, _| {});
    }

    pub(super) fn layer_step(&mut self, id: NodeId, incarnation: u64, step: LayerStep) {
        match step {
            LayerStep::Send(number, work, level) => {
                let freshness = if level == Consistency::Eventual { Freshness::Any } else { Freshness::Latest };
                self.with(id, Some(incarnation), |node, now, wall, out| {
                    node.coordinate(Waiter::Layer(number), work, freshness, now, wall, out);
                });
            }
            LayerStep::Control(number, shard, control) => {
                self.with(id, Some(incarnation), |node, now, _, out| {
                    node.submit_control(shard, *control, Waiter::Layer(number), now, out);
                });
            }
            LayerStep::Purge(number, request) if self.runs(id, incarnation) => {
                let reports = self.gather_purge(id, &request);
                self.layer_answered(id, incarnation, number, Ok(reports));
            }
            LayerStep::Purge(..) => {}
            LayerStep::Complete(number, answer) => {
                self.mix(number << 8 | id.0);
                self.mix_replies(answer.as_ref().map_or(&[], std::slice::from_ref));
                self.poll_layer(id, incarnation, |_, process| process.host.complete(number, answer));
            }
        }
    }

    /// The gateway has answered a request.
    pub(super) fn layer_answered(&mut self, id: NodeId, incarnation: u64, number: u64, answer: Answer) {
        let Some(layers) = &mut self.layers else { return };
        let is_lost = layers.processes.get_mut(&id).is_some_and(|process| process.lost_answers.remove(&number));
        let answer = if is_lost { Err(Fault::OutcomeUnknown) } else { answer };
        let delay = layers.delay();
        self.count_operation(!matches!(answer, Err(Fault::OutcomeUnknown)));
        self.after(delay, Event::Layer(id, incarnation, Box::new(LayerStep::Complete(number, answer))));
    }

    /// Changes a running process, polls its tasks, and carries out what they ask for.
    fn poll_layer(&mut self, id: NodeId, incarnation: u64, change: impl FnOnce(&dyn Scenario, &mut Process)) {
        let clocks = self.layer_clocks(id).filter(|_| self.runs(id, incarnation));
        let surroundings = self.surroundings(id);
        let (Some(clocks), Some(layers)) = (clocks, &mut self.layers) else { return };
        let (Some(process), Some(surroundings)) = (layers.processes.get_mut(&id), surroundings) else { return };
        process.host.set_surroundings(surroundings);
        process.host.set_clocks(clocks);
        change(&*layers.scenario, process);
        process.executor.run();
        for effect in process.host.take_effects() {
            self.layer_effect(id, incarnation, effect);
        }
    }

    fn layer_effect(&mut self, id: NodeId, incarnation: u64, effect: Effect) {
        let Some(layers) = &mut self.layers else { return };
        let (name, mut steps) = (layers.layer.name(), Vec::new());
        match effect {
            Effect::Request(number, work, level) => steps = layers.send(id, number, work, level),
            Effect::Control(number, to, control) => {
                steps.push((layers.delay(), LayerStep::Control(number, to, control)))
            }
            Effect::Purge(number, request) => steps.push((layers.delay(), LayerStep::Purge(number, request))),
            Effect::Search(subjects) => self.search_disks(&subjects),
            Effect::Timer(number, time) => {
                steps
                    .push((time + time / DRIFT_DIVISOR + layers.delay(), LayerStep::Complete(number, Ok(Reply::Null))));
            }
            Effect::Covered(case) => *layers.cases.get_mut(case).expect("a scenario lists its cases") += 1,
            Effect::Note(text) => self.note(format!("{id}: {text}")),
            Effect::Violation(why) => self.break_rule(format!("{name}: {why}")),
        }
        for (delay, step) in steps {
            self.after(delay, Event::Layer(id, incarnation, Box::new(step)));
        }
    }

    pub(super) fn enter_layer_phase(&mut self, phase: Phase) {
        self.layers.iter_mut().for_each(|layers| layers.phase = phase);
    }

    /// Starts the layer's final checks on the first running node.
    pub(super) fn conclude_layer(&mut self) {
        let Some(&id) = self.living().first() else { return };
        self.poll_layer(id, self.nodes[&id].incarnation, |scenario, process| {
            scenario.conclude(&process.host, &mut process.executor);
        });
    }

    /// The layer's clients that have not finished.
    pub(super) fn layer_clients(&self) -> usize {
        let processes = self.layers.iter().flat_map(|layers| &layers.processes);
        processes
            .filter(|(id, process)| self.runs(**id, process.incarnation))
            .map(|(_, process)| process.executor.clients())
            .sum()
    }

    /// How often each case of the layer's scenario has occurred.
    pub fn cases(&self) -> Cases {
        self.layers.as_ref().map(|layers| layers.cases.clone()).unwrap_or_default()
    }
}
