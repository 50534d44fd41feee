//! A disk that the filler's keys fill. Each stands for a large value, and takes its space for as long as the engine holds it.

use super::{NodeEffect, SimNode};
use node::{ConsensusInput, Space, StateInput};
use std::ops::ControlFlow;
use stdx::ShardId;

/// The number of such keys.
pub const BALLAST_KEYS: u64 = 6;
/// This many leave only the reserve. Writes with an unknown outcome may bring a few back after their deletion.
const CAPACITY_KEYS: usize = 4;
const SUFFIX: &str = ":ballast";
/// The shard of the default namespace.
pub const BALLAST_SHARD: ShardId = ShardId(1);
/// Ticks between two flushes, which a full server makes early too.
const WEIGH_TICKS: u64 = 10;

/// The name of one of them.
pub fn ballast_key(number: u64) -> String {
    format!("{}{SUFFIX}", number % BALLAST_KEYS)
}

impl SimNode {
    /// Flushes, and measures the disk.
    pub fn weigh_ballast(&mut self, round: u64, out: &mut Vec<NodeEffect>) {
        if !round.is_multiple_of(WEIGH_TICKS) || self.store.flush().is_err() {
            return;
        }
        self.tell_state(|| StateInput::Flushed, out);
        let mut keys = 0;
        let (start, end) = (BALLAST_SHARD.0.to_be_bytes(), (BALLAST_SHARD.0 + 1).to_be_bytes());
        let scanned = self.store.engine().scan(&start, &end, &mut |key, _| {
            keys += usize::from(key.ends_with(SUFFIX.as_bytes()));
            ControlFlow::Continue(())
        });
        if scanned.is_ok() && self.is_at_reserve != (keys >= CAPACITY_KEYS) {
            self.is_at_reserve = !self.is_at_reserve;
            (0..self.workers.len()).for_each(|worker| self.report_space(worker, out));
        }
    }

    /// Whether ballast fills the disk up to its reserve.
    pub fn is_at_reserve(&self) -> bool {
        self.is_at_reserve
    }

    pub(super) fn report_space(&mut self, worker: usize, out: &mut Vec<NodeEffect>) {
        let space = match (self.workers[worker].full, self.is_at_reserve) {
            (true, _) => Space::EXHAUSTED,
            (false, true) => Space { headroom_bytes: 0, ..Space::AMPLE },
            (false, false) => Space::AMPLE,
        };
        self.workers[worker].to_consensus.push_back(ConsensusInput::Space(space));
        self.consensus_input(worker, ConsensusInput::DiskFull(space != Space::AMPLE), out);
    }
}
