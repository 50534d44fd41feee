//! Erasing data subjects: the durable record of each erasure, its messages and its certificate.
//!
//! ```text
//!   request ─▶ Deleting ─────────▶ Shredding ───────────────▶ Purging ──────────────────────▶ Certified
//!              keys, in one or     shards settle; the key     shards settle; all nodes catch    signed by the
//!              all namespaces      of backups is destroyed    up, truncate logs, rewrite files  system shard
//!                  ▲                   │
//!                  └─ after a restore ─┘
//! ```
//!
//! Invariants:
//! - No clock, randomness or I/O.
//! - Every step can be repeated, and the [`ledger`] accepts its result only in the stage that it belongs to.
//! - A subject's name is stored only before the purge, which therefore removes it too.
//!
//! Not here: the job that drives an erasure (`erasure-job`), which keys belong to a subject (`privacy`), sealing backups (`backup`), and a node's part in a purge (`node::purge`).

mod certificate;
pub mod ledger;
mod message;
mod record;

pub use certificate::{Certificate, Statement, VerifyError};
pub use message::{
    Command, Message, Pass, PurgeReport, PurgeRequest, Queued, Settling, Step, Subject, scoped_pseudonym,
};
pub use record::{Coverage, Erasure, Stage};
