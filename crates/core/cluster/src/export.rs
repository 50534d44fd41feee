//! The requests with which a node that serves an RDB export reads shards on other nodes. They need `Feature::Backups`.

use command::SlotRange;
use command::export::ExportOptions;
use stdx::ShardId;

/// A request to an export session: the snapshots that one node holds for one export.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExportStep {
    /// Takes a snapshot of each shard, and starts encoding them.
    Open {
        /// The shards, in the order in which they are written.
        shards: Vec<ExportedShard>,
        /// What to write.
        options: ExportOptions,
        /// Whether to send each snapshot's outline first. Needs `Feature::ReplicationStreams`.
        has_outlines: bool,
    },
    /// Asks for the piece with this number. Numbers start at 0, and the latest one may be asked for again.
    Read(u64),
    /// Keeps the session open while it is not read.
    KeepAlive,
    /// Releases the snapshots.
    Close,
}

/// A shard of an export, with the conditions that its snapshot has to meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExportedShard {
    /// The shard.
    pub shard: ShardId,
    /// The snapshot must hold exactly these slots.
    pub slots: SlotRange,
    /// The snapshot must include the log up to this index.
    pub index: u64,
}
