//! Who a connection is, what it may do, and what was denied.
//!
//! ```text
//!   system shard ─ applied ─▶ StateOutput::UsersChanged ─┐
//!   other nodes ── Liveness ─▶ a higher version ─────────┼─▶ Gateway::adopt_users ─▶ KnownUsers ─▶ Session::admit
//!   ACL SETUSER ── its reply, before the client has it ──┘            │
//!                                                    connections that may no longer be there are ended
//! ```

mod log;
mod login;
#[cfg(test)]
mod tests;
mod users;

pub use log::AccessLog;
pub(super) use login::Login;
