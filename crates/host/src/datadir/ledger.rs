//! `lineage.json`: the directory's [`Ledger`].

use super::maps::save_map;
use super::users::USERS_RECORD;
use super::{DataDir, JOINED, LEDGER, SideFile, Stage, save_map_copy, write_atomically};
use crate::error::StartError;
use cluster::ClusterMap;
use cluster::directories::{Ledger, Return, Shards};
use std::io;
use std::path::Path;
use stdx::NodeId;
use storage::Store;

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

    /// Deletes everything of the directory's history but the replicas of `kept`, and gives it the map of its peers. A copy must have
    /// been set aside.
    ///
    /// The order makes an interrupted call safe to repeat: a replica is never left beside a map that gives its number another meaning.
    /// Until `begin_epoch` has saved the ledger, those peers refuse all links.
    ///
    /// # Errors
    /// Of the engine or the file system.
    pub fn adopt_history(&self, store: &Store, map: &ClusterMap, kept: &Shards) -> Result<(), StartError> {
        for replica in store.replicas().iter().filter(|replica| !kept.contains(replica.shard().0)) {
            store.remove_replica(replica.shard())?;
        }
        store.remove_local(USERS_RECORD)?;
        save_map(store, map)?;
        let replace_files = || {
            let side_files = SideFile::ALL.map(|file| self.path.join(file.name));
            side_files.iter().filter(|path| path.exists()).try_for_each(std::fs::remove_file)?;
            write_atomically(&self.path.join(JOINED), &map.to_json())?;
            save_map_copy(&self.path, map)
        };
        replace_files().map_err(|error| StartError::Directory { path: self.path.clone(), error })
    }
}

/// Saves a ledger durably.
pub(crate) fn save_ledger(data_dir: &Path, ledger: &Ledger) -> io::Result<()> {
    write_atomically(&data_dir.join(LEDGER), &ledger.to_json())
}

#[cfg(test)]
mod tests {
    use super::super::{load_map, load_users, save_users};
    use super::*;
    use cluster::{NodeRecord, bootstrap};
    use config::{Sources, load};
    use std::sync::Arc;
    use stdx::ShardId;
    use storage::{Applied, MemEngine, StoreOptions};

    #[test]
    fn only_the_kept_replicas_outlast_the_adoption_of_another_history() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = vec![("data_dir".to_owned(), dir.path().display().to_string())];
        let config = load(&Sources { overrides, ..Sources::default() }).unwrap();
        let data = DataDir::open(&config, 1, 5).unwrap();
        let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
        let theirs = bootstrap([(1, NodeRecord::at("n1", [1, 2, 3, 4, 5]))].into(), 1);
        let mut ours = theirs.clone();
        ours.version = 9;
        save_map(&store, &ours).unwrap();
        save_map_copy(dir.path(), &ours).unwrap();
        save_users(&store, &access::Users::default()).unwrap();
        store.create_replicas(&[0, 2, 7].map(|shard| (ShardId(shard), Applied::default()))).unwrap();
        let events = dir.path().join(SideFile::EVENTS.name);
        std::fs::write(&events, "").unwrap();

        let copy = data.set_aside_copy().unwrap();
        data.adopt_history(&store, &theirs, &Shards::Only([2].into())).unwrap();
        assert_eq!(Vec::from_iter(store.replicas().iter().map(|replica| replica.shard())), [ShardId(2)]);
        assert_eq!(*load_map(&store, &config, &data).unwrap(), theirs);
        assert_eq!(data.map_copy(), Some(theirs));
        assert!(load_users(&store).unwrap().is_none() && !events.exists());
        assert_eq!(copy.map(), Some(ours));
        assert!(copy.path.join(SideFile::EVENTS.name).exists());
    }
}
