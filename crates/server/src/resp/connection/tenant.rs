//! A connection's duties as a tenant: waiting for a quota or a fair share, and sampling how long its requests wait for others.

use super::Connection;
use crate::trace::Hop;
use cluster::{Request, Work};
use command::{Args, Flag, Reply};
use gateway::{ConnectionState, Context};
use std::pin::Pin;
use std::task;
use stdx::Mono;
use tenancy::WAIT_SAMPLE_BYTES_MAX;
use tokio::time::Sleep;

/// A delayed command and its timer. The socket is not read meanwhile, which slows the client down.
pub(super) struct Delayed {
    args: Args,
    timer: Pin<Box<Sleep>>,
}

/// Whether a request takes no time of its own, so that its latency shows how long it has waited for others.
pub(super) fn is_quick(request: &Request, bytes: usize) -> bool {
    let Work::Single(command) = &request.work else { return false };
    let is_slow_read = command.spec.is_readonly() && !command.spec.flags.has(Flag::Fast);
    bytes <= WAIT_SAMPLE_BYTES_MAX && !is_slow_read && !request.work.may_take_long()
}

/// Counts a shard's reply. `sampled_since` is the start of a request whose latency is a sample.
#[inline]
pub(super) fn count_reply(
    state: &mut ConnectionState,
    reply: &Reply,
    hop: Hop,
    sampled_since: Option<Mono>,
    cx: Context<'_>,
) {
    let tenants = &cx.gateway.tenants;
    if let Some(since) = sampled_since.filter(|_| !reply.is_error() && reply.size_bytes() <= WAIT_SAMPLE_BYTES_MAX) {
        state.tally().sample_latency(cx.now.since(since), tenants.expected_latency());
    }
    if let Hop::Forwarded { node, .. } = hop
        && tenants.has_zones()
        && gateway::crosses_zones(&cx.table.map, node, cx.gateway.node)
    {
        state.tally().usage.bytes_between_zones += reply.size_bytes() as u64;
    }
}

impl Connection {
    pub(super) fn delay(&mut self, args: Args, until: Mono, now: Mono) {
        self.delayed = Some(Delayed { args, timer: Box::pin(tokio::time::sleep(until.since(now))) });
    }

    /// Whether the delayed command is due.
    pub(super) fn poll_delayed(&mut self, cx: &mut task::Context<'_>) -> bool {
        self.delayed.as_mut().is_some_and(|delayed| delayed.timer.as_mut().poll(cx).is_ready())
    }

    /// Lets the delayed command be submitted again, once the connection can run one.
    pub(super) fn end_delay(&mut self) {
        if let Some(Delayed { args, .. }) = self.delayed.take() {
            self.admitted = Some(args);
        }
    }
}
