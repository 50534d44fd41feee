//! `lineage.json`: the directory's [`Ledger`].

use super::{DataDir, LEDGER, Stage, write_atomically};
use crate::error::StartError;
use cluster::directories::{Ledger, Return, Shards};
use std::io;
use std::path::Path;
use stdx::NodeId;

/// A directory's ledger, as a start finds it.
#[derive(Debug)]
pub struct FoundLedger {
    /// The ledger.
    pub ledger: Ledger,
    /// Whether its file was lost. It then begins anew, and only the count of starts tells this directory from its copies.
    pub was_lost: bool,
}

impl DataDir {
    /// Reads the ledger. A directory of an earlier release gets one.
    #[must_use]
    pub fn ledger(&self) -> FoundLedger {
        let (node, identity) = (NodeId(self.identity.node), &self.identity);
        let read = std::fs::read(self.path.join(LEDGER)).map_err(|error| error.to_string());
        let why = match read.and_then(|json| Ledger::from_json(&json)) {
            Ok(ledger) if ledger.own().directory == identity.directory && ledger.own().joined >= identity.joined => {
                return FoundLedger { ledger, was_lost: false };
            }
            Ok(_) => "it belongs to another directory".to_owned(),
            Err(why) => why,
        };
        if !identity.has_ledger {
            let ledger = Ledger::new(node, identity.directory, identity.joined, Shards::All);
            return FoundLedger { ledger, was_lost: false };
        }
        tracing::warn!(file = %self.path.join(LEDGER).display(), why, "the lineage cannot be read, and begins anew");
        let ledger = Ledger::new(node, identity.directory, identity.joined.saturating_add(1), Shards::NONE);
        FoundLedger { ledger, was_lost: true }
    }

    /// Saves the first ledger of an empty directory, which has voted in no shard.
    pub(super) fn create_ledger(&self, joined: u64) -> io::Result<()> {
        assert_eq!(self.stage(), Stage::Empty, "a directory that has taken part keeps its ledger");
        save_ledger(&self.path, &Ledger::new(NodeId(self.identity.node), self.identity.directory, joined, Shards::NONE))
    }

    /// Begins this process's epoch, before its first link. With `returning`, the directory becomes the node's current one again.
    ///
    /// # Errors
    /// When a return cannot be saved. Otherwise a node with a full disk starts all the same, and saves its epoch later.
    pub fn begin_epoch(
        &mut self,
        ledger: &mut Ledger,
        epoch: u64,
        returning: Option<Return>,
    ) -> Result<(), StartError> {
        let must_be_saved = returning.is_some();
        returning.into_iter().for_each(|decided| ledger.take_over(decided));
        let next = ledger.begun(epoch);
        match save_ledger(&self.path, &next) {
            Ok(()) => ledger.confirm(&next),
            Err(error) if must_be_saved => return Err(StartError::Directory { path: self.path.clone(), error }),
            Err(error) => {
                tracing::warn!(%error, "the lineage could not be saved; the node tries again while it runs");
                ledger.retry();
                return Ok(());
            }
        }
        if !self.identity.has_ledger || self.identity.joined != ledger.own().joined {
            (self.identity.has_ledger, self.identity.joined) = (true, ledger.own().joined);
            // The ledger's `joined` counts; the identity repeats it for earlier releases.
            self.write_identity().unwrap_or_else(|error| tracing::warn!(%error, "the identity could not be updated"));
        }
        Ok(())
    }
}

/// Saves a ledger durably.
pub(crate) fn save_ledger(data_dir: &Path, ledger: &Ledger) -> io::Result<()> {
    write_atomically(&data_dir.join(LEDGER), &ledger.to_json())
}
