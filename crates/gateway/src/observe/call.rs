//! Statistics and timing of one command, from its start until its reply is available.

mod trace;

use super::latency::Sample;
use super::redact::redacted;
use super::slow_log::{SlowCall, trimmed};
use crate::audit::CallAudit;
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::{Gateway, Settings};
use cluster::Work;
use command::{Args, Command, Flag, Reply, Spec};
use std::time::Duration;
use stdx::{Mono, WallMs};

/// An upper estimate of a fast command's run time. Its arguments are kept for the slow log only if the threshold is
/// lower, or if the command is not answered at once.
const FAST_US: u64 = 1_000;

/// A command in progress.
#[derive(Debug)]
pub struct Call {
    spec: &'static Spec,
    since: Mono,
    /// The arguments, if the slow log may need them.
    words: Option<Args>,
    /// The commands of an EXEC, in order.
    inner: Vec<&'static Spec>,
    /// A blocking command. Its duration says nothing about the node, and is recorded as 0.
    may_block: bool,
    /// The events to record with the reply.
    pub(crate) audit: Option<Box<CallAudit>>,
}

impl Call {
    fn new(spec: &'static Spec, since: Mono) -> Call {
        Call { spec, since, words: None, inner: Vec::new(), may_block: false, audit: None }
    }

    /// Records the commands that an `EXEC` runs.
    pub(crate) fn set_inner(&mut self, inner: Vec<&'static Spec>) {
        self.inner = inner;
    }
}

/// The commands answered locally since the clock was last read.
#[derive(Debug, Default)]
pub struct TimingBatch {
    since: Mono,
    count: u64,
    specs: smallvec::SmallVec<[(&'static Spec, u64); 4]>,
    words: Vec<(&'static Spec, Args)>,
}

impl TimingBatch {
    fn add(&mut self, call: Call) {
        if self.count == 0 {
            self.since = self.since.max(call.since);
        }
        self.count += 1;
        match self.specs.iter_mut().find(|(spec, _)| *spec == call.spec) {
            Some((_, n)) => *n += 1,
            None => self.specs.push((call.spec, 1)),
        }
        if let Some(words) = call.words {
            self.words.push((call.spec, words));
        }
    }
}

fn keeps_args(spec: &Spec, settings: &Settings) -> bool {
    let wanted = settings.slower_than_us().is_some_and(|us| us < FAST_US || !spec.flags.has(Flag::Fast));
    wanted && !spec.flags.has(Flag::SkipSlowlog)
}

impl ConnectionState {
    /// Starts the call of a parsed command.
    pub(crate) fn begin_call(&mut self, command: &Command, cx: Context<'_>) {
        let mut call = Call::new(command.spec, cx.now);
        call.may_block = command.may_wait();
        if keeps_args(command.spec, &cx.gateway.settings) {
            call.words = Some(command.args.clone());
        }
        self.local_stats.begin_call(command.spec);
        // Monitors see a transaction's commands when `EXEC` runs them.
        if self.queue.is_none() && command.spec.name != "exec" {
            self.feed_monitors(command, cx);
        }
        self.call = Some(call);
    }

    /// Starts the call of a command that is rejected before it runs. `spec` is `None` for an unknown command.
    pub(crate) fn reject_call(&mut self, spec: Option<&'static Spec>, cx: Context<'_>) {
        self.refused = true;
        self.call = spec.map(|spec| Call::new(spec, cx.now));
    }

    /// Keeps the arguments of a command that is not answered at once: even a fast one may be slow to come back.
    pub(crate) fn keep_args_for_slow_log(&mut self, work: &Work, cx: Context<'_>) {
        if let Work::Single(command) | Work::Blocking { command, .. } = work
            && let Some(call) = &mut self.call
            && call.words.is_none()
            && cx.gateway.settings.slower_than_us().is_some()
            && !command.spec.flags.has(Flag::SkipSlowlog)
        {
            call.words = Some(command.args.clone());
        }
    }

    /// Counts a command that was answered at once. Returns whether it may have been slow enough to read the clock for.
    pub(crate) fn record_local_reply(&mut self, reply: &Reply, cx: Context<'_>) -> bool {
        let refused = std::mem::take(&mut self.refused);
        let Some(mut call) = self.call.take() else {
            cx.gateway.stats.reply(reply);
            if refused {
                self.meter_error(None, reply, cx.gateway);
                self.meter_refusal(None, Duration::ZERO, cx.gateway);
            }
            return false;
        };
        self.count(&mut call, reply, refused, cx.gateway);
        if refused {
            self.meter_refusal(Some(call.spec), Duration::ZERO, cx.gateway);
            return false;
        }
        let settings = &cx.gateway.settings;
        let matters = !call.spec.flags.has(Flag::Fast) || settings.slower_than_us().is_some_and(|us| us < FAST_US);
        self.batch.add(call);
        matters
    }

    /// Whether commands were answered locally since the clock was last read.
    #[must_use]
    pub fn has_untimed_calls(&self) -> bool {
        self.batch.count > 0
    }

    /// Divides the time since the last clock reading equally among the commands that were answered in it.
    pub fn end_batch(&mut self, now: Mono, wall: WallMs, gateway: &Gateway) {
        if self.batch.count == 0 {
            return;
        }
        let share = u64::try_from(now.since(self.batch.since).as_nanos()).unwrap_or(u64::MAX) / self.batch.count;
        for (spec, n) in std::mem::take(&mut self.batch.specs) {
            self.record_duration(spec, share, n, wall, gateway);
        }
        if is_slow(share, gateway) {
            for (spec, words) in std::mem::take(&mut self.batch.words) {
                self.log_slow(spec, words, share, wall, gateway);
            }
        }
        self.batch.words.clear();
        (self.batch.count, self.batch.since) = (0, now);
    }

    /// Records the reply of a command that was sent to shards. `refused` means that the cluster rejected it before it
    /// ran.
    pub fn finish_call(
        &mut self,
        mut call: Call,
        reply: &Reply,
        refused: bool,
        now: Mono,
        wall: WallMs,
        gateway: &Gateway,
    ) {
        self.count(&mut call, reply, refused, gateway);
        if refused {
            let waited = if call.may_block { Duration::ZERO } else { now.since(call.since) };
            return self.meter_refusal(Some(call.spec), waited, gateway);
        }
        let took = if call.may_block { 0 } else { u64::try_from(now.since(call.since).as_nanos()).unwrap_or(u64::MAX) };
        self.record_duration(call.spec, took, 1, wall, gateway);
        if let Some(words) = call.words
            && is_slow(took, gateway)
        {
            self.log_slow(call.spec, words, took, wall, gateway);
        }
    }

    fn count(&mut self, call: &mut Call, reply: &Reply, refused: bool, gateway: &Gateway) {
        if let Some(audit) = call.audit.take() {
            audit.finish(reply, refused);
        }
        gateway.stats.reply(reply);
        self.meter_error(Some(call.spec), reply, gateway);
        if refused {
            self.local_stats.rejected(call.spec);
            return;
        }
        self.local_stats.called(call.spec, reply.is_error());
        if let Reply::Array(items) = reply {
            for (spec, item) in call.inner.iter().zip(items) {
                gateway.stats.reply(item);
                self.local_stats.called(spec, item.is_error());
            }
        }
    }

    fn record_duration(&mut self, spec: &'static Spec, nanos: u64, n: u64, wall: WallMs, gateway: &Gateway) {
        self.local_stats.record_duration(spec, nanos, n);
        let took_ms = nanos / 1_000_000;
        if gateway.settings.latency_threshold_ms().is_some_and(|ms| took_ms >= ms) {
            let event = if spec.flags.has(Flag::Fast) { "fast-command" } else { "command" };
            gateway.latency.add(event, Sample { at_s: wall.0 / 1000, took_ms });
        }
    }

    fn log_slow(&self, spec: &'static Spec, words: Args, nanos: u64, wall: WallMs, gateway: &Gateway) {
        let call = SlowCall {
            id: 0,
            at_s: wall.0 / 1000,
            took_us: nanos / 1000,
            words: trimmed(&redacted(spec, words)),
            addr: gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.addr.clone()),
            name: self.profile.name.clone(),
        };
        self.namespace_state.slow_log.add(call, gateway.settings.slow_log_len());
    }
}

fn is_slow(nanos: u64, gateway: &Gateway) -> bool {
    gateway.settings.slower_than_us().is_some_and(|us| nanos / 1000 >= us)
}
