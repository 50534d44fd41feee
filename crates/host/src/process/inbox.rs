//! A worker's input queues, and the status that it publishes to other threads.

use crate::inbox::{Admission, Hurry, Inbox};
use crate::mailbox::Waiter;
use node::{ConsensusInput, StateInput};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

/// Raft messages that may wait for one worker. Beyond it they are dropped, which Raft tolerates as loss.
const RAFT_QUEUE_MAX: usize = 16_384;

/// A log write or sync that takes longer counts as a stalled disk, and the node hands over its leaderships. This is
/// longer than a healthy disk ever takes, and shorter than a request's timeout.
pub const STALL_LIMIT: Duration = Duration::from_secs(2);

/// Proposals are refused below this much free log space, before the log itself runs out.
pub const HEADROOM_MIN_BYTES: u64 = 32 * 1024 * 1024;

/// A state machine that a sender may run on its own thread.
pub trait Step<T>: Send + Sync {
    /// Handles the queued inputs and then these, or else queues them. Leaves `inputs` empty.
    fn submit(&self, inputs: &mut Vec<T>, hurry: Hurry);
}

/// The queues of one worker.
pub struct WorkerInbox {
    /// The inputs of its consensus side.
    pub consensus: Inbox<ConsensusInput>,
    /// The consensus side, for senders that step it themselves.
    consensus_stage: OnceLock<Weak<dyn Step<ConsensusInput>>>,
    /// The inputs of its state thread.
    pub state: Inbox<StateInput<Waiter>>,
    /// Tasks queued for the state thread.
    pub tasks: Admission,
    /// Raft messages queued for the consensus side.
    pub raft: Admission,
    /// The state thread's unanswered tasks and proposals, as of its last tick.
    pub unanswered: AtomicUsize,
    /// The monotonic time at which the current log write or sync began, plus an allowance for its size; 0 if there is none.
    pub writing_since: AtomicU64,
    /// The number of completed log syncs.
    pub syncs: AtomicU64,
    /// Their total duration.
    pub syncs_us: AtomicU64,
    /// The log's free space for entries.
    pub log_free_bytes: AtomicU64,
    /// Bytes of the log's files by data key. Empty until the log thread has started.
    pub log_bytes_by_key: parking_lot::Mutex<std::collections::BTreeMap<encryption::KeyId, u64>>,
    /// The purge that the log is to carry out; 0 for none.
    pub purge_wanted: AtomicU64,
    /// The latest purge that it has completed.
    pub purged: AtomicU64,
    /// Whether to sync the log even while idle, to measure the disk.
    pub probe: AtomicBool,
    /// Whether the log's disk is full.
    pub full: AtomicBool,
    /// Whether the log's disk is stalled.
    pub stalled: AtomicBool,
}

impl WorkerInbox {
    /// Wraps the sending ends of a worker's queues.
    #[must_use]
    pub fn new(consensus: Inbox<ConsensusInput>, state: Inbox<StateInput<Waiter>>, worker_queue: usize) -> WorkerInbox {
        WorkerInbox {
            consensus,
            consensus_stage: OnceLock::new(),
            state,
            tasks: Admission::new(worker_queue),
            raft: Admission::new(RAFT_QUEUE_MAX),
            unanswered: AtomicUsize::new(0),
            writing_since: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            syncs_us: AtomicU64::new(0),
            log_free_bytes: AtomicU64::new(u64::MAX),
            log_bytes_by_key: Default::default(),
            purge_wanted: AtomicU64::new(0),
            purged: AtomicU64::new(0),
            probe: AtomicBool::new(false),
            full: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
        }
    }

    /// Registers the consensus side for `send_and_step`.
    pub fn set_consensus_stage(&self, stage: Weak<dyn Step<ConsensusInput>>) {
        // It is set once per process.
        let _ = self.consensus_stage.set(stage);
    }

    /// Sends inputs to the consensus side and, if its thread is asleep, runs it on the caller's thread. The caller must
    /// hold no lock.
    #[inline]
    pub(crate) fn send_and_step(&self, inputs: &mut Vec<ConsensusInput>, hurry: Hurry) {
        let may_step = hurry > Hurry::Later && !inputs.is_empty();
        match self.consensus_stage.get().filter(|_| may_step).and_then(Weak::upgrade) {
            Some(stage) => stage.submit(inputs, hurry),
            None => self.consensus.send_all(inputs, hurry),
        }
    }
}
