//! The node's one memory budget, `limits.memory.total`.
//!
//! | part | size |
//! |---|---|
//! | the process, tables and the engine's buffers | what they take |
//! | large writes that wait for their flush | up to a quarter, at most 256 MiB |
//! | TLS connections | 16 KiB each |
//! | block cache | fixed at start |
//! | requests and replies (`node::MemoryBudget`) | up to a quarter; then large ones wait in a queue |
//! | output for subscribers and watchers (`crate::backlog`) | up to a quarter; then the slowest clients are closed |
//! | value and range caches | what is left, up to half; they shrink as requests grow |
//!
//! Reservations are estimates, so the resident size of the process is watched as well. Above the budget, large work runs one piece at a
//! time. An eighth beyond it, large work that is in progress is refused.

use crate::backlog::{Backlogs, Pressure};
use crate::{Node, clock};
use node::MemoryBudget;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use storage::Store;

/// The process without any data, and the engine's write buffers.
const BASE_BYTES: usize = 96 << 20;
/// The active table, one that is being flushed, and its copy in the engine.
const TABLES: usize = 3;
/// The caches keep this much however short memory is.
const CACHE_BYTES_MIN: usize = 8 << 20;
/// How often the first waiter looks for memory.
const WAIT_POLL: Duration = Duration::from_millis(2);
/// How often the process is measured while requests hold memory, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// How often freed memory is returned to the system at most.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);
/// Work is overdue when it has lacked memory for this part (1/n) of `timeouts.busy`.
const OVERDUE_PART: u32 = 3;

/// The node's memory budget, and the queue of large work that waits for it.
pub struct Memory {
    /// The part for requests and replies.
    pub budget: Arc<MemoryBudget>,
    /// What clients have not read yet.
    pub backlogs: Arc<Backlogs>,
    config: config::Memory,
    /// Large requests wait while the store is backlogged.
    store: Store,
    busy_timeout: Duration,
    /// Held by the first waiter. The lock is fair.
    queue: tokio::sync::Mutex<()>,
    /// The same for requests, which also wait for the engine, and must not hold up reads meanwhile.
    request_queue: tokio::sync::Mutex<()>,
    /// Each overdue waiter holds a clone.
    overdue: Arc<()>,
    is_critical: AtomicBool,
    cache_bytes: AtomicUsize,
}

impl Memory {
    /// Nothing is reserved yet.
    pub fn new(config: config::Memory, store: Store, busy_timeout: Duration) -> Memory {
        let budget = Arc::new(MemoryBudget::new(config.total_bytes / 4));
        Memory {
            backlogs: Arc::new(Backlogs::new(config.total_bytes / 4, budget.clone())),
            budget,
            config,
            store,
            busy_timeout,
            queue: tokio::sync::Mutex::default(),
            request_queue: tokio::sync::Mutex::default(),
            overdue: Arc::default(),
            is_critical: AtomicBool::new(false),
            cache_bytes: AtomicUsize::new(cache_bytes(&config, 0)),
        }
    }

    /// Whether large work may begin at once, for a caller that holds `own` bytes.
    pub fn is_free(&self, own: usize) -> bool {
        !self.budget.is_exhausted_without(own) && self.queue.try_lock().is_ok()
    }

    /// Waits, in order of arrival, until large work may begin. The caller reserves at once.
    pub async fn turn(&self, own: usize) {
        let _first = self.queue.lock().await;
        // Also before the first look: the waiter before this one has yet to reserve.
        loop {
            tokio::time::sleep(WAIT_POLL).await;
            if !self.budget.is_exhausted_without(own) {
                return;
            }
        }
    }

    /// Whether large work that cannot wait has to be refused, for a caller that holds `own` bytes.
    pub fn must_refuse(&self, own: usize) -> bool {
        self.must_refuse_reply(own + self.budget.reclaimable())
    }

    /// The same for a large reply. Unread replies count against it, because it may become one of them.
    pub fn must_refuse_reply(&self, own: usize) -> bool {
        self.budget.is_overdrawn_without(own) || (self.is_critical() && self.budget.is_exhausted_without(own))
    }

    /// Whether a reply that cannot wait any longer may exceed the share for requests, without getting other work refused.
    pub(crate) fn may_overdraw(&self) -> bool {
        self.budget.used() < self.budget.limit() / 2 * 3 && !self.is_critical()
    }

    /// Whether unread replies take half of the share for requests.
    pub(crate) fn has_slow_readers(&self) -> bool {
        self.budget.reclaimable() >= self.budget.limit() / 2
    }

    /// Whether the process is so far above its budget that it may be killed.
    pub fn is_critical(&self) -> bool {
        self.is_critical.load(Relaxed)
    }

    /// Measures the resident size, which includes whatever the reservations miss, and restricts large work by it.
    fn measure(&self) -> usize {
        let resident = usize::try_from(platform::process_usage().resident_bytes).unwrap_or(usize::MAX);
        let total = self.config.total_bytes;
        self.budget.set_pressure(resident > total);
        self.is_critical.store(resident > total + total / 8, Relaxed);
        resident
    }

    fn is_near_budget(&self, resident: usize) -> bool {
        resident > self.config.total_bytes / 8 * 7
    }

    fn pressure(&self) -> Pressure {
        match self.measure() {
            _ if self.is_critical() => Pressure::Critical,
            resident if self.is_near_budget(resident) => Pressure::High,
            _ if self.budget.is_exhausted() => Pressure::Requests,
            _ => Pressure::None,
        }
    }

    /// The capacity of the value and range caches.
    pub fn cache_capacity(&self) -> usize {
        self.cache_bytes.load(Relaxed)
    }

    /// Whether a large request may be received at once, on a connection that holds `own` bytes.
    pub fn admits_request(&self, own: usize) -> bool {
        !self.store.is_backlogged() && self.request_queue.try_lock().is_ok() && self.is_free(own)
    }

    /// Waits until a large request may be received. It is probably a write, so it waits for the engine here rather than
    /// in its shard's queue, where it would delay other requests.
    pub async fn request_permit(&self, own: usize) {
        let turn = async {
            let _first = self.request_queue.lock().await;
            loop {
                self.turn(own).await;
                if !self.store.is_backlogged() {
                    return;
                }
            }
        };
        self.wait_in_queue(turn).await;
    }

    /// Waits in a queue for memory. Once the wait is overdue, slow readers are closed sooner, so that it does not end
    /// in `BUSY`.
    pub(super) async fn wait_in_queue<T>(&self, turn: impl Future<Output = T>) -> T {
        let mut turn = std::pin::pin!(turn);
        if let Ok(granted) = tokio::time::timeout(self.busy_timeout / OVERDUE_PART, &mut turn).await {
            return granted;
        }
        let _overdue = self.overdue.clone();
        turn.await
    }
}

/// The memory that large writes may take in tables.
pub fn large_write_bytes(config: &config::Memory) -> usize {
    (config.total_bytes / 4).min(256 << 20)
}

/// What the process, its tables and the block cache leave of the budget.
pub(crate) fn spare_bytes(config: &config::Memory) -> usize {
    config.total_bytes.saturating_sub(BASE_BYTES + TABLES * config.active_table_bytes + config.block_cache_bytes)
}

/// The capacity of the caches while requests and replies hold `demand` bytes.
pub fn cache_bytes(config: &config::Memory, demand: usize) -> usize {
    let free = spare_bytes(config).saturating_sub(demand);
    config.cache_bytes.unwrap_or(free.min(config.total_bytes / 2).max(CACHE_BYTES_MIN))
}

pub async fn close_slow_clients(node: Arc<Node>) {
    let (memory, mut overdrawn_since) = (&node.memory, None);
    loop {
        memory.backlogs.next_sweep().await;
        let (now, timeout) = (clock::now(), node.config.timeouts.busy / OVERDUE_PART);
        // Replies from other nodes that cannot be postponed are refused, and so never become overdue.
        overdrawn_since = memory.budget.is_overdrawn_without(0).then_some(overdrawn_since.unwrap_or(now));
        let is_overdue =
            Arc::strong_count(&memory.overdue) > 1 || overdrawn_since.is_some_and(|at| now.since(at) > timeout);
        memory.backlogs.sweep(|| memory.pressure(), is_overdue && memory.budget.is_exhausted());
    }
}

/// Watches the process, resizes the caches, and returns freed memory.
pub async fn manage_memory(node: Arc<Node>) {
    let (memory, total) = (&node.memory, node.memory.config.total_bytes);
    let (mut demand, mut released_at) = (0, clock::now());
    loop {
        let used = memory.budget.used() + memory.backlogs.pushed_bytes().min(memory.backlogs.streams.limit());
        let resident = memory.measure();
        // Demand rises at once and falls over some seconds, so that a burst of requests does not meet caches that have just grown back.
        let backlog = if node.store.is_backlogged() { node.store.memory_bytes() as usize } else { 0 };
        let wanted = if resident > total { total } else { 2 * (used + backlog) };
        demand = wanted.max(demand - demand / 64);
        let capacity = cache_bytes(&memory.config, demand + node.transport.memory_bytes());
        let before = memory.cache_capacity();
        if capacity.abs_diff(before) > before / 8 {
            memory.cache_bytes.store(capacity, Relaxed);
            let store = node.store.clone();
            // Evicting takes a while.
            crate::tasks::blocking(move || store.set_cache_bytes(capacity as u64)).await;
        }
        // By itself, the allocator returns freed memory only while more is being freed. An idle node would stay above its budget.
        if memory.is_near_budget(resident) && clock::now().since(released_at) >= RELEASE_INTERVAL {
            crate::tasks::blocking(|| mimalloc::collect(true)).await;
            released_at = clock::now();
        }
        tokio::time::sleep(if used > 0 || resident > total / 2 { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn caches_take_what_is_free_unless_they_are_set() {
        let auto = config::Memory {
            total_bytes: 1024 * MIB,
            active_table_bytes: 16 * MIB,
            cache_bytes: None,
            block_cache_bytes: 64 * MIB,
        };
        assert_eq!([0, 500, 2000].map(|demand| cache_bytes(&auto, demand * MIB) / MIB), [512, 316, 8]);
        assert_eq!(cache_bytes(&config::Memory { cache_bytes: Some(MIB), ..auto }, 0), MIB);
    }
}
