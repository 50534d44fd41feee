//! A disk that the filler's keys fill. Each stands for a large value, and takes its space for as long as the engine holds it.

use super::{NodeEffect, SimNode, Waiter};
use cluster::Work;
use node::{ConsensusInput, Space, StateInput, Task};
use std::ops::ControlFlow;
use stdx::{Mono, ShardId};

/// The number of such keys.
pub const BALLAST_KEYS: u64 = 6;
/// This many leave only the reserve. Writes with an unknown outcome may bring a few back after their deletion.
const CAPACITY_KEYS: usize = 4;
const SUFFIX: &str = ":ballast";
/// The shard of the default namespace.
const SHARD: ShardId = ShardId(1);
/// Ticks between two flushes, which a full server makes early too.
const WEIGH_TICKS: u64 = 10;

/// The name of one of them.
pub fn ballast_key(number: u64) -> String {
    format!("{}{SUFFIX}", number % BALLAST_KEYS)
}

impl SimNode {
    /// Sends a request of the filler. The answer comes under `number`.
    pub fn ask_as_filler(&mut self, number: u64, work: Work, now: Mono, out: &mut Vec<NodeEffect>) {
        let task = Task::new(self.gateway.own_request(SHARD, work), now, Waiter::Filler(number));
        self.dispatch(out, |dispatcher, out| dispatcher.submit(task, now, out));
    }

    /// Flushes, and measures the disk.
    pub fn weigh_ballast(&mut self, round: u64, out: &mut Vec<NodeEffect>) {
        if !round.is_multiple_of(WEIGH_TICKS) || self.store.flush().is_err() {
            return;
        }
        (0..self.workers.len()).for_each(|worker| self.state_input(worker, StateInput::Flushed, out));
        let mut keys = 0;
        let scanned = self.store.engine().scan(&SHARD.0.to_be_bytes(), &(SHARD.0 + 1).to_be_bytes(), &mut |key, _| {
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
