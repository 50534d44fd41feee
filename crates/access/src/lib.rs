//! Who may do what: users, their passwords, their rules, and the decision about a command.
//!
//! ```text
//! words of ACL SETUSER ─▶ User::apply ─▶ User { passwords, root selector, more selectors }
//!                                          │
//!                  Command ─▶ User::check ─┴▶ allowed, or what was denied
//!
//! Users: all of them as one versioned value, which the system shard keeps and every node holds
//! Token: what clients of a coordination keyspace show after they logged in
//! ```
//!
//! The rules are those of Redis 7.2 (redis.io, "ACL"). A user may do what any one of its selectors allows as a whole.
//!
//! Invariants: pure data and functions; no clock, no I/O. A user that may do everything is decided on without looking at the
//! command. A password is kept as its SHA-256 only. `Users` is replaced only by one with a higher version.
//!
//! Not here: which user a connection is, the log of what was denied (`node`), where users are kept (`state`).

mod check;
mod commands;
mod describe;
mod identity;
mod password;
mod rules;
mod scope;
mod selector;
#[cfg(test)]
mod tests;
mod token;
mod user;
mod users;

pub use check::Denied;
pub use identity::{ClientCertificate, Identity, Proof};
pub use password::Digest;
pub use rules::InvalidRule;
pub use scope::is_scope_rule;
pub use selector::Selector;
pub use token::{Token, signature};
pub use user::User;
pub use users::{DEFAULT_USER, Refused, Users};
