//! The task of one Redis connection: reads and decodes commands, runs them, and writes the replies in order.
//!
//! The task wakes when the socket is readable or writable, or its mailbox has something. It then does all that it can:
//! it decodes the input, passes each command to the gateway, hands the batch's requests to each worker with one send,
//! and writes all replies with one call.
//!
//! Flow control: a connection is not read while its pending commands or unread replies are at their limits. That bounds
//! the memory of a client that never reads, until `sweep` closes it.

mod audit;
mod batch;
mod channel;
mod export;
mod gather;
mod hold;
mod login;
mod memory;
mod output;
mod paused;
mod requests;
mod script_order;
mod tenant;
mod trace;
mod unavailable;

pub use batch::{Batch, Replies, run_batch};
pub use channel::Channel;

use crate::clock;
use crate::mailbox::{Delivery, Mail, Mailbox, Waiter};
use crate::node::Node;
use bytes::BytesMut;
use cluster::Unblock;
use command::{Args, Fault, SessionId};
use export::PendingExport;
use gateway::{Action, Call, Client, ConnectionState, Context, Outcome, Pipeline, Port, Verdict};
use gather::{Answers, Gathering, WAIT_NUMBER};
use hold::Hold;
use login::PendingLogin;
use memory::Admission;
use node::{LARGE_BYTES, Reservation, RouteTable, Task};
use paused::Paused;
use protocol::resp::{Decoder, Version, peek_requests};
use script_order::ScriptOrder;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{self, Poll};
use std::time::Duration;
use stdx::{Mono, WallMs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};

/// Bytes read at once. The buffer belongs to the thread, so that an idle connection holds none.
const READ_BYTES: usize = 64 * 1024;
/// The most reads that one connection may have in flight. Their replies may be large, and are buffered until earlier
/// ones are written.
const READS_IN_FLIGHT_MAX: usize = 64;
/// With this many unwritten bytes, no command is run and no reply is encoded. The same limit applies separately to
/// replies that wait behind earlier ones, since a local reply may be much larger than its command.
const OUTPUT_PAUSE_BYTES: usize = 256 * 1024;
/// The input that is buffered while a command is blocked or paused. The socket is read only to notice a disconnect.
const INPUT_AHEAD_BYTES: usize = 64 * 1024;
/// Unwritten bytes that a connection may have even while the memory budget is exhausted.
const OUTPUT_FREE_BYTES: usize = 16 * 1024;
/// Capacity that an empty input or output buffer may keep between bursts. Every idle connection may hold both.
const BUFFER_KEEP_BYTES: usize = 4 * 1024;
/// The most buffer space reserved at once for an incoming argument, so that a claimed length alone takes little memory.
const RESERVE_BYTES_MAX: usize = 1024 * 1024;
/// The keys of so many pipelined reads are prefetched together.
const PREFETCH_COMMANDS: usize = 32;
/// Less input cannot hold enough commands for that.
const PREFETCH_BYTES_MIN: usize = 80;

/// After a batch of this size and duration, other connections and peer links run first. The runtime alone would let a
/// client that keeps sending have the thread for over a hundred batches.
const YIELD_BYTES: u64 = 4 * 1024;
const TIME_SLICE: Duration = Duration::from_micros(250);
/// How long commands are refused during a shutdown before the connection is closed.
const DRAIN_GRACE: Duration = Duration::from_millis(200);
/// How long the end of the stream may take to reach the client.
const LINGER: Duration = Duration::from_millis(200);

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Why the task woke up.
enum Event {
    Bytes(usize),
    Answers,
    /// Other nodes have answered a query.
    Gathered(Answers),
    /// Other nodes have the subscriber counts.
    Released,
    /// The mailbox has push messages.
    Pushes,
    /// The paused command is due to be checked again.
    Resumed,
    /// The delayed command is due.
    DelayOver,
    /// The wait for an audit record has ended.
    Audited,
    /// The credentials of a login were checked.
    Verdict(Verdict),
    /// The users changed.
    UsersChanged,
    /// `CLIENT UNBLOCK` for the blocking command with this number.
    Unblock(u64, Unblock),
    Writable,
    /// A large incoming request may continue (true), or timed out waiting for memory (false).
    Admitted(bool),
    /// The node is shutting down.
    Drain,
    /// The client's access was revoked, or it killed itself.
    CloseAfterReplies,
    /// `DRAIN_GRACE` has passed.
    GraceOver,
    Closed,
}

/// How a connection ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// The client closed it, or the final reply was written.
    Orderly,
    /// CLIENT KILL, a limit, or the end of the process.
    Killed,
    /// The socket failed.
    Failed,
}

/// How a reply is emitted and accounted for.
#[derive(Debug)]
struct ReplyOptions {
    /// The RESP version to encode it in.
    version: Version,
    /// `CLIENT REPLY`: the reply is discarded.
    mute: bool,
    /// The call, until its reply is available.
    call: Option<Call>,
    /// The size of the request while it is in flight.
    request_bytes: usize,
    /// Its latency shows whether the tenant waits for others.
    is_sampled: bool,
    /// The connection is closed in place of the reply.
    hangs_up: bool,
    /// Set on a request in flight that may be traced even if it is fast.
    mark: Option<Box<trace::Mark>>,
}

impl ReplyOptions {
    /// The options of a reply that is already complete and not muted.
    fn plain(version: Version) -> ReplyOptions {
        ReplyOptions {
            version,
            mute: false,
            call: None,
            request_bytes: 0,
            is_sampled: false,
            hangs_up: false,
            mark: None,
        }
    }
}

/// A connection being served.
pub struct Connection {
    node: Arc<Node>,
    stream: Channel,
    client: Arc<Client>,
    state: ConnectionState,
    mailbox: Arc<Mailbox>,
    table: Arc<RouteTable>,
    table_version: u64,
    decoder: Decoder,
    input: BytesMut,
    output: Vec<u8>,
    written: usize,
    pipeline: Pipeline<ReplyOptions>,
    deliveries: Vec<Delivery>,
    /// This batch's requests for each local worker; `dispatched` holds those for the dispatcher.
    local: Vec<Vec<Task<Waiter>>>,
    dispatched: Vec<Task<Waiter>>,
    last_command: &'static str,
    /// A command that waits for the end of a pause. Later commands stay in the input.
    paused: Option<Paused>,
    /// A command that waits for a quota or a fair share. Later commands stay in the input.
    delayed: Option<tenant::Delayed>,
    /// The same command after its delay.
    admitted: Option<Args>,
    /// A login that is being checked. Later commands stay in the input.
    login: Option<PendingLogin>,
    /// A command that waits until no request is in flight. Later commands stay in the input.
    awaiting_in_flight: Option<Args>,
    /// An admin command that waits for its audit record. Later commands stay in the input.
    awaiting_audit: Option<audit::AuditWait>,
    /// A reply that waits for other nodes. Later commands stay in the input.
    gathering: Option<Box<Gathering>>,
    hold: Option<Box<Hold>>,
    export: Option<Box<PendingExport>>,
    memory: Reservation,
    admission: Admission,
    tracing: trace::Tracing,
    /// The size of the requests in flight.
    in_flight_bytes: usize,
    /// Whether the latest reply was large. The next one may well be, so reads are sent one at a time.
    had_large_reply: bool,
    /// Whether the mailbox may hold push messages.
    has_pushes: bool,
    script_order: ScriptOrder,
    /// The number of the blocking command, as last published to the registry.
    blocked: Option<u64>,
    closing: bool,
    /// No further reply or push is written.
    has_hung_up: bool,
    /// The node is shutting down, so commands are refused.
    draining: bool,
    /// The timer that closes a draining connection.
    grace: Option<Pin<Box<tokio::time::Sleep>>>,
    received: u64,
    sent: u64,
    /// The bytes written since the connection was opened.
    position: u64,
    /// The position of the end of the latest reply that is larger than any argument. It is exempt from the limit on unread
    /// replies, which would otherwise make the longest strings unreadable.
    oversized_end: u64,
}

impl Connection {
    /// A connection that has read nothing yet.
    #[must_use]
    pub fn new(node: Arc<Node>, stream: Channel, client: Arc<Client>, mailbox: Arc<Mailbox>, port: Port) -> Connection {
        let state = ConnectionState::new(SessionId { node: node.id, client: client.id }, port);
        Connection {
            memory: node.memory.budget.reserve(0),
            awaiting_in_flight: None,
            awaiting_audit: None,
            gathering: None,
            hold: None,
            export: None,
            admission: Admission::Small,
            tracing: trace::Tracing::new(&node),
            in_flight_bytes: 0,
            had_large_reply: false,
            table_version: node.shared.version(),
            table: node.shared.table(),
            local: node.workers.iter().map(|_| Vec::new()).collect(),
            node,
            stream,
            client,
            state,
            mailbox,
            decoder: Decoder::new(),
            input: BytesMut::new(),
            output: Vec::new(),
            written: 0,
            pipeline: Pipeline::default(),
            deliveries: Vec::new(),
            dispatched: Vec::new(),
            last_command: "",
            paused: None,
            delayed: None,
            admitted: None,
            login: None,
            has_pushes: false,
            script_order: ScriptOrder::default(),
            blocked: None,
            closing: false,
            has_hung_up: false,
            draining: false,
            grace: None,
            received: 0,
            sent: 0,
            position: 0,
            oversized_end: 0,
        }
    }

    /// Serves until the connection ends. It borrows, because a future that owned the connection would hold it twice.
    pub async fn serve(&mut self) {
        self.present_certificate();
        let end = self.run().await;
        if let Some(export) = self.export.take().filter(|_| end == End::Orderly && !self.has_hung_up) {
            Box::pin(self.send_export(*export)).await;
        }
        tracing::debug!(client = self.client.id, orderly = end == End::Orderly, "connection closed");
        self.flush_stats();
        self.state.close_pushes(&self.node.gateway);
        self.unwatch_all();
        self.abandon_reads();
        self.end_wait(None, Unblock::Gone);
        if end == End::Orderly && self.closing {
            // Boxed, so that its buffer does not enlarge every connection's future.
            Box::pin(self.linger()).await;
        }
        self.node.gateway.clients.disconnect(self.client.id);
    }

    async fn run(&mut self) -> End {
        loop {
            let event = match poll_fn(|cx| self.poll_event(cx)).await {
                Ok(event) => event,
                Err(_) => return End::Failed,
            };
            let woke = tenant::begin_wake();
            match event {
                Event::Closed => return End::Killed,
                // The client of a blocked or paused command has gone.
                Event::Bytes(0) if self.is_blocked() => return End::Orderly,
                // The client may have closed only its sending half, so pending replies are still written.
                Event::Bytes(0) => self.closing = true,
                Event::Bytes(n) => self.received += n as u64,
                Event::Answers => self.take_answers(),
                Event::Gathered(answers) => self.gathered(answers),
                Event::Released => self.release_output(),
                Event::Unblock(number, how) => self.end_wait(Some(number), how),
                Event::Pushes => self.has_pushes = true,
                Event::Resumed => self.resume(),
                Event::DelayOver => self.end_delay(),
                Event::Verdict(verdict) => self.finish_login(verdict),
                Event::UsersChanged => self.review_access(),
                Event::Writable | Event::Audited | Event::Admitted(true) => {}
                Event::Admitted(false) => self.refuse_request(),
                Event::Drain => {
                    self.draining = true;
                    self.end_wait(None, Unblock::Forced);
                    self.resume();
                    self.end_delay();
                    self.grace = Some(Box::pin(tokio::time::sleep(DRAIN_GRACE)));
                }
                Event::CloseAfterReplies => self.close_after_replies(),
                Event::GraceOver => {
                    self.grace = None;
                    self.closing = true;
                }
            }
            // Writing may unblock commands that wait in the input, and those may add replies.
            loop {
                self.encode_ready();
                let ran = self.run_commands() | self.admit();
                self.encode_pushes();
                // Before the write, so that a client that has its reply is no longer listed as blocked.
                self.publish_wait();
                // Commands may have stayed in the input because the output was full, and nothing else wakes the task
                // for them. They must run before the next read, because no command runs after the end of the stream.
                let had_no_room = !self.may_encode();
                if self.write().is_err() {
                    return End::Failed;
                }
                let has_room_again = had_no_room && self.may_encode();
                let has_reply = self.pipeline.is_ready() && self.gathering.is_none();
                let has_more = !self.has_hung_up && (has_reply || self.may_encode_push());
                if !ran && !has_room_again && (!self.output.is_empty() || !has_more) {
                    break;
                }
            }
            self.account();
            let has_used_time_slice = self.received >= YIELD_BYTES && clock::now().since(woke) >= TIME_SLICE;
            self.publish(woke);
            let unread = self.unread_bytes().saturating_sub(self.oversized_end.saturating_sub(self.position) as usize);
            if unread > self.node.gateway.settings.output_limit() {
                tracing::info!(
                    client = self.client.id,
                    unread,
                    "closed: more replies are unread than a client may leave"
                );
                return End::Killed;
            }
            if self.decoder.bytes_held(&self.input) > self.node.gateway.settings.input_limit() {
                tracing::info!(client = self.client.id, "closed: a request exceeds client-query-buffer-limit");
                return End::Killed;
            }
            let is_answered = self.pipeline.is_empty() && self.gathering.is_none();
            if self.closing && (self.has_hung_up || is_answered) && self.output.is_empty() {
                return End::Orderly;
            }
            if has_used_time_slice {
                tokio::task::yield_now().await;
            }
        }
    }

    fn poll_event(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<Event>> {
        if let Poll::Ready(mail) = self.mailbox.poll(cx, &mut self.deliveries) {
            return Poll::Ready(Ok(match mail {
                Mail::Answers => Event::Answers,
                Mail::Pushes => Event::Pushes,
                Mail::Unblock(number, how) => Event::Unblock(number, how),
                Mail::Closed => Event::Closed,
            }));
        }
        if !self.draining && self.mailbox.is_draining() {
            return Poll::Ready(Ok(Event::Drain));
        }
        if !self.closing && self.mailbox.closes_after_replies() {
            return Poll::Ready(Ok(Event::CloseAfterReplies));
        }
        if let Some(Poll::Ready(answers)) = self.gathering.as_mut().map(|gathering| gathering.poll(cx)) {
            return Poll::Ready(Ok(Event::Gathered(answers)));
        }
        if self.hold.as_mut().is_some_and(|hold| hold.poll(cx).is_ready()) {
            return Poll::Ready(Ok(Event::Released));
        }
        if self.poll_audit(cx) {
            return Poll::Ready(Ok(Event::Audited));
        }
        if !self.closing && self.state.needs_review(&self.node.gateway) {
            return Poll::Ready(Ok(Event::UsersChanged));
        }
        if let Some(Poll::Ready(verdict)) = self.login.as_mut().map(|login| login.poll(cx)) {
            return Poll::Ready(Ok(Event::Verdict(verdict)));
        }
        if self.poll_paused(cx) {
            return Poll::Ready(Ok(Event::Resumed));
        }
        if self.poll_delayed(cx) {
            return Poll::Ready(Ok(Event::DelayOver));
        }
        if let Poll::Ready(goes_on) = self.admission.poll(cx) {
            return Poll::Ready(Ok(Event::Admitted(goes_on)));
        }
        if self.grace.as_mut().is_some_and(|grace| grace.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Ok(Event::GraceOver));
        }
        if self.written < self.writable_end()
            && let Poll::Ready(ready) = self.stream.poll_write_ready(cx)
        {
            return Poll::Ready(ready.map(|()| Event::Writable));
        }
        if self.may_read() {
            return self.poll_read(cx).map_ok(Event::Bytes);
        }
        self.stream.poll_ended(cx).map(Err)
    }

    fn poll_read(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<usize>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buf = ReadBuf::new(scratch);
            match self.stream.poll_read(cx, &mut buf) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
                Poll::Ready(Ok(())) => {
                    let reserved_max = if self.admission.is_promised() { usize::MAX } else { RESERVE_BYTES_MAX };
                    let wanted = self.decoder.bytes_wanted(&self.input).min(reserved_max);
                    if wanted > buf.filled().len() {
                        self.input.reserve(wanted);
                    }
                    self.input.extend_from_slice(buf.filled());
                    Poll::Ready(Ok(buf.filled().len()))
                }
            }
        })
    }

    /// Whether another command may be taken from the input.
    fn may_take(&self) -> bool {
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

    fn may_encode(&self) -> bool {
        let unwritten = self.output.len() - self.written;
        let has_room =
            unwritten < OUTPUT_FREE_BYTES || (unwritten < OUTPUT_PAUSE_BYTES && !self.memory.budget().is_exhausted());
        has_room && !self.has_hung_up
    }

    /// A closing connection is never read again. One at its limits is read later.
    fn may_read(&self) -> bool {
        (self.is_blocked() && !self.closing && self.input.len() < INPUT_AHEAD_BYTES)
            || (self.may_take() && !self.admission.is_waiting())
    }

    /// Whether a command is blocked or paused.
    fn is_blocked(&self) -> bool {
        self.pipeline.blocked().is_some() || self.paused.is_some() || self.waits_for_replicas()
    }

    /// Runs commands from the input. Returns whether there were any.
    fn run_commands(&mut self) -> bool {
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

    /// Refreshes the route table and reads the clocks. This happens after the input arrived, so a leader lease that is
    /// valid at this time covers every read in it.
    fn refresh(&mut self) -> (Mono, WallMs) {
        if self.table_version != self.node.shared.version() {
            self.table_version = self.node.shared.version();
            let table = self.node.shared.table();
            self.pipeline.table_changed(&self.table, &table);
            self.table = table;
        }
        (clock::now(), clock::wall())
    }

    /// Times the commands that were answered since the clock was last read.
    fn end_batch(&mut self, wall: WallMs) {
        if self.state.has_untimed_calls() {
            let now = clock::now();
            self.trace_batch(now);
            self.state.end_batch(now, wall, &self.node.gateway);
        }
    }

    fn flush_stats(&mut self) {
        self.state.flush_stats(&self.node.gateway);
    }

    fn version(&self) -> Version {
        if self.state.resp() >= 3 { Version::V3 } else { Version::V2 }
    }

    fn command(&mut self, args: Args, now: Mono, wall: WallMs) {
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

    fn carry_out(&mut self, outcome: Outcome, mark: Option<Box<trace::Mark>>, now: Mono, wall: WallMs) {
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
            Action::Dispatch(request, finish) => self.dispatch(request, finish, options, now, wall),
            Action::FanOut(requests, finish) => self.fan_out(requests, finish, options, now, wall),
        }
        self.pipeline.attach_deferred(deferred);
    }

    /// Publishes the activity since the task `woke` to the registry, the node's counters and the tenant's account.
    fn publish(&mut self, woke: Mono) {
        if let Some(name) = self.state.local_stats.last() {
            self.last_command = name;
        }
        self.flush_stats();
        let now = clock::now();
        tenant::count_wake(&mut self.state, self.received, self.sent, woke, now);
        let stats = &self.node.gateway.stats;
        if self.received > 0 {
            stats.bytes_in.fetch_add(std::mem::take(&mut self.received), Relaxed);
        }
        if self.sent > 0 {
            stats.bytes_out.fetch_add(std::mem::take(&mut self.sent), Relaxed);
        }
        self.publish_profile();
        self.client.touch(now, self.last_command, self.input.len(), self.output.len() - self.written);
    }

    /// Shuts down the sending half and discards remaining input. Closing a socket with unread bytes sends a reset,
    /// which could destroy replies in transit.
    async fn linger(&mut self) {
        let Channel::Socket(stream) = &mut self.stream else { return };
        let discard = async {
            // An error means that the connection has already ended.
            let _ = stream.shutdown().await;
            let mut scratch = [0; 1024];
            while matches!(stream.read(&mut scratch).await, Ok(n) if n > 0) {}
        };
        let _ = tokio::time::timeout(LINGER, discard).await;
    }

    fn publish_profile(&mut self) {
        if let Some(profile) = self.state.changed_profile() {
            self.client.publish(profile);
        }
    }

    fn publish_wait(&mut self) {
        let blocked = self.pipeline.blocked().map(|b| b.number).or(self.waits_for_replicas().then_some(WAIT_NUMBER));
        if blocked != self.blocked {
            self.blocked = blocked;
            self.client.set_blocked(blocked);
        }
    }
}
