//! Command intake: decodes a connection's input and runs its commands, as far as flow control allows.

use super::export::PendingExport;
use super::wait::Wait;
use super::{BUFFER_KEEP_BYTES, Connection, Effect, Notice, OUTPUT_PAUSE_BYTES, READ_BYTES, ReplyOptions, Shell};
use bytes::BytesMut;
use command::{Command, Fault, Parsed};
use gateway::{Action, Context, Finish, Outcome};
use node::{LARGE_BYTES, RunReader};
use stdx::{Mono, WallMs};

/// The most reads that one connection may have in flight. Their replies may be large, and are buffered until earlier
/// ones are written.
const READS_IN_FLIGHT_MAX: usize = 64;
/// The input that is buffered while a command is blocked or paused. The socket is read only to notice a disconnect.
const INPUT_AHEAD_BYTES: usize = 64 * 1024;
/// The most buffer space reserved at once for an incoming argument, so that a claimed length alone takes little memory.
const RESERVE_BYTES_MAX: usize = 1024 * 1024;

impl<S: Shell> Connection<S> {
    /// Whether the driver should read. A closing connection is never read again, and one at its limits is read later.
    #[inline]
    pub fn wants_input(&self) -> bool {
        (self.awaits_eof() && self.input.len() < INPUT_AHEAD_BYTES) || (self.may_take() && !self.admission.is_waiting())
    }

    /// Whether a command is blocked or paused, so that the end of the stream matters before the input in front of it.
    #[inline]
    pub fn awaits_eof(&self) -> bool {
        self.is_blocked() && !self.is_closing() && !self.is_abandoned
    }

    /// Whether a blocking command has so much input behind it that only reading ahead shows a disconnect.
    #[inline]
    pub fn is_backed_up(&self) -> bool {
        self.input.len() >= INPUT_AHEAD_BYTES && self.pipeline.blocked().is_some()
    }

    /// Whether the driver should read and keep the input. While commands wait for the client to read, the client may be
    /// waiting to write.
    pub fn wants_read_ahead(&self) -> bool {
        let is_stalled = !self.may_encode() || self.is_backed_up();
        is_stalled && !self.is_closing() && !self.state.is_unauthenticated(self.shell.gateway())
    }

    /// Takes bytes from the client.
    #[inline]
    pub fn receive(&mut self, bytes: &[u8]) {
        let reserved_max = if self.admission.is_reserved() { usize::MAX } else { RESERVE_BYTES_MAX };
        let wanted = self.decoder.bytes_wanted(&self.input).min(reserved_max);
        if wanted > bytes.len() {
            self.input.reserve(wanted);
        }
        self.input.extend_from_slice(bytes);
        self.activity.received += bytes.len() as u64;
    }

    /// Whether another command may be taken from the input.
    #[inline]
    fn may_take(&self) -> bool {
        self.wait.is_none() && self.can_run()
    }

    /// Whether flow control lets another command run.
    #[inline]
    pub(super) fn can_run(&self) -> bool {
        self.can_continue() && (self.pipeline.is_empty() || !self.pipeline.has_stale_path(&self.table, self.node))
    }

    /// The same within a batch. Its requests are submitted together, so only a path to a replica that does not lead is checked again.
    #[inline(always)]
    fn can_continue(&self) -> bool {
        !self.is_closing()
            && self.gathering.is_none()
            && self.may_encode()
            && (self.pipeline.is_empty() || self.pipeline_takes_more())
    }

    fn pipeline_takes_more(&self) -> bool {
        !self.state.is_state_change_pending()
            && !self.in_flight.has_failed
            && self.pipeline.blocked().is_none()
            && self.pipeline.len() < self.options.pending_commands_max.min(self.state.tenant_window())
            && self.pipeline.reads() < if self.in_flight.had_large_reply { 1 } else { READS_IN_FLIGHT_MAX }
            && !self.pipeline.has_long_read()
            && (self.in_flight.bytes < LARGE_BYTES || !self.memory.budget().is_exhausted())
            && self.pipeline.ready_bytes() < OUTPUT_PAUSE_BYTES
            && !(self.pipeline.may_have_replica_path() && self.pipeline.has_stale_path(&self.table, self.node))
    }

    /// Whether it has received a command that has not run yet, or a part of one.
    pub fn has_commands_left(&self) -> bool {
        !(self.wait.is_none() && self.run.is_empty() && self.input.is_empty())
    }

    /// Runs commands from the input. Returns whether there were any.
    pub(super) fn run_commands(&mut self) -> bool {
        let due = if self.wait.is_none() { None } else { self.take_due_command() };
        if due.is_none() && ((self.input.is_empty() && self.run.is_empty()) || !self.may_take()) {
            return false;
        }
        let received = self.input.len();
        let (now, wall) = self.refresh();
        self.decoder.limit_words(self.shell.gateway().settings.bulk_limit());
        let mut any = due.is_some();
        if let Some(args) = due {
            self.command(Command::checked(args), now, wall);
        }
        let table = self.table.clone();
        let mut reader = RunReader::new(&table);
        let mut may_take = self.may_take();
        while may_take && let Some(parsed) = self.run.pop().or_else(|| self.decode(&mut reader, now, wall)) {
            any = true;
            self.command_in_run(parsed, &mut reader, now, wall);
            may_take = self.wait.is_none() && self.can_continue();
        }
        reader.release();
        self.run.shrink();
        let kept_max = if self.input.is_empty() { BUFFER_KEEP_BYTES } else { READ_BYTES };
        if received - self.input.len() > kept_max {
            // The rest shares its allocation with a large request, and would keep that in memory.
            self.input = BytesMut::from(&self.input[..]);
        }
        let tally = self.state.tally();
        tally.pipeline_depth = tally.pipeline_depth.max(self.pipeline.len());
        self.end_batch(wall);
        self.shell.submit();
        any
    }

    /// Decodes the next run, or else one request of any kind, and returns the first command.
    #[inline(never)]
    fn decode(&mut self, reader: &mut RunReader<'_>, now: Mono, wall: WallMs) -> Option<Parsed> {
        reader.release();
        if self.input.is_empty() {
            return None;
        }
        self.decoder.distrust(self.state.is_unauthenticated(self.shell.gateway()));
        let run = self.run.decode(&mut self.decoder, &mut self.input);
        self.state.begin_run(run, Context { gateway: self.shell.gateway(), table: &self.table, now, wall });
        if let Some(first) = self.run.pop() {
            return Some(first);
        }
        let error = match self.decoder.decode(&mut self.input) {
            Ok(args) => return args.map(Command::checked),
            Err(error) => error,
        };
        self.begin_closing();
        self.shell.notify(Notice::ProtocolError(self.client.id, &error));
        if let Some(reply) = error.reply() {
            self.shell.gateway().stats.reply(&reply);
            self.reply(reply, None, ReplyOptions::plain(self.version()));
        }
        None
    }

    /// Runs a command that has waited.
    pub(super) fn command(&mut self, parsed: Parsed, now: Mono, wall: WallMs) {
        let table = self.table.clone();
        self.command_in_run(parsed, &mut RunReader::new(&table), now, wall);
    }

    #[inline(always)]
    fn command_in_run(&mut self, parsed: Parsed, reader: &mut RunReader<'_>, now: Mono, wall: WallMs) {
        if self.drain_until.is_some() {
            return self.refuse_while_draining();
        }
        if self.shell.intercepts(&self.state) {
            reader.release();
            return self.intercepted_command(parsed, now, wall);
        }
        let cx = Context { gateway: self.shell.gateway(), table: &self.table, now, wall };
        let outcome = self.state.submit_in_run(parsed, reader, cx);
        self.carry_out(outcome, None, now, wall);
    }

    #[cold]
    fn refuse_while_draining(&mut self) {
        let hangs_up = self.closes_when_unavailable();
        if hangs_up {
            self.begin_closing();
        }
        let options = ReplyOptions { hangs_up, ..ReplyOptions::plain(self.version()) };
        self.reply(Fault::ShuttingDown.into(), None, options);
    }

    #[cold]
    fn intercepted_command(&mut self, parsed: Parsed, now: Mono, wall: WallMs) {
        // Earlier commands of the batch are timed on their own.
        self.end_batch(wall);
        let cx = Context { gateway: self.shell.gateway(), table: &self.table, now, wall };
        let (outcome, mark) = self.shell.intercept(&mut self.state, parsed, cx);
        self.carry_out(outcome, mark, now, wall);
    }

    #[inline(always)]
    pub(super) fn carry_out(&mut self, outcome: Outcome, mark: Option<Box<S::Mark>>, now: Mono, wall: WallMs) {
        if outcome.close {
            self.begin_closing();
        }
        if outcome.clock {
            self.end_batch(wall);
        }
        let version = self.version();
        match outcome {
            Outcome { action: Action::Reply(reply), deferred, call: None, mute, .. } if mark.is_none() => {
                self.reply(reply, deferred, ReplyOptions { mute, ..ReplyOptions::plain(version) })
            }
            Outcome { action: Action::Dispatch(request, finish), deferred: None, call, mute, .. } => {
                let options = ReplyOptions { mute, call, mark, ..ReplyOptions::plain(version) };
                self.dispatch(request, Some(finish), options, now, wall)
            }
            outcome => self.carry_out_any(outcome, mark, now, wall),
        }
    }

    /// Apart from `carry_out`, which is inlined into the loop over a run.
    #[inline(never)]
    fn carry_out_any(&mut self, outcome: Outcome, mark: Option<Box<S::Mark>>, now: Mono, wall: WallMs) {
        let Outcome { action, call, deferred, mute, .. } = outcome;
        let options = ReplyOptions { mute, call, mark, ..ReplyOptions::plain(self.version()) };
        match action {
            Action::Reply(reply) => return self.reply(reply, deferred, options),
            Action::Paused(command) => return self.begin_wait(Wait::Pause(command)),
            Action::Delayed(args, until) => return self.begin_wait(Wait::Delay(args, until)),
            Action::AwaitInFlight(args) => return self.begin_wait(Wait::InFlight(args)),
            Action::AwaitValidation(validation) => {
                let (args, requests) = *validation;
                self.fan_out(requests, Finish::Validation, ReplyOptions { mute: true, ..options }, now, wall);
                return self.begin_wait(Wait::InFlight(args));
            }
            Action::AwaitFlush(flush) => return self.await_flush(flush.0, flush.1),
            Action::AwaitAudit(args, ticket) => {
                self.effects.push(Effect::AwaitAudit(ticket));
                return self.begin_wait(Wait::Audit(args));
            }
            Action::Authenticate(attempt) => return self.begin_login(attempt),
            Action::Export(request) => {
                return self.export = Some(Box::new(PendingExport { request: *request, call: options.call }));
            }
            Action::Long(read) => self.read_long(read, options),
            Action::Dispatch(request, finish) => self.dispatch(request, Some(finish), options, now, wall),
            Action::Fetch(request) => self.dispatch(request, None, options, now, wall),
            Action::FanOut(requests, finish) => self.fan_out(requests, *finish, options, now, wall),
        }
        if let Some(deferred) = deferred {
            self.pipeline.attach_deferred(deferred);
        }
    }
}
