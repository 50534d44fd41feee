//! Sampling a connection's commands, and handing the sampled and slow ones to the tracer.

use super::Connection;
use command::{Args, Command, Reply, Spec};
use gateway::{Action, Call, ConnectionState, Context};
use host::trace::{Details, Leg, Operation, Sampler, Sampling, TraceContext, redis_error_code, shown_key};
use host::{Node, clock};
use smallvec::smallvec;
use stdx::{Mono, WallMs};

/// The keys of one command that `telemetry.record_keys` shows.
const KEYS_MAX: usize = 8;

/// A connection's tracing state.
pub(super) struct Tracing {
    sampler: Sampler,
    records_keys: bool,
}

impl Tracing {
    pub(super) fn new(node: &Node) -> Tracing {
        let settings = &node.config.telemetry;
        Tracing { sampler: node.tracer.sampler(), records_keys: settings.records_keys && settings.collector.is_some() }
    }
}

/// What is noted before a command runs, if it is sampled or has a caller's context, or if keys are recorded.
#[derive(Debug, Default)]
pub(super) struct Mark {
    sampling: Sampling,
    query_text: Option<String>,
    /// The database that it ran on, which a later `SELECT` does not change.
    db: Option<u16>,
}

impl Mark {
    fn into_details(self, command: &'static Spec, state: &ConnectionState, error: Option<&'static str>) -> Details {
        let (namespace, db) = state.selected();
        let operation = Operation::Redis { command, db: self.db.unwrap_or(db) };
        Details { operation, namespace: namespace.to_owned(), error, query_text: self.query_text, legs: smallvec![] }
    }
}

impl Connection {
    /// `Some` if the next command must go through `traced_command`. It holds whether the ratio picked it.
    #[inline]
    pub(super) fn wants_trace(&mut self) -> Option<bool> {
        let is_drawn = self.tracing.sampler.draw();
        (is_drawn | self.tracing.records_keys | self.state.trace_parent().is_some()).then_some(is_drawn)
    }

    /// Runs a command as `command` does, and marks it or ends its trace.
    #[cold]
    pub(super) fn traced_command(&mut self, args: Args, is_drawn: bool, now: Mono, wall: WallMs) {
        let parsed = Command::checked(args.clone());
        let spec = parsed.as_ref().map_or_else(|refused| refused.spec, |command| Some(command.spec));
        let query_text = parsed.ok().filter(|_| self.tracing.records_keys).as_ref().and_then(query_text);
        let (parent, db) = (self.state.trace_parent().and_then(TraceContext::parse), self.state.selected().1);
        // Earlier commands of the batch are timed on their own.
        self.end_batch(wall);
        let start = clock::now();
        let outcome = self.state.command(args, Context { gateway: &self.node.gateway, table: &self.table, now, wall });

        let is_resubmitted = outcome.action.is_postponed();
        let sets_context = spec.is_some_and(|spec| spec.has(command::Trait::SetsTraceContext));
        // The context of a transaction is kept for its `EXEC`.
        if is_resubmitted || sets_context || self.state.is_in_transaction() {
            return self.carry_out(outcome, None, now, wall);
        }
        self.state.clear_trace_parent();
        let Some(spec) = spec else { return self.carry_out(outcome, None, now, wall) };
        let mark = Mark { sampling: self.node.tracer.decide(parent, is_drawn, now), query_text, db: Some(db) };
        let Action::Reply(reply) = &outcome.action else {
            return self.carry_out(outcome, Some(Box::new(mark)), now, wall);
        };
        let end = clock::now();
        let (sampling, details) = (mark.sampling, || mark.into_details(spec, &self.state, redis_error_code(reply)));
        self.node.tracer.finish(sampling, start, end, false, details);
        self.state.end_batch(end, wall, &self.node.gateway);
        self.carry_out(outcome, None, now, wall);
    }

    /// Reports the commands that were answered locally since the clock was last read, if they were slow together.
    #[inline]
    pub(super) fn trace_batch(&self, now: Mono) {
        if let Some((spec, start)) = self.state.untimed_call()
            && self.node.tracer.is_slow(start, now)
        {
            let details = || Mark::default().into_details(spec, &self.state, None);
            self.node.tracer.finish(Sampling::default(), start, now, false, details);
        }
    }
}

/// Reports a marked or slow command whose last answer has arrived.
#[cold]
pub(super) fn finish(
    node: &Node,
    state: &ConnectionState,
    call: &Call,
    mark: Option<Box<Mark>>,
    reply: &Reply,
    leg: Leg,
) {
    let mark = mark.map(|mark| *mark).unwrap_or_default();
    node.tracer.finish(mark.sampling, call.began(), leg.end, call.is_blocking(), || Details {
        legs: smallvec![leg],
        ..mark.into_details(call.command(), state, redis_error_code(reply))
    });
}

/// The command's name and its keys.
fn query_text(command: &Command) -> Option<String> {
    let keys: Vec<String> = command.keys().take(KEYS_MAX).map(|key| shown_key(key)).collect();
    (!keys.is_empty()).then(|| format!("{} {}", command.spec.display_name(), keys.join(" ")))
}
