//! One client's connection: bytes in, commands, replies in order, bytes out.
//!
//! The task is woken by readable bytes, by answers in its mailbox, or by room in the socket. Each time it does as much as it can:
//! decode what arrived, run it through the session, hand all requests of the batch to their workers with one send
//! each, and write all replies with one call.
//!
//! Flow control: a connection whose commands in progress or unread replies reach their limits is not read until they
//! shrink. A client that does not read at all holds at most that much, and is closed when nothing moved for a while
//! (`Sweeper`).

mod memory;
mod output;
mod paused;
mod requests;

use crate::clock;
use crate::mailbox::{Delivery, Mail, Mailbox, Waiter};
use crate::net::Stream;
use crate::node::Node;
use bytes::BytesMut;
use cluster::Unblock;
use command::{Args, Fault, SessionId};
use gateway::{Action, Call, Client, ConnectionState, Context, Outcome, Pipeline, Port};
use memory::Admission;
use node::{LARGE_BYTES, Reservation, RouteTable, Task};
use paused::Paused;
use protocol::resp::{Decoder, Version};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{self, Poll};
use std::time::Duration;
use stdx::{Mono, WallMs};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};

/// Bytes read at once. The buffer belongs to the thread, so that an idle connection holds none.
const READ_BYTES: usize = 64 * 1024;
/// Reads of one connection that may be under way to shards: their replies may be large, and wait here for their turn.
const READS_IN_FLIGHT_MAX: usize = 64;
/// Encoded replies at which no further command is taken up and no further answer encoded until some were written. So many
/// may wait for earlier ones, too, before no further command is taken up: what is answered here may be much longer than
/// what was asked.
const OUTPUT_PAUSE_BYTES: usize = 256 * 1024;
/// Bytes that a connection may send ahead while a command of it waits. It is read only to notice its end.
const INPUT_AHEAD_BYTES: usize = 64 * 1024;
/// Capacity an empty output buffer may keep between bursts.
const OUTPUT_KEEP_BYTES: usize = 16 * 1024;
/// Room reserved at once for a word that is being received: what a client only claims takes no memory beyond this.
const RESERVE_BYTES_MAX: usize = 1024 * 1024;

/// How long a client of a node that ends hears its commands refused, before the connection is closed.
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
    /// There is something to tell the client that it has not asked for.
    Pushes,
    /// The command that waits for the end of a pause is to be looked at again.
    Resumed,
    /// CLIENT UNBLOCK for this wait.
    Unblock(u64, Unblock),
    Writable,
    /// The request that is being received goes on, or has waited for memory in vain.
    Admitted(bool),
    /// The node ends.
    Drain,
    /// The client may not be here any more.
    CloseAfterReplies,
    /// The client had time to hear that the node ends.
    GraceOver,
    Closed,
}

/// How a connection ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// By the client, or a reply that says so was written.
    Orderly,
    /// CLIENT KILL, a limit, or the end of the process.
    Killed,
    /// The socket failed.
    Failed,
}

/// What becomes of a reply.
#[derive(Debug)]
struct ReplyOptions {
    /// How it is encoded.
    version: Version,
    /// CLIENT REPLY: it is thrown away.
    mute: bool,
    /// The command, until its reply is there.
    call: Option<Call>,
    /// The size of the request, while it is under way.
    request_bytes: usize,
}

impl ReplyOptions {
    /// Of a reply that is there already and not muted.
    fn plain(version: Version) -> ReplyOptions {
        ReplyOptions { version, mute: false, call: None, request_bytes: 0 }
    }
}

/// A connection being served.
pub struct Connection {
    node: Arc<Node>,
    stream: Stream,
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
    /// Requests of this batch, by worker, and those for the dispatcher.
    local: Vec<Vec<Task<Waiter>>>,
    dispatched: Vec<Task<Waiter>>,
    last_command: &'static str,
    /// A command that waits for the end of a pause; those behind it wait in the input.
    paused: Option<Paused>,
    /// A command that waits until no request is under way; those behind it wait in the input.
    awaiting_in_flight: Option<Args>,
    memory: Reservation,
    admission: Admission,
    /// The size of the requests that are under way.
    in_flight_bytes: usize,
    /// Whether the latest reply was large. The next one may well be, so reads are sent one at a time.
    had_large_reply: bool,
    /// Whether something may be in the mailbox that the client has not asked for.
    has_pushes: bool,
    /// The wait as the registry knows it.
    blocked: Option<u64>,
    closing: bool,
    /// The node ends: commands are refused.
    draining: bool,
    /// When a connection of a node that ends is closed.
    grace: Option<Pin<Box<tokio::time::Sleep>>>,
    received: u64,
    sent: u64,
}

impl Connection {
    /// A connection of `client`, with nothing read.
    #[must_use]
    pub fn new(node: Arc<Node>, stream: Stream, client: Arc<Client>, mailbox: Arc<Mailbox>, port: Port) -> Connection {
        let state = ConnectionState::new(SessionId { node: node.id, client: client.id }, port);
        Connection {
            memory: node.memory.budget.reserve(0),
            awaiting_in_flight: None,
            admission: Admission::Small,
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
            has_pushes: false,
            blocked: None,
            closing: false,
            draining: false,
            grace: None,
            received: 0,
            sent: 0,
        }
    }

    /// Serves until the connection ends.
    pub async fn serve(mut self) {
        let end = self.run().await;
        tracing::debug!(client = self.client.id, ?end, "connection closed");
        self.flush_stats();
        self.state.close_pushes(&self.node.gateway);
        self.unwatch_all();
        self.abandon_reads();
        self.end_wait(None, Unblock::Gone);
        if end == End::Orderly && self.closing {
            // Boxed: a connection that is served needs no room for this.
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
            match event {
                Event::Closed => return End::Killed,
                // Nobody is there any more who waits.
                Event::Bytes(0) if self.is_blocked() => return End::Orderly,
                // The client has said all, and may still listen: it hears what became of it.
                Event::Bytes(0) => self.closing = true,
                Event::Bytes(n) => self.received += n as u64,
                Event::Answers => self.take_answers(),
                Event::Unblock(number, how) => self.end_wait(Some(number), how),
                Event::Pushes => self.has_pushes = true,
                Event::Resumed => self.resume(),
                Event::Writable | Event::Admitted(true) => {}
                Event::Admitted(false) => self.refuse_request(),
                Event::Drain => {
                    self.draining = true;
                    self.end_wait(None, Unblock::Forced);
                    self.resume();
                    self.grace = Some(Box::pin(tokio::time::sleep(DRAIN_GRACE)));
                }
                Event::CloseAfterReplies => {
                    self.closing = true;
                    self.end_wait(None, Unblock::Forced);
                    self.state.close_pushes(&self.node.gateway);
                }
                Event::GraceOver => {
                    self.grace = None;
                    self.closing = true;
                }
            }
            // Writing may make room for commands that wait in the input, and those may add replies.
            loop {
                self.encode_ready();
                let ran = self.run_commands() | self.admit();
                self.encode_pushes();
                // Whoever reads a reply finds that the wait is over.
                self.publish_wait();
                // Commands may have stayed in the input for want of room, and nothing else wakes the task for them.
                // They are taken up before more is read: behind the end of what the client says, none is.
                let had_no_room = !self.may_encode();
                if self.write().is_err() {
                    return End::Failed;
                }
                let has_room_again = had_no_room && self.may_encode();
                let has_more = self.pipeline.is_ready() || (self.has_pushes && self.pipeline.can_queue_push());
                if !ran && !has_room_again && (!self.output.is_empty() || !has_more) {
                    break;
                }
            }
            self.account();
            self.publish();
            let unread = self.unread_bytes();
            if unread > self.node.gateway.settings.output_limit() {
                tracing::info!(
                    client = self.client.id,
                    unread,
                    "closed: more replies are unread than a client may leave"
                );
                return End::Killed;
            }
            if self.closing && self.pipeline.is_empty() && self.output.is_empty() {
                return End::Orderly;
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
        if self.poll_paused(cx) {
            return Poll::Ready(Ok(Event::Resumed));
        }
        if let Poll::Ready(goes_on) = self.admission.poll(cx) {
            return Poll::Ready(Ok(Event::Admitted(goes_on)));
        }
        if self.grace.as_mut().is_some_and(|grace| grace.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Ok(Event::GraceOver));
        }
        if !self.output.is_empty()
            && let Poll::Ready(ready) = self.stream.poll_write_ready(cx)
        {
            return Poll::Ready(ready.map(|()| Event::Writable));
        }
        if self.may_read() {
            return self.poll_read(cx).map_ok(Event::Bytes);
        }
        Poll::Pending
    }

    fn poll_read(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<usize>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buf = ReadBuf::new(scratch);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buf) {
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
        self.awaiting_in_flight.is_none() && self.can_run()
    }

    /// Whether another command may run.
    fn can_run(&self) -> bool {
        !self.closing
            && self.paused.is_none()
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
        unwritten < OUTPUT_KEEP_BYTES || (unwritten < OUTPUT_PAUSE_BYTES && !self.memory.budget().is_exhausted())
    }

    /// A closing connection is read no more; one at its limits is read later.
    fn may_read(&self) -> bool {
        (self.is_blocked() && !self.closing && self.input.len() < INPUT_AHEAD_BYTES)
            || (self.may_take() && !self.admission.is_waiting())
    }

    /// Whether a command waits: for what it did not find, or for the end of a pause.
    fn is_blocked(&self) -> bool {
        self.pipeline.blocked().is_some() || self.paused.is_some()
    }

    /// Takes up commands from the input; whether there was any.
    fn run_commands(&mut self) -> bool {
        let resumes = self.awaiting_in_flight.is_some() && self.state.has_nothing_in_flight() && self.can_run();
        if !resumes && (self.input.is_empty() || !self.may_take()) {
            return false;
        }
        let received = self.input.len();
        let (now, wall) = self.refresh();
        self.decoder.limit_words(self.node.gateway.settings.bulk_limit());
        let mut any = resumes;
        if let Some(args) = self.awaiting_in_flight.take() {
            self.command(args, now, wall);
        }
        while self.may_take() {
            self.decoder.distrust(self.state.is_unauthenticated(&self.node.gateway));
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
        if received - self.input.len() > READ_BYTES {
            // The rest shares its allocation with a large request, and would keep that in memory.
            self.input = BytesMut::from(&self.input[..]);
        }
        self.end_batch(wall);
        self.submit();
        any
    }

    /// The time, and where everything is. The clock is read after the bytes arrived: a lease that holds at this time covers every
    /// read among them.
    fn refresh(&mut self) -> (Mono, WallMs) {
        if self.table_version != self.node.shared.version() {
            self.table_version = self.node.shared.version();
            let table = self.node.shared.table();
            self.pipeline.table_changed(&self.table, &table);
            self.table = table;
        }
        (clock::now(), clock::wall())
    }

    /// The commands answered since the clock was read last shared the time since then.
    fn end_batch(&mut self, wall: WallMs) {
        if self.state.has_untimed_calls() {
            self.state.end_batch(clock::now(), wall, &self.node.gateway);
        }
    }

    fn flush_stats(&mut self) {
        let gateway = &self.node.gateway;
        self.state.local_stats.flush(&gateway.stats, gateway.settings.tracks_latency());
    }

    fn version(&self) -> Version {
        if self.state.resp() >= 3 { Version::V3 } else { Version::V2 }
    }

    fn command(&mut self, args: Args, now: Mono, wall: WallMs) {
        if self.draining {
            self.reply(Fault::ShuttingDown.into(), Vec::new(), ReplyOptions::plain(self.version()));
            return;
        }
        let node = self.node.clone();
        let table = self.table.clone();
        let cx = Context { gateway: &node.gateway, table: &table, now, wall };

        let Outcome { action, call, clock, deferred, mute, close } = self.state.command(args, cx);
        self.closing |= close;
        if clock {
            self.end_batch(wall);
        }
        let options = ReplyOptions { version: self.version(), mute, call, request_bytes: 0 };
        match action {
            Action::Reply(reply) => return self.reply(reply, deferred, options),
            Action::Paused(command) => return self.pause(command, now),
            Action::AwaitInFlight(args) => return self.awaiting_in_flight = Some(args),
            Action::Long(read) => self.read_long(read, options),
            Action::Dispatch(request, finish) => self.dispatch(request, finish, options, now),
            Action::FanOut(requests, finish) => self.fan_out(requests, finish, options, now),
        }
        self.pipeline.attach_deferred(deferred);
    }

    /// Tells the registry and the counters what this round did.
    fn publish(&mut self) {
        if let Some(name) = self.state.local_stats.last() {
            self.last_command = name;
        }
        self.flush_stats();
        let stats = &self.node.gateway.stats;
        if self.received > 0 {
            stats.bytes_in.fetch_add(std::mem::take(&mut self.received), Relaxed);
        }
        if self.sent > 0 {
            stats.bytes_out.fetch_add(std::mem::take(&mut self.sent), Relaxed);
        }
        self.publish_profile();
        self.client.touch(clock::now(), self.last_command, self.input.len(), self.output.len() - self.written);
    }

    /// Says that nothing more comes, and takes what the client had sent by then: closing a socket with unread bytes would
    /// destroy replies on their way.
    async fn linger(&mut self) {
        let discard = async {
            // What fails here has ended the connection, which is all that is wanted.
            let _ = self.stream.shutdown().await;
            let mut scratch = [0; 1024];
            while matches!(self.stream.read(&mut scratch).await, Ok(n) if n > 0) {}
        };
        let _ = tokio::time::timeout(LINGER, discard).await;
    }

    fn publish_profile(&mut self) {
        if let Some(profile) = self.state.changed_profile() {
            self.client.publish(profile);
        }
    }

    fn publish_wait(&mut self) {
        let blocked = self.pipeline.blocked().map(|b| b.number);
        if blocked != self.blocked {
            self.blocked = blocked;
            self.client.set_blocked(blocked);
        }
    }
}
