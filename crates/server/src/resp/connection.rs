//! The task of one Redis connection: reads and decodes commands, runs them, and writes the replies in order.
//!
//! The task wakes when the socket is readable or writable, or its mailbox has something. It then does all that it can:
//! it decodes the input, passes each command to the gateway, hands the batch's requests to each worker with one send,
//! and writes all replies with one call.
//!
//! Flow control: no command runs while the connection's pending commands or unread replies are at their limits. The socket
//! is then read only if the client may be waiting to write before it reads (`stalled`).

mod audit;
mod batch;
mod channel;
mod events;
mod export;
mod gather;
mod hold;
mod intake;
mod login;
mod memory;
mod output;
mod paused;
mod pushes;
mod requests;
mod script_order;
mod stalled;
mod tenant;
mod trace;
mod unavailable;

pub use batch::{Batch, Replies, run_batch};
pub use channel::Channel;

use crate::clock;
use crate::features::export::Exports;
use crate::host::Node;
use crate::mailbox::{Delivery, Mailbox, Waiter};
use bytes::BytesMut;
use cluster::Unblock;
use command::{Args, SessionId};
use events::Event;
use export::PendingExport;
use gateway::{Call, Client, ConnectionState, Pipeline, Port};
use gather::{Gathering, WAIT_NUMBER};
use hold::Hold;
use login::PendingLogin;
use memory::Admission;
use node::{Reservation, RouteTable, Task};
use paused::Paused;
use protocol::resp::{Decoder, Version};
use script_order::ScriptOrder;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, WallMs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Bytes read at once. The buffer belongs to the thread, so that an idle connection holds none.
const READ_BYTES: usize = 64 * 1024;
/// With this many unwritten bytes, no command is run and no reply is encoded. The same limit applies separately to
/// replies that wait behind earlier ones, since a local reply may be much larger than its command.
const OUTPUT_PAUSE_BYTES: usize = 256 * 1024;
/// Unwritten bytes that a connection may have even while the memory budget is exhausted.
const OUTPUT_FREE_BYTES: usize = 16 * 1024;
/// Capacity that an empty input or output buffer may keep between bursts. Every idle connection may hold both.
const BUFFER_KEEP_BYTES: usize = 4 * 1024;

/// After a batch of this size and duration, other connections and peer links run first. The runtime alone would let a
/// client that keeps sending have the thread for over a hundred batches.
const YIELD_BYTES: u64 = 4 * 1024;
const TIME_SLICE: Duration = Duration::from_micros(250);
/// How long commands are refused during a shutdown before the connection is closed.
const DRAIN_GRACE: Duration = Duration::from_millis(200);
/// How long the end of the stream may take to reach the client.
const LINGER: Duration = Duration::from_millis(200);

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
    payload: Option<Box<pushes::Payload>>,
    stalled: Option<Box<stalled::Stalled>>,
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
    /// `None` for a batch of the admin API.
    exports: Option<Arc<Exports>>,
    memory: Reservation,
    admission: Admission,
    tracing: trace::Tracing,
    /// The size of the requests in flight.
    in_flight_bytes: usize,
    /// Whether the latest reply was large. The next one may well be, so reads are sent one at a time.
    had_large_reply: bool,
    /// Whether the mailbox may hold push messages.
    has_pushes: bool,
    /// Whether the client has ever been sent one.
    gets_pushes: bool,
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
            exports: None,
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
            payload: None,
            stalled: None,
            pipeline: Pipeline::default(),
            deliveries: Vec::new(),
            dispatched: Vec::new(),
            last_command: "",
            paused: None,
            delayed: None,
            admitted: None,
            login: None,
            has_pushes: false,
            gets_pushes: false,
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
        self.stalled = None;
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
                Event::Writable | Event::ReadAhead | Event::Audited | Event::Admitted(true) => {}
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
            if !self.output.is_empty() || self.stalled.is_some() {
                self.account_backlog();
            }
            let has_used_time_slice = self.received >= YIELD_BYTES && clock::now().since(woke) >= TIME_SLICE;
            self.publish(woke);
            let unread = self.unread_bytes().saturating_sub(self.oversized_end.saturating_sub(self.position) as usize);
            if unread > self.node.gateway.settings.output_limit() {
                tracing::info!(
                    client = self.client.id,
                    unread,
                    "closed: the client's unread replies exceed its output buffer limit"
                );
                return End::Killed;
            }
            if self.decoder.bytes_held(&self.input) + self.ahead_bytes() > self.node.gateway.settings.input_limit() {
                tracing::info!(client = self.client.id, "closed: unprocessed input exceeds client-query-buffer-limit");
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

    fn may_encode(&self) -> bool {
        let unwritten = self.output.len() - self.written;
        let has_room =
            unwritten < OUTPUT_FREE_BYTES || (unwritten < OUTPUT_PAUSE_BYTES && !self.memory.budget().is_exhausted());
        has_room && !self.has_hung_up
    }

    /// Whether a command is blocked or paused.
    fn is_blocked(&self) -> bool {
        self.pipeline.blocked().is_some() || self.paused.is_some() || self.waits_for_replicas()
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
        self.client.touch(
            now,
            self.last_command,
            self.input.len() + self.ahead_bytes(),
            self.output.len() - self.written,
        );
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
