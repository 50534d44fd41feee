//! The slow parts of a snapshot transfer: reading from the engine, writing to it, and installing.

use bytes::Bytes;
use cluster::{SnapshotChunk, SnapshotId};
use state::Directory;
use std::fmt;
use std::sync::Arc;
use stdx::crc::crc32c_append;
use stdx::{NodeId, ShardId};
use storage::{EngineError, Install, ReplicaSnapshot};

/// Keys and values in order.
pub(super) type Pairs = Vec<(Bytes, Bytes)>;

/// Work for a background thread. It may run at any time: its consequences are decided when `StateInput::Copied` brings
/// the result.
pub struct CopyTask {
    pub(super) shard: ShardId,
    /// The other end of the transfer.
    pub(super) peer: NodeId,
    pub(super) id: SnapshotId,
    pub(super) work: Work,
}

pub(super) enum Work {
    /// Read the chunk after a key.
    Read { snapshot: Arc<ReplicaSnapshot>, after: Option<Bytes>, max_bytes: usize },
    /// Write the received chunks.
    Write { attempt: u64, install: Install, chunks: Vec<Pairs> },
    /// Write the last chunks, then replace the replica's state and directory.
    Install { install: Install, chunks: Vec<Pairs>, directory: Arc<Directory> },
}

/// The result of a `CopyTask`.
pub struct Copied {
    pub(super) shard: ShardId,
    pub(super) peer: NodeId,
    pub(super) id: SnapshotId,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Read {
        after: Option<Bytes>,
        result: Result<SnapshotChunk, EngineError>,
    },
    /// With the attempt that the chunks belong to.
    Written(u64, Result<Install, EngineError>),
    Installed(Result<(), EngineError>),
}

impl CopyTask {
    /// Runs the task, which may wait for the disk.
    #[must_use]
    pub fn run(self) -> Copied {
        let CopyTask { shard, peer, id, work } = self;
        let outcome = match work {
            Work::Read { snapshot, after, max_bytes } => {
                let result = snapshot.chunk(after.as_deref(), max_bytes).map(|chunk| SnapshotChunk {
                    checksum: checksum(&chunk.pairs),
                    pairs: chunk.pairs,
                    last: chunk.last,
                });
                Outcome::Read { after, result }
            }
            Work::Write { attempt, install, chunks } => Outcome::Written(attempt, write(install, chunks)),
            Work::Install { install, chunks, directory } => {
                let written = write(install, chunks);
                Outcome::Installed(written.and_then(|install| install.finish_with(|view| directory.prepare(view))))
            }
        };
        Copied { shard, peer, id, outcome }
    }
}

impl Copied {
    /// The shard it is about.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

fn write(mut install: Install, chunks: Vec<Pairs>) -> Result<Install, EngineError> {
    chunks.into_iter().try_for_each(|pairs| install.write_chunk(pairs))?;
    Ok(install)
}

/// As `SnapshotChunk::checksum` says.
pub(super) fn checksum(pairs: &[(Bytes, Bytes)]) -> u32 {
    pairs.iter().fold(0, |crc, (k, v)| {
        let crc = crc32c_append(crc, &(k.len() as u64).to_le_bytes());
        let crc = crc32c_append(crc, k);
        let crc = crc32c_append(crc, &(v.len() as u64).to_le_bytes());
        crc32c_append(crc, v)
    })
}

impl fmt::Debug for CopyTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let work = match self.work {
            Work::Read { .. } => "read",
            Work::Write { .. } => "write",
            Work::Install { .. } => "install",
        };
        write!(f, "CopyTask({work} {:?} of {} with {})", self.id, self.shard, self.peer)
    }
}

impl fmt::Debug for Copied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error = match &self.outcome {
            Outcome::Read { result, .. } => result.as_ref().err(),
            Outcome::Written(_, result) => result.as_ref().err(),
            Outcome::Installed(result) => result.as_ref().err(),
        };
        write!(f, "Copied({:?} of {} with {}, error: {error:?})", self.id, self.shard, self.peer)
    }
}
