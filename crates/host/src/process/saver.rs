//! The thread that saves cluster maps and user lists.
//!
//! Their callers are state threads and connections, which must go on when the disk stalls: they time requests out, forward them
//! and send heartbeats. So a caller waits for its change, but only until the disk counts as stalled. The change then follows when
//! the disk returns.
//!
//! Invariant: a map is used only after it is saved. Until then the node works with the older one, like a node that missed it.

use crate::{Node, STALL_LIMIT, clock};
use cluster::ClusterMap;
use parking_lot::Mutex;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use stdx::Mono;

/// The queue of the thread, which ends when this is dropped.
#[derive(Default)]
pub(super) struct Saver {
    pending: Mutex<Changes>,
    busy_since: Mutex<Option<Mono>>,
    wake: OnceLock<SyncSender<()>>,
}

/// They do not grow during a stall, because only the newest map and user list count.
#[derive(Default)]
struct Changes {
    map: Option<Arc<ClusterMap>>,
    has_users: bool,
    /// Dropped when the changes are done.
    waiters: Vec<Sender<()>>,
}

impl Saver {
    /// Queues a change, and waits for it until the thread has been busy for `limit`.
    fn submit(&self, limit: Duration, add: impl FnOnce(&mut Changes)) {
        let busy_for = self.busy_since.lock().map_or(Duration::ZERO, |since| clock::now().since(since));
        let (timeout, (waiter, done)) = (limit.saturating_sub(busy_for), mpsc::channel());
        let mut pending = self.pending.lock();
        add(&mut pending);
        pending.waiters.extend((!timeout.is_zero()).then_some(waiter));
        drop(pending);
        // A full channel wakes the thread too.
        let _ = self.wake.get().expect("the thread starts before the workers and the ports").try_send(());
        let _ = done.recv_timeout(timeout);
    }
}

impl Node {
    /// Starts the thread that saves maps and users.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start_saver(self: &Arc<Self>) -> io::Result<()> {
        let (node, (wake, woken)) = (Arc::downgrade(self), mpsc::sync_channel(1));
        assert!(self.saver.wake.set(wake).is_ok(), "a node has one saver");
        let thread = std::thread::Builder::new().name("saver".to_owned());
        platform::spawn_essential(thread, move || run(&node, &woken)).map(drop)
    }

    /// Adopts a newer cluster map, and hosts the replicas that it places on this node.
    pub fn adopt_map(&self, map: &Arc<ClusterMap>) {
        let own = self.shared.table().map.clone();
        if map.version <= own.version && map.founded().eq(own.founded()) {
            return;
        }
        self.saver.submit(STALL_LIMIT, |changes| {
            if changes.map.as_ref().is_none_or(|queued| queued.version < map.version) {
                changes.map = Some(map.clone());
            }
        });
    }

    /// Saves the current user list, so that the next start can enforce it before the system shard is available.
    pub(crate) fn save_users(&self) {
        self.saver.submit(STALL_LIMIT, |changes| changes.has_users = true);
    }

    /// Waits for all earlier saves, however long they take.
    pub fn finish_saving(&self) {
        self.saver.submit(Duration::MAX, |_| {});
    }
}

fn run(node: &Weak<Node>, woken: &Receiver<()>) {
    while let Some(node) = woken.recv().ok().and_then(|()| node.upgrade()) {
        let Changes { map, has_users, waiters } = std::mem::take(&mut *node.saver.pending.lock());
        *node.saver.busy_since.lock() = Some(clock::now());
        if has_users {
            node.write_users();
        }
        if let Some(map) = map {
            node.install_map(&map);
        }
        *node.saver.busy_since.lock() = None;
        // A waiter may go on to stop the node, and expects its files to be closed then.
        drop(node);
        drop(waiters);
    }
}
