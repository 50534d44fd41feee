//! Where a Redis connection reports to the node's request metrics and hot spots.
//!
//! Durations wait in the connection's `LocalStats`, so a batch of equal commands is recorded once. Errors are recorded at once.

use super::LocalStats;
use crate::Gateway;
use crate::metrics::{ErrorKind, Protocol, RequestScope, SampledKey, UNKNOWN_COMMAND};
use crate::redis::requester::Requester;
use bytes::Bytes;
use command::{COMMAND_COUNT, Flag, Reply, Spec};
use std::time::Duration;
use stdx::ShardId;

/// The number and name of a command in its scope. All unknown commands share the last number.
fn command(spec: Option<&'static Spec>) -> (usize, impl FnOnce() -> String) {
    let name = move || spec.map_or(UNKNOWN_COMMAND, |spec| spec.name).to_owned();
    (spec.map_or(COMMAND_COUNT, |spec| spec.id.index()), name)
}

impl LocalStats {
    /// Moves the connection's counts and durations into the node's statistics and request metrics.
    pub(crate) fn report(&mut self, who: &Requester, gateway: &Gateway) {
        let durations = self.durations();
        if !durations.is_empty()
            && let Some(scope) = request_scope(who, gateway)
        {
            durations.iter().for_each(|(spec, nanos, n)| scope.record(command(Some(spec)), *nanos, *n));
        }
        self.flush(&gateway.stats, gateway.settings.tracks_latency());
    }

    /// Offers a request to the sample of hot spots.
    #[inline(always)]
    pub(crate) fn sample_hot<'a>(
        &mut self,
        shard: ShardId,
        db: u16,
        key: impl FnOnce() -> Option<&'a Bytes>,
        gateway: &Gateway,
    ) {
        if let Some(weight) = gateway.hot.draw(&mut self.hot_random) {
            gateway.hot.add(shard, key().map(|key| SampledKey::new(shard, db, key)), weight);
        }
    }
}

/// Counts `reply` if it is an error.
#[inline]
pub(super) fn meter_error(who: &Requester, spec: Option<&'static Spec>, reply: &Reply, gateway: &Gateway) {
    if let Reply::Error(line) = reply
        && let Some(scope) = request_scope(who, gateway)
    {
        scope.record_error(command(labelled(who, spec, gateway)), ErrorKind::of_line(line));
    }
}

/// Counts a command that did not run. Such a command has no duration in `LocalStats`.
#[cold]
pub(super) fn meter_refusal(who: &Requester, spec: Option<&'static Spec>, waited: Duration, gateway: &Gateway) {
    if let Some(scope) = request_scope(who, gateway) {
        scope.record(command(labelled(who, spec, gateway)), waited.as_nanos() as u64, 1);
    }
}

/// A client that has not logged in must not use up the series of a namespace.
fn labelled(who: &Requester, spec: Option<&'static Spec>, gateway: &Gateway) -> Option<&'static Spec> {
    spec.filter(|spec| spec.flags.has(Flag::NoAuth) || !who.is_unauthenticated(gateway))
}

#[inline]
fn request_scope<'a>(who: &'a Requester, gateway: &'a Gateway) -> Option<&'a RequestScope> {
    let state = if who.namespace.state.name.is_empty() { &gateway.namespaces.outside } else { &who.namespace.state };
    state.requests.get_or_init(|| gateway.requests.scope(Protocol::Redis, &state.name, COMMAND_COUNT + 1)).as_ref()
}
