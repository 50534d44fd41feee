//! One connection in the Redis protocol.

use super::endpoints::Endpoints;
use super::socket::Socket;
use api::Layout;
use bytes::{Bytes, BytesMut};
use command::Reply;
use protocol::resp::{ReplyDecoder, encode_request};
use std::io::{self, ErrorKind};
use std::time::Instant;

pub(crate) struct Resp {
    socket: Socket,
    decoder: ReplyDecoder,
    buffer: BytesMut,
}

impl Resp {
    /// Connects and logs in. A failed login gives no connection, so no command can reach another namespace.
    pub(crate) fn open(endpoints: &Endpoints, address: &str, layout: Layout, deadline: Instant) -> io::Result<Resp> {
        let socket = Socket::open(endpoints, address, deadline)?;
        let mut connection = Resp { socket, decoder: ReplyDecoder::new(), buffer: BytesMut::new() };
        if let Some((user, password)) = endpoints.login(layout) {
            connection.call(&["AUTH", &user, password], deadline)?;
        }
        if endpoints.scratch.is_some() {
            // The user may have a weaker level, whose stale reads the checkers would report.
            connection.call(&["POLDER", "CONSISTENCY", "linearizable"], deadline)?;
        }
        Ok(connection)
    }

    /// Sends one command. An error reply is an error.
    pub(crate) fn call(&mut self, words: &[&str], deadline: Instant) -> io::Result<Reply> {
        let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        match self.exchange(&[words], deadline)?.swap_remove(0) {
            Reply::Error(line) => Err(io::Error::other(line.to_string())),
            reply => Ok(reply),
        }
    }

    /// Sends one command that answers with text.
    pub(crate) fn text(&mut self, words: &[&str], deadline: Instant) -> io::Result<String> {
        match self.call(words, deadline)? {
            Reply::Bulk(text) | Reply::Verbatim(_, text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            _ => Err(io::Error::new(ErrorKind::InvalidData, format!("{} gave no text", words.join(" ")))),
        }
    }

    /// Sends a pipeline and waits for all its replies.
    pub(crate) fn exchange(&mut self, commands: &[Vec<Bytes>], deadline: Instant) -> io::Result<Vec<Reply>> {
        let mut out = Vec::new();
        commands.iter().for_each(|words| encode_request(words, &mut out));
        self.socket.send(&out, deadline)?;
        let mut replies = Vec::with_capacity(commands.len());
        while replies.len() < commands.len() {
            let not_resp = |error| io::Error::new(ErrorKind::InvalidData, format!("not the Redis protocol: {error}"));
            match self.decoder.decode(&mut self.buffer).map_err(not_resp)? {
                Some(reply) => replies.push(reply),
                None => self.socket.receive(&mut self.buffer, deadline)?,
            }
        }
        Ok(replies)
    }
}
