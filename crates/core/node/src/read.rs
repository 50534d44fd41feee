//! Reading a replica's applied state without visiting its worker. Every protocol's reads, and forwarded ones, come through here.
//!
//! ```text
//!   read ─ fresh enough? ─ no ─▶ Pass: to another replica, or the leader's worker
//!              └ under the replica's read lock, for a few milliseconds ─▶ Done
//!                      ├ not in memory ─▶ Miss: to the local worker, which has it fetched
//!                      └ too long, or a large reply without memory ─▶ Long: from a snapshot, on a thread of its own
//! ```
//!
//! Invariant: a leader serves a linearizable read here only from a state that has every commit which it has announced to a follower.
//!
//! Invariant: nothing reads for long or waits for the disk under the lock, because applying waits for it. The snapshot is taken before `read` returns, so a long
//! read keeps its place among the commands of its connection.

mod metered;
mod run;

pub use run::RunReader;

use crate::known_long::KnownLong;
use crate::local::Local;
use crate::memory::{LARGE_BYTES, MemoryBudget};
use crate::shared::ShardHandle;
use crate::validated_reads::validate;
use cluster::{Control, Freshness, Layout, NamespaceId, Request, Work};
use command::{Command, Fault, Reply, Scope, SlotRange};
use metered::Metered;
use state::cross_shard::is_confined;
use state::{Directory, Env};
use std::fmt;
use std::sync::Arc;
use stdx::{Mono, ShardId, WallMs};
use storage::{EngineError, Miss, ReadGuard, ReplicaSnapshot, View, without_waiting};

/// The most bytes that may be read under the lock: about 10,000 small records, which take some milliseconds.
pub(crate) const BRIEF_BYTES: usize = 10_000 * RECORD_BYTES;
/// The cost of visiting a record, besides its bytes.
const RECORD_BYTES: usize = 512;
/// A long read asks whether to continue each time that it has read this much.
const PIECE_BYTES: usize = 1_000 * RECORD_BYTES;

/// The outcome of a read.
#[derive(Debug)]
pub enum Read {
    /// The reply, and a log index that it is no newer than.
    Done(Reply, u64),
    /// It has to run from this snapshot.
    Long(Box<SnapshotRead>),
    /// This replica can answer it once its data is in memory.
    Miss(Miss),
    /// This replica cannot answer it.
    Pass,
}

/// Tries to answer a request from the local replica.
///
/// `now` must have been read after the request arrived: a lease that holds then covers every write acknowledged before.
#[must_use]
pub fn read(handle: &ShardHandle, request: &Request, memory: &MemoryBudget, now: Mono, wall: WallMs) -> Read {
    // Only the worker stores and replays the replies of numbered requests.
    let is_readable = is_read_only(&request.work) && request.forwarding.is_none();
    let Some(local) = handle.local.as_ref().filter(|_| is_readable) else {
        let Work::Control(Control::Validate(keys)) = &request.work else { return Read::Pass };
        return Read::Done(validate(handle, request.db, keys, now, wall), 0);
    };
    let locked = Locked::if_fresh(handle, local, ReadTerms::of(request), now, wall);
    let attempt = locked.map_or(Attempt::Pass, |mut locked| locked.attempt_if_caught_up(&request.work, now.0));
    attempt.finish(handle, request, memory, now, wall)
}

/// Whether the local replica can look up the command's first uncached key without the disk. From now on it caches writes, like one that was read.
#[must_use]
pub fn is_in_memory(handle: &ShardHandle, db: u16, command: &Command) -> bool {
    let Some(local) = &handle.local else { return false };
    local.replica.note_client_read();
    let miss = state::possible_misses(command, db, &local.replica.read(), &local.directory).next();
    miss.is_none_or(|miss| !local.replica.needs_disk(&miss))
}

#[cold]
fn read_from_snapshot(handle: &ShardHandle, request: &Request, now: Mono, wall: WallMs) -> Read {
    match without_waiting(|| SnapshotRead::take(handle, request, wall, now.0)) {
        Ok(Ok(Some(read))) => Read::Long(read),
        // The worker meets the same failure of the engine, and quarantines the replica.
        Ok(Ok(None) | Err(_)) => Read::Pass,
        Err(miss) => Read::Miss(miss),
    }
}

/// Whether a weak read is for a slot that a merge has brought to the shard, while neither this node's map nor its replica knows of that merge.
/// The replica would report the key as missing. A leader under its lease cannot be so far behind.
#[inline]
fn is_ahead_of_replica(handle: &ShardHandle, work: &Work, freshness: Freshness) -> bool {
    freshness != Freshness::Latest
        && handle.layout == Layout::Sharded
        && handle.held().is_none()
        && matches!(work.scope(), Scope::Slot(slot) if !handle.extent().slots.contains(slot))
}

/// Whether applied state alone may answer it.
pub(crate) fn is_read_only(work: &Work) -> bool {
    match work {
        Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
            command.spec.is_readonly()
        }
        Work::Coordinate(_) | Work::Tree(_) => {
            work.is_read() && work.awaited_events().is_none_or(|(_, wait_ms)| wait_ms == 0)
        }
        _ => false,
    }
}

/// What a read's reply depends on, besides its work and the replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadTerms {
    /// The selected database.
    pub db: u16,
    /// The RESP version.
    pub resp: u8,
    /// How fresh the replica must be.
    pub freshness: Freshness,
}

impl ReadTerms {
    fn of(request: &Request) -> ReadTerms {
        ReadTerms { db: request.db, resp: request.resp, freshness: request.freshness }
    }
}

/// The outcome of reading under the lock.
#[derive(Debug)]
pub enum Attempt {
    /// The reply, the applied index, and whether enough was read for the reply to be large.
    Done(Reply, u64, bool),
    /// It has to run from a snapshot.
    TooLong,
    /// Its data is not in memory.
    Miss(Miss),
    /// This replica cannot answer it.
    Pass,
}

impl Attempt {
    /// The outcome of the request that was attempted on a fresh replica. The caller has released the lock.
    #[must_use]
    pub fn finish(
        self,
        handle: &ShardHandle,
        request: &Request,
        memory: &MemoryBudget,
        now: Mono,
        wall: WallMs,
    ) -> Read {
        match self {
            Attempt::Done(reply, _, true) if memory.is_exhausted() && reply.size_bytes() >= LARGE_BYTES => {}
            Attempt::Done(reply, applied, _) => {
                return Read::Done(reply, handle.reply_index(request.freshness, applied));
            }
            Attempt::TooLong => {}
            Attempt::Miss(miss) => return Read::Miss(miss),
            Attempt::Pass => return Read::Pass,
        }
        read_from_snapshot(handle, request, now, wall)
    }
}

/// Reads under the lock, without asking how fresh the replica is. Random replies follow from `seed`.
pub(crate) fn attempt(handle: &ShardHandle, local: &Local, request: &Request, wall: WallMs, seed: u64) -> Attempt {
    attempt_in(|env| env, handle, local, request, wall, seed)
}

/// The same in an adjusted environment.
#[inline(always)]
pub(crate) fn attempt_in(
    adjust: impl FnOnce(Env) -> Env,
    handle: &ShardHandle,
    local: &Local,
    request: &Request,
    wall: WallMs,
    seed: u64,
) -> Attempt {
    let mut locked = Locked::new(handle, local, ReadTerms::of(request), wall);
    locked.env = adjust(locked.env);
    locked.attempt(&request.work, seed)
}

/// A replica under its read lock, with what all reads on the same terms share.
struct Locked<'a> {
    handle: &'a ShardHandle,
    local: &'a Local,
    view: ReadGuard<'a>,
    terms: ReadTerms,
    /// Asked under the lock: slots that were given away may be deleted in part.
    held: Option<SlotRange>,
    env: Env,
    /// What its reads have counted.
    bytes: usize,
}

impl<'a> Locked<'a> {
    #[inline(always)]
    fn new(handle: &'a ShardHandle, local: &'a Local, terms: ReadTerms, wall: WallMs) -> Locked<'a> {
        let view = local.replica.read();
        let held = local.directory.held();
        let env = env(handle, terms, held, wall, view.applied().stamp_ms);
        Locked { handle, local, view, terms, held, env, bytes: 0 }
    }

    #[inline(always)]
    fn if_fresh(handle: &'a ShardHandle, local: &'a Local, terms: ReadTerms, now: Mono, wall: WallMs) -> Option<Self> {
        let is_fresh = handle.is_fresh(terms.freshness, now)
            && !(terms.freshness == Freshness::Latest && handle.is_behind_followers());
        is_fresh.then(|| Locked::new(handle, local, terms, wall))
    }

    #[inline(always)]
    fn attempt_if_caught_up(&mut self, work: &Work, seed: u64) -> Attempt {
        if is_ahead_of_replica(self.handle, work, self.terms.freshness) {
            Attempt::Pass
        } else {
            self.attempt(work, seed)
        }
    }

    #[inline(always)]
    fn attempt(&mut self, work: &Work, seed: u64) -> Attempt {
        let Locked { handle, local, .. } = *self;
        if !holds(handle, &local.directory, work, self.terms.freshness, self.held, self.env.slots) {
            return Attempt::Pass;
        }
        handle.uses().note(seed, || work.scope());
        if matches!(work, Work::Single(command) if command.spec.has_keys()) {
            local.replica.note_client_read();
        }
        if handle.known_long.contains(work) {
            return Attempt::TooLong;
        }
        let metered = Metered::new(&self.view, BRIEF_BYTES, &|| false);
        let reply = match without_waiting(|| evaluate(work, &metered, &local.directory, self.env, seed)) {
            Ok(reply) => reply,
            Err(miss) => return Attempt::Miss(miss),
        };
        if metered.is_long() {
            handle.known_long.insert(work);
        }
        self.bytes += metered.bytes.get();
        match reply {
            _ if metered.is_stopped.get() => Attempt::TooLong,
            Ok(Some(reply)) => Attempt::Done(reply, self.view.applied().index, metered.bytes.get() >= LARGE_BYTES),
            Ok(None) | Err(_) => Attempt::Pass,
        }
    }
}

/// Whether the state that `directory` belongs to has all the slots that the request needs, and no prepared transaction on its keys.
#[inline(always)]
fn holds(
    handle: &ShardHandle,
    directory: &Directory,
    work: &Work,
    freshness: Freshness,
    held: Option<SlotRange>,
    slots: SlotRange,
) -> bool {
    if held.is_none() && handle.inherits() {
        return false;
    }
    let is_whole = if handle.layout == Layout::Colocated {
        slots == SlotRange::ALL && directory.prepared().is_empty()
    } else {
        held.is_none()
    };
    is_whole || holds_part(handle, directory, work, freshness, held, slots)
}

#[inline(never)]
fn holds_part(
    handle: &ShardHandle,
    directory: &Directory,
    work: &Work,
    freshness: Freshness,
    held: Option<SlotRange>,
    slots: SlotRange,
) -> bool {
    if handle.layout == Layout::Colocated {
        let is_here = |command| slots == SlotRange::ALL || is_confined(command, slots);
        let is_free = |command| freshness == Freshness::Any || !directory.prepared().blocks(command);
        return work.commands().iter().all(|command| is_here(command) && is_free(command));
    }
    let Some(held) = held else { return true };
    match work.scope() {
        Scope::Slot(slot) => held.contains(slot),
        Scope::Slots(slots) => held == slots,
        // Its sender does not know that the shard was split.
        Scope::Everything => false,
        Scope::Nothing => true,
    }
}

#[inline(always)]
fn env(handle: &ShardHandle, terms: ReadTerms, held: Option<SlotRange>, wall: WallMs, stamp_ms: u64) -> Env {
    let env = handle.env_at(terms.db, terms.resp, held, handle.time.read_ms(wall, stamp_ms), stamp_ms);
    // An expiry that the log does not prove may be undone by a replica with a slower clock. Only these levels may go back in time.
    let may_go_back = matches!(terms.freshness, Freshness::Any | Freshness::Age(_));
    Env { proven_ms: if may_go_back { env.now_ms } else { env.proven_ms }, ..env }
}

#[inline(always)]
fn evaluate(
    work: &Work,
    view: &dyn View,
    directory: &Directory,
    env: Env,
    seed: u64,
) -> Result<Option<Reply>, EngineError> {
    match work {
        Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
            state::evaluate_read(command, view, directory, env, &mut directory.rng_for(command, seed))
        }
        work => read_keyspace(view, work),
    }
}

/// Answers a request to a coordination keyspace from applied state, if that suffices.
pub(crate) fn read_keyspace(view: &dyn View, work: &Work) -> Result<Option<Reply>, EngineError> {
    match work {
        Work::Coordinate(request) => state::coordination::read(view, request),
        Work::Tree(request) => state::tree::read(view, request),
        _ => Ok(None),
    }
}

/// A read with the snapshot that it runs on, at any time and on any thread. It keeps tables in memory, so it should run soon.
pub struct SnapshotRead {
    /// The shard that it reads.
    pub shard: ShardId,
    /// The namespace of that shard.
    pub namespace: NamespaceId,
    /// The connection that sent it.
    pub session: command::SessionId,
    /// A log index that its reply is no newer than.
    pub index: u64,
    known_long: Arc<KnownLong>,
    snapshot: ReplicaSnapshot,
    directory: Directory,
    work: Work,
    env: Env,
    seed: u64,
}

impl SnapshotRead {
    /// `None` if the replica does not have the request's data. The caller has made sure that it is fresh enough.
    pub(crate) fn take(
        handle: &ShardHandle,
        request: &Request,
        wall: WallMs,
        seed: u64,
    ) -> Result<Option<Box<SnapshotRead>>, EngineError> {
        let Some(local) = &handle.local else { return Ok(None) };
        let (snapshot, directory) = (local.replica.snapshot()?, Directory::new());
        if handle.layout.is_redis() {
            directory.load(&snapshot)?;
        }
        let env = env(handle, ReadTerms::of(request), directory.held(), wall, snapshot.applied().stamp_ms);
        let has_data = holds(handle, &directory, &request.work, request.freshness, directory.held(), env.slots);
        if handle.is_quarantined() || !has_data {
            return Ok(None);
        }
        // A snapshot cannot log an expiry, so it is read at the time that it proves.
        let env = Env { now_ms: env.proven_ms, ..env };
        let (namespace, index) = (handle.namespace, handle.reply_index(request.freshness, snapshot.applied().index));
        Ok(Some(Box::new(SnapshotRead {
            shard: handle.id,
            namespace,
            session: request.session,
            index,
            known_long: handle.known_long.clone(),
            snapshot,
            directory,
            work: request.work.clone(),
            env,
            seed,
        })))
    }

    /// Reads, and asks `should_continue` between pieces.
    ///
    /// # Errors
    /// `Overloaded` once `should_continue` returns false, and `Fenced` when the engine cannot be read.
    pub fn run(&self, should_continue: &dyn Fn() -> bool) -> Result<Reply, Fault> {
        let metered = Metered::new(&self.snapshot, PIECE_BYTES, should_continue);
        let reply = evaluate(&self.work, &metered, &self.directory, self.env, self.seed);
        if !metered.is_long() && !metered.is_stopped.get() {
            self.known_long.remove(&self.work);
        }
        match reply {
            _ if metered.is_stopped.get() => Err(Fault::Overloaded),
            Ok(reply) => reply.ok_or(Fault::Overloaded),
            Err(_) => Err(Fault::Fenced),
        }
    }
}

impl fmt::Debug for SnapshotRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotRead").field("index", &self.index).field("work", &self.work).finish_non_exhaustive()
    }
}
