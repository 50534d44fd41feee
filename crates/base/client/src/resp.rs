//! A blocking connection in the Redis protocol: commands go out together, and their replies come back in order.

use crate::{Socket, Timeout};
use bytes::{Bytes, BytesMut};
use command::Reply;
use protocol::resp::{ReplyDecoder, ReplyError, encode_request};
use std::io;

/// Encoded commands are sent once there are this many bytes.
const SEND_BYTES: usize = 64 * 1024;
/// The replies to one exchange: the largest value, and as much again.
const REPLIES_BYTES_MAX: usize = 2 * command::MAX_VALUE_BYTES;

/// Why there is no reply. Only a timeout of [`Resp::receive`] leaves the connection usable.
#[derive(Debug, thiserror::Error)]
pub enum RespError {
    /// The connection failed or timed out.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The replies exceed the limit.
    #[error("the reply exceeds the size limit")]
    TooLarge,
    /// The bytes are not a reply.
    #[error("the server does not speak the Redis protocol")]
    Foreign,
}

impl From<RespError> for io::Error {
    fn from(error: RespError) -> io::Error {
        match error {
            RespError::Io(error) => error,
            other => io::Error::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// An open connection.
pub struct Resp {
    socket: Socket,
    decoder: ReplyDecoder,
    input: BytesMut,
}

impl Resp {
    /// A connection on which nothing was sent yet.
    #[must_use]
    pub fn new(socket: Socket) -> Resp {
        Resp { socket, decoder: ReplyDecoder::new(), input: BytesMut::new() }
    }

    /// Sends a pipeline and waits for all its replies.
    ///
    /// # Errors
    /// The commands may or may not have run.
    pub fn exchange(&mut self, commands: &[Vec<Bytes>], timeout: Timeout) -> Result<Vec<Reply>, RespError> {
        self.send(commands, timeout)?;
        let mut received = 0;
        commands.iter().map(|_| self.read(&mut received, timeout)).collect()
    }

    /// Sends commands whose replies are read later.
    ///
    /// # Errors
    /// The commands may or may not run.
    pub fn send(&mut self, commands: &[Vec<Bytes>], timeout: Timeout) -> io::Result<()> {
        let mut output = Vec::new();
        for command in commands {
            encode_request(command, &mut output);
            if output.len() > SEND_BYTES {
                self.socket.send(&output, timeout)?;
                output.clear();
            }
        }
        self.socket.send(&output, timeout)
    }

    /// The next reply or push.
    ///
    /// # Errors
    /// There is none within the timeout.
    pub fn receive(&mut self, timeout: Timeout) -> Result<Reply, RespError> {
        self.read(&mut 0, timeout)
    }

    /// `received` counts the bytes of the replies that belong together.
    fn read(&mut self, received: &mut usize, timeout: Timeout) -> Result<Reply, RespError> {
        loop {
            match self.decoder.decode(&mut self.input) {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) if *received > REPLIES_BYTES_MAX => return Err(RespError::TooLarge),
                Ok(None) => *received += self.socket.receive(&mut self.input, timeout)?,
                Err(ReplyError::TooBig(_)) => return Err(RespError::TooLarge),
                Err(_) => return Err(RespError::Foreign),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    const LONG: Timeout = Timeout::Idle(Duration::from_secs(60));

    fn connected() -> (Resp, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = Socket::dial(listener.local_addr().unwrap(), Duration::MAX, LONG).unwrap();
        (Resp::new(Socket::Plain(stream)), listener.accept().unwrap().0)
    }

    #[test]
    fn a_reply_continues_after_a_timeout() {
        let (mut resp, mut server) = connected();
        server.write_all(b"$2\r\na").unwrap();
        let error = io::Error::from(resp.receive(Timeout::Idle(Duration::ZERO)).unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        server.write_all(b"b\r\n").unwrap();
        assert_eq!(resp.receive(LONG).unwrap(), Reply::Bulk("ab".into()));
        drop(server);
        assert_eq!(resp.receive(LONG).unwrap_err().to_string(), "the server closed the connection");
    }

    #[test]
    fn another_protocol_is_named() {
        let (mut resp, mut server) = connected();
        server.write_all(b"HTTP/1.1 400 Bad Request\r\n").unwrap();
        assert!(matches!(resp.exchange(&[vec!["PING".into()]], LONG), Err(RespError::Foreign)));
    }
}
