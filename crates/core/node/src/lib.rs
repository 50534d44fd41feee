//! The node: replicas, routing, proposals, reads and replies, as deterministic machines that a shell drives.
//!
//! ```text
//!  gateway ─▶ local read under a lease ────────────────────────────────────────▶ reply
//!        │ work
//!        ▼
//!  Dispatcher ─ led here ─▶ StateSide ─ propose ─▶ ConsensusSide ─ persist ─▶ log writer (the shell's)
//!        │ led elsewhere       ▲  │ replies            │  ▲ persisted            │
//!        ▼                     │  ▼                    │  └──────────────────────┘
//!     peer link            committed ◀─────────────────┘ ── messages ─▶ peer links
//! ```
//!
//! Invariants: no clock, no I/O, no threads; each state machine takes its inputs and the time, and returns effects. A reply is sent only
//! when the entries that it depends on are committed and applied here.
//!
//! Not here: sockets, files, threads (`host`), the wire format (`protocol`).

mod backlog;
mod backup_source;
mod boot;
mod dispatch;

mod blocking;
mod extent;
pub mod hosting;
pub mod io;
mod known_long;
mod liveness;
mod local;
mod log_holds;
mod memory;
mod milestone;
pub mod offline;
mod prefetch;
mod prefix;
pub mod purge;
mod read;
mod recent_messages;
mod recent_writes;
mod replica;
mod requested_check;
pub mod revocations;
mod routes;
mod safe_time;
mod script_delay;

mod shared;
mod siblings;
mod space;
mod storage_quota;
mod time;
mod transaction_stats;
mod usage;
mod users;
mod uses;
mod validated_reads;
pub mod watch;
mod worker;

pub use backup_source::{LocalReplicas, is_backed_up};
pub use blocking::{Blocking, Ended};
pub use boot::{Boot, Origin, WorkerBoot, boot, worker_of};
pub use dispatch::{DispatchOutput, Dispatcher, Postponed};
pub use extent::Extent;
pub use io::{ConsensusInput, ConsensusOutput, StateEvent, StateInput, StateOutput, Task};
pub use liveness::{Health, Liveness, LivenessOutput, LogTimes};
pub use local::Local;
pub use log_holds::{LogHolds, MERGED_LOG_KEPT};
pub use memory::{LARGE_BYTES, MemoryBudget, Reservation, WRITE_COPIES};
pub use milestone::{Milestone, Stamper};
pub use prefetch::{prefetch_commands, prefetch_tasks};
pub use prefix::Place;
pub use read::{Attempt, Read, ReadTerms, RunReader, SnapshotRead, is_in_memory, read};
pub use recent_messages::{MESSAGE_WAIT_MAX, RecentMessages};
pub use replica::WaitReason;
pub use requested_check::{CheckResult, RequestedCheck};
pub use routes::{CachedTable, RouteTable, Shared};
pub use shared::ShardHandle;
pub use space::{Claim, Space};
pub use state::coordination::Limits as CoordinationLimits;
pub use state::{Backlog, Budget, Policy, ScriptLimits, ScriptServer};
pub use storage_quota::StorageQuota;
pub use time::{ClockState, ClockStatus, KnownTime, REWIND_ABOVE_MS, ShardTime, SkippedTime};
pub use transaction_stats::{CONTENDED_KEY_BYTES, RecentTransactions, TransactionReport, TransactionStats};
pub use usage::{ShardUsage, Usage};
pub use users::KnownUsers;
pub use validated_reads::{ReadPoint, read_validated};

pub use worker::{
    CheckConfig, ConsensusConfig, ConsensusSide, Copied, CopyTask, Execution, Fetch, Fetched, FollowerLag, Offload,
    OffloadReason, Placement, ReplicaBoot, Returned, SWEEP_INTERVAL, SplitConfig, StateConfig, StateSide,
    TransferConfig,
};
