//! Orders to the leaders of shards, as crates/server/src/hosting.rs gives them.

use super::{NodeEffect, SimNode, Waiter};
use bytes::Bytes;
use cluster::{Order, Request};
use command::{SessionId, Work};
use node::Task;
use stdx::{Mono, ShardId};

impl SimNode {
    /// Asks for a change of the cluster map, and does not wait for what becomes of it.
    pub fn suggest(&mut self, order: &Order, now: Mono, out: &mut Vec<NodeEffect>) {
        self.tell_leader(ShardId::SYSTEM, order.to_json(), now, out);
    }

    /// The same for what the leader of any shard is told.
    pub(super) fn tell_leader(&mut self, shard: ShardId, order: Bytes, now: Mono, out: &mut Vec<NodeEffect>) {
        // A connection that there is not: the answer is dropped.
        let nobody = Waiter::Client { connection: u64::MAX, slot: 0, part: 0 };
        self.submit_order(shard, order, nobody, now, out);
    }

    /// Asks for a change of the cluster map, and tells what became of it under this number.
    pub fn order(&mut self, number: u64, order: &Order, now: Mono, out: &mut Vec<NodeEffect>) {
        self.submit_order(ShardId::SYSTEM, order.to_json(), Waiter::Operator(number), now, out);
    }

    fn submit_order(&mut self, shard: ShardId, order: Bytes, to: Waiter, now: Mono, out: &mut Vec<NodeEffect>) {
        let request = Request {
            shard,
            session: SessionId { node: self.id, client: 0 },
            db: 0,
            resp: 3,
            timeout_ms: 5_000,
            stale_ok: false,
            user: None,
            work: Work::Order(order),
        };
        self.dispatch(out, |d, o| d.submit(Task::new(request, now, to), now, o));
    }
}
