//! Usage records of each namespace and user, and what they cost, as a layer over one coordination namespace.
//!
//! ```text
//!   every node:   counters ─▶ Writer ── one batch, once ──▶ journal
//!   any node:                           journal ── fold ──▶ hourly and daily records
//!   readers:      records + journal, at one revision ─▶ report (prices or a bill), advice
//! ```
//!
//! Invariants:
//! - A batch is in the journal or in the records, never in both, and never twice. Only usage that a writer has not flushed can be lost.
//! - Money is an integer. Every total is the sum of the amounts below it, and a divided bill adds up to the bill.
//!
//! Not here: counting requests (`tenancy`), measuring replicas and serving the API (`feature-tenants`).

mod advice;
mod calendar;
mod error;
mod fold;
mod keys;
mod money;
mod prices;
mod report;
mod settings;
mod sheet;
mod store;
mod usage;
mod writer;

pub use advice::{Activity, Advice, AdviceKind, Evidence, NamespaceFacts, NodeFacts, PrefixFacts, advise};
pub use calendar::{Month, Period};
pub use error::Error;
pub use money::Money;
pub use prices::{PriceSheet, Resource};
pub use report::{CostBasis, CostDay, CostLine, CostReport, NamespaceCost};
pub use settings::{Change, CostSettings};
pub use store::Store;
pub use usage::{Account, Usage, UsageRecord};
pub use writer::{Flushed, Writer};

/// The coordination namespace that holds the records.
pub const NAMESPACE: &str = "metering";
