//! The queues of one worker, and what others see of it.

use crate::inbox::{Admission, Hurry, Inbox};
use crate::mailbox::Waiter;
use node::{ConsensusInput, StateInput};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

/// Raft messages that may wait for one worker. Beyond it they are dropped, which Raft tolerates as loss.
const RAFT_QUEUE_MAX: usize = 16_384;

/// A write or sync of the log that takes longer means a disk that stalls: leaderships are better held by others. Longer than
/// an ordinary disk ever takes, shorter than a request's time-out.
pub const STALL_LIMIT: Duration = Duration::from_secs(2);

/// Room for entries below which proposals are refused, before the log itself has to refuse.
pub const HEADROOM_MIN_BYTES: u64 = 32 * 1024 * 1024;

/// Something that a sender may step.
pub trait Step: Send + Sync {
    /// Handles what is due, unless somebody else does.
    fn step(&self);
}

/// The queues of one worker.
pub struct WorkerInbox {
    /// To its consensus side.
    pub consensus: Inbox<ConsensusInput>,
    /// The consensus side itself, for those who may step it.
    consensus_stage: OnceLock<Weak<dyn Step>>,
    /// To its state thread.
    pub state: Inbox<StateInput<Waiter>>,
    /// Tasks queued for the state thread.
    pub tasks: Admission,
    /// Raft messages queued for the consensus side.
    pub raft: Admission,
    /// Tasks and proposals of the state thread whose answer is due.
    pub unanswered: AtomicUsize,
    /// When the log writer began the write and sync that is going on, on the monotonic clock; 0 while none is.
    pub writing_since: AtomicU64,
    /// Syncs of the log that ended, and the microseconds that they took together.
    pub syncs: AtomicU64,
    /// See `syncs`.
    pub syncs_us: AtomicU64,
    /// Bytes of entries for which the log has room.
    pub log_free_bytes: AtomicU64,
    /// Whether the log is to be synced also while there is nothing to write.
    pub probe: AtomicBool,
    /// Whether the disk of the log has no room.
    pub full: AtomicBool,
    /// Whether the disk of the log stalls.
    pub stalled: AtomicBool,
}

impl WorkerInbox {
    /// The queues of a worker, whose threads receive from the other ends.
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
            probe: AtomicBool::new(false),
            full: AtomicBool::new(false),
            stalled: AtomicBool::new(false),
        }
    }

    /// Says where the consensus side is.
    pub fn set_consensus_stage(&self, stage: Weak<dyn Step>) {
        // There is one for the life of the process.
        let _ = self.consensus_stage.set(stage);
    }

    /// Sends something to the consensus side and, where that sleeps, does its work. The caller holds no lock.
    pub fn send_and_step(&self, inputs: &mut Vec<ConsensusInput>, hurry: Hurry) {
        if self.consensus.hand_over(inputs, hurry)
            && let Some(stage) = self.consensus_stage.get().and_then(Weak::upgrade)
        {
            stage.step();
        }
    }
}
