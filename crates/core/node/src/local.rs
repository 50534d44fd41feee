//! A shard's replica on this node, with what its readers keep in memory.

use crate::backlog::Streams;
use crate::recent_writes::RecentWrites;
use crate::replica::is_repairable;
use cluster::ClusterMap;
use state::Directory;
use std::fmt;
use std::sync::Arc;
use stdx::NodeId;
use storage::{EngineError, Replica};

/// The local replica of a shard.
pub struct Local {
    /// Applied state.
    pub replica: Arc<Replica>,
    /// The mapping of database numbers to keyspaces at the applied state.
    pub directory: Arc<Directory>,
    /// Streams that were written lately.
    pub streams: Streams,
    /// Kept only in a grown namespace.
    pub(crate) writes: RecentWrites,
}

impl Local {
    /// A replica with the directory that it holds.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn of(replica: &Arc<Replica>) -> Result<Local, EngineError> {
        let local = Local::unloaded(replica);
        local.directory.load(&replica.read())?;
        Ok(local)
    }

    /// As [`Local::of`], but damage quarantines only this replica, if its peers can repair it.
    pub(crate) fn open(node: NodeId, map: &ClusterMap, replica: &Arc<Replica>) -> Result<Local, EngineError> {
        match Local::of(replica) {
            Err(EngineError::Damaged(why)) if is_repairable(node, map, &replica.applied()) => {
                replica.quarantine(&why);
                Ok(Local::unloaded(replica))
            }
            loaded => loaded,
        }
    }

    /// A replica with the directory of an empty shard.
    fn unloaded(replica: &Arc<Replica>) -> Local {
        let (directory, streams, writes) = Default::default();
        Local { replica: replica.clone(), directory, streams, writes }
    }
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").field("applied", &self.replica.applied().index).finish_non_exhaustive()
    }
}
