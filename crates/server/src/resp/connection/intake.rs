//! Command intake: decodes a connection's input and runs its commands, as far as flow control allows.

use super::export::PendingExport;
use super::{BUFFER_KEEP_BYTES, Connection, OUTPUT_PAUSE_BYTES, READ_BYTES, ReplyOptions, trace};
use bytes::BytesMut;
use command::{Args, Fault};
use gateway::{Action, Context, Outcome};
use node::LARGE_BYTES;
use protocol::resp::peek_requests;
use stdx::{Mono, WallMs};

/// The most reads that one connection may have in flight. Their replies may be large, and are buffered until earlier
/// ones are written.
const READS_IN_FLIGHT_MAX: usize = 64;
/// The keys of so many pipelined reads are prefetched together.
const PREFETCH_COMMANDS: usize = 32;
/// Less input cannot hold enough commands for that.
const PREFETCH_BYTES_MIN: usize = 80;

impl Connection {
    /// Whether another command may be taken from the input.
    pub(super) fn may_take(&self) -> bool {
        self.awaiting_in_flight.is_none() && self.admitted.is_none() && self.can_run()
    }

    /// Whether another command may run.
    fn can_run(&self) -> bool {
        !self.closing
            && self.paused.is_none()
            && self.delayed.is_none()
            && self.awaiting_audit.is_none()
            && self.login.is_none()
            && self.gathering.is_none()
            && (self.pipeline.is_empty() || !self.state.is_state_change_pending())
            && self.pipeline.blocked().is_none()
            && self.pipeline.len() < self.node.config.limits.connection_queue
            && self.pipeline.reads() < if self.had_large_reply { 1 } else { READS_IN_FLIGHT_MAX }
            && !self.pipeline.has_long_read()
            && (self.in_flight_bytes < LARGE_BYTES || !self.memory.budget().is_exhausted())
            && self.may_encode()
            && self.pipeline.ready_bytes() < OUTPUT_PAUSE_BYTES
            && !self.pipeline.has_stale_path(&self.table, self.node.id)
    }

    /// Runs commands from the input. Returns whether there were any.
    pub(super) fn run_commands(&mut self) -> bool {
        let is_due =
            self.admitted.is_some() || (self.awaiting_in_flight.is_some() && self.state.has_nothing_in_flight());
        let resumes = is_due && self.can_run();
        if !resumes && (self.input.is_empty() || !self.may_take()) {
            return false;
        }
        let received = self.input.len();
        let (now, wall) = self.refresh();
        self.decoder.limit_words(self.node.gateway.settings.bulk_limit());
        let mut any = resumes;
        if let Some(args) = self.admitted.take().or_else(|| self.awaiting_in_flight.take()) {
            self.command(args, now, wall);
        }
        for taken in 0.. {
            if !self.may_take() {
                break;
            }
            let is_unauthenticated = self.state.is_unauthenticated(&self.node.gateway);
            if taken % PREFETCH_COMMANDS == 0 && self.input.len() >= PREFETCH_BYTES_MIN && !is_unauthenticated {
                let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
                self.state.prefetch(peek_requests(&self.input).take(PREFETCH_COMMANDS), cx);
            }
            self.decoder.distrust(is_unauthenticated);
            match self.decoder.decode(&mut self.input) {
                Ok(None) => break,
                Ok(Some(args)) => {
                    any = true;
                    self.command(args, now, wall);
                }
                Err(error) => {
                    self.closing = true;
                    tracing::debug!(client = self.client.id, %error, "protocol error");
                    if let Some(reply) = error.reply() {
                        self.node.gateway.stats.reply(&reply);
                        self.reply(reply, Vec::new(), ReplyOptions::plain(self.version()));
                    }
                }
            }
        }
        let kept_max = if self.input.is_empty() { BUFFER_KEEP_BYTES } else { READ_BYTES };
        if received - self.input.len() > kept_max {
            // The rest shares its allocation with a large request, and would keep that in memory.
            self.input = BytesMut::from(&self.input[..]);
        }
        self.end_batch(wall);
        self.submit();
        any
    }

    pub(super) fn command(&mut self, args: Args, now: Mono, wall: WallMs) {
        if self.draining {
            let hangs_up = self.closes_when_unavailable();
            self.closing |= hangs_up;
            return self.reply(
                Fault::ShuttingDown.into(),
                Vec::new(),
                ReplyOptions { hangs_up, ..ReplyOptions::plain(self.version()) },
            );
        }
        if let Some(is_drawn) = self.wants_trace() {
            return self.traced_command(args, is_drawn, now, wall);
        }
        let outcome = self.state.command(args, Context { gateway: &self.node.gateway, table: &self.table, now, wall });
        self.carry_out(outcome, None, now, wall);
    }

    pub(super) fn carry_out(&mut self, outcome: Outcome, mark: Option<Box<trace::Mark>>, now: Mono, wall: WallMs) {
        let Outcome { action, call, clock, deferred, mute, close } = outcome;
        self.closing |= close;
        if clock {
            self.end_batch(wall);
        }
        let options = ReplyOptions {
            version: self.version(),
            mute,
            call,
            request_bytes: 0,
            is_sampled: false,
            hangs_up: false,
            mark,
        };
        match action {
            Action::Reply(reply) => return self.reply(reply, deferred, options),
            Action::Paused(command) => return self.pause(command, now),
            Action::Delayed(args, until) => return self.delay(args, until, now),
            Action::AwaitInFlight(args) => return self.awaiting_in_flight = Some(args),
            Action::AwaitAudit(args, ticket) => return self.await_audit(args, ticket),
            Action::Authenticate(attempt) => return self.begin_login(attempt),
            Action::Export(request) => {
                return self.export = Some(Box::new(PendingExport { request, call: options.call }));
            }
            Action::Long(read) => self.read_long(read, options),
            Action::Dispatch(request, finish) => self.dispatch(request, Some(finish), options, now, wall),
            Action::Fetch(request) => self.dispatch(request, None, options, now, wall),
            Action::FanOut(requests, finish) => self.fan_out(requests, finish, options, now, wall),
        }
        self.pipeline.attach_deferred(deferred);
    }
}
