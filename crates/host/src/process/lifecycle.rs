//! The stages of a node's shutdown, and its reasons to stop by itself.

use crate::tasks::{self, Task};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use tokio::sync::Notify;

/// A node's progress towards its end. The stages begin in the order of the fields, and none is undone.
#[derive(Default)]
pub struct Lifecycle {
    draining: AtomicBool,
    refusing: AtomicBool,
    stopping: AtomicBool,
    end: Mutex<Option<End>>,
    has_ended: Notify,
}

/// Why a node stops by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// A fatal error. Nothing in memory may be assumed to be durable.
    Failed(String),
    /// The engine is damaged. The node restarts with an empty one.
    EngineDamaged,
    /// The data directory may be outdated. The node restarts, and judges it by all its peers' ledgers.
    Outdated,
    /// The node was removed from the cluster.
    Removed,
    /// Peers reject this process's identity, for this reason.
    Refused(String),
}

impl Lifecycle {
    /// Whether the node is being shut down.
    #[must_use]
    pub fn draining(&self) -> bool {
        self.draining.load(Acquire)
    }

    /// Begins the shutdown.
    pub fn begin_drain(&self) {
        self.draining.store(true, Release);
    }

    /// Whether new requests are refused because of a shutdown.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.refusing.load(Acquire)
    }

    /// Starts refusing new requests from clients and peers. Those in flight are completed.
    pub fn begin_refusing(&self) {
        self.refusing.store(true, Release);
    }

    /// Whether the threads are being stopped.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Acquire)
    }

    /// Tells background work to stop.
    pub fn begin_stop(&self) {
        self.stopping.store(true, Release);
    }

    /// Starts a task whose panic stops the node. The other nodes take over, and a restart rebuilds the task's state.
    pub fn spawn_essential(
        self: &Arc<Self>,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Task<()> {
        let lifecycle = self.clone();
        let stop_node = move |()| lifecycle.fail(format!("the task '{name}' has panicked"));
        tasks::spawn(name, tasks::supervised(name, work).map(move |ended| ended.ok_or(()).unwrap_or_else(stop_node)))
    }

    /// Stops the process with a failure exit code.
    pub fn fail(&self, why: String) {
        tracing::error!(event = "node-failed", why, "this node is stopping");
        self.end(End::Failed(why));
    }

    /// Stops the node. The first reason is kept.
    pub fn end(&self, why: End) {
        self.end.lock().get_or_insert(why);
        self.has_ended.notify_one();
    }

    /// Completes when the node stops by itself.
    pub async fn ended(&self) -> End {
        loop {
            if let Some(why) = self.end.lock().clone() {
                return why;
            }
            self.has_ended.notified().await;
        }
    }
}
