//! The node: replicas, routing, proposals, reads and replies, as deterministic machines that a shell drives.
//!
//! ```text
//!  gateway::Session ─▶ local read under a lease ───────────────────────────────▶ reply
//!        │ work
//!        ▼
//!  Dispatcher ─ led here ─▶ StateSide ─ propose ─▶ ConsensusSide ─ persist ─▶ log writer (the shell's)
//!        │ led elsewhere       ▲  │ replies            │  ▲ persisted            │
//!        ▼                     │  ▼                    │  └──────────────────────┘
//!     peer link            committed ◀─────────────────┘ ── messages ─▶ peer links
//! ```
//!
//! Invariants: no clock, no I/O, no threads; each state machine takes its inputs and the time, and returns effects.
//! A reply leaves only when what it depends on is committed and applied here.
//!
//! Not here: sockets, files, threads (`server`), the wire format (`protocol`).

mod backlog;
mod boot;
mod dispatch;

pub mod hosting;
pub mod io;
mod liveness;
mod patience;

mod shared;
mod users;
mod uses;
pub mod watch;
mod worker;

pub use boot::{Boot, Origin, WorkerBoot, boot, worker_of};
pub use dispatch::{DispatchOutput, Dispatcher};
pub use io::{ConsensusInput, ConsensusOutput, StateEvent, StateInput, StateOutput, Task};
pub use liveness::{Health, Liveness, LivenessOutput, LogTimes};
pub use patience::{Ended, Patience};
pub use shared::{Extent, Local, RouteTable, ShardHandle, Shared};
pub use state::coordination::Limits as CoordinationLimits;
pub use state::{Backlog, Budget, Policy, ScriptLimits};
pub use users::KnownUsers;
pub use uses::Uses;
pub use worker::{
    CHECK, CheckConfig, ConsensusConfig, ConsensusSide, Copied, CopyTask, Loan, MIDDLE, Placement, ReplicaBoot,
    Returned, SURVEY, SWEEP_INTERVAL, SplitConfig, StateConfig, StateSide, TransferConfig,
};
