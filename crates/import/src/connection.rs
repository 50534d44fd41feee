//! One connection to a server: commands go out together, and their replies come back in order.

use crate::address::Address;
use crate::socket::{Socket, tls_error};
use bytes::{Bytes, BytesMut};
use command::Reply;
use protocol::resp::{ReplyDecoder, ReplyError, encode_request};
use std::io::{self, Read, Write};
use std::time::Duration;

/// How long a server may take to go on with an answer: a busy Redis serves nobody else while it writes out a large value.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// Bytes read at once.
const READ_BYTES: usize = 64 * 1024;

/// Bytes of the replies to one exchange: a value as large as one may be, and as much again beside it.
pub const REPLIES_BYTES_MAX: usize = 2 * command::MAX_VALUE_BYTES;

/// Words of a command.
pub type Words = Vec<Bytes>;

/// Why there are no replies. The connection is of no use then.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The network, or the server's end of it.
    #[error("{0}")]
    Io(io::Error),
    /// The replies are larger than what is taken.
    #[error("the reply exceeds the size limit")]
    TooLarge,
    /// What came is no reply.
    #[error("the server does not speak the Redis protocol")]
    Foreign,
    /// The server does not let us in.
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

/// An open connection.
pub struct Connection {
    stream: Socket,
    decoder: ReplyDecoder,
    buffer: BytesMut,
    out: Vec<u8>,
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
    /// Connects, and says who asks.
    ///
    /// # Errors
    /// Nobody listens, or the user is refused.
    pub fn open(address: &Address) -> Result<Connection, ConnectionError> {
        let stream = Socket::open(address)?;
        stream.tcp().set_read_timeout(Some(ANSWER_LIMIT))?;
        stream.tcp().set_write_timeout(Some(ANSWER_LIMIT))?;
        let (buffer, out) = (BytesMut::new(), Vec::new());
        let mut connection = Connection { stream, decoder: ReplyDecoder::new(), buffer, out, db: 0 };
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
    /// The connection's; how the commands ended is unknown then.
    pub fn exchange(&mut self, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError> {
        self.send(commands)?;
        let mut taken = 0;
        commands.iter().map(|_| self.read(&mut taken)).collect()
    }

    /// Sends commands whose replies are read later.
    pub fn send(&mut self, commands: &[Words]) -> Result<(), ConnectionError> {
        self.out.clear();
        for command in commands {
            encode_request(command, &mut self.out);
            if self.out.len() > READ_BYTES {
                self.stream.write_all(&self.out)?;
                self.out.clear();
            }
        }
        self.stream.write_all(&self.out)?;
        self.stream.flush()?;
        self.out.shrink_to(READ_BYTES);
        Ok(())
    }

    /// The next reply to commands that were sent.
    pub fn receive(&mut self) -> Result<Reply, ConnectionError> {
        self.read(&mut 0)
    }

    /// The next reply; `taken` counts the bytes of all that belong together.
    fn read(&mut self, taken: &mut usize) -> Result<Reply, ConnectionError> {
        loop {
            match self.decoder.decode(&mut self.buffer) {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) if *taken > REPLIES_BYTES_MAX => return Err(ConnectionError::TooLarge),
                Ok(None) => *taken += self.fill()?,
                Err(ReplyError::TooBig(_)) => return Err(ConnectionError::TooLarge),
                Err(_) => return Err(ConnectionError::Foreign),
            }
        }
    }

    fn fill(&mut self) -> Result<usize, ConnectionError> {
        let at = self.buffer.len();
        self.buffer.resize(at + READ_BYTES, 0);
        let read = self.stream.read(&mut self.buffer[at..]);
        self.buffer.truncate(at + *read.as_ref().unwrap_or(&0));
        match read? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection").into()),
            n => Ok(n),
        }
    }

    /// What the server sends by itself; `None` when nothing has come for as long as `limit`.
    pub fn pushed(&mut self, limit: Duration) -> Result<Option<Reply>, ConnectionError> {
        if let Some(reply) = self.decoder.decode(&mut self.buffer).map_err(|_| ConnectionError::Foreign)? {
            return Ok(Some(reply));
        }
        self.stream.tcp().set_read_timeout(Some(limit))?;
        match self.fill() {
            Err(ConnectionError::Io(e)) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                Ok(None)
            }
            Err(error) => Err(error),
            Ok(_) => self.decoder.decode(&mut self.buffer).map_err(|_| ConnectionError::Foreign),
        }
    }

    /// The reply to one command.
    pub fn ask(&mut self, command: &Words) -> Result<Reply, ConnectionError> {
        self.send(std::slice::from_ref(command))?;
        self.read(&mut 0)
    }

    /// Sends a command that has to succeed.
    pub fn expect_ok(&mut self, command: &Words) -> Result<Reply, ConnectionError> {
        match self.ask(command)? {
            Reply::Error(text) => Err(ConnectionError::Refused(text.to_string())),
            reply => Ok(reply),
        }
    }

    /// Works on this database from here on.
    pub fn select(&mut self, db: u32) -> Result<(), ConnectionError> {
        if self.db != db {
            self.expect_ok(&words(&format!("SELECT {db}")))?;
            self.db = db;
        }
        Ok(())
    }
}
