//! Orders to the leaders of shards, as crates/host/host/src/process/hosting.rs gives them.

use super::{NodeEffect, SimNode, Waiter};
use cluster::{AdminCommand, Control};
use node::Task;
use stdx::{Mono, ShardId};

impl SimNode {
    /// Asks for a change of the cluster map, and does not wait for what becomes of it.
    pub fn suggest(&mut self, order: &AdminCommand, now: Mono, out: &mut Vec<NodeEffect>) {
        self.tell_leader(ShardId::SYSTEM, order.clone().into(), now, out);
    }

    /// The same for what the leader of any shard is told.
    pub(super) fn tell_leader(&mut self, shard: ShardId, order: Control, now: Mono, out: &mut Vec<NodeEffect>) {
        // A connection that there is not: the answer is dropped.
        let nobody = Waiter::Client { connection: u64::MAX, slot: 0, part: 0, shard };
        self.submit_order(shard, order, nobody, now, out);
    }

    /// Asks for a change of the cluster map, and tells what became of it under this number.
    pub fn order(&mut self, number: u64, order: &AdminCommand, now: Mono, out: &mut Vec<NodeEffect>) {
        self.submit_order(ShardId::SYSTEM, order.clone().into(), Waiter::Operator(number), now, out);
    }

    /// Sends a control message to the leader of a shard.
    pub fn submit_order(&mut self, shard: ShardId, order: Control, to: Waiter, now: Mono, out: &mut Vec<NodeEffect>) {
        let request = self.gateway.control(shard, order);
        self.dispatch(out, |d, o| d.submit(Task::new(request, now, to), now, o));
    }
}
