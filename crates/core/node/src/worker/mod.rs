//! A worker: the consensus side steps every group it owns, the state side evaluates and applies. Two machines joined
//! by queues, so that a slow engine never delays a heartbeat.

mod consensus_side;
pub(crate) mod entry;
pub(crate) mod log_view;
mod shard_set;
mod state_side;

pub use crate::replica::{CheckConfig, Execution, Fetch, Fetched, SplitConfig};
pub use consensus_side::discard_log_records;
pub use consensus_side::{ConsensusConfig, ConsensusSide, FollowerLag, Placement, ReplicaBoot};
pub use state_side::{
    Copied, CopyTask, Offload, OffloadReason, Returned, SWEEP_INTERVAL, StateConfig, StateSide, TransferConfig,
};
