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
//! Invariants: no clock, thread or I/O. A tenant without a quota that is not paced is admitted by one atomic load.
//!
//! Not here: storage quotas, which shards enforce (`state`), and cache shares (`storage`).

mod account;
mod bucket;
mod limiter;
mod pacer;
mod refusal;
mod report;
mod shares;
mod tenants;
#[cfg(test)]
mod tests;
mod usage;

pub use account::{Account, Admission, Class, Seat, Ticket};
pub use refusal::Refusal;
pub use report::{Message, Report, Spent};
pub use tenants::{Standing, Surroundings, TICK, Tenants, Throttling};
pub use usage::{Tally, Tenant, Usage, WAIT_SAMPLE_BYTES_MAX, shard_cost_ns};
