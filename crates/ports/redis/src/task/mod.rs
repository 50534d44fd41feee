//! The task that drives one Redis [`Connection`]: it owns the socket, the timer and the futures.
//!
//! It wakes for one input, steps the connection until that has nothing left to do, and writes each step's replies with one call.

mod batch;
mod channel;
mod export;
mod replica;
mod stalled;
mod waits;

pub use batch::{Batch, Replies, run_batch};
pub use channel::Channel;

use crate::export::Exports;
use crate::shell::{self, Connection, NodeShell};
use host::clock;
use host::mailbox::{Delivery, Mail};
use redis_connection::{End, Input, READ_BYTES};
use stalled::Stalled;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use stdx::Mono;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};
use waits::Waits;

/// How long the end of the stream may take to reach the client.
const LINGER: Duration = Duration::from_millis(200);

thread_local! {
    /// The read buffer belongs to the thread, so that an idle connection holds none.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// A connection and its I/O.
pub struct Task {
    connection: Connection,
    channel: Channel,
    /// Answers that have left the mailbox, until the connection takes them in the same wake.
    deliveries: Vec<Delivery>,
    waits: Option<Box<Waits>>,
    stalled: Option<Box<Stalled>>,
    /// `None` for a batch of the admin API.
    exports: Option<Arc<Exports>>,
}

impl Task {
    pub fn new(mut connection: Connection, channel: Channel, exports: Option<Arc<Exports>>) -> Task {
        if let Some(certificate) = channel.client_certificate() {
            connection.present_certificate(certificate.clone());
        }
        Task { connection, channel, deliveries: Vec::new(), waits: None, stalled: None, exports }
    }

    /// Serves until the connection ends. It borrows, because a future that owned the task would hold it twice.
    pub async fn serve(&mut self) {
        let end = self.run().await;
        (self.waits, self.stalled) = (None, None);
        if let Some(export) = self.connection.take_export(end) {
            Box::pin(self.send_export(*export)).await;
        }
        tracing::debug!(client = self.connection.id(), orderly = end == End::Orderly, "connection closed");
        // Work that is still done for the connection is dropped.
        self.connection.shell().mailbox.close();
        self.connection.close();
        if end == End::Orderly && self.connection.is_closing() {
            // Boxed, so that its buffer does not enlarge every connection's future.
            Box::pin(self.linger()).await;
        }
        self.connection.unregister();
    }

    async fn run(&mut self) -> End {
        loop {
            let Ok(input) = poll_fn(|cx| self.poll_input(cx)).await else { return End::Failed };
            let woke = begin_wake();
            if !self.deliveries.is_empty() {
                self.connection.deliver(self.deliveries.drain(..).map(shell::delivery));
            }
            if let Some(end) = self.connection.handle(input) {
                return end;
            }
            if self.work().is_err() {
                return End::Failed;
            }
            let ahead_bytes = if self.is_stalled() || self.stalled.is_some() { self.account_backlog() } else { 0 };
            let has_used_time_slice = self.connection.has_used_time_slice(woke);
            if let Some(end) = self.connection.end_wake(woke, ahead_bytes) {
                return end;
            }
            if has_used_time_slice {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Polls the sources of inputs in order of priority.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Input>> {
        if self.stalled.as_mut().is_some_and(|stalled| stalled.poll_evicted(cx).is_ready()) {
            return Poll::Ready(Ok(Input::Killed));
        }
        if let Poll::Ready(mail) = self.connection.shell().mailbox.poll(cx, &mut self.deliveries) {
            return Poll::Ready(Ok(match mail {
                Mail::Answers => Input::Ready,
                Mail::Pushes => Input::Pushes,
                Mail::Unblock(number, how) => Input::Unblock(number, how),
                Mail::Closed => Input::Killed,
            }));
        }
        if let Some(input) = self.connection.node_input() {
            return Poll::Ready(Ok(input));
        }
        let deadline = self.connection.deadline();
        if deadline.is_some() || self.waits.is_some() {
            if let Poll::Ready(input) = self.waits.get_or_insert_default().poll(deadline, cx) {
                return Poll::Ready(Ok(input));
            }
            self.waits.take_if(|waits| waits.is_empty());
        }
        if !self.connection.writable().is_empty()
            && let Poll::Ready(ready) = self.channel.poll_write_ready(cx)
        {
            return Poll::Ready(ready.map(|()| Input::Ready));
        }
        if self.connection.wants_input() {
            return self.poll_read(cx);
        }
        if let Some(stalled) = &mut self.stalled {
            if stalled.has_ended() && self.connection.awaits_eof() {
                return Poll::Ready(Ok(Input::Eof));
            }
            if self.connection.wants_read_ahead()
                && let Poll::Ready(read) =
                    SCRATCH.with_borrow_mut(|scratch| stalled.poll_read_ahead(&mut self.channel, scratch, cx))
            {
                return Poll::Ready(read.map(|()| Input::Ready));
            }
        }
        self.channel.poll_ended(cx).map(Err)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Input>> {
        if let Some(chunk) = self.stalled.as_mut().and_then(|stalled| stalled.take_ahead()) {
            self.connection.receive(&chunk);
            return Poll::Ready(Ok(Input::Ready));
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            ready!(self.channel.poll_read(cx, &mut buffer))?;
            self.connection.receive(buffer.filled());
            Poll::Ready(Ok(if buffer.filled().is_empty() { Input::Eof } else { Input::Ready }))
        })
    }

    /// Steps and writes in turn: a write may make space for commands, and those add replies.
    fn work(&mut self) -> io::Result<()> {
        loop {
            let step = self.connection.step();
            if let Some(effects) = self.connection.take_effects() {
                let waits = self.waits.get_or_insert_default();
                effects
                    .into_iter()
                    .for_each(|effect| waits.start(effect, self.connection.shell().node.clone(), &self.channel));
            }
            self.write()?;
            if !self.connection.has_work(step) {
                return Ok(());
            }
        }
    }

    /// Writes as much output as the channel takes without waiting.
    fn write(&mut self) -> io::Result<()> {
        loop {
            let bytes = self.connection.writable();
            if bytes.is_empty() {
                return Ok(());
            }
            let (offered, written) = (bytes.len(), self.channel.write_available(bytes)?);
            self.connection.wrote(written);
            if written < offered {
                return Ok(());
            }
        }
    }

    fn is_stalled(&self) -> bool {
        self.connection.has_output() || self.connection.is_backed_up()
    }

    /// Charges what the client has not read. Returns the size of the input that was read ahead.
    #[cold]
    fn account_backlog(&mut self) -> usize {
        let is_stalled = self.is_stalled();
        let open = || {
            let NodeShell { node, mailbox, .. } = self.connection.shell();
            let backlog = node.memory.backlogs.open("redis", self.channel.remote_addr());
            backlog.add_queue(mailbox);
            Box::new(Stalled::new(backlog))
        };
        let stalled = self.stalled.get_or_insert_with(open);
        let ahead_bytes = stalled.ahead_bytes();
        if is_stalled || ahead_bytes > 0 {
            stalled.account(&self.connection.unread());
        } else {
            self.stalled = None;
        }
        ahead_bytes
    }

    /// Shuts down the sending half and discards remaining input. Closing a socket with unread bytes sends a reset,
    /// which could destroy replies in transit.
    async fn linger(&mut self) {
        let Channel::Socket(stream) = &mut self.channel else { return };
        let discard = async {
            // An error means that the connection has already ended.
            let _ = stream.shutdown().await;
            let mut scratch = [0; 1024];
            while matches!(stream.read(&mut scratch).await, Ok(n) if n > 0) {}
        };
        let _ = tokio::time::timeout(LINGER, discard).await;
    }
}

/// Reads the clock for the tenant's account. Not inlined, so that profiles show its cost.
#[inline(never)]
fn begin_wake() -> Mono {
    clock::now()
}
