//! One Raft group of opaque entries, sans-IO: the only crate that uses raft-rs (TiKV's crate `raft`).
//!
//! ```text
//!   step(message) ─┐                        ┌─ messages          send them at once, in any order with the rest
//!   tick(now) ─────┤                        ├─ persist #n        make durable in order; then persisted(n)
//!   propose(data) ─┼─▶ Group ── ready() ──▶ ├─ committed         durable here and on a quorum: apply in order; then applied(i)
//!   persisted(n) ──┤     │                  ├─ barriers          linearizable reads whose index is known
//!   applied(i) ────┘     │                  └─ snapshot_wanted   a peer needs more than the log still holds
//!                        └─ lease_until()                        until when the leader may read without asking
//! ```
//!
//! This crate replaces these parts of raft-rs with stricter ones:
//! - **time**: its ticks are never used. Elections, heartbeats, the quorum check and the vote guard are timed here, in
//!   nanoseconds of a clock that runs while the process is stopped (`clock`);
//! - **randomness**: it draws election timeouts from the thread's generator, but it never ticks, so they have no effect;
//! - **lease reads**: `lease` measures from the moment a message was sent;
//! - **decoding**: peers' bytes are never parsed with protobuf. Membership changes travel in our own encoding;
//! - **message order**: a message's kind determines the state that must be durable before it is sent (`outbox`);
//! - **output**: its `Ready` is not used. New and committed entries are taken from the cache (`group::output`);
//! - **steady replication**: while followers keep up, entries and acknowledgements bypass its messages (`steady`).
//!
//! Invariants: no clock, no randomness of its own, no I/O; entries are bytes; the same calls give the same results;
//! `start <= applied <= committed <= last` after every call, in release too. The module `group` lists the rest.
//!
//! Not here: which groups exist, where entries are kept, what they mean, how snapshots travel.

mod barrier;
mod check;
mod clock;
mod config;
mod convert;
mod error;
mod group;
mod lease;
mod log;
mod membership;
mod message;
mod outbox;
mod ready;
mod steady;
mod writes;

#[cfg(test)]
mod tests;

pub use barrier::Barrier;
pub use config::{Config, ConfigError};
pub use error::{GroupError, MembershipError, ProposeError, StepError};
pub use group::{Group, PeerProgress, Role};
pub use log::{LogUnavailable, OlderEntries};
pub use membership::{ChangeKind, MembershipChange, Transition};
pub use message::{Entry, EntryKind, HardState, Membership, Message, MessageKind, SnapshotMeta};
pub use ready::{Messages, Persist, Position, Ready, Restored, Urgency};
