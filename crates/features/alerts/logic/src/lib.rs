//! Built-in alerts: the rules, the choice of the node that evaluates them, and the record of what was notified.
//!
//! ```text
//!   evaluator ── Poll ──▶ every node
//!             ◀─ Report ─ its Facts, and its Ledger if that differs
//!   merge the ledgers; rules ─▶ conditions ─▶ pending ─▶ episodes in the ledger
//!             ── Update ─▶ every node
//!   then Notification ─▶ receiver, and another Update after each delivery
//! ```
//!
//! Nothing here goes through Raft, so alerts work without a majority. Nodes that reach each other have one evaluator.
//!
//! Invariants: no clock, randomness or I/O. Ledgers merge in any order to the same result. An episode is offered to the other nodes
//! before it is notified, so its notifications have the same IDs whichever node sends them.
//!
//! Not here: where thresholds and silences are stored (`cluster`), measuring facts and sending requests (`feature-alerts`).

mod alerter;
mod credentials;
mod evaluate;
mod facts;
mod health;
mod ledger;
mod notification;
mod rule;
mod sites;
mod window;

pub use alerter::{Alerter, Change, Context, Policy, Poll, Rank, Report, Update, View};
pub use credentials::{Credentials, UserCertificates};
pub use evaluate::Condition;
pub use facts::{BackupProofs, Certificate, Disk, Facts, Prepared, QuotaUse, Shard, Topology};
pub use ledger::{Delivery, ENDED_MAX, Episode, Ledger};
pub use notification::{Notification, Receiver, Status};
pub use rule::{Alert, Rule, Settings, Severity};
pub use sites::SiteLag;
pub use window::Window;
