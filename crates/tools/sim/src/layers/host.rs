//! What a layer's tasks see of the process that runs them: a [`Transport`], as crates/host/src/layers.rs provides it.

use super::executor::{lock, until};
use crate::node::Sent;
use bytes::Bytes;
use cluster::Control;
use command::{Coordinate, Fault, Reply};
use erasure::PurgeRequest;
use gateway::Gateway;
use layer::{BoxFuture, Consistency, Error, Keyspace, Transport};
use node::RouteTable;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};

/// How a request ended. A timer ends with any value.
pub type Answer = Result<Reply, Fault>;

/// What a task asks of the world. Numbers identify the [`Host::complete`] that is due.
#[derive(Debug)]
pub enum Effect {
    /// Send a request to the coordination namespace.
    Request(u64, Coordinate, Consistency),
    /// Hand over a task that the layer has routed itself, behind its earlier ones.
    Task(Box<Sent>),
    /// Send a control message to the leader of a shard.
    Control(u64, ShardId, Box<Control>),
    /// Send a request to every reachable node. Their reports complete it, in JSON.
    Purge(u64, Box<PurgeRequest>),
    /// Fail the history if a node's disks hold one of these subjects.
    Search(Vec<u64>),
    /// Complete after this time.
    Timer(u64, Duration),
    /// Add a line to the story.
    Note(String),
    /// A case that a checker depends on has occurred.
    Covered(&'static str),
    /// A guarantee is violated.
    Violation(String),
}

/// The stages of a history, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Phase {
    /// Faults are injected.
    #[default]
    Faulty,
    /// All faults are healed.
    Healed,
    /// Clients begin no more operations.
    Stopped,
}

/// The time at which tasks are polled.
#[derive(Clone, Copy, Default)]
pub struct Clocks {
    /// The simulator's own time, which only checkers read.
    pub virtual_time: Mono,
    /// The node's monotonic clock.
    pub mono: Mono,
    /// The node's wall clock.
    pub wall: WallMs,
    /// Whether it has yet to be compared with another node's.
    pub is_unchecked: bool,
    /// The stage of the history.
    pub phase: Phase,
}

/// What a process knows of the cluster when its tasks are polled.
#[derive(Clone)]
pub struct Surroundings {
    /// The cluster map and the leaders.
    pub table: Arc<RouteTable>,
    /// What its connections share.
    pub gateway: Arc<Gateway>,
    /// The number of snapshots of the coordination shard that it has installed.
    pub coordination_snapshots: u64,
    /// The nodes that its messages reach.
    pub reachable: Vec<NodeId>,
}

/// One process. Clones share their state.
#[derive(Clone)]
pub struct Host {
    /// The node that it runs on.
    pub node: NodeId,
    state: Arc<Mutex<State>>,
}

struct State {
    clocks: Clocks,
    surroundings: Option<Surroundings>,
    rng: Rng,
    effects: Vec<Effect>,
    pending: BTreeMap<u64, Arc<Mutex<Completion>>>,
    issued: u64,
}

#[derive(Default)]
struct Completion {
    answer: Option<Answer>,
    waker: Option<Waker>,
}

impl Host {
    /// A process that has just started.
    pub fn new(node: NodeId, clocks: Clocks, rng: Rng) -> Host {
        let state = State { clocks, surroundings: None, rng, effects: Vec::new(), pending: BTreeMap::new(), issued: 0 };
        Host { node, state: Arc::new(Mutex::new(state)) }
    }

    /// Advances the clocks.
    pub fn set_clocks(&self, clocks: Clocks) {
        lock(&self.state).clocks = clocks;
    }

    /// Updates what the process knows of the cluster.
    pub fn set_surroundings(&self, surroundings: Surroundings) {
        lock(&self.state).surroundings = Some(surroundings);
    }

    /// What the process knows of the cluster.
    pub fn surroundings(&self) -> Surroundings {
        lock(&self.state).surroundings.clone().expect("they are set before tasks are polled")
    }

    /// Has all disks searched for subjects that are certified as erased.
    pub fn search(&self, subjects: Vec<u64>) {
        lock(&self.state).effects.push(Effect::Search(subjects));
    }

    /// What tasks have asked for since the last call.
    pub fn take_effects(&self) -> Vec<Effect> {
        std::mem::take(&mut lock(&self.state).effects)
    }

    /// Ends a request or a timer. Only the first answer counts.
    pub fn complete(&self, number: u64, answer: Answer) {
        let Some(completion) = lock(&self.state).pending.remove(&number) else { return };
        let mut completion = lock(&completion);
        completion.answer = Some(answer);
        completion.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Asks the world for something, and waits for its answer.
    pub fn issue(&self, effect: impl FnOnce(u64) -> Effect) -> BoxFuture<'static, Answer> {
        let completion = Arc::<Mutex<Completion>>::default();
        let state = &mut *lock(&self.state);
        state.issued += 1;
        state.pending.insert(state.issued, completion.clone());
        state.effects.push(effect(state.issued));
        Box::pin(poll_fn(move |cx| {
            let mut completion = lock(&completion);
            completion.waker = Some(cx.waker().clone());
            completion.answer.take().map_or(Poll::Pending, Poll::Ready)
        }))
    }

    /// Sends a control message to the leader of a shard, and waits for its answer.
    pub fn control(&self, shard: ShardId, control: Control) -> BoxFuture<'static, Answer> {
        self.issue(|number| Effect::Control(number, shard, Box::new(control)))
    }

    /// The client for a layer's code.
    pub fn keyspace(&self) -> Keyspace {
        Keyspace::new(Arc::new(self.clone()))
    }

    /// The simulator's own time.
    pub fn time(&self) -> Mono {
        lock(&self.state).clocks.virtual_time
    }

    /// The stage of the history.
    pub fn phase(&self) -> Phase {
        lock(&self.state).clocks.phase
    }

    /// A random number below `bound`.
    pub fn below(&self, bound: u64) -> u64 {
        lock(&self.state).rng.below(bound)
    }

    /// True once in `n` times.
    pub fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// A random element.
    pub fn pick<'a, T>(&self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len().max(1) as u64) as usize)
    }

    /// Waits for a random time of up to `ms_max` milliseconds.
    pub async fn pause(&self, ms_max: u64) {
        self.sleep(Duration::from_micros(self.below(ms_max * 1000))).await;
    }

    /// Runs an operation for a client that sometimes disconnects, which cancels it at any of its requests.
    pub async fn cancellable<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        const CANCEL_ONE_IN: u64 = 25;
        const CANCEL_MS_MAX: u64 = 10;
        if self.phase() == Phase::Faulty && self.one_in(CANCEL_ONE_IN) {
            until(self.pause(CANCEL_MS_MAX), operation).await
        } else {
            Some(operation.await)
        }
    }

    /// The node's estimate of the cluster time, for checkers.
    pub fn wall(&self) -> WallMs {
        lock(&self.state).clocks.wall
    }

    /// Adds a line to the story.
    pub fn note(&self, text: String) {
        lock(&self.state).effects.push(Effect::Note(text));
    }

    /// Counts a case if it has occurred.
    pub fn cover(&self, case: &'static str, occurred: bool) {
        lock(&self.state).effects.extend(occurred.then_some(Effect::Covered(case)));
    }

    /// Fails the history unless `holds`.
    pub fn require(&self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.fail(violation());
        }
    }

    /// Fails the history.
    pub fn fail(&self, violation: String) {
        lock(&self.state).effects.push(Effect::Violation(violation));
    }
}

impl Transport for Host {
    fn ask(&self, work: Coordinate, consistency: Consistency) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let answer = self.issue(|number| Effect::Request(number, work, consistency)).await;
            match answer.map_err(|fault| Error::of_fault(&fault))? {
                Reply::Bulk(answer) => Ok(answer),
                Reply::Error(text) => Err(Error::of_text(&text)),
                other => panic!("a coordination namespace answers with a message or an error, not {other:?}"),
            }
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let timer = self.issue(|number| Effect::Timer(number, duration));
        Box::pin(async move { drop(timer.await) })
    }

    fn now(&self) -> Mono {
        lock(&self.state).clocks.mono
    }

    fn cluster_time(&self) -> Option<WallMs> {
        let Clocks { wall, is_unchecked, .. } = lock(&self.state).clocks;
        (!is_unchecked).then_some(wall)
    }

    fn random(&self) -> Result<[u8; 32], Error> {
        let rng = &mut lock(&self.state).rng;
        Ok(std::array::from_fn(|_| rng.next_u64() as u8))
    }
}
