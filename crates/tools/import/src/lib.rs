//! Moving what a Redis or Valkey holds into Polder, from the live server, an RDB file or an append-only file; and what an etcd holds, from a snapshot.
//!
//! ```text
//!   dump.rdb ─ file::Reader ─┐                                   ┌─ lane ─ Target ─▶ RESTORE, or a transaction for each part
//!                            ├─▶ Item: a key, or a part of one ─▶┤  …
//!   redis:// ─ Origin ───────┤                                   └─ lane ─ Target
//!   AOF ─ replay ─ Origin ───┘
//!
//!   snapshot.db ─ bolt::Reader ─▶ the latest of each key ─▶ lane ─ database::Client ─▶ a transaction for many keys
//! ```
//!
//! Invariants: a client of Polder like any other; what comes from a source is believed in nothing,
//! and memory is bounded whatever it holds; a key that cannot be moved is reported and ends nothing; a [`Report`] is complete
//! only if all data of the source is on the target.
//!
//! [`export`] goes the other way, with the same connections: it receives a namespace as an RDB file.
//!
//! Not here: how progress is drawn, signals, exit codes (the binary); the encodings of values (`state::rdb`).

pub mod export;
pub mod file;

mod address;
mod aof;
mod changes;
mod checkpoint;
mod client;
mod commands;
mod compare;
mod connection;
mod control;
mod database;
mod destination;
mod functions;
mod groups;
mod item;
mod lanes;
mod live;
mod load;
mod mend;
mod origin;
mod pages;
mod report;
mod routes;
mod socket;
mod source;
mod target;
mod temporary;
#[cfg(test)]
mod tests;

pub use address::{Address, InvalidAddress};
pub use control::{Control, Progress};
pub use item::{Content, Item};
pub use live::copy;
pub use load::load;
pub use report::{Keys, Reason, Report};
pub use source::STANDARD_INPUT;

use command::Reply;
use std::path::PathBuf;

/// How to import.
#[derive(Clone, Debug)]
pub struct Options {
    /// Nodes of the target, any of which serves.
    pub target: Vec<Address>,
    /// Connections that work side by side.
    pub connections: usize,
    /// The target may hold keys; those of the source replace them.
    pub replace: bool,
    /// A live source is followed until the import is asked to end.
    pub follow: bool,
    /// Read everything, write nothing.
    pub dry_run: bool,
    /// Where it is kept how far the import has come.
    pub state: PathBuf,
}

impl Options {
    /// The target for people, and for telling imports apart.
    fn target_name(&self) -> String {
        let nodes = self.target.iter().map(Address::to_string).collect::<Vec<_>>().join(",");
        match self.target.first().and_then(Address::namespace) {
            Some(namespace) => format!("the namespace {namespace} at {nodes}"),
            None => nodes,
        }
    }
}

/// Why an import ends early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file.
    #[error(transparent)]
    File(#[from] file::FileError),
    /// A server refuses us, or does not serve for too long.
    #[error("{0}: {1}")]
    Server(String, String),
    /// A file of etcd.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// The digest at its end is that of other bytes.
    #[error("it is damaged: its digest is wrong")]
    Digest,
    /// Its size is not that of whole pages and a digest.
    #[error("it is damaged: it was cut short, or bytes were appended to it")]
    Size,
    /// A record in it is none of etcd's.
    #[error("it is damaged: a record is not in etcd's format")]
    Record,
    /// The target is in use.
    #[error("the target namespace holds keys; --replace lets those of the file replace them")]
    KeysThere,
    /// The target is in use.
    #[error("the target holds keys (database {0}); --replace lets those of the source replace them")]
    NotEmpty(u32),
    /// Somebody asked for it.
    #[error("interrupted")]
    Interrupted,
    /// Another part of the import has failed, and says why.
    #[error("stopped")]
    Stopped,
    /// The file with the import's state cannot be read or written.
    #[error("{}: {reason}", .path.display())]
    Checkpoint {
        /// The file.
        path: PathBuf,
        /// What the system says.
        reason: String,
    },
    /// What is there is not one.
    #[error("{} is not an import state file that this release can read; name another file with --state", .0.display())]
    NoCheckpoint(PathBuf),
    /// It belongs to another import.
    #[error("{} belongs to an import of {source_name} to {target}; remove it, or name another file with --state", .path.display())]
    OtherImport {
        /// The file.
        path: PathBuf,
        /// What that one imports.
        source_name: String,
        /// And to where.
        target: String,
    },
}

/// The number in a reply, or none.
fn int(reply: &Reply) -> u64 {
    match reply {
        Reply::Integer(n) => u64::try_from(*n).unwrap_or(0),
        _ => 0,
    }
}
