//! A shard in memory: the leader's side with its overlay, the log of batches, and two replicas that apply it.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

pub mod alike;
pub mod etcd;
pub mod integrity;
pub mod odd;
pub mod peer;
pub mod streams;
pub mod text;

use access::User;
use bytes::Bytes;
use command::{Command, Coordinate, Reply, SessionId};
use state::coordination::{Limits, Maintained, Watched};
use state::{
    Awaited, Directory, Env, Evaluated, Layout, LeaderContext, Notice, Overlay, ProposalBuilder, ScriptLimits, Scripts,
    Transaction, WatchOutcome, Watches, evaluate_read,
};
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use stdx::codec::Reader;
use stdx::{NodeId, Rng};
use storage::{Batch, EngineError, Op, View, Visit};

/// A view over a map.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MapView(pub BTreeMap<Bytes, Bytes>);

thread_local! {
    /// Records that this thread looked at in views.
    pub static LOOKED_AT: Cell<u64> = const { Cell::new(0) };
    /// From this value of `LOOKED_AT` on, records are not in memory.
    static COLD_FROM: Cell<u64> = const { Cell::new(u64::MAX) };
    /// Evaluations that a miss has stopped.
    pub static MISSES: Cell<u64> = const { Cell::new(0) };
}

fn wait_if_cold() -> Result<(), EngineError> {
    if LOOKED_AT.get() >= COLD_FROM.get() { storage::before_waiting() } else { Ok(()) }
}

fn visit_all<'a>(pairs: impl Iterator<Item = (&'a Bytes, &'a Bytes)>, visit: Visit<'_>) -> Result<(), EngineError> {
    for (key, value) in pairs {
        wait_if_cold()?;
        LOOKED_AT.set(LOOKED_AT.get() + 1);
        if visit(key, value).is_break() {
            return Ok(());
        }
    }
    wait_if_cold()
}

/// Starts the work again and again, each time with a miss at a later record, until it ends.
fn with_misses<T>(on: &mut LeaderContext<'_>, mut work: impl FnMut(&mut LeaderContext<'_>) -> T) -> T {
    let (rng, mut warm) = (on.rng.clone(), 0);
    loop {
        COLD_FROM.set(LOOKED_AT.get() + warm);
        let attempt = storage::without_waiting(|| work(on));
        COLD_FROM.set(u64::MAX);
        if let Ok(done) = attempt {
            return done;
        }
        MISSES.set(MISSES.get() + 1);
        (*on.rng, warm) = (rng.clone(), warm + 1 + warm / 8);
    }
}

impl MapView {
    pub fn apply(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put(k, v) => drop(self.0.insert(k.clone(), v.clone())),
                Op::Delete(k) => drop(self.0.remove(k)),
                Op::DeleteRange(s, e) => self.0.retain(|k, _| k < s || k >= e),
            }
        }
    }

    fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        self.0.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))))
    }
}

impl View for MapView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        wait_if_cold()?;
        LOOKED_AT.set(LOOKED_AT.get() + 1);
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        visit_all(self.range(start, end), visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        visit_all(self.range(start, end).rev(), visit)
    }
}

/// How the log keeps up with the evaluator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// Units of work per entry.
    pub group: usize,
    /// Entries that may be proposed and not applied.
    pub lag: usize,
}

pub struct Shard {
    pub env: Env,
    pub pace: Pace,
    /// Whether commands meet a miss at each of their reads in turn.
    pub is_cold: bool,
    /// What a coordination keyspace accepts.
    pub limits: Limits,
    pub base: MapView,
    pub follower: MapView,
    pub directory: Directory,
    overlay: Overlay,
    watches: Watches,
    awaited: Awaited,
    rng: Rng,
    pub scripts: Scripts,
    /// What subscribers were to be told and nobody took.
    pub notices: Vec<Notice>,
    sequence: u64,
    open: Option<(ProposalBuilder, usize)>,
    proposed: VecDeque<(u64, Batch)>,
    /// What was applied, if somebody wants to know.
    pub applied: Option<Vec<Batch>>,
}

/// The epoch of test clocks.
pub const START_MS: u64 = 1_700_000_000_000;

impl Shard {
    pub fn new(layout: Layout, pace: Pace, seed: u64) -> Shard {
        let directory = Directory::new();
        Shard {
            // One clock for all: what it says needs no proof.
            env: Env {
                db: 0,
                now_ms: START_MS,
                proven_ms: u64::MAX,
                layout,
                resp3: false,
                formats: state::Formats::LATEST,
                databases: state::DATABASES,
                slots: command::SlotRange::ALL,
                storage_limit: None,
            },
            pace,
            is_cold: false,
            limits: Limits::default(),
            base: MapView::default(),
            follower: MapView::default(),
            overlay: Overlay::new().sharing(Arc::clone(directory.accesses())),
            directory,
            watches: Watches::new(),
            awaited: Awaited::default(),
            rng: Rng::new(seed),
            scripts: Scripts::new(ScriptLimits { instructions: 300_000, memory_bytes: 4 << 20, time: None }),
            notices: Vec::new(),
            sequence: 0,
            open: None,
            proposed: VecDeque::new(),
            applied: None,
        }
    }

    pub fn lead<T>(&mut self, work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>, Env) -> T) -> T {
        if self.open.is_none() {
            self.sequence += 1;
            self.open = Some((ProposalBuilder::new(self.sequence), 0));
        }
        let Some((builder, units)) = self.open.as_mut() else { unreachable!() };
        *units += 1;
        let full = *units >= self.pace.group;
        let mut on = LeaderContext {
            base: &self.base,
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.awaited,
            rng: &mut self.rng,
            scripts: &mut self.scripts,
        };
        let out = work(builder, &mut on, self.env);
        self.notices.extend(builder.take_notices());
        if full {
            self.propose();
            self.apply(self.pace.lag);
        }
        out
    }

    fn propose(&mut self) {
        let Some((builder, _)) = self.open.take() else { return };
        if builder.is_empty() {
            self.sequence -= 1;
            return;
        }
        let size = builder.size();
        let mut on = LeaderContext {
            base: &self.base,
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.awaited,
            rng: &mut self.rng,
            scripts: &mut self.scripts,
        };
        let batch = builder.finish(&mut on);
        assert!(
            size >= batch.size().saturating_sub(4096) || batch.size() < 4096,
            "size {size}, batch {}",
            batch.size()
        );
        self.proposed.push_back((self.sequence, batch));
    }

    /// Applies entries until at most `lag` are outstanding.
    pub fn apply(&mut self, lag: usize) {
        while self.proposed.len() > lag {
            let Some((sequence, batch)) = self.proposed.pop_front() else { return };
            self.base.apply(&batch);
            self.directory.observe(&batch);
            self.overlay.retire(sequence);
            let mut bytes = Vec::new();
            batch.encode(&mut bytes);
            let again = Batch::decode(&mut Reader::new(bytes.into())).unwrap();
            self.follower.apply(&again);
            // An entry that is applied twice, as after a crash, changes nothing.
            self.follower.apply(&again);
            self.applied.iter_mut().for_each(|all| all.push(batch.clone()));
        }
    }

    /// The log says something that no command led to.
    pub fn say(&mut self, batch: &Batch) {
        self.settle();
        self.base.apply(batch);
        self.follower.apply(batch);
        self.failover();
    }

    /// Proposes and applies everything.
    pub fn settle(&mut self) {
        self.propose();
        self.apply(0);
        assert!(self.overlay.is_empty(), "everything is applied, so nothing is outstanding");
        assert_eq!(self.overlay.bytes(), 0);
        assert!(self.base == self.follower, "replicas differ");
    }

    /// Another leader takes over; everything proposed was committed.
    pub fn failover(&mut self) {
        self.settle();
        self.overlay.clear();
        self.watches.clear();
        self.directory.load(&self.base).unwrap();
    }

    /// Another leader takes over; what was not applied is lost.
    pub fn lose(&mut self) {
        self.open = None;
        self.proposed.clear();
        self.overlay.clear();
        self.failover();
    }

    /// Scripts run for a user with these rules from here on, or for one who may everything.
    pub fn act_for(&mut self, rules: &[&str]) {
        let mut user = User::new(Bytes::from_static(b"bob"), 1);
        rules.iter().for_each(|rule| user.apply(rule.as_bytes()).unwrap());
        self.scripts.act_for((!rules.is_empty()).then(|| Arc::new(user)).as_ref());
    }

    pub fn run(&mut self, cmd: &Command) -> Reply {
        if state::serves(cmd) == Some(false) && self.overlay.is_empty() && self.open.is_none() {
            // Nothing is outstanding, so the reading path must answer the same (but for chance).
            let chance = self.rng.clone();
            let read = self.read(cmd);
            self.rng = chance;
            let led = self.lead(|b, on, env| b.evaluate(on, env, cmd)).unwrap();
            assert!(!led.effects, "{} is a read", cmd.name());
            assert_eq!(led.reply, read, "{:?}", cmd.args);
            return read;
        }
        self.evaluate(cmd).reply
    }

    pub fn evaluate(&mut self, cmd: &Command) -> Evaluated {
        if self.is_cold && cmd.spec.group != command::Group::Scripting {
            return self.lead(|b, on, env| with_misses(on, |on| b.evaluate(on, env, cmd))).unwrap();
        }
        self.lead(|b, on, env| b.evaluate(on, env, cmd)).unwrap()
    }

    pub fn read(&mut self, cmd: &Command) -> Reply {
        let read = evaluate_read(cmd, &self.base, &self.directory, self.env, &mut self.rng);
        read.unwrap().expect("every time is proven")
    }

    pub fn execute(&mut self, commands: &[Command]) -> Reply {
        self.lead(|b, on, env| b.execute(on, env, Transaction { commands })).unwrap().reply
    }

    pub fn watch(&mut self, client: u64, keys: &[Bytes]) -> Evaluated {
        self.lead(|b, on, env| b.watch(on, env, session(client), keys)).unwrap()
    }

    pub fn take(&mut self, client: u64) -> WatchOutcome {
        self.watches.take(session(client), self.env.now_ms)
    }

    pub fn expire(&mut self, max: usize) -> state::Expired {
        self.lead(|b, on, env| b.expire_due(on, env, max)).unwrap()
    }

    pub fn collect(&mut self, max: usize) -> state::Collected {
        self.lead(|b, on, env| b.collect_garbage(on, env, max)).unwrap()
    }

    /// A request to a coordination keyspace. Reads see what is applied, so everything is applied first.
    pub fn coordinate(&mut self, work: &Coordinate) -> Reply {
        if work.is_read() && !matches!(work, Coordinate::Txn(_)) {
            self.propose();
            self.apply(0);
            if let Some(reply) = state::coordination::read(&self.base, work).unwrap() {
                return reply;
            }
        }
        let limits = self.limits;
        if self.is_cold && matches!(work, Coordinate::Put(_) | Coordinate::DeleteRange(_) | Coordinate::Txn(_)) {
            return self.lead(|b, on, env| with_misses(on, |on| b.coordinate(on, env, &limits, work))).unwrap().reply;
        }
        self.lead(|b, on, env| b.coordinate(on, env, &limits, work)).unwrap().reply
    }

    pub fn edit_tree(&mut self, work: &zookeeper::TreeWork) -> Reply {
        use zookeeper::{TreeWork, Write};
        let limits = self.limits;
        if self.is_cold && matches!(work, TreeWork::Write(.., Write::One(_) | Write::Multi(_))) {
            return self
                .lead(|b, on, env| with_misses(on, |on| state::tree::evaluate(b, on, env, &limits, work)))
                .unwrap()
                .reply;
        }
        self.lead(|b, on, env| state::tree::evaluate(b, on, env, &limits, work)).unwrap().reply
    }

    pub fn maintain(&mut self, ms: u64) -> Maintained {
        let watched = Watched { elapsed: Duration::from_millis(ms), leads: true, written: 0 };
        let limits = self.limits;
        self.lead(|b, on, env| b.maintain(on, env, &limits, watched)).unwrap()
    }

    pub fn revision(&mut self) -> i64 {
        self.propose();
        self.apply(0);
        state::coordination::revision(&self.base).unwrap()
    }

    pub fn last_batch(&self) -> Option<&Batch> {
        self.proposed.back().map(|(_, b)| b)
    }
}

fn session(client: u64) -> SessionId {
    SessionId { node: NodeId(1), client }
}

/// A command from words.
pub fn command<W: AsRef<[u8]>>(words: &[W]) -> Result<Command, Reply> {
    Command::parse(words.iter().map(|w| Bytes::copy_from_slice(w.as_ref())).collect())
}
