//! Authentication, ACL checks and the ACL log.
//!
//! A changed user list reaches the gateway in three ways:
//!
//! ```text
//!   system shard ─ applied ─▶ StateOutput::UsersChanged ─┐
//!   other nodes ── Liveness ─▶ a higher version ─────────┼─▶ Gateway::adopt_users ─▶ KnownUsers ─▶ ConnectionState::admit
//!   ACL SETUSER ── its reply, before the client has it ──┘            │
//!                                                        revoked connections are closed
//! ```

mod log;
mod login;
mod permit;
#[cfg(test)]
mod tests;
mod users;

pub use log::AccessLog;
pub(super) use login::{Login, NO_AUTH};
pub use login::{LoginAttempt, Verdict};
pub use users::Review;
