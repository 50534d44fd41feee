//! The node's own requests to the coordination namespace, routed as `Api::answer` in crates/ports/etcd/src/call.rs routes them.

use super::etcd_client::etcd_shard;
use super::{NodeEffect, Sent, SimNode, Waiter};
use cluster::Freshness;
use command::{Coordinate, Fault};
use gateway::etcd::{self, Route};
use gateway::{Context, Gateway, RequestPath};
use node::{StateInput, Task};
use std::sync::Arc;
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
            Ok(Route::Send(path, request)) => self.hand_over((path, Task::new(request, now, to)), now, out),
        }
    }

    /// Sends a task along its path.
    pub fn hand_over(&mut self, (path, task): Sent, now: Mono, out: &mut Vec<NodeEffect>) {
        match path {
            RequestPath::Local(worker) => self.state_input(worker, StateInput::Tasks(vec![task]), out),
            RequestPath::Dispatched => self.dispatch(out, |d, o| d.submit(task, now, o)),
        }
    }

    /// For a layer that routes its requests itself.
    pub fn gateway(&self) -> Arc<Gateway> {
        self.gateway.clone()
    }

    /// The number of snapshots of the coordination shard that this process has installed.
    pub fn coordination_snapshots(&self) -> u64 {
        etcd_shard(&self.table()).and_then(|shard| self.snapshots.get(&shard.id).copied()).unwrap_or(0)
    }
}
