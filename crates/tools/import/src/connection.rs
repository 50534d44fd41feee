//! One connection to a server: commands go out together, and their replies come back in order.

use crate::address::Address;
use crate::socket::{self, tls_error};
use bytes::Bytes;
use client::{Resp, RespError, Timeout};
use command::Reply;
use std::io;
use std::time::Duration;

/// The idle timeout of a reply. Redis serves no other client while it serializes a large value.
const TIMEOUT: Timeout = Timeout::Idle(Duration::from_secs(60));

/// Words of a command.
pub type Words = Vec<Bytes>;

/// Why an exchange failed. The connection is unusable afterwards.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// A network error.
    #[error("{0}")]
    Io(io::Error),
    /// The replies exceed the size limit.
    #[error("the reply exceeds the size limit")]
    TooLarge,
    /// The bytes received are not RESP.
    #[error("the server does not speak the Redis protocol")]
    Foreign,
    /// The server refuses the login or the TLS handshake.
    #[error("{0}")]
    Refused(String),
}

/// Trying again does not help when TLS refuses a certificate.
impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> ConnectionError {
        match tls_error(&error) {
            Some(refusal) => ConnectionError::Refused(format!("TLS: {}", tls::describe(refusal))),
            None => ConnectionError::Io(error),
        }
    }
}

impl From<RespError> for ConnectionError {
    fn from(error: RespError) -> ConnectionError {
        match error {
            RespError::Io(error) => error.into(),
            RespError::TooLarge => ConnectionError::TooLarge,
            RespError::Foreign => ConnectionError::Foreign,
        }
    }
}

/// An open connection.
pub struct Connection {
    resp: Resp,
    db: u32,
}

/// Text as a word.
pub fn word(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

/// A line as words; keys and values follow with `push`.
pub fn words(line: &str) -> Words {
    line.split(' ').map(word).collect()
}

/// A command on a key.
pub fn on_key(name: &'static str, key: &Bytes) -> Words {
    vec![Bytes::from_static(name.as_bytes()), key.clone()]
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// The connection or the login fails.
    pub fn open(address: &Address) -> Result<Connection, ConnectionError> {
        let mut connection = Connection { resp: Resp::new(socket::open(address)?), db: 0 };
        if let Some(password) = &address.password {
            let mut auth = words("AUTH");
            auth.extend(address.user.as_ref().map(word));
            auth.push(word(password));
            connection.expect_ok(&auth)?;
        }
        let answer = connection.ask(&words("PING"))?;
        let needs_login = matches!(&answer, Reply::Error(text) if text.starts_with("NOAUTH"));
        match (address.user.as_ref().filter(|_| address.password.is_none()), answer) {
            // `redis://secret@host`, as redis-cli reads it.
            (Some(password), _) if needs_login => drop(connection.expect_ok(&vec![word("AUTH"), word(password)])?),
            // Without this login, keys would go to the default namespace.
            (Some(user), _) if address.namespace().is_some() => {
                drop(connection.expect_ok(&vec![word("AUTH"), word(user), word("")])?)
            }
            (_, Reply::Error(text)) => return Err(ConnectionError::Refused(text.to_string())),
            _ => {}
        }
        Ok(connection)
    }

    /// Replies to all commands, in their order.
    ///
    /// # Errors
    /// The connection's. The outcome of the commands is then unknown.
    pub fn exchange(&mut self, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError> {
        Ok(self.resp.exchange(commands, TIMEOUT)?)
    }

    /// Sends commands whose replies are read later.
    pub fn send(&mut self, commands: &[Words]) -> Result<(), ConnectionError> {
        Ok(self.resp.send(commands, TIMEOUT)?)
    }

    /// The next reply to commands that were sent.
    pub fn receive(&mut self) -> Result<Reply, ConnectionError> {
        Ok(self.resp.receive(TIMEOUT)?)
    }

    /// The next push; `None` if none arrives within `limit`.
    pub fn pushed(&mut self, limit: Duration) -> Result<Option<Reply>, ConnectionError> {
        match self.resp.receive(Timeout::Idle(limit)) {
            Err(RespError::Io(error)) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
            received => Ok(Some(received?)),
        }
    }

    /// The reply to one command.
    pub fn ask(&mut self, command: &Words) -> Result<Reply, ConnectionError> {
        self.send(std::slice::from_ref(command))?;
        self.receive()
    }

    /// Sends a command that has to succeed.
    pub fn expect_ok(&mut self, command: &Words) -> Result<Reply, ConnectionError> {
        match self.ask(command)? {
            Reply::Error(text) => Err(ConnectionError::Refused(text.to_string())),
            reply => Ok(reply),
        }
    }

    /// Selects a database, unless it is selected already.
    pub fn select(&mut self, db: u32) -> Result<(), ConnectionError> {
        if self.db != db {
            self.expect_ok(&words(&format!("SELECT {db}")))?;
            self.db = db;
        }
        Ok(())
    }
}
