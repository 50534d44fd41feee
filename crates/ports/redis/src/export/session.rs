//! Export sessions: the snapshots that this node holds for exports, whichever node coordinates them.

use super::ExportError::{self, Busy, Failed, Unavailable};
use super::Exports;
use super::encoder::{self, ShardSnapshot};
use super::piece::{Answer, Piece};
use cluster::{ExportStep, ExportedShard, Layout};
use command::export::ExportOptions;
use host::tasks;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// Sessions on one node. Each has a thread, and keeps the memtables and table files of its snapshots alive.
const SESSIONS_MAX: usize = 4;
/// Pieces that are encoded ahead of the reader.
const PIECES_AHEAD: usize = 2;
/// A session ends when its coordinator has not been heard from for this long.
pub(super) const LEASE: Duration = Duration::from_secs(30);
/// How long a read waits for a piece before it answers `Pending`.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long a replica may take to apply what its leader has committed, and how often that is checked.
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
const CATCH_UP_POLL: Duration = Duration::from_millis(10);

type SessionKey = (NodeId, u64);

/// The encoded pieces of one session's snapshots. Dropping the stream stops its thread, which releases the snapshots.
pub(super) struct SnapshotStream {
    last_used: Mutex<Instant>,
    cursor: tokio::sync::Mutex<Cursor>,
}

struct Cursor {
    pieces: mpsc::Receiver<Answer>,
    /// The latest piece and its number. It is sent again if the answer was lost.
    latest: Option<(u64, Answer)>,
}

impl SnapshotStream {
    async fn read(&self, number: u64) -> Answer {
        let mut cursor = self.cursor.lock().await;
        match &cursor.latest {
            Some((latest, answer)) if *latest == number => return answer.clone(),
            latest if latest.as_ref().map_or(0, |(latest, _)| latest + 1) == number => {}
            _ => return Err(Failed(format!("piece {number} of an export was requested out of order"))),
        }
        let Ok(answer) = timeout(READ_WAIT, cursor.pieces.recv()).await else { return Ok(Piece::Pending) };
        let answer = answer.unwrap_or_else(|| Err(Failed("the thread of an export ended early".to_owned())));
        cursor.latest = Some((number, answer.clone()));
        answer
    }
}

impl Exports {
    /// Answers a coordinator's request to its session.
    pub(super) async fn step(self: &Arc<Self>, key: SessionKey, step: ExportStep) -> Answer {
        match step {
            ExportStep::Open { shards, options, has_outlines } => {
                self.open_session(key, shards, options, has_outlines).await?
            }
            ExportStep::Read(number) => return self.renew_session(key)?.read(number).await,
            ExportStep::KeepAlive => drop(self.renew_session(key)?),
            ExportStep::Close => drop(self.sessions.lock().remove(&key)),
        }
        Ok(Piece::Pending)
    }

    fn renew_session(&self, key: SessionKey) -> Result<Arc<SnapshotStream>, ExportError> {
        let session = self.sessions.lock().get(&key).cloned().ok_or_else(|| {
            Unavailable(format!("node {} has lost its snapshots: it restarted or was cut off", self.node.id.0))
        })?;
        *session.last_used.lock() = Instant::now();
        Ok(session)
    }

    async fn open_session(
        self: &Arc<Self>,
        key: SessionKey,
        shards: Vec<ExportedShard>,
        options: ExportOptions,
        has_outlines: bool,
    ) -> Result<(), ExportError> {
        if self.node.memory.is_critical() {
            return Err(Busy(format!("node {} is short of memory", self.node.id.0)));
        }
        // Registered first, so that a `Close` during the wait is not missed.
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        self.register_session(key, pieces)?;
        self.await_indexes(&shards).await;
        let exports = self.clone();
        let start = move || {
            let snapshots = shards.iter().map(|shard| exports.snapshot_for_export(shard)).collect::<Result<_, _>>()?;
            let spawned =
                tasks::spawn_thread("export", move || encoder::run(snapshots, options, has_outlines, &sender));
            spawned.map(drop).map_err(|error| Busy(format!("on node {}, {error}", exports.node.id.0)))
        };
        tasks::blocking(start).await.inspect_err(|_| drop(self.sessions.lock().remove(&key)))
    }

    fn register_session(self: &Arc<Self>, key: SessionKey, pieces: mpsc::Receiver<Answer>) -> Result<(), ExportError> {
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX {
            return Err(Busy(format!(
                "node {} is being read by {SESSIONS_MAX} exports, which is its limit",
                self.node.id.0
            )));
        }
        let cursor = tokio::sync::Mutex::new(Cursor { pieces, latest: None });
        sessions.insert(key, Arc::new(SnapshotStream { last_used: Mutex::new(Instant::now()), cursor }));
        tasks::spawn("export", expire(Arc::downgrade(self), key));
        Ok(())
    }

    /// Waits a little for replicas that are behind. `snapshot_for_export` reports those that still are.
    async fn await_indexes(&self, shards: &[ExportedShard]) {
        let deadline = Instant::now() + CATCH_UP_WAIT;
        let is_behind = |wanted: &ExportedShard| {
            let table = self.node.shared.table();
            table.shards.get(&wanted.shard).is_some_and(|shard| shard.local.is_some() && shard.applied() < wanted.index)
        };
        while shards.iter().any(is_behind) && Instant::now() < deadline {
            sleep(CATCH_UP_POLL).await;
        }
    }

    fn snapshot_for_export(&self, wanted: &ExportedShard) -> Result<ShardSnapshot, ExportError> {
        let unusable = |why: &str| Unavailable(format!("shard {} on node {} {why}", wanted.shard.0, self.node.id.0));
        let unreadable = |error| unusable(&format!("cannot be read: {error}"));
        let table = self.node.shared.table();
        let handle = table.shards.get(&wanted.shard).filter(|handle| !handle.awaits_slots());
        let replica = handle.and_then(|handle| Some((handle, &handle.local.as_ref()?.replica)));
        let (handle, replica) = replica.ok_or_else(|| unusable("has no complete replica"))?;
        let snapshot = replica.snapshot().map_err(unreadable)?;
        if handle.is_quarantined() {
            return Err(unusable("is quarantined"));
        }
        if snapshot.applied().index < wanted.index {
            return Err(unusable("is behind its leader"));
        }
        // A shard that records no slots was never split or merged, so it has those of the cluster map.
        if state::split::held(&snapshot).map_err(unreadable)?.is_some_and(|held| held != wanted.slots) {
            return Err(unusable("is being split or merged"));
        }
        let layout = if handle.layout == Layout::Sharded { state::Layout::Sharded } else { state::Layout::Colocated };
        Ok(ShardSnapshot { shard: wanted.shard, layout, slots: wanted.slots, snapshot })
    }
}

/// Removes a session when its lease ends.
async fn expire(exports: Weak<Exports>, key: SessionKey) {
    loop {
        sleep(LEASE / 10).await;
        let Some(exports) = exports.upgrade() else { return };
        let mut sessions = exports.sessions.lock();
        let Some(session) = sessions.get(&key) else { return };
        if session.last_used.lock().elapsed() > LEASE {
            tracing::warn!(coordinator = key.0.0, "an export's coordinator is unreachable; releasing its snapshots");
            sessions.remove(&key);
            return;
        }
    }
}
