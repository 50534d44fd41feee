//! A pipelined connection in the Redis protocol.

use super::{Dialer, Link, Socket, broken_at_start};
use crate::error::ConnectError;
use crate::request::{Completion, Operation, Request, RequestError};
use crate::target::{Endpoint, Protocol};
use bytes::BytesMut;
use command::Reply;
use protocol::resp::{ReplyDecoder, encode_request};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWrite};

/// The least free space that a read is offered.
const READ_BYTES_MIN: usize = 16 * 1024;
/// A longer first word of an error is not a code.
const CODE_BYTES_MAX: usize = 32;
/// The codes that docs/reference/errors.md says to retry.
const TRANSIENT_CODES: [&str; 8] =
    ["BUSY", "CLUSTERDOWN", "LOADING", "MOVED", "STALE", "THROTTLED", "TRYAGAIN", "UNKNOWNOUTCOME"];

/// An open connection to a Redis port.
pub struct RespLink {
    socket: Box<dyn Socket>,
    output: Vec<u8>,
    /// How much of `output` the socket has taken.
    written: usize,
    input: BytesMut,
    decoder: ReplyDecoder,
    in_flight: VecDeque<Request>,
}

impl RespLink {
    /// Connects, logs in, and checks that the server serves this client.
    pub(super) async fn open(dialer: &Dialer, endpoint: &Endpoint) -> Result<RespLink, ConnectError> {
        let mut link = RespLink {
            socket: dialer.socket(endpoint).await?,
            output: Vec::new(),
            written: 0,
            input: BytesMut::new(),
            decoder: ReplyDecoder::new(),
            in_flight: VecDeque::new(),
        };
        let refusal = match dialer.target.user_and_password() {
            Some((user, password)) => error_text(link.call(&["AUTH", &user, password]).await?),
            // A user need not be allowed to ping.
            None => error_text(link.call(&["PING"]).await?).filter(|text| !text.contains("'ping'")),
        };
        refusal.map_or(Ok(link), |text| Err(ConnectError::Refused(text)))
    }

    /// Sends one command while no request is in flight.
    pub(crate) async fn call(&mut self, words: &[&str]) -> Result<Reply, ConnectError> {
        self.queue(words);
        self.reply().await.map_err(|error| broken_at_start(&error, Protocol::Redis))
    }

    /// Queues a command, which the next [`RespLink::reply`] sends.
    pub fn queue<W: AsRef<[u8]>>(&mut self, words: &[W]) {
        encode_request(words, &mut self.output);
    }

    /// Sends all queued commands, then waits for the next reply.
    pub async fn reply(&mut self) -> io::Result<Reply> {
        poll_fn(|context| {
            ready!(self.poll_send(context))?;
            loop {
                if let Some(reply) = self.decode()? {
                    return Poll::Ready(Ok(reply));
                }
                ready!(self.poll_receive(context))?;
            }
        })
        .await
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        // A pipeline that never drains must not keep what it has sent.
        if self.written > self.output.len() / 2 && self.written < self.output.len() {
            self.output.drain(..std::mem::take(&mut self.written));
        }
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.output.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES_MIN);
        Poll::Ready(match ready!(pin!(self.socket.read_buf(&mut self.input)).poll(context))? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
            _ => Ok(()),
        })
    }

    fn decode(&mut self) -> io::Result<Option<Reply>> {
        self.decoder.decode(&mut self.input).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }

    fn exchange(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> io::Result<()> {
        // Replies are read also while the socket takes no more, or both sides could wait for each other.
        let sent = self.poll_send(context);
        let before = completions.len();
        while completions.len() == before && self.poll_receive(context)?.is_ready() {
            while let Some(reply) = self.decode()? {
                let request = self.in_flight.pop_front().ok_or_else(|| io::Error::other("a reply to no request"))?;
                completions.push((request, interpret(request.operation, reply)));
            }
        }
        if let Poll::Ready(result) = sent { result } else { Ok(()) }
    }
}

impl Link for RespLink {
    fn send(&mut self, request: Request, key: &[u8], value: &[u8]) {
        match request.operation {
            Operation::Read => self.queue::<&[u8]>(&[b"GET", key]),
            Operation::Write => self.queue::<&[u8]>(&[b"SET", key, value]),
            Operation::Delete => self.queue::<&[u8]>(&[b"DEL", key]),
        }
        self.in_flight.push_back(request);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Result<(), RequestError> {
        self.exchange(context, completions).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => RequestError::bad_reply(&tls::describe_io(&error)),
            _ => RequestError::connection_lost(&error.to_string()),
        })
    }

    fn oldest(&self) -> Option<Instant> {
        self.in_flight.front().map(|request| request.sent)
    }

    fn close(self: Box<Self>) -> Vec<Request> {
        self.in_flight.into()
    }
}

fn error_text(reply: Reply) -> Option<String> {
    if let Reply::Error(text) = reply { Some(text.into_owned()) } else { None }
}

fn interpret(operation: Operation, reply: Reply) -> Result<bool, RequestError> {
    match (operation, reply) {
        (Operation::Read, Reply::Bulk(_)) => Ok(true),
        (Operation::Read, Reply::Null) => Ok(false),
        (Operation::Write, Reply::Simple(text)) if text == "OK" => Ok(true),
        (Operation::Delete, Reply::Integer(count)) => Ok(count > 0),
        (_, Reply::Error(text)) => {
            let is_code = |word: &&str| word.len() <= CODE_BYTES_MAX && word.bytes().all(|b| b.is_ascii_uppercase());
            let code = text.split_whitespace().next().filter(is_code).unwrap_or("ERR");
            Err(RequestError::new(code.to_owned(), &text, TRANSIENT_CODES.contains(&code)))
        }
        _ => Err(RequestError::bad_reply(&format!("the reply to a {operation} has the wrong type"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_their_code() {
        let classify = |reply| interpret(Operation::Write, reply).map_err(|e| (e.kind.into_owned(), e.is_transient));
        assert_eq!(classify(Reply::error("BUSY overloaded")), Err(("BUSY".to_owned(), true)));
        assert_eq!(classify(Reply::error("OOM full")), Err(("OOM".to_owned(), false)));
        assert_eq!(classify(Reply::error("\x1b[2J no code")), Err(("ERR".to_owned(), false)));
        assert_eq!(classify(Reply::Simple("QUEUED".into())), Err(("bad reply".to_owned(), false)));
    }
}
