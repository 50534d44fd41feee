//! Runs the commands of an HTTP request on a connection without a socket, so that every rule of the Redis ports applies to them.

use super::{Channel, Task};
use crate::shell;
use access::Identity;
use bytes::{Bytes, BytesMut};
use command::{Args, Reply};
use gateway::Port;
use host::mailbox::{Mailbox, MailboxHandle};
use host::{Node, clock};
use protocol::resp::{ReplyDecoder, encode_request};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;
use tokio::io::ReadBuf;
use tokio::time::Sleep;

/// Ends a batch that `CLIENT PAUSE` or a long script holds up.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Commands to run as a user that has already logged in.
pub struct Batch {
    /// The user.
    pub identity: Identity,
    /// The client's address.
    pub remote: SocketAddr,
    /// The name of the namespace to run them in.
    pub namespace: String,
    /// Each stage is pipelined, and runs only if no earlier command has failed. Every command must get exactly one reply.
    pub stages: Vec<Vec<Args>>,
    /// The limit on the size of all replies together.
    pub reply_bytes_max: usize,
}

/// The result of a batch.
#[derive(Default)]
pub struct Replies {
    /// The replies to the first commands, in RESP2.
    pub received: Vec<Reply>,
    /// Why the connection failed. Commands without a reply may have run.
    pub failure: Option<String>,
}

/// Plays the client of a connection. It ends the input once it has all replies.
pub struct BatchChannel {
    pub(super) remote: SocketAddr,
    stages: VecDeque<Vec<Args>>,
    unread: Bytes,
    /// The number of commands in the stages so far.
    sent: usize,
    decoder: ReplyDecoder,
    undecoded: BytesMut,
    replies: Replies,
    reply_bytes: usize,
    reply_bytes_max: usize,
    deadline: Pin<Box<Sleep>>,
}

impl BatchChannel {
    /// Needs no waker for replies: the task that polls is the one that writes them.
    pub(super) fn poll_read(&mut self, cx: &mut task::Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            if self.replies.received.len() < self.sent {
                return self.poll_ended(cx).map(Err);
            }
            let stage = self.stages.pop_front().filter(|_| !self.replies.received.iter().any(Reply::is_error));
            let mut encoded = Vec::new();
            for command in stage.iter().flatten() {
                encode_request(command, &mut encoded);
                self.sent += 1;
            }
            self.unread = encoded.into();
        }
        buffer.put_slice(&self.unread.split_to(self.unread.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_ended(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Error> {
        self.deadline.as_mut().poll(cx).map(|()| self.fail(format!("there was no reply within {TIMEOUT:?}")))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.reply_bytes_max - self.reply_bytes);
        if taken == 0 {
            return Err(self.fail(format!("the replies exceed {} bytes", self.reply_bytes_max)));
        }
        self.reply_bytes += taken;
        self.undecoded.extend_from_slice(&bytes[..taken]);
        loop {
            match self.decoder.decode(&mut self.undecoded) {
                Ok(Some(reply)) => self.replies.received.push(reply),
                Ok(None) => return Ok(taken),
                Err(error) => return Err(self.fail(error.to_string())),
            }
        }
    }

    fn fail(&mut self, why: String) -> io::Error {
        self.replies.failure = Some(why);
        io::ErrorKind::ConnectionAborted.into()
    }
}

/// Runs a batch. The future must not be dropped early, because the connection has to clean up.
///
/// # Errors
/// The reply that refuses the connection or its namespace. No command has run.
pub async fn run_batch(node: Arc<Node>, batch: Batch) -> Result<Replies, Reply> {
    let Batch { identity, remote, namespace, stages, reply_bytes_max } = batch;
    let mailbox = Arc::new(Mailbox::default());
    let (here, handle) = (node.config.listen.http.to_string(), Box::new(MailboxHandle(mailbox.clone())));
    let client = node.gateway.clients.connect(remote.to_string(), here, clock::now(), handle)?;
    let channel = BatchChannel {
        remote,
        stages: stages.into_iter().filter(|stage| !stage.is_empty()).collect(),
        unread: Bytes::new(),
        sent: 0,
        decoder: ReplyDecoder::new(),
        undecoded: BytesMut::new(),
        replies: Replies::default(),
        reply_bytes: 0,
        reply_bytes_max,
        deadline: Box::pin(tokio::time::sleep(TIMEOUT)),
    };
    let mut connection = shell::open(node, client, mailbox, Port::Plain);
    connection.log_in_over_http(identity, &namespace).inspect_err(|_| connection.unregister())?;
    let mut task = Task::new(connection, Channel::Batch(Box::new(channel)), None);
    task.serve().await;
    let Channel::Batch(channel) = &mut task.channel else { unreachable!("the channel is the one from above") };
    Ok(std::mem::take(&mut channel.replies))
}
