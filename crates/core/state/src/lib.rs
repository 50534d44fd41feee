//! The evaluator: a command and a shard's state go in, effects (a write batch) and a reply come out.
//!
//! ```text
//!   Command ─▶ ProposalBuilder::evaluate ─▶ Evaluated { reply, effects, observed, wait }     many per log entry
//!                │        ▲                      │ finish
//!                ▼        │ reads                ▼
//!             Overlay ── merged over ── View   Batch ─▶ log ─▶ apply, Directory::observe, Overlay::retire
//!
//!   read-only Command ─▶ evaluate_read ─▶ Reply       over the applied View alone
//! ```
//!
//! Only a leader evaluates; followers apply the batch's bytes. Time, randomness and the database mapping are inputs, so
//! the same inputs give the same bytes.
//!
//! Invariants: no clock, no I/O, no iteration over unordered maps; a command that replies with an error has left no
//! effect that a client could see; an `EngineError` is never a reply (it is local to this node, whose replica is then
//! quarantined).
//!
//! Not here: ACL checks, connection state and MULTI's queue (crate `gateway`), the command table (crate `command`), and
//! when an entry is committed. The bytes of every record are drawn in docs/internals/keyspace-layout.md.

pub mod conversion;
pub mod coordination;
pub mod cross_shard;
pub mod export;
pub mod merge;
pub mod rdb;
pub mod records;
pub mod replication;
pub mod restore;
pub mod sites;
pub mod split;
pub mod subjects;
pub mod tree;

mod awaited;
mod directory;
mod notifications;
mod overlay;
mod touched;
mod watches;

mod counts;
mod ctx;
mod env;
mod proposal;
mod publish;
mod read;
mod staging;
mod stats;
mod sweep;
mod wait;

mod audit;
mod bits;
mod dispatch;
mod eviction;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod lists;
mod members;
mod open_key;
mod sampler;
mod scripting;
mod sets;
mod streams;
mod strings;
mod users;
mod zsets;

mod decimal;
mod digits;
mod inline;
mod packed;
mod parse;
mod reply;

pub use audit::AuditRecords;
pub use awaited::Awaited;
pub use directory::{DATABASES, DATABASES_MAX, Directory};
pub use env::{Env, Formats, Layout};
pub use eviction::{
    Accesses, Budget, Candidates, OUT_OF_MEMORY, Others, Policy, Ration, Rule as EvictionRule,
    divide as divide_eviction,
};
pub use notifications::{Notice, NotifyFlags, Origin};
pub use overlay::{Merged, Overlay};
pub use parse::REPLY_LIMIT_BYTES;
pub use proposal::{Evaluated, LeaderContext, ProposalBuilder, Transaction};
pub use read::{
    declares_no_writes, evaluate_read, possible_miss_behind, possible_misses, prefetch, reads_strings, serves,
};
pub use scripting::{NO_SCRIPT, ScriptLimits, ScriptServer, Scripts};
pub use stats::{DataStats, DatabaseStats, ExpiryCount, KeyCounters};
pub use streams::{Backlog, backlogs, find_streams, stream_written};
pub use sweep::{Collected, Deadline, Expired};
pub use wait::{Content, Wait};
pub use watches::{ForeignWatches, Outcome as WatchOutcome, TooManyWatched, Watches};
