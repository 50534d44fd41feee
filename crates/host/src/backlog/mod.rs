//! What the node holds for clients that have not read it yet, on every port.
//!
//! ```text
//!   replies ──────────────────────────┐
//!   encoded streams, input read ahead ┼─▶ Backlog of a connection ─▶ Backlogs::sweep ─▶ eviction ─▶ the connection is closed
//!   queued messages and events ───────┘
//! ```
//!
//! Replies also count among the requests, where large ones wait for memory. Streams have a budget of their own, so a slow subscriber
//! or watcher never makes a request wait. Publishers cannot be slowed down, so only eviction bounds the queues.
//!
//! Invariant: a connection is examined only while it has unwritten output.

mod body;
mod counted;
mod eviction;

pub use body::Charged;
pub use counted::counted;
pub use eviction::{Pressure, SWEEP_INTERVAL};

use eviction::{Sample, Stall};
use node::{LARGE_BYTES, MemoryBudget, Reservation};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// Messages that wait for one client and are not encoded yet.
pub trait Queue: Send + Sync {
    /// Their size. A message counts in full for each of the clients that share it.
    fn bytes(&self) -> usize;
}

/// The backlogs of all connections.
pub struct Backlogs {
    /// The budget of [`Kind::Stream`].
    pub streams: Arc<MemoryBudget>,
    /// Connections that were closed to free memory.
    pub evictions: AtomicU64,
    /// The budget in which [`Kind::Reply`] counts.
    requests: Arc<MemoryBudget>,
    listed: Mutex<Vec<(Weak<Backlog>, Stall)>>,
    first_listed: Notify,
    pushed_bytes: AtomicUsize,
}

/// The unread output of one connection.
pub struct Backlog {
    all: Arc<Backlogs>,
    port: &'static str,
    client: SocketAddr,
    /// By [`Kind`].
    charged: [AtomicUsize; 2],
    queues: Mutex<Vec<Weak<dyn Queue>>>,
    sent: AtomicU64,
    is_listed: AtomicBool,
    eviction: Notify,
}

/// What a [`Charge`] is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A reply to a request.
    Reply,
    /// Memory that keeps growing while the client does not read.
    Stream,
}

/// Bytes that count in a backlog until this is dropped.
pub struct Charge {
    backlog: Arc<Backlog>,
    kind: Kind,
    bytes: usize,
    reservation: Option<Reservation>,
}

impl Backlogs {
    /// Streams may hold `limit` bytes.
    pub fn new(limit: usize, requests: Arc<MemoryBudget>) -> Backlogs {
        Backlogs {
            streams: Arc::new(MemoryBudget::new(limit)),
            evictions: AtomicU64::new(0),
            requests,
            listed: Mutex::default(),
            first_listed: Notify::new(),
            pushed_bytes: AtomicUsize::new(0),
        }
    }

    /// An empty backlog. `port` and `client` name it in the log.
    pub fn open(self: &Arc<Self>, port: &'static str, client: SocketAddr) -> Arc<Backlog> {
        Arc::new(Backlog {
            all: self.clone(),
            port,
            client,
            charged: Default::default(),
            queues: Mutex::default(),
            sent: AtomicU64::new(0),
            is_listed: AtomicBool::new(false),
            eviction: Notify::new(),
        })
    }

    /// The bytes of streams and queues at the last sweep.
    pub fn pushed_bytes(&self) -> usize {
        self.pushed_bytes.load(Relaxed)
    }

    /// Waits until the next sweep is due.
    pub(crate) async fn next_sweep(&self) {
        if self.listed.lock().is_empty() {
            self.first_listed.notified().await;
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }

    /// Measures every backlog, and evicts those that have to go. `is_overdue` says that other clients have waited long for memory.
    pub fn sweep(&self, pressure: impl FnOnce() -> Pressure, is_overdue: bool) {
        let listed = std::mem::take(&mut *self.listed.lock());
        let measure = |(backlog, stall): (Weak<Backlog>, Stall)| {
            let backlog = backlog.upgrade().filter(|backlog| backlog.stays_listed())?;
            Some((backlog.sample(stall), backlog))
        };
        let mut samples: Vec<_> = listed.into_iter().filter_map(measure).collect();
        if !samples.is_empty() {
            let pressure = pressure();
            let mut victims = eviction::take_victims(&mut samples, self.streams.limit(), pressure);
            if is_overdue {
                victims.extend(eviction::take_slow_readers(&mut samples, self.requests.limit(), pressure));
            }
            for (sample, backlog) in victims {
                backlog.evict(sample.bytes());
            }
        }
        self.pushed_bytes.store(samples.iter().map(|(sample, _)| sample.pushed_bytes).sum(), Relaxed);
        self.listed.lock().extend(samples.iter().map(|(sample, backlog)| (Arc::downgrade(backlog), sample.stall)));
    }
}

impl Backlog {
    /// Counts `bytes` until the result is dropped.
    pub fn charge(self: &Arc<Self>, kind: Kind, bytes: usize) -> Charge {
        let reservation = (kind == Kind::Stream).then(|| self.all.streams.reserve(0));
        let mut charge = Charge { backlog: self.clone(), kind, bytes: 0, reservation };
        charge.resize(bytes);
        charge
    }

    /// Counts a queue for as long as it exists.
    pub fn add_queue(&self, queue: &Arc<impl Queue + 'static>) {
        let (queue, mut queues) = (Arc::downgrade(queue), self.queues.lock());
        if queues.len() == queues.capacity() {
            queues.retain(|queue| queue.strong_count() > 0);
        }
        queues.push(queue);
    }

    /// Notes that the socket has taken so many bytes.
    pub fn note_sent(&self, bytes: u64) {
        self.sent.fetch_add(bytes, Relaxed);
    }

    /// Whether its streams may take more memory. The last quarter of the budget is for clients that keep up.
    pub fn may_grow(&self) -> bool {
        let (used, limit) = (self.all.streams.used(), self.all.streams.limit());
        used < if self.charged(Kind::Stream) < LARGE_BYTES { limit } else { limit / 4 * 3 }
    }

    /// Completes when the connection has to be closed. Only one task may wait.
    pub async fn evicted(self: Arc<Self>) {
        self.eviction.notified().await;
    }

    fn charged(&self, kind: Kind) -> usize {
        self.charged[kind as usize].load(SeqCst)
    }

    /// The flag is cleared first, so that either this or a concurrent charge lists the backlog again.
    fn stays_listed(&self) -> bool {
        let is_charged = || self.charged(Kind::Reply) + self.charged(Kind::Stream) > 0;
        is_charged() || {
            self.is_listed.store(false, SeqCst);
            is_charged() && !self.is_listed.swap(true, SeqCst)
        }
    }

    fn list(self: &Arc<Self>) {
        if !self.is_listed.swap(true, SeqCst) {
            self.all.listed.lock().push((Arc::downgrade(self), Stall::new(self.sent.load(Relaxed))));
            self.all.first_listed.notify_one();
        }
    }

    fn sample(&self, stall: Stall) -> Sample {
        let queued: usize = self.queues.lock().iter().filter_map(Weak::upgrade).map(|queue| queue.bytes()).sum();
        Sample {
            reply_bytes: self.charged(Kind::Reply),
            pushed_bytes: self.charged(Kind::Stream) + queued,
            stall: stall.next(self.sent.load(Relaxed)),
        }
    }

    /// It keeps its flag, and so is never listed again.
    fn evict(&self, unread_bytes: usize) {
        self.all.evictions.fetch_add(1, Relaxed);
        tracing::warn!(
            event = "slow-client-closed",
            port = self.port,
            client = %self.client,
            unread_bytes,
            "closed a connection to free memory, because its client does not read"
        );
        self.eviction.notify_one();
    }
}

impl Charge {
    /// Sets its size.
    pub fn resize(&mut self, bytes: usize) {
        let (charged, before) = (&self.backlog.charged[self.kind as usize], std::mem::replace(&mut self.bytes, bytes));
        if bytes > before {
            charged.fetch_add(bytes - before, SeqCst);
            self.backlog.list();
        } else {
            charged.fetch_sub(before - bytes, SeqCst);
        }
        match &mut self.reservation {
            Some(stream) => stream.resize(bytes),
            None => self.backlog.all.requests.resize_unread(before, bytes),
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
