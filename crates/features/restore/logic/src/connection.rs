//! Calls to the cluster: choosing a node, retrying through failovers, and keeping the restore from timing out.

use crate::{Control, Error, Target};
use api::http::HttpError;
use api::{BeginRestore, BegunRestore, ClientError, ErrorCode, Operation, Restore};
use cluster::ClusterMap;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};
use stdx::Backoff;

/// The pause before a retry doubles from the first of these to the second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_secs(1));
/// How soon an interruption is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time between two renewals, which also refresh the shards' leaders.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// A restore is renewed at least this often within its timeout.
const RENEWALS_PER_TIMEOUT: u32 = 5;
/// How long a new restore waits, beyond the timeout, for one that was killed just before.
const TIMEOUT_SLACK: Duration = Duration::from_secs(5);

/// The nodes of the target cluster.
pub struct Connection<'a> {
    /// The node that the user named.
    entry: &'a dyn Target,
    /// The addresses in the cluster map, by node, until they are tried.
    advertised: Mutex<BTreeMap<u64, String>>,
    /// Those of them at which this very restore was seen. From here, an address may be unreachable or lead to another cluster.
    verified: Mutex<BTreeMap<u64, Arc<dyn Target>>>,
    /// Which node takes the calls that are for no leader: 0 is `entry`, and the others follow.
    turn: AtomicUsize,
    leaders: Mutex<BTreeMap<u32, u64>>,
    is_cancelled: Mutex<bool>,
    timeout: Duration,
    control: &'a Control,
}

/// Whether the same call may succeed later, or on another node.
fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Api(error) => error.retryable || error.code.status() == 503,
        ClientError::Http(error) => matches!(error, HttpError::Timeout | HttpError::Connection(_)),
        // A proxy in front of the nodes.
        ClientError::Status(response) => (502..=504).contains(&response.code),
        ClientError::Body(_) => false,
    }
}

impl<'a> Connection<'a> {
    /// `map` is the cluster map of `entry`.
    pub fn new(entry: &'a dyn Target, map: &ClusterMap, timeout: Duration, control: &'a Control) -> Connection<'a> {
        let advertised = Mutex::new(map.nodes.iter().map(|(id, node)| (*id, node.http.clone())).collect());
        let (verified, leaders, is_cancelled) = Default::default();
        Connection { entry, advertised, verified, turn: AtomicUsize::new(0), leaders, is_cancelled, timeout, control }
    }

    /// Calls the leader of `shard` if that is known, or else any node, until the call succeeds or the timeout has passed.
    pub fn call<T>(
        &self,
        shard: Option<u32>,
        call: impl Fn(&dyn Target) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        self.call_within(self.timeout, shard, call)
    }

    fn call_within<T>(
        &self,
        limit: Duration,
        shard: Option<u32>,
        call: impl Fn(&dyn Target) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let (mut failing_since, mut backoff) = (None, BACKOFF);
        loop {
            self.control.check()?;
            match self.attempt(shard.filter(|_| failing_since.is_none()), &call) {
                Err(error)
                    if is_transient(&error) && failing_since.get_or_insert_with(Instant::now).elapsed() < limit =>
                {
                    self.control.set_waiting_for(Some(error.to_string()));
                    thread::sleep(backoff.next_pause());
                }
                result => {
                    if failing_since.is_some() {
                        self.control.set_waiting_for(None);
                    }
                    return Ok(result?);
                }
            }
        }
    }

    fn attempt<T>(
        &self,
        shard: Option<u32>,
        call: impl Fn(&dyn Target) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let leader = shard.and_then(|shard| self.leaders.lock().get(&shard).copied());
        if let Some(client) = leader.and_then(|node| self.verified.lock().get(&node).cloned()) {
            return call(&*client);
        }
        let turn = self.turn.load(Relaxed);
        let other = {
            let verified = self.verified.lock();
            (turn % (verified.len() + 1)).checked_sub(1).and_then(|at| verified.values().nth(at).cloned())
        };
        call(other.as_deref().unwrap_or(self.entry)).inspect_err(|_| self.turn.store(turn + 1, Relaxed))
    }

    /// Calls an operation of a standby or a drill on any node.
    pub fn post<T: DeserializeOwned>(
        &self,
        operation: Operation,
        id: Option<u32>,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let body = serde_json::json!(body);
        let answer = self.call(None, |client| client.post(operation, id, &body))?;
        Ok(serde_json::from_value(answer).map_err(|error| ClientError::Body(error.to_string()))?)
    }

    /// Describes a restore, and refreshes its shards' leaders.
    pub fn renew(&self, id: u32) -> Result<Restore, Error> {
        let renewed = self.call(None, |client| client.renew_restore(id, self.timeout / RENEWALS_PER_TIMEOUT));
        renewed.inspect(|restore| self.note_leaders(restore))
    }

    /// Begins the restore. It waits for another one that has one of its namespaces, because that may have been killed.
    pub fn begin(&self, request: &BeginRestore) -> Result<BegunRestore, Error> {
        self.call_within(self.timeout + TIMEOUT_SLACK, None, |client| client.begin_restore(request))
    }

    /// Waits until the hidden shards can be loaded, and finds the nodes that can be reached.
    pub fn await_shards(&self, begun: &Restore) -> Result<Restore, Error> {
        let restore = self.call(None, |client| match client.renew_restore(begun.id, self.timeout)? {
            restore if restore.ready => Ok(restore),
            _ => Err(api::Error::new(ErrorCode::Unavailable, "the new shards have no leaders yet").into()),
        })?;
        self.note_leaders(&restore);
        let untried = std::mem::take(&mut *self.advertised.lock());
        thread::scope(|scope| {
            for (node, address) in &untried {
                scope.spawn(|| {
                    if let Some(client) = self.entry.peer(address, begun.request_id) {
                        self.verified.lock().insert(*node, client);
                    }
                });
            }
        });
        Ok(restore)
    }

    /// Renews the restore until the sender of `ended` is dropped. If it has ended on the cluster, the next part finds out.
    ///
    /// An interrupted restore is cancelled from here, because its own thread may be waiting for the store.
    pub fn keep_alive(&self, id: u32, ended: &Receiver<()>) {
        let (patience, mut renewed_at) = (self.timeout / RENEWALS_PER_TIMEOUT, Instant::now());
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if self.control.check().is_err() {
                self.cancel(id);
                return;
            }
            if renewed_at.elapsed() >= RENEW_INTERVAL.min(patience)
                && let Ok(restore) = self.attempt(None, |client| client.renew_restore(id, patience))
            {
                renewed_at = Instant::now();
                self.note_leaders(&restore);
            }
        }
    }

    fn note_leaders(&self, restore: &Restore) {
        *self.leaders.lock() = restore.shards.iter().filter_map(|shard| Some((shard.id, shard.leader?))).collect();
    }

    /// Cancels the restore, with one more attempt in case a node is down. Returns whether the cluster has confirmed that.
    pub fn cancel(&self, id: u32) -> bool {
        let mut is_cancelled = self.is_cancelled.lock();
        let attempt = || self.attempt(None, |client| client.cancel_restore(id));
        let with_retry = || attempt().or_else(|error| if is_transient(&error) { attempt() } else { Err(error) });
        *is_cancelled = *is_cancelled || with_retry().is_ok();
        *is_cancelled
    }
}
