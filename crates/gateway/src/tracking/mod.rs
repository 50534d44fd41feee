//! Copies that clients keep: CLIENT TRACKING. A client that read a key is told when it changes, whoever changes it and wherever.
//!
//! ```text
//!  client reads ─▶ Tracker::note ─▶ the shard's leader, here or elsewhere ─▶ reply
//!  entry applied at that leader ─▶ StateOutput::Changed ─┬─▶ Tracker here ────────────────┬─▶ invalidate, behind replies that are due
//!                                                        └─▶ nodes that listen ─▶ Tracker ┘
//! ```
//!
//! Each node keeps the table of its own clients. A leader knows which nodes listen, not to what, and tells them the keys of every entry.
//!
//! Invariants: a key is noted before it is read, so a change that the reply does not show finds the note; what is told because of it comes
//! behind that reply. Whenever keys may have changed without this node's hearing of it, all clients are told to forget everything.
//!
//! Not here: how a connection puts what it is told behind its replies (`gateway::Pipeline`), the commands (`gateway`).

mod table;
mod tracker;
mod wishes;

pub use tracker::{Counts, Tracker, Voice};
pub use wishes::{Noting, Wishes};
