//! The node's own requests to the coordination namespace, routed as `Api::answer` in crates/ports/etcd/src/call.rs routes them.

use super::etcd_client::etcd_shard;
use super::{NodeEffect, SimNode, Waiter};
use cluster::Freshness;
use command::{Coordinate, Fault};
use gateway::etcd::{self, Route};
use gateway::{Context, RequestPath};
use node::{StateInput, Task};
use stdx::{Mono, WallMs};

impl SimNode {
    /// Sends a request, and gives its answer to `to`.
    pub fn coordinate(
        &mut self,
        to: Waiter,
        work: Coordinate,
        freshness: Freshness,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<NodeEffect>,
    ) {
        let table = self.table();
        let Some(shard) = etcd_shard(&table) else { return self.answer(to, Err(Fault::NoLeader), out) };
        match etcd::route(shard.id, work, freshness, Context { gateway: &self.gateway, table: &table, now, wall }) {
            Err(fault) => self.answer(to, Err(fault), out),
            Ok(Route::Done(reply, _)) => self.answer(to, Ok(reply), out),
            Ok(Route::Long(read)) => self.answer(to, read.run(&|| true), out),
            Ok(Route::Send(RequestPath::Local(worker), request)) => {
                self.state_input(worker, StateInput::Tasks(vec![Task::new(request, now, to)]), out)
            }
            Ok(Route::Send(RequestPath::Dispatched, request)) => {
                self.dispatch(out, |d, o| d.submit(Task::new(request, now, to), now, o))
            }
        }
    }
}
