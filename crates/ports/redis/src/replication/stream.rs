//! One replica's stream: the translation, the backlog, and the connection that currently reads it.

use super::backlog::Backlog;
use super::holders::Holders;
use super::logs::Entries;
use crate::export::{ExportError, Outline};
use bytes::Bytes;
use cluster::NamespaceId;
use command::export::ExportOptions;
use gateway::ExportRequest;
use host::{Node, clock};
use node::Reservation;
use parking_lot::Mutex;
use state::replication::{Discontinuity, Translator};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::source::Position;
use tokio::sync::Notify;

/// A backlog takes this part of the memory for requests. Beyond it, changes wait in the shards' logs.
const BACKLOG_ONE_IN: usize = 16;
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Acknowledged bytes that are kept, for clients that resume at an earlier offset.
const ACKNOWLEDGED_BYTES_KEPT: u64 = 1 << 20;
/// The bytes of one write to the socket.
const PIECE_BYTES: usize = 256 << 10;
/// The times that are remembered for unacknowledged offsets.
const MILESTONES_MAX: usize = 600;

pub struct Stream {
    /// The replication ID.
    pub id: String,
    pub(super) namespace: NamespaceId,
    pub(super) node: Arc<Node>,
    pub(super) opened_at: Mono,
    /// Names its holds on the logs.
    pub(super) reader: u64,
    pub(super) holders: Mutex<Holders>,
    /// `None` once the stream has ended. It is locked before `output`.
    translation: Mutex<Option<Translation>>,
    output: Mutex<Output>,
    appended: Notify,
    /// Why it has ended.
    ended: OnceLock<String>,
}

struct Translation {
    translator: Translator,
    /// Of the shards of which a snapshot or an entry was read.
    progress: BTreeMap<ShardId, Progress>,
    /// Whether the outlines of all snapshots are loaded.
    is_started: bool,
}

#[derive(Clone, Copy)]
struct Progress {
    last: Position,
    /// Every write that was acknowledged by then is translated.
    current_at: Mono,
}

struct Output {
    backlog: Backlog,
    memory: Reservation,
    /// Counts the connections. Only the latest one reads.
    generation: u64,
    detached_at: Option<Mono>,
    acknowledged: u64,
    /// Offsets, each with a time by which all acknowledged writes lie before it. The replica has reached the first.
    milestones: VecDeque<(u64, Mono)>,
}

impl Stream {
    pub(super) fn open(node: &Arc<Node>, request: &ExportRequest, id: String) -> Attachment {
        // A client that announces no port is a tool, which reads any command. The newest target has them all.
        let is_tool = request.replica.as_ref().is_some_and(|replica| replica.port == 0);
        let target = "valkey".parse().ok().filter(|_| is_tool).unwrap_or(request.options.target);
        let translator = Translator::new(ExportOptions { target, ..request.options }, format!("polder-{id}"));
        let (memory, milestones) = (node.memory.budget.reserve(0), VecDeque::from([(0, clock::now())]));
        let output = Output {
            backlog: Backlog::default(),
            memory,
            generation: 0,
            detached_at: None,
            acknowledged: 0,
            milestones,
        };
        let stream = Stream {
            reader: u64::from_str_radix(&id[..16], 16).expect("a replication ID is hexadecimal"),
            holders: Mutex::default(),
            id,
            namespace: request.namespace,
            node: node.clone(),
            opened_at: clock::now(),
            translation: Mutex::new(Some(Translation { translator, progress: BTreeMap::new(), is_started: false })),
            output: Mutex::new(output),
            appended: Notify::new(),
            ended: OnceLock::new(),
        };
        Attachment { stream: Arc::new(stream), generation: 0 }
    }

    /// Takes the stream from any earlier connection, if it can go on after `offset` bytes.
    pub(super) fn attach(self: &Arc<Self>, offset: u64) -> Option<Attachment> {
        let mut output = self.output.lock();
        (self.check().is_ok() && output.backlog.rewind(offset)).then(|| {
            (output.generation, output.detached_at) = (output.generation + 1, None);
            Attachment { stream: self.clone(), generation: output.generation }
        })
    }

    pub(super) fn is_attached(&self) -> bool {
        self.detached_for().is_none()
    }

    pub(super) fn detached_for(&self) -> Option<Duration> {
        self.output.lock().detached_at.map(|at| clock::now().since(at))
    }

    /// # Errors
    /// The stream has ended.
    pub fn check(&self) -> Result<(), ExportError> {
        self.ended
            .get()
            .map_or(Ok(()), |why| Err(ExportError::Unavailable(format!("the replica needs a new snapshot: {why}"))))
    }

    /// Ends the stream for good, and frees its memory.
    pub fn end(&self, why: impl ToString) {
        self.ended.get_or_init(|| why.to_string());
        *self.translation.lock() = None;
        let mut output = self.output.lock();
        output.backlog = Backlog::default();
        output.memory.resize(0);
        self.appended.notify_one();
    }

    /// Runs `work`, unless the stream has ended. A discontinuity ends it.
    fn translating<T>(&self, work: impl FnOnce(&mut Translation) -> Result<T, Discontinuity>) -> Option<T> {
        let outcome = work(self.translation.lock().as_mut()?);
        outcome.map_err(|why| self.end(why)).ok()
    }

    /// Takes a part of a snapshot's outline.
    pub fn load(&self, Outline { shard, slots, last, records }: &Outline) {
        self.translating(|translation| {
            translation.progress.insert(*shard, Progress { last: *last, current_at: Mono(0) });
            translation.translator.load(*shard, *slots, records)
        });
    }

    /// Lets the logs be read, now that all outlines are loaded.
    pub fn start(&self) {
        self.translating(|translation| {
            translation.is_started = true;
            Ok(())
        });
    }

    /// The shards whose logs are to be read, and whether they have all slots.
    pub(super) fn followed(&self) -> (Vec<ShardId>, bool) {
        let translation = self.translation.lock();
        let translator =
            translation.as_ref().filter(|translation| translation.is_started).map(|started| &started.translator);
        translator.map_or((Vec::new(), true), |translator| (translator.shards().collect(), translator.is_whole()))
    }

    /// The last entry of a shard that is translated.
    pub(super) fn position(&self, shard: ShardId) -> Option<Position> {
        Some(self.translation.lock().as_ref()?.progress.get(&shard)?.last)
    }

    /// Whether a shard's last entry is translated.
    pub(super) fn has_finished(&self, shard: ShardId) -> bool {
        self.translation.lock().as_ref().is_none_or(|Translation { translator, progress, .. }| {
            progress.contains_key(&shard) && translator.shards().all(|followed| followed != shard)
        })
    }

    /// Translates entries, and removes them. Those that stay wait for another shard. `current_at` is when they were the log's last.
    pub(super) fn translate(&self, shard: ShardId, entries: &mut Entries, current_at: Option<Mono>) {
        self.translating(|Translation { translator, progress, .. }| {
            let (mut bytes, mut done) = (Vec::new(), 0);
            while done < entries.batches.len() && translator.translate(shard, &entries.batches[done], &mut bytes)? {
                done += 1;
            }
            entries.batches.drain(..done);
            if entries.batches.is_empty() {
                let current_at = current_at.or(progress.get(&shard).map(|before| before.current_at)).unwrap_or(Mono(0));
                progress.insert(shard, Progress { last: entries.last, current_at });
            }
            bytes.shrink_to_fit();
            self.append(bytes.into());
            Ok(())
        });
    }

    /// `bytes` must be whole commands.
    pub(super) fn append(&self, bytes: Bytes) {
        let (limit, mut output) = (self.backlog_bytes_max(), self.output.lock());
        output.backlog.append(bytes);
        output.trim(limit);
        self.appended.notify_one();
    }

    fn backlog_bytes_max(&self) -> usize {
        (self.node.memory.budget.limit() / BACKLOG_ONE_IN).min(BACKLOG_BYTES_MAX)
    }

    /// Whether the backlog takes more. Half of it is left for sent bytes that the replica may not get.
    pub(super) fn has_room(&self) -> bool {
        self.output.lock().backlog.unsent_bytes() <= self.backlog_bytes_max() / 2
    }

    /// Remembers up to what time the backlog has all writes.
    pub(super) fn note_milestone(&self) {
        self.translating(|Translation { translator, progress, .. }| {
            let times =
                translator.shards().map(|shard| progress.get(&shard).map_or(Mono(0), |progress| progress.current_at));
            let (time, mut output) = (times.min().filter(|_| translator.is_whole()), self.output.lock());
            let is_news = |time: &Mono| output.milestones.back().is_none_or(|(_, latest)| time > latest);
            let milestone = time.filter(is_news).map(|time| (output.backlog.end, time));
            if output.milestones.len() < MILESTONES_MAX {
                output.milestones.extend(milestone);
            }
            Ok(())
        });
    }
}

impl Output {
    fn trim(&mut self, limit: usize) {
        let beyond_limit = self.backlog.end.saturating_sub(limit as u64);
        self.backlog.trim(self.acknowledged.saturating_sub(ACKNOWLEDGED_BYTES_KEPT).max(beyond_limit));
        self.memory.resize(self.backlog.bytes());
    }
}

/// A connection's claim to a stream. Dropping it leaves the stream to be resumed.
pub struct Attachment {
    pub stream: Arc<Stream>,
    generation: u64,
}

impl Attachment {
    /// Takes the next bytes, if there are any.
    ///
    /// # Errors
    /// The stream has ended, or another connection has resumed it.
    pub fn take(&self) -> Result<Option<Bytes>, ExportError> {
        let mut output = self.stream.output.lock();
        self.stream.check()?;
        if output.generation != self.generation {
            return Err(ExportError::Failed("the replica has connected again".to_owned()));
        }
        Ok(output.backlog.take(PIECE_BYTES))
    }

    /// Waits until `take` may have more.
    pub async fn changed(&self) {
        self.stream.appended.notified().await;
    }

    /// Notes that the replica has applied `offset` bytes. Returns a time by which it has all acknowledged writes.
    pub fn acknowledge(&self, offset: u64) -> Option<Mono> {
        let (limit, mut output) = (self.stream.backlog_bytes_max(), self.stream.output.lock());
        output.acknowledged = offset;
        output.trim(limit);
        while output.milestones.get(1).is_some_and(|(reached, _)| *reached <= offset) {
            output.milestones.pop_front();
        }
        output.milestones.front().map(|(_, time)| *time)
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let mut output = self.stream.output.lock();
        if output.generation == self.generation {
            output.detached_at = Some(clock::now());
        }
    }
}
