//! A worker's threads.
//!
//! ```text
//!   connections, links ─▶ state thread ─ proposals ─▶ consensus thread ─ write sets ─▶ log thread ─ write, fsync ─┐
//!                            ▲  │ replies                ▲  │ messages ─▶ links                                    │
//!                            │  ▼                        │  └ committed ─▶ state thread                            │
//!                            └──────────────             └────────────────── persisted ◀───────────────────────────┘
//! ```
//!
//! Each thread drains its queue before it acts, so batches grow with the load, and share one fsync, one wake-up and one
//! write. While the consensus thread sleeps, the state thread, the log thread and the links step it themselves
//! (`stage`). A thread that panics ends the process, because the others would wait for it for ever.

mod commits;
mod consensus;
mod copy;
mod disk;
mod flush;
mod log;
mod observer;
mod offload;
mod pace;
mod raft_meter;
mod stage;
mod state;
mod tenant;

pub use consensus::{ConsensusMachine, ConsensusStage};
pub use copy::{CopyQueue, CopyThread};
pub use disk::DiskPool;
pub use flush::FlushThread;
pub use log::LogThread;
pub use offload::{OffloadQueue, OffloadThread, offload_threads};

pub use state::{Helpers, StateThread};

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;

/// The stack of a worker's thread, bytes: scripts may nest a thousand tables in one another, and calls of functions 200 deep. Memory is
/// taken only for what is used.
const STACK_BYTES: usize = 16 << 20;

/// The scripts that a node keeps suspended, each with a stack and an interpreter. Further ones start over after each miss.
const SCRIPT_THREADS_MAX: usize = 128;

/// Starts the thread of a script that waits for other shards. Returns whether it could.
pub fn spawn_script_thread(run: Box<dyn FnOnce() + Send>) -> bool {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    let counted = || {
        run();
        THREADS.fetch_sub(1, Relaxed);
    };
    let has_started =
        THREADS.fetch_add(1, Relaxed) < SCRIPT_THREADS_MAX && spawn("suspended".to_owned(), counted).is_ok();
    if !has_started {
        THREADS.fetch_sub(1, Relaxed);
    }
    has_started
}

/// Starts a thread that ends the process if it panics.
///
/// # Errors
/// When the system gives no thread.
pub fn spawn(name: String, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    platform::spawn_essential(std::thread::Builder::new().name(name).stack_size(STACK_BYTES), run)
}
