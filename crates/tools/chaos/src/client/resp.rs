//! One connection in the Redis protocol.

use super::endpoints::Endpoints;
use super::socket;
use ::client::Timeout;
use api::Layout;
use bytes::Bytes;
use command::Reply;
use std::io::{self, ErrorKind};
use std::time::Instant;

pub(crate) struct Resp(::client::Resp);

impl Resp {
    /// Connects and logs in. A failed login gives no connection, so no command can reach another namespace.
    pub(crate) fn open(endpoints: &Endpoints, address: &str, layout: Layout, deadline: Instant) -> io::Result<Resp> {
        let mut connection = Resp(::client::Resp::new(socket::open(endpoints, address, deadline)?));
        if let Some((user, password)) = endpoints.login(layout) {
            connection.call(&["AUTH", &user, password], deadline)?;
        }
        if endpoints.scratch.is_some() && !endpoints.is_available {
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
        Ok(self.0.exchange(commands, Timeout::Until(deadline))?)
    }
}
