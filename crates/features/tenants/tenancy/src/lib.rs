//! Admission and accounting by tenant: quotas, fair shares, and the usage that metering records.
//!
//! ```text
//!   request ─▶ Account::admit ─┬─ the namespace's Limiter ─┐  now, after a wait,
//!                              ├─ the user's Limiter ──────┼─▶ or refused
//!                              └─ the tenant's Pacer ──────┘
//!   work done ─▶ Account::record ─▶ Tenants::tick ◀─ Report ─▶ other nodes
//!                                        └─▶ this node's share of each quota, and the pace of heavy tenants
//! ```
//!
//! A tenant is a user in a namespace. No request waits for another node: each node decides alone, from the latest reports.
//!
//! Invariants: no clock, thread or I/O. A tenant that is neither paced nor near a quota is admitted without a lock.
//!
//! Not here: storage quotas, which shards enforce (`state`), and cache shares (`storage`).

mod account;
mod bucket;
mod contention;
mod delay;
mod limiter;
mod line;
mod pacer;
mod probation;
mod refusal;
mod report;
mod shares;
mod tenants;
#[cfg(test)]
mod tests;
mod usage;
mod window;

pub use account::{Account, Admission, Class, Seat, Ticket};
pub use probation::PROBATION_SCRIPT_TIME;
pub use refusal::{Cause, Refusal};
pub use report::{Message, Report, Spent};
pub use tenants::{QuotaStatus, Surroundings, TICK, Tenants, Throttling};
pub use usage::{Tally, Tenant, Usage, WAIT_SAMPLE_BYTES_MAX, shard_cost_ns};
