//! Unmeasured requests that must succeed, and are retried until they do: loading the keys and deleting them.

use crate::client::{Client, Cluster};
use crate::control::{Control, Phase};
use crate::error::Error;
use crate::plan::Plan;
use crate::request::{Operation, Request, RequestError};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Enough to keep a cluster busy with deep pipelines.
const CLIENTS_MAX: u64 = 8;
const PIPELINE_MAX: u64 = 128;
/// Bounds the values that one client has in flight.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A client gives up after this many request timeouts without a success. An election takes less.
const STALL_TIMEOUTS: u32 = 2;

/// Writes every key once. After an interrupt it only waits for the writes in flight.
pub(crate) async fn load(cluster: &Arc<Cluster>, plan: &Plan, control: &Control) -> Result<(), Error> {
    control.begin(Phase::Loading, plan.keys);
    let pipeline = (IN_FLIGHT_BYTES_MAX / plan.value_bytes).clamp(1, PIPELINE_MAX);
    let batch = Batch { operation: Operation::Write, pipeline, plan, control };
    let loaded = batch.spread(cluster, |_| true, |_| control.advance()).await;
    loaded.map_err(|error| Error::Request(Operation::Write, error))
}

/// Deletes every key that may have been written.
pub(crate) async fn delete(cluster: &Arc<Cluster>, plan: &Plan, control: &Control) -> Result<(), RequestError> {
    let keys = &cluster.keys;
    control.begin(Phase::Deleting, keys.written_count());
    let deleted = |key| {
        keys.mark_deleted(key);
        control.advance();
    };
    let batch = Batch { operation: Operation::Delete, pipeline: PIPELINE_MAX, plan, control };
    batch.spread(cluster, |key| keys.is_written(key), deleted).await
}

/// One operation on many keys.
pub(crate) struct Batch<'a> {
    pub operation: Operation,
    pub pipeline: u64,
    pub plan: &'a Plan,
    pub control: &'a Control,
}

impl Batch<'_> {
    /// Divides the keys that `wanted` selects among new clients, and waits for all of them.
    async fn spread(
        &self,
        cluster: &Arc<Cluster>,
        wanted: impl Fn(u64) -> bool,
        done: impl Fn(u64),
    ) -> Result<(), RequestError> {
        let (clients, wanted, done) = (self.plan.clients.min(CLIENTS_MAX), &wanted, &done);
        let shares = (0..clients).map(|number| async move {
            let mut client = Client::new(cluster.clone(), number as usize, self.plan.setup_timeout());
            let keys = (number..self.plan.keys).step_by(clients as usize).filter(|key| wanted(*key));
            self.run(&mut client, keys, |key, _| done(key)).await
        });
        join_all(shares).await.into_iter().collect()
    }

    /// Calls `done` with each key and whether it was found. It returns with no request in flight, so that no write can
    /// overtake a later delete. An interrupt stops everything but deletes.
    pub async fn run(
        &self,
        client: &mut Client,
        mut keys: impl Iterator<Item = u64>,
        mut done: impl FnMut(u64, bool),
    ) -> Result<(), RequestError> {
        let (mut retries, mut completions, mut fatal) = (Vec::new(), Vec::new(), None);
        let stall_limit = self.plan.setup_timeout() * STALL_TIMEOUTS;
        let mut last_success = Instant::now();
        loop {
            if client.in_flight() == 0 && !retries.is_empty() && fatal.is_none() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let is_stopped = fatal.is_some() || (self.operation != Operation::Delete && self.control.is_interrupted());
            // After a failure the pipeline drains, and the pause comes before it is filled again.
            let may_send = !is_stopped && (retries.is_empty() || client.in_flight() == 0);
            while may_send
                && client.in_flight() < self.pipeline
                && let Some(key) = retries.pop().or_else(|| keys.next())
            {
                client.send(Request::new(self.operation, key, Instant::now()));
            }
            if client.in_flight() == 0 {
                return fatal.map_or(Ok(()), Err);
            }
            client.receive(&mut completions).await;
            let now = Instant::now();
            for (request, result) in completions.drain(..) {
                match result {
                    Ok(is_found) => {
                        last_success = now;
                        done(request.key, is_found);
                    }
                    Err(error) if error.is_transient && now < last_success + stall_limit => retries.push(request.key),
                    Err(error) => fatal = fatal.or(Some(error)),
                }
            }
        }
    }
}
