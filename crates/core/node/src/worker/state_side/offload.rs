//! Shards that are lent to another thread for what may take long: a script that loops, or a transaction that counts a million keys, keeps its own
//! shard waiting, and no other. The same goes for work that waits for the disk (`shard::misses`).
//!
//! ```text
//!   state side ── Lend(Loan) ──▶ another thread: evaluates what waits at the shard, for a turn
//!       │ holds what comes for the shard meanwhile             │
//!       └── hands it over, in order ◀── Returned ──────────────┘
//! ```
//!
//! Invariant: to a shard a loan is one long step. It meets the same inputs in the same order as if the state side had been busy with it.

use super::shard::{Shard, Step, WAITING_MAX};
use crate::io::{StateInput, StateOutput, Task};
use crate::script_delay::LONG_SCRIPT;
use crate::shared::ShardHandle;
use cluster::{Layout, PeerMessage};
use command::{Fault, SessionId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};

/// A shard whose next task may take long. It may be carried out at any time, on any thread.
pub struct Offload<R> {
    shard: Box<Shard<R>>,
    rng: Rng,
}

/// Why a shard is offloaded. Each reason has threads of its own, so that none delays the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffloadReason {
    /// Scripts and other long Redis commands.
    Scripts,
    /// Walks of a coordination keyspace.
    Walks,
    /// Work that may wait for the disk.
    Disk,
}

/// The shard of a `Offload`, and what came of it.
pub struct Returned<R> {
    pub(super) shard: Box<Shard<R>>,
    pub(super) out: Vec<StateOutput<R>>,
    pub(super) step: Step,
    /// The long tasks that were evaluated.
    pub executions: Vec<Execution>,
}

/// The time that one request has occupied a thread.
#[derive(Clone, Copy, Debug)]
pub struct Execution {
    /// The connection that sent it.
    pub session: SessionId,
    /// Whether it ran a script.
    pub is_script: bool,
    /// The time.
    pub time: Duration,
}

impl<R: Clone> Offload<R> {
    /// What it is for.
    #[must_use]
    pub fn reason(&self) -> OffloadReason {
        match self.shard.handle.layout {
            _ if !self.shard.has_long_task() => OffloadReason::Disk,
            Layout::Colocated | Layout::Sharded => OffloadReason::Scripts,
            Layout::Coordination | Layout::System => OffloadReason::Walks,
        }
    }

    /// The shard that is offloaded.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard.handle.id
    }

    /// Carries it out, however long that takes. `clock` is read before each task.
    #[must_use]
    pub fn run(self, clock: impl FnMut() -> (Mono, WallMs)) -> Returned<R> {
        let Offload { mut shard, mut rng } = self;
        let (mut out, mut executions) = (Vec::new(), Vec::new());
        let step = shard.take_turn(clock, &mut rng, &mut out, &mut executions);
        Returned { shard, out, step, executions }
    }
}

/// What every shard of a worker is told.
#[derive(Clone, Copy)]
pub(super) enum News {
    Tick,
    SessionClosed(SessionId),
    PeerLost(NodeId),
    Drain,
}

/// Something that came while a shard was away.
pub(super) enum Missed<R> {
    /// It is about this shard alone.
    Own(StateInput<R>),
    /// The others have heard it.
    News(News),
}

/// What is kept in the place of a shard.
struct Away<R> {
    /// Answers that were due when it left.
    unanswered: usize,
    /// What came for it since, in order.
    inputs: Vec<Missed<R>>,
    /// How many of them are tasks.
    tasks: usize,
    missed_tick: bool,
    /// If it runs scripts: the shard, and when that is announced next.
    announcement: Option<(Arc<ShardHandle>, Mono)>,
}

impl<R> Away<R> {
    fn keep(&mut self, news: News) {
        match news {
            News::Tick => self.missed_tick = true,
            _ => self.inputs.push(Missed::News(news)),
        }
    }
}

/// The shards of a worker that are lent.
pub(super) struct Offloads<R>(BTreeMap<ShardId, Away<R>>);

impl<R: Clone> Offloads<R> {
    pub(super) fn new() -> Offloads<R> {
        Offloads(BTreeMap::new())
    }

    pub(super) fn lend(&mut self, shard: Box<Shard<R>>, rng: Rng, now: Mono) -> Offload<R> {
        let loan = Offload { shard, rng };
        let (handle, unanswered) = (&loan.shard.handle, loan.shard.unanswered());
        let announcement = (loan.reason() == OffloadReason::Scripts).then(|| (handle.clone(), now + LONG_SCRIPT));
        let away = Away { unanswered, inputs: Vec::new(), tasks: 0, missed_tick: false, announcement };
        let earlier = self.0.insert(handle.id, away);
        assert!(earlier.is_none(), "a shard is in one place");
        loan
    }

    /// Tells all nodes which shards are held by a long script, so that they keep waiting for what they have forwarded.
    pub(super) fn announce_scripts(&mut self, own: NodeId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let announcements = self.0.values_mut().filter_map(|away| away.announcement.as_mut());
        for (handle, due) in announcements.filter(|(_, due)| now >= *due) {
            *due = now + LONG_SCRIPT;
            // A node forwards its resends to itself.
            handle.note_running_script(now);
            let Some(map) = handle.map() else { continue };
            let peers = map.nodes.keys().map(|id| NodeId(*id)).filter(|node| *node != own);
            out.extend(peers.map(|peer| StateOutput::Send(peer, PeerMessage::ScriptRunning { shard: handle.id })));
        }
    }

    /// Keeps what of an input is for a shard that is lent, and gives back the rest.
    pub(super) fn hold(&mut self, input: StateInput<R>, out: &mut Vec<StateOutput<R>>) -> Option<StateInput<R>> {
        if self.0.is_empty() {
            return Some(input);
        }
        let shard = match input {
            StateInput::Tasks(tasks) => {
                let others = tasks.into_iter().filter_map(|task| self.hold_task(task, out));
                return Some(StateInput::Tasks(others.collect()));
            }
            StateInput::Event(ref event) => Some(event.shard()),
            StateInput::Copied(ref copied) => Some(copied.shard()),
            StateInput::Fetched(fetched) => Some(fetched.shard),
            StateInput::Host(ref handle) => Some(handle.id),
            StateInput::Unblock { shard, .. }
            | StateInput::Snapshot(
                _,
                PeerMessage::SnapshotOffer { shard, .. }
                | PeerMessage::SnapshotFetch { shard, .. }
                | PeerMessage::SnapshotData { shard, .. },
            ) => Some(shard),
            // No single shard's.
            StateInput::Snapshot(..)
            | StateInput::SessionClosed(_)
            | StateInput::PeerLost(_)
            | StateInput::Drain
            | StateInput::Tick
            | StateInput::PeerFound(_)
            | StateInput::Eligibility(..)
            | StateInput::ClusterVersion(_)
            | StateInput::Flushed
            | StateInput::Returned(_) => None,
        };
        let Some(away) = shard.and_then(|shard| self.0.get_mut(&shard)) else { return Some(input) };
        away.inputs.push(Missed::Own(input));
        None
    }

    fn hold_task(&mut self, task: Task<R>, out: &mut Vec<StateOutput<R>>) -> Option<Task<R>> {
        let Some(away) = self.0.get_mut(&task.request.shard) else { return Some(task) };
        if away.tasks >= WAITING_MAX {
            out.push(StateOutput::Reply(task.to, Err(Fault::Overloaded)));
            return None;
        }
        away.tasks += 1;
        match away.inputs.last_mut() {
            Some(Missed::Own(StateInput::Tasks(tasks))) => tasks.push(task),
            _ => away.inputs.push(Missed::Own(StateInput::Tasks(vec![task]))),
        }
        None
    }

    /// Keeps news for all that are lent.
    pub(super) fn tell(&mut self, news: News) {
        self.0.values_mut().for_each(|away| away.keep(news));
    }

    /// Keeps news for one shard, if it is lent.
    pub(super) fn tell_one(&mut self, shard: ShardId, news: News) {
        self.0.get_mut(&shard).into_iter().for_each(|away| away.keep(news));
    }

    /// A shard is back: what it has missed.
    pub(super) fn end(&mut self, shard: ShardId) -> Vec<Missed<R>> {
        let Away { mut inputs, missed_tick, .. } = self.0.remove(&shard).expect("only what was lent is returned");
        inputs.extend(missed_tick.then_some(Missed::News(News::Tick)));
        inputs
    }

    /// Tasks whose answer is still due.
    pub(super) fn unanswered(&self) -> usize {
        self.0.values().map(|away| away.unanswered + away.tasks).sum()
    }
}

impl<R> fmt::Debug for Offload<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Loan({})", self.shard.handle.id)
    }
}

impl<R> fmt::Debug for Returned<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Returned({}, {:?})", self.shard.handle.id, self.step)
    }
}
